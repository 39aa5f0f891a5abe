//! Requests to the HTTP servers of a cluster's nodes, and the metrics that they return.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};

use serde_json::Value;

use crate::support::Cluster;
use crate::support::raw_connection::Wire;

/// Returns the addresses of the nodes' HTTP servers, by name.
pub fn servers(cluster: &Cluster) -> BTreeMap<String, String> {
    let shown: Value = serde_json::from_str(&cluster.cluster_verb(&["status", "--json"])).unwrap();
    let nodes = shown["nodes"].as_array().unwrap().iter();
    // The cluster's own mount has no HTTP server.
    nodes.filter_map(|node| Some((node["name"].as_str()?.into(), node["http"].as_str()?.into()))).collect()
}

pub fn connect(address: &str) -> Wire {
    Wire::connect(address).unwrap_or_else(|error| panic!("{address}: {error}"))
}

pub fn send_request(stream: &mut Wire, path: &str) {
    write!(stream, "GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
}

/// Returns the status, head and body of a response.
pub fn get(address: &str, path: &str) -> (u16, String, String) {
    let mut stream = connect(address);
    send_request(&mut stream, path);
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap_or_else(|error| panic!("{address}{path}: {error}"));
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or_else(|| panic!("{address}{path}: {answer}"));
    (head[9..12].parse().unwrap(), head.to_owned(), body.to_owned())
}

/// Returns every series with its value. Fails the test if the metrics are not well-formed.
#[track_caller]
fn parsed(metrics: &str) -> BTreeMap<String, f64> {
    let (mut series, mut types) = (BTreeMap::new(), BTreeSet::new());
    for line in metrics.lines() {
        if let Some(kind) = line.strip_prefix("# TYPE ") {
            assert!(types.insert(kind.split(' ').next().unwrap().to_owned()), "twice: {line}");
            continue;
        }
        if line.starts_with('#') {
            continue;
        }
        let (name, value) = line.rsplit_once(' ').unwrap_or_else(|| panic!("no value: {line}"));
        let value: f64 = value.parse().unwrap_or_else(|error| panic!("{error}: {line}"));
        let bare = name.split('{').next().unwrap();
        let family = ["_bucket", "_sum", "_count"].iter().find_map(|suffix| bare.strip_suffix(suffix));
        assert!(types.contains(bare) || family.is_some_and(|name| types.contains(name)), "no type: {line}");
        assert!(bare.starts_with("cairn_") || bare.starts_with("process_"), "{line}");
        assert!(series.insert(name.to_owned(), value).is_none(), "twice: {line}");
    }
    series
}

#[track_caller]
pub fn metrics(address: &str) -> BTreeMap<String, f64> {
    let (status, _, body) = get(address, "/metrics");
    assert_eq!(status, 200);
    parsed(&body)
}

/// Returns the sum of all series of all nodes that begin with one of the names.
pub fn total(cluster: &Cluster, names: &[&str]) -> usize {
    let series = servers(cluster).into_values().flat_map(|address| metrics(&address));
    let wanted = series.filter(|(series, _)| names.iter().any(|name| series.starts_with(name)));
    wanted.map(|(_, value)| value as usize).sum()
}
