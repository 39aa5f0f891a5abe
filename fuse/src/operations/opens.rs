//! Opening and creating files.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Instant;

use cairn_engine::write_back::{Call, Request};
use cairn_engine::{Cluster, File, Handle};
use cairn_proto::fs::{Attr, CreateFile};
use cairn_proto::snapshot::is_inside;
use cairn_proto::{ErrorCode, Result};

use crate::callers::programs::Program;
use crate::device::Node;
use crate::device::reply::{DIRECT_IO, Entry, KEEP_CACHE, Opened, PARALLEL_DIRECT_WRITES};
use crate::device::request::{Caller, NewMode};
use crate::handles::open_files::OpenFiles;
use crate::handles::{FileHandle, PageDrop};
use crate::kernel_cache::dentries::Name;
use crate::kernel_cache::node_refs::child;
use crate::kernel_cache::{Decision, Event, Inode, Keep, KernelCache, KnownAttrs, PageCache, Replies};
use crate::ledger::entries::{FILE, FileEntry};
use crate::ledger::{Ledger, Recorded};
use crate::locks::table::Locks;
use crate::losses::Losses;
use crate::operations::Parts;
use crate::operations::ganesha::GaneshaModes;
use crate::operations::lookup::Lookups;
use crate::operations::rights::Rights;
use crate::options::{Atime, MountOptions};
use crate::quirks::ganesha::errors::may_open_for_stat;
use crate::quirks::tar::is_all_hole;

/// Maximum number of attempts to create a file whose name is taken at each create and free at each lookup.
const MAX_CREATE_ATTEMPTS: usize = 8;

/// The flags given to `open`, decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct OpenFlags {
    readable: bool,
    writable: bool,
    append: bool,
    direct: bool,
    truncate: bool,
    exclusive: bool,
    /// `O_NOATIME`: reads do not update the access time.
    no_atime: bool,
}

impl From<i32> for OpenFlags {
    fn from(flags: i32) -> OpenFlags {
        let writable = flags & libc::O_ACCMODE != libc::O_RDONLY;
        OpenFlags {
            readable: flags & libc::O_ACCMODE != libc::O_WRONLY,
            writable,
            append: writable && flags & libc::O_APPEND != 0,
            direct: flags & libc::O_DIRECT != 0,
            // Also for files opened read-only, as in local file systems; the kernel relies on it.
            truncate: flags & libc::O_TRUNC != 0,
            exclusive: flags & libc::O_EXCL != 0,
            no_atime: flags & libc::O_NOATIME != 0,
        }
    }
}

impl OpenFlags {
    /// Whether the kernel's page cache is bypassed.
    ///
    /// Appends bypass it because the kernel would cache them at the offset that it assumes.
    fn uncached(self) -> bool {
        self.direct || self.append
    }

    fn call(self) -> Call {
        match self {
            OpenFlags { truncate: true, .. } => Call::Reset,
            OpenFlags { readable: false, append: false, .. } => Call::OpenToReset,
            _ => Call::Open,
        }
    }

    fn kernel_flags(self, pages_are_current: bool) -> u32 {
        let mut flags = 0;
        if self.uncached() {
            flags |= DIRECT_IO;
            if !self.append {
                flags |= PARALLEL_DIRECT_WRITES;
            }
        }
        if pages_are_current {
            flags |= KEEP_CACHE;
        }
        // Never without a flush: each close by a process releases its locks on the file.
        flags
    }
}

/// Returns the access that an open with these flags requires.
fn access_of(flags: i32) -> i32 {
    /// The kernel's internal flag of an open for execution.
    const FOR_EXEC: i32 = 0x20;
    let access = match flags & libc::O_ACCMODE {
        libc::O_RDONLY if flags & FOR_EXEC != 0 => libc::X_OK,
        libc::O_RDONLY => libc::R_OK,
        libc::O_WRONLY => libc::W_OK,
        _ => libc::R_OK | libc::W_OK,
    };
    if flags & libc::O_TRUNC != 0 { access | libc::W_OK } else { access }
}

/// Creates a name that did not exist a moment ago. Fails with *stale* if it exists now, and the kernel
/// retries. If another client creates and removes the name all the time, each retry would fail, so the name
/// is looked up again before that.
async fn create_or_find<T, M, L>(create: impl Fn() -> M, lookup: impl Fn() -> L) -> Result<T>
where
    M: Future<Output = Result<T>>,
    L: Future<Output = Result<Attr>>,
{
    for _ in 0..MAX_CREATE_ATTEMPTS {
        match create().await {
            Err(error) if error.code == ErrorCode::Exists => {}
            made => return made,
        }
        match lookup().await {
            Err(error) if error.code == ErrorCode::NotFound => {}
            found => {
                found?;
                break;
            }
        }
    }
    Err(ErrorCode::Stale.because("the name was given to something meanwhile"))
}

