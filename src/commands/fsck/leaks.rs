//! Compares records and replicas in both directions, and the records with each other.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_engine::data::ListReplicasReply;
use cairn_engine::fs::{self, ChunkState, FsckNodeReply, Liveness};
use cairn_proto::owner_quota::Audit;

use super::findings::{Find, Found, Garbage};
use crate::commands::status_text::counted;

/// Maximum number of problems taken from one datanode, and from the records; the first ones show the cause.
const MAX_PROBLEMS: usize = 1000;
/// Time between the two checks of a discrepancy; operations in progress are over by then.
const SECOND_LOOK: Duration = Duration::from_secs(3);

/// A difference between the records of a datanode and its replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Discrepancy {
    /// The datanode has a replica that no record knows.
    Stray,
    /// The records count on a replica that the datanode does not have.
    Absent,
    /// The replica is shorter than the sealed chunk.
    Short(u64, u64),
    /// The index of the datanode names a chunk that does not exist.
    Nothing,
}

impl Discrepancy {
    fn text(self) -> String {
        match self {
            Discrepancy::Stray => "the datanode has a replica that no record knows".into(),
            Discrepancy::Absent => {
                "the records count on a replica that the datanode does not have, or only in part".into()
            }
            Discrepancy::Short(has, wants) => format!("the datanode's replica has {has} of {wants} bytes"),
            Discrepancy::Nothing => "the index of the datanode names a chunk that does not exist".into(),
        }
    }

    fn find(self) -> Find {
        match self {
            Discrepancy::Stray => Find::StrayReplica,
            Discrepancy::Absent | Discrepancy::Short(..) => Find::AbsentReplica,
            Discrepancy::Nothing => Find::Record,
        }
    }
}

/// Compares a page of records with a page of replicas. Returns the differences, and the chunk at which both
/// go on; 0 at the end.
fn compare(placed: &FsckNodeReply, listed: &ListReplicasReply) -> (Vec<(u64, Discrepancy)>, u64) {
    let next = match (placed.next, listed.next) {
        (0, next) | (next, 0) => next,
        (one, other) => one.min(other),
    };

    let placed = BTreeMap::from_iter(placed.replicas.iter().map(|replica| (replica.chunk, replica)));
    let listed = BTreeMap::from_iter(listed.replicas.iter().map(|replica| (replica.chunk, replica)));
    let mut discrepancies = Vec::new();
    for (chunk, record) in &placed {
        match (record.state(), listed.get(chunk)) {
            (ChunkState::Unspecified, _) => discrepancies.push((*chunk, Discrepancy::Nothing)),
            _ if record.dropping => {}
            (ChunkState::Sealed, None) => discrepancies.push((*chunk, Discrepancy::Absent)),
            (ChunkState::Sealed, Some(has)) if has.length < record.length => {
                discrepancies.push((*chunk, Discrepancy::Short(has.length, record.length)));
            }
            _ => {}
        }
    }
    discrepancies.extend(
        listed.keys().filter(|chunk| !placed.contains_key(chunk)).map(|chunk| (*chunk, Discrepancy::Stray)),
    );
    discrepancies.retain(|(chunk, _)| next == 0 || *chunk < next);
    discrepancies.sort_unstable_by_key(|(chunk, _)| *chunk);
    (discrepancies, next)
}

/// Compares the replicas of every datanode that answers with its records. Also returns how many did not
/// answer, without dead ones.
pub async fn replicas(client: &Client, nodes: &[fs::DatanodeInfo]) -> (Vec<Found>, u64) {
    let (mut found, mut silent) = (Vec::new(), 0);
    for node in nodes {
        if node.liveness() == Liveness::Dead {
            client.report.note(format!("node {} is dead: its replicas were not compared", node.node));
            continue;
        }
        match of_node(client, node).await {
            Ok(discrepancies) => found.extend(discrepancies),
            Err(error) => {
                client.report.note(format!("node {} at {}: {error:#}", node.node, node.address));
                silent += 1;
            }
        }
    }
    (found, silent)
}

async fn of_node(client: &Client, node: &fs::DatanodeInfo) -> Result<Vec<Found>> {
    let mut discrepancies = Vec::new();
    let mut from = 0;
    loop {
        let (differ, next) = compare_page(client, node, from, 0).await?;
        discrepancies.extend(differ);
        discrepancies.truncate(MAX_PROBLEMS);
        if next == 0 {
            break;
        }
        from = next;
    }
    if !discrepancies.is_empty() {
        tokio::time::sleep(SECOND_LOOK).await;
    }
    let mut found = Vec::new();
    for (chunk, _) in discrepancies {
        let (again, _) = compare_page(client, node, chunk, 1).await?;
        for (_, discrepancy) in again.into_iter().filter(|(id, _)| *id == chunk) {
            found.push(Found { find: discrepancy.find(), chunk, node: node.node, what: discrepancy.text() });
        }
    }
    Ok(found)
}

