#!/usr/bin/env python3
"""Runs everyday work of real programs with two builds of cairn, and reports what differs. See README.md.

Exit code: 0 if all differences are accepted, 1 if not, 2 if the comparison could not be made.
"""

import argparse
import hashlib
import json
import os
import subprocess
import sys
import tempfile
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from functools import cache
from pathlib import Path
from typing import NoReturn

import accepted
import clients
import journeys
from accepted import Entry
from journeys import Journey, Observation

import compare
from compare import Difference

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
# The files that decide what a run records.
RECORDERS = [HERE / "testbed.py", HERE / "trees.py", HERE / "users.py", *sorted(HERE.glob("programs/*.*"))]
LAST_RELEASE = "1ccd2ee80749c401775683dab30b8ffee26c0ca0"
NAMESPACES = ["unshare", "--net", "--uts", "--ipc", "--pid", "--mount-proc", "--kill-child"]
JOURNEY_SECONDS = 900
# Without --all, a report shows so many lines of an output, and so many files with one kind of difference.
SHOWN = 3


class Broken(Exception):
    """A journey could not be run to its end."""


@dataclass
class Comparison:
    journey: Journey
    differences: list[Difference] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)


@dataclass
class Runner:
    options: argparse.Namespace
    versions: dict[str, str]  # of the clients, by name

    def compare(self, journey: Journey) -> Comparison:
        runs = []
        for program, modes in ((self.options.old, ("old", "both")), (self.options.new, ("both",))):
            record = self._record_of(journey, program)
            try:
                if self.options.reuse not in modes or not record.exists():
                    self._run(journey, program, record)
            except Broken as error:
                return Comparison(journey, errors=[f"{journey.name} did not run with {program}: {error}"])
            runs.append([Observation(**fields) for fields in json.loads(record.read_bytes())])

        return Comparison(journey, compare.differences(journey, *runs), compare.idle_steps(journey, *runs))

    def _record_of(self, journey: Journey, program: Path) -> Path:
        inputs = [journey, [self.versions[name] for name in journey.needs], [digest(path) for path in RECORDERS]]
        key = hashlib.sha256(repr(inputs).encode()).hexdigest()[:16]
        return Path(self.options.cache, "records", digest(program), f"{journey.name}.{key}.json")

    def _run(self, journey: Journey, program: Path, record: Path) -> None:
        with tempfile.TemporaryDirectory(prefix="scratch.", dir=self.options.cache) as scratch:
            arguments = [HERE / "testbed.py", journey.name, program, self.options.cache / "clients", scratch]
            command = [*NAMESPACES, sys.executable, "-B", *map(str, arguments)]
            try:
                done = subprocess.run(command, capture_output=True, timeout=JOURNEY_SECONDS, check=False)
            except subprocess.TimeoutExpired as error:
                raise Broken(f"it did not end within {JOURNEY_SECONDS} s") from error
            if done.returncode:
                raise Broken(done.stderr.decode(errors="replace")[-2000:])

            record.parent.mkdir(parents=True, exist_ok=True)
            for outdated in record.parent.glob(f"{journey.name}.*.json"):
                outdated.unlink()
            # Renamed, so that an interruption leaves no partial record.
            Path(scratch, "record").write_bytes(done.stdout)
            Path(scratch, "record").rename(record)


