"""Runs one journey on a new cluster, and prints its observations as JSON. run.py starts it in new namespaces.

All paths, ports and IDs are the same in each run, and the only network is this namespace's loopback.
"""

import dataclasses
import json
import os
import signal
import socket
import stat
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import journeys
import trees
import users
from journeys import Journey, Observation, Step

PROGRAMS = Path(__file__).resolve().with_name("programs")
TOP = Path("/mnt")
MOUNT = TOP / "cairn"
LOCAL = TOP / "local"
# Servers and clients keep their state here.
PRIVATE_DIRECTORIES = ["/mnt", "/run", "/tmp", "/var/lib/samba", "/var/cache/samba", "/var/log/samba", "/var/lib/nfs"]
PORTS = {"smb": 445, "nfs": 2049}
STEP_SECONDS = 300
TIMED_OUT = 124


def main(name: str, program: Path, clients: Path, scratch: Path) -> None:
    if os.getpid() != 1 or [interface for _, interface in socket.if_nameindex()] != ["lo"]:
        sys.exit("testbed.py needs namespaces of its own; start it through run.py")
    (journey,) = (journey for journey in journeys.load() if journey.name == name)

    isolate(program, clients, scratch)
    set_environment(clients)
    try:
        keys = start_cluster()
        start_shares(journey)
        variables = {name: os.path.expandvars(value) for name, value in journey.variables.items()}
        observations = [run_step(step, variables | keys.get(step.user, {})) for step in journey.steps]
    finally:
        abort_mounts()

    json.dump([dataclasses.asdict(observation) for observation in observations], sys.stdout)


def call(*command: str | Path, text: str = "") -> str:
    return subprocess.run(command, input=text, stdout=subprocess.PIPE, text=True, check=True).stdout


def isolate(program: Path, clients: Path, scratch: Path) -> None:
    """Hides the machine's state and users, and puts the programs within reach of the journey's users."""
    os.umask(0o022)
    call("ip", "link", "set", "lo", "up")
    socket.sethostname("localhost")

    needed = [PROGRAMS, clients, Path(sys.base_prefix).resolve()]
    closed = {above for path in needed for above in path.parents if not above.stat().st_mode & stat.S_IXOTH}
    hidden = sorted(closed | {Path(directory) for directory in PRIVATE_DIRECTORIES})
    places = {path: path for path in needed if any(map(path.is_relative_to, hidden))}
    places |= {TOP / "bin/cairn": program, LOCAL: scratch}
    descriptors = {place: os.open(source, os.O_PATH) for place, source in places.items()}

    for directory in hidden:
        if directory.is_dir():
            call("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", directory)
    Path("/tmp").chmod(0o1777)
    for place, descriptor in descriptors.items():
        bind(Path(f"/proc/1/fd/{descriptor}"), place)

    lookups = "passwd: files\ngroup: files\nhosts: files\n"
    for name, content in {"passwd": users.passwd_file(), "group": users.group_file(), "nsswitch.conf": lookups}.items():
        (TOP / name).write_text(content)
        bind(TOP / name, Path("/etc", name))


def bind(source: Path, place: Path) -> None:
    place.parent.mkdir(parents=True, exist_ok=True)
    if source.is_dir():
        place.mkdir(exist_ok=True)
    elif not place.exists():
        place.touch()
    call("mount", "--no-canonicalize", "--bind", source, place)


def set_environment(clients: Path) -> None:
    path = f"{TOP}/bin:{PROGRAMS}:{clients}/aws/bin:{os.environ['PATH']}"
    os.environ.clear()
    os.environ.update(PATH=path, HOME="/tmp", LC_ALL="C.UTF-8", TZ="UTC", PYTHONDONTWRITEBYTECODE="1")
    os.environ.update(CAIRN_CLUSTER_DIR=f"{TOP}/cluster", CAIRN_CONFIG=f"{TOP}/cluster/cairn.toml")
    os.environ.update(CAIRN_SHARE_DIR=f"{TOP}/shares", SMB_CONF_PATH=f"{TOP}/shares/smb/smb.conf")
    os.environ.update(AWS_EC2_METADATA_DISABLED="true", AWS_CONFIG_FILE="/dev/null", AWS_SHARED_CREDENTIALS_FILE="/dev/null")
    os.environ.update(DATA=f"{MOUNT}/data", CLIENTS=str(clients), PROGRAMS=str(PROGRAMS), PASSWORD=users.PASSWORD)
    os.environ.update(HADOOP_CONF_DIR=f"{TOP}/hadoop", PYTHON=os.path.realpath(sys.executable))


