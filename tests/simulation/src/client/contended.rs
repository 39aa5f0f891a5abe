//! Operations of all clients on shared files: races to create a name, registers, a counter under a lock, a
//! shared log.

use bytes::Bytes;
use cairn_engine::{ErrorCode, Locked, fs};

use super::{Client, OpResult, RACE_NS, at, root};
use crate::history::{Incarnation, LogAppend};
use crate::machine::now;

impl Client {
    pub(super) async fn race(&mut self) {
        let race = format!("race-{}", now() / RACE_NS);
        if race == self.race {
            return;
        }
        self.race.clone_from(&race);
        let request = fs::CreateFile {
            at: Some(at(&format!("shared/{race}"))),
            mode: 0o644,
            uid: self.incarnation.0 as u32 * 1000 + self.incarnation.1 as u32,
            exclusive: true,
            ..Default::default()
        };
        let created = self.cluster.create(&root(), request).await;
        match self.record_result(&race, created) {
            OpResult::Succeeded(_) => {
                let other = self.history.records().winners.insert(race.clone(), self.incarnation);
                if let Some(other) = other {
                    self.violation(format!("{race} was created by {other:?} as well"));
                }
            }
            OpResult::Failed(error) if error.code == ErrorCode::Exists => {}
            OpResult::Failed(error) => self.violation(format!("{race}: {error}")),
            OpResult::Unknown => return,
        }
        let Ok(attr) = self.cluster.stat(&root(), at(&format!("shared/{race}")), false).await else { return };
        let before = self.history.records().owners.insert(race.clone(), attr.uid);
        if before.is_some_and(|before| before != attr.uid) {
            self.violation(format!("{race} belonged to {before:?} and now to {}", attr.uid));
        }
    }

    fn register_of(incarnation: Incarnation) -> String {
        format!("user.{}-{}", incarnation.0, incarnation.1)
    }

    pub(super) async fn write_register(&mut self) {
        self.register += 1;
        let value = self.register;
        self.history.records().registers.entry(self.incarnation).or_default().started = value;
        let request = fs::SetXattr {
            at: Some(at("shared")),
            name: Self::register_of(self.incarnation).into(),
            value: value.to_string().into(),
            ..Default::default()
        };
        let written = self.cluster.set_xattr(&root(), request).await;
        match self.record_result(&format!("register {value}"), written) {
            OpResult::Succeeded(()) => {
                self.history.records().registers.entry(self.incarnation).or_default().acked = value
            }
            OpResult::Failed(error) => self.violation(format!("writing a register: {error}")),
            OpResult::Unknown => {}
        }
    }

    /// Reads a register. A read that starts after a write was acknowledged returns that value or a later one,
    /// even if the leader has changed.
    pub(super) async fn read_registers(&mut self) {
        let all: Vec<Incarnation> = self.history.records().registers.keys().copied().collect();
        if all.is_empty() {
            return;
        }
        let incarnation = *self.random.pick(&all);
        let acked = self.history.records().registers.get(&incarnation).copied().unwrap_or_default().acked;
        let read = self.cluster.get_xattr(&root(), at("shared"), Self::register_of(incarnation).into()).await;
        let found = match self.record_result(&format!("register of {incarnation:?}"), read) {
            OpResult::Succeeded(value) => String::from_utf8_lossy(&value).parse().unwrap_or(u64::MAX),
            OpResult::Failed(error) if error.code == ErrorCode::NoAttribute => 0,
            OpResult::Failed(error) => return self.violation(format!("reading a register: {error}")),
            OpResult::Unknown => return,
        };
        let started = self.history.records().registers.get(&incarnation).copied().unwrap_or_default().started;
        if found < acked || found > started {
            self.violation(format!(
                "a register of {incarnation:?} was {found}, expected {acked} to {started}"
            ));
        }
    }

    /// Increments a counter that only the holder of a lock may change.
    pub(super) async fn increment_counter(&mut self) {
        let create = fs::CreateFile { at: Some(at("shared/counter")), mode: 0o644, ..Default::default() };
        let Ok(fs::Created { attr: Some(attr), .. }) = self.cluster.create(&root(), create).await else {
            return;
        };
        let range = |mode: fs::LockMode| {
            Some(fs::LockRange { start: 0, end: i64::MAX as u64, mode: mode as i32, pid: 1 })
        };
        let lock = |mode| fs::SetLock {
            inode: attr.inode,
            kind: fs::LockKind::Flock as i32,
            owner: 1,
            range: range(mode),
            ..fs::SetLock::default()
        };
        let locked = self.cluster.set_lock(lock(fs::LockMode::Exclusive), None).await;
        let session = match self.record_result("lock", locked) {
            OpResult::Succeeded(Locked::Done { session, .. }) => session,
            OpResult::Succeeded(Locked::Refused(_)) | OpResult::Unknown => return,
            OpResult::Failed(error) => return self.violation(format!("taking a lock: {error}")),
        };
        let name = Bytes::from_static(b"user.count");
        let read = self.cluster.get_xattr(&root(), at("shared/counter"), name.clone()).await;
        let found: Option<u64> = match self.record_result("read counter", read) {
            OpResult::Succeeded(value) => String::from_utf8_lossy(&value).parse().ok(),
            OpResult::Failed(error) if error.code == ErrorCode::NoAttribute => Some(0),
            _ => None,
        };
        // A client that lost its session lost the lock with it, and must not continue under a new session.
        if let Some(found) = found
            && self.cluster.session_id() == Some(session)
        {
            let value = found + 1;
            let request = fs::SetXattr {
                at: Some(at("shared/counter")),
                name,
                value: value.to_string().into(),
                ..Default::default()
            };
            let incremented = self.cluster.set_xattr(&root(), request).await;
            if let OpResult::Succeeded(()) = self.record_result(&format!("count {value}"), incremented) {
                let other = self.history.records().counter_values.insert(value, self.incarnation);
                if let Some(other) = other {
                    self.violation(format!("{other:?} also set the counter to {value} under the lock"));
                }
            }
        }
        let unlocked = self.cluster.set_lock(lock(fs::LockMode::Unlocked), Some(session)).await;
        let _ = self.record_result("unlock", unlocked);
    }

    /// Returns a record that only the present operation writes.
    pub(super) fn unique_record(&self) -> [u8; 16] {
        let mut record = [0; 16];
        let parts = [self.incarnation.0 as u32, self.incarnation.1 as u32, self.operation as u32, 0xC0DE];
        for (field, part) in record.chunks_mut(4).zip(parts) {
            field.copy_from_slice(&part.to_le_bytes());
        }
        record
    }

    pub(super) async fn append_shared(&mut self) {
        let create = fs::CreateFile { at: Some(at("shared/log")), mode: 0o644, ..Default::default() };
        let Ok(fs::Created { attr: Some(attr), .. }) = self.cluster.create(&root(), create).await else {
            return;
        };
        let file = self.cluster.open(&root(), attr);
        let record = self.unique_record();
        self.history.records().appended.insert(record, LogAppend { offset: None });
        let appended = file.append(Bytes::copy_from_slice(&record)).await;
        let offset = match self.record_result("append", appended) {
            OpResult::Succeeded(offset) => offset,
            OpResult::Failed(error) => return self.violation(format!("appending: {error}")),
            OpResult::Unknown => return,
        };
        self.history.records().appended.insert(record, LogAppend { offset: Some(offset) });
        let synced = file.sync().await;
        let _ = self.record_result("append sync", synced);
    }
}
