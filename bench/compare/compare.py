#!/usr/bin/env python3
"""The same workloads on mounts of CairnFS and of other file systems, on this machine, at several distances.

All systems are started and filled first. Then each round measures each of them at each distance, on a new mount. Prints
Markdown tables of medians. Let nothing else run. The exit status is 1 if anything failed; the rest is measured anyway.

Needs root, /dev/fuse, /dev/net/tun, iproute2 and a C compiler; bench/README.md names the peers' packages.
"""

import argparse
import contextlib
import json
import math
import os
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

from cpu import busy_s
from network import BenchError, Route, build_relay, kill, run, wait_for
from systems import PEERS, Cairn, LocalDisk, System
from tables import Figure, Results, Sample, report
from workloads import ROWS, Sizes, Turn, prepare

HERE = Path(__file__).resolve().parent
FAILURES = (BenchError, OSError, subprocess.TimeoutExpired)
# Rows that a script of its own measures and defines.
SCRIPTS = ("fsbench", "twomounts")
RATE_ENDINGS = ("_MBps", "_ops", "_iops", "_per_s")


def log(message: str) -> None:
    print(time.strftime("%T"), message, file=sys.stderr, flush=True)


def build(text: str) -> tuple[str, Path]:
    name, _, path = text.rpartition("=")
    return name or "CairnFS", Path(path).absolute()


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def names(text: str) -> list[str]:
    return [name for name in text.split(",") if name]


def distances(text: str) -> list[float]:
    found = sorted({float(name) for name in names(text)})
    if not found or not all(0 <= distance <= 1000 for distance in found):
        raise argparse.ArgumentTypeError("must be between 0 and 1000")
    return found


def common_parser(description: str | None) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--cairn", type=build, action="append", metavar="NAME=PATH", help="a build; of several, the last one gets the ratios")
    add("--rounds", type=positive, default=3, help="(%(default)s)")
    add("--dir", type=Path, default=Path(tempfile.gettempdir()), help="where the systems keep their data (%(default)s)")
    add("--class", dest="storage_class", metavar="NAME", help="of CairnFS's disks, such as ssd (what the kernel reports)")
    return parser


def parse(parser: argparse.ArgumentParser) -> argparse.Namespace:
    args = parser.parse_args()
    args.cairn = args.cairn or [build(str(HERE / "../../target/measure/cairn"))]
    if len({name for name, _ in args.cairn} - PEERS.keys()) != len(args.cairn):
        parser.error("each build needs a name of its own")
    for _, program in args.cairn:
        if not shutil.which(program) and not getattr(args, "go", None):
            parser.error(f"{program} is no program; run `just measure`, or name one with --cairn")
    if os.geteuid():
        parser.error("network namespaces need root")
    return args


