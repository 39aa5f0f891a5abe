"""The rows of compare.py. Each has files of its own, so that none finds in the client's caches what another has read."""

import contextlib
import io
import itertools
import mmap
import os
import random
import subprocess
import tarfile
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TypeVar

from cpu import Meter
from network import BenchError, Route, run, wait_for
from systems import MOUNT_NAMES, USER, Cairn, System
from tables import Figure

MIB = 1 << 20
SMALL_BYTES = 4096
DIRECT_BYTES = 64 << 10
READS_AT_ONCE = 64
WORKERS = 8
WORK_BETWEEN_FILES_S = 0.02
FILES_PER_DIRECTORY = 100
# The number of the first file that the row `populated` finds, above those that it creates.
FIRST_EXISTING = 9_000_000
PROJECT_GROUP = 4242
# Random, since some systems compress.
NOISE = memoryview(random.Random(1).randbytes(9 * MIB))

Item = TypeVar("Item")


@dataclass(frozen=True)
class Sizes:
    mib: int
    overwrites: int
    files: int
    loader_files: int
    existing_files: int
    seconds: float

    @property
    def listed_files(self) -> int:
        return (self.files + 1) // 2


@dataclass
class Count:
    done: float = 0


@dataclass
class Turn:
    """One system at one distance in one round, on a new mount."""

    system: System
    root: Path
    name: str
    sizes: Sizes
    route: Route
    figures: list[Figure] = field(default_factory=list)

    def new_directory(self, row: str) -> Path:
        directory = self.root / f"{self.name}-{row}"
        directory.mkdir()
        return directory

    def deadline(self, factor: int = 1) -> float:
        return time.monotonic() + factor * self.sizes.seconds

    @contextlib.contextmanager
    def rate(self, title: str, unit: str) -> Iterator[Count]:
        """Records how many of `unit` the body does in a second, and what each costs."""
        meter = Meter(self.route.processes())
        count, before, start = Count(), self.route.traffic(), time.perf_counter()
        yield count
        seconds, cpu_s, after = time.perf_counter() - start, meter.seconds(), self.route.traffic()
        cpu_ms = {role.value: used * 1e3 / count.done for role, used in cpu_s.items()}
        figure = Figure(f"{title}, {unit}/s", count.done / seconds, seconds=seconds, cpu_ms=cpu_ms)
        if before and after:
            figure.round_trips = (after.round_trips - before.round_trips) / count.done
            figure.packets = (after.packets - before.packets) / count.done
        self.figures.append(figure)


def disk_writes() -> int:
    """The requests to write or to flush that the machine's disks have completed."""
    disks = (disk for disk in Path("/sys/block").iterdir() if (disk / "device").exists())
    return sum(int((disk / "stat").read_text().split()[4]) for disk in disks)


def until(deadline: float, items: Iterable[Item]) -> Iterator[Item]:
    """At least one item."""
    for item in items:
        yield item
        if time.monotonic() >= deadline:
            return


@contextlib.contextmanager
def workers() -> Iterator[ProcessPoolExecutor]:
    with ProcessPoolExecutor(WORKERS) as pool:
        list(pool.map(time.sleep, [0.01] * WORKERS))  # so that their start is not measured
        yield pool


def in_parallel(deadline: float, counts: Sequence[int], work: Callable[[int, Iterable[int]], int]) -> list[int]:
    """Calls `work(index, range(count))` in a thread for each count. All stop with the first, so that none runs alone."""
    ended = threading.Event()

    def numbers(count: int) -> Iterator[int]:
        for number in until(deadline, range(count)):
            yield number
            if ended.is_set():
                break
        ended.set()

    with ThreadPoolExecutor(len(counts)) as pool:
        return list(pool.map(work, range(len(counts)), map(numbers, counts)))


def content(number: int, length: int) -> memoryview:
    start = number * 4099 % (len(NOISE) - length)
    return NOISE[start : start + length]


def write_large(path: Path, mib: int) -> None:
    with path.open("xb") as file:
        for number in range(mib):
            file.write(content(number, MIB))
        file.flush()
        os.fsync(file.fileno())


def read_large(path: Path, mib: int, deadline: float = float("inf"), *, is_aged: bool = False) -> int:
    return read_part(path, range(mib), deadline, is_aged=is_aged)


