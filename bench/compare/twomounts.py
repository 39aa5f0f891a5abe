#!/usr/bin/env python3
"""twomounts - how fast one mount works with files that another mount made (Python 3.11, stdlib, GNU find, grep, xargs).

  twomounts.py WRITER READER [--label NAME] [--rounds 3] [--json OUT]
               [--daemons mfsmaster,mfschunkserver,mfsmount]   # comm names whose CPU is accounted

WRITER and READER are two mounts of one file system, or one directory twice for a local disk.  Each round makes a tree of
2,000 files in 200 directories (21 MB, sizes as in source code) through WRITER and drops the kernel's caches.  Then
READER, which has never seen the tree, works with it.  The tree is removed at the end.  Needs root for drop_caches.
Prints a table of medians on stdout (stderr = errors), writes everything as JSON with --json.

What each number is, in the order of measuring; seconds, or milliseconds where the name ends in _ms; lower is better
  make          WRITER makes the tree and syncs its file system
  names         find of the whole tree
  attrs         find that prints size and time of each entry
  open_ms       open() and close() of one file that READER never opened
  reopen_ms     the same file again, median of 50 times
  read          every other file once, in order, in 1 MiB read()s
  again         the same at once again (client page cache may serve it)
  grep          grep -r of a word that no file has
  read8         cat of all files in 8 processes, 50 files each time
  edit          the first bytes of 200 files overwritten in place
  rename        200 files renamed in their directories
  handover_ms   a small file written and closed on one mount, then opened and read on the other; median of 60, to and fro
  stale         reads of handover_ms that did not return what was just written; a count over all rounds, not a median
  remove        READER removes the tree
  logs          both mounts in turn append a line to a log of their own in one directory, 300 times; then fsync
  fill          both mounts in turn create a file of 4 KiB in that directory, 100 times
"""
import argparse, contextlib, json, os, random, shutil, statistics, subprocess, sys, time
from collections.abc import Callable, Iterable, Iterator

sys.dont_write_bytecode = True  # the import would leave __pycache__ in the source tree
from fsbench import MIB, Cpu, drop, log  # noqa: E402

DIRS, FILES_PER_DIR = 200, 10
REOPENS, HANDOVERS = 50, 60
LOG_LINES, SHARED_FILES = 300, 100
ABSENT_WORD = "zzyzxzzyzx"


class Round:
    """The figures of one round, under the names that fsbench.py gives its runs, so that compare.py reads both."""

    def __init__(self, daemons: set[str]) -> None:
        self.daemons = daemons
        self.results: dict[str, float] = {}
        self.cpu: dict[str, dict[str, object]] = {}
        self.errors: dict[str, str] = {}

    @contextlib.contextmanager
    def accounted(self, name: str) -> Iterator[None]:
        with Cpu(self.daemons) as cpu:
            yield
        self.cpu[name] = cpu.res

    def seconds(self, name: str, work: Callable[[], object]) -> None:
        with self.accounted(name):
            self.results[name] = elapsed(work)

    def median_ms(self, name: str, times: Iterable[float]) -> None:
        """`times` are seconds, and are measured while they are taken out of the iterator."""
        with self.accounted(name):
            self.results[name] = statistics.median(times) * 1e3

    def as_run(self) -> dict[str, object]:
        return {"results": self.results, "cpu": self.cpu, "errors": self.errors}


def elapsed(work: Callable[[], object]) -> float:
    start = time.perf_counter()
    work()
    return time.perf_counter() - start


def run(*command: str, status: int = 0) -> None:
    done = subprocess.run(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)
    if done.returncode != status:
        raise RuntimeError(f"{command[0]} exited with {done.returncode}: {done.stderr[-300:].strip()}")


# ------------------------------------------------------------------ what is measured
def make(tree: str) -> None:
    """The same names, sizes and bytes each time."""
    chance = random.Random(1)
    os.mkdir(tree)  # fails where makedirs() would create a mount point that does not exist
    for number in range(DIRS):
        directory = f"{tree}/m{number % 14}/d{number}"
        os.makedirs(directory)
        for index in range(FILES_PER_DIR):
            size = int(min(400_000, chance.lognormvariate(8.4, 1.3)))
            with open(f"{directory}/f{index}.rs", "wb") as file:
                file.write(chance.randbytes(size))
    run("sync", "-f", tree)


def files_below(tree: str) -> list[str]:
    files = sorted(os.path.join(directory, name) for directory, _, names in os.walk(tree) for name in names)
    if len(files) != DIRS * FILES_PER_DIR:
        raise RuntimeError(f"{tree} has {len(files)} files, but {DIRS * FILES_PER_DIR} were made through the other mount")
    return files


def open_and_close(path: str) -> None:
    os.close(os.open(path, os.O_RDONLY))


def read(files: list[str]) -> None:
    for path in files:
        with open(path, "rb", buffering=0) as file:
            while file.read(MIB):
                pass


def read_in_parallel(tree: str) -> None:
    run("bash", "-c", 'set -o pipefail; find "$0" -type f -print0 | xargs -0 -P8 -n50 cat', tree)


def edit(files: list[str]) -> None:
    for path in files:
        with open(path, "r+b", buffering=0) as file:
            file.write(b"// edited\n")


def rename(files: list[str]) -> None:
    for path in files:
        os.rename(path, path + "~")


