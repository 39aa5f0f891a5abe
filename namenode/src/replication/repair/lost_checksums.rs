//! Finds the digest of a chunk whose replicas have all lost their checksums before any of them was sealed.
//!
//! Data files on two datanodes that agree vouch for each other. With the digest in the log, repair has the checksum files rebuilt.

use std::collections::BTreeMap;

use bytes::Bytes;
use cairn_proto::control::OrderResult;
use cairn_proto::store::Chunk;

use crate::replication::datanodes::orders::{OrderKind, PendingOrder};
use crate::replication::datanodes::proposal::{Change, Proposal};
use crate::replication::datanodes::replicas::Replicas;

/// Time after which a datanode is asked again, in milliseconds.
const RETRY_MS: u64 = 600_000;

/// By chunk and datanode: the digest of the data file, which is empty if there is none, and when it was reported.
#[derive(Debug, Default)]
pub struct LostChecksums(BTreeMap<u64, BTreeMap<u32, (Bytes, u64)>>);

impl LostChecksums {
    /// Follows a chunk's record that was just read; `None` unless it is sealed and in use.
    pub fn update(&mut self, replicas: &mut Replicas, chunk: u64, record: Option<&Chunk>, now_ms: u64) {
        let is_lost = |record: &&Chunk| {
            record.blake3.is_empty()
                && !record.unsettled
                && record.replicas.iter().all(|node| replicas.is_bad(chunk, *node))
        };
        let Some(record) = record.filter(is_lost) else {
            self.0.remove(&chunk);
            return;
        };
        let reported = self.0.entry(chunk).or_default();
        reported.retain(|_, (_, at_ms)| now_ms < *at_ms + RETRY_MS);
        if let Some((node, digest)) = majority(reported, record.replicas.len()) {
            if replicas.propose(Proposal { chunk, node, change: Change::Digest(digest) }, now_ms) {
                tracing::warn!(
                    chunk,
                    "all checksum files of a chunk are lost: its data files agree; rebuilding them"
                );
                record.replicas.iter().for_each(|node| replicas.copy_failures.clear(chunk, *node));
            }
            return;
        }
        let length = record.length;
        for &node in record.replicas.iter().filter(|node| !reported.contains_key(node)) {
            if !replicas.is_busy(chunk, node) && replicas.scheduler.admit_verification(node, length) {
                replicas.send(node, chunk, OrderKind::Seal { length, verify: true }, length, now_ms);
            }
        }
    }

    /// Processes the result of an order to verify a replica.
    pub fn order_done(&mut self, order: &PendingOrder, done: &OrderResult, now_ms: u64) {
        if let Some(reported) = self.0.get_mut(&order.chunk) {
            reported.insert(order.node, (done.unverified_blake3.clone(), now_ms));
        }
    }
}

/// Returns the digest on which at least two and most of the `holders` agree, with one of them.
fn majority(reported: &BTreeMap<u32, (Bytes, u64)>, holders: usize) -> Option<(u32, Bytes)> {
    reported.iter().find_map(|(node, (digest, _))| {
        let votes = reported.values().filter(|(other, _)| other == digest).count();
        (!digest.is_empty() && votes > (holders / 2).max(1)).then(|| (*node, digest.clone()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_digest_needs_two_data_files_and_most_of_them() {
        let of = |digests: &[&'static str]| {
            let reported = (1..).zip(digests.iter().map(|digest| (Bytes::from(*digest), 0))).collect();
            majority(&reported, digests.len())
        };
        assert_eq!(of(&["a", "b", "b"]), Some((2, "b".into())));
        for digests in [&["a"][..], &["a", "b"], &["a", "", ""], &["a", "a", "b", "b"]] {
            assert_eq!(of(digests), None, "{digests:?}");
        }
    }
}