/// Whether a quota has no room for stores into the file's holes, so that the kernel must not cache them.
async fn has_refused_holes(file: &File) -> bool {
    file.has_holes_below_quota().await && file.has_refused_holes(false).await
}

/// Opens and creates files.
pub(crate) struct Opens {
    cluster: Cluster,
    options: Arc<MountOptions>,
    ledger: Arc<Ledger>,
    files: Arc<OpenFiles>,
    cache: Arc<KernelCache>,
    attrs: Arc<KnownAttrs>,
    pages: Arc<PageCache>,
    replies: Arc<Replies>,
    losses: Arc<Losses>,
    locks: Arc<Locks>,
    rights: Arc<Rights>,
    lookups: Arc<Lookups>,
    ganesha: Arc<GaneshaModes>,
}

impl Opens {
    pub(super) fn new(
        parts: &Parts,
        rights: &Arc<Rights>,
        lookups: &Arc<Lookups>,
        ganesha: &Arc<GaneshaModes>,
    ) -> Opens {
        Opens {
            cluster: parts.cluster.clone(),
            options: parts.options.clone(),
            ledger: parts.ledger.clone(),
            files: parts.files.clone(),
            cache: parts.cache.clone(),
            attrs: parts.attrs.clone(),
            pages: parts.pages.clone(),
            replies: parts.replies.clone(),
            losses: parts.losses.clone(),
            locks: parts.locks.clone(),
            rights: rights.clone(),
            lookups: lookups.clone(),
            ganesha: ganesha.clone(),
        }
    }

    /// Opens an existing file. The handle sees all data that any client closed or synced before.
    pub(crate) async fn open(
        &self,
        caller: Caller,
        file_node: Node,
        flags: i32,
        unprivileged: bool,
    ) -> Result<Opened> {
        let inode = file_node.inode();
        let wanted = OpenFlags::from(flags);
        if (wanted.writable || wanted.truncate) && is_inside(inode) {
            return Err(ErrorCode::ReadOnly.because("a snapshot"));
        }

        // Open the file, and check the caller.
        let asked = Instant::now();
        let file = self.cluster.open_handle(inode).await?;
        if wanted.writable {
            self.check_writer(caller).await?;
        }
        // After the descriptor exists, which notices later losses itself.
        let ended = match self.losses.check_loss(inode, wanted.call()).await {
            Err(_) if may_open_for_stat(&self.options, flags) => {
                return Ok(self.opened_for_stat(caller, file, flags));
            }
            checked => checked?,
        };
        let attr = file.attr();
        self.lookups.check_path(caller, file_node, Some(&attr)).await?;
        self.rights.require(caller, inode, access_of(flags)).await?;
        if wanted.writable {
            self.cluster.keep_writable(&file).await?;
        }
        file.confirm(asked);

        // A name of this version is current, so the quotas of its directory are those of the file.
        if wanted.truncate
            && attr.nlink == 1
            && !self.cluster.is_own(inode)
            && let Some(name) = self.cache.dentries.of(file_node, |it| it.version == attr.version).pop()
        {
            file.note_rewrite_in(name.parent.inode());
        }

        // Bring the kernel's size up to date.
        match wanted.truncate {
            true => self.truncate_to_zero(caller, &file, unprivileged).await?,
            false => self.refresh_at_open(&file, &attr, wanted).await?,
        }
        let has_refused_holes =
            wanted.readable && wanted.writable && Box::pin(has_refused_holes(&file)).await;

        // Any of these steps may have waited through an outage. A truncation has had this check as a change.
        if wanted.writable && !wanted.truncate {
            self.check_writer(caller).await?;
        }
        self.losses.end_loss(inode, ended);

        // Decide about the pages.
        let epoch = self.cache.get(inode, |it| it.pages.epoch);
        let keep = self.pages_to_keep(&file, &attr, wanted).await;
        let drop = self.record_open(&file, attr.version, if has_refused_holes { Keep::Never } else { keep });

        let mut opened = self.opened(caller, file, flags, drop);
        if self.cache.get(inode, |it| it.pages.epoch) != epoch {
            // A write has gone around the pages, and may not have found this handle.
            opened.flags &= !KEEP_CACHE;
        }
        Ok(opened)
    }

