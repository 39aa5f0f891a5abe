"""The file systems that are compared: how each is started with three copies of its data, and how it is mounted.

Settings that decide speed or durability stay at their defaults, except in `MooseFS-sync`; docs/performance.md says what
those promise.
"""

import contextlib
import json
import os
import re
import subprocess
import uuid
from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path

from network import SERVER, BenchError, Host, Word, kill, run, server_host, wait_for

USER = 1000
MOUNT_NAMES = ("mnt", *(f"mnt{number}" for number in range(2, 9)))
QUOTA_BYTES = 1 << 40
QUOTA_INODES = 100_000_000


def is_mounted(directory: Path) -> bool:
    return f" {directory} " in Path("/proc/mounts").read_text()


def abort_mount(directory: Path) -> None:
    """Fails the calls that wait for the mount, and removes it."""
    subprocess.run(["umount", "--force", "--lazy", "--no-canonicalize", directory], stderr=subprocess.DEVNULL, check=False)


class System(ABC):
    """All servers run on one host, and keep their data and logs in `base`."""

    programs: tuple[str, ...] = ()

    def __init__(self, stack: ExitStack, name: str, base: Path) -> None:
        self.name, self.base = name, base
        self.mount_point = base / "mnt"
        # What makes a mount act as one user, if the system has such mounts.
        self.user_options: list[Word] = []
        base.mkdir()
        self.host = server_host(stack)

    @abstractmethod
    def version(self) -> str: ...

    @abstractmethod
    def start(self) -> None: ...

    @abstractmethod
    def mount_command(self, client: Host, point: Path) -> list[Word]: ...

    @abstractmethod
    def set_quota(self, name: str) -> None:
        """Limits this directory of the root, which is mounted on the servers' host."""

    def spawn(self, name: str, *command: Word) -> None:
        self.host.spawn(self.base / f"{name}.log", *command)

    def directory(self, name: str) -> Path:
        (self.base / name).mkdir(exist_ok=True)
        return self.base / name

    def abort_mounts(self) -> None:
        for name in MOUNT_NAMES:
            abort_mount(self.base / name)

    def check_mount(self) -> None:
        if not is_mounted(self.mount_point):
            raise BenchError("the mount is gone: a row took too long; choose smaller sizes")

    @contextlib.contextmanager
    def mounted(self, client: Host, name: str = "mnt", options: Sequence[Word] = ()) -> Iterator[Path]:
        """A new mount, which has nothing in its caches."""
        point, before = self.directory(name), client.processes()
        client.spawn(self.base / "mount.log", *self.mount_command(client, point), *options)
        try:
            # Where nothing is mounted, the local disk answers, and its figures would pass for the system's.
            wait_for(f"a mount of {self.name}", lambda: is_mounted(point), pause_s=0.02, timeout_s=60)
            wait_for(f"an answer of {self.name}", lambda: run("stat", point), pause_s=0.02, timeout_s=60)
            yield point
            run("umount", point)
            # A mount that is killed keeps its leases, and the next one would wait for them.
            with contextlib.suppress(BenchError):
                wait_for("the mount's end", lambda: client.processes() <= before, pause_s=0.02, timeout_s=5)
        finally:
            if is_mounted(point):
                abort_mount(point)
            kill(client.processes() - before)


