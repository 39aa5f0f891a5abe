//! Events of a cluster as text and as JSON.

use cairn_proto::fs::{Event, EventKind};
use cairn_proto::units::{self, size};
use serde_json::{Value, json};

use crate::health::counted;

/// Returns the name of a kind of event, for scripts.
pub fn kind_name(kind: EventKind) -> &'static str {
    match kind {
        EventKind::Unspecified => "unknown",
        EventKind::LeaderElected => "leader_elected",
        EventKind::DatanodeAdded => "datanode_added",
        EventKind::DatanodeDead => "datanode_dead",
        EventKind::DatanodeLive => "datanode_live",
        EventKind::DatanodeState => "datanode_state",
        EventKind::ChunksWhole => "chunks_whole",
        EventKind::ChunksLacking => "chunks_under_replicated",
        EventKind::ChunksMissing => "chunks_missing",
        EventKind::SettingChanged => "setting_changed",
        EventKind::UpgradeFinalized => "upgrade_finalized",
        EventKind::Restored => "restored",
        EventKind::RestoreAccepted => "restore_accepted",
        EventKind::DatanodeForgotten => "datanode_forgotten",
        EventKind::BackupHoldBroken => "backup_hold_broken",
        EventKind::ScheduleChanged => "schedule_changed",
        EventKind::Administered => "administered",
        EventKind::DirectoryAdded => "directory_added",
        EventKind::DirectoryFailed => "directory_failed",
        EventKind::DirectoryCleared => "directory_cleared",
        EventKind::DatanodeDrained => "datanode_drained",
        EventKind::NamenodeJoined => "namenode_joined",
        EventKind::NamenodeLeft => "namenode_left",
        EventKind::NamenodeUnreachable => "namenode_unreachable",
        EventKind::NamenodeReachable => "namenode_reachable",
        EventKind::TrashPurgedEarly => "trash_purged_early",
    }
}

/// Describes an event in a sentence. `user` names a user.
pub fn describe(event: &Event, user: impl FnOnce(u32) -> String) -> String {
    let (name, value) = (&event.name, &event.value);
    let after = match event.lasted_ns {
        0 => String::new(),
        lasted_ns => format!(" after {}", span_of_ns(lasted_ns)),
    };
    let by = event.uid.map(|uid| format!(", by {}", user(uid))).unwrap_or_default();
    match event.kind() {
        EventKind::LeaderElected => format!("namenode {} ({name}) leads, term {}", event.node, event.term),
        EventKind::DatanodeAdded => format!("datanode {} ({name}) joined", event.node),
        EventKind::DatanodeDead => {
            format!("datanode {} ({name}) is dead: silent for {}", event.node, span_of_ns(event.lasted_ns))
        }
        EventKind::DatanodeLive => format!("datanode {} ({name}) is back{after}", event.node),
        EventKind::DatanodeState => format!("datanode {} ({name}): {value}{by}", event.node),
        EventKind::ChunksWhole => format!("all chunks have their replicas again{after}"),
        EventKind::ChunksLacking if event.bytes == 0 => {
            format!("{} under-replicated", counted(event.chunks, "chunk"))
        }
        EventKind::ChunksLacking => {
            format!("{} under-replicated, {} to copy", counted(event.chunks, "chunk"), size(event.bytes))
        }
        EventKind::ChunksMissing => format!("{} missing", counted(event.chunks, "chunk")),
        EventKind::SettingChanged => format!("{name} = {}{by}", setting(value)),
        EventKind::UpgradeFinalized => format!("upgrade to {name} finalized: feature level {value}{by}"),
        EventKind::Restored if event.name.is_empty() => {
            "metadata is an old copy: a datanode has newer chunks".into()
        }
        EventKind::Restored => {
            format!(
                "metadata restored from {name}, whose last change was {} earlier",
                span_of_ns(event.lasted_ns)
            )
        }
        EventKind::DatanodeForgotten => format!("datanode {} ({name}) forgotten{by}", event.node),
        EventKind::RestoreAccepted => format!("restore accepted{by}"),
        EventKind::BackupHoldBroken => {
            "datanodes short of space: chunks that backups name were purged".into()
        }
        EventKind::ScheduleChanged => format!("schedule of {name}: {value}{by}"),
        EventKind::Administered if value.is_empty() => format!("{}{by}", act(name)),
        EventKind::Administered => format!("{}{by} (certificate of {value})", act(name)),
        EventKind::DirectoryAdded => format!("datanode {} ({name}): {value} is new and empty", event.node),
        EventKind::DirectoryFailed => format!("datanode {} ({name}): {value} failed", event.node),
        EventKind::DirectoryCleared => {
            format!("datanode {} ({name}): {value} works again, or was taken out", event.node)
        }
        EventKind::DatanodeDrained => {
            format!("datanode {} ({name}) is drained, and can be removed", event.node)
        }
        EventKind::NamenodeJoined => format!("namenode {} ({name}) is a member of the group", event.node),
        EventKind::NamenodeLeft => format!("namenode {} ({name}) has left the group", event.node),
        EventKind::NamenodeUnreachable => format!("namenode {} ({name}) is unreachable", event.node),
        EventKind::NamenodeReachable => format!("namenode {} ({name}) is back{after}", event.node),
        EventKind::TrashPurgedEarly => name.clone(),
        EventKind::Unspecified => format!("an event of a later version: {name} {value}"),
    }
}

