//! Registers open files at the namenode, so that an unlink by any client does not delete them.
//!
//! The leader remembers a file that is opened by a query. A file in a delegated directory, or of a session with too
//! many open files, is recorded in the log instead: the namenode counts a session's opens of it,
//! and an open waits while a close of the same file is in flight, which would otherwise delete the file under the
//! new handle. Most files are opened again soon, so a file stays registered for a while after its last close, and
//! closes are sent in batches. Only a file without names that may count towards a quota is closed at once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::fs::{CloseInodes, Cred, Layout, OpenInode, StatFs, mutation, outcome, query};
use cairn_proto::{ErrorCode, Result};
use parking_lot::{Mutex as StdMutex, MutexGuard};
use tokio::sync::{Mutex, Notify, OwnedMutexGuard};
use tokio::time::Instant;

use super::client::Client;
use super::file::File;
use crate::data_path::read::WINDOW;

/// Time for which a file stays registered after its last close. Until then, an unlinked file keeps its space.
pub(crate) const CLOSE_DELAY: Duration = Duration::from_secs(2);
/// Maximum number of opens closed in one message.
const CLOSE_BATCH: usize = 1024;

struct OpenFile {
    holders: usize,
    /// Set while it has handles.
    file: Option<File>,
    first_held: Instant,
    idle_since: Instant,
    /// Locked while the namenode is called.
    registered: Arc<Mutex<Registration>>,
}

/// What the namenode knows of a file that is open here.
#[derive(Default)]
struct Registration {
    /// The leader remembers the file.
    by_query: bool,
    /// Maximum number of opens that the namenode may count in its log.
    opens: u32,
    /// Number of lost sessions when the opens were counted: opens of a lost session do not count any more.
    sessions_lost: u64,
    /// A close was sent and not answered, so the namenode may count no opens.
    in_doubt: bool,
    /// One of the opens was for writing. The user may have lacked that permission at the others.
    is_writable: bool,
}

impl Registration {
    /// Whether the namenode certainly keeps the file, if `lost` sessions have been lost by now.
    fn is_registered(&self, lost: u64) -> bool {
        self.sessions_lost == lost && (self.by_query || (self.opens > 0 && !self.in_doubt))
    }

    /// Whether the namenode may count an open in its log.
    fn may_be_counted(&self, lost: u64) -> bool {
        self.opens > 0 && self.sessions_lost == lost
    }

    /// Records one more open, counted by a mutation that began when so many sessions had been lost.
    fn add(&mut self, sessions_lost: u64) {
        self.enter(sessions_lost);
        self.opens += 1;
        self.is_writable &= !std::mem::take(&mut self.in_doubt);
    }

    /// Drops the opens of sessions that are lost.
    fn enter(&mut self, sessions_lost: u64) {
        if self.sessions_lost != sessions_lost {
            *self = Registration { sessions_lost, by_query: self.by_query, ..Registration::default() };
        }
    }
}

/// The files that have handles, or are still registered as open.
#[derive(Default)]
pub(crate) struct Registrations {
    open_files: StdMutex<BTreeMap<u64, OpenFile>>,
    /// Notified when a close must not wait for [`CLOSE_DELAY`].
    pub(crate) close_due: Arc<Notify>,
}

impl Registrations {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, OpenFile>> {
        self.open_files.lock()
    }

    /// Keeps an inode in the table, for one more holder.
    pub(crate) fn hold(self: &Arc<Self>, inode: u64) -> Hold {
        let mut open_files = self.lock();
        let now = Instant::now();
        let new = || OpenFile {
            holders: 0,
            file: None,
            first_held: now,
            idle_since: now,
            registered: Arc::default(),
        };
        let file = open_files.entry(inode).or_insert_with(new);
        file.holders += 1;
        Hold { table: Arc::clone(self), inode, registered: Arc::clone(&file.registered) }
    }

    /// Returns a file that has a handle.
    pub(crate) fn find(&self, inode: u64) -> Option<File> {
        self.lock().get(&inode)?.file.clone()
    }

    /// Returns up to so many files that have a handle, from the highest number down.
    pub(crate) fn newest(&self, most: usize) -> Vec<u64> {
        self.lock()
            .iter()
            .rev()
            .filter(|(_, file)| file.holders > 0)
            .map(|(&inode, _)| inode)
            .take(most)
            .collect()
    }

