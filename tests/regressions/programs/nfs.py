"""The door of libnfs over NFSv4. Its own programs cannot overwrite, rename or remove. journeys.toml describes the verbs."""

import ctypes
import ctypes.util
import os
import stat
import sys
import time
from collections.abc import Iterator
from ctypes import POINTER, byref, c_char_p, c_long, c_uint32, c_uint64, c_void_p
from pathlib import Path

# Version 6 of the library, libnfs.so.16, takes the arguments of reads and writes in another order.
LIBRARY = ctypes.util.find_library("nfs")
if LIBRARY not in ("libnfs.so.13", "libnfs.so.14"):
    sys.exit(f"libnfs 4 or 5 is needed, but {LIBRARY} was found")
# libnfs 4 cannot encode larger writes for NFSv4.
BLOCK_BYTES = 2048


class Entry(ctypes.Structure):
    """The first fields of `struct nfsdirent`."""

    _fields_ = (
        ("next", c_void_p),
        ("name", c_char_p),
        ("inode", c_uint64),
        ("type", c_uint32),
        ("mode", c_uint32),
        ("size", c_uint64),
    )


library = ctypes.CDLL(LIBRARY)
library.nfs_init_context.restype = c_void_p
library.nfs_get_error.restype = c_char_p
library.nfs_readdir.restype = POINTER(Entry)
context = c_void_p(library.nfs_init_context())


def call(function: str, *arguments: object) -> int:
    encoded = [os.fsencode(argument) if isinstance(argument, Path) else argument for argument in arguments]
    result: int = library[f"nfs_{function}"](context, *encoded)
    if result < 0:
        sys.exit(f"{function}: {library.nfs_get_error(context).decode(errors='replace')}")
    return result


def entries(directory: Path) -> dict[Path, Entry]:
    handle = c_void_p()
    call("opendir", directory, byref(handle))
    found = {}
    while entry := library.nfs_readdir(context, handle):
        if entry.contents.name not in (b".", b".."):
            found[directory / os.fsdecode(entry.contents.name)] = Entry.from_buffer_copy(entry.contents)

    library.nfs_closedir(context, handle)
    return found


def walk(directory: Path) -> Iterator[tuple[Path, Entry]]:
    """Yields each directory after its content."""
    for path, entry in sorted(entries(directory).items()):
        if stat.S_ISDIR(entry.mode):
            yield from walk(path)
        yield path, entry


def read(path: Path) -> bytes:
    handle, buffer, content = c_void_p(), ctypes.create_string_buffer(BLOCK_BYTES), b""
    call("open", path, os.O_RDONLY, byref(handle))
    while count := call("pread", handle, c_uint64(len(content)), c_uint64(BLOCK_BYTES), buffer):
        content += buffer.raw[:count]

    call("close", handle)
    return content


def create(path: Path) -> None:
    handle, now = c_void_p(), int(time.time())
    call("create", path, os.O_WRONLY | os.O_CREAT, 0o644, byref(handle))
    call("close", handle)

    # The library creates exclusively, which leaves the mode unset and a random number in the times. Linux sets both, too.
    call("chmod", path, 0o644)
    call("utimes", path, (c_long * 4)(now, 0, now, 0))


def write(path: Path, content: bytes) -> None:
    if path not in entries(path.parent):
        create(path)

    handle, done = c_void_p(), 0
    call("open", path, os.O_WRONLY | os.O_TRUNC, byref(handle))
    while block := content[done : done + BLOCK_BYTES]:
        done += call("pwrite", handle, c_uint64(done), c_uint64(len(block)), block)

    call("close", handle)


def upload(local: Path, path: Path) -> None:
    if local.is_file():
        write(path, local.read_bytes())
        return

    if path not in entries(path.parent):
        call("mkdir2", path, 0o755)
    for child in sorted(local.iterdir()):
        upload(child, path / child.name)


# The library sends only one group, so a member acts for the team.
library.nfs_set_gid(context, [*os.getgroups(), os.getgid()][0])
call("set_version", 4)
call("mount", b"127.0.0.1", b"/data")

match sys.argv[1:]:
    case ["list", top]:
        for path, entry in walk(Path("/", top)):
            print(stat.filemode(entry.mode), entry.size, path)
    case ["cat", name]:
        sys.stdout.buffer.write(read(Path("/", name)))
    case ["get", top, local]:
        for path, entry in walk(Path("/", top)):
            copy = local / path.relative_to(Path("/", top))
            copy.parent.mkdir(parents=True, exist_ok=True)
            if stat.S_ISREG(entry.mode):
                copy.write_bytes(read(path))
    case ["put", local, top]:
        upload(Path(local), Path("/", top))
    case ["rename" | "move", old, new]:
        call("rename", Path("/", old), Path("/", new))
    case ["remove", top]:
        for path, entry in walk(Path("/", top)):
            call("rmdir" if stat.S_ISDIR(entry.mode) else "unlink", path)
        call("rmdir", Path("/", top))
