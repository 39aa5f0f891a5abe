//! No acknowledged write is lost, reads return only bytes that were written at their offset, and snapshots do
//! not change.

use cairn_engine::{Cluster, ErrorCode};

use super::retry;
use crate::client::{at, directory, observe, root, snapshots};
use crate::event;
use crate::history::{History, Incarnation};
use crate::model::{DirectoryState, Model};

/// Compares all clients' directories with the results that the clients received.
pub async fn check(cluster: &Cluster, history: &History) {
    let models: Vec<(Incarnation, Model)> =
        history.records().models.iter().map(|(incarnation, model)| (*incarnation, model.clone())).collect();
    for (incarnation, model) in models {
        let directory = directory(incarnation);
        let states: Vec<&DirectoryState> = model.states.iter().collect();
        let observed = retry!(observe(cluster, &directory, &states));
        match observed {
            Ok(Some(_)) => event!("{directory} is in an expected state"),
            Ok(None) => {
                history.violation(format!("{directory} is in none of its {} possible states", states.len()))
            }
            Err(error) if error.code == ErrorCode::NotFound && !model.created => {}
            Err(error) => history.violation(format!("{directory} cannot be read: {error}")),
        }
        if model.created {
            check_snapshots(cluster, history, &directory, &model).await;
        }
    }
}

async fn check_snapshots(cluster: &Cluster, history: &History, directory: &str, model: &Model) {
    let list = match retry!(cluster.snapshots(&root(), Some(at(directory)))) {
        Ok(list) => list,
        Err(error) => {
            return history.violation(format!("snapshots of {directory} cannot be listed: {error}"));
        }
    };
    let existing: Vec<String> =
        list.iter().map(|snapshot| String::from_utf8_lossy(&snapshot.name).into_owned()).collect();
    for name in existing.iter().filter(|name| !model.snapshots.contains_key(*name)) {
        history.violation(format!("snapshot {name} of {directory} was removed and still exists"));
    }
    for (name, snapshot) in &model.snapshots {
        if !existing.contains(name) {
            if snapshot.is_confirmed {
                history.violation(format!("snapshot {name} of {directory} is missing"));
            }
            continue;
        }
        match retry!(observe(cluster, &snapshots::path(directory, name), &[&snapshot.state])) {
            Ok(Some(_)) => event!("snapshot {name} of {directory} is unchanged"),
            Ok(None) => history.violation(format!("snapshot {name} of {directory} has changed")),
            Err(error) => {
                history.violation(format!("snapshot {name} of {directory} cannot be read: {error}"));
            }
        }
    }
}