    /// Refuses a blocked user at the open, because a refusal at the close would lose the writes.
    async fn check_writer(&self, caller: Caller) -> Result<()> {
        self.cluster.wait_for_late_changes().await?;
        self.losses.check_unblocked(caller)
    }

    /// Returns a descriptor of a file with lost writes that is good only for `fstat`, for which Ganesha opens a file.
    fn opened_for_stat(&self, caller: Caller, file: Handle, flags: i32) -> Opened {
        // Around the pages, so that each read comes here and fails, also one at the end of the file.
        let opened = self.opened(caller, file, flags | libc::O_DIRECT, None);
        if let Some(handle) = self.files.open.get(opened.handle) {
            // Its file may have no loss of its own, if it is not known which files have one.
            handle.entry.update(|entry| entry.is_revoked = true);
        }
        opened
    }

    /// Returns on which condition an open keeps the kernel's pages.
    async fn pages_to_keep(&self, file: &File, attr: &Attr, wanted: OpenFlags) -> Keep {
        let inode = attr.inode;
        // The mount does not see reads from the kernel's page cache, so a read that updates the access time
        // must not find pages there.
        let sets_atime = !wanted.no_atime && self.attrs.read_updates_atime(attr);

        // To drop the changed pages of a mapping, the kernel would have each one committed by itself.
        let may_be_mapped = self.cache.get(inode, Inode::keeps_pages)
            || (self.cache.get(inode, Inode::may_be_only_mapped) && self.files.has_page_user(inode));
        if (may_be_mapped && !self.pages.must_drop_pages(inode).await)
            || self.retains_pages(file, attr.size, sets_atime)
        {
            if sets_atime && wanted.readable {
                self.attrs.record_read(attr);
            }
            return Keep::Always;
        }

        // Uncommitted writes have no version yet, and may have bypassed the pages.
        let is_settled = file.dirty_bytes() == 0 && file.attr().version == attr.version;
        if is_settled && !sets_atime { Keep::IfSameVersion } else { Keep::Never }
    }

    /// Whether the pages have the file's content, whatever its version is, and are worth keeping.
    fn retains_pages(&self, file: &File, size: u64, sets_atime: bool) -> bool {
        let inode = file.inode();
        if (sets_atime && self.options.atime == Atime::Always) || !self.pages.has_sound_pages(inode) {
            return false;
        }

        // All changes were this mount's, and have passed through them.
        let session = self.cluster.sessions_lost();
        if self.cache.get(inode, |it| it.pages.are_retained(size, session))
            && !self.pages.has_changed_pages(inode)
        {
            return true;
        }

        // Or only names and attributes have changed. The client does not count the overwrites of a delegated file.
        !self.cluster.is_own(inode)
            && self.cluster.content_mark(file).is_some_and(|content| {
                file.dirty_bytes() == 0 && self.cache.get(inode, |it| it.pages.are_of(content, sets_atime))
            })
    }

    /// Returns `None` if the kernel may keep its pages.
    fn record_open(&self, file: &File, version: u64, keep: Keep) -> Option<PageDrop> {
        let content = self.cluster.content_mark(file);
        match self.cache.decide(file.inode(), Event::Opened { version, content, keep }) {
            Decision::DropAtOpen(drop) => Some(drop),
            _ => None,
        }
    }

    /// An open returns no attributes to the kernel, which would go on with its old size.
    async fn refresh_at_open(&self, open: &File, attr: &Attr, wanted: OpenFlags) -> Result<()> {
        let Attr { inode, version, .. } = *attr;
        let was_sent = self.cache.get(inode, |it| it.attributes.latest == Some(version));
        self.cache.tell(inode, Event::Opening(attr));

        let needs_refresh = if self.cache.get(inode, Inode::keeps_pages) {
            self.pages.must_drop_pages(inode).await
        } else {
            let content = self.cluster.content_mark(open);
            let has_changed_pages = self.pages.has_changed_pages(inode);
            self.cache.get(inode, |it| it.needs_refresh_at_open(attr, content, has_changed_pages))
        };
        if needs_refresh {
            return self.pages.refresh_pages(open).await;
        }

        // Otherwise it is enough that the kernel asks for attributes.
        let is_current = if self.cluster.is_own(inode) {
            was_sent
        } else {
            self.cache.get(inode, |it| it.attributes.are_of(version))
        };
        if !is_current || (wanted.writable && is_all_hole(attr)) {
            self.pages.await_short_reads(inode).await;
            self.cache.tell(inode, Event::AttrOutdated(Some(version)));
        }
        Ok(())
    }