def start_cluster() -> dict[str, dict[str, str]]:
    """Returns the variables with each user's access key."""
    MOUNT.mkdir()
    call("cairn", "cluster", "up", "--namenodes=1", "--datanodes=1", "--base-port=17000", "--mount", MOUNT)
    call("cairn", "hdfs", "config", "--dir", os.environ["HADOOP_CONF_DIR"])
    call("cairn", "user", "set", "--group", "team", f"--gid={users.TEAM}")

    keys = {}
    for user in users.ORDINARY:
        groups = [f"--groups={group}" for group in user.groups]
        call("cairn", "user", "set", user.name, f"--uid={user.uid}", f"--gid={user.uid}", *groups)
        key = json.loads(call("cairn", "s3", "key", "create", "--user", user.name, "--json"))
        keys[user.name] = {f"AWS_{name.upper()}": value for name, value in key.items()} | {"AWS_DEFAULT_REGION": key["region"]}
        assert key["endpoint_url"].startswith("http://127.0.0.1:")

    call("sh", "-e", PROGRAMS / "seed.sh", LOCAL)
    return keys


def start_shares(journey: Journey) -> None:
    if "smbd" in journey.needs:
        call("cairn", "share", "smb", "/data", "--users", ",".join(user.name for user in users.ORDINARY))
        for user in users.ORDINARY:
            call("smbpasswd", "-c", os.environ["SMB_CONF_PATH"], "-s", "-a", user.name, text=f"{users.PASSWORD}\n" * 2)
        serve("smb")

    if "ganesha.nfsd" in journey.needs:
        call("cairn", "share", "nfs", "/data", "--clients=127.0.0.1", "--insecure")
        serve("nfs")


def serve(protocol: str) -> None:
    server = subprocess.Popen(["cairn", "share", "serve", protocol], stdin=subprocess.DEVNULL, stdout=sys.stderr)
    deadline = time.monotonic() + STEP_SECONDS
    while not call("ss", "-Hltn", f"sport = {PORTS[protocol]}"):
        if server.poll() is not None or time.monotonic() > deadline:
            sys.exit(f"the {protocol} server did not start")
        time.sleep(0.1)


def run_step(step: Step, variables: dict[str, str]) -> Observation:
    user = users.BY_NAME[step.user]
    home = Path("/tmp", f"home-{user.name}")
    home.mkdir(exist_ok=True)
    os.chown(home, user.uid, user.uid)
    environment = {**os.environ, **variables, "USER": user.name, "HADOOP_USER_NAME": user.name, "HOME": str(home)}

    # Not a pipe, which a process that the step leaves behind would keep open.
    with tempfile.TemporaryFile() as output:
        process = subprocess.Popen(
            ["bash", "-eu", "-o", "pipefail", "-c", step.script],
            cwd=LOCAL,
            env=environment,
            user=user.uid,
            group=user.uid,
            extra_groups=user.groups,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
        )
        try:
            exit_code = process.wait(STEP_SECONDS)
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)
            exit_code = TIMED_OUT
        output.seek(0)
        text = output.read().decode(errors="backslashreplace")

    call("sync", MOUNT)
    return Observation(exit_code, text, trees.describe(MOUNT, LOCAL))


def abort_mounts() -> None:
    """Keeps processes from waiting for a mount whose own process ends with the namespace."""
    for line in Path("/proc/mounts").read_text().splitlines():
        _, place, kind, *_ = line.split()
        if kind == "fuse.cairn" and Path(place) in (MOUNT, TOP / "shares/nfs/mount", TOP / "shares/smb/mounts/data"):
            subprocess.run(["umount", "--internal-only", "--force", "--lazy", place], check=False)


if __name__ == "__main__":
    main(sys.argv[1], *map(Path, sys.argv[2:]))
