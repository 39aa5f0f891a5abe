#!/usr/bin/env python3
"""How many datanodes one large file keeps busy. Prints a Markdown table of medians.

Six datanodes each have a link of --mbit; the client's link has no limit, and files have one replica. One mount writes a file
and syncs it, and a new one reads it. A rate is also given in links: 1 is what one datanode at a time can do.

Needs root, /dev/fuse and iproute2. With --dir on a tmpfs, the datanodes do not share a disk.
"""

import statistics
import time
from pathlib import Path

from compare import common_parser, log, parse, positive, workspace
from network import limited_host
from systems import Cairn
from tables import markdown
from workloads import MIB, read_large, write_large

DATANODES = 6


def write_and_read(system: Cairn, mib: int) -> tuple[float, float]:
    """MiB/s of both."""
    with system.mounted(system.host) as root:
        start = time.perf_counter()
        write_large(root / "file", mib)
        written = mib / (time.perf_counter() - start)
    with system.mounted(system.host) as root:
        start = time.perf_counter()
        read = read_large(root / "file", mib) / (time.perf_counter() - start)
        (root / "file").unlink()
    return written, read


def main() -> None:
    parser = common_parser(__doc__)
    parser.add_argument("--mbit", type=positive, default=200, help="of a link, per second and direction (%(default)s)")
    parser.add_argument("--mib", type=positive, default=768, help="size of the file (%(default)s)")
    args = parse(parser)
    rates: dict[Cairn, list[tuple[float, float]]] = {}
    with workspace(args.dir) as (stack, directory):
        for number, (name, program) in enumerate(args.cairn):
            system = Cairn(stack, name, Path(directory, f"cairn{number}"), program)
            system.start_nodes([limited_host(stack, system.host, node, args.mbit) for node in range(DATANODES)], replicas=1)
            rates[system] = []
        for number in range(args.rounds):
            for system, found in rates.items():
                found.append(write_and_read(system, args.mib))
                log(f"round {number + 1}, {system.name}: {found[-1][0]:.1f} MiB/s written, {found[-1][1]:.1f} read")
    link_mib_per_s = args.mbit * 1e6 / 8 / MIB
    rows = []
    for index, title in enumerate(("write, with `fsync`", "read")):
        medians = [statistics.median(both[index] for both in found) for found in rates.values()]
        rows.append([title, *(f"{rate / link_mib_per_s:.2f} ({rate:.0f} MiB/s)" for rate in medians)])
    print(markdown([f"one file of {args.mib} MiB, in links of {args.mbit} Mbit/s", *(system.name for system in rates)], rows))


if __name__ == "__main__":
    main()
