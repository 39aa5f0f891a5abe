//! The heap asks for no transparent huge pages, and the buffer pool can still get them.

use std::fs;

use crate::support::Cluster;

/// Returns the line of a process's status that says whether it may have huge pages.
fn thp_enabled(process: &str) -> Option<String> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap();
    status.lines().find(|line| line.starts_with("THP_enabled:")).map(str::to_owned)
}

#[test]
fn the_heap_asks_for_no_huge_pages_and_does_not_disable_them() {
    let cluster = Cluster::up(&["--datanodes", "1"]);
    // A namenode has no pooled buffers, so a request could only be that of the allocator.
    let namenode = cluster.pid("nn1").to_string();

    let mappings = fs::read_to_string(format!("/proc/{namenode}/smaps")).unwrap();
    let flags = mappings.lines().filter_map(|line| line.strip_prefix("VmFlags:"));
    let advised = flags.flat_map(str::split_whitespace).filter(|&flag| flag == "hg");
    assert_eq!(advised.count(), 0, "mappings with MADV_HUGEPAGE");
    assert_eq!(thp_enabled(&namenode), thp_enabled("self"));
}
