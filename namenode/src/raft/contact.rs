//! A namenode's contact with the other members, as far as the Raft library does not track it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use cairn_proto::control::RaftBytes;
use cairn_proto::fs::{CertificateEnds, NamenodeDisk};
use cairn_proto::version;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::membership::apply_backlog::Reports;
use crate::membership::features::RequiredLevel;

/// Contact with the other members; clones share it.
#[derive(Debug, Clone)]
pub struct Contact(Arc<State>);

#[derive(Debug)]
struct State {
    required_level: RequiredLevel,
    /// The version and the highest feature level in the last answer of a member, by its id.
    programs: Mutex<BTreeMap<u64, (String, u32)>>,
    /// The ends of the certificate in that answer.
    certificates: Mutex<BTreeMap<u64, Option<CertificateEnds>>>,
    /// The disk in that answer.
    disks: Mutex<BTreeMap<u64, Option<NamenodeDisk>>>,
    /// The progress in that answer.
    apply_reports: Reports,
    /// Why the last message to a member failed, by the member's id.
    failures: Mutex<BTreeMap<u64, String>>,
    /// The members that are sent a snapshot, and this one while it installs one.
    receivers: Mutex<BTreeMap<u64, Weak<()>>>,
    /// The members that are asked for their vote.
    asked: Mutex<BTreeMap<u64, Weak<()>>>,
    /// Time of the last message from a leader.
    leader: Mutex<Option<Instant>>,
    /// The last term in which this namenode stepped down.
    stopped: AtomicU64,
}

impl Contact {
    /// Creates the state of a namenode that has had no contact yet.
    pub fn new(required_level: RequiredLevel) -> Contact {
        Contact(Arc::new(State {
            required_level,
            programs: Mutex::default(),
            certificates: Mutex::default(),
            disks: Mutex::default(),
            apply_reports: Reports::default(),
            failures: Mutex::default(),
            receivers: Mutex::default(),
            asked: Mutex::default(),
            leader: Mutex::default(),
            stopped: AtomicU64::default(),
        }))
    }

    /// Records which program has answered for a member. Returns why its answer does not count, if it does not.
    pub fn check_answer(&self, member: u64, answer: &RaftBytes) -> Result<(), String> {
        let version = match answer.version.as_str() {
            "" => version::of_level(answer.feature_level),
            reported => version::of_node(reported),
        };
        self.0.programs.lock().insert(member, (version, answer.feature_level));
        self.0.certificates.lock().insert(member, answer.certificate);
        self.0.disks.lock().insert(member, answer.disk);
        self.0.apply_reports.record(member, answer.progress);
        self.0.required_level.check_member(answer.feature_level)
    }

    /// Returns the version and the highest feature level that a member last reported.
    pub fn program(&self, member: u64) -> Option<(String, u32)> {
        self.0.programs.lock().get(&member).cloned()
    }

    /// Returns the ends of the certificate that a member last reported.
    pub fn certificate(&self, member: u64) -> Option<CertificateEnds> {
        self.0.certificates.lock().get(&member).copied().flatten()
    }

    /// Returns the disk that a member last reported.
    pub fn disk(&self, member: u64) -> Option<NamenodeDisk> {
        self.0.disks.lock().get(&member).copied().flatten()
    }

    /// Whether the last report of any member, present or former, meets a condition.
    pub fn any_disk(&self, condition: impl Fn(NamenodeDisk) -> bool) -> bool {
        self.0.disks.lock().values().flatten().copied().any(condition)
    }

    /// Returns what the members have applied.
    pub fn apply_reports(&self) -> &Reports {
        &self.0.apply_reports
    }

    /// Records whether a message to a member failed.
    pub fn record(&self, member: u64, failure: Option<String>) {
        let mut failures = self.0.failures.lock();
        match failure {
            Some(failure) => failures.insert(member, failure),
            None => failures.remove(&member),
        };
    }

    /// Returns why the last message to a member failed.
    pub fn failure(&self, member: u64) -> Option<String> {
        self.0.failures.lock().get(&member).cloned()
    }

    /// Marks a member as busy with a snapshot, until the result is dropped. It answers no heartbeat while it installs one.
    pub fn busy_with_snapshot(&self, member: u64) -> Arc<()> {
        let mark = Arc::new(());
        self.0.receivers.lock().insert(member, Arc::downgrade(&mark));
        mark
    }

    /// Whether a member is marked as busy with a snapshot.
    pub fn is_busy_with_snapshot(&self, member: u64) -> bool {
        self.0.receivers.lock().get(&member).is_some_and(|mark| mark.strong_count() > 0)
    }

    /// Marks a member as asked for its vote, until the result is dropped.
    pub fn ask_for_vote(&self, member: u64) -> Arc<()> {
        let mark = Arc::new(());
        self.0.asked.lock().insert(member, Arc::downgrade(&mark));
        mark
    }

    /// Whether a member is marked as asked for its vote.
    pub fn is_asked_for_vote(&self, member: u64) -> bool {
        self.0.asked.lock().get(&member).is_some_and(|mark| mark.strong_count() > 0)
    }

    /// Records that a leader sent a message.
    pub fn record_leader(&self) {
        *self.0.leader.lock() = Some(Instant::now());
    }

    /// Returns the time of the last message from a leader.
    pub fn last_leader_message(&self) -> Option<Instant> {
        *self.0.leader.lock()
    }

    /// Stops the heartbeats for this term: they would keep the other members from an election.
    pub fn stop_heartbeats(&self, term: u64) {
        self.0.stopped.store(term, Ordering::Release);
    }

    /// Whether this namenode stepped down in this term.
    pub fn has_stopped_heartbeats(&self, term: u64) -> bool {
        self.0.stopped.load(Ordering::Acquire) == term
    }
}
