//! The doors of this machine: a mount, the library and the commands.

use std::ffi::{CStr, CString};
use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, chown, symlink};
use std::process::Command;

use cairn_engine::FileSystem;
use cairn_engine::filesystem::{AclEntries, AclScope, AclTag};
use futures::TryStreamExt;

use super::model::{Outcome, Refusal, Value};
use super::program::{Caller, Mode, Operation};
use super::{named_users, other, sorted};
use crate::call::{Data, Path};

/// The attribute with the access control list.
const LIST: &CStr = c"system.posix_acl_access";

/// Returns the list of [`Operation::Share`].
fn shared_list(user: &Caller, bits: Mode) -> AclEntries {
    let mut list = AclEntries::of_mode(0o700);
    list.0.extend([AclTag::User(user.id()), AclTag::Mask].map(|tag| ((AclScope::Access, tag), bits.0)));
    list
}

/// Sets an access control list on this machine.
fn set_list(path: String, list: &AclEntries) -> io::Result<()> {
    let (path, value) = (CString::new(path)?, list.encode(AclScope::Access));
    // SAFETY: both names end with a zero, and the value has this length.
    let set = unsafe { libc::setxattr(path.as_ptr(), LIST.as_ptr(), value.as_ptr().cast(), value.len(), 0) };
    if set == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Returns the entries that name users. After a version of four bytes, each has tag, bits and id.
fn get_list(path: String) -> io::Result<Value> {
    let (path, mut value) = (CString::new(path)?, [0_u8; 256]);
    // SAFETY: both names end with a zero, and the buffer has this length.
    let length =
        unsafe { libc::getxattr(path.as_ptr(), LIST.as_ptr(), value.as_mut_ptr().cast(), value.len()) };
    let error = io::Error::last_os_error();
    if length < 0 && error.raw_os_error() != Some(libc::ENODATA) {
        return Err(error);
    }
    let users = value[4..length.max(4) as usize].as_chunks::<8>().0.iter().filter(|entry| entry[0] == 2);
    Ok(sorted(users.map(|&[_, _, bits, _, id @ ..]| Caller::entry(u32::from_le_bytes(id), bits.into()))))
}

fn refusal(error: io::Error) -> Refusal {
    match error.kind() {
        ErrorKind::PermissionDenied => Refusal::Denied,
        ErrorKind::NotFound => Refusal::Missing,
        ErrorKind::QuotaExceeded => Refusal::Quota,
        _ => other(error),
    }
}

/// Does an operation on a mount. `whole` returns the path on this machine. A mount shows no replication: it is 0.
pub fn mount(caller: &Caller, operation: &Operation, whole: impl Fn(&Path) -> String + Sync) -> Outcome {
    let write = |options: &mut OpenOptions, path, bytes: &[u8]| {
        let mut file = options.mode(0o644).open(whole(path))?;
        file.write_all(bytes)?;
        file.sync_all()
    };
    let create =
        |path, bytes: &[u8]| write(File::options().write(true).create(true).truncate(true), path, bytes);
    let work = || {
        // SAFETY: these calls take only numbers. They change the umask and the user of this thread alone.
        unsafe {
            libc::unshare(libc::CLONE_FS);
            libc::umask(0o022);
            libc::syscall(libc::SYS_setgroups, 0, 0);
            libc::setfsgid(caller.id());
            libc::setfsuid(caller.id());
        }
        match operation {
            Operation::Put(path, data) => create(path, &data.bytes())?,
            Operation::Append(path, data) => write(File::options().append(true), path, &data.bytes())?,
            Operation::Truncate(path, size) => {
                File::options().write(true).open(whole(path))?.set_len(*size as u64)?
            }
            Operation::Mkdir(path) => fs::create_dir(whole(path))?,
            Operation::Rename(from, to) => fs::rename(whole(from), whole(to))?,
            Operation::Copy(from, to) => create(to, &fs::read(whole(from))?)?,
            Operation::Unlink(path) => fs::remove_file(whole(path))?,
            Operation::RemoveTree(path) => fs::remove_dir_all(whole(path))?,
            Operation::Chmod(path, mode) => fs::set_permissions(whole(path), Permissions::from_mode(mode.0))?,
            Operation::Chgrp(path, group) => chown(whole(path), None, Some(group.id()))?,
            Operation::Share(path, user, bits) => set_list(whole(path), &shared_list(user, *bits))?,
            Operation::Link(from, to) => fs::hard_link(whole(from), whole(to))?,
            Operation::Symlink(from, to) => symlink(from.name(), whole(to))?,
            Operation::Acl(path) => return get_list(whole(path)),
            Operation::Get(path) => return Ok(Value::Bytes(fs::read(whole(path))?)),
            Operation::List(path) => {
                let entries = fs::read_dir(whole(path))?.collect::<io::Result<Vec<_>>>()?;
                return Ok(sorted(entries.iter().map(|entry| entry.file_name().display().to_string())));
            }
            Operation::Stat(path) => {
                let found = fs::metadata(whole(path))?;
                return Ok(Value::Attributes(
                    found.mode() & 0o7777,
                    (found.uid(), found.gid()),
                    found.is_file().then_some((found.len(), 0)),
                ));
            }
        }
        Ok(Value::Done)
    };
    std::thread::scope(|scope| scope.spawn(work).join()).expect("the thread of a call").map_err(refusal)
}

/// Does an operation through the library. `whole` returns the path in the cluster.
pub async fn library(files: &FileSystem, operation: &Operation, whole: impl Fn(&Path) -> String) -> Outcome {
    let open =
        async |path| cairn_engine::filesystem::OpenOptions::new().write(true).open(files, whole(path)).await;
    let work = async {
        match operation {
            Operation::Put(path, data) => files.write(whole(path), data.bytes()).await?,
            Operation::Append(path, data) => {
                let mut file = open(path).await?;
                let end = file.metadata().await?.len();
                file.write_at(end, data.bytes().into()).await?;
                file.sync_all().await?;
            }
            Operation::Truncate(path, size) => open(path).await?.set_len(*size as u64).await?,
            Operation::Mkdir(path) => files.create_dir(whole(path)).await?,
            Operation::Rename(from, to) => files.rename(whole(from), whole(to)).await?,
            Operation::Unlink(path) => files.remove_file(whole(path)).await?,
            Operation::RemoveTree(path) => files.remove_dir_all(whole(path)).await?,
            Operation::Chmod(path, mode) => files.set_permissions(whole(path), mode.0).await?,
            Operation::Chgrp(path, group) => files.set_owner(whole(path), None, Some(group.id())).await?,
            Operation::Share(path, user, bits) => {
                files.set_acl(whole(path), &shared_list(user, *bits)).await?
            }
            Operation::Link(from, to) => files.hard_link(whole(from), whole(to)).await?,
            Operation::Symlink(from, to) => files.symlink(from.name(), whole(to)).await?,
            Operation::Acl(path) => {
                let users =
                    files.acl(whole(path)).await?.0.into_iter().filter_map(|((_, tag), bits)| match tag {
                        AclTag::User(uid) => Some(Caller::entry(uid, bits)),
                        _ => None,
                    });
                return Ok(sorted(users));
            }
            Operation::Get(path) => return Ok(Value::Bytes(files.read(whole(path)).await?)),
            Operation::List(path) => {
                let entries: Vec<_> = files.read_dir(whole(path)).await?.try_collect().await?;
                return Ok(sorted(entries.iter().map(|entry| entry.file_name().display().to_string())));
            }
            Operation::Stat(path) => {
                let found = files.metadata(whole(path)).await?;
                return Ok(Value::Attributes(
                    found.mode,
                    (found.uid, found.gid),
                    found.is_file().then_some((found.size, found.replication)),
                ));
            }
            Operation::Copy(..) => unreachable!("the library has no copy"),
        }
        Ok(Value::Done)
    };
    work.await.map_err(refusal)
}

/// Does an operation with `cairn`. `scratch` is a local file for bytes to write, and `whole` returns the path in the cluster.
pub fn command(
    mut cairn: Command,
    scratch: &str,
    operation: &Operation,
    whole: impl Fn(&Path) -> String,
) -> Outcome {
    let local = |data: &Data| {
        let written = fs::write(scratch, data.bytes())
            .and_then(|()| fs::set_permissions(scratch, Permissions::from_mode(0o644)));
        written.map(|()| scratch).map_err(other)
    };
    match operation {
        Operation::Put(path, data) => cairn.args(["put", "-f", local(data)?, &whole(path)]),
        Operation::Append(path, data) => cairn.args(["append", local(data)?, &whole(path)]),
        Operation::Truncate(path, size) => cairn.args(["truncate", "-s", &size.to_string(), &whole(path)]),
        Operation::Mkdir(path) => cairn.args(["mkdir", &whole(path)]),
        Operation::Rename(from, to) => cairn.args(["mv", &whole(from), &whole(to)]),
        Operation::Copy(from, to) => cairn.args(["cp", &whole(from), &whole(to)]),
        Operation::Unlink(path) => cairn.args(["rm", &whole(path)]),
        Operation::RemoveTree(path) => cairn.args(["rm", "-r", &whole(path)]),
        // Five digits also clear the special bits of a directory.
        Operation::Chmod(path, mode) => cairn.args(["chmod", &format!("{:05o}", mode.0), &whole(path)]),
        Operation::Chgrp(path, group) => cairn.args(["chown", &format!(":{}", group.id()), &whole(path)]),
        Operation::Share(path, user, bits) => {
            // Only root reads the names of the cluster.
            let list = user.shared_list(*bits).replace(user.word(), &user.id().to_string());
            cairn.args(["dfs", "-setfacl", "--set", &list, &whole(path)])
        }
        Operation::Link(from, to) => cairn.args(["ln", &whole(from), &whole(to)]),
        Operation::Symlink(from, to) => cairn.args(["ln", "-s", from.name(), &whole(to)]),
        Operation::Acl(path) => cairn.args(["dfs", "-getfacl", &whole(path)]),
        Operation::Get(path) => cairn.args(["cat", &whole(path)]),
        Operation::List(path) => cairn.args(["ls", "-a", &whole(path)]),
        Operation::Stat(path) => cairn.args(["stat", "--json", &whole(path)]),
    };
    let output = cairn.output().map_err(other)?;
    let (printed, error) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    match operation {
        _ if !output.status.success() => Err(match error.to_lowercase().trim() {
            error if error.contains("permission denied") || error.contains("not permitted") => {
                Refusal::Denied
            }
            error if error.contains("no such file") => Refusal::Missing,
            error if error.contains("quota exceeded") => Refusal::Quota,
            error => other(error),
        }),
        Operation::Get(_) => Ok(Value::Bytes(output.stdout)),
        Operation::List(_) => Ok(sorted(printed.lines())),
        Operation::Acl(_) => {
            let named =
                |text: String, user: &Caller| text.replace(&format!(":{}:", user.id()), &format!(":{user}:"));
            Ok(named_users(Caller::ALL.iter().fold(printed.into(), named).split_whitespace()))
        }
        Operation::Stat(_) => {
            let found = &serde_json::from_str::<serde_json::Value>(&printed).map_err(other)?[0];
            let number = |key: &str| found[key].as_u64().unwrap_or(u64::MAX);
            let mode = u32::from_str_radix(found["mode"].as_str().unwrap_or_default(), 8).map_err(other)?;
            let file = (found["kind"] != "directory").then(|| (number("size"), number("replication") as u32));
            Ok(Value::Attributes(mode, (number("uid") as u32, number("gid") as u32), file))
        }
        _ => Ok(Value::Done),
    }
}
