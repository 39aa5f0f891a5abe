//! Makes the system calls of one thread of a program.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io::{Error, Result, Seek, SeekFrom, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::PathBuf;

use libc::{O_APPEND, O_CREAT, O_DIRECT, O_EXCL, O_PATH, O_RDONLY, O_RDWR, O_TRUNC, O_WRONLY};

use crate::call::{Access, Base, Call, Data, Fd, Lock, Path, Reading, Writing};
use crate::mapping::Mapping;
use crate::sys::{self, Aio, Locking, TRANSFER_BYTES};
use crate::tree::Attributes;

/// The group that [`Call::Share`] gives to team 0.
pub const FIRST_TEAM: u32 = 5000;

/// Length of a mapping for reading: more than any file has, as databases map.
const MAPPED_BYTES: usize = 16 << 20;

/// What a call returns.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Value {
    Done,
    Number(u64),
    Bytes(Vec<u8>),
    Names(Vec<String>),
    Attributes(Attributes),
}

/// A value, or an error number.
pub type Outcome = std::result::Result<Value, i32>;

struct Descriptor {
    mapping: Option<Mapping>,
    file: File,
    lock: Lock,
}

/// The state of a thread.
pub struct Process {
    top: PathBuf,
    has_cwd: bool,
    descriptors: BTreeMap<Fd, Descriptor>,
    aio: Option<Aio>,
    pinned: BTreeMap<u64, File>,
}

impl Process {
    pub fn new(top: PathBuf) -> Process {
        Process { top, has_cwd: false, descriptors: BTreeMap::new(), aio: None, pinned: BTreeMap::new() }
    }

    /// Makes a call. `locking` says whether it waits for a lock.
    pub fn execute(&mut self, call: &Call, locking: Locking) -> Outcome {
        let result = match call.fd() {
            Some(fd) => self.on_descriptor(fd, call, locking),
            None => self.on_paths(call, locking),
        };
        result.map_err(|error| error.raw_os_error().unwrap_or(libc::EIO))
    }

    /// Returns the attributes of what a path leads to, and keeps its inode number from being used again.
    pub fn probe(&mut self, path: &Path, follows: bool) -> Option<libc::stat> {
        let file =
            sys::open(&self.resolve(path), O_PATH | if follows { 0 } else { libc::O_NOFOLLOW }).ok()?;
        let stat = sys::fstat(&file).ok()?;
        self.pinned.insert(stat.st_ino, file);
        Some(stat)
    }

    pub fn probe_descriptor(&self, fd: Fd) -> Option<libc::stat> {
        sys::fstat(&self.descriptors.get(&fd)?.file).ok()
    }

    fn resolve(&self, path: &Path) -> PathBuf {
        match path.split() {
            (Base::Cwd, rest) if self.has_cwd => rest.into(),
            (Base::Top | Base::Cwd, rest) => self.top.join(rest),
            // The walk starts at the descriptor, as with `openat`, also for calls that have no such variant.
            (Base::Descriptor(fd), rest) => {
                let fd = self.descriptors.get(&fd).map_or(-1, |open| open.file.as_raw_fd());
                format!("/proc/thread-self/fd/{fd}/{rest}").into()
            }
        }
    }

    /// Opens a file, works on it, and closes it.
    fn with(&self, path: &Path, flags: i32, work: impl FnOnce(&File) -> Result<Value>) -> Result<Value> {
        let file = sys::open(&self.resolve(path), flags)?;
        let value = work(&file)?;
        sys::close(file).map(|()| value)
    }

