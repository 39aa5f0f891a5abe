//! Refusals in HDFS's words.
//!
//! The namenodes check permissions together with the operation. Only if they refuse it, the gateway looks up the inodes on
//! the path, to name the one that refused. HDFS's rules are a little looser than POSIX's: whoever may write a file may set
//! its times, and a directory can be moved without permissions on itself. If they allow an operation that the namenodes
//! refuse, the gateway repeats it as root.

use std::fmt;

use cairn_proto::fs::{Attr, Cred, FileKind, NodeRef};
use cairn_proto::inode_rules::{STICKY, StickyRule};
use cairn_proto::{Error, ErrorCode, ROOT_INODE};

use super::{Hdfs, quota};
use crate::exception::{At, Exception, Result};
use crate::method::Caller;
use crate::paths;

/// Permission to read.
pub const READ: u32 = 4;
/// Permission to write.
pub const WRITE: u32 = 2;
/// Permission to search a directory.
pub const EXECUTE: u32 = 1;
/// All three.
pub const ALL: u32 = 7;

/// HDFS's names for the sets of permissions.
const ACTIONS: [&str; 8] =
    ["NONE", "EXECUTE", "WRITE", "WRITE_EXECUTE", "READ", "READ_EXECUTE", "READ_WRITE", "ALL"];

/// The permissions that HDFS requires for an operation on a path, besides the search of all directories above it.
#[derive(Debug, Clone, Copy)]
pub struct Required {
    /// On the last directory above the path that exists.
    pub ancestor: u32,
    /// On the directory that has the path's last name.
    pub parent: u32,
    /// On the inode itself.
    pub target: u32,
    /// Whether the inode must belong to the user.
    pub owner: bool,
}

impl Required {
    /// To reach a path.
    pub const SEARCH: Required = Required { ancestor: 0, parent: 0, target: 0, owner: false };
    /// To create a name.
    pub const CREATE: Required = Required { ancestor: WRITE, ..Required::SEARCH };
    /// To remove a name.
    pub const REMOVE: Required = Required { parent: WRITE, ..Required::SEARCH };
    /// To change an inode's attributes.
    pub const OWN: Required = Required { owner: true, ..Required::SEARCH };

    /// To use an inode itself.
    pub const fn target(permissions: u32) -> Required {
        Required { target: permissions, ..Required::SEARCH }
    }
}

/// An inode on a path, and what the caller may do with it.
#[derive(Debug, Clone)]
struct PathInode {
    path: String,
    attr: Attr,
    /// `OWNER:GROUP`.
    owners: String,
    permitted: u32,
}

/// The inodes on a path, from the root on, as far as they exist.
#[derive(Debug, Clone)]
pub struct ResolvedPath {
    inodes: Vec<PathInode>,
    /// Number of inodes if all exist.
    length: usize,
    name: String,
}

impl ResolvedPath {
    /// Returns the inode that the path leads to.
    pub fn target(&self) -> Option<&Attr> {
        self.inodes.get(self.length - 1).map(|inode| &inode.attr)
    }

    /// Returns the last name as one in its directory, which does not depend on the names above. `None`: the directory does
    /// not exist, or the path is the root.
    pub fn entry(&self) -> Option<NodeRef> {
        let parent = self.length.checked_sub(2).and_then(|index| self.inodes.get(index))?;
        Some(NodeRef { inode: parent.attr.inode, path: self.name.clone().into() })
    }

    /// Returns an error if HDFS does not allow `caller` the operation.
    fn check(&self, caller: &Caller, required: Required) -> Result<()> {
        let ancestors = &self.inodes[..self.inodes.len().min(self.length - 1)];
        if let Some(file) = ancestors.last().filter(|inode| inode.attr.kind() != FileKind::Directory) {
            let text = format!("{} (is not a directory)", file.path);
            return Err(match required.ancestor {
                0 => Exception::access_control(text),
                _ => Exception::parent_not_directory(text),
            });
        }
        if caller.cred.uid == 0 {
            return Ok(());
        }
        ancestors.iter().try_for_each(|directory| directory.require(caller, EXECUTE))?;
        let (target, parent) =
            (self.inodes.get(self.length - 1), self.inodes.get(self.length.wrapping_sub(2)));
        if let (Some(target), Some(parent)) = (target, parent)
            && required.parent & WRITE != 0
            && (StickyRule { mode: parent.attr.mode, uid: parent.attr.uid })
                .forbids(&caller.cred, target.attr.uid)
        {
            let user = &caller.user;
            let text =
                format!("Permission denied by sticky bit: user={user}, path={target}, parent={parent}");
            return Err(Exception::access_control(text));
        }
        let checks =
            [(ancestors.last(), required.ancestor), (parent, required.parent), (target, required.target)];
        for (inode, wanted) in checks {
            inode.map_or(Ok(()), |inode| inode.require(caller, wanted))?;
        }
        match target {
            Some(target) if required.owner => require_owner(caller, &target.path, &target.attr),
            _ => Ok(()),
        }
    }
}