async fn compare_page(
    client: &Client,
    node: &fs::DatanodeInfo,
    from: u64,
    limit: u32,
) -> Result<(Vec<(u64, Discrepancy)>, u64)> {
    // The datanode answers first: a chunk created between the two requests is then not a stray replica.
    let listed = client.cluster().list_replicas(&node.address, from, limit).await?;
    let placed = client.cluster().check_node(client.cred(), node.node, from, limit).await?;
    Ok(compare(&placed, &listed))
}

/// Has the namenode compare every chunk with the files that refer to it, and shows each to `visit`.
pub async fn records(
    client: &Client,
    mut visit: impl FnMut(&fs::ChunkInfo),
) -> Result<(Garbage, Vec<Found>)> {
    let (mut garbage, mut found, mut from) = (Garbage::default(), Vec::new(), 0);
    loop {
        let page = client.cluster().check_chunks(client.cred(), from).await?;
        for chunk in &page.chunks {
            garbage.add(chunk);
            visit(chunk);
        }
        for problem in page.problems.into_iter().take(MAX_PROBLEMS - found.len()) {
            found.push(Found { find: Find::Record, chunk: problem.chunk, node: 0, what: problem.what });
        }
        if page.next == 0 {
            return Ok((garbage, found));
        }
        from = page.next;
    }
}

/// Compares the totals of users and groups with a walk over all inodes.
pub async fn owner_totals(client: &Client) -> Result<Vec<Found>> {
    let mut audit = Audit::default();
    while let Some(op) = audit.next_query() {
        audit.record(client.cluster().query(client.cred(), op).await?)?;
    }

    if audit.skipped > 0 {
        let owners = counted(audit.skipped, "owner");
        client
            .report
            .note(format!("the totals of {owners} were not compared: files changed during the check"));
    }
    let problems = audit.problems.into_iter().take(MAX_PROBLEMS);
    Ok(problems.map(|what| Found { find: Find::Record, chunk: 0, node: 0, what }).collect())
}

#[cfg(test)]
mod tests {
    use cairn_engine::data::ListedReplica;
    use cairn_engine::fs::PlacedReplica;

    use super::*;

    fn placed(chunk: u64, state: ChunkState, length: u64, dropping: bool) -> PlacedReplica {
        PlacedReplica { chunk, state: state.into(), length, dropping, ..PlacedReplica::default() }
    }

    fn listed(chunk: u64, length: u64) -> ListedReplica {
        ListedReplica { chunk, length, sealed: true }
    }

    #[test]
    fn differences_are_told_in_both_directions() {
        let records = vec![
            placed(1, ChunkState::Sealed, 10, false),
            placed(2, ChunkState::Sealed, 10, false),
            placed(3, ChunkState::Sealed, 10, true),
            placed(4, ChunkState::Open, 0, false),
            placed(5, ChunkState::Sealed, 10, false),
            placed(6, ChunkState::Unspecified, 0, false),
        ];
        let has = vec![listed(1, 10), listed(5, 9), listed(7, 1)];
        let page = FsckNodeReply { replicas: records, next: 0, next_chunk: 9 };
        let (discrepancies, next) = compare(&page, &ListReplicasReply { replicas: has, next: 0 });
        let expected = [
            (2, Discrepancy::Absent),
            (5, Discrepancy::Short(9, 10)),
            (6, Discrepancy::Nothing),
            (7, Discrepancy::Stray),
        ];
        assert_eq!((discrepancies.as_slice(), next), (expected.as_slice(), 0));
    }

    #[test]
    fn only_what_both_pages_speak_for_is_compared() {
        let records =
            vec![placed(1, ChunkState::Sealed, 10, false), placed(9, ChunkState::Sealed, 10, false)];
        let page = FsckNodeReply { replicas: records, next: 0, next_chunk: 99 };
        let has = ListReplicasReply { replicas: vec![listed(1, 10)], next: 5 };
        assert_eq!(compare(&page, &has), (vec![], 5));
        let page = FsckNodeReply { next: 3, ..page };
        assert_eq!(compare(&page, &has), (vec![], 3));
    }
}
