//! Locks: granted by the cluster, waited for here, released when their files are closed.

use std::sync::Arc;
use std::time::Duration;

use cairn_engine::{Cluster, Locked};
use cairn_proto::fs::{LockConflict, LockKind, LockMode, LockRange, SetLock};
use cairn_proto::snapshot::is_inside;
use cairn_proto::{Error, ErrorCode, Result, lock};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use self::fence::Origin;
use self::waits::{MAX_QUERY_DELAY, interrupt_at, is_in_doubt, sleep_or_signal, until_free, with_deadline};
use crate::callers::Requests;
use crate::callers::interrupts::{INTERRUPT_TIMEOUT, Signal};
use crate::callers::programs::Program;
use crate::handles::FileHandle;
use crate::handles::open_files::OpenFiles;
use crate::kernel_cache::last_paths::LastPaths;
use crate::kernel_cache::{Event, KernelCache, KnownAttrs, PageCache};
use crate::locks::table::{LockOwner, Locks, ReleaseState, Waiter};
use crate::losses::Losses;
use crate::options::MountOptions;

mod coherence;
pub(crate) mod fence;
mod revoked;
pub(crate) mod table;
mod waits;
mod wal_index;

/// Time for which a new request lets those go first that wait already.
const FAIRNESS_DELAY: Duration = Duration::from_millis(300);
/// Time for which a non-blocking request waits if the lock's holder may just have closed the file.
const RELEASE_WAIT: Duration = Duration::from_millis(100);
/// Delay between two attempts to release the locks of a closed file.
const RELEASE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// One request for a lock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LockRequest {
    pub owner: LockOwner,
    pub range: LockRange,
    /// The handle through which the request came.
    pub handle: u64,
    pub program: Program,
}

/// What a non-blocking request knows about conflicting owners.
#[derive(Default)]
struct ConflictHistory {
    /// Time until which closes may turn out to have been the last ones.
    close_deadline: Option<Instant>,
    /// The latest conflicting owner that held no locks any more.
    released: Option<u64>,
}

impl LockRequest {
    fn with_mode(self, mode: LockMode) -> LockRequest {
        LockRequest { range: LockRange { mode: mode.into(), ..self.range }, ..self }
    }

    fn to_proto(self) -> SetLock {
        let LockOwner { inode, kind, id: owner } = self.owner;
        SetLock { inode, kind: kind.into(), owner, range: Some(self.range), ..SetLock::default() }
    }
}

fn whole_file(mode: LockMode) -> LockRange {
    LockRange { start: 0, end: lock::END_OF_FILE, mode: mode.into(), pid: 0 }
}

/// Takes and releases the locks in [`Locks`], and keeps the files coherent that they cover.
pub(crate) struct Locking {
    pub cluster: Cluster,
    pub options: Arc<MountOptions>,
    /// See [`MountEntry::device_number`](crate::ledger::entries::MountEntry::device_number).
    pub device_number: String,
    pub requests: Arc<Requests>,
    pub files: Arc<OpenFiles>,
    pub cache: Arc<KernelCache>,
    pub last_paths: Arc<LastPaths>,
    pub attrs: Arc<KnownAttrs>,
    pub pages: Arc<PageCache>,
    pub losses: Arc<Losses>,
    pub locks: Arc<Locks>,
}

impl Locking {
    /// Has the client report lost locks, and ask before it sends a change.
    pub(crate) fn observe_cluster(self: &Arc<Locking>) {
        let weak = Arc::downgrade(self);
        self.cluster.on_session_lost(move |session| {
            if let Some(locking) = weak.upgrade() {
                let changed = locking.session_lost(session);
                locking.pages.discard_expired_pages();
                cairn_host::spawn(async move {
                    for inode in changed {
                        locking.pages.refresh_changed_pages(inode).await;
                    }
                });
            }
        });

        let weak = Arc::downgrade(self);
        self.cluster.on_revoked(move |locks| weak.upgrade().iter().for_each(|it| it.locks_revoked(locks)));

        // A request may wait through an outage after its own check.
        let weak = Arc::downgrade(self);
        self.cluster.fence_changes(move |request| {
            weak.upgrade().map_or(Ok(()), |locking| locking.check_fence_of_request(request))
        });
    }

