"""What a wrong table would rest on: the relay's counts, and the arithmetic."""

import os
import subprocess
import sys
import tempfile
import threading
import time
import unittest
from collections.abc import Iterable
from contextlib import ExitStack
from pathlib import Path

from cpu import Meter, Role, role_of
from links import Transfer, split, table
from network import Route, Traffic, build_relay, server_host
from tables import Figure, Results, Sample, report
from workloads import in_parallel, percentile

DISTANCE_MS = 20
CAN_RELAY = os.geteuid() == 0 and os.path.exists("/dev/net/tun")


@unittest.skipUnless(CAN_RELAY or "CI" in os.environ, "needs root and /dev/net/tun")
class Relay(unittest.TestCase):
    def setUp(self) -> None:
        stack = self.enterContext(ExitStack())
        relay = build_relay(Path(stack.enter_context(tempfile.TemporaryDirectory())))
        self.route = Route(stack, server_host(stack), DISTANCE_MS, 0, relay)

    def round_trips(self) -> int:
        return (self.route.traffic() or Traffic(-1, -1)).round_trips

    def test_requests_one_after_the_other_each_wait_for_a_round_trip(self) -> None:
        start = time.monotonic()
        self.route.round_trip_ms(samples=5)
        self.assertGreaterEqual(time.monotonic() - start, 5 * DISTANCE_MS / 1e3)
        self.assertEqual(self.round_trips(), 5)

    def test_requests_that_travel_together_count_once(self) -> None:
        connections = [self.enterContext(self.route.connection()) for _ in range(4)]
        for _ in range(3):
            for client, _ in connections:
                client.sendall(b"?")
            for _, server in connections:
                self.assertEqual(server.recv(1), b"?")
            for client, server in connections:
                server.sendall(b"!")
                self.assertEqual(client.recv(1), b"!")
        self.assertEqual(self.round_trips(), 3)

    def test_the_relay_is_no_process_of_a_system(self) -> None:
        self.assertEqual(self.route.processes(), set())


class CpuTime(unittest.TestCase):
    def test_a_command_tells_the_role(self) -> None:
        commands = {
            Role.MOUNTS: [
                "/opt/cairn\0--namenodes\0a:1\0mount\0/d/mnt\0",
                "mfsmount (mounted on: /d/mnt)",
                "glusterfs --volfile-id=compare /d/mnt",
                "ceph-fuse -f /d/mnt",
                "weed -logtostderr mount",
            ],
            Role.DATA: ["cairn datanode", "mfschunkserver start", "/usr/sbin/glusterfsd -s a", "ceph-osd -f", "weed volume"],
            Role.METADATA: ["cairn namenode --dir /mount", "mfsmaster start", "glusterd", "ceph-mds -f", "weed filer", ""],
        }
        for role, examples in commands.items():
            self.assertEqual([role_of(command) for command in examples], [role] * len(examples))

    def server(self, word: str) -> subprocess.Popen[bytes]:
        """A process that answers each line, and has answered one."""
        command = [sys.executable, "-uc", "import sys\nfor line in sys.stdin: print()", word]
        server = self.enterContext(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0))
        self.ask(server)
        return server

    def ask(self, server: subprocess.Popen[bytes]) -> None:
        assert server.stdin and server.stdout
        server.stdin.write(b"\n")
        server.stdout.readline()

    def test_only_the_named_processes_count_and_one_may_end(self) -> None:
        named, other, ending = map(self.server, ("datanode", "mount", "namenode"))
        meter = Meter([named.pid, ending.pid])
        # The kernel updates the clock of a process when that leaves its core.
        for server in (named, other) * 100:
            self.ask(server)
        ending.communicate()
        self.assertEqual({role for role, seconds in meter.seconds().items() if seconds}, {Role.PROGRAM, Role.DATA})


class Workloads(unittest.TestCase):
    def test_no_mount_goes_on_alone(self) -> None:
        first_is_done = threading.Event()

        def work(mount: int, numbers: Iterable[int]) -> int:
            if mount == 1:
                first_is_done.wait()
            done = len(list(numbers))
            first_is_done.set()
            return done

        self.assertEqual(in_parallel(float("inf"), [5, 5], work), [5, 1])


class Tables(unittest.TestCase):
    def test_ratios_compare_the_medians_of_the_last_build_with_the_fastest_peer(self) -> None:
        rounds = {"old": [1, 2, 9], "new": [8, 100, 7], "slow": [3, 3, 3], "fast": [4, 4, 4], "local": [50, 50, 50]}
        samples = [
            Sample(system, 1, 1.1, [Figure("rate", value), Figure("time", value, is_time=True)])
            for system, values in rounds.items()
            for value in values
        ]
        lines = report(Results(["old", "new"], ["slow", "fast", "local"], samples=samples)).splitlines()
        self.assertIn("| rate | 2.00 | 8.00 | 3.00 | 4.00 | 50.0 | 4.00× | 2.00× |", lines)
        self.assertIn("| time | 2.00 | 8.00 | 3.00 | 4.00 | 50.0 | 0.25× | 0.38× |", lines)

    def test_cpu_time_is_the_median_of_the_sums_and_of_each_role(self) -> None:
        rounds = [(1, 2, 3, 4), (9, 1, 1, 1), (2, 3, 2, 30)]
        figures = [Figure("work, files/s", 1, cpu_ms=dict(zip(Role, times, strict=True))) for times in rounds]
        samples = [Sample("new", 0, 0.1, [figure, Figure("latency", 1)]) for figure in figures]
        lines = report(Results(["new"], [], samples=samples)).splitlines()
        self.assertEqual(lines[-1], "| work, files | 12.0 (2.00; 2.00; 2.00; 4.00) |")

    def test_a_percentile_is_the_smallest_value_that_so_many_do_not_exceed(self) -> None:
        self.assertEqual([percentile(range(200, 0, -1), percent) for percent in (50, 99)], [100, 198])
        self.assertEqual(percentile([7], 99), 7)


class Links(unittest.TestCase):
    def test_the_parts_of_the_readers_cover_the_file_once(self) -> None:
        for mib in (3, 8, 100):
            parts = split(mib, 8)
            self.assertEqual([number for part in parts for number in part], list(range(mib)))
            self.assertEqual({len(part) for part in parts} - {mib // 8 + 1}, {mib // 8})

    def test_rates_are_medians_in_links_with_the_ratio_of_the_last_build(self) -> None:
        rates = {"old": [100, 300, 900], "new": [150, 1, 160]}
        rounds = {
            name: [{"write": Transfer(50), "read": Transfer(rate, rate / 1000)} for rate in found]
            for name, found in rates.items()
        }
        self.assertEqual(
            table("file", 839, rounds).splitlines()[2:],
            [
                "| write | 0.50 (50 MiB/s) | 0.50 (50 MiB/s) | 1.00× |",
                "| read | 3.00 (300 MiB/s) | 1.50 (150 MiB/s) | 0.50× |",
                "| the same, share of the busiest datanode | 0.30 | 0.15 |  |",
            ],
        )
