//! Chooses the next pod of a rolling restart. The StatefulSets have the strategy `OnDelete`: Kubernetes itself would look
//! only at readiness, and a hook of a pod can delay its end but not refuse it.

use anyhow::{Result, bail};
use serde_json::Value;

use super::api::Api;

/// The pod of a namenode or datanode.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pod {
    /// Its name, which is also the first label of its node's address.
    pub name: String,
    /// Tells it from earlier and later pods of this name.
    pub uid: String,
    /// Whether it was made from an earlier template than its StatefulSet has.
    pub is_outdated: bool,
    /// Whether its node runs, which is its first container.
    pub runs: bool,
    /// Whether it is ready, and is not being deleted.
    pub is_ready: bool,
}

/// Returns the pods of these StatefulSets, in this order.
pub async fn pods_of(api: &Api, sets: &[String]) -> Result<Vec<Pod>> {
    let mut all = Vec::new();
    for name in sets {
        let (set, list) = api.stateful_set(name).await?;
        all.extend(pods(&set, &list));
    }
    Ok(all)
}

/// Returns the pods that a StatefulSet is to have, in the order of their numbers. One that is missing or being deleted will
/// come back up to date.
fn pods(set: &Value, list: &Value) -> Vec<Pod> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let items = |value: &'_ Value| value.as_array().cloned().unwrap_or_default();
    let is_observed = set["status"]["observedGeneration"] == set["metadata"]["generation"];
    let (listed, wanted) = (items(&list["items"]), &set["status"]["updateRevision"]);
    let pod = |number| {
        let name = format!("{}-{number}", text(&set["metadata"]["name"]));
        let is_it =
            |pod: &&Value| pod["metadata"]["name"] == name && pod["metadata"]["deletionTimestamp"].is_null();
        let found = listed.iter().find(is_it).unwrap_or(&Value::Null);
        let (revision, status) = (&found["metadata"]["labels"]["controller-revision-hash"], &found["status"]);
        let node = &found["spec"]["containers"][0]["name"];
        Pod {
            uid: text(&found["metadata"]["uid"]),
            is_outdated: is_observed && !found.is_null() && revision != wanted,
            runs: items(&status["containerStatuses"])
                .iter()
                .any(|one| one["name"] == *node && !one["state"]["running"].is_null()),
            is_ready: items(&status["conditions"])
                .iter()
                .any(|one| one["type"] == "Ready" && one["status"] == "True"),
            name,
        }
    };
    (0..set["spec"]["replicas"].as_u64().unwrap_or(0)).map(pod).collect()
}

/// Returns the pod to restart next, in the order of `pods` but the `leader` last; an error if it has to wait.
pub fn next<'a>(pods: &'a [Pod], leader: &str) -> Result<Option<&'a Pod>> {
    let outdated = || pods.iter().filter(|pod| pod.is_outdated);
    // A pod that a bad template has broken is mended by the next one.
    if let Some(broken) = outdated().find(|pod| !pod.is_ready) {
        return Ok(Some(broken));
    }
    let next = outdated().min_by_key(|pod| pod.name == leader);
    match pods.iter().find(|pod| !pod.is_ready) {
        Some(awaited) if next.is_some() => bail!("{} is not ready", awaited.name),
        _ => Ok(next),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// `states`: a word for each pod, with `o` if it is outdated and `r` if it is ready. Pod 1 leads.
    fn step(states: &str) -> String {
        let pod = |(number, state): (usize, &str)| Pod {
            name: number.to_string(),
            uid: String::new(),
            is_outdated: state.contains('o'),
            runs: true,
            is_ready: state.contains('r'),
        };
        match next(&Vec::from_iter(states.split(' ').enumerate().map(pod)), "1") {
            Ok(pod) => pod.map_or("done".into(), |pod| pod.name.clone()),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn pods_restart_one_at_a_time_and_the_leader_last() {
        assert_eq!(["or or or", "r or or", "r or r", "r - r"].map(step), ["0", "2", "1", "done"]);
    }

    #[test]
    fn a_new_pod_that_fails_stops_the_rollout_until_the_template_changes_again() {
        assert_eq!(["- or or", "or or o"].map(step), ["0 is not ready", "2"]);
    }

    #[test]
    fn a_pod_that_is_missing_or_being_deleted_is_awaited() {
        let mut set = json!({
            "metadata": {"name": "s", "generation": 2}, "spec": {"replicas": 4},
            "status": {"observedGeneration": 2, "updateRevision": "new"},
        });
        let pod = |name, revision, deleted: Option<&str>| {
            json!({
                "metadata": {"name": name, "deletionTimestamp": deleted, "labels": {"controller-revision-hash": revision}},
                "spec": {"containers": [{"name": "node"}]},
                "status": {
                    "conditions": [{"type": "Ready", "status": "True"}],
                    "containerStatuses": [{"name": "node", "state": {"running": {}}}],
                },
            })
        };
        let list = json!({"items": [pod("s-1", "old", None), pod("s-0", "new", None), pod("s-2", "old", Some("now"))]});
        let states = |set: &Value| {
            Vec::from_iter(pods(set, &list).iter().map(|pod| (pod.is_outdated, pod.runs, pod.is_ready)))
        };
        let awaited = (false, false, false);
        assert_eq!(states(&set), [(false, true, true), (true, true, true), awaited, awaited]);
        set["metadata"]["generation"] = 3.into();
        assert!(states(&set).iter().all(|(is_outdated, ..)| !is_outdated));
    }
}