@cache
def digest(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()[:16]


def give_up(message: str) -> NoReturn:
    print(f"regressions: {message}", file=sys.stderr)
    sys.exit(2)


def parse_options() -> argparse.Namespace:
    def absolute(text: str) -> Path:
        return Path(text).resolve()

    target = absolute(os.environ.get("CARGO_TARGET_DIR") or str(ROOT / "target"))
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("old", type=absolute, nargs="?", help="the released program (default: built from its commit)")
    parser.add_argument("new", type=absolute, nargs="?", help="the program to judge (default: built from this tree)")
    parser.add_argument("--only", metavar="PATTERN", action="append", default=[], help="run only the journeys that match")
    parser.add_argument("--skip", metavar="PATTERN", action="append", default=[], help="leave out the journeys that match")
    parser.add_argument("--without", metavar="PROGRAM", action="append", default=[], help="leave out the journeys that need it")
    parser.add_argument("--list", action="store_true", help="print the journeys with the programs that they need")
    parser.add_argument("--all", action="store_true", help="print each difference in full")
    parser.add_argument("--reuse", choices=["none", "old", "both"], default="old", help="whose records to reuse (default: old)")
    parser.add_argument("--jobs", type=int, default=os.cpu_count(), help="journeys at a time (default: one for each core)")
    parser.add_argument("--cache", type=absolute, default=target / "regressions", help="directory for clients and records")
    parser.set_defaults(target=target)
    return parser.parse_intermixed_args()


def select(everything: list[Journey], options: argparse.Namespace) -> list[Journey]:
    def matching(patterns: list[str]) -> list[Journey]:
        return [journey for journey in everything if any(fnmatchcase(journey.name, pattern) for pattern in patterns)]

    for pattern in options.only + options.skip:
        if not matching([pattern]):
            give_up(f"no journey matches {pattern}; --list prints their names")

    skipped = matching(options.skip) + [journey for journey in everything if set(journey.needs) & set(options.without)]
    return [journey for journey in matching(options.only or ["*"]) if journey not in skipped] or give_up("no journey is left")


def provide_clients(selected: list[Journey], home: Path) -> dict[str, str]:
    versions = {}
    missing = []
    for name in sorted({*clients.ALWAYS_NEEDED, *(name for journey in selected for name in journey.needs)}):
        try:
            versions[name] = clients.provide(name, home)
        except clients.Unavailable as error:
            missing.append(f"{error}" if name in clients.ALWAYS_NEEDED else f"{error}, or pass `--without {name}`")

    return give_up("\n".join(missing)) if missing else versions


def provide_programs(options: argparse.Namespace) -> None:
    try:
        if not options.old:
            command = [str(ROOT / "tests/scripts/released.sh"), LAST_RELEASE]
            built = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True)
            options.old = Path(built.stdout.strip())
        if not options.new:
            subprocess.run(
                ["cargo", "build", "--workspace", "--bin", "cairn", "--target-dir", options.target], cwd=ROOT, check=True
            )
            options.new = options.target / "debug/cairn"
    except subprocess.CalledProcessError:
        give_up("the build failed; see the messages above, or name both programs")

    for program in (options.old, options.new):
        if not program.is_file() or not os.access(program, os.X_OK):
            give_up(f"{program} is no program")


def show(difference: Difference, entries: list[Entry], limit: int) -> None:
    change = difference.change
    print(f"  {change.effect.value.upper():7} {difference.place}")
    for sign, text in (("-", change.old), ("+", change.new)):
        lines = text.splitlines()
        for line in lines[:limit]:
            print(f"            {sign} {line}")
        if len(lines) > limit:
            print(f"            {sign} and {len(lines) - limit} more lines")

    if any(entry.matches(difference) for entry in entries):
        print(f"            its entry in accepted.toml is refused: it has no reason in `intended.{change.effect.value}`")


def report(comparison: Comparison, entries: list[Entry], limit: int) -> bool:
    """Returns whether the journey has passed."""
    refused = [found for found in comparison.differences if not any(entry.excuses(found) for entry in entries)]
    excused = len(comparison.differences) - len(refused)
    has_passed = not refused and not comparison.errors

    print(f"{'ok  ' if has_passed else 'FAIL'} {comparison.journey.name}" + (f" ({excused} accepted)" if excused else ""))
    for error in comparison.errors:
        print(f"  ERROR   {error.strip()}".replace("\n", "\n            "))

    kinds = defaultdict(list)
    for difference in refused:
        kinds[difference.step, difference.change.effect, difference.change.subject.split()[-1]].append(difference)
    for alike in kinds.values():
        for difference in alike[:limit]:
            show(difference, entries, limit)
        if len(alike) > limit:
            print(f"          and the same for {len(alike) - limit} more files")

    sys.stdout.flush()
    return has_passed


def main() -> int:
    options = parse_options()
    everything = journeys.load()
    selected = select(everything, options)
    if options.list:
        print("\n".join(f"{journey.name:28} {' '.join(journey.needs)}".rstrip() for journey in selected))
        return 0

    try:
        entries = accepted.parse((HERE / "accepted.toml").read_text(), (ROOT / "CHANGELOG.md").read_text())
    except accepted.InvalidEntry as error:
        give_up(f"accepted.toml is invalid: {error}")
    if os.geteuid() != 0 or not Path("/dev/fuse").exists():
        give_up("journeys mount the cluster and act as several users; run them as root, with /dev/fuse")

    # The journeys' users run the installed clients.
    os.umask(0o022)
    (options.cache / "clients").mkdir(parents=True, exist_ok=True)
    runner = Runner(options, provide_clients(selected, options.cache / "clients"))
    provide_programs(options)

    found = []
    passed = 0
    with ThreadPoolExecutor(options.jobs) as pool:
        for comparison in pool.map(runner.compare, selected):
            passed += report(comparison, entries, sys.maxsize if options.all else SHOWN)
            found += comparison.differences

    for entry in entries:
        print(f"{sum(map(entry.excuses, found))} accepted for: {entry.changelog}")
    print(f"{passed} passed, {len(selected) - passed} failed, {len(everything) - len(selected)} skipped")
    return 0 if passed == len(selected) else 1


if __name__ == "__main__":
    sys.exit(main())
