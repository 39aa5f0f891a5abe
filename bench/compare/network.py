"""Hosts as network namespaces of this machine, and the links between them. No host has a route to anywhere else."""

import contextlib
import ctypes
import itertools
import json
import os
import signal
import socket
import statistics
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

SERVER = "10.77.0.1"
SERVER_NETWORK = "10.77.0.0/24"
LINKED_NETWORK = "10.77.2.0/24"
MTU = 9000
CLONE_NEWNET = 0x40000000

Word = str | int | Path


class BenchError(Exception):
    """A system did not start, or a workload did not get what it should."""


def run(*command: Word, timeout_s: float = 300) -> str:
    words = [str(word) for word in command]
    done = subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=timeout_s, check=False)
    if done.returncode:
        raise BenchError(f"{' '.join(words)} failed: {(done.stderr or done.stdout)[-400:].strip()}")
    return done.stdout


def wait_for(what: str, condition: Callable[[], object], pause_s: float = 0.5, timeout_s: float = 300) -> None:
    """A condition whose command fails is not met yet."""
    deadline, cause = time.monotonic() + timeout_s, ""
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except BenchError as error:
            cause = f": {error}"
        time.sleep(pause_s)
    raise BenchError(f"waited {timeout_s:.0f} s for {what}{cause}")


class Host:
    """A network namespace. When `stack` closes, it ends with all processes that were started in it."""

    _numbers = itertools.count()

    def __init__(self, stack: ExitStack) -> None:
        self.name = f"compare-{os.getpid()}-{next(self._numbers)}"
        self.path = Path("/var/run/netns", self.name)
        self._children: list[subprocess.Popen[bytes]] = []
        run("ip", "netns", "add", self.name)
        stack.callback(self._remove)
        self.run("ip", "link", "set", "lo", "up")

    def run(self, *command: Word) -> str:
        return run("nsenter", f"--net={self.path}", *command)

    def spawn(self, log: Path, *command: Word) -> None:
        # In a session of its own, a mount outlives Ctrl-C, and can be unmounted in order.
        with log.open("ab") as output:
            words = ["nsenter", f"--net={self.path}", *map(str, command)]
            self._children.append(
                subprocess.Popen(
                    words, stdin=subprocess.DEVNULL, stdout=output, stderr=output, cwd=log.parent, start_new_session=True
                )
            )

    def processes(self) -> set[int]:
        return {int(pid) for pid in run("ip", "netns", "pids", self.name).split()}

    @contextlib.contextmanager
    def entered(self) -> Iterator[None]:
        """Sockets that this thread creates meanwhile, and the settings in /proc/sys/net, belong to the host."""
        libc = ctypes.CDLL(None, use_errno=True)
        with open("/proc/thread-self/ns/net", "rb") as home, self.path.open("rb") as there:
            if libc.setns(there.fileno(), CLONE_NEWNET):
                raise OSError(ctypes.get_errno(), f"cannot enter {self.path}")
            try:
                yield
            finally:
                libc.setns(home.fileno(), CLONE_NEWNET)

    def _remove(self) -> None:
        while processes := self.processes():
            kill(processes)
            time.sleep(0.05)
        for child in self._children:
            child.wait()
        run("ip", "netns", "del", self.name)


def kill(processes: set[int]) -> None:
    for pid in processes:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


def server_host(stack: ExitStack) -> Host:
    """A host with all addresses of SERVER_NETWORK, since some servers refuse 127.0.0.1."""
    host = Host(stack)
    host.run("ip", "address", "add", f"{SERVER}/24", "dev", "lo")
    return host


def build_relay(directory: Path) -> Path:
    program = directory / "relay"
    run("cc", "-O2", "-Wall", "-Wextra", "-o", program, Path(__file__).with_name("relay.c"))
    return program


class Traffic(NamedTuple):
    """What relay.c has counted."""

    round_trips: int
    packets: int


