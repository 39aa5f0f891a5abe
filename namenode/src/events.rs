//! Records what happens to the cluster: which namenodes are members and lead, which nodes and disks fail and return,
//! and when all chunks have their replicas.
//!
//! The leader compares its view with the recorded state ([`due_events`]), and proposes the difference. A state that
//! changes again and again is recorded at longer and longer intervals ([`Damper`]), so that it does not fill the log.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use cairn_host::timer::next_tick;
use cairn_metadata::events;
use cairn_ops::health::{is_drained, replaced};
use cairn_proto::datanode_name;
use cairn_proto::fs::{
    AdminState, ClusterStatus, DatanodeInfo, Event, EventKind, Liveness, RecordEvents, mutation,
};
use cairn_proto::store::EventLog;

use crate::dashboard::status;
use crate::membership::member::Member;
use crate::propose::own;

/// Interval at which the leader compares its view with the record.
const INTERVAL: Duration = Duration::from_secs(1);
/// Shortest and longest time between two recorded changes of one state, in milliseconds.
const GAP_MS: (u64, u64) = (5_000, 3_600_000);
/// Time without a recorded change after which the next one is recorded at once, in milliseconds.
const QUIET_MS: u64 = 2 * GAP_MS.1;
/// Time for which a namenode has to be unreachable, or reachable again, for an event, in milliseconds. The status shows
/// a second of silence, and a new leader has not heard from anybody yet.
const NAMENODE_SETTLING_MS: u64 = 5_000;

/// Records events while `member` leads; ends with it.
pub async fn keep(member: Weak<Member>) {
    let mut damper = Damper::default();
    loop {
        next_tick(INTERVAL).await;
        let (proposer, events) = {
            let Some(member) = member.upgrade() else { return };
            if member.refusal().is_some() {
                damper.interrupt();
                continue;
            }
            let (Some(status), Ok(log)) = (status(&member), member.view(events::log)) else { continue };
            let now = (member.replication.now_ms(), member.replication.now_ns());
            let take_most_lacking = || member.replication.take_most_lacking();
            (member.proposer.clone(), due_events(&log, &status, take_most_lacking, &mut damper, now))
        };
        if events.is_empty() {
            continue;
        }
        let op = mutation::Op::RecordEvents(RecordEvents { events });
        if let Err(error) = proposer.propose(own(op)).await {
            // The next comparison finds the same difference.
            tracing::debug!(%error, "events not recorded; retrying");
        }
    }
}

/// What an event is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Leader,
    Chunks,
    Namenode(u64),
    Datanode(u32),
    Directories(u32),
}

/// A state that is not recorded yet.
#[derive(Debug, Clone, Copy)]
struct Pending {
    kind: EventKind,
    since_ms: u64,
}

#[derive(Debug, Default)]
struct Change {
    /// The present state, if it differs from the recorded one.
    pending: Option<Pending>,
    /// When a change was last recorded, and how long the next one has to wait from then on.
    recorded: Option<(u64, u64)>,
}

/// Delays the changes of a state that changes often.
#[derive(Debug, Default)]
struct Damper {
    changes: BTreeMap<Subject, Change>,
}

impl Damper {
    /// Forgets since when states differ, because this namenode has stopped comparing them.
    fn interrupt(&mut self) {
        self.changes.values_mut().for_each(|change| change.pending = None);
    }

    /// Takes the state of `subject`, if it differs from the recorded one. Returns for how many milliseconds that state has
    /// lasted, if it is to be recorded now.
    fn due(&mut self, subject: Subject, state: Option<EventKind>, now_ms: u64) -> Option<u64> {
        let Some(kind) = state else {
            if let Some(change) = self.changes.get_mut(&subject) {
                change.pending = None;
            }
            return None;
        };

        // Chunks can pass from one unrecorded state to another, which must not get the time of the first.
        let change = self.changes.entry(subject).or_default();
        let since_ms = change.pending.filter(|it| it.kind == kind).map_or(now_ms, |it| it.since_ms);
        change.pending = Some(Pending { kind, since_ms });

        let lasted_ms = now_ms.saturating_sub(since_ms);
        if matches!(subject, Subject::Namenode(_)) && lasted_ms < NAMENODE_SETTLING_MS {
            return None;
        }
        let gap_ms = match change.recorded {
            Some((at_ms, gap_ms)) if now_ms < at_ms + gap_ms => return None,
            Some((at_ms, gap_ms)) if now_ms < at_ms + QUIET_MS => gap_ms,
            _ => 0,
        };
        change.recorded = Some((now_ms, (gap_ms * 2).clamp(GAP_MS.0, GAP_MS.1)));
        change.pending = None;
        Some(lasted_ms)
    }
}

