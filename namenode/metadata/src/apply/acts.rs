//! The events of operations on the namespace that are acts of an administrator.

use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{Cred, change_mirror, outcome};

use crate::schedule::timing::interval_text;
use crate::store::StoreError;
use crate::txn::batch::Batch;
use crate::{events, path_of};

/// Records the event of an operation that has succeeded with `result`, if it has one.
pub(super) fn record(
    batch: &mut Batch,
    cred: &Cred,
    op: &Op,
    result: &outcome::Result,
) -> Result<(), StoreError> {
    let text = String::from_utf8_lossy;
    let (sentence, uid) = match (op, result) {
        (Op::SetQuota(request), outcome::Result::Usage(tree)) => {
            let limit = |limit: Option<u64>| limit.map_or("unlimited".into(), |limit| limit.to_string());
            let (bytes, names) = (limit(tree.max_bytes), limit(tree.max_names));
            (format!("quota of {bytes} bytes and {names} inodes set on {}", text(&tree.path)), request.uid)
        }
        // What users restore is their own business, as all their paths are: everybody can read the events.
        (Op::RestoreFromTrash(request), outcome::Result::Trash(item)) if cred.uid == 0 => {
            (format!("item {} of the trash restored to {}", request.item, text(&item.path)), None)
        }
        (Op::ChangeMirror(request), _) if matches!(request.step, Some(change_mirror::Step::Promote(_))) => {
            let path = request.at.as_ref().map(|at| path_of(batch, at)).unwrap_or_default();
            (format!("mirror {path} promoted"), None)
        }
        (Op::LockSnapshot(request), outcome::Result::Snapshot(snapshot)) => {
            let place =
                format!("{}/.snapshot/{}", text(&snapshot.path).trim_end_matches('/'), text(&snapshot.name));
            match request.lock_ms {
                0 => (format!("lock broken on {place}"), request.uid),
                lock_ms => (format!("lock for {} set on {place}", interval_text(lock_ms)), request.uid),
            }
        }
        _ => return Ok(()),
    };
    events::record_act(batch, sentence, uid.unwrap_or(cred.uid))
}