    /// Registers all open files under the next session after one was lost, so that they are not deleted.
    pub(crate) async fn register_again(&self, client: &Client) {
        let open: Vec<(u64, Arc<Mutex<Registration>>)> = {
            let open_files = self.lock();
            let held = open_files.iter().filter(|(_, file)| file.holders > 0);
            held.map(|(&inode, file)| (inode, file.registered.clone())).collect()
        };
        let (mut kept, mut gone) = (0, 0);
        for (inode, registration) in open {
            loop {
                let mut registered = registration.lock().await;
                let is_new = registered.opens == 0 && !registered.by_query;
                if is_new || registered.is_registered(client.channel.sessions_lost()) {
                    break;
                }
                match register(client, inode, &mut registered).await {
                    Ok(_) => kept += 1,
                    Err(error) if matches!(error.code, ErrorCode::Stale | ErrorCode::PermissionDenied) => {
                        if std::mem::take(&mut *registered).by_query {
                            // If this fails, the next message to the leader reports it.
                            let _ = client.close_by_query(&[inode]).await;
                        }
                        gone += 1;
                    }
                    // The cluster does not respond, or this session was lost as well.
                    Err(error) => {
                        tracing::debug!(inode, %error, "cannot register an open file again");
                        // An open of this file need not wait for the delay.
                        drop(registered);
                        tokio::time::sleep(CLOSE_DELAY).await;
                    }
                }
            }
        }
        if kept + gone > 0 {
            tracing::warn!(kept, gone, "open files registered again after the session expired");
        }
    }

    /// Closes files at the namenode that have had no handles here for `linger`.
    pub(crate) async fn close_idle(&self, client: &Client, linger: Duration) {
        let close = |inodes| client.close_in_log(inodes);
        let by_query = self.close_idle_by(close, || client.channel.sessions_lost(), linger).await;
        if let Err(error) = client.close_by_query(&by_query).await {
            tracing::debug!(%error, "cannot report closed files; the next message to the leader does");
        }
    }

    /// Returns the files that were not recorded in the log.
    async fn close_idle_by<F: Future<Output = Result<()>>>(
        &self,
        close: impl Fn(Vec<u64>) -> F,
        sessions_lost: impl Fn() -> u64,
        linger: Duration,
    ) -> Vec<u64> {
        let mut by_query = Vec::new();
        loop {
            let mut idle = self.idle(linger);
            if idle.is_empty() {
                return by_query;
            }
            let lost = sessions_lost();
            let counted = idle.iter().filter(|(_, registered)| registered.may_be_counted(lost));
            let opens: Vec<u64> = counted
                .flat_map(|(inode, registered)| std::iter::repeat_n(*inode, registered.opens as usize))
                .collect();
            for batch in opens.chunks(CLOSE_BATCH) {
                let Err(error) = close(batch.to_vec()).await else { continue };
                tracing::warn!(%error, "closing files at the namenode failed; retrying");
                if !error.code.is_final() {
                    // The close may have been applied or not, and repeating it is harmless. So all files are
                    // closed again later: one that stayed open would keep its space until the session ends.
                    for (_, registered) in &mut idle {
                        registered.in_doubt = true;
                    }
                    return by_query;
                }
            }
            let mut open_files = self.lock();
            for (inode, mut registered) in idle {
                by_query.extend(std::mem::take(&mut *registered).by_query.then_some(inode));
                if open_files.get(&inode).is_some_and(|file| file.holders == 0) {
                    open_files.remove(&inode);
                }
            }
        }
    }

    /// Returns some of the files that have had no handles for `linger`, with their registrations locked.
    fn idle(&self, linger: Duration) -> Vec<(u64, OwnedMutexGuard<Registration>)> {
        let open_files = self.lock();
        let idle =
            open_files.iter().filter(|(_, file)| file.holders == 0 && file.idle_since.elapsed() >= linger);
        idle.filter_map(|(&inode, file)| Some((inode, file.registered.clone().try_lock_owned().ok()?)))
            .take(CLOSE_BATCH)
            .collect()
    }

    /// Whether a file without handles is still registered.
    pub(crate) fn has_idle(&self) -> bool {
        self.lock().values().any(|file| file.holders == 0)
    }

    /// Whether no file is registered.
    pub(crate) fn is_empty(&self) -> bool {
        self.lock().is_empty()
    }
}

/// One holder of an inode. Dropping it releases the inode.
pub(crate) struct Hold {
    table: Arc<Registrations>,
    inode: u64,
    registered: Arc<Mutex<Registration>>,
}

impl Hold {
    /// Registers the inode as open. Returns its attributes if the namenode had to be called, perhaps with the layout of
    /// its beginning.
    pub(crate) async fn register(&self, client: &Client) -> Result<Option<Layout>> {
        let mut registered = self.registered.lock().await;
        if registered.is_registered(client.channel.sessions_lost()) {
            return Ok(None);
        }
        register(client, self.inode, &mut registered).await
    }

    /// Has an open for writing recorded in the log, unless one is.
    pub(crate) async fn record(&self, client: &Client) -> Result<()> {
        let mut registered = self.registered.lock().await;
        if !registered.is_writable
            || !registered.may_be_counted(client.channel.sessions_lost())
            || registered.in_doubt
        {
            record(client, self.inode, &mut registered).await?;
            registered.is_writable = true;
        }
        Ok(())
    }

    /// Counts the open by a create that began when so many sessions had been lost.
    pub(crate) async fn adopt(&self, sessions_lost: u64) {
        self.registered.lock().await.add(sessions_lost);
    }