/// Returns the events that lead from the recorded state to that of `status`. `take_most_lacking` returns the most
/// chunks that lacked replicas at a time since it was last called.
fn due_events(
    log: &EventLog,
    status: &ClusterStatus,
    take_most_lacking: impl FnOnce() -> u64,
    damper: &mut Damper,
    (now_ms, now_ns): (u64, i64),
) -> Vec<Event> {
    let repair = status.repair.unwrap_or_default();
    let (kind, chunks) = match (repair.missing, repair.under_replicated) {
        (0, 0) => (EventKind::ChunksWhole, 0),
        (0, lacking) => (EventKind::ChunksLacking, lacking),
        (missing, _) => (EventKind::ChunksMissing, missing),
    };
    // While the leader counts, only a loss is certain. A whole repair can fit into that time.
    let is_known = !repair.counting || kind == EventKind::ChunksMissing;
    let lacked = if is_known { take_most_lacking() } else { 0 };

    let mut events = Vec::new();
    let mut add = |subject, differs: bool, event: Event| {
        if let Some(delay_ns) = damper.due(subject, differs.then(|| event.kind()), now_ms).map(nanoseconds) {
            // A delayed event describes the moment of the change.
            let lasted_ns = event.lasted_ns.saturating_sub(delay_ns).max(0);
            events.push(Event { time_ns: now_ns.saturating_sub(delay_ns), lasted_ns, ..event });
        }
    };
    if let Some(leader) = status.namenodes.iter().find(|node| node.leader) {
        let elected = Event {
            kind: EventKind::LeaderElected.into(),
            node: leader.id,
            name: leader.address.clone(),
            term: status.term,
            ..Event::default()
        };
        add(Subject::Leader, status.term > log.term, elected);
    }
    for node in status.namenodes.iter().filter(|node| node.voter) {
        let is_down = !node.reachable && !node.leader;
        let kind = if is_down { EventKind::NamenodeUnreachable } else { EventKind::NamenodeReachable };
        let event =
            Event { kind: kind.into(), node: node.id, name: node.address.clone(), ..Event::default() };
        add(Subject::Namenode(node.id), is_down != events::is_unreachable(log, node.id), event);
    }
    for node in &status.datanodes {
        let is_recorded_dead = events::silent_since(log, node.node).is_some();
        let kind = match node.liveness() {
            Liveness::Dead if node.admin() == AdminState::Maintenance => None,
            Liveness::Dead if !is_recorded_dead && !replaced(status, node) => Some(EventKind::DatanodeDead),
            Liveness::Live if is_recorded_dead => Some(EventKind::DatanodeLive),
            _ => None,
        };
        let event = Event {
            kind: kind.unwrap_or_default().into(),
            node: node.node.into(),
            name: datanode_name(&node.host, &node.address).to_owned(),
            lasted_ns: nanoseconds(node.last_heard_ms),
            ..Event::default()
        };
        add(Subject::Datanode(node.node), kind.is_some(), event);
    }
    let chunk_event = |kind: EventKind, chunks| Event { kind: kind.into(), chunks, ..Event::default() };
    let recorded = events::chunks(log);
    if kind == EventKind::ChunksWhole && recorded == kind && lacked > 0 {
        // The repair took less time than that between two comparisons.
        add(Subject::Chunks, true, chunk_event(EventKind::ChunksLacking, lacked));
        let is_added = events.last().is_some_and(|event| event.kind() == EventKind::ChunksLacking);
        events.extend(is_added.then(|| Event { time_ns: now_ns, ..chunk_event(kind, 0) }));
    } else {
        let event = Event { bytes: repair.bytes_left, ..chunk_event(kind, chunks) };
        add(Subject::Chunks, is_known && kind != recorded, event);
    }
    events.extend(changed_members(log, status));
    for node in &status.datanodes {
        let changes = changed_directories(log, node);
        // A disk that hangs now and then fails and returns by itself.
        if damper.due(Subject::Directories(node.node), changes.first().map(Event::kind), now_ms).is_some() {
            events.extend(changes);
        }
        if node.admin() == AdminState::Decommissioning && is_drained(node, &repair) {
            let drained = of_datanode(EventKind::DatanodeDrained, node, "");
            events.extend(events::begins(log, &drained).then_some(drained));
        }
    }
    events
}

