//! Settings of a running cluster, which all leaders follow instead of their own configuration.

use cairn_proto::capability::RANGES_SETTING;
use cairn_proto::fs::{
    ChangeSetting, Cred, Event, EventKind, ListSettings, Setting, SettingInfo, SettingList, answer, outcome,
};
use cairn_proto::store::Meta;
use cairn_proto::trash::{MAX_NAMES_SETTING, MIN_AGE_SETTING, UNLINKS_SETTING};
use cairn_proto::{Error, ErrorCode};

use crate::error::{ApplyResult, NOTHING};
use crate::events;
use crate::levels::{LEVEL_0_2, LEVEL_0_3, LEVEL_0_4, LEVEL_0_5};
use crate::records;
use crate::store::{StoreError, View};
use crate::txn::batch::Batch;

const MS: i64 = 1_000_000;
const DAY_MS: u64 = 24 * 3_600_000;

/// Name of the setting that makes the cluster read-only.
pub const SAFE_MODE: &str = cairn_proto::safe_mode::SETTING;
/// Name of the setting for the time for which the chunks of a backup are held.
pub const BACKUP_HOLD_MS: &str = "backup_hold_ms";
/// Name of the setting for the silence after which a datanode gets no new chunks.
pub const SUSPECT_AFTER_MS: &str = "suspect_after_ms";
/// Name of the setting for the silence after which a datanode is dead.
pub const DEAD_AFTER_MS: &str = "dead_after_ms";
/// Name of the setting for the rate of repair on each datanode.
pub const REPAIR_RATE: &str = "repair_bytes_per_second";
/// Name of the setting for the rate of compaction on each datanode.
pub const COMPACTION_RATE: &str = "compaction_bytes_per_second";
/// Name of the setting for the longest time for which repair waits for a dead datanode.
pub const REPAIR_WAIT_MS: &str = "repair_wait_ms";
/// Name of the setting for the fewest replicas of a new chunk.
pub const MIN_REPLICAS: &str = "min_replicas";
const REQUIRE_ENCRYPTION: &str = "require_encryption";
const DEFAULT_REPLICATION: &str = "default_replication";
/// Name of the setting for the trash, which has a command of its own, too.
pub const TRASH_KEEP_MS: &str = "trash_keep_ms";
/// Time for which a new cluster keeps removed files in the trash, in milliseconds.
pub const DEFAULT_TRASH_KEEP_MS: u64 = DAY_MS;

/// A setting with its unit and the values that it can have.
struct Definition {
    name: &'static str,
    unit: &'static str,
    values: (u64, u64),
    about: &'static str,
}

const fn define(
    name: &'static str,
    unit: &'static str,
    values: (u64, u64),
    about: &'static str,
) -> Definition {
    Definition { name, unit, values, about }
}

/// All settings. A new one needs a feature level of its own, because earlier versions reject it.
const DEFINITIONS: [Definition; 15] = [
    define(
        BACKUP_HOLD_MS,
        "ms",
        (0, 3650 * DAY_MS),
        "time for which the data of a metadata backup is held; 0: off",
    ),
    define(
        COMPACTION_RATE,
        "bytes/s",
        (0, u64::MAX),
        "compaction for each datanode (default: for each disk); 0: no limit; 1: paused",
    ),
    define(DEAD_AFTER_MS, "ms", (1000, 30 * DAY_MS), "silence after which a datanode is dead"),
    define(DEFAULT_REPLICATION, "", (1, 16), "replicas of new files"),
    define(
        MIN_REPLICAS,
        "",
        (1, 16),
        "fewest replicas of new data while datanodes are down (from 3 datanodes on)",
    ),
    define(
        RANGES_SETTING,
        "switch",
        (0, 1),
        "with TLS, datanodes give a user only the bytes of readable files",
    ),
    define(
        REPAIR_RATE,
        "bytes/s",
        (0, u64::MAX),
        "repair for each datanode (default: more with over 4 disks); 0: no limit; 1: paused",
    ),
    define(
        REPAIR_WAIT_MS,
        "ms",
        (0, 30 * DAY_MS),
        "longest wait for a full datanode before chunks not in danger are copied",
    ),
    define(
        REQUIRE_ENCRYPTION,
        "switch",
        (0, 1),
        "disks that are not encrypted are reported, and new ones refused",
    ),
    define(SAFE_MODE, "switch", (0, 1), "the cluster rejects changes"),
    define(SUSPECT_AFTER_MS, "ms", (1000, 30 * DAY_MS), "silence after which a datanode gets no new chunks"),
    define(TRASH_KEEP_MS, "ms", (0, 3650 * DAY_MS), "time for which removed files are kept; 0: off"),
    define(MAX_NAMES_SETTING, "", (1, 1_000_000_000), "most names that the trash keeps for mounts and S3"),
    define(
        MIN_AGE_SETTING,
        "ms",
        (0, 3650 * DAY_MS),
        "age below which a file that is removed alone is kept for only 10 minutes",
    ),
    define(UNLINKS_SETTING, "switch", (0, 1), "the trash keeps what mounts and S3 remove"),
];

