//! Joins the commits of small writes to one file, so that the namenodes apply them as one.

use cairn_proto::fs::{CommitExtents, CommitMode, DelegatedOp, FileCommit, Mutation, file_commit, mutation};
use cairn_proto::limits::MAX_COMMIT_EXTENTS;

use crate::types::messages::push_merged;

/// Returns the operations to send for a series, and for each the number of operations that it stands for.
///
/// Commits in a row are joined if they concern the same file and the same chunk. The namenodes then either accept the bytes
/// of all of them or of none, so none fails because of another.
pub(super) fn join<'a>(ops: impl Iterator<Item = &'a DelegatedOp>) -> (Vec<DelegatedOp>, Vec<usize>) {
    let (mut joined, mut counts): (Vec<DelegatedOp>, Vec<usize>) = (Vec::new(), Vec::new());
    for op in ops {
        if let (Some(last), Some(count)) = (joined.last_mut(), counts.last_mut())
            && try_append(last, op)
        {
            *count += 1;
            continue;
        }
        joined.push(op.clone());
        counts.push(1);
    }
    (joined, counts)
}

/// Appends the next commit to an earlier one; false: they stay apart.
fn try_append(op: &mut DelegatedOp, next: &DelegatedOp) -> bool {
    let Some(kind) = next.mutation.as_ref().and_then(plain_commit) else { return false };
    if op.mutation.as_ref().and_then(plain_commit) != Some(kind)
        || (op.needs_delegation, op.lateness, op.lapse) != (next.needs_delegation, next.lateness, next.lapse)
    {
        return false;
    }
    let (Some(file), Some(next_file)) = (only_file_mut(op), next.mutation.as_ref().and_then(only_file))
    else {
        return false;
    };
    if file.extents.len() + next_file.extents.len() > MAX_COMMIT_EXTENTS {
        return false;
    }
    for extent in &next_file.extents {
        push_merged(&mut file.extents, *extent, MAX_COMMIT_EXTENTS);
    }
    // Without a time of its own, a commit sets that of its operation.
    file.mtime_ns = next_file.mtime_ns;
    op.time_ns = next.time_ns;
    true
}

fn only_file(mutation: &Mutation) -> Option<&FileCommit> {
    match &mutation.op {
        Some(mutation::Op::Commit(CommitExtents { files })) if files.len() == 1 => files.first(),
        _ => None,
    }
}

fn only_file_mut(op: &mut DelegatedOp) -> Option<&mut FileCommit> {
    match op.mutation.as_mut()?.op.as_mut()? {
        mutation::Op::Commit(CommitExtents { files }) => files.first_mut(),
        _ => None,
    }
}

/// Returns the inode, the chunk and `is_admitted` of a commit that only sets extents of one file, all in one chunk.
fn plain_commit(mutation: &Mutation) -> Option<(u64, u64, bool)> {
    let file = only_file(mutation)?;
    let Some(file_commit::Target::Inode(inode)) = file.target else { return None };
    let chunk = file.extents.first()?.chunk;
    let plain = FileCommit {
        target: file.target.clone(),
        mode: CommitMode::Set.into(),
        mtime_ns: file.mtime_ns,
        is_admitted: file.is_admitted,
        ..FileCommit::default()
    };
    let is_plain = file.extents.iter().all(|extent| extent.chunk == chunk)
        && FileCommit { extents: Vec::new(), ..file.clone() } == plain;
    is_plain.then_some((inode, chunk, file.is_admitted))
}

#[cfg(test)]
mod tests {
    use cairn_proto::fs::Extent;

    use super::*;

    fn commit(inode: u64, time_ns: i64, extents: &[(u64, u64, u64)]) -> DelegatedOp {
        let extents = extents.iter().map(|&(file_offset, chunk, chunk_offset)| Extent {
            file_offset,
            chunk,
            chunk_offset,
            length: 10,
        });
        let file = FileCommit {
            target: Some(file_commit::Target::Inode(inode)),
            extents: extents.collect(),
            ..FileCommit::default()
        };
        let op = mutation::Op::Commit(CommitExtents { files: vec![file] });
        DelegatedOp { time_ns, inode: 0, mutation: Some(Mutation { op: Some(op) }), ..Default::default() }
    }

    fn extents(op: &DelegatedOp) -> &[Extent] {
        &only_file(op.mutation.as_ref().unwrap()).unwrap().extents
    }

    #[test]
    fn appends_to_a_file_become_one_extent_with_the_latest_time() {
        let ops = [commit(1, 5, &[(0, 7, 100)]), commit(1, 6, &[(10, 7, 110)]), commit(1, 7, &[(5, 7, 120)])];
        let (joined, counts) = join(ops.iter());
        assert_eq!(counts, [3]);
        assert_eq!(joined[0].time_ns, 7);
        let expected = [
            Extent { file_offset: 0, chunk: 7, chunk_offset: 100, length: 20 },
            Extent { file_offset: 5, chunk: 7, chunk_offset: 120, length: 10 },
        ];
        assert_eq!(extents(&joined[0]), expected, "in order, as later ones replace earlier ones");
    }

    #[test]
    fn other_files_chunks_and_operations_stay_apart() {
        let first = commit(1, 5, &[(0, 7, 100)]);
        let mut locked = commit(1, 5, &[(10, 7, 110)]);
        only_file_mut(&mut locked).unwrap().lock_owner = 3;
        let unlink = DelegatedOp {
            mutation: Some(Mutation { op: Some(mutation::Op::Unlink(Default::default())) }),
            ..DelegatedOp::default()
        };
        let others = [
            commit(2, 5, &[(10, 7, 110)]),
            commit(1, 5, &[(10, 8, 110)]),
            commit(1, 5, &[(10, 7, 110), (20, 8, 0)]),
            commit(1, 5, &[]),
            locked,
            unlink,
            DelegatedOp::default(),
        ];
        for other in others {
            for series in [[&first, &other], [&other, &first]] {
                assert_eq!(join(series.into_iter()), (series.map(Clone::clone).to_vec(), vec![1, 1]));
            }
        }
    }
}