fn of_datanode(kind: EventKind, node: &DatanodeInfo, value: &str) -> Event {
    let (name, value) = (datanode_name(&node.host, &node.address).to_owned(), events::clipped(value));
    Event { kind: kind.into(), node: node.node.into(), name, value, ..Event::default() }
}

/// Returns the events that lead from the `recorded` states to those in `present`: ends, of the kind `end`, and beginnings.
fn changes<'a>(
    log: &EventLog,
    recorded: impl Iterator<Item = &'a Event>,
    present: Vec<Event>,
    end: EventKind,
) -> Vec<Event> {
    let is_over = |one: &&Event| {
        !present.iter().any(|now| (&now.name, now.node, &now.value) == (&one.name, one.node, &one.value))
    };
    let ended = |one: &Event| Event { kind: end.into(), time_ns: 0, ..one.clone() };
    let mut found: Vec<Event> = recorded.filter(is_over).map(ended).collect();
    found.extend(present.into_iter().filter(|event| events::begins(log, event)));
    found
}

fn changed_members(log: &EventLog, status: &ClusterStatus) -> Vec<Event> {
    let voters = status.namenodes.iter().filter(|node| node.voter).map(|node| Event {
        kind: EventKind::NamenodeJoined.into(),
        node: node.id,
        name: events::clipped(&node.address),
        ..Event::default()
    });
    let recorded = log.standing.iter().filter(|one| one.kind() == EventKind::NamenodeJoined);
    changes(log, recorded, voters.collect(), EventKind::NamenodeLeft)
}

fn changed_directories(log: &EventLog, node: &DatanodeInfo) -> Vec<Event> {
    // Only a heartbeat has the list, and the traffic.
    if node.liveness() != Liveness::Live || node.traffic.is_none() {
        return Vec::new();
    }
    let failed = node.failed.iter().map(|one| of_datanode(EventKind::DirectoryFailed, node, &one.path));
    let is_own = |one: &&Event| (one.kind(), one.node) == (EventKind::DirectoryFailed, node.node.into());
    changes(log, log.standing.iter().filter(is_own), failed.collect(), EventKind::DirectoryCleared)
}