class Cairn(System):
    NAMENODES = ",".join(f"{SERVER}:{7401 + number}" for number in range(3))

    def __init__(
        self, stack: ExitStack, name: str, base: Path, program: Path, storage_class: str | None, *, has_tls: bool = False
    ) -> None:
        super().__init__(stack, name, base)
        self.program, self.has_tls = program, has_tls
        self._class_options = ["--class", storage_class] if storage_class else []
        self._datanodes: list[tuple[Host, str]] = []
        # The names under which the datanodes and mounts of these hosts appear. Other mounts have that of this machine.
        self.host_names: dict[Host, str] = {}
        # Neither the user's configuration nor the user's cluster has a say.
        (base / "cairn.toml").touch()
        self._environment = ["env", "-i", f"PATH={os.environ['PATH']}", f"CAIRN_CONFIG={base}/cairn.toml"]
        self.cairn: list[Word] = [*self._environment, program]
        self._bare = list(self.cairn)
        self.cairn += ["--namenodes", self.NAMENODES]

    def version(self) -> str:
        return run(self.program, "--version").strip()

    def start(self) -> None:
        self.start_nodes([(self.host, SERVER)] * 4, replicas=3)

    def start_nodes(self, datanodes: list[tuple[Host, str]], replicas: int) -> None:
        self._datanodes = datanodes
        if self.has_tls:
            run(*self._bare, "ca", "init", self.base / "ca")
            self.cairn += self._certificate("user", "client", "--uid", 0, "--gid", 0, "--proxy")
            _, certificate = self._certificate("user", "user", "--uid", USER, "--gid", USER)
            self.user_options = ["-o", f"noallow_other,tls={certificate}"]
        for number, address in enumerate(self.NAMENODES.split(",")):
            options: list[Word] = ["--listen", address, "--peers", self.NAMENODES, "--replication", replicas]
            self.spawn(f"nn{number}", *self._node_command("namenode", f"nn{number}", SERVER), *options)
        for number, (host, address) in enumerate(datanodes):
            options = [
                "--listen",
                f"{address}:{7501 + number}",
                "--host",
                self.host_names.get(host, f"dn{number}"),
                *self._class_options,
            ]
            host.spawn(self.base / f"dn{number}.log", *self._node_command("datanode", f"dn{number}", address), *options)
        wait_for(f"the datanodes of {self.name}", lambda: self._live_datanodes() == len(datanodes))

    def _certificate(self, kind: str, name: str, *options: Word) -> list[Word]:
        """Issues a certificate, and returns the option that uses it."""
        run(*self._bare, "ca", kind, name, "--ca", self.base / "ca", *options)
        return ["--tls", self.base / "ca" / f"{kind}s" / name]

    def _node_command(self, role: str, name: str, address: str) -> list[Word]:
        security: list[Word] = self._certificate("node", name, "--address", address) if self.has_tls else ["--insecure"]
        return [*self._bare, "--namenodes", self.NAMENODES, role, "--dir", self.base / name, *security]

    def _live_datanodes(self) -> int:
        status = json.loads(self.host.run(*self.cairn, "status", "--json"))
        return sum(node["liveness"] == "live" for node in status["datanodes"])

    def mount_command(self, client: Host, point: Path) -> list[Word]:
        # A network namespace does not hide the datanodes' Unix sockets.
        is_local = all(host is client for host, _ in self._datanodes)
        name = [f"CAIRN_HOST={self.host_names[client]}"] if client in self.host_names else []
        arguments = self.cairn[len(self._environment) :]
        return [*self._environment, *name, *arguments, "mount", point, *([] if is_local else ["-o", "noshortcircuit"])]

    def set_quota(self, name: str) -> None:
        self.host.run(*self.cairn, "quota", "set", "--bytes", QUOTA_BYTES, "--inodes", QUOTA_INODES, f"/{name}")


class MooseFs(System):
    programs = ("mfsmaster", "mfschunkserver", "mfsmount")
    master_setting = chunk_server_setting = ""

    def version(self) -> str:
        return run("mfsmaster", "-v").split()[1]

    def start(self) -> None:
        script = Path(__file__).with_name("moosefs.sh")
        settings = [f"MASTER_EXTRA={self.master_setting}", f"CS_EXTRA={self.chunk_server_setting}"]
        run("env", f"BASE={self.base}", f"NETNS={self.host.name}", *settings, script, "start")
        with self.mounted(self.host) as root:
            self.host.run("mfssetgoal", 3, root)
            self.host.run("mfssettrashtime", 0, root)

    def mount_command(self, client: Host, point: Path) -> list[Word]:
        return ["mfsmount", point, "-f", "-H", SERVER]

    def set_quota(self, name: str) -> None:
        self.host.run("mfssetquota", "-L", QUOTA_BYTES, "-I", QUOTA_INODES, self.mount_point / name)


class SyncingMooseFs(MooseFs):
    """Syncs its change log and its chunks, which the defaults leave in memory."""

    master_setting = "CHANGELOG_SAVE_MODE = 2"
    chunk_server_setting = "HDD_FSYNC_BEFORE_CLOSE = 1"


