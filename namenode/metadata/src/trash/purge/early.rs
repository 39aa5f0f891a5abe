//! Records an event when the trash gives up something before its time.

use cairn_proto::fs::{Event, EventKind};
use cairn_proto::store::{EarlyPurge, EarlyPurgeCause};

use crate::events;
use crate::levels::LEVEL_0_5;
use crate::store::StoreError;
use crate::txn::batch::Batch;

/// Time for which an event stands for further purges with its cause. At a limit, each removal makes one.
const QUIET_NS: i64 = 60_000_000_000;

pub(crate) fn record(batch: &mut Batch, cause: EarlyPurgeCause) -> Result<(), StoreError> {
    let stands = |last: EarlyPurge| last.cause() == cause && batch.now - last.time_ns < QUIET_NS;
    if batch.meta.feature_level < LEVEL_0_5 || batch.meta.last_early_purge.is_some_and(stands) {
        return Ok(());
    }
    batch.meta.last_early_purge = Some(EarlyPurge { time_ns: batch.now, cause: cause.into() });

    // Every user can read the events, so they have no paths.
    let cause = match cause {
        EarlyPurgeCause::Datanodes => "datanodes need their space, or are being removed",
        EarlyPurgeCause::Namenode => "the disk of a namenode is full",
        EarlyPurgeCause::NameLimit => "it has more entries than `trash_max_names`",
        EarlyPurgeCause::YoungNameLimit => "programs remove too many temporary files; older files stay",
    };
    let name = format!("the trash deletes files before they expire: {cause}");
    events::record(batch, Event { kind: EventKind::TrashPurgedEarly.into(), name, ..Event::default() })
}
