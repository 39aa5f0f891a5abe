"""Describes all files of a testbed, with their settings and with who can use them."""

import hashlib
import json
import os
import stat
import struct
import subprocess
import time
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import users
from journeys import Properties, Tree

ACLS = {"system.posix_acl_access": "acl", "system.posix_acl_default": "default-acl"}
ACL_TAGS = {1: "u::", 2: "u:{}:", 4: "g::", 8: "g:{}:", 16: "m::", 32: "o::"}
# Journeys set earlier times on purpose. Later ones come from the clock.
CLOCK_TIMES_BEGIN = 1_640_995_200


def describe(mount: Path, local: Path) -> Tree:
    """The cluster's /data with its snapshots, and the local directory."""
    settings = _settings()
    snapshots = [mount / path[1:] for path in settings if "/.snapshot/" in path]
    files = {path: _properties(path) for top in [mount / "data", local, *snapshots] for path in _walk(top)}

    def name(path: Path) -> str:
        text = f"/{path.relative_to(mount)}" if path.is_relative_to(mount) else path.relative_to(local.parent)
        return os.fsencode(text).decode(errors="backslashreplace")

    _add_access(files)
    for names in _hard_links(files):
        for path in names:
            files[path]["links"] = " ".join(sorted(map(name, names)))

    return {name(path): properties | settings.get(name(path), {}) for path, properties in files.items()}


def _walk(path: Path) -> Iterator[Path]:
    yield path
    if stat.S_ISDIR(path.lstat().st_mode):
        for child in path.iterdir():
            yield from _walk(child)


def _properties(path: Path) -> Properties:
    status = path.lstat()
    properties = {"mode": stat.filemode(status.st_mode), "owner": f"{status.st_uid}:{status.st_gid}"}
    if status.st_mtime < CLOCK_TIMES_BEGIN:
        properties["time"] = time.strftime("%F %T", time.gmtime(status.st_mtime))

    if stat.S_ISLNK(status.st_mode):
        return properties | {"content": f"link to {os.readlink(path)}"}
    if stat.S_ISREG(status.st_mode):
        content = path.read_bytes()
        digest = f"{len(content)} bytes, SHA-256 {hashlib.sha256(content).hexdigest()[:16]}"
        properties["content"] = repr(content) if len(content) < 40 else digest

    for attribute in os.listxattr(path):
        value = os.getxattr(path, attribute)
        properties[ACLS.get(attribute, attribute)] = _acl_text(value) if attribute in ACLS else repr(value)

    return properties


def _acl_text(value: bytes) -> str:
    entries = struct.iter_unpack("<HHI", value[4:])
    return ",".join(ACL_TAGS[tag].format(number) + stat.filemode(bits)[-3:] for tag, bits, number in entries)


def _add_access(files: dict[Path, Properties]) -> None:
    """Asks the kernel, so that modes, ACLs and the directories above a file count together."""
    allowed = defaultdict(list)
    for user in users.ORDINARY:
        with user.acting():
            for path in files:
                for verb, bits in (("reads", os.R_OK), ("writes", os.W_OK)):
                    if os.access(path, bits, effective_ids=True):
                        allowed[path].append(f"{user.name}-{verb}")

    for path, properties in files.items():
        properties["access"] = " ".join(allowed[path])


def _hard_links(files: dict[Path, Properties]) -> list[list[Path]]:
    by_inode = defaultdict(list)
    for path in files:
        status = path.lstat()
        if stat.S_ISREG(status.st_mode) and ".snapshot" not in path.parts:
            by_inode[status.st_dev, status.st_ino].append(path)

    return [names for names in by_inode.values() if len(names) > 1]


def _settings() -> dict[str, Properties]:
    """What a mount does not show, by path in the cluster."""
    settings: dict[str, Properties] = defaultdict(dict)
    for quota in _ask("quota", "ls"):
        settings[quota["path"]]["quota"] = f"{quota['max_bytes']} bytes, {quota['max_names']} names"
    for schedule in _ask("snapshot", "schedule"):
        settings[schedule["directory"]][f"schedule-{schedule['every_ms']}-ms"] = f"keeps {schedule['keep']}"
    for policy in _ask("policy", "ls"):
        settings[policy["path"]]["policy"] = policy["policy"]

    # When a schedule takes its snapshots depends on the clock.
    for snapshot in _ask("snapshot", "ls"):
        if not snapshot["name"].startswith("auto-"):
            settings[snapshot["path"]]["snapshot"] = snapshot["name"]

    return settings


def _ask(*command: str) -> Any:
    return json.loads(subprocess.run(["cairn", *command, "--json"], stdout=subprocess.PIPE, check=True).stdout)