class GlusterFs(System):
    programs = ("glusterd", "glusterfs")

    def version(self) -> str:
        return run("glusterfs", "--version").splitlines()[0]

    def start(self) -> None:
        # With a directory and a socket of its own, it leaves alone a GlusterFS that this machine may have.
        socket = self.base / "glusterd.socket"
        settings = {"working-directory": self.directory("state"), "run-directory": self.directory("run")}
        options = [f"--xlator-option=*.{key}={value}" for key, value in {**settings, "glusterd-sockfile": socket}.items()]
        self.spawn("glusterd", "glusterd", "--no-daemon", "--log-file=-", *options)
        gluster = ("gluster", "--mode=script", f"--glusterd-sock={socket}")
        wait_for("glusterd", lambda: socket.exists() and self.host.run(*gluster, "pool", "list"))
        bricks = [f"{SERVER}:{self.base}/brick{number}" for number in range(3)]
        self.host.run(*gluster, "volume", "create", "compare", "replica", 3, *bricks, "force")
        self.host.run(*gluster, "volume", "start", "compare")
        status = (*gluster, "volume", "status", "compare", "detail")
        wait_for("the bricks", lambda: len(re.findall(r"Online +: Y", self.host.run(*status))) == 3)

    def mount_command(self, client: Host, point: Path) -> list[Word]:
        return ["glusterfs", "--no-daemon", "--log-file=-", f"--volfile-server={SERVER}", "--volfile-id=compare", point]

    def set_quota(self, name: str) -> None:
        """None: quotas are turned on for a whole volume, which would slow down all other rows."""


class CephFs(System):
    programs = ("ceph-mon", "ceph-mgr", "ceph-osd", "ceph-mds", "ceph-fuse")

    def version(self) -> str:
        return run("ceph-fuse", "--version").split(" (")[0]

    def _command(self, program: str, *arguments: Word) -> list[Word]:
        return [program, "-c", self.base / "ceph.conf", *arguments]

    def _ceph(self, *arguments: Word) -> str:
        return self.host.run(*self._command("ceph", "--connect-timeout", 30, *arguments))

    def _configure(self, cluster: uuid.UUID, monitors: list[str]) -> None:
        common = {
            "fsid": cluster,
            "mon host": " ".join(monitors),
            "ms bind msgr1": "false",
            **{f"auth {part} required": "none" for part in ("cluster", "service", "client")},
            **{f"{kind} data": f"{self.base}/{kind}$id" for kind in ("mon", "mgr", "mds", "osd")},
            "run dir": self.directory("run"),
            "crash dir": self.base,
            "log file": f"{self.base}/$name.log",
            "mon cluster log file": f"{self.base}/cluster.log",
            "mon data avail crit": 1,
            "mgr initial modules": "iostat",
            "osd pool default size": 3,
            "osd pool default pg autoscale mode": "off",
            "osd crush chooseleaf type": 0,
            "osd memory target": 2 << 30,
            "bluestore block create": "true",
            "bluestore block size": 32 << 30,  # a sparse file
        }
        lines = ["[global]", *(f"{key} = {value}" for key, value in common.items())]
        for kind in ("osd", "mds", "mgr"):
            lines += [f"[{kind}]", f"public addr = {SERVER}", f"cluster addr = {SERVER}"]
        (self.base / "ceph.conf").write_text("\n".join(lines) + "\n")

    def _daemon(self, kind: str, name: Word) -> None:
        self.directory(f"{kind}{name}")
        self.spawn(f"{kind}{name}", *self._command(f"ceph-{kind}", "-f", "-i", name))

    def start(self) -> None:
        cluster, monitors = uuid.uuid4(), {name: f"[v2:{SERVER}:{3301 + number}]" for number, name in enumerate("abc")}
        self._configure(cluster, list(monitors.values()))
        members = [word for name, address in monitors.items() for word in ("--addv", name, address)]
        run("monmaptool", "--create", "--fsid", str(cluster), *members, self.base / "monmap")
        for name in monitors:
            self.host.run(*self._command("ceph-mon", "-i", name, "--mkfs", "--monmap", self.base / "monmap"))
            self._daemon("mon", name)
        wait_for("Ceph's monitors", lambda: self._ceph("mon", "stat"))
        self._daemon("mgr", "a")
        for number in range(3):
            identity = str(uuid.uuid4())
            self.directory(f"osd{number}")
            self._ceph("osd", "new", identity, number)
            self.host.run(*self._command("ceph-osd", "-i", number, "--mkfs", "--osd-uuid", identity))
            self._daemon("osd", number)
        wait_for("Ceph's OSDs", lambda: "3 up" in self._ceph("osd", "stat"), pause_s=2)
        self._ceph("osd", "pool", "create", "meta", 16)
        self._ceph("osd", "pool", "create", "data", 32)
        self._ceph("fs", "new", "compare", "meta", "data")
        self._daemon("mds", "a")
        wait_for("Ceph's MDS", lambda: "up:active" in self._ceph("mds", "stat"), pause_s=2)
        wait_for("Ceph's pools", lambda: re.match(r"(\d+) pgs: \1 active\+clean;", self._ceph("pg", "stat")), pause_s=2)

    def mount_command(self, client: Host, point: Path) -> list[Word]:
        return self._command("ceph-fuse", "-f", point)

    def set_quota(self, name: str) -> None:
        os.setxattr(self.mount_point / name, "ceph.quota.max_bytes", b"%d" % QUOTA_BYTES)
        os.setxattr(self.mount_point / name, "ceph.quota.max_files", b"%d" % QUOTA_INODES)


