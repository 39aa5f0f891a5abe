//! What has happened to the cluster: the last events, in one record of bounded size.
//!
//! The leader records what it observes. An event counts only if it changes the recorded state: a datanode that is recorded
//! as dead does not die once more. So leaders can repeat their observations without a trace.

use cairn_proto::fs::{Event, EventKind, EventList, ListEvents, RecordEvents, answer, outcome};
use cairn_proto::store::{EventLog, SilentDatanode};

use crate::error::{ApplyResult, NOTHING};
use crate::levels::{EVENTS, LEVEL_0_2};
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;
use crate::{records, time};

/// Key of the record.
const KEY: &[u8] = b"events";
/// Maximum number of events that are kept.
const MAX_EVENTS: usize = 1000;
/// Of these, the most acts of administrators, and the most early purges of the trash.
const MAX_ACTS: usize = MAX_EVENTS / 2;
const MAX_EARLY_PURGES: usize = MAX_EVENTS / 10;
/// Maximum number of events whose state lasts.
const MAX_STANDING: usize = 1024;
/// Maximum number of characters in a text of an event.
const MAX_TEXT: usize = 255;
/// Number of events in the cluster's status.
const RECENT_EVENTS: usize = 12;

/// Returns the events, and the state that they have led to.
pub fn log(view: &dyn View) -> Result<EventLog, StoreError> {
    let record = view.get(Table::Meta, KEY)?;
    record.map_or(Ok(EventLog::default()), |bytes| records::decode(Table::Meta, &bytes))
}

/// Returns the events after a number.
pub(crate) fn list(view: &dyn View, request: &ListEvents) -> ApplyResult<answer::Result> {
    let mut events = log(view)?.events;
    events.retain(|event| event.number > request.after);
    Ok(answer::Result::Events(EventList { events }))
}

/// Returns the last few events.
pub(crate) fn recent(log: &EventLog) -> Vec<Event> {
    log.events[log.events.len().saturating_sub(RECENT_EVENTS)..].to_vec()
}

/// Returns when a leader last heard a datanode that is recorded as dead.
pub fn silent_since(log: &EventLog, node: u32) -> Option<i64> {
    let found = log.silent.binary_search_by_key(&node, |silent| silent.node);
    found.ok().and_then(|index| log.silent.get(index)).map(|silent| silent.since_ns)
}

/// Records what the leader has observed.
pub(crate) fn observe(batch: &mut Batch, request: &RecordEvents) -> ApplyResult<outcome::Result> {
    for event in &request.events {
        record(batch, event.clone())?;
    }
    Ok(NOTHING)
}

/// Records an event, if it changes the recorded state.
pub(crate) fn record(batch: &mut Batch, event: Event) -> Result<(), StoreError> {
    // A namenode of an earlier version would not record it.
    if batch.meta.feature_level < EVENTS {
        return Ok(());
    }
    let mut log = log(batch)?;
    match event.kind() {
        kind @ EventKind::Administered if batch.meta.feature_level >= LEVEL_0_2 => {
            make_room(&mut log, kind, MAX_ACTS)
        }
        kind @ EventKind::TrashPurgedEarly => make_room(&mut log, kind, MAX_EARLY_PURGES),
        _ => {}
    }
    if add(&mut log, event, batch.now) {
        // The states keep the log time, from which their durations follow.
        if let Some(added) = log.events.last_mut() {
            added.time_ns = time::date_at(&batch.meta, added.time_ns);
        }
        batch.set_record(Table::Meta, KEY, &log);
    }
    Ok(())
}

/// Records an act of an administrator as a sentence.
pub(crate) fn record_act(batch: &mut Batch, name: String, uid: u32) -> Result<(), StoreError> {
    if batch.meta.feature_level < LEVEL_0_2 {
        return Ok(());
    }
    record(batch, Event { kind: EventKind::Administered.into(), name, uid: Some(uid), ..Event::default() })
}

/// Drops the oldest event of a kind once there are `most`: a script that sets many quotas must not displace the failures.
fn make_room(log: &mut EventLog, kind: EventKind, most: usize) {
    let is_alike = |event: &Event| event.kind() == kind;
    if log.events.iter().filter(|event| is_alike(event)).count() >= most
        && let Some(oldest) = log.events.iter().position(is_alike)
    {
        log.events.remove(oldest);
    }
}

/// Returns a text as an event keeps it.
pub fn clipped(text: &str) -> String {
    text.chars().take(MAX_TEXT).collect()
}

/// Returns the place of the standing event of `kind` that is about the same thing as `event`.
fn standing(log: &EventLog, kind: EventKind, event: &Event) -> Option<usize> {
    log.standing.iter().position(|one| (one.kind(), one.node, &one.value) == (kind, event.node, &event.value))
}

