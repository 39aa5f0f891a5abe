//! Finding the object at a key.

use std::sync::Arc;

use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{Attr, ExpectedInode, FileKind};
use cairn_proto::path::by_inode;

use crate::call::Call;
use crate::caller::{Caller, Scope};
use crate::confinement::link_refused;
use crate::error::{
    MAX_ATTEMPTS, Result, bail, contended, needs_key, no_such_bucket, no_such_key, unless_missing,
};
use crate::gateway::Gateway;
use crate::key_path::{ObjectPath, is_bucket_name, node};
use crate::object_record::{ATTRIBUTE, ObjectRecord};
use crate::shared_prefix;
use crate::wire::{self, unchanged, with_xattr};

/// Permission to read, as the namenodes check it.
pub const READ: u32 = 4;
/// Permission to write.
pub const WRITE: u32 = 2;

/// An object that exists.
#[derive(Debug, Clone)]
pub struct Object {
    /// Attributes of its file, or of the directory for a key with a slash at its end.
    pub attr: Attr,
    /// What S3 keeps about it.
    pub record: ObjectRecord,
}

impl Object {
    /// Returns the size of its content.
    pub fn size(&self) -> u64 {
        if self.attr.kind() == FileKind::File { self.attr.size } else { 0 }
    }
}

impl Gateway {
    /// Rejects a request that expects another owner of a bucket.
    pub async fn check_owner(self: &Arc<Self>, bucket: &str, expected: Option<String>) -> Result<()> {
        let Some(expected) = expected else { return Ok(()) };
        if Call::new(self, Caller::root(), bucket).bucket(0).await?.attr.uid.to_string() != expected {
            bail!(AccessDenied, "The owner of the bucket is not the expected one.");
        }
        Ok(())
    }
}

impl Call {
    /// Returns the object at a place that the caller may read. `None`: there is none.
    pub async fn find_at(&self, path: &ObjectPath) -> Result<Option<Object>> {
        let Some(at) = unless_missing(self.place_in(path.bucket(), path.in_bucket()).await)? else {
            return Ok(None);
        };
        let follow = self.caller.follows_links();
        let found = unless_missing(with_xattr(&self.files, at, follow, READ, ATTRIBUTE).await)?;
        let Some((mut attr, value)) = found else { return Ok(None) };
        match attr.kind() {
            FileKind::File if !path.is_directory => {}
            FileKind::Directory if path.is_directory => attr.size = 0,
            FileKind::Symlink => return Err(link_refused().into()),
            _ => return Ok(None),
        }
        let mut record = ObjectRecord::of(&attr, value.as_deref());
        if self.caller.scope == Scope::PublicAcl && !record.public {
            return Err(needs_key());
        }
        // What was uploaded without a type is not made a page that browsers run.
        if value.is_none() && !path.is_directory {
            let kind = mime_guess::from_path(&path.path).first_raw();
            record.headers.extend(kind.map(|kind| ("content-type".to_owned(), kind.to_owned())));
        }
        Ok(Some(Object { attr, record }))
    }

    /// Returns the object at the key, or the error that there is none.
    pub async fn object(&self) -> Result<Object> {
        if let Ok(path) = self.path()
            && let Some(object) = self.find_at(&path).await?
            && !self.is_deleted(&object).await?
        {
            return Ok(object);
        }
        // The whole bucket may be missing. Of clients without a key, only those that may list it learn which keys it lacks.
        match &self.caller.scope {
            Scope::Published(publication) if !publication.shows(&self.key) => return Err(needs_key()),
            Scope::PublicAcl | Scope::Published(_) => self.bucket(READ).await?,
            Scope::Unlimited | Scope::Limited(_) => {
                Call::new(&self.gateway, Caller::root(), &self.bucket).bucket(0).await?
            }
        };
        Err(no_such_key())
    }

    /// Whether this is a directory whose key was deleted, and that stays for the objects in it.
    pub async fn is_deleted(&self, object: &Object) -> Result<bool> {
        if object.attr.kind() != FileKind::Directory {
            return Ok(false);
        }

        let (root, at) = (&self.gateway.root, by_inode(object.attr.inode));
        let (_, record) = with_xattr(root, at.clone(), false, 0, ATTRIBUTE).await?;
        if record.is_none_or(|record| ObjectRecord::is_directory_key(&record)) {
            return Ok(false);
        }
        Ok(!wire::page(root, at, b"", 1, ATTRIBUTE).await?.is_empty)
    }

    /// Returns the bucket, if the caller may use it as `mask` says.
    pub async fn bucket(&self, mask: u32) -> Result<Object> {
        if !is_bucket_name(&self.bucket) {
            return Err(no_such_bucket());
        }
        let (at, follow) = (node(&self.bucket_path()), self.caller.follows_links());
        let found = unless_missing(with_xattr(&self.files, at, follow, mask, ATTRIBUTE).await)?;
        let (attr, value) =
            found.filter(|(attr, _)| attr.kind() == FileKind::Directory).ok_or_else(no_such_bucket)?;
        let record = ObjectRecord::of(&Attr { size: 0, ..attr }, value.as_deref());
        if self.caller.scope == Scope::PublicAcl && !record.public {
            return Err(needs_key());
        }
        Ok(Object { attr, record })
    }

    /// Changes the record of the object or, without a key, of the bucket. `change` returns further changes of the same step.
    pub async fn update<O: Default>(&self, change: impl Fn(&mut Object) -> Result<Vec<Op>>) -> Result<O> {
        for _ in 0..MAX_ATTEMPTS {
            let mut object = if self.key.is_empty() { self.bucket(0).await? } else { self.object().await? };
            if !self.key.is_empty() && object.attr.kind() == FileKind::Directory {
                shared_prefix::check_own(self, &self.path()?).await?;
            }
            let first = change(&mut object)?;
            if self.amend(object, first).await? {
                return Ok(O::default());
            }
        }
        Err(contended())
    }

    /// Stores the record of an object or a bucket, in one step with `first`. `false`: it was changed since it was found.
    pub async fn amend(&self, object: Object, mut first: Vec<Op>) -> Result<bool> {
        let Object { attr, mut record } = object;
        if attr.kind() == FileKind::File {
            (record.size, record.mtime_ns, record.overwrites) = (attr.size, attr.mtime_ns, attr.overwrites);
        }
        // By its number, because the key may be a symbolic link.
        let at = by_inode(attr.inode);
        first.push(record.store(at.clone()));
        // Each new name changes a directory.
        let version = if attr.kind() == FileKind::File { attr.version } else { 0 };
        let expected = vec![ExpectedInode { version, ..unchanged(at, &attr) }];
        Ok(unless_missing(self.transact(expected, first).await)?.is_some())
    }
}