class SeaweedFs(System):
    programs = ("weed", "curl")
    MASTERS = ",".join(f"{SERVER}:{9333 + number}" for number in range(3))
    THREE_COPIES = "002"

    def version(self) -> str:
        return run("weed", "version").split()[2]

    def _server(self, kind: str, port: int, *options: str) -> None:
        self.spawn(
            f"{kind}{port}", "weed", "-logtostderr", kind, f"-ip={SERVER}", f"-ip.bind={SERVER}", f"-port={port}", *options
        )

    def _get(self, port: int, path: str) -> str:
        return self.host.run("curl", "-fsS", "--noproxy", "*", "-m", 5, f"http://{SERVER}:{port}{path}")

    def start(self) -> None:
        for port in range(9333, 9336):
            options = [f"-mdir={self.directory(f'master{port}')}", f"-peers={self.MASTERS}", "-volumeSizeLimitMB=1024"]
            self._server("master", port, *options, f"-defaultReplication={self.THREE_COPIES}", "-telemetry=false")
        for port in range(8081, 8085):
            self._server("volume", port, f"-dir={self.directory(f'volume{port}')}", "-max=64", f"-master={self.MASTERS}")
        wait_for("SeaweedFS's volume servers", lambda: self._get(9333, "/dir/status").count('"Url"') >= 4)
        # The first request creates a volume. From then on, a master that has just started refuses writes for some seconds.
        for _ in range(2):
            wait_for("SeaweedFS's volumes", lambda: '"fid"' in self._get(9333, "/dir/assign"))
        options = [f"-defaultStoreDir={self.directory('filer')}", f"-localSocket={self.base}/filer.socket"]
        self._server("filer", 8888, *options, f"-master={self.MASTERS}", f"-defaultReplicaPlacement={self.THREE_COPIES}")
        wait_for("SeaweedFS's filer", lambda: self._get(8888, "/"))

    def mount_command(self, client: Host, point: Path) -> list[Word]:
        cache = self.directory(f"cache-{uuid.uuid4()}")
        options = [f"-dir={point}", f"-cacheDir={cache}", f"-localSocket={cache}/s"]
        return ["weed", "-logtostderr", "mount", f"-filer={SERVER}:8888", f"-replication={self.THREE_COPIES}", *options]

    def set_quota(self, name: str) -> None:
        """None: it limits mounts and buckets, but no directories."""


class LocalDisk(System):
    """One copy, on the file system that the others keep their data on. It is at no distance."""

    def version(self) -> str:
        return run("findmnt", "--noheadings", "--output", "FSTYPE", "--target", self.base).strip()

    def start(self) -> None:
        self.directory("data")

    def mount_command(self, client: Host, point: Path) -> list[Word]:
        return ["mount", "--bind", self.base / "data", point]

    def set_quota(self, name: str) -> None:
        """None."""


PEERS: dict[str, type[System]] = {
    "MooseFS": MooseFs,
    "MooseFS-sync": SyncingMooseFs,
    "GlusterFS": GlusterFs,
    "CephFS": CephFs,
    "SeaweedFS": SeaweedFs,
    "local": LocalDisk,
}
