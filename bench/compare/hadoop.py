#!/usr/bin/env python3
"""Hadoop's Java client on HDFS and on CairnFS, each with and without failover, on this machine.

Starts the clusters in a network namespace, with three datanodes each, and runs ../hdfs/Bench.java, which defines the rows.
Ratios are to the first cluster. Let nothing else run.

Needs root, iproute2, a JDK 17 and the jars of Apache Hadoop 3.3.
"""

import itertools
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from xml.sax.saxutils import escape

from compare import FAILURES, HERE, common_parser, log, names, parse, workspace
from network import BenchError, Host, Word, wait_for

SETUPS = ("hdfs-ha", "hdfs-single", "cairn-ha", "cairn-single")
# The large file is last, because HDFS leaves the disk busy.
ROWS = ("names", "log", "large")
DATANODES = 3
JOURNAL_NODES = 3
NAMENODE = "server.namenode.NameNode"
JAVA = [
    *("java", "-Xmx1g", "-XX:+UseSerialGC"),
    *(f"--add-opens=java.base/{name}=ALL-UNNAMED" for name in ("java.lang", "java.util", "java.nio", "sun.nio.ch")),
]
# By default, HDFS would also log each call and each block.
LOGGING = """log4j.rootLogger=WARN,stderr
log4j.appender.stderr=org.apache.log4j.ConsoleAppender
log4j.appender.stderr.target=System.err
log4j.appender.stderr.layout=org.apache.log4j.SimpleLayout
"""
# All ports of a new namespace are free.
ADDRESSES = (f"127.0.0.1:{port}" for port in itertools.count(9000))

Settings = dict[str, Word]


def java_command(directory: Path, class_path: str, settings: Settings) -> list[Word]:
    """Writes a configuration to `directory`, which hides the one of the Hadoop installation."""
    directory.mkdir(parents=True, exist_ok=True)
    rows = [f"<property><name>{key}</name><value>{escape(str(value))}</value></property>" for key, value in settings.items()]
    for name in ("core-site.xml", "hdfs-site.xml"):
        (directory / name).write_text("\n".join(["<configuration>", *rows, "</configuration>"]))
    (directory / "log4j.properties").write_text(LOGGING)
    return [*JAVA, f"-Djava.io.tmpdir={directory}", "-cp", f"{directory}:{class_path}"]


class Hdfs:
    """Settings that decide speed or durability stay at their defaults."""

    def __init__(self, host: Host, base: Path, class_path: str) -> None:
        self.host, self.base, self.class_path = host, base, class_path
        self.address = next(ADDRESSES)
        self.settings: Settings = {"dfs.datanode.hostname": "127.0.0.1"}

    def start(self, *, has_failover: bool) -> str:
        """Returns the URI of the active namenode."""
        uri = f"hdfs://{self.address}"
        if has_failover:
            self._start_active_and_standby()
        else:
            self.settings |= {"fs.defaultFS": uri, "dfs.namenode.http-address": next(ADDRESSES)}
            self.host.run(*self._command("active", NAMENODE, {}), "-format", "-force")
            self._spawn("active", NAMENODE, {})

        for number in range(DATANODES):
            ports: Settings = {f"dfs.datanode.{key}": next(ADDRESSES) for key in ("address", "ipc.address", "http.address")}
            self._spawn(f"datanode{number}", "server.datanode.DataNode", ports)
        report = [*self._command("admin", "tools.DFSAdmin", {}), "-fs", uri, "-report", "-live"]
        wait_for("the datanodes of HDFS", lambda: f"Live datanodes ({DATANODES})" in self.host.run(*report), pause_s=2)
        return uri

    def _start_active_and_standby(self) -> None:
        journals = [next(ADDRESSES) for _ in range(JOURNAL_NODES)]
        namenodes = {"active": self.address, "standby": next(ADDRESSES)}
        self.settings |= {
            "fs.defaultFS": "hdfs://bench",
            "dfs.nameservices": "bench",
            "dfs.ha.namenodes.bench": ",".join(namenodes),
            "dfs.namenode.shared.edits.dir": f"qjournal://{';'.join(journals)}/bench",
            **{f"dfs.namenode.rpc-address.bench.{name}": address for name, address in namenodes.items()},
            **{f"dfs.namenode.http-address.bench.{name}": next(ADDRESSES) for name in namenodes},
        }

        # Formatting needs all journal nodes.
        for number, address in enumerate(journals):
            own: Settings = {
                "dfs.journalnode.rpc-address": address,
                "dfs.journalnode.http-address": next(ADDRESSES),
                "dfs.journalnode.edits.dir": self.base / f"journal{number}/data",
            }
            self._spawn(f"journal{number}", "qjournal.server.JournalNode", own)
        self._wait_for_ports(journals)
        self.host.run(*self._command("active", NAMENODE, {"dfs.ha.namenode.id": "active"}), "-format", "-force")
        shutil.copytree(self.base / "active/data", self.base / "standby/data")

        # Both namenodes start as standbys.
        for name in namenodes:
            self._spawn(name, NAMENODE, {"dfs.ha.namenode.id": name})
        self._wait_for_ports(list(namenodes.values()))
        activate = [*self._command("admin", "tools.DFSHAAdmin", {}), "-transitionToActive", "active"]
        wait_for("an active namenode", lambda: self.host.run(*activate) is not None)

    def _wait_for_ports(self, addresses: list[str]) -> None:
        filters = [f"sport = :{address.split(':')[1]}" for address in addresses]
        wait_for(", ".join(addresses), lambda: all(self.host.run("ss", "-Hltn", one) for one in filters))

    def _command(self, name: str, main: str, own: Settings) -> list[Word]:
        settings = {**self.settings, "hadoop.tmp.dir": self.base / name / "data", **own}
        return [*java_command(self.base / name, self.class_path, settings), f"org.apache.hadoop.hdfs.{main}"]

    def _spawn(self, name: str, main: str, own: Settings) -> None:
        self.host.spawn(self.base / f"{name}.log", *self._command(name, main, own))