    /// Returns a conflicting lock. Its process is named only if it is on this mount: others
    /// mean nothing here.
    pub(crate) async fn getlk(&self, request: LockRequest) -> Result<Option<LockRange>> {
        if is_inside(request.owner.inode) {
            return Ok(None);
        }
        let mut history = ConflictHistory::default();
        let conflict = loop {
            let Some(conflict) = self.cluster.lock_conflict(request.to_proto()).await? else {
                return Ok(None);
            };
            if !self.is_closing(&request, &conflict, &mut history, &Signal::default()).await? {
                break conflict;
            }
        };
        let ours = Some(conflict.session) == self.cluster.session_id();
        Ok(conflict.range.map(|range| if ours { range } else { LockRange { pid: 0, ..range } }))
    }

    /// Takes, changes or releases a lock. Returns false if another lock conflicts and `wait` is not set.
    pub(crate) async fn setlk(
        self: &Arc<Locking>,
        request: LockRequest,
        thread: u32,
        wait: bool,
        signal: &Signal,
    ) -> Result<bool> {
        let handle = self
            .files
            .open
            .get(request.handle)
            .ok_or_else(|| ErrorCode::Invalid.because("a closed handle"))?;
        if handle.has_lost_locks() {
            return Err(lost());
        }
        if request.range.mode() != LockMode::Unlocked {
            handle.check_usable()?;
        }
        if is_inside(request.owner.inode) {
            // Files in a snapshot never change and need no lock, but the lock must not keep a
            // program from reading.
            return Ok(true);
        }
        if request.range.mode() == LockMode::Unlocked && self.locks.session_of(request.owner).is_none() {
            return Ok(true);
        }
        self.locks.add_programs(request.owner, [request.program]);
        self.list_inherited_files(request.program).await;
        let deadline = self.requests.timeout.max_duration().map(|within| Instant::now() + within);
        // The next holder of the lock must see the data written under it.
        let flush = with_deadline(deadline, self.flush_locked(&handle, request, thread));
        let (lack_of_room, flushed) = match request.range.mode() {
            LockMode::Exclusive => (None, Ok(())),
            LockMode::Shared => (self.requests.interrupts.unless_aborted(flush).await?, Ok(())),
            LockMode::Unlocked => match flush.await {
                // The lock stays while a later commit could put bytes over those of the next holder. Lost bytes cannot.
                Err(error) if is_in_doubt(&error) || self.has_covered_writes(request.owner) => {
                    // After the deadline, the kernel may still have changed pages.
                    if is_in_doubt(&error) && deadline.is_none_or(|deadline| Instant::now() < deadline) {
                        self.locks.defer(request.owner, request.range);
                    }
                    return Err(error);
                }
                flushed => {
                    (flushed.clone().unwrap_or_default(), flushed.and(self.check_refusals(request.owner)))
                }
            },
        };
        if let Some(error) = lack_of_room {
            // Programs do not repeat an unlock that has failed, so the lock would outlast the lack of room.
            let _guard = self.locks.owner_mutex(request.owner).lock().await;
            return if self.locks.defer(request.owner, request.range) {
                flushed.map(|()| true)
            } else {
                Err(error)
            };
        }
        let had_some = self.locks.overlaps(request.owner, &request.range);
        let mut in_doubt = false;
        let work = async {
            match wait {
                true => self.lock_blocking(request, signal, &mut in_doubt).await,
                false if self.joins_wal_index(&request) => {
                    Box::pin(self.join_wal_index(request, signal, &mut in_doubt)).await
                }
                false => self.try_lock(request, signal, &mut in_doubt).await,
            }
        };
        let done = interrupt_at(deadline, work, signal).await;
        if done.is_err() && in_doubt {
            self.undo(request, had_some);
        }
        flushed?;
        done
    }

    async fn try_lock(
        self: &Arc<Locking>,
        request: LockRequest,
        signal: &Signal,
        in_doubt: &mut bool,
    ) -> Result<bool> {
        let mut history = ConflictHistory::default();
        loop {
            let conflict = match self.attempt(request, signal, in_doubt).await {
                // The owner's locks in that session are lost and marked as lost; a new lock can be taken.
                Err(error) if error.code == ErrorCode::SessionExpired => {
                    self.attempt(request, signal, in_doubt).await?
                }
                result => result?,
            };
            let Some(conflict) = conflict else { return Ok(true) };
            if !self.is_closing(&request, &conflict, &mut history, signal).await? {
                return Ok(false);
            }
        }
    }

