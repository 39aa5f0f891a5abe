//! Lookups, and the check that an open has not come by a name that is lost ([`crate::kernel_cache::dentries`]).

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_engine::Cluster;
use cairn_host::mountinfo::mounts;
use cairn_proto::fs::{Attr, FileKind};
use cairn_proto::snapshot::is_snapshot_dir;
use cairn_proto::{ErrorCode, Result};

use crate::callers::credentials::ROOT;
use crate::callers::programs::Program;
use crate::device::reply::Entry;
use crate::device::request::Caller;
use crate::device::{Device, Node};
use crate::handles::export_handles::Searches;
use crate::handles::open_files::OpenFiles;
use crate::kernel_cache::dentries::{Dentry, MAX_DEPTH, Name};
use crate::kernel_cache::last_paths::LastPaths;
use crate::kernel_cache::node_refs::child;
use crate::kernel_cache::{Event, Inode, KernelCache, KnownAttrs, PageCache, Replies};
use crate::operations::Parts;
use crate::options::MountOptions;
use crate::quirks::samba::snapshot_times::{directory_with_times, without_time};

/// Time within which a request is noted that the kernel has sent about as early as a lookup.
const REQUEST_DELAY: Duration = Duration::from_millis(10);

/// The answer to a lookup of a name that exists.
pub(crate) enum Found {
    Entry(Entry),
    /// The kernel has to begin the call again, with fresh lookups.
    Restart,
}

/// Executes lookups, by name and by file handle.
pub(crate) struct Lookups {
    pub(super) searches: Searches,

    pub(super) cluster: Cluster,
    options: Arc<MountOptions>,
    pub(super) device: Arc<Device>,
    files: Arc<OpenFiles>,
    pub(super) cache: Arc<KernelCache>,
    last_paths: Arc<LastPaths>,
    pub(super) attrs: Arc<KnownAttrs>,
    pages: Arc<PageCache>,
    pub(super) replies: Arc<Replies>,
}

impl Lookups {
    pub(super) fn new(parts: &Parts) -> Lookups {
        Lookups {
            searches: Searches::default(),
            cluster: parts.cluster.clone(),
            options: parts.options.clone(),
            device: parts.device.clone(),
            files: parts.files.clone(),
            cache: parts.cache.clone(),
            last_paths: parts.last_paths.clone(),
            attrs: parts.attrs.clone(),
            pages: parts.pages.clone(),
            replies: parts.replies.clone(),
        }
    }

    /// Looks up a name.
    pub(crate) async fn lookup(&self, caller: Caller, name: Name<'_>) -> Result<Found> {
        if let Some(entry) = self.by_handle(caller, name).await? {
            return Ok(Found::Entry(entry));
        }
        let _pending = self.cache.dentries.begin_lookup();
        loop {
            let asked = Instant::now();
            let attr =
                self.cluster.stat(&caller.cred(&self.options), child(self.stored_name(name))?, false).await?;
            if attr.kind() == FileKind::File && self.cache.dentries.is_contested(name) {
                // The kernel does not retry again if this file is gone as well before it is opened.
                match self.cluster.open_handle(attr.inode).await {
                    // The file stays registered for a while.
                    Ok(handle) => drop(handle),
                    Err(error) if error.code == ErrorCode::Stale => continue,
                    Err(error) => return Err(error),
                }
            }
            if self.cache.get(attr.inode, |it| it.may_have_other_acl(&attr)) {
                self.pages.await_short_reads(attr.inode).await;
                self.cache.tell(attr.inode, Event::AttrOutdated(Some(attr.version)));
            }
            if attr.kind() == FileKind::Directory {
                return Ok(self.found_directory(caller, name, attr, asked).await);
            }
            self.cache.directories.displace(name, None);
            let node = self.node_for(caller, name, &attr).await?;
            return Ok(Found::Entry(self.replies.entry(
                name,
                node,
                &self.attrs.merge_attrs(attr, asked),
                caller.pid,
            )));
        }
    }

    /// Answers the lookup of a directory, which another client may have renamed or [moved](crate::kernel_cache::directories).
    async fn found_directory(&self, caller: Caller, name: Name<'_>, attr: Attr, asked: Instant) -> Found {
        let directories = &self.cache.directories;
        let mut node = self.cache.get(attr.inode, Inode::current_node);
        if directories.is_substitute(node) || (caller.pid == 0 && directories.is_refused(node, 0)) {
            // The kernel may have returned the substitute, or another thread may be about to use the node.
            Box::pin(tokio::time::sleep(REQUEST_DELAY)).await;
            node = self.cache.get(attr.inode, Inode::current_node);
        }

        if directories.displace(name, Some(node)) {
            return Found::Entry(self.replies.entry_without_name(node, &self.attrs.merge_attrs(attr, asked)));
        }
        if let Some(old) = self.cache.dentries.old_name_beside(node, name, caller.pid)
            && Box::pin(self.give_up_name(caller, &old)).await
        {
            return Found::Restart;
        }

        let attr = self.attrs.merge_attrs(attr, asked);
        let uncached = |entry| Entry { entry_ttl: Duration::ZERO, attr_ttl: Duration::ZERO, ..entry };
        if directories.is_refused(node, caller.pid) && !self.has_mounts_at(name) {
            let entry = self.replies.entry(name, self.cache.new_alias(attr.inode), &attr, caller.pid);
            directories.substitute(entry.node, node);
            return Found::Entry(uncached(entry));
        }
        let entry = self.replies.entry(name, node, &attr, caller.pid);
        Found::Entry(if directories.offer(node, caller.pid) { uncached(entry) } else { entry })
    }

