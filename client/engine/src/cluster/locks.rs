//! Locks on files, which end with the session, or are revoked while it is silent.

use cairn_proto::{Error, Result, fs};
use futures::future::BoxFuture;

use crate::Cluster;
use crate::delegation::BufferedFile;
use crate::types::messages::{extract, malformed, no_effect};

/// Result of a lock request.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Locked {
    /// The request was granted. A lock is released when this session ends.
    Done {
        /// The session the lock belongs to.
        session: u64,
        /// The file's attributes at that time.
        attr: fs::Attr,
    },
    /// Another lock conflicts with the request.
    Refused(fs::LockConflict),
}

/// Whether the uncommitted writes of a file were made under a lock that is revoked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Coverage {
    /// They are committed.
    NotCovered,
    /// They are committed only if no other client can have seen the file since.
    Unknown,
    /// They are dropped.
    Covered,
}

impl Cluster {
    /// Acquires, changes or releases a lock, without waiting for its holder.
    ///
    /// With `only_in`, only under that session: a lock that another session never held need not be released.
    /// After an error, the request may have been granted all the same; repeating it is harmless.
    pub fn set_lock(&self, ask: fs::SetLock, only_in: Option<u64>) -> BoxFuture<'_, Result<Locked>> {
        Box::pin(async move {
            let channel = &self.client().channel;
            let session = match only_in {
                None => channel.session().await?,
                Some(id) => channel.session_by_id(id)?,
            };
            self.client().namespace.delegations.wait_for_inode(ask.inode).await?;
            match channel.mutate_in(&session, &fs::Cred::root(), fs::mutation::Op::SetLock(ask)).await? {
                fs::outcome::Result::Lock(fs::LockConflict { range: None, attr: Some(attr), .. }) => {
                    Ok(Locked::Done { session: session.id(), attr })
                }
                fs::outcome::Result::Lock(conflict) if conflict.range.is_some() => {
                    Ok(Locked::Refused(conflict))
                }
                _ => malformed("a lock"),
            }
        })
    }

    /// Returns the lock that would conflict with such a lock of this client, if there is one.
    pub async fn lock_conflict(&self, ask: fs::SetLock) -> Result<Option<fs::LockConflict>> {
        let fs::SetLock { inode, kind, owner, range, .. } = ask;
        let ask = fs::GetLock { inode, kind, session: self.session_id().unwrap_or(0), owner, range };
        let answer = self.query(&fs::Cred::root(), fs::query::Op::GetLock(ask)).await?;
        let conflict = extract!(answer, fs::answer::Result::Lock, "a query about a lock")?;
        Ok(conflict.range.is_some().then_some(conflict))
    }

    /// Returns the session's id, while there is one.
    pub fn session_id(&self) -> Option<u64> {
        self.client().channel.live_session().map(|session| session.id())
    }

    /// Returns the number of this client's sessions that have expired.
    pub fn sessions_lost(&self) -> u64 {
        self.client().channel.sessions_lost()
    }

    /// Has `callback` called with the present session, and with each later one before its first use. The callback must
    /// neither block nor call this client. Only the first call of this function counts.
    pub fn on_session_opened(&self, callback: impl Fn(u64) + Send + Sync + 'static) {
        self.client().channel.on_session_opened(Box::new(callback));
    }

    /// Has `callback` called with the number of each session that expires, before another is opened. The
    /// callback must not block. Only the first call of this function counts.
    pub fn on_session_lost(&self, callback: impl Fn(u64) + Send + Sync + 'static) {
        self.client().channel.on_session_lost(Box::new(callback));
    }

    /// Lets the session go on after the leader has revoked some of its state, and has `callback` called with the locked ranges
    /// that are lost, if any. No mutation is executed until it returns, so it must not block. Only the first call counts.
    pub fn on_revoked(&self, callback: impl Fn(&[fs::GetLock]) + Send + Sync + 'static) {
        self.client().channel.report_revoked(Box::new(move |revocations| callback(&revocations.locks)));
    }

    /// Keeps uncommitted writes from undoing the work of a lock's next holder. For the callback of [`Cluster::on_revoked`].
    pub fn revoke_writes(&self, coverage: impl Fn(u64) -> Coverage, error: &Error) {
        for file in self.client().open_files.files.all().into_iter().filter(|file| file.is_dirty()) {
            match coverage(file.number()) {
                Coverage::NotCovered => {}
                Coverage::Unknown => file.require_delegation(error.clone()),
                Coverage::Covered => file.lose_with_lock(error.clone()),
            }
        }
    }

    /// Has each change of a file or a name fail if `check` does, for the number of its request. That is called after the waits of
    /// the change, so after [`Cluster::on_session_lost`] for all earlier sessions, and again whenever the change is sent.
    /// Commits of acknowledged writes are exempt. Only the first call of this function counts.
    pub fn fence_changes(&self, check: impl Fn(Option<u64>) -> Result<()> + Send + Sync + 'static) {
        let _ = self.client().channel.write_back().fence.set(Box::new(check));
    }

    /// Confirms that `session` still lives; asks the leader if the lease may have expired.
    pub async fn confirm_session(&self, session: u64) -> Result<()> {
        let channel = &self.client().channel;
        let live = channel.session_by_id(session)?;
        if !channel.fenced() {
            return Ok(());
        }
        channel.mutate_in(&live, &fs::Cred::root(), no_effect()).await.map(drop)
    }

    /// Returns the time for which calls to the leader have had no answer; zero while none is pending.
    pub fn silent_for(&self) -> std::time::Duration {
        self.client().channel.silent_for()
    }
}
