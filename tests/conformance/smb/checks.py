"""Checks of an SMB share against another mount. smb.sh starts the servers, and runs this in their directory."""

import fcntl
import os
import re
import signal
import subprocess
import time
import unittest
import uuid
from pathlib import Path

from smbprotocol import open as smb
from smbprotocol.connection import Connection
from smbprotocol.exceptions import SMBResponseException
from smbprotocol.session import Session
from smbprotocol.tree import TreeConnect

CAIRN = os.environ["CAIRN"]
SHARE = "//127.0.0.1/projects"
# The shared directory, on a mount that Samba does not use.
OTHER = Path("other/projects")
FILE_LOCK_CONFLICT = 0xC0000054
LOCK_NOT_GRANTED = 0xC0000055
EXCLUSIVE = smb.LockFlags.SMB2_LOCKFLAG_EXCLUSIVE_LOCK | smb.LockFlags.SMB2_LOCKFLAG_FAIL_IMMEDIATELY
UNLOCK = smb.LockFlags.SMB2_LOCKFLAG_UNLOCK
STREAMS = {
    "Zone.Identifier": b"ZoneId=3",
    "AFP_AfpInfo": b"AFP\0\0\0\1\0" + bytes(4) + b"\x80\0\0\0" + b"TEXTttxt" + bytes(36),
    "AFP_Resource": os.urandom(60_000),
    "com.apple.metadata\uf022_kMDItemUserTags": b"Red",
}


def run(*command):
    return subprocess.check_output(command, text=True)


def start_smbclient(commands, login="alice%secret"):
    command = ["smbclient", SHARE, "-U", login, "--timeout=120", "-c", commands]
    return subprocess.Popen(command, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)


def smbclient(commands, login="alice%secret"):
    return start_smbclient(commands, login).communicate()[0]


def mount_processes():
    """Returns the keeper of the share's mount, and the process that serves it."""
    os.statvfs("shares/smb/mounts/projects")  # Waits for a successor.
    keeper = int(run("pgrep", "--oldest", "--full", "projects.mount.log"))
    return keeper, int(run("pgrep", "--parent", str(keeper)))


def kill_mount_process():
    os.kill(mount_processes()[1], signal.SIGKILL)


def lock(file, flags):
    """Locks or unlocks the first ten bytes."""
    element = smb.SMB2LockElement()
    element["offset"] = 0
    element["length"] = 10
    element["flags"] = flags
    file.lock([element])