    /// Returns whether the call is to be restarted, because it may be a rename of a directory's `old` name to its new one. The
    /// kernel would find one node under both, and return success.
    async fn give_up_name(&self, caller: Caller, old: &Dentry) -> bool {
        let dentries = &self.cache.dentries;
        if self.cache.entry_ttl.is_exact() {
            // This lookup has the parent locked, so no rename gets the old name from the cache meanwhile.
            tokio::time::sleep_until(dentries.lapse_of(old)).await;
        } else if old.is_cached && !dentries.reject(old.node, (old.parent, &old.name), caller.pid) {
            return false;
        }

        dentries.restart(old.parent, caller.pid);
        true
    }

    /// Whether something is mounted at or below a name. A call that ends there sends no request about the directory, and the
    /// kernel would answer a substitute by unmounting it.
    fn has_mounts_at(&self, (parent, name): Name<'_>) -> bool {
        let path =
            self.last_paths.of(parent.inode(), &self.options.mount_point).join(OsStr::from_bytes(name));
        mounts().iter().any(|mount| mount.mount_point.starts_with(&path))
    }

    /// Returns the node for an inode that was found under a name. It is a new alias if the inode has just lost a name
    /// that the caller may have got.
    async fn node_for(&self, caller: Caller, (parent, name): Name<'_>, attr: &Attr) -> Result<Node> {
        // For a file server, another node would be another file handle.
        if self.files.is_open_with_loss(attr.inode) && !Program::of(caller).is_file_server(&self.options) {
            // The older size must not reach the node of the open descriptors: `sendfile` would end there without asking.
            return Ok(self.cache.new_alias(attr.inode));
        }
        let node = self.cache.get(attr.inode, Inode::current_node);
        if !matches!(attr.kind(), FileKind::File | FileKind::Symlink) {
            // The kernel knows the users of a pipe or a socket by the node.
            return Ok(node);
        }
        let may_be_renamed = |old: &Dentry| {
            old.version != attr.version
                && (old.parent.inode() != parent.inode() || old.name != name)
                && old.may_serve(caller.pid)
        };
        for old in self.cache.dentries.of(node, may_be_renamed) {
            if attr.nlink <= 1 || self.is_lost(&old).await? {
                return Ok(self.cache.new_alias(attr.inode));
            }
        }
        Ok(node)
    }

    async fn is_lost(&self, dentry: &Dentry) -> Result<bool> {
        // No lease covers the name `.snapshot`, but it never leads to another inode, and ends only with all names below it.
        if is_snapshot_dir(dentry.node.inode()) {
            return Ok(false);
        }

        let name = self.stored_name((dentry.parent, &dentry.name[..]));
        match self.cluster.stat(&ROOT, child(name)?, false).await {
            Ok(found) => Ok(found.inode != dentry.node.inode()),
            Err(error) if matches!(error.code, ErrorCode::NotFound | ErrorCode::Stale) => Ok(true),
            // A user's certificate may not allow to look; the name counts as before.
            Err(error) if error.code.is_final() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Fails with *stale* if the caller may have reached the node by a cached name that is lost. `attr` are its current
    /// attributes, if they are at hand.
    pub(super) async fn check_path(&self, caller: Caller, node: Node, attr: Option<&Attr>) -> Result<()> {
        // A name of any age may lead to a file that has none any more, unless a lookup has just found it.
        let mut is_stale = attr.is_some_and(|attr| attr.nlink == 0)
            && self.cache.dentries.of(node, |dentry| !dentry.is_cached).is_empty()
            && self.cache.dentries.reject(node, (node, b""), caller.pid);
        let (mut at, mut version) = (node, attr.map(|attr| attr.version));
        // Without leases, each name would take a query.
        let depth = if self.cluster.uses_leases() { MAX_DEPTH } else { usize::from(attr.is_some()) };
        for _ in 0..depth {
            let mut names = self.cache.dentries.of(at, |_| true);
            if self.cache.entry_ttl.is_exact() && names.iter().any(|dentry| Some(dentry.version) == version) {
                // The loans of older names had lapsed before this version was shown.
                names.retain(|dentry| Some(dentry.version) == version);
            }
            for dentry in names.iter().filter(|dentry| dentry.is_cached && Some(dentry.version) != version) {
                let name = (dentry.parent, &dentry.name[..]);
                if self.is_lost(dentry).await?
                    && !self.cache.dentries.has_restarted_since(dentry, node, caller.pid)
                    && self.cache.dentries.reject(at, name, caller.pid)
                {
                    is_stale = true;
                }
            }
            match names.first() {
                Some(dentry) if dentry.parent.0 != self.device.root() => {
                    (at, version) = (dentry.parent, None)
                }
                _ => break,
            }
        }
        if is_stale {
            Err(ErrorCode::Stale.because(format!("a name of inode {}", node.inode())))
        } else {
            Ok(())
        }
    }

    /// Returns the name that the cluster has for one of the kernel.
    fn stored_name<'a>(&self, (parent, name): Name<'a>) -> Name<'a> {
        match directory_with_times(&self.options, parent.inode()) {
            Some(_) => (parent, without_time(name)),
            None => (parent, name),
        }
    }
}