def arguments() -> argparse.Namespace:
    parser = common_parser(__doc__)
    parser.epilog = "\n".join(
        [
            "rows:",
            *(f"  {name:<11} {row.__doc__}" for name, row in ROWS.items()),
            *(f"  {name:<11} only if named: the figures of {name}.py, whose --help defines them" for name in SCRIPTS),
        ]
    )
    add = parser.add_argument
    peers = ",".join(name for name in PEERS if name != "local")
    add("--peers", type=names, default=peers, help="(%(default)s), and `local` for the disk")
    add("--no-tls", action="store_true", help="leave out the column of the last build with TLS")
    add("--ms", type=distances, default="0,0.2,1,10", help="round trips to add; 0 is loopback (%(default)s)")
    add("--rows", type=names, default=",".join(ROWS), help="(%(default)s)")
    add("--seconds", type=float, default=5, help="a row stops early after this time; some get up to three times as much (5)")
    add("--min-seconds", type=float, default=0, help="a row that takes less in all its rounds gets up to twice as many (0)")
    add("--mib", type=positive, default=256, help="size of large files (%(default)s)")
    add("--overwrites", type=positive, default=200_000, help="(%(default)s)")
    add("--files", type=positive, default=2000, help="(%(default)s)")
    add("--loader-files", type=positive, default=20_000, help="(%(default)s)")
    add("--existing-files", type=positive, default=3000, help="(%(default)s)")
    add("--fsbench", type=shlex.split, default="", metavar="OPTIONS", help="for fsbench.py, as in --fsbench='--only seq3'")
    add("--keep-caches", action="store_true", help="do not empty this machine's page cache before each mount")
    add("--go", type=Path, metavar="FILE", help="prepare, then wait until FILE exists; a build may appear meanwhile")
    add("--json", type=Path, default=Path("compare.json"), help="all figures, for tables.py (%(default)s)")
    args = parse(parser)
    for given, known in ((args.peers, PEERS), (args.rows, [*ROWS, *SCRIPTS])):
        if unknown := set(given) - set(known):
            parser.error(f"unknown: {', '.join(unknown)}; choose from {', '.join(known)}")
    if missing := [program for peer in args.peers for program in PEERS[peer].programs if not shutil.which(program)]:
        parser.error(f"not installed: {', '.join(missing)}; see bench/README.md, or choose other --peers")
    if args.go and args.go.exists():
        parser.error(f"{args.go} exists already; remove it")
    args.tls_name = None if args.no_tls else f"{args.cairn[-1][0]} with TLS"
    if args.tls_name in dict(args.cairn):
        parser.error("each build needs a name of its own")
    if args.tls_name:
        # Not last: the peers run without encryption, and the last build is compared with them.
        args.cairn.insert(-1, (args.tls_name, args.cairn[-1][1]))
    args.sizes = Sizes(args.mib, args.overwrites, args.files, args.loader_files, args.existing_files, args.seconds)
    return args