/// Returns the settings that a cluster has at its feature level.
fn definitions(meta: &Meta) -> impl Iterator<Item = &'static Definition> + use<> {
    let level = meta.feature_level;
    DEFINITIONS.iter().filter(move |definition| match definition.name {
        BACKUP_HOLD_MS => level >= LEVEL_0_2,
        REPAIR_WAIT_MS => level >= LEVEL_0_2,
        MIN_REPLICAS | RANGES_SETTING => level >= LEVEL_0_3,
        MAX_NAMES_SETTING | MIN_AGE_SETTING | UNLINKS_SETTING => level >= LEVEL_0_4,
        REQUIRE_ENCRYPTION => level >= LEVEL_0_5,
        _ => true,
    })
}

fn definition(meta: &Meta, name: &str) -> Result<&'static Definition, Error> {
    let found = definitions(meta).find(|definition| definition.name == name);
    found.ok_or_else(|| {
        ErrorCode::Invalid.because(format!("no setting {name:?}; `cairn config ls` lists them"))
    })
}

/// Returns the value that the cluster has for a setting; `None`: the configuration of the namenodes counts.
pub fn value(meta: &Meta, name: &str) -> Option<u64> {
    match name {
        DEFAULT_REPLICATION => Some(u64::from(meta.default_replication)),
        TRASH_KEEP_MS => Some(u64::try_from(meta.trash_keep_ns / MS).unwrap_or(0)),
        _ => meta.settings.iter().find(|setting| setting.name == name).map(|setting| setting.value),
    }
}

/// Returns the value of [`MIN_REPLICAS`].
pub fn min_replicas(meta: &Meta) -> u64 {
    value(meta, MIN_REPLICAS).unwrap_or(1)
}

/// Returns whether the cluster requires encrypted disks.
pub fn requires_encryption(meta: &Meta) -> bool {
    value(meta, REQUIRE_ENCRYPTION) == Some(1)
}

/// Changes a setting, or goes back to the configuration of the namenodes.
pub(crate) fn change(
    batch: &mut Batch,
    cred: &Cred,
    request: &ChangeSetting,
) -> ApplyResult<outcome::Result> {
    if cred.uid != 0 {
        return Err(ErrorCode::NotPermitted.because("only root may change settings").into());
    }
    let Definition { name, unit, values: (lowest, highest), .. } = definition(&batch.meta, &request.name)?;
    if let Some(value) = request.value.filter(|value| !(lowest..=highest).contains(&value)) {
        let what = format!("{name}: {value} is not in {lowest}..={highest} {unit}");
        return Err(ErrorCode::Invalid.because(what.trim_end()).into());
    }
    let before = value(&batch.meta, name);
    match (*name, request.value) {
        (DEFAULT_REPLICATION, Some(value)) => {
            batch.meta.default_replication = u32::try_from(value).unwrap_or(u32::MAX);
        }
        (DEFAULT_REPLICATION, None) => {
            return Err(ErrorCode::Invalid.because(format!("{name} always has a value: set another")).into());
        }
        (TRASH_KEEP_MS, value) => {
            batch.meta.trash_keep_ns = i64::try_from(value.unwrap_or(0)).unwrap_or(0).saturating_mul(MS);
        }
        (_, value) => {
            batch.meta.settings.retain(|setting| setting.name != *name);
            batch.meta.settings.extend(value.map(|value| Setting { name: (*name).into(), value }));
        }
    }
    if value(&batch.meta, name) != before {
        record_change(batch, name, request.uid.unwrap_or(cred.uid))?;
    }
    Ok(NOTHING)
}

/// Records the new value of a setting as an event.
pub(crate) fn record_change(batch: &mut Batch, name: &str, uid: u32) -> Result<(), StoreError> {
    let unit = DEFINITIONS.iter().find(|definition| definition.name == name).map_or("", |found| found.unit);
    let value = value(&batch.meta, name).map_or("as configured".into(), |value| format!("{value} {unit}"));
    let event = Event {
        kind: EventKind::SettingChanged.into(),
        name: name.into(),
        value: value.trim_end().into(),
        uid: Some(uid),
        ..Event::default()
    };
    events::record(batch, event)
}

/// Returns all settings; the leader adds the values that it has from its configuration.
pub(crate) fn list(view: &dyn View, _: &ListSettings) -> ApplyResult<answer::Result> {
    let meta = records::meta(view)?.unwrap_or_default();
    let describe = |definition: &Definition| {
        let value = value(&meta, definition.name);
        SettingInfo {
            name: definition.name.into(),
            value: value.unwrap_or(0),
            changed: value.is_some(),
            unit: definition.unit.into(),
            about: definition.about.into(),
        }
    };
    Ok(answer::Result::Settings(SettingList { settings: definitions(&meta).map(describe).collect() }))
}