impl PathInode {
    fn require(&self, caller: &Caller, wanted: u32) -> Result<()> {
        if self.permitted & wanted == wanted {
            return Ok(());
        }
        let (user, access) = (&caller.user, ACTIONS[(wanted & ALL) as usize]);
        Err(Exception::access_control(format!(
            "Permission denied: user={user}, access={access}, inode={self}"
        )))
    }
}

impl fmt::Display for PathInode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, mode) = (if self.attr.kind() == FileKind::Directory { 'd' } else { '-' }, self.attr.mode);
        let mut letters = [6, 3, 0].map(|shift| letters(mode >> shift)).concat();
        if mode & STICKY != 0 {
            letters.replace_range(8.., if mode & EXECUTE != 0 { "t" } else { "T" });
        }
        write!(f, "\"{}\":{}:{kind}{letters}", self.path, self.owners)
    }
}

impl Hdfs<'_> {
    /// Returns the result of an operation on `path`, with [`Hdfs::refusal`] for its error.
    pub async fn explain<T>(self, path: &str, required: Required, result: Result<T, Error>) -> Result<T> {
        match result {
            Ok(value) => Ok(value),
            // Boxed, so that calls which succeed do not carry the state of the lookups.
            Err(error) => Err(Box::pin(self.refusal(path, required, error)).await),
        }
    }

    /// Returns the exception for an operation on `path` that the cluster refused.
    pub async fn refusal(self, path: &str, required: Required, error: Error) -> Exception {
        self.allowed(path, required, &error).await.err().unwrap_or_else(|| Exception::at(path, error))
    }

    /// Returns the inodes on `path` if the cluster refused an operation that HDFS's rules allow, and else the exception.
    pub async fn allowed(self, path: &str, required: Required, error: &Error) -> Result<ResolvedPath> {
        match error.code {
            ErrorCode::PermissionDenied | ErrorCode::NotPermitted | ErrorCode::NotDirectory => {
                self.check(path, required).await
            }
            ErrorCode::QuotaExceeded => Err(quota::exceeded(self.gateway, path, error.clone()).await),
            _ => Err(Exception::at(path, error.clone())),
        }
    }

    /// Looks up all inodes on a path, and returns them if HDFS allows the caller the operation.
    pub async fn check(self, path: &str, required: Required) -> Result<ResolvedPath> {
        paths::node(path)?;
        let names: Vec<&str> = paths::components(path).collect();
        let (mut inodes, mut inode, mut denied) = (Vec::new(), ROOT_INODE, None);
        // Root may act on the result. So each name is looked up as the caller, because a link may lead through a closed
        // directory, and in the inode before it, because the names above may change meanwhile.
        for length in 0..=names.len() {
            let name = names[..length].last().copied().unwrap_or_default();
            let at = NodeRef { inode, path: name.to_owned().into() };
            // A link is removed itself, so its own owner counts in a sticky directory.
            let follow = length < names.len() || required.parent & WRITE == 0;
            let attr = match self.cluster.stat(self.cred, at, follow).await {
                Err(error) if paths::is_missing(error.code) => break,
                Err(error) if error.code == ErrorCode::PermissionDenied => {
                    denied = Some(Exception::at(path, error));
                    break;
                }
                found => found.at(path)?,
            };
            inode = attr.inode;
            let prefix = format!("/{}", names[..length].join("/"));
            inodes.push(self.path_inode(prefix, attr).await);
        }
        let resolved = ResolvedPath { inodes, length: names.len() + 1, name: paths::name(path).to_owned() };
        resolved.check(self.caller, required)?;
        denied.map_or(Ok(resolved), Err)
    }

    /// Returns an error unless the caller may read an inode.
    pub async fn require_read(self, path: &str, attr: Attr) -> Result<()> {
        self.path_inode(path.to_owned(), attr).await.require(self.caller, READ)
    }

    async fn path_inode(self, path: String, attr: Attr) -> PathInode {
        let mut permitted = mode_permissions(self.cred, &attr);
        if attr.acl && self.cred.uid != attr.uid {
            let ask = async |permission| {
                let answer = self.cluster.access(self.cred, paths::by_inode(attr.inode), false, permission);
                answer.await.map_or(0, |_| permission)
            };
            let (read, write, execute) = tokio::join!(ask(READ), ask(WRITE), ask(EXECUTE));
            permitted = read | write | execute;
        }
        let users = &self.gateway.users;
        let owners = format!("{}:{}", users.user_name(attr.uid), users.group_name(attr.gid));
        PathInode { path, attr, owners, permitted }
    }
}

/// Returns an error unless the caller acts as root.
pub fn require_superuser(caller: &Caller) -> Result<()> {
    if caller.cred.uid == 0 {
        return Ok(());
    }
    let text = format!("Access denied for user {}. Superuser privilege is required", caller.user);
    Err(Exception::access_control(text))
}

