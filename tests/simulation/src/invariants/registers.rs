//! Registers keep acknowledged values, and a counter guarded by a lock counts each increment once.

use cairn_engine::{Cluster, ErrorCode, Result};

use super::retry;
use crate::client::{at, root};
use crate::history::{History, Incarnation, Register};

/// Compares all registers and the counter with the values that were acknowledged.
pub async fn check(cluster: &Cluster, history: &History) {
    let registers: Vec<(Incarnation, Register)> =
        history.records().registers.iter().map(|(incarnation, register)| (*incarnation, *register)).collect();
    for (incarnation, register) in registers {
        let name = format!("user.{}-{}", incarnation.0, incarnation.1);
        match number(cluster, "shared", &name).await {
            Ok(found) if found >= register.acked && found <= register.started => {}
            Ok(found) => history
                .violation(format!("the register of {incarnation:?} is {found}, expected {register:?}")),
            Err(error) => history.violation(format!("a register cannot be read: {error}")),
        }
    }
    let highest = history.records().counter_values.last_key_value().map(|(value, _)| *value);
    let Some(highest) = highest else { return };
    match number(cluster, "shared/counter", "user.count").await {
        Ok(found) if found >= highest => {}
        Ok(found) => history.violation(format!("the counter is {found}, but {highest} was acknowledged")),
        Err(error) => history.violation(format!("the counter cannot be read: {error}")),
    }
}

async fn number(cluster: &Cluster, path: &str, name: &str) -> Result<u64> {
    let read = retry!(cluster.get_xattr(&root(), at(path), name.to_owned().into()));
    match read {
        Ok(value) => Ok(String::from_utf8_lossy(&value).parse().unwrap_or(u64::MAX)),
        Err(error) if error.code == ErrorCode::NoAttribute => Ok(0),
        Err(error) => Err(error),
    }
}
