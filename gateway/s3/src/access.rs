//! The rights that the cluster has on record for keys and their directories.

use std::collections::BTreeSet;

use cairn_engine::filesystem::Access;
use cairn_proto::acl::{self, Acl};
use cairn_proto::fs::{Attr, Cred, FileKind, NodeRef};
use cairn_proto::inode_rules::SETGID;
use cairn_proto::path::by_inode;
use cairn_proto::{ErrorCode, Result, snapshot};

use crate::call::Call;
use crate::error::{self, bail, no_such_bucket, unless_missing};
use crate::gateway::Gateway;
use crate::key_path::{ObjectPath, node, of_parent};
use crate::rights::Rights;
use crate::shared_prefix;
use crate::wire::{may, with_xattr};

/// The nearest directory above a key that exists.
pub struct NearestDirectory<'a> {
    /// Its path.
    pub path: &'a str,
    /// Its attributes.
    pub attr: Attr,
}

impl Gateway {
    /// Returns the attributes of an inode with one of its lists, both of one moment.
    pub async fn with_list(
        &self,
        at: NodeRef,
        follow: bool,
        list: &'static [u8],
    ) -> Result<(Attr, Option<Acl>)> {
        let (attr, value) = with_xattr(&self.root, at, follow, 0, list).await?;
        Ok((attr, Acl::decode(&value.unwrap_or_default())?))
    }

    /// Returns the attributes of an inode and the rights on it.
    pub async fn rights_at(&self, at: NodeRef, follow: bool) -> Result<(Attr, Rights)> {
        let (attr, list) = self.with_list(at, follow, acl::ACCESS).await?;
        Ok((attr, Rights::of(&attr, list)))
    }

    /// Returns the path of a file's directory, which is not that of its key if symbolic links lead there.
    async fn real_directory(&self, file: &Attr) -> Result<Option<String>> {
        if file.kind() != FileKind::File || snapshot::is_inside(file.inode) {
            return Ok(None);
        }
        let usage = self.cluster.usage(&Cred::root(), NodeRef { inode: file.inode, path: "..".into() }).await;
        let tree = unless_missing(usage)?.and_then(|usage| usage.tree);
        Ok(tree.map(|tree| String::from_utf8_lossy(&tree.path).trim_matches('/').to_owned()))
    }
}

impl Call {
    /// Returns what a new object replaces, which may be a symbolic link, and the rights to keep if that leads to a file. The
    /// owner stays if the writer may write the file, as on a mount. A user who may only remove it must not be able to put
    /// content under another user's name.
    pub async fn replaced(&self, to: &ObjectPath) -> Result<Option<(Attr, Option<Rights>)>> {
        let at_key = |follow| self.gateway.rights_at(to.node(), follow);
        let Some((attr, own)) = unless_missing(at_key(false).await)? else { return Ok(None) };
        let found = if attr.kind() == FileKind::Symlink {
            unless_missing(at_key(true).await)?
        } else {
            Some((attr, own))
        };
        let mut rights = found.filter(|(file, _)| file.kind() == FileKind::File).map(|(_, rights)| rights);
        if let Some(rights) = rights.as_mut().filter(|rights| !self.acts_for(rights.uid))
            && (attr.kind() != FileKind::File
                || unless_missing(may(&self.files, by_inode(attr.inode), Access::WRITE).await)? != Some(true))
        {
            rights.uid = self.caller.cred.uid;
        }
        Ok(Some((attr, rights)))
    }

    /// Returns who may read the source of a copy; `None`: everybody who reaches the copy. A file with mode 644 is private
    /// in a closed directory, so the directories count, too, unless the copy lies in them as well.
    pub async fn readers(
        &self,
        from: &ObjectPath,
        source: &Attr,
        to: &ObjectPath,
    ) -> error::Result<Option<Rights>> {
        // A client that moves an object deletes the source next, and with it such a copy.
        if from.path != to.path
            && let Some(target) = unless_missing(self.files.symlink_metadata(&to.path).await)?
            && target.inode == source.inode
        {
            bail!(InvalidRequest, "A link makes the source and the target of this copy the same file.");
        }
        let mut rights = match source.acl {
            true => self.gateway.rights_at(by_inode(source.inode), false).await?.1,
            false => Rights::of(source, None),
        };
        let real = self.gateway.real_directory(source).await?.map(|directory| format!("{directory}/"));
        let mut directories: BTreeSet<&str> =
            above(&from.path).chain(real.iter().flat_map(|path| above(path))).collect();
        for shared in above(&to.path) {
            directories.remove(shared);
        }
        for directory in directories {
            match unless_missing(self.gateway.rights_at(node(directory), true).await)? {
                Some((_, directory)) => rights = rights.behind(&directory),
                // It was just moved, or its name is no text: nobody is known to get through.
                None => rights = rights.for_owner_only(),
            }
        }
        Ok(Some(rights).filter(|rights| !rights.is_public()))
    }

    /// Rejects a user who may not create a key, before any of its content is stored. The step that gives the content its key
    /// checks again.
    pub async fn check_writable<'a>(&self, to: &'a ObjectPath) -> error::Result<NearestDirectory<'a>> {
        self.check_confined(to).await?;
        shared_prefix::check(self, to).await?;
        // The nearest directory that exists decides: the user creates the others.
        for directory in to.parents().chain([to.bucket()]) {
            let (found, refusal) = match self.files.access(directory, Access::WRITE | Access::EXECUTE).await {
                Err(error) if error.code == ErrorCode::PermissionDenied => {
                    (self.files.metadata(directory).await, Some(error))
                }
                found => (found, None),
            };
            let Some(found) = unless_missing(found)? else { continue };
            return match refusal {
                _ if !found.is_dir() && directory == to.bucket() => Err(no_such_bucket()),
                _ if !found.is_dir() => Err(of_parent(ErrorCode::NotDirectory.into())),
                _ if snapshot::is_inside(Attr::from(&found).inode) => {
                    Err(ErrorCode::ReadOnly.because(directory).into())
                }
                Some(error) => Err(error.into()),
                None => Ok(NearestDirectory { path: directory, attr: Attr::from(&found) }),
            };
        }
        Err(no_such_bucket())
    }

    /// As [`Call::check_writable`], and fails if the user or the group of a new object is over its quota. A large object
    /// gets the group of its directory by a clone, which the namenodes do not refuse.
    pub async fn check_new_content(&self, to: &ObjectPath) -> error::Result<()> {
        let (directory, cred) = (self.check_writable(to).await?.attr, &self.caller.cred);
        let gid = if directory.mode & SETGID != 0 { directory.gid } else { cred.gid };
        Ok(self.gateway.cluster.check_new_file(cred.uid, gid).await?)
    }
}

/// Returns the paths of the directories above a name, but for the root.
fn above(path: &str) -> impl Iterator<Item = &str> {
    path.match_indices('/').map(|(at, _)| &path[..at]).filter(|path| !path.is_empty())
}