    fn on_paths(&mut self, call: &Call, locking: Locking) -> Result<Value> {
        let at = |path| self.resolve(path);
        match call {
            Call::Put(path, data) => self.with(path, O_WRONLY | O_CREAT | O_TRUNC, |file| write(file, *data)),
            Call::Create(path, data) => {
                self.with(path, O_WRONLY | O_CREAT | O_EXCL, |file| write(file, *data))
            }
            Call::Add(path, data) => {
                self.with(path, O_WRONLY | O_CREAT | O_APPEND, |file| write(file, *data))
            }
            Call::Log(path, data) => self.with(path, O_WRONLY | O_CREAT | O_APPEND, |file| {
                sys::lock(file, &Lock::Flock, locking)?;
                append(file, *data)
            }),
            Call::Increment(path) => self.with(path, O_RDWR, |file| increment(file, locking)),
            Call::Get(how, path) => {
                self.with(path, O_RDONLY, |file| read(how, file, &mut None).map(Value::Bytes))
            }
            Call::Copy(how, from, to) => self.with(from, O_RDONLY, |from| {
                self.with(to, O_WRONLY | O_CREAT | O_TRUNC, |to| copy(how, from, to).map(Value::Number))
            }),
            Call::Truncate(path, size) => done(sys::truncate(&at(path), *size)),
            Call::Sync(path) => self.with(path, O_RDONLY, |file| done(file.sync_all())),
            Call::Mkdir(path) => done(fs::create_dir(at(path))),
            Call::Rmdir(path) => done(fs::remove_dir(at(path))),
            Call::Unlink(path) => done(fs::remove_file(at(path))),
            Call::Rename(from, to) => done(sys::rename(&at(from), &at(to), 0)),
            Call::NoReplace(from, to) => done(sys::rename(&at(from), &at(to), libc::RENAME_NOREPLACE)),
            Call::Exchange(from, to) => done(sys::rename(&at(from), &at(to), libc::RENAME_EXCHANGE)),
            Call::Link(from, to) => done(fs::hard_link(at(from), at(to))),
            Call::Symlink(target, path) => done(std::os::unix::fs::symlink(&target.0, at(path))),
            Call::Readlink(path) => Ok(Value::Names(vec![fs::read_link(at(path))?.display().to_string()])),
            Call::Stat(path) => Ok(Value::Attributes(sys::lstat(&at(path))?.into())),
            Call::Peek(path) => {
                self.with(path, O_PATH, |file| Ok(Value::Attributes(sys::fstat(file)?.into())))
            }
            Call::List(path) | Call::Watch(path, _) => list(&at(path)),
            Call::Chmod(path, rights) => done(fs::set_permissions(at(path), permissions(*rights))),
            Call::Share(path, team) => done(share(&at(path), *team)),
            Call::Touch(path, seconds) => done(sys::set_times(&at(path), (*seconds).into())),
            Call::SetXattr(path, key, value) => {
                done(sys::set_xattr(&at(path), &format!("user.{key}"), &value.bytes()))
            }
            Call::RemoveXattr(path, key) => done(sys::remove_xattr(&at(path), &format!("user.{key}"))),
            Call::Xattrs(path) => {
                let describe =
                    |(name, value): (_, Vec<u8>)| format!("{name}: {}", crate::tree::describe(&value));
                Ok(Value::Names(sys::xattrs(&at(path))?.into_iter().map(describe).collect()))
            }
            Call::Chdir(path) => {
                std::env::set_current_dir(at(path))?;
                self.has_cwd = true;
                Ok(Value::Done)
            }
            Call::Open(fd, access, path) => {
                let file = sys::open(&at(path), flags(access))?;
                self.descriptors.insert(*fd, Descriptor { mapping: None, file, lock: Lock::Flock });
                Ok(Value::Done)
            }
            // The caller sleeps, since the local disk needs no pauses.
            Call::Sleep(_) => Ok(Value::Done),
            _ => unreachable!("`{call}` works on a descriptor"),
        }
    }