/// Returns an error unless the inode belongs to the caller, or the caller acts as root.
pub fn require_owner(caller: &Caller, path: &str, attr: &Attr) -> Result<()> {
    if caller.cred.uid == 0 || caller.cred.uid == attr.uid {
        return Ok(());
    }
    let text = format!("Permission denied. user={} is not the owner of inode={path}", caller.user);
    Err(Exception::access_control(text))
}

/// Returns what the mode of an inode without an access control list permits.
pub fn mode_permissions(cred: &Cred, attr: &Attr) -> u32 {
    let shift = match cred {
        Cred { uid: 0, .. } => return ALL,
        Cred { uid, .. } if *uid == attr.uid => 6,
        Cred { gid, groups, .. } if *gid == attr.gid || groups.contains(&attr.gid) => 3,
        _ => 0,
    };
    attr.mode >> shift & ALL
}

/// Returns the lowest three bits of a mode as `ls` prints them.
pub fn letters(permissions: u32) -> &'static str {
    ["---", "--x", "-w-", "-wx", "r--", "r-x", "rw-", "rwx"][(permissions & ALL) as usize]
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use super::*;

    fn caller(uid: u32) -> Caller {
        let cred = Cred { uid, gid: uid, groups: vec![50] };
        Caller {
            user: format!("u{uid}"),
            cred,
            address: IpAddr::V4(Ipv4Addr::LOCALHOST),
            call: 0,
            client: None,
            proof: crate::method::Proof::None,
        }
    }

    /// Inodes with mode and owner, for user 7, of whose path `length` have names.
    fn path(inodes: &[(&str, u32, u32)], length: usize) -> ResolvedPath {
        let inode = |&(path, mode, uid): &(&str, u32, u32)| {
            let kind = if path.ends_with(".txt") { FileKind::File } else { FileKind::Directory };
            let attr = Attr { inode: 9, kind: kind.into(), mode, uid, gid: 50, ..Attr::default() };
            let permitted = mode_permissions(&caller(7).cred, &attr);
            PathInode { path: path.into(), attr, owners: format!("u{uid}:staff"), permitted }
        };
        ResolvedPath { inodes: inodes.iter().map(inode).collect(), length, name: "name".into() }
    }

    fn message(path: &ResolvedPath, required: Required) -> String {
        path.check(&caller(7), required).unwrap_err().message
    }

    #[test]
    fn a_denial_names_the_inode_that_refused() {
        let closed = path(&[("/", 0o755, 0), ("/a", 0o700, 8), ("/a/b", 0o777, 8)], 3);
        assert_eq!(
            message(&closed, Required::REMOVE),
            "Permission denied: user=u7, access=EXECUTE, inode=\"/a\":u8:staff:drwx------"
        );
        let missing = path(&[("/", 0o755, 0), ("/a", 0o755, 8)], 4);
        assert!(
            message(&missing, Required::CREATE).contains("access=WRITE, inode=\"/a\":u8:staff:drwxr-xr-x")
        );
        assert!(missing.check(&caller(0), Required::CREATE).is_ok());
        let own = path(&[("/", 0o755, 0), ("/a.txt", 0o600, 8)], 2);
        assert_eq!(
            message(&own, Required::OWN),
            "Permission denied. user=u7 is not the owner of inode=/a.txt"
        );
    }

    #[test]
    fn a_sticky_directory_keeps_the_entries_of_others() {
        let of = |directory, entry| path(&[("/tmp", 0o1777, directory), ("/tmp/a.txt", 0o644, entry)], 2);
        assert_eq!(
            message(&of(0, 8), Required::REMOVE),
            "Permission denied by sticky bit: user=u7, path=\"/tmp/a.txt\":u8:staff:-rw-r--r--, \
             parent=\"/tmp\":u0:staff:drwxrwxrwt"
        );
        assert!(of(0, 7).check(&caller(7), Required::REMOVE).is_ok());
        assert!(of(7, 8).check(&caller(7), Required::REMOVE).is_ok());
    }

    #[test]
    fn names_below_a_file_are_refused_for_everybody() {
        let below = path(&[("/", 0o755, 0), ("/a.txt", 0o777, 7)], 4);
        let refused = |required| below.check(&caller(0), required).unwrap_err();
        let text = "/a.txt (is not a directory)";
        assert_eq!(refused(Required::CREATE), Exception::parent_not_directory(text));
        assert_eq!(refused(Required::REMOVE), Exception::access_control(text));
        assert!(below.entry().is_none() && below.target().is_none());
    }

    #[test]
    fn one_class_of_the_mode_decides() {
        let attr = Attr { mode: 0o470, uid: 7, gid: 50, ..Attr::default() };
        assert_eq!(mode_permissions(&caller(7).cred, &attr), READ);
        assert_eq!(mode_permissions(&caller(8).cred, &attr), ALL);
        assert_eq!(mode_permissions(&Cred { uid: 9, gid: 9, groups: vec![] }, &attr), 0);
        assert_eq!(mode_permissions(&Cred::root(), &attr), ALL);
    }
}
