"""The programs that journeys need: finds those of the machine, and installs those of PyPI into the cache."""

import shutil
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

CONFORMANCE = Path(__file__).resolve().parents[1] / "conformance"
# The conformance suites own the versions of the packages that they use, too.
CONSTRAINTS = [CONFORMANCE / name for name in ("s3/requirements-aws.txt", "s3/requirements-s3fs.txt", "hadoop/requirements.txt")]

# Separate environments, because the AWS CLI and s3fs want different versions of botocore.
ENVIRONMENTS = {
    "aws": ["awscli", "boto3"],
    "pandas": ["pandas==3.1.2", "pyarrow", "s3fs", "hdfs-native"],
    "spark": ["pyspark"],
}
# pyspark lacks S3A. Amazon's package for Spark has its jars.
S3A_PACKAGE = "sagemaker-pyspark==1.4.5"
S3A_JARS = ("hadoop-aws-", "aws-java-sdk-bundle-")

DEBIAN_PACKAGES = {
    "fusermount3": "fuse3",
    "ganesha.nfsd": "nfs-ganesha nfs-ganesha-vfs",
    "git": "git",
    "ip": "iproute2",
    "java": "default-jdk-headless",
    "nfs-ls": "libnfs-utils",
    "rclone": "rclone",
    "rsync": "rsync",
    "setfacl": "acl",
    "setfattr": "attr",
    "smbclient": "smbclient",
    "smbd": "samba samba-vfs-modules",
    "sqlite3": "sqlite3",
    "unshare": "util-linux",
}
ALWAYS_NEEDED = ("fusermount3", "ip", "setfacl", "setfattr", "unshare")


class Unavailable(Exception):
    """A program is neither installed nor can it be."""


def provide(name: str, cache: Path) -> str:
    """Makes sure that the program is there. Returns a text that changes whenever the program does."""
    if name in ENVIRONMENTS:
        return _install(name, cache / name)

    path = shutil.which(name)
    if not path:
        raise Unavailable(f"{name} is not installed; run `apt-get install {DEBIAN_PACKAGES[name]}`")
    status = Path(path).stat()
    return f"{path} {status.st_size} {status.st_mtime_ns}"


def _install(name: str, home: Path) -> str:
    pins = sorted({line for path in CONSTRAINTS for line in path.read_text().split()})
    wanted = " ".join([sys.base_prefix, *ENVIRONMENTS[name], *pins, S3A_PACKAGE])
    stamp = home / "installed"
    if stamp.exists() and stamp.read_text() == wanted:
        return wanted

    print(f"installing {', '.join(ENVIRONMENTS[name])} into {home}", flush=True)
    pip = [str(home / "bin/python"), "-m", "pip", "--quiet", "--disable-pip-version-check"]
    try:
        subprocess.run([sys.executable, "-m", "venv", "--clear", home], check=True)
        subprocess.run([*pip, "install", *(f"--constraint={path}" for path in CONSTRAINTS), *ENVIRONMENTS[name]], check=True)
        if name == "spark":
            _add_s3a(home, pip)
    except subprocess.CalledProcessError as error:
        raise Unavailable(f"the environment {name} could not be installed; see the messages above") from error

    stamp.write_text(wanted)
    return wanted


def _add_s3a(home: Path, pip: list[str]) -> None:
    (jars,) = home.glob("lib/python*/site-packages/pyspark/jars")
    (home / "jars").symlink_to(jars.relative_to(home))

    with tempfile.TemporaryDirectory() as downloads:
        subprocess.run([*pip, "download", "--no-deps", "--dest", downloads, S3A_PACKAGE], check=True)
        (package,) = Path(downloads).iterdir()
        with tarfile.open(package) as archive:
            for member in archive:
                name = Path(member.name).name
                if name.startswith(S3A_JARS) and (content := archive.extractfile(member)):
                    (jars / name).write_bytes(content.read())
