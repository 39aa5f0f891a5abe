//! The log of events: which datanode died when, who led, and when all chunks had their replicas again.

use serde_json::Value;

use crate::support::{Cluster, make_tree, text};

fn events(cluster: &Cluster) -> Vec<Value> {
    let lines = cluster.ok(&["events", "--json"]);
    lines.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

fn kinds(events: &[Value]) -> Vec<&str> {
    events.iter().filter_map(|event| event["kind"].as_str()).collect()
}

#[test]
fn the_events_of_a_night_outlive_their_leader() {
    let cluster = Cluster::for_failover();
    let tree = cluster.scratch("tree");
    make_tree(&tree, 40, 1 << 18, 93);
    cluster.ok(&["put", text(&tree), "/tree"]);
    cluster.wait_healed();
    let victim = cluster.busiest_datanode();
    let wait_for = |what: &str, kind: &str| {
        cluster.wait_for(what, |_| kinds(&events(&cluster)).contains(&kind));
    };
    wait_for("the first leader", "leader_elected");
    cluster.kill(&victim);
    wait_for("the death of a datanode", "datanode_dead");
    wait_for("the end of the repair", "chunks_whole");
    let before = events(&cluster);
    cluster.kill(&cluster.leader());
    let after = cluster.wait_for("the next leader", |status| {
        let events = events(&cluster);
        status["datanodes"].is_array() && events.len() > before.len() && events[..before.len()] == before[..]
    });
    // The new leader has never heard the dead datanode, but knows since when it is silent.
    let dead = |status: &Value| {
        let nodes = status["datanodes"].as_array().cloned().unwrap_or_default();
        nodes.into_iter().find(|node| node["host"] == victim.as_str()).unwrap_or_default()
    };
    let age_ms = |status: &Value| dead(status)["last_heard_ms"].as_u64().unwrap_or(0);
    assert!(age_ms(&after) >= 3000, "{after}");
    cluster.start(&victim);
    wait_for("the return of the datanode", "datanode_live");
    let name = format!("({victim})");
    let shown = cluster.ok(&["events", "--since", "1h"]);
    for text in
        ["leads, term", "is dead: silent for", "is back after", "all chunks have their replicas again", &name]
    {
        assert!(shown.contains(text), "no {text} in\n{shown}");
    }
    assert_eq!(cluster.ok(&["events", "--since", "2200-01-01"]), "");
    wait_for("the failure of the old leader", "namenode_unreachable");
    cluster.ok(&["admin", "scrub"]);
    let status = cluster.status().expect("a status");
    let mut namenodes = status["namenodes"].as_array().into_iter().flatten();
    let stopped = namenodes.find(|node| node["reachable"] == false).expect("the old leader");
    cluster.ok(&["admin", "remove-namenode", &stopped["id"].to_string()]);
    wait_for("the removal of the old leader", "namenode_left");
    cluster.wait_for("a group of two", |status| status["codes"].to_string().contains("NAMENODES_TOO_FEW"));
    let shown = cluster.ok(&["events", "--since", "2020-01-01"]);
    for text in ["scrub of all replicas ordered, by ", "removal of namenode", "is a member of the group"] {
        assert!(shown.contains(text), "no {text} in\n{shown}");
    }
    assert_eq!(cluster.ok(&["events", "-n", "1"]).lines().count(), 1);
}