class Share(unittest.TestCase):
    def open(self, name, user="alice", options=0):
        """Opens or creates a file, and asks for the right to cache it."""
        connection = Connection(uuid.uuid4(), "127.0.0.1")
        connection.connect()
        self.addCleanup(connection.disconnect, close=False)
        session = Session(connection, user, "secret", require_encryption=False, auth_protocol="ntlm")
        session.connect()
        tree = TreeConnect(session, SHARE.replace("/", "\\"))
        tree.connect()

        file = smb.Open(tree, name)
        access = smb.FilePipePrinterAccessMask
        file.create(
            smb.ImpersonationLevel.Impersonation,
            access.GENERIC_READ | access.GENERIC_WRITE | (access.DELETE if options else 0),
            smb.FileAttributes.FILE_ATTRIBUTE_NORMAL,
            smb.ShareAccess.FILE_SHARE_READ | smb.ShareAccess.FILE_SHARE_WRITE,
            smb.CreateDisposition.FILE_OPEN_IF,
            smb.CreateOptions.FILE_NON_DIRECTORY_FILE | options,
            oplock_level=smb.RequestedOplockLevel.SMB2_OPLOCK_LEVEL_BATCH,
        )
        return file

    def assert_status(self, status, call, *arguments):
        with self.assertRaises(SMBResponseException) as caught:
            call(*arguments)
        self.assertEqual(caught.exception.status, status)

    def put_streams(self, path):
        for stream, content in STREAMS.items():
            Path("stream").write_bytes(content)
            self.assertNotIn("NT_STATUS", smbclient(f"put stream {path}:{stream}"))

    def assert_has_streams(self, path):
        for stream, content in STREAMS.items():
            self.assertNotIn("NT_STATUS", smbclient(f"get {path}:{stream} stream"))
            self.assertEqual(Path("stream").read_bytes(), content)

    def test_only_listed_users_get_in_and_root_never(self):
        for login in ["alice%secret", "bob%secret"]:
            self.assertIn("blocks available", smbclient("ls", login))
        for login in ["carol%secret", "root%secret", "alice%wrong", "%"]:
            self.assertRegex(smbclient("ls", login), "NT_STATUS_(ACCESS_DENIED|LOGON_FAILURE)")

    def test_a_change_of_users_closes_only_the_files_of_those_who_are_removed(self):
        def share_with(users):
            run(CAIRN, "share", "smb", "/projects", "--users", users)

        self.addCleanup(share_with, "alice,@team")
        staying = self.open("staying")
        share_with("alice,carol,@team")
        leaving = self.open("leaving", "carol")
        staying.write(b"first")

        share_with("alice,@team")
        with self.assertRaises(SMBResponseException):
            for _ in range(600):
                leaving.write(b"late")
                time.sleep(0.1)
        staying.write(b"second")
        self.assertEqual(staying.read(0, 10), b"second")

    def test_names_with_reserved_characters_are_listed_and_stored_as_they_are(self):
        (OTHER / "run 10:15?.csv").write_text("measured")
        run("sync", "other")
        self.assertIn("run 10\uf02215\uf025.csv", smbclient("ls run*"))
        self.assertIn("measured", smbclient('get "run 10\uf02215\uf025.csv" -'))

        smbclient("put group why\uf025")
        self.assertTrue((OTHER / "why?").exists())

    def test_streams_follow_their_file(self):
        smbclient("put group marked")
        self.put_streams("marked")
        smbclient("rename marked moved")
        self.assert_has_streams("moved")

    def test_a_deletion_leaves_the_streams_to_the_trash_and_to_other_names(self):
        smbclient("mkdir tagged; put group tagged/kept; put group kept")
        for path in ["tagged", "tagged/kept", "kept"]:
            self.put_streams(path)
        os.link(OTHER / "kept", OTHER / "linked")
        run("sync", "other")

        self.assertNotIn("NT_STATUS", smbclient("del tagged/kept; rmdir tagged"))
        self.assert_has_streams("kept")
        self.assertNotIn("NT_STATUS", smbclient("del kept"))
        self.assert_has_streams("linked")

        run(CAIRN, "trash", "restore", "/projects/tagged")
        time.sleep(1.5)  # The share's mount may remember that the name is missing.
        for path in ["tagged", "tagged/kept"]:
            self.assert_has_streams(path)

    def test_a_removed_stream_does_not_return_with_a_deletion(self):
        smbclient("put group unblocked; put group unblocked:mark")
        os.link(OTHER / "unblocked", OTHER / "twin")
        run("sync", "other")

        delete = smb.CreateOptions.FILE_DELETE_ON_CLOSE
        stream = self.open("unblocked:mark", options=delete)
        stream.close()
        # On the same connection, so that the same process of Samba deletes the file.
        file = smb.Open(stream.tree_connect, "unblocked")
        access, disposition = smb.FilePipePrinterAccessMask.DELETE, smb.CreateDisposition.FILE_OPEN
        file.create(smb.ImpersonationLevel.Impersonation, access, 0, 0, disposition, delete)
        file.close()
        self.assertIn("NOT_FOUND", smbclient("get unblocked -"))
        self.assertIn("NOT_FOUND", smbclient("get twin:mark -"))

    def test_a_resource_fork_is_as_private_as_its_file(self):
        smbclient("put group private")
        (OTHER / "private").chmod(0o600)
        run("sync", "other")
        self.put_streams("private")
        self.assertIn("ACCESS_DENIED", smbclient("get private:AFP_Resource -", "bob%secret"))
        self.assertNotIn("._private", os.listdir(OTHER))

    def test_appledouble_files_are_ordinary_files(self):
        smbclient("mkdir unpacked; put group unpacked/._orphan; put group unpacked/doc; put group unpacked/._doc")
        self.put_streams("unpacked/doc")
        self.assertEqual((OTHER / "unpacked/._doc").read_bytes(), Path("group").read_bytes())
        self.assertNotIn("NT_STATUS", smbclient("deltree unpacked"))
        self.assertIn("NT_STATUS", smbclient("cd unpacked"))

    def test_the_longest_names_can_be_renamed_and_deleted(self):
        first, second = "a" * 255, "b" * 254
        self.assertNotIn("NT_STATUS", smbclient(f"put group {first}; rename {first} {second}; del {second}"))
        self.assertNotIn(second, smbclient("ls"))

    def test_a_stream_that_is_too_large_is_refused(self):
        Path("stream").write_bytes(os.urandom(64 << 10))
        self.assertIn("NT_STATUS", smbclient("put stream large:stream"))

    def test_the_server_lists_the_share_with_its_local_settings(self):
        listing = run("smbclient", "--list=127.0.0.1", "-U", "alice%secret")
        self.assertRegex(listing, "projects +Disk +from local.conf")

    def test_a_repeated_command_shares_the_directory_that_has_the_path_now(self):
        def doctor():
            return subprocess.run([CAIRN, "doctor"], text=True, stdout=subprocess.PIPE).stdout

        (OTHER / "archived").touch()
        OTHER.rename("other/archive")
        OTHER.mkdir()
        OTHER.chmod(0o777)
        (OTHER / "current").touch()
        run("sync", "other")
        self.assertIn("/projects was moved, removed or replaced", doctor())
        self.assertNotIn("share projects is served", doctor())

        run(CAIRN, "share", "smb", "/projects", "--users", "alice,@team")
        self.assertEqual(re.findall("archived|current", smbclient("ls")), ["current"])
        self.assertNotIn("SHARE_DOWN", doctor())

    def test_acls_of_a_mount_are_enforced_and_inherited(self):
        directory = OTHER / "acl"
        directory.mkdir(0o700)
        run("setfacl", "-m", "u:alice:rwx,d:g:team:rwx", directory)
        self.assertNotIn("NT_STATUS", smbclient("put group acl/file"))
        self.assertEqual((directory / "file").owner(), "alice")
        self.assertIn("ACCESS_DENIED", smbclient("get acl/file -", "bob%secret"))

        run("setfacl", "-m", "u:bob:rx", directory)
        self.assertNotIn("NT_STATUS", smbclient("put passwd acl/file", "bob%secret"))
        self.assertIn("ACCESS_DENIED", smbclient("mkdir acl/new", "bob%secret"))

    def test_an_acl_of_a_client_holds_on_a_mount(self):
        smbclient("put group granted")
        write = ["setpriv", "--reuid=bob", "--regid=bob", "--init-groups", "truncate", "-s1", OTHER / "granted"]
        self.assertNotEqual(subprocess.call(write, stderr=subprocess.DEVNULL), 0)
        run("smbcacls", SHARE, "granted", "-U", "alice%secret", "--add", "ACL:bob:ALLOWED/0/FULL")
        run(*write)

    def test_an_open_file_has_no_oplock_and_shows_changes_of_a_mount(self):
        # The file is never empty, because SMB reports a read at its end as an error.
        (OTHER / "cached").write_bytes(b"old")
        (OTHER / "cached").chmod(0o666)
        file = self.open("cached")
        self.assertEqual(file.oplock_level, smb.RequestedOplockLevel.SMB2_OPLOCK_LEVEL_NONE)
        for content in [b"old", b"new", b"longer"]:
            with open(OTHER / "cached", "r+b") as other:
                other.write(content)
            # A file that stays open may be a second behind.
            for _ in range(600):
                if file.read(0, 100) == content:
                    break
                time.sleep(0.1)
            self.assertEqual(file.read(0, 100), content)

    def test_the_lock_of_a_mount_stops_a_client(self):
        file = self.open("theirs")
        with open(OTHER / "theirs", "r+b", buffering=0) as other:
            fcntl.lockf(other, fcntl.LOCK_EX, 10)
            other.write(b"mount")
            self.assert_status(LOCK_NOT_GRANTED, lock, file, EXCLUSIVE)
            self.assert_status(FILE_LOCK_CONFLICT, file.write, b"client")

            fcntl.lockf(other, fcntl.LOCK_UN, 10)
            lock(file, EXCLUSIVE)
            self.assertEqual(file.read(0, 10), b"mount")

    def test_the_lock_of_a_client_stops_a_mount_even_after_a_kill(self):
        file = self.open("ours")
        with open(OTHER / "ours", "r+b", buffering=0) as other:
            lock(file, EXCLUSIVE)
            file.write(b"before")
            kill_mount_process()
            file.write(b" after", 6)
            self.assertRaises(BlockingIOError, fcntl.lockf, other, fcntl.LOCK_EX | fcntl.LOCK_NB, 10)

            lock(file, UNLOCK)
            fcntl.lockf(other, fcntl.LOCK_EX | fcntl.LOCK_NB, 10)
            self.assertEqual(other.read(), b"before after")

    def test_previous_versions_has_named_and_scheduled_snapshots(self):
        def versions():
            return sorted(set(re.findall(r"^@GMT-\S+", smbclient("allinfo report"), re.MULTILINE)))

        snapshots = {
            "named": ["create", "/projects", "before"],
            "unnamed": ["create", "/projects"],
            "scheduled": ["schedule", "/projects", "--every", "366d", "--keep", "1"],
        }
        for content, command in snapshots.items():
            (OTHER / "report").write_text(content)
            run("sync", "other")
            run(CAIRN, "snapshot", *command)
            time.sleep(1)  # SMB tells snapshots apart by their second.
        for _ in range(120):
            if len(times := versions()) == len(snapshots):
                break
            time.sleep(0.5)

        (OTHER / "report").unlink()
        for version, content in zip(times, snapshots, strict=True):
            self.assertNotIn("NT_STATUS", smbclient(f"get {version}/report version"))
            self.assertEqual(Path("version").read_text(), content)

    def test_previous_versions_work_below_a_name_with_a_colon(self):
        path = "10\uf02215/log"
        smbclient(f"mkdir 10\uf02215; put group {path}")
        self.put_streams(path)
        run(CAIRN, "snapshot", "create", "/projects", "colon")
        time.sleep(1.5)  # The share's mount may remember the list of snapshots.

        version = max(re.findall(r"^@GMT-\S+", smbclient(f"allinfo {path}"), re.MULTILINE))
        self.assertIn("team:x", smbclient(f"get {version}/{path} -"))
        self.assert_has_streams(f"{version}/{path}")

    def test_a_tree_is_copied_in_and_out_during_kills(self):
        for number in range(400):
            path = Path(f"tree/directory {number % 10}/file {number}")
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(os.urandom(8 << 20 if number % 41 == 1 else number * 100))
        Path("back").mkdir()

        for commands, datanode in [("mput tree", "dn1"), ("lcd back; mget tree", "dn2")]:
            with start_smbclient(f"recurse; prompt; {commands}") as copy:
                # It prints a line for each file.
                for number, line in enumerate(copy.stdout):
                    self.assertNotIn("NT_STATUS", line)
                    if number in (20, 150):
                        kill_mount_process()
                    if number == 60:
                        run(CAIRN, "cluster", "kill", datanode)
            self.assertEqual(copy.returncode, 0)
            run(CAIRN, "cluster", "start", datanode)
        run("diff", "-r", "tree", OTHER / "tree")
        run("diff", "-r", "tree", "back/tree")

    def test_synced_writes_survive_the_loss_of_the_mount(self):
        def flush(file, content):
            file.write(content)
            file.flush()

        def write_through(file, content):
            file.write(content, write_through=True)

        def close(file, content):
            file.write(content)
            file.close()

        for sync in [flush, write_through, close]:
            name = sync.__name__
            content = os.urandom(50_000)
            processes = mount_processes()
            smbclient(f"mkdir {name}")
            sync(self.open(f"{name}\\file"), content)

            # Without the keeper, the replay log is lost as in a power failure.
            for number in [signal.SIGSTOP, signal.SIGKILL]:
                for process in processes:
                    os.kill(process, number)
            self.assertEqual((OTHER / name / "file").read_bytes(), content)
            self.assertIn("tree connect failed", smbclient("ls"))

            self.doCleanups()
            run(CAIRN, "share", "smb", "/projects", "--users", "alice,@team")
            self.assertNotIn("NT_STATUS", smbclient(f"get {name}/file synced"))
            self.assertEqual(Path("synced").read_bytes(), content)


unittest.main(verbosity=2)