    /// Creates a file and opens it, in one step.
    ///
    /// The kernel sends this when it has just found the name absent, and checks nothing afterwards. So
    /// if the kernel checks permissions, a file that another client has created under the name meanwhile
    /// is not opened here: *stale* makes the kernel look the name up again and open the result as if it
    /// had existed before, following links with the caller's own rights. The kernel retries only once,
    /// so a name that is free again is retried here. If the namenode checks permissions, an existing
    /// file is opened, if the caller may open it.
    pub(crate) async fn create(
        &self,
        caller: Caller,
        name: Name<'_>,
        mode: NewMode,
        flags: i32,
        unprivileged: bool,
    ) -> Result<(Entry, Opened)> {
        self.lookups.check_path(caller, name.0, None).await?;
        let mode = self.ganesha.mode_of_new(caller, name.0.inode(), mode).await?;
        let wanted = OpenFlags::from(flags);
        let asked = Instant::now();
        let at = child(name)?;
        let request = CreateFile {
            at: Some(at.clone()),
            mode: mode.bits & 0o7777,
            uid: caller.uid,
            gid: caller.gid,
            exclusive: wanted.exclusive || self.options.default_permissions,
            replication: 0,
            umask: mode.umask,
            ..CreateFile::default()
        };
        let cred = caller.cred(&self.options);
        let create = || self.cluster.create_handle(&cred, request.clone());
        let created = match wanted.exclusive {
            true => create().await,
            false => create_or_find(create, || self.cluster.stat(&cred, at.clone(), false)).await,
        };
        if created.as_ref().is_err_and(|error| error.code == ErrorCode::Stale) {
            self.cache.dentries.contest_name(name);
        }
        let (file, existed) = created?;
        let inode = file.inode();
        file.confirm(asked);
        if existed {
            let ended = self.losses.check_loss(inode, wanted.call()).await?;
            self.rights.require(caller, inode, access_of(flags)).await?;
            if wanted.truncate {
                self.truncate_to_zero(caller, &file, unprivileged).await?;
            }
            self.losses.end_loss(inode, ended);
        } else if self.options.ganesha {
            self.ganesha.exclusive_creates.created(inode, name.0.inode(), mode.bits);
        }
        let attr = file.attr();
        let drop = self.record_open(&file, attr.version, Keep::IfSameVersion);
        if let Some(drop) = drop.filter(|_| !existed) {
            // A new file has no pages.
            self.cache.tell(inode, Event::DropConfirmed(drop));
        }
        Ok((self.replies.created_entry(caller, name, &attr), self.opened(caller, file, flags, drop)))
    }

    fn opened(&self, caller: Caller, file: Handle, flags: i32, drop: Option<PageDrop>) -> Opened {
        let wanted = OpenFlags::from(flags);
        let inode = file.inode();
        // With `idmap`, only a create names the user, so no lock would be of the same one.
        let opener =
            Program::of(if self.options.idmap { Caller { uid: u32::MAX, ..caller } } else { caller });
        let entry = FileEntry {
            inode,
            flags,
            request: Request::current().unwrap_or(0),
            kernel_size: self.cache.get(inode, |it| it.size.least),
            process: opener.process(),
            user: opener.user(),
            regrowth_size: wanted.truncate.then(|| file.hold_regrowth()).flatten(),
            ..FileEntry::default()
        };
        // The opener's program is recorded with the handle, so its first write needs no system call to find it.
        let last_writer = (!self.options.idmap).then_some((caller.pid, caller.uid));
        let handle = self.files.open.insert(|number| FileHandle {
            page_drop: drop.into(),
            last_writer: last_writer.into(),
            ..self.file_handle(number, file, entry)
        });
        Opened { handle, flags: wanted.kernel_flags(drop.is_none()) }
    }

    /// Returns the handle with this number of a file that this process has opened.
    pub(crate) fn file_handle(&self, number: u64, file: Handle, entry: FileEntry) -> FileHandle {
        let wanted = OpenFlags::from(entry.flags);
        file.read_ahead_eagerly();
        let opener =
            entry.process.map(Program::Process).or(entry.user.map(Program::User)).unwrap_or(Program::Unknown);
        self.files.programs.lock().open(entry.inode, number, opener);
        if entry.has_lost_exclusive_lock {
            self.locks.fence.add(number, opener);
        }
        let handle = FileHandle {
            opened_at: file.attr().version,
            number,
            opener,
            last_writer: None.into(),
            uses_pages: AtomicBool::new(!wanted.uncached()),
            page_drop: None.into(),
            file,
            readable: wanted.readable,
            writable: wanted.writable,
            failed_end: None.into(),
            locked_in: None.into(),
            entry: Recorded::new(&self.ledger, [FILE, number, 0], entry),
            was_closed: AtomicBool::new(false),
            no_atime: wanted.no_atime,
            uncached: wanted.uncached(),
        };
        // Under the lock, so that an expiry either precedes this or finds the file.
        let mappable_in = || handle.can_change_pages().then(|| self.cluster.sessions_lost());
        self.cache.decide_with(entry.inode, || Event::HandleAdded { mappable_in: mappable_in() });
        handle
    }

