#!/usr/bin/env python3
"""How many datanodes one large file keeps busy. Prints a Markdown table of medians.

Each datanode has a link of --mbit; the links of other clients have no limit. A rate is also given in links: 1 is what one
datanode at a time can do. There are two runs:

  single   Files have one replica. One mount writes a file and syncs it, and a new one reads it.
  readers  Files have three replicas. A mount on the first datanode's host writes a file and syncs it, and eight mounts on hosts
           of their own read it at once: each the whole file, and of another new file each an eighth. The rate is that of all
           together, until the last one is done. The busiest datanode's share is that of the bytes which the datanodes send.

Needs root, /dev/fuse and iproute2. With --dir on a tmpfs, the datanodes do not share a disk.
"""

import argparse
import itertools
import statistics
import time
from abc import ABC, abstractmethod
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from compare import common_parser, log, parse, positive, workspace
from network import linked_host, sent_bytes
from systems import MOUNT_NAMES, Cairn
from tables import markdown
from workloads import MIB, WORKERS, read_large, read_part, workers, write_large

READERS = WORKERS


@dataclass(frozen=True)
class Transfer:
    mib_per_s: float
    busiest_share: float | None = None


class Run(ABC):
    """A cluster of one build."""

    replicas: int
    default_mbit: int
    default_mib: int

    def __init__(self, stack: ExitStack, system: Cairn, args: argparse.Namespace) -> None:
        self.system, self.mib = system, args.mib
        nodes = [linked_host(stack, system.host, number, args.mbit) for number in range(args.datanodes)]
        self.datanodes = [host for host, _ in nodes]
        system.host_names |= {host: f"dn{number}" for number, host in enumerate(self.datanodes)}
        system.start_nodes(nodes, self.replicas)

    @abstractmethod
    def measure(self) -> dict[str, Transfer]:
        """One round, by the titles of the rows."""

    def write(self, path: Path) -> Transfer:
        start = time.perf_counter()
        write_large(path, self.mib)
        return Transfer(self.mib / (time.perf_counter() - start))


class Single(Run):
    replicas, default_mbit, default_mib = 1, 200, 768

    def measure(self) -> dict[str, Transfer]:
        with self.system.mounted(self.system.host) as root:
            written = self.write(root / "file")
        with self.system.mounted(self.system.host) as root:
            start = time.perf_counter()
            read = Transfer(read_large(root / "file", self.mib) / (time.perf_counter() - start))
            (root / "file").unlink()
        return {"write, with `fsync`": written, "read": read}


class Readers(Run):
    replicas, default_mbit, default_mib = 3, 1000, 256

    def __init__(self, stack: ExitStack, system: Cairn, args: argparse.Namespace) -> None:
        super().__init__(stack, system, args)
        self.readers = [linked_host(stack, system.host, args.datanodes + number, None)[0] for number in range(READERS)]
        system.host_names |= {host: f"reader{number}" for number, host in enumerate(self.readers)}

    def measure(self) -> dict[str, Transfer]:
        written, whole = self.write_and_read([range(self.mib)] * READERS)
        _, eighth = self.write_and_read(split(self.mib, READERS))
        return {
            "write on a datanode's host, with `fsync`": written,
            "eight readers, each the whole file": whole,
            "eight readers, each an eighth": eighth,
        }

    def write_and_read(self, parts: list[range]) -> tuple[Transfer, Transfer]:
        with self.system.mounted(self.datanodes[0]) as root:
            written = self.write(root / "file")
        # New mounts have learned nothing about the datanodes from an earlier read.
        with ExitStack() as stack:
            mounts = map(self.system.mounted, self.readers, MOUNT_NAMES)
            paths = [stack.enter_context(mount) / "file" for mount in mounts]
            read = self.read(paths, parts)
            paths[0].unlink()
        return written, read

    def read(self, paths: list[Path], parts: list[range]) -> Transfer:
        before = [sent_bytes(host) for host in self.datanodes]
        with workers() as pool:
            start = time.perf_counter()
            mib = sum(pool.map(read_part, paths, parts))
            seconds = time.perf_counter() - start
        sent = [sent_bytes(host) - earlier for host, earlier in zip(self.datanodes, before, strict=True)]
        return Transfer(mib / seconds, max(sent) / sum(sent))


RUNS: dict[str, type[Run]] = {"single": Single, "readers": Readers}


def split(count: int, parts: int) -> list[range]:
    """`range(count)` in parts of about the same length."""
    edges = [count * part // parts for part in range(parts + 1)]
    return list(itertools.starmap(range, itertools.pairwise(edges)))


def table(title: str, mbit: int, rounds: dict[str, list[dict[str, Transfer]]]) -> str:
    """`rounds` has those of each build. Ratios are those of the last one."""
    link_mib_per_s, rows = mbit * 1e6 / 8 / MIB, []
    *others, last = rounds
    for row in rounds[last][0]:
        rates = [statistics.median(one[row].mib_per_s for one in found) for found in rounds.values()]
        cells = [f"{rate / link_mib_per_s:.2f} ({rate:.0f} MiB/s)" for rate in rates]
        rows.append([row, *cells, *(f"{rates[-1] / rate:.2f}×" for rate in rates[:-1])])
        shares = [[share for one in found if (share := one[row].busiest_share)] for found in rounds.values()]
        if all(shares):
            cells = [f"{statistics.median(found):.2f}" for found in shares]
            rows.append(["the same, share of the busiest datanode", *cells, *("" for _ in others)])
    return markdown([f"{title}, in links of {mbit} Mbit/s", *rounds, *(f"to {name}" for name in others)], rows)


def arguments() -> argparse.Namespace:
    parser = common_parser(__doc__)
    add = parser.add_argument
    add("--run", choices=RUNS, default="single", help="(%(default)s)")
    add("--datanodes", type=positive, default=6, help="(%(default)s)")
    add("--mbit", type=positive, help=f"of a link, in each direction ({Single.default_mbit}; readers: {Readers.default_mbit})")
    add("--mib", type=positive, help=f"size of the file ({Single.default_mib}; readers: {Readers.default_mib})")
    args = parse(parser)
    run = RUNS[args.run]
    if args.datanodes < run.replicas:
        parser.error(f"this run needs at least {run.replicas} datanodes")
    args.mbit, args.mib = args.mbit or run.default_mbit, args.mib or run.default_mib
    return args


def main() -> None:
    args = arguments()
    runs: dict[str, Run] = {}
    rounds: dict[str, list[dict[str, Transfer]]] = {name: [] for name, _ in args.cairn}
    with workspace(args.dir) as (stack, directory):
        for number, (name, program) in enumerate(args.cairn):
            system = Cairn(stack, name, directory / f"cairn{number}", program, args.storage_class)
            runs[name] = RUNS[args.run](stack, system, args)
        for number in range(args.rounds):
            # What a cluster still does after its turn falls on another one in each round.
            for name in runs if number % 2 == 0 else reversed(runs):
                rounds[name].append(found := runs[name].measure())
                log(f"round {number + 1}, {name}, MiB/s: " + "; ".join(f"{row} {found[row].mib_per_s:.0f}" for row in found))
    print(table(f"one file of {args.mib} MiB", args.mbit, rounds))


if __name__ == "__main__":
    main()
