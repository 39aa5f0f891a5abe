//! Names and attributes that one client changes and others read under leases. A read returns no state from
//! before the last change that was acknowledged when the read began.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cairn_engine::{Cluster, ErrorCode, Result, control, fs};

use super::{Client, OpResult, at, config, root};
use crate::history::{Incarnation, Register};

/// Maximum value of a leased file. A file with a value has it in its name and as its modification time.
const MAX_VALUE: u64 = 1 << 20;

fn name((number, start): Incarnation, value: u64) -> String {
    format!("shared/v{number}-{start}-{value}")
}

/// Returns the name relative to the shared directory, because leases cover only single names.
fn entry(directory: u64, incarnation: Incarnation, value: u64) -> fs::NodeRef {
    let name = name(incarnation, value);
    fs::NodeRef { inode: directory, path: Bytes::from(name["shared/".len()..].to_owned()) }
}

/// Has another namenode lead, as administrators do.
async fn transfer_leadership(cluster: Cluster, to: Option<u64>) -> Option<Result<control::MembershipReply>> {
    let action = control::membership_request::Action::TransferLeader as i32;
    let request = control::MembershipRequest { action, id: to?, ..Default::default() };
    // The old leader still answers what was sent before.
    tokio::time::sleep(Duration::from_millis(10)).await;
    Some(cluster.change_membership(request).await)
}

impl Client {
    fn leased_file(&self, incarnation: Incarnation) -> Register {
        self.history.records().leased_files.get(&incarnation).copied().unwrap_or_default()
    }

    /// Renames this client's file a few times, while other clients may read it.
    pub(super) async fn update_leased_file(&mut self) {
        for _ in 0..self.random.between(1, 6) {
            self.update_leased_file_once().await;
        }
    }

    /// Renames this client's file to the name of its next value, and sets its modification time to it.
    async fn update_leased_file_once(&mut self) {
        let (incarnation, known) = (self.incarnation, self.leased_file(self.incarnation));
        if known.started != known.acked || known.started >= MAX_VALUE {
            // The outcome of the last step is unknown.
            return;
        }
        let Some(directory) = self.shared_directory().await else { return };
        let value = known.acked + 1;
        let successor = match self.transfers_leadership && self.random.chance(20) {
            true => self.successor().await,
            false => None,
        };
        let transferred = transfer_leadership(self.cluster.clone(), successor);
        // The observer gets leases that the next leader does not know.
        let ((), transferred) = tokio::join!(self.check_as_observer(directory, known, value), transferred);
        let _ = transferred.map(|result| self.record_result("transfer the leadership", result));
        self.history
            .records()
            .leased_files
            .insert(incarnation, Register { started: value, acked: known.acked });
        let moved = self.set_name(known.acked, value).await;
        match self.record_result(&format!("rename leased file to {value}"), moved) {
            OpResult::Succeeded(()) => {}
            OpResult::Failed(error) => return self.violation(format!("renaming a leased file: {error}")),
            OpResult::Unknown => return,
        }
        self.check_as_observer(directory, Register { started: value, acked: known.acked }, known.acked).await;
        let request = fs::SetAttr {
            at: Some(entry(directory, incarnation, value)),
            mtime_ns: Some(value as i64),
            ..Default::default()
        };
        let timed = self.cluster.set_attr(&root(), request).await;
        if let OpResult::Succeeded(_) = self.record_result(&format!("set time {value}"), timed) {
            let now = Register { started: value, acked: value };
            self.history.records().leased_files.insert(incarnation, now);
            self.check_as_observer(directory, now, known.acked).await;
        }
    }

    /// Returns a namenode that may lead next.
    async fn successor(&self) -> Option<u64> {
        let status = self.cluster.status().await.ok()?;
        status.namenodes.iter().find(|node| node.voter && !node.leader).map(|node| node.id)
    }

    async fn set_name(&self, before: u64, value: u64) -> Result<()> {
        let to = Some(at(&name(self.incarnation, value)));
        if before == 0 {
            let request = fs::CreateFile { at: to, mode: 0o644, ..Default::default() };
            return self.cluster.create(&root(), request).await.map(drop);
        }
        let request = fs::Rename { from: Some(at(&name(self.incarnation, before))), to, mode: 0 };
        self.cluster.rename(&root(), request).await
    }

    /// Checks through a second connection, which has leases from earlier reads, that the file has the name
    /// `file.started`, at least the time `file.acked`, and not the name `absent`.
    async fn check_as_observer(&mut self, directory: u64, file: Register, absent: u64) {
        if self.observer.is_none() {
            let name = format!("l{}-{}", self.incarnation.0, self.incarnation.1);
            self.observer = Cluster::connect(config(&name, &self.namenodes, self.env.clone())).await.ok();
        }
        let Some(observer) = &self.observer else { return };
        if observer.session_id().is_none() {
            // Only sessions have leases, and a mutation opens one.
            let _ = observer.close_inodes(Vec::new()).await;
        }
        let present = observer.stat(&root(), entry(directory, self.incarnation, file.started), false).await;
        let absent = observer.stat(&root(), entry(directory, self.incarnation, absent), false).await;
        if absent.is_ok() {
            self.violation("stale read: a file had a name that it no longer has".into());
        }
        match present {
            Ok(attr) if attr.mtime_ns < file.acked as i64 => {
                self.violation(format!(
                    "stale read: the time was {}, expected {}",
                    attr.mtime_ns, file.acked
                ));
            }
            Err(error) if error.code == ErrorCode::NotFound && file.started > 0 => {
                self.violation(format!("stale read: file {} was not found", file.started));
            }
            _ => {}
        }
    }

    /// Reads another client's file by its last known name and by its next one.
    pub(super) async fn follow_leased_file(&mut self) {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let all: Vec<Incarnation> = self.history.records().leased_files.keys().copied().collect();
        if all.is_empty() {
            return;
        }
        let incarnation = all[NEXT.fetch_add(1, Ordering::Relaxed) as usize % all.len()];
        let Some(directory) = self.shared_directory().await else { return };
        for _ in 0..20 {
            let before = self.leased_file(incarnation);
            if before.acked == 0 {
                return;
            }
            let at = |value| entry(directory, incarnation, value);
            // Leases also cover names that do not exist yet.
            let next = self.cluster.stat(&root(), at(before.started + 1), false).await;
            let found = self.cluster.stat(&root(), at(before.acked), false).await;
            let after = self.leased_file(incarnation);
            if next.is_ok() && after.started <= before.started {
                self.violation(format!("a file of {incarnation:?} has a name that no rename gave it"));
            }
            match found {
                Ok(attr) if attr.mtime_ns < before.acked as i64 => {
                    self.violation(format!(
                        "stale read: {incarnation:?} had set the time {}, the read returned {}",
                        before.acked, attr.mtime_ns
                    ));
                }
                Err(error) if error.code == ErrorCode::NotFound && after.started == before.acked => {
                    self.violation(format!(
                        "stale read: file {} of {incarnation:?} was not found",
                        before.acked
                    ));
                }
                _ => {}
            }
            tokio::time::sleep(self.random.millis(1, 20)).await;
        }
    }

    async fn shared_directory(&self) -> Option<u64> {
        self.cluster.stat(&root(), at("shared"), false).await.ok().map(|attr| attr.inode)
    }
}