    /// Truncates the file to zero bytes, after all earlier writes of this mount. Fails if there is no space to write as
    /// much again: the program is about to do that, and the old content would be lost. A large file may always be
    /// truncated, because that frees space.
    async fn truncate_to_zero(&self, caller: Caller, open: &File, unprivileged: bool) -> Result<()> {
        open.prepare_rewrite().await?;
        self.pages.before_truncation(open, 0);
        open.truncate(0).await?;
        self.cache.tell(open.inode(), Event::Emptied);
        if unprivileged {
            self.rights.strip_privileges(caller, open).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::ready;

    use super::*;

    #[test]
    fn reading_keeps_current_pages() {
        let wanted = OpenFlags::from(libc::O_RDONLY | libc::O_APPEND);
        assert!(!wanted.writable && !wanted.append && !wanted.truncate);
        assert_eq!(wanted.kernel_flags(true), KEEP_CACHE);
        assert_eq!(OpenFlags::from(libc::O_RDWR).kernel_flags(false), 0);
    }

    #[test]
    fn appends_go_around_the_page_cache_one_at_a_time() {
        let flags = OpenFlags::from(libc::O_WRONLY | libc::O_APPEND).kernel_flags(false);
        assert_eq!(flags, DIRECT_IO);
        let flags = OpenFlags::from(libc::O_RDWR | libc::O_DIRECT).kernel_flags(false);
        assert_eq!(flags, DIRECT_IO | PARALLEL_DIRECT_WRITES);
    }

    #[test]
    fn an_open_needs_the_rights_it_gives() {
        assert_eq!(access_of(libc::O_RDONLY), libc::R_OK);
        assert_eq!(access_of(libc::O_WRONLY | libc::O_TRUNC), libc::W_OK);
        assert_eq!(access_of(libc::O_RDONLY | libc::O_TRUNC), libc::R_OK | libc::W_OK);
        assert_eq!(access_of(libc::O_RDWR), libc::R_OK | libc::W_OK);
        assert_eq!(access_of(libc::O_RDONLY | 0x20), libc::X_OK);
    }

    #[test]
    fn a_file_opened_for_reading_can_be_truncated() {
        let wanted = OpenFlags::from(libc::O_RDONLY | libc::O_TRUNC);
        assert!(wanted.truncate && !wanted.writable);
    }

    /// Runs [`create_or_find`] with a name that is taken and exists as the given answers say, in turn. Also
    /// returns the number of creates.
    async fn tried(taken: &[bool], there: &[bool]) -> (Result<()>, usize) {
        let (creates, lookups) = (Cell::new(0), Cell::new(0));
        let next = |count: &Cell<usize>| count.replace(count.get() + 1);
        let create = || {
            let exists = taken[next(&creates) % taken.len()];
            ready(if exists { Err(ErrorCode::Exists.into()) } else { Ok(()) })
        };
        let lookup = || {
            let found = there[next(&lookups) % there.len()];
            ready(if found { Ok(Attr::default()) } else { Err(ErrorCode::NotFound.into()) })
        };
        let made = create_or_find(create, lookup).await;
        (made, creates.get())
    }

    #[tokio::test]
    async fn a_create_is_retried_while_its_name_is_free_again() {
        assert_eq!(tried(&[false], &[true]).await, (Ok(()), 1));
        assert_eq!(tried(&[true, true, false], &[false]).await, (Ok(()), 3));
        let (found, creates) = tried(&[true], &[false, true]).await;
        assert_eq!(
            (found.unwrap_err().code, creates),
            (ErrorCode::Stale, 2),
            "the kernel opens what is there"
        );
        let (never, creates) = tried(&[true], &[false]).await;
        assert_eq!(
            (never.unwrap_err().code, creates),
            (ErrorCode::Stale, MAX_CREATE_ATTEMPTS),
            "not for ever"
        );
    }
}