    /// Whether the conflicting lock was that of an owner on this mount that had closed the file,
    /// and is released.
    ///
    /// The kernel reports a last close asynchronously, but before any program that knows that `close` has
    /// returned can request a lock. So the release is under way in another thread of this mount.
    async fn is_closing(
        &self,
        request: &LockRequest,
        conflict: &LockConflict,
        history: &mut ConflictHistory,
        signal: &Signal,
    ) -> Result<bool> {
        if Some(conflict.session) != self.cluster.session_id() {
            return Ok(false);
        }
        let holder = LockOwner { id: conflict.owner, ..request.owner };
        let waiter = self.locks.enqueue(request.owner, request.range);
        let until = *history.close_deadline.get_or_insert_with(|| Instant::now() + RELEASE_WAIT);
        let mut seen = false;
        loop {
            match self.locks.release_state(holder, |handle| self.files.open.get(handle).is_some()) {
                // The lock may have been released since the reply, but not repeatedly.
                ReleaseState::Released => {
                    return Ok(seen || history.released.replace(holder.id) != Some(holder.id));
                }
                ReleaseState::Releasing => {}
                ReleaseState::MayRelease if Instant::now() < until => {}
                ReleaseState::MayRelease | ReleaseState::Held => return Ok(false),
            }
            seen = true;
            tokio::select! {
                biased;
                () = signal.raised() => return Err(ErrorCode::Interrupted.into()),
                () = waiter.woken() => {}
                () = sleep(MAX_QUERY_DELAY / 10) => {}
            }
        }
    }