@contextlib.contextmanager
def workspace(parent: Path) -> Iterator[tuple[ExitStack, Path]]:
    """A directory, and a stack whose hosts end before the directory is removed, also after SIGTERM."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    directory = Path(tempfile.mkdtemp(prefix="compare-", dir=parent)).resolve()
    with ExitStack() as stack:
        stack.callback(run, "rm", "-rf", "--one-file-system", directory)
        yield stack, directory


@contextlib.contextmanager
def watchdog(system: System, seconds: float) -> Iterator[None]:
    """A mount that hangs would hold up all other systems."""
    timer = threading.Timer(seconds, system.abort_mounts)
    timer.start()
    try:
        yield
    finally:
        timer.cancel()


def script_figures(script: str, output: Path, *words: str | Path) -> list[Figure]:
    run(sys.executable, HERE / f"{script}.py", *words, "--json", output, timeout_s=7200)
    (only,) = json.loads(output.read_text())["runs"]
    if only["errors"]:
        raise BenchError(str(only["errors"]))
    figures = {name: value for name, value in only["results"].items() if not name.startswith("pretouch")}
    return [Figure(f"{script}: {name}", value, is_time=not name.endswith(RATE_ENDINGS)) for name, value in figures.items()]


class Comparison:
    def __init__(self, args: argparse.Namespace) -> None:
        self.args = args
        self.results = Results([name for name, _ in args.cairn], args.peers)
        self.routes: dict[System, list[Route]] = {}
        self.measured_s: dict[tuple[Route, str], float] = {}

    def fail(self, what: str, error: BaseException) -> None:
        self.results.errors.append(f"{what}: {error}")
        log(f"FAILED: {what}: {error}")

    def set_up(self, stack: ExitStack, directory: Path) -> None:
        args, relay = self.args, build_relay(directory)
        systems: list[System] = [
            Cairn(stack, name, directory / f"cairn{number}", program, args.storage_class, has_tls=name == args.tls_name)
            for number, (name, program) in enumerate(args.cairn)
        ]
        systems += [PEERS[name](stack, name, directory / name) for name in dict.fromkeys(args.peers)]
        for system in systems:
            reach = [ms for ms in args.ms if not (ms and isinstance(system, LocalDisk))]
            self.routes[system] = [Route(stack, system.host, ms, number, relay) for number, ms in enumerate(reach)]
        # Threads of a pool would have to end before an interrupted run could clean up.
        threads = [threading.Thread(target=self.start, args=[system], daemon=True) for system in systems]
        for system, thread in zip(systems, threads, strict=True):
            stack.callback(system.abort_mounts)
            thread.start()
        for thread in threads:
            thread.join()

    def start(self, system: System) -> None:
        try:
            if isinstance(system, Cairn):
                wait_for(str(system.program), system.program.exists, timeout_s=float("inf"))
            system.start()
            prepare(system, self.args.rows, self.args.sizes)
            self.results.notes.append(f"{system.name}: {system.version()}")
            log(f"{system.name} is ready")
        except FAILURES as error:
            self.fail(f"starting {system.name}", error)
            del self.routes[system]
            kill(system.host.processes())
            for path in sorted(system.base.glob("*.log")):
                log(f"end of {path.name}: {path.read_text(errors='replace')[-300:]}")

    def measure(self) -> None:
        cpu_s = busy_s()
        time.sleep(2)
        self.results.notes.append(f"{time.strftime('%F %T')}; cores busy before the first row: {(busy_s() - cpu_s) / 2:.2f}")
        log(self.results.notes[-1])
        systems = list(self.routes)
        # Some rows take many times longer to prepare than to measure.
        for number in range(2 * self.args.rounds):
            due = {route: self.due_rows(route, number) for routes in self.routes.values() for route in routes}
            if not any(due.values()):
                return
            # What a system still does after its turn falls on another one in each round.
            for system in systems if number % 2 == 0 else reversed(systems):
                for route in filter(due.get, self.routes[system]):
                    what, start = f"round {number + 1}, {system.name}, {route.distance_ms:g} ms", time.monotonic()
                    try:
                        self.take_turn(what, system, route, f"{number}-{route.distance_ms:g}", due[route])
                    except FAILURES as error:
                        self.measured_s.update({(route, row): math.inf for row in ROWS})
                        self.fail(what, error)
                    self.results.save(self.args.json)
                    log(f"{what}: {time.monotonic() - start:.1f} s")

    def due_rows(self, route: Route, round_number: int) -> list[str]:
        if round_number < self.args.rounds:
            return list(self.args.rows)
        return [row for row in ROWS if self.measured_s.get((route, row), math.inf) < self.args.min_seconds]

    def take_turn(self, what: str, system: System, route: Route, name: str, rows: list[str]) -> None:
        args = self.args
        if not args.keep_caches:
            os.sync()
            Path("/proc/sys/vm/drop_caches").write_text("3")
        with system.mounted(route.client) as root:
            turn = Turn(system, root, name, args.sizes, route)
            self.results.samples.append(Sample(system.name, route.distance_ms, route.round_trip_ms(), turn.figures))
            for row in (row for row in ROWS if row in rows):
                earlier = len(turn.figures)
                try:
                    with watchdog(system, 60 + 20 * args.seconds + args.files * route.distance_ms / 100):
                        ROWS[row](turn)
                except FAILURES as error:
                    self.fail(f"{what}, {row}", error)
                # A row without a result is not repeated.
                seconds = sum(figure.seconds or 0 for figure in turn.figures[earlier:]) or math.inf
                self.measured_s[route, row] = self.measured_s.get((route, row), 0) + seconds
                system.check_mount()
            output = system.base / "script.json"
            if "fsbench" in rows:
                turn.figures += script_figures("fsbench", output, root, "--runs", "1", *args.fsbench)
            if "twomounts" in rows:
                with system.mounted(route.client, "mnt2") as second:
                    turn.figures += script_figures("twomounts", output, root, second, "--rounds", "1")


def main() -> int:
    args = arguments()
    comparison = Comparison(args)
    results = comparison.results
    results.notes.append(f"`{shlex.join(sys.argv)}`")
    results.save(args.json)
    with workspace(args.dir) as (stack, directory):
        try:
            comparison.set_up(stack, directory)
            if args.go:
                log(f"prepared; waiting for {args.go}")
                wait_for(str(args.go), args.go.exists, timeout_s=float("inf"))
            comparison.measure()
        except KeyboardInterrupt:
            results.errors.append("interrupted")
        print(report(results), flush=True)
    return int(bool(results.errors))


if __name__ == "__main__":
    sys.exit(main())