    /// Has the file found by its number until the last holder is gone.
    pub(crate) fn publish(&self, file: &File) {
        if self.table.find(self.inode).is_none() {
            let file = file.reopened();
            self.table.lock().entry(self.inode).and_modify(|open| open.file = Some(file));
        }
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        let mut open_files = self.table.lock();
        let Some(open) = open_files.get_mut(&self.inode) else { return };
        (open.holders, open.idle_since) = (open.holders - 1, Instant::now());
        let Some(closed) = open.file.take_if(|_| open.holders == 0) else { return };
        let open_for = open.first_held.elapsed();
        drop(open_files);

        if closed.may_hold_quota_without_name(open_for) {
            self.table.close_due.notify_one();
        }
    }
}

impl Client {
    /// Opens a file that other clients can see, without a log entry. `None`: the open has to be recorded in the log.
    pub(crate) async fn open_by_query(&self, inode: u64) -> Result<Option<Layout>> {
        if self.namespace.delegations.has(inode) {
            return Ok(None);
        }
        self.channel.open_file(inode, WINDOW).await
    }

    pub(crate) async fn close_by_query(&self, inodes: &[u64]) -> Result<()> {
        if inodes.is_empty() {
            return Ok(());
        }
        inodes.iter().for_each(|&inode| self.channel.close_file(inode));
        // Any call reports them to the leader.
        self.namespace.query(&Cred::root(), query::Op::StatFs(StatFs::default())).await.map(drop)
    }

    pub(crate) async fn close_in_log(&self, inodes: Vec<u64>) -> Result<()> {
        self.namespace.mutate(&Cred::root(), mutation::Op::Close(CloseInodes { inodes })).await.map(drop)
    }

    /// Reports removals and closes now, so that removed files free their space. Returns whether there were any.
    pub(crate) async fn release_files(&self) -> bool {
        let delegations = &self.namespace.delegations;
        let is_due = self.registrations.has_idle() || delegations.has_pending();
        self.registrations.close_idle(self, Duration::ZERO).await;
        // After an error, the operations stay in the queue.
        delegations.wait_for_changes().await.is_ok() && is_due
    }
}

async fn register(client: &Client, inode: u64, registered: &mut Registration) -> Result<Option<Layout>> {
    let sessions_lost = client.channel.sessions_lost();
    if let Some(layout) = client.open_by_query(inode).await? {
        registered.enter(sessions_lost);
        if std::mem::replace(&mut registered.by_query, true) {
            // Registered anew after a session was lost: once is enough. If this fails, the next message to the
            // leader reports it.
            let _ = client.close_by_query(&[inode]).await;
        }
        return Ok(Some(layout));
    }
    record(client, inode, registered).await
}

async fn record(client: &Client, inode: u64, registered: &mut Registration) -> Result<Option<Layout>> {
    let sessions_lost = client.channel.sessions_lost();
    let outcome = client.namespace.mutate(&Cred::root(), mutation::Op::Open(OpenInode { inode })).await?;
    registered.add(sessions_lost);
    Ok(match outcome {
        outcome::Result::Attr(attr) => Some(Layout { attr: Some(attr), ..Layout::default() }),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::future::{Ready, ready};

    use super::*;

    async fn is_registered(open_files: &Registrations, inode: u64) -> bool {
        let registered = open_files.lock()[&inode].registered.clone();
        registered.lock().await.is_registered(0)
    }

    #[tokio::test]
    async fn a_close_without_an_answer_is_sent_again() {
        let open_files = Arc::new(Registrations::default());
        open_files.hold(5).adopt(0).await;
        let silent = |_: Vec<u64>| ready(Err(ErrorCode::Timeout.into()));
        open_files.close_idle_by(silent, || 0, Duration::ZERO).await;
        assert!(!is_registered(&open_files, 5).await, "the next open registers it again");
        open_files.hold(5).adopt(0).await;
        assert!(is_registered(&open_files, 5).await);
        let closed = RefCell::new(Vec::new());
        let close = |inodes: Vec<u64>| {
            closed.borrow_mut().extend(inodes);
            ready(Ok(()))
        };
        open_files.close_idle_by(close, || 0, Duration::ZERO).await;
        assert_eq!(closed.into_inner(), [5, 5], "both, should it count both");
        assert!(open_files.is_empty());
    }

    #[tokio::test]
    async fn the_files_of_an_expired_session_are_not_closed() {
        let open_files = Arc::new(Registrations::default());
        open_files.hold(5).adopt(0).await;
        let expired = |_: Vec<u64>| ready(Err(ErrorCode::SessionExpired.into()));
        open_files.close_idle_by(expired, || 0, Duration::ZERO).await;
        assert!(open_files.is_empty());
        open_files.hold(6).adopt(0).await;
        let never = |_: Vec<u64>| -> Ready<Result<()>> { panic!("nothing is open any more") };
        open_files.close_idle_by(never, || 1, Duration::ZERO).await;
        assert!(open_files.is_empty());
    }
}
