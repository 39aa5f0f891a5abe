//! Raises the cluster's feature level, after which you cannot downgrade: a leader to the last release's when it takes over,
//! and an administrator to this program's.

use cairn_metadata::records;
use cairn_ops::upgrade::older_namenodes;
use cairn_proto::fs::{Command, Event, EventKind, NamenodeInfo, RaiseFeatureLevel, RecordEvents, mutation};
use cairn_proto::limits::{FEATURE_LEVEL, MIN_FEATURE_LEVEL};
use cairn_proto::store::Meta;
use cairn_proto::version::{MIN_VERSION, VERSION};
use cairn_proto::{Error, ErrorCode};

use crate::membership::member::Member;
use crate::propose::own;

/// Returns the commands that a new leader needs before it may serve the cluster of `meta`.
///
/// They wait for no member. Only namenodes that support the level vote for this leader and commit its entries.
pub fn before_serving(meta: &Meta) -> Vec<Command> {
    let is_formed = !meta.cluster_id.is_empty();
    if !is_formed || meta.feature_level >= MIN_FEATURE_LEVEL {
        return Vec::new();
    }

    tracing::warn!(
        previous = meta.feature_level,
        level = MIN_FEATURE_LEVEL,
        "raising the feature level: no version before {MIN_VERSION} will run this cluster any more"
    );
    raise(MIN_FEATURE_LEVEL, MIN_VERSION, None)
}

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

    member.log_clock.write(&member.group, raise(FEATURE_LEVEL, VERSION, uid)).await?;
    tracing::info!(previous, level = FEATURE_LEVEL, "upgrade finalized");
    Ok(previous)
}

/// Returns the commands that raise the level to that of `version`, and record who has asked for it.
fn raise(level: u32, version: &str, uid: Option<u32>) -> Vec<Command> {
    let event = Event {
        kind: EventKind::UpgradeFinalized.into(),
        name: version.into(),
        value: level.to_string(),
        uid,
        ..Event::default()
    };
    // In this order, because the previous level may have no events.
    vec![
        own(mutation::Op::RaiseFeatureLevel(RaiseFeatureLevel { level })),
        own(mutation::Op::RecordEvents(RecordEvents { events: vec![event] })),
    ]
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