    async fn lock_blocking(
        self: &Arc<Locking>,
        request: LockRequest,
        signal: &Signal,
        in_doubt: &mut bool,
    ) -> Result<bool> {
        let waiter = self.locks.enqueue(request.owner, request.range);
        self.yield_to_waiters(&waiter, signal).await?;
        loop {
            waiter.begin_query();
            match self.attempt(request, signal, in_doubt).await {
                Ok(None) => return Ok(true),
                Ok(Some(conflict)) => self.wait_until_free(&waiter, request, conflict, signal).await?,
                Err(error) if error.code == ErrorCode::Interrupted => return Err(error),
                Err(error) if is_in_doubt(&error) || error.code == ErrorCode::SessionExpired => {
                    if self.files.open.get(request.handle).is_none_or(|handle| handle.has_lost_locks()) {
                        return Err(lost());
                    }
                    sleep_or_signal(MAX_QUERY_DELAY, signal).await?;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Lets requests go first that wait already. Otherwise, a program that releases a lock and takes it again
    /// at once would always be faster than a waiting one. The delay is short, because the other request may
    /// wait for a lock that this owner holds elsewhere.
    async fn yield_to_waiters(&self, waiter: &Waiter<'_>, signal: &Signal) -> Result<()> {
        if self.locks.session_of(waiter.owner()).is_some() {
            // The other requests may well wait for this owner's locks.
            return Ok(());
        }
        let until = Instant::now() + FAIRNESS_DELAY;
        while !waiter.is_first() && Instant::now() < until {
            tokio::select! {
                biased;
                () = signal.raised() => return Err(ErrorCode::Interrupted.into()),
                () = waiter.woken() => {}
                () = tokio::time::sleep_until(until) => {}
            }
        }
        Ok(())
    }

    /// Waits until the cluster reports no conflicting lock.
    async fn wait_until_free(
        &self,
        waiter: &Waiter<'_>,
        request: LockRequest,
        conflict: LockConflict,
        signal: &Signal,
    ) -> Result<()> {
        let query = || self.cluster.lock_conflict(request.to_proto());
        until_free(waiter, conflict, || self.cluster.session_id(), query, signal).await
    }

    /// Sends the request once, and returns the conflict if there is one. A signal ends the wait after a grace
    /// period; the request then continues in the background.
    async fn attempt(
        self: &Arc<Locking>,
        request: LockRequest,
        signal: &Signal,
        in_doubt: &mut bool,
    ) -> Result<Option<LockConflict>> {
        let mut reply = self.spawn_request(request);
        let interrupted = async {
            signal.raised().await;
            sleep(INTERRUPT_TIMEOUT).await;
        };
        let answer = tokio::select! {
            answer = &mut reply => answer,
            () = interrupted => {
                *in_doubt = true;
                return Err(ErrorCode::Interrupted.into());
            }
        };
        match answer {
            Ok(Ok(Locked::Done { .. })) => Ok(None),
            Ok(Ok(Locked::Refused(conflict))) => {
                // An earlier attempt was not granted either, or this one would be.
                *in_doubt = false;
                Ok(Some(conflict))
            }
            Ok(Err(error)) => {
                *in_doubt |= is_in_doubt(&error);
                Err(error)
            }
            Err(error) => {
                *in_doubt = true;
                Err(ErrorCode::Io.because(format!("a lock: {error}")))
            }
        }
    }

    /// Sends the request in its own task, so that its result is recorded even if the caller stops waiting.
    fn spawn_request(self: &Arc<Locking>, request: LockRequest) -> JoinHandle<Result<Locked>> {
        let locking = self.clone();
        cairn_host::spawn(async move {
            let _guard = locking.locks.owner_mutex(request.owner).lock().await;
            if locking.locks.is_marked_for_release(request.owner) {
                // Left behind by an earlier owner with the same number.
                locking.release_all(request.owner).await?;
            }
            let asked = std::time::Instant::now();
            let only_in = match request.range.mode() {
                LockMode::Unlocked => locking.locks.session_of(request.owner),
                _ => None,
            };
            locking.locks.record_request(
                request.owner,
                locking.cluster.session_id().map(|session| (session, request.handle)),
            );
            let answer = locking.send_request(request, only_in).await;
            let mut refreshed = Ok(());
            match &answer {
                Ok(Locked::Done { session, attr }) => {
                    if request.range.mode() != LockMode::Unlocked {
                        if let Some(handle) = locking.files.open.get(request.handle) {
                            locking.locks.add_programs(request.owner, [request.program, handle.opener]);
                            *handle.locked_in.lock() = Some(*session);
                            handle.file.learn_since(attr, asked);
                            locking.cache.confirm_open(&handle);
                        }
                        let inode = request.owner.inode;
                        if !locking.cache.get(inode, |it| it.attributes.are_of(attr.version)) {
                            locking.pages.await_short_reads(inode).await;
                            locking.cache.tell(inode, Event::AttrOutdated(Some(attr.version)));
                        }
                        locking.pages.refresh_changed_pages(inode).await;
                        refreshed = locking.refresh_covered(request.owner).await;
                    }
                    if locking.cluster.session_id() != Some(*session) {
                        // The session expired after the reply, before the lock was recorded as held.
                        for inode in locking.session_lost(*session) {
                            locking.pages.refresh_changed_pages(inode).await;
                        }
                        return Err(lost());
                    }
                    // The request has waited through an outage in which the handle has lost another lock.
                    let has_lost_locks =
                        locking.files.open.get(request.handle).is_some_and(|it| it.has_lost_locks());
                    if has_lost_locks && request.range.mode() != LockMode::Unlocked {
                        refreshed = Err(lost());
                    }
                }
                Ok(Locked::Refused(_)) => locking.locks.rejected(request.owner, &request.range),
                // Programs do not repeat an unlock, and the session may outlast the outage.
                Err(error) if request.range.mode() == LockMode::Unlocked && is_in_doubt(error) => {
                    locking.locks.defer(request.owner, request.range);
                }
                Err(_) => {}
            }
            locking.locks.record_request(request.owner, None);
            refreshed.and(answer)
        })
    }

    /// Sends a request, and records it if it is granted.
    async fn send_request(&self, request: LockRequest, only_in: Option<u64>) -> Result<Locked> {
        loop {
            let before = *self.locks.revocations.lock();
            let answer = self.cluster.set_lock(request.to_proto(), only_in).await?;
            let Locked::Done { session, .. } = answer else { return Ok(answer) };

            // A reply from before an outage may grant a lock that has been revoked since.
            let revocations = self.locks.revocations.lock();
            if *revocations == before {
                self.locks.update(request.owner, request.handle, session, request.range);
                return Ok(answer);
            }
        }
    }

    /// Undoes a request whose result is unknown to the caller, which assumes that its previous
    /// locks are held.
    fn undo(self: &Arc<Locking>, request: LockRequest, had_some: bool) {
        let locking = self.clone();
        cairn_host::spawn(async move {
            if request.range.mode() == LockMode::Unlocked {
                return;
            }
            if had_some
                && request.owner.kind == LockKind::Fcntl
                && request.range.mode() == LockMode::Exclusive
            {
                // The owner has at least its previous locks. Its unlock or close releases the rest.
                return;
            }
            if had_some {
                // An exclusive lock may be a shared one now, so the data it protected cannot be relied on.
                locking.fail_handles(request.owner, "the reply to a lock request has no result");
                return;
            }
            let unlock = request.with_mode(LockMode::Unlocked);
            // After the request itself, if that is still in flight, and until the result is certain.
            while let Ok(Err(error)) = locking.spawn_request(unlock).await {
                if !is_in_doubt(&error) {
                    return;
                }
                sleep(RELEASE_RETRY_DELAY).await;
            }
        });
    }

    /// Releases all `fcntl` locks of a process on a file, after the process has closed a descriptor of it.
    pub(crate) async fn unlock_process(self: &Arc<Locking>, inode: u64, owner: u64) {
        self.unlock_all(LockOwner { inode, kind: LockKind::Fcntl, id: owner }).await;
    }

    /// Releases the locks that belong to a handle, because its last descriptor is closed.
    pub(crate) async fn unlock_closed(self: &Arc<Locking>, handle: &FileHandle, number: u64) {
        self.lower_fence(number).await;
        if handle.locked_in.lock().is_none() {
            return;
        }
        for owner in self.locks.handle_closed(handle.file.inode(), number) {
            self.unlock_all(owner).await;
        }
    }

    /// Releases all locks of an owner, in the background if the cluster does not answer.
    pub(crate) async fn unlock_all(self: &Arc<Locking>, owner: LockOwner) {
        if !self.locks.mark_for_release(owner) {
            return;
        }
        let locking = self.clone();
        let released = cairn_host::spawn(async move {
            loop {
                {
                    let _guard = locking.locks.owner_mutex(owner).lock().await;
                    if !locking.locks.is_marked_for_release(owner) || locking.release_all(owner).await.is_ok()
                    {
                        return;
                    }
                }
                sleep(RELEASE_RETRY_DELAY).await;
            }
        });
        // A close should not wait for a cluster that does not respond.
        let _ = timeout(INTERRUPT_TIMEOUT, released).await;
    }

    async fn release_all(self: &Arc<Locking>, owner: LockOwner) -> Result<()> {
        let Some(session) = self.locks.session_of(owner) else { return Ok(()) };
        self.flush_closed(owner).await.inspect_err(|_| self.locks.note_stalled(owner))?;
        let range = whole_file(LockMode::Unlocked);
        let unlock = LockRequest { owner, range, handle: 0, program: Program::Unknown }.to_proto();
        match self.cluster.set_lock(unlock, Some(session)).await {
            Err(error) if is_in_doubt(&error) => return Err(error),
            Err(error) => tracing::debug!(inode = owner.inode, %error, "lock already released"),
            Ok(_) => {}
        }
        self.locks.update(owner, 0, session, range);
        Ok(())
    }

    /// Fails if the handle's locks are lost; waits while it is unknown whether they are.
    pub(crate) async fn check_locks(&self, handle: &FileHandle) -> Result<()> {
        let session = *handle.locked_in.lock();
        if let Some(session) = session
            && !handle.has_lost_locks()
        {
            match self.cluster.confirm_session(session).await {
                Err(error) if error.code != ErrorCode::SessionExpired => return Err(error),
                // Handles with lost locks are marked by now.
                _ => {}
            }
        }
        if handle.has_lost_locks() { Err(lost()) } else { Ok(()) }
    }

    /// To be called after a write: discards the write if the locks were lost meanwhile.
    pub(crate) fn check_locks_after_write(&self, handle: &FileHandle, origin: Origin) -> Result<()> {
        let checked = if handle.has_lost_locks() { Err(lost()) } else { self.check_fence_now(origin) };
        checked.inspect_err(|error| handle.file.abandon(error.clone()))
    }

    /// Handles an expired session, whose locks other clients may hold by now. Data that was written under
    /// them and is not committed must never be, and the handles that held them must return an error. Does not
    /// wait. Returns the files of which the kernel may have invalid pages.
    pub(crate) fn session_lost(&self, session: u64) -> Vec<u64> {
        let mut files = 0;
        self.raise_fence(session);
        let gone = self.locks.remove_session(session);
        for (_, handles) in &gone {
            files += self.mark_lost(handles);
        }
        if !gone.is_empty() {
            tracing::error!(
                session,
                locks = gone.len(),
                files,
                "session expired: the namenodes did not hear from this mount for longer than its lease, and other clients \
                 may hold its locks; open files that held them fail until they are closed"
            );
        }
        gone.into_iter().map(|(owner, _)| owner.inode).collect()
    }

    fn fail_handles(&self, owner: LockOwner, why: &str) {
        let files = self.mark_lost(&self.locks.handles_of(owner));
        tracing::error!(
            inode = owner.inode,
            files,
            "lock lost: {why}; open files that held it return EIO until they are closed"
        );
    }

    fn mark_lost(&self, handles: &[u64]) -> usize {
        let open: Vec<_> = handles.iter().filter_map(|&number| self.files.open.get(number)).collect();
        for handle in &open {
            // In this order, so that a write in between discards itself.
            handle.entry.update(|entry| entry.has_lost_locks = true);
            handle.file.abandon(lost());
            self.cache.tell(handle.file.inode(), Event::PagesInvalid);
        }
        open.len()
    }
}

fn lost() -> Error {
    ErrorCode::Io.because("its locks are lost; close the file and begin again")
}
