//! Each append takes effect at most once: the shared log has no record twice, all acknowledged records at
//! their offsets, and no record that was never written.

use std::collections::BTreeMap;

use cairn_engine::{Cluster, ErrorCode};

use super::retry;
use crate::client::{at, root};
use crate::history::{History, LogAppend};

const RECORD: u64 = 16;

/// Reads the shared log record by record.
pub async fn check(cluster: &Cluster, history: &History) {
    let appended: BTreeMap<[u8; 16], LogAppend> = history.records().appended.clone();
    if appended.is_empty() {
        return;
    }
    let attr = match retry!(cluster.stat(&root(), at("shared/log"), false)) {
        Ok(attr) => attr,
        Err(error)
            if error.code == ErrorCode::NotFound
                && appended.values().all(|append| append.offset.is_none()) =>
        {
            return;
        }
        Err(error) => return history.violation(format!("the shared log cannot be opened: {error}")),
    };
    if attr.size % RECORD != 0 {
        return history.violation(format!("the shared log has a partial record: {} bytes", attr.size));
    }
    let file = cluster.open(&root(), attr);
    let mut found: BTreeMap<[u8; 16], u64> = BTreeMap::new();
    for offset in (0..attr.size).step_by(RECORD as usize) {
        match file.read_at(offset, RECORD as usize).await {
            Ok(bytes) => {
                let record: [u8; 16] = bytes.as_ref().try_into().unwrap_or_default();
                if !appended.contains_key(&record) {
                    history.violation(format!(
                        "the shared log has {record:?} at {offset}, which no client appended"
                    ));
                }
                if let Some(before) = found.insert(record, offset) {
                    history.violation(format!("the shared log has {record:?} at {before} and at {offset}"));
                }
            }
            Err(error) => history.violation(format!("the shared log cannot be read at {offset}: {error}")),
        }
    }
    for (record, append) in &appended {
        let Some(offset) = append.offset else { continue };
        match found.get(record) {
            Some(found) if *found == offset => {}
            found => history.violation(format!("{record:?} was appended at {offset} and is at {found:?}")),
        }
    }
}