def start_cairn(host: Host, base: Path, program: Path, storage_class: str | None, *, has_failover: bool) -> str:
    """Returns the URI of the gateway."""
    # With a home of its own, the cluster does not become the user's current one.
    base.mkdir()
    cairn: list[Word] = ["env", "-i", f"PATH={os.environ['PATH']}", f"HOME={base}", program]
    sizes: list[Word] = ["--namenodes", 3 if has_failover else 1, "--datanodes", DATANODES]
    classes = ["--classes", storage_class] if storage_class else []
    output = host.run(*cairn, "cluster", "up", "--dir", base / "cluster", *sizes, *classes, "--no-s3", "--trash", "off")
    if not (uri := re.search(r"\bhdfs://[\d.]+:\d+", output)):
        raise BenchError(f"`cairn cluster up` names no HDFS gateway: {output}")
    return uri[0]


def main() -> int:
    parser = common_parser(__doc__)
    parser.set_defaults(rounds=5)
    parser.add_argument("--class-path", required=True, help="the output of `hadoop classpath`")
    parser.add_argument("--setups", type=names, default=",".join(SETUPS), help="(%(default)s)")
    parser.add_argument("--rows", type=names, default=",".join(ROWS), help="groups of rows, in this order (%(default)s)")
    parser.add_argument("--quick", action="store_true", help="rounds of 0.2 seconds instead of one")
    args = parse(parser)
    if not args.setups or set(args.setups) - set(SETUPS):
        parser.error(f"choose setups from {', '.join(SETUPS)}")
    if not args.rows or set(args.rows) - set(ROWS):
        parser.error(f"choose rows from {', '.join(ROWS)}")

    with workspace(args.dir) as (stack, directory):
        host = Host(stack)
        uris: dict[str, str] = {}
        try:
            for setup in dict.fromkeys(args.setups):
                has_failover = setup.endswith("-ha")
                if setup.startswith("hdfs"):
                    uris[setup] = Hdfs(host, directory / setup, args.class_path).start(has_failover=has_failover)
                else:
                    for number, (name, program) in enumerate(args.cairn):
                        base = directory / f"{setup}{number}"
                        uri = start_cairn(host, base, program, args.storage_class, has_failover=has_failover)
                        uris[f"{setup} ({name})"] = uri
                log(f"{setup} is ready")
        except FAILURES as error:
            log(f"FAILED: starting {setup}: {error}")
            for path in sorted(directory.glob(f"{setup}*/**/*.log")):
                log(f"end of {path.name}: {path.read_text(errors='replace')[-600:]}")
            return 1

        print("columns:", ", ".join(uris), flush=True)
        java = java_command(directory / "client", args.class_path, {})
        properties = [f"-Drounds={args.rounds}", f"-Drows={','.join(args.rows)}"]
        bench = [*properties, str(HERE.parent / "hdfs/Bench.java"), *(["--quick"] if args.quick else [])]
        return subprocess.call(["nsenter", f"--net={host.path}", *map(str, java), *bench, *uris.values()])


if __name__ == "__main__":
    sys.exit(main())