def read_part(path: Path, mibs: range, deadline: float = float("inf"), *, is_aged: bool = False) -> int:
    buffer, done = bytearray(MIB), 0
    with path.open("rb") as file:
        file.seek(mibs.start * MIB)
        for number in until(deadline, mibs):
            # Comparing all bytes would be measured, too.
            if file.readinto(buffer) != MIB or not (is_aged or buffer[-64:] == content(number, MIB)[-64:]):
                raise BenchError(f"{path} is wrong in MiB {number}")
            done += 1
    return done


def overwrite(path: Path, mib: int, numbers: Iterable[int], sync_every: int) -> int:
    """Writes 4 KiB at a random place for each number."""
    chance, done = random.Random(2), 0
    with path.open("r+b", buffering=0) as file:
        for done, number in enumerate(numbers, 1):
            os.pwrite(file.fileno(), content(number, SMALL_BYTES), chance.randrange(mib * MIB // SMALL_BYTES) * SMALL_BYTES)
            if done % sync_every == 0:
                os.fsync(file.fileno())
        os.fsync(file.fileno())
    return done


def create_small(directory: Path, numbers: Iterable[int], deadline: float = float("inf")) -> int:
    done = 0
    for number in until(deadline, numbers):
        file = os.open(f"{directory}/{number:07}", os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o644)
        os.write(file, content(number, SMALL_BYTES))
        os.close(file)
        done += 1
    return done


def read_small(paths: Iterable[str], deadline: float) -> int:
    done = 0
    for path in until(deadline, paths):
        file = os.open(path, os.O_RDONLY)
        found = os.read(file, 2 * SMALL_BYTES)
        os.close(file)
        if found != bytes(content(int(path[-7:]), SMALL_BYTES)):
            raise BenchError(f"{path} has the wrong content")
        done += 1
    return done


def make_tree(root: Path, files: int) -> None:
    root.mkdir()
    for first in range(0, files, FILES_PER_DIRECTORY):
        directory = root / f"{first:07}"
        directory.mkdir()
        create_small(directory, range(first, min(first + FILES_PER_DIRECTORY, files)))


def walk(root: Path) -> Iterator[str]:
    for directory in sorted(os.listdir(root)):
        for name in sorted(os.listdir(root / directory)):
            yield f"{root}/{directory}/{name}"


def sync_directory(directory: Path) -> None:
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def archive(names: Iterable[str]) -> list[bytes]:
    """A tar archive in one piece for each file, with sizes as in source code."""
    chance, pieces, directories = random.Random(3), [], {""}
    for number, name in enumerate(names):
        piece, directory = io.BytesIO(), tarfile.TarInfo(os.path.dirname(name))
        if directory.name not in directories:
            directories.add(directory.name)
            directory.type, directory.mode = tarfile.DIRTYPE, 0o755
            piece.write(directory.tobuf())
        member = tarfile.TarInfo(name)
        member.size, member.mtime = min(400_000, int(chance.lognormvariate(8.4, 1.3))), 1_700_000_000
        piece.writelines([member.tobuf(), content(number, member.size), bytes(-member.size % tarfile.BLOCKSIZE)])
        pieces.append(piece.getvalue())
    return pieces


def extract(directory: Path, pieces: Iterable[bytes]) -> int:
    # As for a user other than root, the files get the group that the directory gives them.
    command = ["tar", "-x", "--no-same-owner", "--no-same-permissions", "-f", "-", "-C", str(directory)]
    done = 0
    with subprocess.Popen(command, stdin=subprocess.PIPE) as tar:
        assert tar.stdin
        for piece in pieces:
            tar.stdin.write(piece)
            done += 1
        tar.stdin.write(bytes(2 * tarfile.BLOCKSIZE))
    if tar.returncode:
        raise BenchError(f"tar failed in {directory}; see its message above")
    sync_directory(directory)
    return done


def unpack(turn: Turn, title: str, directory: Path) -> None:
    pieces = archive(f"d{number // 20}/f{number}" for number in range(turn.sizes.files))
    with turn.rate(title, "files") as count:
        count.done = extract(directory, until(turn.deadline(), pieces))


def change_names(turn: Turn, prefix: str, views: Sequence[Path]) -> int:
    """Each mount creates, renames and deletes files of its own in its view of a directory. Returns how many are left."""
    share = max(1, turn.sizes.files // len(views))
    paths = [[f"{view}/{mount * share + number:07}" for number in range(share)] for mount, view in enumerate(views)]

    def measure(title: str, counts: list[int], step: Callable[[int, int], object]) -> list[int]:
        def work(mount: int, numbers: Iterable[int]) -> int:
            steps = [step(mount, number) for number in numbers]
            sync_directory(views[mount])
            return len(steps)

        with turn.rate(prefix + title, "files") as count:
            done = in_parallel(turn.deadline(), counts, work)
            count.done = sum(done)
        return done

    def add(mount: int, number: int) -> None:
        create_small(views[mount], [mount * share + number])

    def rename(mount: int, number: int) -> None:
        os.rename(paths[mount][number], paths[mount][number] + "~")
        paths[mount][number] += "~"

    created = measure("create files of 4 KiB", [share] * len(views), add)
    measure("rename them", created, rename)
    deleted = measure("delete them", created, lambda mount, number: os.unlink(paths[mount][number]))
    return sum(created) - sum(deleted)


def check_listings(views: Sequence[Path], files: int) -> None:
    # Some systems show another client's changes only after a while.
    wait_for(f"{files} files on each mount", lambda: all(len(os.listdir(view)) == files for view in views), 0.1, timeout_s=5)


def percentile(values: Sequence[float], percent: int) -> float:
    return sorted(values)[(len(values) * percent - 1) // 100]


def write(turn: Turn) -> None:
    """write a file of --mib, and fsync; then --files random overwrites of 4 KiB in it, with an fsync after each hundred"""
    path = turn.new_directory("write") / "file"
    with turn.rate("write a large file, with `fsync`", "MiB") as count:
        write_large(path, turn.sizes.mib)
        count.done = turn.sizes.mib
    with turn.rate("overwrite 4 KiB at random", "writes") as count:
        count.done = overwrite(path, turn.sizes.mib, until(turn.deadline(), range(turn.sizes.files)), sync_every=100)
    path.unlink()


def save_shard(path: Path, mib: int) -> None:
    write_large(path.with_suffix(".part"), mib)
    path.with_suffix(".part").rename(path)


def checkpoint(turn: Turn) -> None:
    """8 processes each write an eighth of --mib to a file, fsync it and rename it"""
    directory, mib = turn.new_directory("checkpoint"), max(1, turn.sizes.mib // WORKERS)
    shards = [directory / f"shard{number}" for number in range(WORKERS)]
    with workers() as pool, turn.rate("checkpoint of 8 writers", "MiB") as count:
        list(pool.map(save_shard, shards, itertools.repeat(mib)))
        count.done = mib * WORKERS
    for shard in shards:
        shard.unlink()


def stream(turn: Turn, title: str, name: str) -> None:
    with turn.rate(title, "MiB") as count:
        count.done = read_large(turn.root / name, turn.sizes.mib, turn.deadline(2), is_aged=name == "aged")
    if count.done < turn.sizes.mib:
        time.sleep(0.5)  # what is still being read ahead would count for the next row


def read(turn: Turn) -> None:
    """read a file of --mib"""
    stream(turn, "read a large file", "read")


def aged(turn: Turn) -> None:
    """read a file of --mib that has had --overwrites random overwrites of 4 KiB"""
    stream(turn, "read an aged file", "aged")


def random_read(turn: Turn) -> None:
    """read --files different pieces of 4 KiB of a file of --mib"""
    pieces = turn.sizes.mib * MIB // SMALL_BYTES
    places = random.Random(4).sample(range(pieces), min(pieces, turn.sizes.files))
    with (turn.root / "random").open("rb", buffering=0) as file, turn.rate("read 4 KiB at random", "reads") as count:
        for place in until(turn.deadline(), places):
            if len(os.pread(file.fileno(), SMALL_BYTES, place * SMALL_BYTES)) != SMALL_BYTES:
                raise BenchError(f"{file.name} is too short")
            count.done += 1


def random_pages(sizes: Sizes) -> list[int]:
    """The offsets of --files different pages of a large file."""
    offsets = range(0, sizes.mib * MIB, SMALL_BYTES)
    return random.Random(6).sample(offsets, min(len(offsets), sizes.files))


def check_bytes(path: Path, offset: int, found: bytes) -> None:
    """`found` should be the 64 bytes at this offset of a large file."""
    if found != content(offset // MIB, MIB)[offset % MIB :][:64]:
        raise BenchError(f"{path} is wrong at offset {offset}")


def parallel_read(turn: Turn) -> None:
    """the same, 64 at a time"""
    path, offsets = turn.root / "parallel", random_pages(turn.sizes)
    with path.open("rb", buffering=0) as file, turn.rate("read 4 KiB at random, 64 at a time", "reads") as count:
        for first in until(turn.deadline(), range(0, len(offsets), READS_AT_ONCE)):
            batch = offsets[first : first + READS_AT_ONCE]
            for offset in batch:
                os.posix_fadvise(file.fileno(), offset, SMALL_BYTES, os.POSIX_FADV_WILLNEED)
            for offset in batch:
                check_bytes(path, offset, os.pread(file.fileno(), SMALL_BYTES, offset)[:64])
            count.done += len(batch)


def mapped(turn: Turn) -> None:
    """map a file of --mib, and touch one random page for each 4 MiB"""
    path, offsets = turn.root / "mapped", random_pages(turn.sizes)[: max(1, turn.sizes.mib // 4)]
    with (
        path.open("rb") as file,
        mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as mapping,
        turn.rate("touch a mapping at random", "touches") as count,
    ):
        for offset in until(turn.deadline(), offsets):
            check_bytes(path, offset, mapping[offset : offset + 64])
            count.done += 1


def open_direct(path: str, flags: int) -> int:
    return os.open(path, flags | os.O_DIRECT, 0o644)


def direct(turn: Turn) -> None:
    """with O_DIRECT, in pieces of 64 KiB: read a file of --mib; write one in a new directory, and fsync"""
    # A mapping is aligned.
    buffer, offsets = mmap.mmap(-1, DIRECT_BYTES), range(0, turn.sizes.mib * MIB, DIRECT_BYTES)
    path = turn.root / "direct"
    with open(path, "rb", buffering=0, opener=open_direct) as file, turn.rate("read with `O_DIRECT`", "MiB") as count:
        for offset in until(turn.deadline(), offsets):
            count.done += os.readv(file.fileno(), [buffer]) / MIB
            check_bytes(path, offset, buffer[:64])
    path = turn.new_directory("direct") / "file"
    with open(path, "xb", buffering=0, opener=open_direct) as file, turn.rate("write with `O_DIRECT`", "MiB") as count:
        for number in until(turn.deadline(), range(len(offsets))):
            buffer[:] = content(number, DIRECT_BYTES)
            count.done += os.write(file.fileno(), buffer) / MIB
        os.fsync(file.fileno())
    path.unlink()


def reread(turn: Turn) -> None:
    """read a file of --mib that the mount has just written"""
    path = turn.new_directory("reread") / "file"
    write_large(path, turn.sizes.mib)
    stream(turn, "read a file after writing it", str(path.relative_to(turn.root)))
    path.unlink()


def long_listing(turn: Turn) -> None:
    """ls -l of a directory with half of --files"""
    with turn.rate("`ls -l`", "files") as count:
        count.done = len(run("ls", "-l", turn.root / "ls").splitlines()) - 1
        if count.done != turn.sizes.listed_files:
            raise BenchError(f"ls -l shows {count.done} of {turn.sizes.listed_files} files")


def tree(turn: Turn) -> None:
    """list and read a tree of --files files of 4 KiB, in the order in which they were written"""
    with turn.rate("read a tree of small files in order", "files") as count:
        count.done = read_small(walk(turn.root / "tree"), turn.deadline())


def loader(turn: Turn) -> None:
    """list a tree of --loader-files files of 4 KiB; then 8 processes read them in random order, twice"""
    with turn.rate("data loader: list the files", "files") as count:
        paths = list(walk(turn.root / "loader"))
        count.done = len(paths)
        if len(paths) != turn.sizes.loader_files:
            raise BenchError(f"the listing shows {len(paths)} of {turn.sizes.loader_files} files")
    random.Random(5).shuffle(paths)
    shares = [paths[number::WORKERS] for number in range(WORKERS)]
    with workers() as pool, turn.rate("data loader: 8 workers read at random", "files") as count:
        done = list(pool.map(read_small, shares, itertools.repeat(turn.deadline(2))))
        count.done = sum(done)
    shares = [share[:files] for share, files in zip(shares, done, strict=True)]
    with workers() as pool, turn.rate("data loader: second epoch", "files") as count:
        count.done = sum(pool.map(read_small, shares, itertools.repeat(turn.deadline(2))))


def create(turn: Turn) -> None:
    """create --files files of 4 KiB in a new directory; rename them; delete them"""
    change_names(turn, "", [turn.new_directory("create")])


def shared(turn: Turn) -> None:
    """the same by two mounts at once in one directory, each with half of the files; then both untar into one directory"""
    names, unpacked = turn.new_directory("shared"), turn.new_directory("shared-untar")
    share = max(1, turn.sizes.files // 2)
    archives = [archive(f"{mount}-{number}" for number in range(share)) for mount in range(2)]
    with turn.system.mounted(turn.route.client, "mnt2") as other:
        # The first listings end the exclusive rights of the mount that made the directory.
        views = [names, other / names.name]
        check_listings(views, 0)
        left = change_names(turn, "two mounts in one directory: ", views)
        check_listings(views, left)

        def work(mount: int, numbers: Iterable[int]) -> int:
            return extract(views[mount], (archives[mount][number] for number in numbers))

        views = [unpacked, other / unpacked.name]
        check_listings(views, 0)
        with turn.rate("two mounts in one directory: untar", "files") as count:
            count.done = files = sum(in_parallel(turn.deadline(), [share, share], work))
        check_listings(views, files)


def populated(turn: Turn) -> None:
    """two mounts create, rename and delete files in one directory that starts with --existing-files files"""
    directory, existing = turn.root / "populated", turn.sizes.existing_files
    with turn.system.mounted(turn.route.client, "mnt2") as other:
        views = [directory, other / directory.name]
        check_listings(views, existing)
        left = change_names(turn, f"two mounts among {existing:,} files: ", views)
        check_listings(views, existing + left)
    # The next round starts with the same files.
    for name in os.listdir(directory):
        if int(name.removesuffix("~")) < FIRST_EXISTING:
            (directory / name).unlink()


def crowd(turn: Turn) -> None:
    """eight mounts create files of 4 KiB in one directory, each with 20 ms of work between its files"""
    directory = turn.new_directory("crowd")
    share = max(1, turn.sizes.files // len(MOUNT_NAMES))
    with contextlib.ExitStack() as stack:
        others = [stack.enter_context(turn.system.mounted(turn.route.client, name)) for name in MOUNT_NAMES[1:]]
        views = [directory, *(other / directory.name for other in others)]
        check_listings(views, 0)

        def work(mount: int, numbers: Iterable[int]) -> int:
            done = 0
            for number in numbers:
                done += create_small(views[mount], [mount * share + number])
                time.sleep(WORK_BETWEEN_FILES_S)
            sync_directory(views[mount])
            return done

        with turn.rate("eight mounts in one directory: create files of 4 KiB, 20 ms apart", "files") as count:
            count.done = files = sum(in_parallel(turn.deadline(), [share] * len(views), work))
        check_listings(views, files)


def nodelegate(turn: Turn) -> None:
    """the rows create and untar on a mount that buffers no change of a directory; only CairnFS"""
    if not isinstance(turn.system, Cairn):
        return
    with turn.system.mounted(turn.route.client, "mnt2", ["-o", "nodelegate"]) as root:
        turn = replace(turn, root=root)
        change_names(turn, "`nodelegate`: ", [turn.new_directory("nodelegate")])
        unpack(turn, "`nodelegate`: untar", turn.new_directory("nodelegate-untar"))


def remove(turn: Turn) -> None:
    """rm -rf of a directory in which another mount has created up to --loader-files files"""
    name = f"{turn.name}-remove"
    with turn.system.mounted(turn.system.host, "mnt2") as other:
        (other / name).mkdir()
        files = create_small(other / name, range(turn.sizes.loader_files), turn.deadline())
    with turn.rate("`rm -rf` of another mount's directory", "files") as count:
        run("rm", "-rf", turn.root / name, timeout_s=3600)
        sync_directory(turn.root)
        count.done = files


def logs(turn: Turn) -> None:
    """two mounts in turn append lines of 100 bytes to logs of their own in one directory, and fsync at the end"""
    directory = turn.new_directory("logs")
    with (
        turn.system.mounted(turn.route.client, "mnt2") as other,
        (directory / "first").open("ab", buffering=0) as first,
        (other / directory.name / "second").open("ab", buffering=0) as second,
        turn.rate("two mounts append to their own logs", "lines") as count,
    ):
        for number, file in until(turn.deadline(), enumerate(itertools.cycle((first, second)))):
            file.write(content(number, 100))
            count.done += 1
        os.fsync(first.fileno())
        os.fsync(second.fileno())


def one_user(turn: Turn) -> None:
    """create --files files of 4 KiB on a mount with one user's certificate, and read them on another; only with TLS"""
    if not (options := turn.system.user_options):
        return
    home = turn.new_directory("user")
    os.chown(home, USER, USER)
    with turn.system.mounted(turn.route.client, "mnt2", options) as root:
        directory = root / home.name / "files"
        directory.mkdir()
        with turn.rate("one user's certificate: create files of 4 KiB", "files") as count:
            count.done = create_small(directory, range(turn.sizes.files), turn.deadline())
            sync_directory(directory)
        if directory.stat().st_uid != USER:
            raise BenchError(f"{root} does not act as user {USER}")
    with (
        turn.system.mounted(turn.route.client, "mnt2", options) as root,
        turn.rate("one user's certificate: read them in order", "files") as count,
    ):
        count.done = read_small(walk(root / home.name), turn.deadline())


def untar(turn: Turn) -> None:
    """tar unpacks --files files into a new directory, 20 in each subdirectory"""
    unpack(turn, "untar", turn.new_directory("untar"))


def quota(turn: Turn) -> None:
    """the same below a directory with a quota and the set-group-id bit, which another mount made"""
    directory = turn.root / "quota" / turn.name
    directory.mkdir()
    unpack(turn, "untar below a quota", directory)


def fsync(turn: Turn) -> None:
    """append 100 bytes and fsync, --files times"""
    times_ms = []
    with (turn.new_directory("fsync") / "log").open("ab", buffering=0) as file:
        os.fsync(file.fileno())
        writes = disk_writes()
        with turn.rate("append 100 bytes and `fsync`", "appends") as count:
            for number in until(turn.deadline(3), range(turn.sizes.files)):
                start = time.perf_counter()
                file.write(content(number, 100))
                os.fsync(file.fileno())
                times_ms.append((time.perf_counter() - start) * 1e3)
            count.done = len(times_ms)
        writes = disk_writes() - writes
    for title, percent in (("median", 50), ("99th percentile", 99)):
        turn.figures.append(Figure(f"the same, {title}, ms", percentile(times_ms, percent), is_time=True))
    turn.figures.append(Figure("the same, requests to the disk", writes / len(times_ms), is_time=True))


# Reads come first: what a system still does after writes would slow them down.
ROWS: dict[str, Callable[[Turn], None]] = {
    "read": read,
    "aged": aged,
    "random": random_read,
    "parallel": parallel_read,
    "mapped": mapped,
    "ls": long_listing,
    "tree": tree,
    "loader": loader,
    "direct": direct,
    "fsync": fsync,
    "create": create,
    "shared": shared,
    "populated": populated,
    "crowd": crowd,
    "nodelegate": nodelegate,
    "user": one_user,
    "remove": remove,
    "logs": logs,
    "untar": untar,
    "quota": quota,
    "write": write,
    "reread": reread,
    "checkpoint": checkpoint,
}


def prepare(system: System, rows: list[str], sizes: Sizes) -> None:
    """Makes the files that `rows` expect, through a mount that is gone before they run."""
    with system.mounted(system.host) as root:
        for row in ("aged", "read", "random", "parallel", "mapped", "direct"):
            if row in rows:
                write_large(root / row, sizes.mib)
        if "aged" in rows:
            overwrite(root / "aged", sizes.mib, range(sizes.overwrites), sync_every=1000)
        if "ls" in rows:
            (root / "ls").mkdir()
            create_small(root / "ls", range(sizes.listed_files))
        if "populated" in rows:
            (root / "populated").mkdir()
            create_small(root / "populated", range(FIRST_EXISTING, FIRST_EXISTING + sizes.existing_files))
        for row, files in (("tree", sizes.files), ("loader", sizes.loader_files)):
            if row in rows:
                make_tree(root / row, files)
        if "quota" in rows:
            (root / "quota").mkdir()
            os.chown(root / "quota", 0, PROJECT_GROUP)
            (root / "quota").chmod(0o2775)
            system.set_quota("quota")