    fn on_descriptor(&mut self, fd: Fd, call: &Call, locking: Locking) -> Result<Value> {
        let closed = || Error::from_raw_os_error(libc::EBADF);
        if let Call::Close(_) = call {
            let Descriptor { mapping, file, .. } = self.descriptors.remove(&fd).ok_or_else(closed)?;
            drop(mapping);
            return done(sys::close(file));
        }
        let Descriptor { mapping, file, lock: held } = self.descriptors.get_mut(&fd).ok_or_else(closed)?;
        match call {
            Call::Flush(_) => done(sys::close(file.try_clone()?)),
            Call::Fsync(_) => done(file.sync_all()),
            Call::Read(how, _) => read(how, file, mapping).map(Value::Bytes),
            Call::Write(how, _, offset, data) => {
                let mut buffer = Vec::new();
                let bytes = sys::aligned(&mut buffer, data.length);
                bytes.copy_from_slice(&data.bytes());
                let written = match (how, &mut self.aio) {
                    (Writing::Pwrite, _) => file.write_at(bytes, *offset),
                    (Writing::Aio, Some(aio)) => aio.write(file, bytes, *offset),
                    (Writing::Aio, aio) => aio.insert(Aio::new()?).write(file, bytes, *offset),
                    (Writing::Map, _) => {
                        let end = *offset as usize + bytes.len();
                        Mapping::new(file, end, libc::PROT_READ | libc::PROT_WRITE)?.store(bytes)
                    }
                };
                Ok(Value::Number(written? as u64))
            }
            Call::Append(_, data) => append(file, *data),
            Call::Ftruncate(_, size) => done(file.set_len(*size)),
            Call::Punch(_, offset, length) => done(sys::punch(file, *offset, *length)),
            Call::Fchmod(_, rights) => done(file.set_permissions(permissions(*rights))),
            Call::Fstat(_) => Ok(Value::Attributes(sys::fstat(file)?.into())),
            Call::Size(_) => file.seek(SeekFrom::End(0)).map(Value::Number),
            Call::Lock(_, lock) => {
                *held = lock.clone();
                done(sys::lock(file, lock, locking))
            }
            Call::Unlock(_) => done(sys::lock(file, held, Locking::Release)),
            _ => unreachable!("`{call}` works on paths"),
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The kernel releases a thread's working directory only after others have seen the thread end.
        let _ = std::env::set_current_dir("/");
    }
}

fn done(result: Result<()>) -> Result<Value> {
    result.map(|()| Value::Done)
}

fn flags(access: &Access) -> i32 {
    match access {
        Access::Read => O_RDONLY,
        Access::Update => O_RDWR,
        Access::Create => O_RDWR | O_CREAT,
        Access::Truncate => O_RDWR | O_CREAT | O_TRUNC,
        Access::Append => O_RDWR | O_CREAT | O_APPEND,
        Access::Direct => O_RDWR | O_CREAT | O_DIRECT,
        Access::Path => O_PATH,
    }
}

fn share(directory: &std::path::Path, team: u8) -> Result<()> {
    match std::os::unix::fs::chown(directory, None, Some(FIRST_TEAM + u32::from(team))) {
        // Only root may.
        Err(error) if matches!(error.raw_os_error(), Some(libc::EPERM | libc::EINVAL)) => {}
        changed => changed?,
    }
    fs::set_permissions(directory, Permissions::from_mode(0o2775))?;
    if team.is_multiple_of(2) {
        return Ok(());
    }
    // The owner, the group, the mask and others, each with its tag and its rights.
    let entries = [(1u16, 7u16), (4, 7), (0x10, u16::from(team & 7)), (0x20, 0)];
    let entries = entries
        .iter()
        .flat_map(|(tag, rights)| [tag.to_le_bytes(), rights.to_le_bytes(), [0xff; 2], [0xff; 2]]);
    let list: Vec<u8> = 2u32.to_le_bytes().into_iter().chain(entries.flatten()).collect();
    sys::set_xattr(directory, "system.posix_acl_default", &list)
}

fn permissions(rights: u8) -> Permissions {
    Permissions::from_mode(0o700 | (u32::from(rights & 7) * 0o11))
}

fn write(mut file: &File, data: Data) -> Result<Value> {
    done(file.write_all(&data.bytes()))
}

fn append(mut file: &File, data: Data) -> Result<Value> {
    write(file, data)?;
    file.stream_position().map(Value::Number)
}

fn increment(file: &File, locking: Locking) -> Result<Value> {
    sys::lock(file, &Lock::Flock, locking)?;
    let mut counter = [0];
    file.read_at(&mut counter, 0)?;
    file.write_all_at(&[counter[0].wrapping_add(1)], 0)?;
    sys::lock(file, &Lock::Flock, Locking::Release)?;
    Ok(Value::Number(counter[0].into()))
}

fn list(directory: &std::path::Path) -> Result<Value> {
    let mut names = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let mark = if entry.file_type()?.is_dir() { "/" } else { "" };
        names.push(format!("{}{mark}", entry.file_name().display()));
    }
    names.sort();
    Ok(Value::Names(names))
}

/// Returns the whole content of a file, without asking for its size.
fn read(how: &Reading, file: &File, mapping: &mut Option<Mapping>) -> Result<Vec<u8>> {
    match how {
        Reading::Pread => {
            let (mut bytes, mut buffer) = (Vec::new(), Vec::new());
            let buffer = sys::aligned(&mut buffer, TRANSFER_BYTES);
            loop {
                let length = file.read_at(buffer, bytes.len() as u64)?;
                bytes.extend_from_slice(&buffer[..length]);
                if length < buffer.len() {
                    return Ok(bytes);
                }
            }
        }
        Reading::Map => {
            let mut bytes = match mapping {
                Some(mapping) => mapping.load()?,
                None => mapping.insert(Mapping::new(file, MAPPED_BYTES, libc::PROT_READ)?).load()?,
            };
            bytes.truncate(bytes.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1));
            Ok(bytes)
        }
        Reading::Sendfile | Reading::Splice | Reading::Range => {
            let memory = sys::memory_file()?;
            copy(how, file, &memory)?;
            read(&Reading::Pread, &memory, &mut None)
        }
    }
}

fn copy(how: &Reading, from: &File, mut to: &File) -> Result<u64> {
    let transfer = match how {
        Reading::Sendfile => sys::sendfile,
        Reading::Splice => sys::splice,
        Reading::Range => sys::copy_file_range,
        Reading::Pread | Reading::Map => {
            let bytes = read(how, from, &mut None)?;
            return to.write_all(&bytes).map(|()| bytes.len() as u64);
        }
    };
    let mut copied = 0;
    loop {
        match transfer(from, copied as i64, to)? {
            0 => return Ok(copied),
            length => copied += length as u64,
        }
    }
}
