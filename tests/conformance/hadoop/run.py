#!/usr/bin/env python3
"""Runs Hadoop's unmodified clients against an HDFS or a gateway, and compares their output with that of HDFS.

The cases are transcripts (`cases/`, described in `transcript.py`). `--record` writes the output into them: use it with
a real HDFS. Needs Java 17 or later with a compiler; the clients come from PyPI on the first run (`clients.py`).
"""

import argparse
import difflib
import os
import sys
import tempfile
import time
from pathlib import Path

import clients
import transcript

HERE = Path(__file__).resolve().parent
CORE_SITE = """<configuration>
<property><name>fs.defaultFS</name><value>{fs}</value></property>
<property><name>hadoop.tmp.dir</name><value>{scratch}/tmp</value></property>
</configuration>
"""
# In core-site.xml, Hadoop's default would override it, and `hdfs fsck` would ask whoever listens on port 9870.
HDFS_SITE = """<configuration>
<property><name>dfs.namenode.http-address</name><value>{http}</value></property>
</configuration>
"""
LOGGING = """status = error
appender.file.type = File
appender.file.name = file
appender.file.fileName = {scratch}/client.log
appender.file.layout.type = PatternLayout
appender.file.layout.pattern = %d{{HH:mm:ss.SSS}} %p %c{{1}}: %m%n
rootLogger.level = {level}
rootLogger.appenderRef.file.ref = file
"""


def configure(scratch: Path, fs: str, http: str, hdfs_site: Path | None, level: str) -> Path:
    """Writes the configuration of the clients: the address or a name service, and nothing else about the cluster."""
    conf = scratch / "conf"
    conf.mkdir()
    (conf / "core-site.xml").write_text(CORE_SITE.format(fs=fs, scratch=scratch))
    (conf / "hdfs-site.xml").write_text(hdfs_site.read_text() if hdfs_site else HDFS_SITE.format(http=http))
    (conf / "log4j2.properties").write_text(LOGGING.format(scratch=scratch, level=level))
    return conf


def run_case(shell: transcript.Shell, case: Path, admin: str, record: bool) -> bool:
    """Runs one transcript in an empty `/w`, which belongs to alice. Returns whether the output is as expected."""
    expected = transcript.parse(case.read_text())
    for command in ("-mkdir /w", "-chown alice:staff /w"):
        problem = shell.run(transcript.Step(admin, f"hdfs dfs {command}"))
        if problem:
            sys.exit(f"{case.stem}: {command}: {problem}")
    actual = []
    for step in expected:
        user = admin if step.user == "root" else step.user
        actual.append(step.after(shell.run(transcript.Step(user, step.command))))
    left = shell.run(transcript.Step(admin, "hdfs dfs -rm -r -skipTrash /w"))
    if left != ["Deleted /w"]:
        sys.exit(f"{case.stem}: /w is not deleted: {left}")
    before, after = ("".join(step.text() for step in steps).lstrip() for steps in (expected, actual))
    if record:
        case.write_text(after)
        return True
    names = (f"{case.name}: HDFS", f"{case.name}: here")
    difference = difflib.unified_diff(before.splitlines(True), after.splitlines(True), *names, n=1)
    sys.stdout.writelines(difference)
    return before == after


def print_log(log: Path) -> None:
    """Prints what the clients logged, without stack traces."""
    lines = log.read_text().splitlines() if log.exists() else []
    events = [line for line in lines if line[:1].isdigit() and "NativeCodeLoader" not in line]
    print("\n".join(["log of the clients:", *events] if events else []))


def main() -> None:
    """Runs the cases that the command line names."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--fs", required=True, help="as in fs.defaultFS: hdfs://HOST:PORT")
    parser.add_argument("--http", required=True, help="the address of WebHDFS: HOST:PORT")
    parser.add_argument("--hdfs-site", type=Path, help="an hdfs-site.xml, if --fs is a name service")
    parser.add_argument("--admin", default="root", help="a superuser")
    parser.add_argument("--record", action="store_true", help="write the output into the cases")
    parser.add_argument("--log", default="warn", help="log level of the Java clients, which log to client.log")
    parser.add_argument("cases", nargs="*", metavar="CASE", help="all if none is named")
    options = parser.parse_args()
    installed = clients.install(clients.default_home())
    cases = [HERE / f"cases/{name}.txt" for name in options.cases] or sorted(HERE.glob("cases/*.txt"))
    failed = []
    with tempfile.TemporaryDirectory(prefix="hadoop.") as directory:
        scratch = Path(directory)
        conf = configure(scratch, options.fs, options.http, options.hdfs_site, options.log)
        environment = {
            "PATH": f"{installed.programs}:{os.environ['PATH']}",
            "CLASSPATH": installed.class_path(conf),
            "HADOOP_CONF_DIR": str(conf),
            "FS": options.fs,
            "HOST": options.http,
            "HTTP": f"http://{options.http}",
            "WEB": f"http://{options.http}/webhdfs/v1",
            "PROGRAMS": str(HERE / "programs"),
            "ARROW_LIBHDFS_DIR": str(installed.libhdfs()),
            "JAVA_HOME": str(clients.java_home()),
            "SPARK_LOCAL_IP": "127.0.0.1",
            # Words that are too long to write out.
            "NAME255": "n" * 255,
            "DEEP": "/directory" * 190,
            "VALUE20K": "v" * 20_000,
        }
        for case in cases:
            local = scratch / case.stem
            local.mkdir()
            shell = transcript.Shell(local, environment)
            start = time.monotonic()
            passed = run_case(shell, case, options.admin, options.record)
            shell.close()
            print(f"{case.stem}: {'ok' if passed else 'DIFFERS'} ({time.monotonic() - start:.0f} s)", flush=True)
            failed += [] if passed else [case.stem]
        print_log(scratch / "client.log")
    if failed:
        sys.exit(f"failed: {' '.join(failed)}")


if __name__ == "__main__":
    main()