class Route:
    """The way of a client to `servers`. With a distance of 0 it is on their host; else on its own, behind a relay."""

    def __init__(self, stack: ExitStack, servers: Host, distance_ms: float, number: int, relay: Path) -> None:
        self.servers = self.client = servers
        self.distance_ms = distance_ms
        self.relay: subprocess.Popen[bytes] | None = None
        if not distance_ms:
            return
        self.client = Host(stack)
        device, near, far = f"relay{number}", f"10.77.1.{2 * number + 1}", f"10.77.1.{2 * number + 2}"
        command = [str(word) for word in (relay, device, self.client.path, servers.path, round(distance_ms * 1e6 / 2))]
        self.relay = stack.enter_context(
            subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0, start_new_session=True)
        )
        self.traffic()  # answered once the devices exist
        for host, address, behind in ((servers, near, far), (self.client, far, SERVER_NETWORK)):
            host.run("ip", "address", "add", address, "dev", device)
            host.run("ip", "link", "set", device, "mtu", MTU, "txqueuelen", 10000, "up")
            # Linux's usual algorithm, whatever this machine has as its default.
            host.run("ip", "route", "add", behind, "dev", device, "congctl", "cubic")

    def processes(self) -> set[int]:
        """Those of the servers and of the client. The relay is on neither host."""
        return self.servers.processes() | self.client.processes()

    def traffic(self) -> Traffic | None:
        if not (self.relay and self.relay.stdin and self.relay.stdout):
            return None
        self.relay.stdin.write(b"?")
        counts = self.relay.stdout.readline().split()
        if not counts:
            raise BenchError("the relay has ended; see its message above")
        return Traffic(*map(int, counts))

    @contextlib.contextmanager
    def connection(self) -> Iterator[tuple[socket.socket, socket.socket]]:
        """The client's end and the server's end of a new TCP connection."""
        with self.servers.entered():
            listener = socket.create_server((SERVER, 0))
        with listener:
            with self.client.entered():
                client = socket.create_connection(listener.getsockname(), timeout=30)
            with client, listener.accept()[0] as server:
                for end in (client, server):
                    end.settimeout(30)
                    end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                yield client, server

    def round_trip_ms(self, samples: int = 21) -> float:
        """The median time of a byte there and back."""
        times = []
        with self.connection() as (client, server):
            for _ in range(samples):
                start = time.perf_counter()
                for sender, receiver in ((client, server), (server, client)):
                    sender.sendall(b"x")
                    receiver.recv(1)
                times.append(time.perf_counter() - start)
        return statistics.median(times) * 1e3


def linked_host(stack: ExitStack, hub: Host, number: int, mbit_per_s: int | None) -> tuple[Host, str]:
    """A new host and its address, behind a link to `hub` that carries so much in each direction; `None` is no limit.

    It reaches the hub's other linked hosts through the hub.
    """
    host, device, address = Host(stack), f"link{number}", f"10.77.2.{number + 1}"
    hub.run("ip", "link", "add", device, "type", "veth", "peer", "name", device, "netns", host.name)
    for end, own, other in ((hub, SERVER, address), (host, address, SERVER)):
        end.run("ip", "address", "add", own, "dev", device)
        end.run("ip", "link", "set", device, "mtu", MTU, "up")
        end.run("ip", "route", "add", other, "dev", device, "congctl", "cubic")
        if mbit_per_s:
            limit = ("tbf", "rate", f"{mbit_per_s}mbit", "burst", "256k", "limit", "16m")
            end.run("tc", "qdisc", "add", "dev", device, "root", *limit)
    host.run("ip", "route", "add", LINKED_NETWORK, "via", SERVER, "congctl", "cubic")
    with hub.entered():
        Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
    return host, address


def sent_bytes(host: Host) -> int:
    """What a linked host has sent over its link."""
    devices = json.loads(host.run("ip", "-json", "-statistics", "link", "show", "type", "veth"))
    return sum(device["stats64"]["tx"]["bytes"] for device in devices)