/// Whether an event that begins a lasting state would be recorded.
pub fn begins(log: &EventLog, event: &Event) -> bool {
    log.standing.len() < MAX_STANDING && standing(log, event.kind(), event).is_none()
}

/// Whether a namenode is recorded as unreachable.
pub fn is_unreachable(log: &EventLog, namenode: u64) -> bool {
    log.standing.iter().any(|one| (one.kind(), one.node) == (EventKind::NamenodeUnreachable, namenode))
}

/// Ends the state that an event of `kind` has begun; false: there is none.
fn end(log: &mut EventLog, kind: EventKind, event: &Event) -> bool {
    standing(log, kind, event).map(|place| log.standing.remove(place)).is_some()
}

/// Adds an event at the time `now`; false: the log has that state already.
fn add(log: &mut EventLog, mut event: Event, now: i64) -> bool {
    event.time_ns = if event.time_ns == 0 { now } else { event.time_ns.min(now) };
    (event.name, event.value) = (clipped(&event.name), clipped(&event.value));
    if !advance(log, &mut event) {
        return false;
    }
    log.next += 1;
    event.number = log.next;
    log.events.push(event);
    let surplus = log.events.len().saturating_sub(MAX_EVENTS);
    log.events.drain(..surplus);
    true
}

/// Changes the recorded state as the event says, and completes the event with how long the old state had lasted.
/// False: nothing changes.
fn advance(log: &mut EventLog, event: &mut Event) -> bool {
    let node = u32::try_from(event.node).unwrap_or(u32::MAX);
    let place = log.silent.binary_search_by_key(&node, |silent| silent.node);
    match (event.kind(), place) {
        (EventKind::LeaderElected, _) => {
            let is_new = event.term > log.term;
            log.term = log.term.max(event.term);
            is_new
        }
        (EventKind::DatanodeDead, Err(place)) => {
            let since_ns = event.time_ns.saturating_sub(event.lasted_ns);
            log.silent.insert(place, SilentDatanode { node, since_ns });
            true
        }
        (EventKind::DatanodeLive, Ok(place)) => {
            event.lasted_ns = event.time_ns.saturating_sub(log.silent.remove(place).since_ns);
            true
        }
        (EventKind::DatanodeDead | EventKind::DatanodeLive, _) => false,
        (EventKind::DatanodeForgotten, place) => {
            if let Ok(place) = place {
                log.silent.remove(place);
            }
            let is_of_namenode = |one: &Event| {
                matches!(one.kind(), EventKind::NamenodeJoined | EventKind::NamenodeUnreachable)
            };
            log.standing.retain(|one| one.node != event.node || is_of_namenode(one));
            true
        }
        (EventKind::DatanodeState, _) => {
            log.standing.retain(|one| (one.node, one.kind()) != (event.node, EventKind::DatanodeDrained));
            true
        }
        (
            EventKind::NamenodeJoined
            | EventKind::NamenodeUnreachable
            | EventKind::DirectoryFailed
            | EventKind::DatanodeDrained,
            _,
        ) => {
            let is_new = begins(log, event);
            log.standing.extend(is_new.then(|| event.clone()));
            is_new
        }
        (EventKind::NamenodeReachable, _) => {
            let Some(place) = standing(log, EventKind::NamenodeUnreachable, event) else { return false };
            event.lasted_ns = event.time_ns.saturating_sub(log.standing.remove(place).time_ns);
            true
        }
        (EventKind::NamenodeLeft, _) => {
            end(log, EventKind::NamenodeUnreachable, event);
            end(log, EventKind::NamenodeJoined, event)
        }
        (EventKind::DirectoryCleared, _) => end(log, EventKind::DirectoryFailed, event),
        (kind @ (EventKind::ChunksWhole | EventKind::ChunksLacking | EventKind::ChunksMissing), _) => {
            if chunks(log) == kind {
                return false;
            }
            if log.chunks_since_ns != 0 {
                event.lasted_ns = event.time_ns.saturating_sub(log.chunks_since_ns);
            }
            (log.chunks, log.chunks_since_ns) = (kind.into(), event.time_ns);
            true
        }
        _ => true,
    }
}