def hand_over(source: str, target: str, text: str) -> bool:
    """Whether `target` shows what was just written through `source`."""
    with open(f"{source}/ball", "w") as file:
        file.write(text)
    try:
        with open(f"{target}/ball") as file:
            return file.read() == text
    except FileNotFoundError:
        return False


def hand_to_and_fro(there: str, here: str, stale: list[int]) -> Iterator[float]:
    """Yields the seconds of each handover, and adds those with a stale read to `stale`."""
    for turn in range(HANDOVERS):
        source, target = (there, here) if turn % 2 else (here, there)
        start = time.perf_counter()
        fresh = hand_over(source, target, str(turn))
        yield time.perf_counter() - start
        if not fresh:
            stale.append(turn)


def append_to_logs(directories: list[str]) -> None:
    with contextlib.ExitStack() as stack:
        paths = [f"{directory}/log{mount}" for mount, directory in enumerate(directories)]
        files = [stack.enter_context(open(path, "ab", buffering=0)) for path in paths]
        for line in range(LOG_LINES):
            for file in files:
                file.write(b"%99d\n" % line)
        for file in files:
            os.fsync(file.fileno())


def fill(directories: list[str]) -> None:
    content = random.Random(2).randbytes(4096)
    for number in range(SHARED_FILES):
        for mount, directory in enumerate(directories):
            with open(f"{directory}/f{mount}-{number}", "xb") as file:
                file.write(content)


def share(figures: Round, directories: list[str]) -> None:
    """Makes one directory and writes to it through its paths below both mounts."""
    os.mkdir(directories[0])
    try:
        figures.seconds("logs", lambda: append_to_logs(directories))
        figures.seconds("fill", lambda: fill(directories))
    finally:
        shutil.rmtree(directories[0], ignore_errors=True)


def use(figures: Round, there: str, here: str) -> None:
    """Makes the tree as `there` and uses it as `here`: its paths below the two mounts."""
    figures.seconds("make", lambda: make(there))
    time.sleep(1)
    drop()
    figures.seconds("names", lambda: run("find", here))
    figures.seconds("attrs", lambda: run("find", here, "-printf", r"%s %T@\n"))
    fresh, *files = files_below(here)
    figures.median_ms("open_ms", (elapsed(lambda: open_and_close(fresh)) for _ in range(1)))
    figures.median_ms("reopen_ms", (elapsed(lambda: open_and_close(fresh)) for _ in range(REOPENS)))
    figures.seconds("read", lambda: read(files))
    figures.seconds("again", lambda: read(files))
    figures.seconds("grep", lambda: run("grep", "-rq", ABSENT_WORD, here, status=1))
    figures.seconds("read8", lambda: read_in_parallel(here))
    figures.seconds("edit", lambda: edit(files[::10]))
    figures.seconds("rename", lambda: rename(files[::10]))
    stale: list[int] = []
    figures.median_ms("handover_ms", hand_to_and_fro(there, here, stale))
    figures.results["stale"] = len(stale)
    figures.seconds("remove", lambda: shutil.rmtree(here))


# ------------------------------------------------------------------ main
def one_round(writer: str, reader: str, daemons: set[str]) -> Round:
    figures, name = Round(daemons), f"twomounts.{os.getpid()}"
    try:
        use(figures, f"{writer}/{name}", f"{reader}/{name}")
        share(figures, [f"{writer}/{name}.shared", f"{reader}/{name}.shared"])
    except Exception as error:  # noqa: BLE001 - a failed workload is a finding, not a crash
        figures.errors["twomounts"] = f"{type(error).__name__}: {error}"
        log("ERROR", figures.errors["twomounts"])
    finally:
        shutil.rmtree(f"{writer}/{name}", ignore_errors=True)
    return figures


def values_of(rounds: list[Round]) -> dict[str, list[float]]:
    names = dict.fromkeys(name for figures in rounds for name in figures.results)
    return {name: [figures.results[name] for figures in rounds if name in figures.results] for name in names}


def summary(name: str, values: list[float]) -> float:
    """A median would hide a stale read that only one round had."""
    return sum(values) if name == "stale" else statistics.median(values)


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("writer", help="directory of the mount that makes the files")
    parser.add_argument("reader", help="the same directory on the mount that uses them")
    parser.add_argument("--label", default="")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--json", default="")
    parser.add_argument("--daemons", default="", help="comm names, comma separated")
    return parser.parse_args()


def main() -> int:
    args = arguments()
    daemons = {name for name in args.daemons.split(",") if name}
    rounds = [one_round(args.writer, args.reader, daemons) for _ in range(args.rounds)]
    values = values_of(rounds)
    medians = {name: summary(name, measured) for name, measured in values.items()}
    if args.json:
        document = {"label": args.label, "writer": args.writer, "reader": args.reader, "when": time.strftime("%F %T"),
                    "kernel": os.uname().release, "cpus": os.cpu_count(), "median": medians,
                    "runs": [figures.as_run() for figures in rounds]}
        with open(args.json, "w") as file:
            json.dump(document, file, indent=1)
    print(f"# {args.label or args.reader}  ({args.rounds} rounds, median [min..max])")
    for name, measured in values.items():
        print(f"{name:<11}  {medians[name]:>10.3f}   [{min(measured):.3f} .. {max(measured):.3f}]")
    return int(any(figures.errors for figures in rounds))


if __name__ == "__main__":
    sys.exit(main())
