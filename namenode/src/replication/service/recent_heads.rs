//! Marks the replicas that are probably in a page cache: the head of a chain writes through it, and the other datanodes do not.

use cairn_proto::fs::{Answer, Attr, ChunkInfo, Layout, Listing, answer};

/// Time after a file's last change for which its readers try the heads first. A head that lacks the bytes sends them away.
const RECENT_NS: i64 = 3_600 * 1_000_000_000;

/// Marks the heads in an answer about files that have changed lately. The replicas must still be in the order of their records.
pub fn mark(answer: &mut Answer, date_ns: i64) {
    // Copies keep the mtime of their source, but not its ctime.
    let is_recent =
        |attr: &Option<Attr>| attr.as_ref().is_some_and(|attr| attr.ctime_ns > date_ns - RECENT_NS);
    let chunks = match &mut answer.result {
        Some(answer::Result::Layout(Layout { attr, chunks, .. })) if is_recent(attr) => chunks,
        Some(answer::Result::Listing(Listing { entries, chunks, .. }))
            if entries.iter().any(|entry| is_recent(&entry.attr)) =>
        {
            chunks
        }
        _ => return,
    };

    let heads = chunks.iter_mut().filter_map(|ChunkInfo { replicas, .. }| replicas.first_mut());
    heads.for_each(|head| head.is_recent_head = true);
}

#[cfg(test)]
mod tests {
    use cairn_proto::fs::ReplicaInfo;

    use super::*;

    #[test]
    fn only_the_first_replica_of_a_file_that_has_changed_lately_is_marked() {
        let marks = |ctime_ns| {
            let chunks =
                vec![ChunkInfo { replicas: vec![ReplicaInfo::default(); 3], ..ChunkInfo::default() }];
            let layout =
                Layout { attr: Some(Attr { ctime_ns, ..Attr::default() }), chunks, ..Layout::default() };
            let mut answer = Answer { result: Some(answer::Result::Layout(layout)) };
            mark(&mut answer, 10 * RECENT_NS);

            let Some(answer::Result::Layout(layout)) = answer.result else { unreachable!() };
            Vec::from_iter(layout.chunks[0].replicas.iter().map(|replica| replica.is_recent_head))
        };
        assert_eq!(marks(9 * RECENT_NS + 1), [true, false, false]);
        assert_eq!(marks(9 * RECENT_NS), [false; 3]);
    }
}
