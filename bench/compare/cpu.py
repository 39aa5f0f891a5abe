"""CPU time by process. That of the whole machine would include the systems that wait for their turn, and the relay."""

import contextlib
import multiprocessing
import os
import resource
import time
from collections.abc import Iterable
from enum import StrEnum
from pathlib import Path


class Role(StrEnum):
    PROGRAM = "program"
    MOUNTS = "mounts"
    METADATA = "metadata servers"
    DATA = "data servers"


# One of these words is in the command of each such process, of any system.
MOUNT_WORDS = {"mount", "mfsmount", "--volfile-id=compare", "ceph-fuse"}
DATA_WORDS = {"datanode", "mfschunkserver", "glusterfsd", "ceph-osd", "volume"}


def role_of(command: str) -> Role:
    """The role of a system's process. Monitors and managers count as metadata servers."""
    program, *arguments = command.replace("\0", " ").split() or [""]
    words = {Path(program).name, *arguments}
    return Role.MOUNTS if words & MOUNT_WORDS else Role.DATA if words & DATA_WORDS else Role.METADATA


def process_s(pid: int) -> float:
    """Includes threads that have ended. /proc/PID/stat counts in steps of 10 ms, which is too coarse for short rows."""
    # The number that clock_getcpuclockid(3) returns.
    return time.clock_gettime(~pid << 3 | 2)


def program_s() -> float:
    """Of this process, and of the commands that it has waited for."""
    commands = resource.getrusage(resource.RUSAGE_CHILDREN)
    return time.process_time() + commands.ru_utime + commands.ru_stime


def busy_s() -> float:
    """The CPU time of the whole machine."""
    with open("/proc/stat") as file:
        user, nice, system, _idle, _waiting, interrupts, soft_interrupts = map(int, file.readline().split()[1:8])
    return (user + nice + system + interrupts + soft_interrupts) / os.sysconf("SC_CLK_TCK")


class Meter:
    """Counts from its creation on, for these processes of a system and for this program with its workers."""

    def __init__(self, pids: Iterable[int]) -> None:
        self._roles = {worker.pid: Role.PROGRAM for worker in multiprocessing.active_children() if worker.pid}
        for pid in pids:
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                self._roles[pid] = role_of(Path(f"/proc/{pid}/cmdline").read_text(errors="replace"))
        self._before, self._program_before = self._clocks(), program_s()

    def _clocks(self) -> dict[int, float]:
        clocks = {}
        for pid in self._roles:
            # A process that has ended has no clock.
            with contextlib.suppress(OSError):
                clocks[pid] = process_s(pid)
        return clocks

    def seconds(self) -> dict[Role, float]:
        used = dict.fromkeys(Role, 0.0) | {Role.PROGRAM: program_s() - self._program_before}
        for pid, now in self._clocks().items():
            used[self._roles[pid]] += now - self._before[pid]
        return used
