//! The disks that each datanode last reported. Every namenode keeps them, because a new leader never hears from a dead host.

use std::collections::BTreeMap;

use serde_json::Value;

use super::api::ApiResponse;

/// The disks of each datanode, as `/api/disks` has them.
#[derive(Default)]
pub struct LastDisks(BTreeMap<u64, Value>);

impl LastDisks {
    /// Adds the remembered disks to datanodes that have none in this answer, and remembers the result.
    pub(super) fn complete(&mut self, response: ApiResponse) -> ApiResponse {
        let mut all: Value = serde_json::from_str(&response.json).unwrap_or_default();
        let Some(nodes) = all.get_mut("datanodes").and_then(Value::as_array_mut) else { return response };
        let mut known = std::mem::take(&mut self.0);
        for node in nodes {
            let number = node["node"].as_u64().unwrap_or_default();
            if let Some(disks) = known.remove(&number).filter(|_| node["disks"].get(0).is_none()) {
                node["disks"] = disks;
            }
            self.0.insert(number, node["disks"].clone());
        }
        ApiResponse::of(all)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_datanode_keeps_its_disks_until_it_reports_others_or_is_forgotten() {
        let answer = |node: u32, disks: &[&str]| {
            ApiResponse::of(json!({ "datanodes": [{ "node": node, "disks": disks }] }))
        };
        let mut last = LastDisks::default();
        last.complete(answer(1, &["a"]));
        assert_eq!(last.complete(ApiResponse::refusal(503, "no leader")).status, 503);
        assert_eq!(last.complete(answer(1, &[])), answer(1, &["a"]));
        assert_eq!(last.complete(answer(1, &["b"])), answer(1, &["b"]));
        last.complete(answer(2, &[]));
        assert_eq!(last.complete(answer(1, &[])), answer(1, &[]));
    }
}
