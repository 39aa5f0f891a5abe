//! At most one client succeeds in creating a name exclusively, and the file belongs to that client.

use cairn_engine::{Cluster, ErrorCode};

use super::retry;
use crate::client::{at, root};
use crate::history::{History, Incarnation};

/// Checks that each file belongs to the client whose create succeeded. A second success is detected during
/// the run.
pub async fn check(cluster: &Cluster, history: &History) {
    let winners: Vec<(String, Incarnation)> =
        history.records().winners.iter().map(|(race, winner)| (race.clone(), *winner)).collect();
    for (race, (number, start)) in winners {
        let found = retry!(cluster.stat(&root(), at(&format!("shared/{race}")), false));
        match found {
            Ok(attr) if u64::from(attr.uid) == number * 1000 + start => {}
            Ok(attr) => history
                .violation(format!("{race} was created by client {number} and belongs to {}", attr.uid)),
            Err(error) if error.code == ErrorCode::NotFound => {
                history.violation(format!("{race} was created by client {number} and is missing"));
            }
            Err(error) => history.violation(format!("{race} cannot be read: {error}")),
        }
    }
}
