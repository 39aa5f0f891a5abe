#!/usr/bin/env python3
"""Prints the nextest filter for the tests that the changes since a commit can affect (`just check`).

A path that no rule knows selects all tests.
"""

import argparse
import os
import re
import subprocess
import sys
import tomllib
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

ROOT = Path(__file__).resolve().parents[2]
ALL = "all()"
CLUSTER_TESTS = "tests/cluster/"

# The parts of the program that only some cluster tests use, each with a pattern that the sources of those tests match.
OPTIONAL_PARTS = {
    "cairn-bench": "bench",
    "cairn-client": "cairn_client",
    "cairn-csi": "csi",
    "cairn-doctor": "doctor",
    "cairn-explorer": "explorer",
    "cairn-fuse": "mount",
    "cairn-hdfs": "hdfs",
    "cairn-mount": "mount",
    "cairn-s3": "s3",
}
# These modules take their commands from the manual or from another crate, so their sources do not name what they use.
USE_ALL_PARTS = {"operating::install", "operating::readme", "operating::tutorial", "several_mounts::explorer"}
# Every test runs through `isolation`, and tests/chaos/ includes the last two.
USED_BY_ALL = {"main", "support::isolation", "support::prerequisites", "support::wait"}
# No cluster test runs these packages.
STANDALONE = {"cairn-formats", "cairn-layers", "cairn-scale", "cairn-sim"}
# `cargo test` runs nothing of these, unless a source file reads them.
NOT_COMPILED = re.compile(
    r"(docs|deploy|bench|\.ci|\.github|tests/(conformance|hosts|kernels|regressions|scripts))/.*"
    r"|(tests/)?[^/]*\.md|justfile|LICENSE|\.gitignore|(book|clippy|deny|rustfmt)\.toml"
)


@dataclass
class Workspace:
    packages: dict[str, str]  # name by directory, without the root
    dependencies: dict[str, set[str]]  # by name
    sources: dict[str, str]  # text by path

    def package_of(self, path: str) -> str:
        above = (str(directory) for directory in PurePosixPath(path).parents)
        return next((self.packages[directory] for directory in above if directory in self.packages), "cairn")

    def depends_on(self, package: str, other: str) -> bool:
        return package == other or any(self.depends_on(name, other) for name in self.dependencies.get(package, ()))

    def cluster_modules_with(self, pattern: str) -> set[str]:
        tests = ((path, text) for path, text in self.sources.items() if path.startswith(CLUSTER_TESTS))
        return {cluster_module(path) for path, text in tests if re.search(pattern, text, re.IGNORECASE)}


def cluster_module(path: str) -> str:
    """Returns `faults::repair` for that file and those below it, and `faults::mod` for the folder's own file."""
    return "::".join(path.removeprefix(CLUSTER_TESTS).removesuffix(".rs").split("/")[:2])


def cluster_tests(modules: Iterable[str]) -> set[str]:
    return {f"(binary(cluster) & test(/^{module}::/))" for module in modules}


def for_package(workspace: Workspace, package: str) -> set[str]:
    tests = {f"(rdeps({package}) - (package(cairn) & kind(test)))"}
    if workspace.depends_on("cairn-sim", package):
        tests.add("binary(simulation)")
    if package in STANDALONE:
        return tests
    if package in OPTIONAL_PARTS:
        modules = workspace.cluster_modules_with(OPTIONAL_PARTS[package]) | USE_ALL_PARTS
        return tests | {"binary(chaos)"} | cluster_tests(modules)
    return tests | {"binary(chaos)", "binary(cluster)"}


def for_cluster_module(workspace: Workspace, module: str) -> set[str]:
    """Selects the module's tests, and those of the modules that import it, directly or not."""
    modules: set[str] = set()
    found = {module}
    while found:
        modules |= found
        names = "|".join(importable.split("::")[-1] for importable in found)
        found = workspace.cluster_modules_with(rf"\b(crate|super)::(\w+::)?(\{{[^;]*)?\b({names})\b") - modules
    if any(used in USED_BY_ALL or used.endswith("::mod") for used in modules):
        return {"binary(chaos)", "binary(cluster)"}
    return cluster_tests(modules)


def for_readers(workspace: Workspace, path: str) -> set[str]:
    """Selects the tests of the modules that read this file, or its top directory as a whole."""
    top = path.split("/")[0]
    literal = re.compile(rf'["/]({re.escape(path)}|{re.escape(top)}(/\{{\w*\}})?)"')
    tests = set()
    for source, text in workspace.sources.items():
        if not ("include_str!" in text or "CARGO_MANIFEST_DIR" in text) or not literal.search(text):
            continue
        if source.startswith(CLUSTER_TESTS):
            tests |= cluster_tests([cluster_module(source)])
        else:
            module = PurePosixPath(source.removesuffix("/mod.rs")).stem
            tests.add(f"(package({workspace.package_of(source)}) & test({module}::))")
    return tests


def for_path(workspace: Workspace, path: str) -> set[str]:
    package = workspace.package_of(path)
    if PurePosixPath(path).name == "Cargo.toml":
        # Cargo unifies the features of all packages.
        return {ALL}
    if package == "cairn-test-features":
        return set()
    if package != "cairn":
        return for_package(workspace, package)
    if path.startswith(CLUSTER_TESTS):
        return for_cluster_module(workspace, cluster_module(path))
    if path.startswith("tests/chaos/"):
        return {"binary(chaos)"} | cluster_tests(workspace.cluster_modules_with(r"\.\./chaos/"))
    if NOT_COMPILED.fullmatch(path):
        return for_readers(workspace, path)
    return {ALL}


def select(workspace: Workspace, paths: Iterable[str]) -> str:
    tests = {test for path in paths for test in for_path(workspace, path)}
    return ALL if ALL in tests else " | ".join(sorted(tests)) or "none()"


def git_paths(command: str, *arguments: str) -> list[str]:
    result = subprocess.run(["git", command, "-z", *arguments], cwd=ROOT, stdout=subprocess.PIPE, check=False)
    if result.returncode != 0:
        sys.exit(f"no tests selected: git {command} failed; name a commit of this checkout")
    return [os.fsdecode(path) for path in result.stdout.split(b"\0") if path]


def load() -> Workspace:
    workspace = Workspace({}, {}, {})
    for pattern in tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["members"]:
        for file in ROOT.glob(f"{pattern}/Cargo.toml"):
            manifest = tomllib.loads(file.read_text())
            name = manifest["package"]["name"]
            workspace.packages[str(file.parent.relative_to(ROOT))] = name
            workspace.dependencies[name] = set(manifest.get("dependencies", ()))
    for directory in [*workspace.packages, CLUSTER_TESTS]:
        for file in filter(Path.is_file, (ROOT / directory).rglob("*.rs")):
            workspace.sources[str(file.relative_to(ROOT))] = file.read_text(errors="replace")
    return workspace


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("base", help="the commit to compare the working tree with")
    base = parser.parse_args().base
    changed = git_paths("diff", "--name-only", "--no-renames", "--end-of-options", base, "--")
    changed += git_paths("ls-files", "--others", "--exclude-standard")
    print(f"paths changed since {base}: {len(changed)}", file=sys.stderr)
    print(select(load(), changed))


if __name__ == "__main__":
    main()