/// Formats the value of a setting, which is recorded as a number and its unit.
fn setting(value: &str) -> String {
    match value.split_once(' ').map(|(number, unit)| (number.parse::<u64>(), unit)) {
        Some((Ok(0), "switch")) => "off".into(),
        Some((Ok(_), "switch")) => "on".into(),
        Some((Ok(ms), "ms")) => units::span(ms),
        Some((Ok(bytes), "bytes/s")) => format!("{}/s", size(bytes)),
        _ => value.into(),
    }
}

/// Gives the size of a quota its unit. The recorded sentence cannot change: old log entries must replay to the same state.
fn act(sentence: &str) -> String {
    let quota = sentence.strip_prefix("quota of ").and_then(|rest| rest.split_once(" bytes"));
    match quota.map(|(bytes, rest)| (bytes.parse::<u64>(), rest)) {
        Some((Ok(bytes), rest)) => format!("quota of {}{rest}", size(bytes)),
        _ => sentence.into(),
    }
}

/// Returns an event for programs.
pub fn as_json(event: &Event) -> Value {
    let text = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
    let number = |number: u64| Some(number).filter(|number| *number != 0);
    json!({
        "number": event.number, "time_ns": event.time_ns, "kind": kind_name(event.kind()),
        "node": number(event.node), "name": text(&event.name), "value": text(&event.value),
        "chunks": number(event.chunks), "bytes": number(event.bytes), "term": number(event.term),
        "lasted_ns": Some(event.lasted_ns).filter(|lasted_ns| *lasted_ns != 0), "uid": event.uid,
        "text": describe(event, |uid| format!("uid {uid}")),
    })
}

/// Formats a duration of a status or an event, where it is in nanoseconds. A negative one counts as none.
pub(crate) fn span_of_ns(ns: i64) -> String {
    units::span(u64::try_from(ns / 1_000_000).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_times_have_units() {
        let text = |kind: EventKind, name: &str, value: &str| {
            let event =
                Event { kind: kind.into(), name: name.into(), value: value.into(), ..Event::default() };
            describe(&event, |uid| uid.to_string())
        };
        for (value, shown) in [
            ("86400000 ms", "1 d"),
            ("52428800 bytes/s", "50.0 MiB/s"),
            ("0 switch", "off"),
            ("3", "3"),
            ("as configured", "as configured"),
        ] {
            assert_eq!(text(EventKind::SettingChanged, "x", value), format!("x = {shown}"));
        }
        let quota =
            text(EventKind::Administered, "quota of 1048576 bytes and 9 inodes set on /2048 bytes", "");
        assert_eq!(quota, "quota of 1.0 MiB and 9 inodes set on /2048 bytes");
    }

    #[test]
    fn events_are_sentences() {
        let event = |kind: EventKind| Event {
            kind: kind.into(),
            node: 3,
            name: "dn3".into(),
            lasted_ns: 300_000_000_000,
            ..Event::default()
        };
        let text = |event: &Event| describe(event, |uid| format!("user{uid}"));
        assert_eq!(text(&event(EventKind::DatanodeDead)), "datanode 3 (dn3) is dead: silent for 5 min");
        assert_eq!(text(&event(EventKind::DatanodeLive)), "datanode 3 (dn3) is back after 5 min");
        assert_eq!(text(&event(EventKind::ChunksWhole)), "all chunks have their replicas again after 5 min");
        let state =
            Event { value: "decommissioning".into(), uid: Some(0), ..event(EventKind::DatanodeState) };
        assert_eq!(text(&state), "datanode 3 (dn3): decommissioning, by user0");
        assert_eq!(as_json(&state)["text"], "datanode 3 (dn3): decommissioning, by uid 0");
        assert_eq!(as_json(&state)["kind"], "datanode_state");
        let (name, value) = ("balancing begun".into(), "user anna".into());
        let act = Event { name, value, uid: Some(0), ..event(EventKind::Administered) };
        assert_eq!(text(&act), "balancing begun, by user0 (certificate of user anna)");
    }
}
