#!/usr/bin/env python3
"""tables.py RESULTS.json: prints the Markdown tables of a run of compare.py again, also of one that is still going on."""

import json
import statistics
import sys
from collections.abc import Callable, Iterable
from dataclasses import asdict, dataclass, field
from pathlib import Path

from cpu import Role


@dataclass
class Figure:
    """`value` is a rate, unless it `is_time`. The costs are for each unit of the rate: a file, a MiB. CPU time is by role."""

    title: str
    value: float
    is_time: bool = False
    seconds: float | None = None
    cpu_ms: dict[str, float] = field(default_factory=dict)
    round_trips: float | None = None
    packets: float | None = None


@dataclass
class Sample:
    """The figures of one system at one distance in one round."""

    system: str
    distance_ms: float
    round_trip_ms: float
    figures: list[Figure]


@dataclass
class Results:
    """Ratios are those of the last of `builds`."""

    builds: list[str]
    peers: list[str]
    notes: list[str] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)
    samples: list[Sample] = field(default_factory=list)

    def save(self, path: Path) -> None:
        path.write_text(json.dumps(asdict(self), indent=1))

    @staticmethod
    def load(path: Path) -> "Results":
        saved = json.loads(path.read_text())
        samples = [Sample(**{**one, "figures": [Figure(**figure) for figure in one["figures"]]}) for one in saved["samples"]]
        return Results(**{**saved, "samples": samples})


def number(value: float | None) -> str:
    if value is None:
        return ""
    return f"{value:,.0f}" if value >= 99.95 else f"{value:.1f}" if value >= 9.995 else f"{value:.{2 if value >= 0.1 else 3}f}"


def markdown(head: list[str], rows: Iterable[list[str]]) -> str:
    lines = ["| " + " | ".join(row) + " |" for row in (head, *rows)]
    return "\n".join([lines[0], "|" + "---|" * len(head), *lines[1:]])


def ratio(value: float | None, others: Iterable[float | None], *, is_time: bool) -> str:
    """How many times as fast `value` is as the fastest of `others`."""
    known = [other for other in others if other]
    if not value or not known:
        return ""
    return f"{min(known) / value if is_time else value / max(known):.2f}×"


def medians(samples: list[Sample], title: str, part: Callable[[Figure], float | None]) -> dict[str, float]:
    values: dict[str, list[float]] = {}
    for sample in samples:
        for figure in sample.figures:
            if figure.title == title and (value := part(figure)) is not None:
                values.setdefault(sample.system, []).append(value)
    # A median would hide a stale read that only one round had.
    return {system: sum(found) if title.endswith("stale") else statistics.median(found) for system, found in values.items()}


def cpu_cells(samples: list[Sample], title: str) -> dict[str, str]:
    """For each system, the median CPU time of all its processes, and in brackets that of each role."""

    def of(*roles: Role) -> dict[str, float]:
        return medians(samples, title, lambda figure: sum(figure.cpu_ms[role] for role in roles) if figure.cpu_ms else None)

    parts = [of(role) for role in Role]
    return {name: f"{number(total)} ({'; '.join(number(part[name]) for part in parts)})" for name, total in of(*Role).items()}


def tables_of_distance(results: Results, samples: list[Sample]) -> list[str]:
    systems = [name for name in (*results.builds, *results.peers) if any(sample.system == name for sample in samples)]
    titles = {figure.title: figure.is_time for sample in samples for figure in sample.figures}
    rivals = {f"to {build}": [build] for build in results.builds[:-1]}
    if peers := [peer for peer in results.peers if peer != "local"]:
        rivals["to the fastest peer"] = peers
    speeds, counts, cpu = [], [], []
    for title, is_time in titles.items():
        values = medians(samples, title, lambda figure: figure.value)
        own = values.get(results.builds[-1])
        ratios = [ratio(own, map(values.get, names), is_time=is_time) for names in rivals.values()]
        speeds.append([title, *(number(values.get(system)) for system in systems), *ratios])
        trips = medians(samples, title, lambda figure: figure.round_trips)
        packets = medians(samples, title, lambda figure: figure.packets)
        if trips:
            cells = [f"{number(trips[system])} ({number(packets[system])})" if system in trips else "" for system in systems]
            counts.append([title.removesuffix("/s"), *cells])
        if cpu_ms := cpu_cells(samples, title):
            cpu.append([title.removesuffix("/s"), *(cpu_ms.get(system, "") for system in systems)])
    measured = [sample.round_trip_ms for sample in samples]
    parts = [
        f"### {samples[0].distance_ms:g} ms" if samples[0].distance_ms else "### Loopback",
        f"Measured round trip: {number(statistics.median(measured))} ms ({number(min(measured))} to {number(max(measured))}).",
        markdown(["workload", *systems, *rivals], speeds),
    ]
    cpu_head = f"ms of CPU time ({'; '.join(Role)}) for each"
    for head, rows in (("round trips (and packets of the client) for each", counts), (cpu_head, cpu)):
        if rows:
            parts.append(markdown([head, *systems], rows))
    return parts


def report(results: Results) -> str:
    parts = ["\n".join(f"- {line}" for line in (*results.notes, *(f"FAILED: {error}" for error in results.errors)))]
    for distance_ms in sorted({sample.distance_ms for sample in results.samples}):
        parts += tables_of_distance(results, [sample for sample in results.samples if sample.distance_ms == distance_ms])
    return "\n\n".join(parts)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    print(report(Results.load(Path(sys.argv[1]))))
