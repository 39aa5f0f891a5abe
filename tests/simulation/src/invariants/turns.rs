//! What a writer got acknowledged stays, although another one has taken the lock from it.

use cairn_engine::Cluster;

use super::retry;
use crate::client::turns::{PATH, RECORD};
use crate::client::{at, root};
use crate::history::History;

/// Reads each acknowledged record at its offset.
pub async fn check(cluster: &Cluster, history: &History) {
    let written = history.records().written_in_turn.clone();
    if written.is_empty() {
        return;
    }
    let attr = match retry!(cluster.stat(&root(), at(PATH), false)) {
        Ok(attr) => attr,
        Err(error) => return history.violation(format!("{PATH} cannot be opened: {error}")),
    };
    let file = cluster.open(&root(), attr);
    for (offset, record) in written {
        match file.read_at(offset, RECORD as usize).await {
            Ok(found) if found == record => {}
            Ok(_) => history.violation(format!("{PATH}: the record at {offset} was overwritten")),
            Err(error) => history.violation(format!("{PATH} cannot be read at {offset}: {error}")),
        }
    }
}