fn nanoseconds(ms: u64) -> i64 {
    i64::try_from(ms).unwrap_or(i64::MAX).saturating_mul(1_000_000)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use cairn_proto::fs::{FailedDirectory, NamenodeInfo, RepairInfo};

    use super::*;

    fn status(liveness: Liveness, under_replicated: u64) -> ClusterStatus {
        let node =
            DatanodeInfo { node: 3, host: "dn3".into(), liveness: liveness.into(), ..Default::default() };
        let repair = RepairInfo { under_replicated, ..Default::default() };
        ClusterStatus { datanodes: vec![node], repair: Some(repair), ..Default::default() }
    }

    fn kinds(events: &[Event]) -> Vec<EventKind> {
        events.iter().map(Event::kind).collect()
    }

    #[test]
    fn only_differences_from_the_record_become_events() {
        let (mut log, mut damper) = (EventLog::default(), Damper::default());
        let live = status(Liveness::Live, 0);
        assert!(due_events(&log, &live, || 0, &mut damper, (1, 1)).is_empty());
        let dead = due_events(&log, &status(Liveness::Dead, 7), || 7, &mut damper, (2, 2));
        assert_eq!(kinds(&dead), [EventKind::DatanodeDead, EventKind::ChunksLacking]);
        assert_eq!((dead[0].name.as_str(), dead[1].chunks), ("dn3", 7));
        log.silent.push(cairn_proto::store::SilentDatanode { node: 3, since_ns: 1 });
        log.chunks = EventKind::ChunksLacking.into();
        let mut damper = Damper::default();
        assert!(due_events(&log, &status(Liveness::Dead, 7), || 7, &mut damper, (3, 3)).is_empty());
        assert!(
            due_events(&log, &status(Liveness::Unknown, 7), || 7, &mut damper, (3, 3)).is_empty(),
            "a new leader"
        );
        let back = due_events(&log, &live, || 7, &mut damper, (4, 4));
        assert_eq!(kinds(&back), [EventKind::DatanodeLive, EventKind::ChunksWhole]);
        // A repair that was over before anybody looked.
        let quick = due_events(&EventLog::default(), &live, || 7, &mut Damper::default(), (5, 5));
        assert_eq!(kinds(&quick), [EventKind::ChunksLacking, EventKind::ChunksWhole]);
    }

    #[test]
    fn a_repair_that_ends_while_the_leader_counts_is_recorded() {
        let (log, mut damper) = (EventLog::default(), Damper::default());
        let counted = status(Liveness::Live, 0);
        let mut counting = counted.clone();
        counting.repair.as_mut().unwrap().counting = true;
        let most_lacking = Cell::new(7);
        let mut due =
            |status, now_ms| due_events(&log, status, || most_lacking.take(), &mut damper, (now_ms, 1));
        assert_eq!(due(&counting, 1), []);
        assert_eq!(due(&counting, 2), []);

        let events = due(&counted, 3);
        assert_eq!(kinds(&events), [EventKind::ChunksLacking, EventKind::ChunksWhole]);
        assert_eq!(events[0].chunks, 7);
        assert_eq!(due(&counted, QUIET_MS), []);
    }

    #[test]
    fn a_datanode_that_is_stopped_for_maintenance_is_no_event() {
        let mut status = status(Liveness::Dead, 0);
        status.datanodes[0].set_admin(AdminState::Maintenance);
        assert!(due_events(&EventLog::default(), &status, || 0, &mut Damper::default(), (1, 1)).is_empty());
    }

    #[test]
    fn only_a_lasting_failure_or_return_of_a_namenode_is_an_event() {
        let of_namenode = |kind: EventKind| Event { kind: kind.into(), node: 2, ..Event::default() };
        // Returns the events of so many seconds in which the namenode stays as it is.
        let due = |log: &EventLog, node: &NamenodeInfo, seconds: u64| {
            let status = ClusterStatus { namenodes: vec![node.clone()], ..Default::default() };
            let mut damper = Damper::default();
            let each = |second| due_events(log, &status, || 0, &mut damper, (second * 1000, 1));
            kinds(&Vec::from_iter((0..=seconds).flat_map(each)))
        };
        let down = NamenodeInfo { id: 2, voter: true, ..Default::default() };
        let up = NamenodeInfo { reachable: true, ..down.clone() };

        let mut log =
            EventLog { standing: vec![of_namenode(EventKind::NamenodeJoined)], ..Default::default() };
        assert_eq!(due(&log, &up, 5), []);
        assert_eq!(due(&log, &down, 4), []);
        assert_eq!(due(&log, &down, 5), [EventKind::NamenodeUnreachable]);

        log.standing.push(of_namenode(EventKind::NamenodeUnreachable));
        assert_eq!(due(&log, &down, 5), []);
        assert_eq!(due(&log, &up, 5), [EventKind::NamenodeReachable]);
    }

    #[test]
    fn a_delayed_event_has_the_time_of_its_own_state_and_the_silence_of_that_time() {
        let (mut log, mut damper) = (EventLog::default(), Damper::default());
        let mut due = |log: &EventLog, status: &ClusterStatus, second: u64| {
            let events =
                due_events(log, status, || 0, &mut damper, (second * 1000, nanoseconds(second * 1000)));
            let seconds = |ns| ns / nanoseconds(1000);
            Vec::from_iter(events.iter().map(|it| (it.kind(), seconds(it.time_ns), seconds(it.lasted_ns))))
        };
        let dead = |silent_s: u64, missing| {
            let mut status = status(Liveness::Dead, 7);
            status.datanodes[0].last_heard_ms = silent_s * 1000;
            status.repair.as_mut().unwrap().missing = missing;
            status
        };
        // This begins an interval for the datanode, and one for the chunks.
        assert_eq!(due(&log, &dead(10, 0), 100).len(), 2);
        log.chunks = EventKind::ChunksLacking.into();

        assert_eq!(due(&log, &dead(10, 2), 101), []);
        let whole = |silent_s| ClusterStatus { repair: None, ..dead(silent_s, 0) };
        assert_eq!(due(&log, &whole(12), 103), []);
        assert_eq!(
            due(&log, &whole(14), 105),
            [(EventKind::DatanodeDead, 101, 10), (EventKind::ChunksWhole, 103, 0)]
        );
    }

    #[test]
    fn a_flapping_datanode_does_not_fill_the_log() {
        let (mut damper, mut recorded, mut events) = (Damper::default(), false, 0);
        let day_ms = 24 * 3_600_000;
        for now_ms in (QUIET_MS..QUIET_MS + day_ms).step_by(1000) {
            // Dead for a minute, then live for a minute.
            let is_dead = now_ms / 60_000 % 2 == 0;
            let kind = if is_dead { EventKind::DatanodeDead } else { EventKind::DatanodeLive };
            if damper.due(Subject::Datanode(1), (is_dead != recorded).then_some(kind), now_ms).is_some() {
                (recorded, events) = (is_dead, events + 1);
            }
        }
        assert!((2..50).contains(&events), "{events} events");
        let (later, dead) = (QUIET_MS * 2 + day_ms, Some(EventKind::DatanodeDead));
        assert_eq!(damper.due(Subject::Datanode(1), None, later - 1), None);
        assert_eq!(
            damper.due(Subject::Datanode(1), dead, later),
            Some(0),
            "after a quiet time it counts at once"
        );
        assert_eq!(damper.due(Subject::Datanode(1), dead, later + 1000), None);
        assert_eq!(damper.due(Subject::Datanode(1), dead, later + 6000), Some(5000));
    }

    #[test]
    fn members_directories_and_drained_datanodes_are_compared_with_the_record() {
        use EventKind::*;
        let due = |log: &EventLog, status: &ClusterStatus| {
            due_events(log, status, || 0, &mut Damper::default(), (1, 1))
        };
        let mut status = status(Liveness::Live, 0);
        status.namenodes =
            [true, false].map(|voter| NamenodeInfo { id: 1, voter, ..Default::default() }).into();
        let node = &mut status.datanodes[0];
        node.failed = vec![FailedDirectory { path: "/d".repeat(200), ..Default::default() }];
        (node.traffic, node.vacant, node.admin) =
            (Some(Default::default()), true, AdminState::Decommissioning.into());
        let log = EventLog { standing: due(&EventLog::default(), &status), ..EventLog::default() };
        assert_eq!(kinds(&log.standing), [NamenodeJoined, DirectoryFailed, DatanodeDrained]);
        assert_eq!(due(&log, &status), []);
        (status.namenodes[0].voter, status.datanodes[0].failed) = (false, Vec::new());
        assert_eq!(kinds(&due(&log, &status)), [NamenodeLeft, DirectoryCleared]);
        status.datanodes[0].traffic = None;
        assert_eq!(kinds(&due(&log, &status)), [NamenodeLeft], "no heartbeat has reached this leader");
    }
}
