//! Finalizes an upgrade: raises the cluster's feature level to this program's, after which you cannot downgrade.

use bytes::Bytes;
use cairn_metadata::records;
use cairn_ops::upgrade::older_namenodes;
use cairn_proto::fs::{Event, EventKind, NamenodeInfo, RaiseFeatureLevel, RecordEvents, mutation, outcome};
use cairn_proto::limits::FEATURE_LEVEL;
use cairn_proto::version::VERSION;
use cairn_proto::{Error, ErrorCode};
use prost::Message;

use crate::membership::member::Member;
use crate::propose::own;

/// Finalizes the upgrade on behalf of the user `uid`, unless that is done. Returns the level that the cluster had.
pub async fn finalize(member: &Member, uid: Option<u32>) -> Result<u32, Error> {
    let _no_joiner = member.admission.lock().await;
    member.group.ensure_readable().await?;
    let previous = member.view(records::meta)?.map_or(0, |meta| meta.feature_level);
    if previous >= FEATURE_LEVEL {
        return Ok(previous);
    }
    // The levels are those in the answers to this call: a namenode may have been taken back a moment ago.
    member.group.require_all().await?;
    check_levels(&member.group.namenodes())?;
    let event = Event {
        kind: EventKind::UpgradeFinalized.into(),
        name: VERSION.into(),
        value: FEATURE_LEVEL.to_string(),
        uid,
        ..Event::default()
    };
    // In this order, because the previous level may have no events.
    let commands = vec![
        own(mutation::Op::RaiseFeatureLevel(RaiseFeatureLevel { level: FEATURE_LEVEL })),
        own(mutation::Op::RecordEvents(RecordEvents { events: vec![event] })),
    ];
    let batch = member.log_clock.entry(commands);
    for outcome in member.group.write(Bytes::from(batch.encode_to_vec())).await?.await? {
        if let Some(outcome::Result::Error(error)) = outcome.result {
            return Err(error.into());
        }
    }
    member.log_clock.resume(&member.view(records::meta)?.unwrap_or_default());
    tracing::info!(previous, level = FEATURE_LEVEL, "upgrade finalized");
    Ok(previous)
}

fn check_levels(namenodes: &[NamenodeInfo]) -> Result<(), Error> {
    let describe =
        |node: &NamenodeInfo| format!("namenode {} ({}) has version {}", node.id, node.address, node.version);
    let older: Vec<String> = older_namenodes(namenodes, FEATURE_LEVEL).map(describe).collect();
    if older.is_empty() {
        return Ok(());
    }
    Err(ErrorCode::UnsupportedVersion
        .because(format!("the upgrade to {VERSION} is not finalized: {}", older.join(", "))))
}