/// Returns the recorded state of the chunks. A cluster begins with none that lacks anything.
pub fn chunks(log: &EventLog) -> EventKind {
    match log.chunks() {
        EventKind::Unspecified => EventKind::ChunksWhole,
        kind => kind,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000_000;

    fn event(kind: EventKind, node: u64, second: i64) -> Event {
        Event { kind: kind.into(), node, time_ns: second * SECOND, ..Event::default() }
    }

    #[test]
    fn a_repeated_observation_leaves_no_trace() {
        let mut log = EventLog::default();
        let dead = Event { lasted_ns: 10 * SECOND, ..event(EventKind::DatanodeDead, 3, 100) };
        assert!(add(&mut log, dead.clone(), 200 * SECOND));
        assert!(!add(&mut log, dead, 201 * SECOND), "the answer to the first was lost");
        assert_eq!((silent_since(&log, 3), silent_since(&log, 2)), (Some(90 * SECOND), None));
        assert!(!add(&mut log, event(EventKind::DatanodeLive, 2, 110), 200 * SECOND), "it was never dead");
        assert!(add(&mut log, event(EventKind::DatanodeLive, 3, 120), 200 * SECOND));
        assert_eq!(log.events[1].lasted_ns, 30 * SECOND);
        assert!(log.silent.is_empty());
        let led = |term| Event { term, ..event(EventKind::LeaderElected, 1, 130) };
        assert_eq!(
            [5, 5, 4, 6].map(|term| add(&mut log, led(term), 200 * SECOND)),
            [true, false, false, true]
        );
        assert!(!add(&mut log, event(EventKind::ChunksWhole, 0, 140), 200 * SECOND), "they always were");
        assert!(add(&mut log, event(EventKind::ChunksLacking, 0, 150), 200 * SECOND));
        assert!(add(&mut log, event(EventKind::ChunksWhole, 0, 178), 200 * SECOND));
        assert_eq!(log.events.last().unwrap().lasted_ns, 28 * SECOND);
        assert_eq!(log.events.iter().map(|event| event.number).collect::<Vec<_>>(), [1, 2, 3, 4, 5, 6]);
    }

    #[test]
    fn the_record_stays_bounded_and_no_event_comes_from_the_future() {
        let mut log = EventLog::default();
        for number in 0..MAX_EVENTS as i64 + 10 {
            let name = "x".repeat(10 * MAX_TEXT);
            let event = Event { name, ..event(EventKind::SettingChanged, 0, number) };
            assert!(add(&mut log, event, 5 * SECOND));
        }
        assert_eq!((log.events.len(), log.events[0].number), (MAX_EVENTS, 11));
        assert!(log.events.iter().all(|event| event.time_ns <= 5 * SECOND && event.name.len() == MAX_TEXT));
        assert_eq!(recent(&log).len(), RECENT_EVENTS);
    }

    #[test]
    fn a_lasting_state_begins_once_and_ends_once() {
        use EventKind::*;
        let mut log = EventLog::default();
        let mut added = |kinds: &[EventKind]| -> Vec<bool> {
            kinds.iter().map(|kind| add(&mut log, event(*kind, 3, 1), SECOND)).collect()
        };
        assert_eq!(added(&[NamenodeLeft, NamenodeJoined, NamenodeJoined]), [false, true, false]);
        assert_eq!(added(&[DirectoryFailed, DirectoryCleared, DirectoryCleared]), [true, true, false]);
        assert_eq!(
            added(&[DatanodeDrained, DatanodeDrained, DatanodeState, DatanodeDrained]),
            [true, false, true, true]
        );
        assert_eq!(
            added(&[DirectoryFailed, DatanodeForgotten, NamenodeLeft]),
            [true; 3],
            "namenode 3 is not datanode 3"
        );
        assert_eq!(log.standing, []);
    }

    #[test]
    fn a_namenode_is_unreachable_until_it_returns_or_leaves() {
        use EventKind::*;
        let mut log = EventLog::default();
        let mut added = |kind, second| add(&mut log, event(kind, 3, second), 100 * SECOND);
        assert!(added(NamenodeJoined, 1) && !added(NamenodeReachable, 2));
        assert!(added(NamenodeUnreachable, 3) && !added(NamenodeUnreachable, 4));
        assert!(added(DatanodeForgotten, 5) && added(NamenodeReachable, 33));
        assert!(added(NamenodeUnreachable, 40) && added(NamenodeLeft, 50));

        assert_eq!(log.events[3].lasted_ns, 30 * SECOND);
        assert_eq!(log.standing, []);
    }

    #[test]
    fn many_acts_do_not_displace_a_failure() {
        let mut log = EventLog::default();
        add(&mut log, event(EventKind::DatanodeDead, 3, 1), SECOND);
        for _ in 0..MAX_EVENTS {
            make_room(&mut log, EventKind::Administered, MAX_ACTS);
            add(&mut log, event(EventKind::Administered, 0, 1), SECOND);
        }
        assert_eq!((log.events.len(), log.events[0].kind()), (MAX_EVENTS / 2 + 1, EventKind::DatanodeDead));
    }
}
