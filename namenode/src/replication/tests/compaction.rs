//! Compaction from the scan to the last deletion.

use std::collections::BTreeSet;
use std::time::Duration;

use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{self, ClearRange, GetLayout, answer, query};

use super::*;

fn compacting() -> Settings {
    Settings { compaction: true, compaction_after: Duration::from_millis(60), ..settings() }
}

impl TestLeader {
    /// The extents of the file that was written with `chunk`.
    fn extents(&self, chunk: u64) -> Vec<Extent> {
        let at = Some(NodeRef { inode: ROOT_INODE, path: format!("f{chunk}").into_bytes().into() });
        let request = GetLayout { at, length: u64::MAX, ..GetLayout::default() };
        let request = fs::Query { op: Some(query::Op::Layout(request)) };
        let mut layout = fs::Layout::default();
        let body = &mut |view: &dyn cairn_metadata::store::View| {
            match cairn_metadata::answer(view, &Cred::root(), &request)?.result {
                Some(answer::Result::Layout(found)) => layout = found,
                other => panic!("{other:?}"),
            }
            Ok(())
        };
        self.store.read(body).unwrap();
        layout.extents
    }

    fn inode_of(&self, chunk: u64) -> u64 {
        let mut inode = 0;
        let body = &mut |view: &dyn cairn_metadata::store::View| {
            let name = format!("f{chunk}");
            inode = cairn_metadata::records::dentry(view, ROOT_INODE, name.as_bytes())?.unwrap().inode;
            Ok(())
        };
        self.store.read(body).unwrap();
        inode
    }

    fn all_chunks(&self) -> Vec<(u64, Chunk)> {
        (1..200).filter_map(|id| Some((id, self.chunk(id)?))).collect()
    }

    /// Whether every chunk is live and whole, and the disks hold nothing else.
    fn is_clean(&self, nodes: &[u32]) -> bool {
        let chunks = self.all_chunks();
        let known: BTreeSet<u64> = chunks.iter().map(|(id, _)| *id).collect();
        let is_whole = |(id, chunk): &(u64, Chunk)| {
            chunk.live_bytes > 0
                && chunk.pending_deletion.is_empty()
                && chunk.replicas.len() == 3
                && chunk.blake3.len() == 32
                && self.holders(*id) == chunk.replicas.iter().copied().collect()
        };
        let disks: BTreeSet<u64> = nodes
            .iter()
            .flat_map(|node| self.disk(*node).lock().keys().copied().collect::<Vec<_>>())
            .collect();
        chunks.iter().all(is_whole) && disks == known
    }

    #[track_caller]
    fn assert_sound(&self) {
        let body = &mut |view: &dyn cairn_metadata::store::View| {
            assert_eq!(cairn_metadata::check::check(view)?, Vec::<String>::new());
            Ok(())
        };
        self.store.read(body).unwrap();
    }

    fn info(&self) -> fs::CompactionInfo {
        self.replication
            .0
            .with(None, |leader, _| leader.space.compactor.info(&leader.replicas.settings, leader.sums()))
            .unwrap()
    }
}

/// In real time, a busy machine lets some of the chunks become quiet before the others, and the rest is too few to compact.
#[tokio::test(start_paused = true)]
async fn small_chunks_become_one_and_the_old_ones_go() {
    let (mut cluster, _fakes) =
        TestLeader::with_settings(3, Settings { scan_slice: 16, ..compacting() }).await;
    let chunks: Vec<u64> = (0..12).map(|_| cluster.write()).collect();
    cluster
        .until("one is left", |cluster| cluster.all_chunks().len() == 1 && cluster.is_clean(&[1, 2, 3]))
        .await;
    let (new, record) = cluster.all_chunks().remove(0);
    assert_eq!((record.length, record.live_bytes), (12 * LENGTH, 12 * LENGTH));
    let mut offsets: Vec<u64> = chunks
        .iter()
        .map(|chunk| {
            let extents = cluster.extents(*chunk);
            assert_eq!((extents.len(), extents[0].chunk, extents[0].length), (1, new, LENGTH));
            extents[0].chunk_offset
        })
        .collect();
    offsets.sort_unstable();
    assert_eq!(offsets, (0..12).map(|number| number * LENGTH).collect::<Vec<_>>());
    cluster.assert_sound();
    let info = cluster.info();
    assert_eq!((info.chunks_emptied, info.bytes_copied), (12, 12 * LENGTH));
    cluster.until("no garbage is counted", |cluster| cluster.info().garbage_bytes == 0).await;
}

#[tokio::test]
async fn garbage_inside_a_chunk_comes_back() {
    let (mut cluster, _fakes) = TestLeader::with_settings(4, compacting()).await;
    let chunk = cluster.write();
    let other = cluster.write();
    let inode = cluster.inode_of(chunk);
    cluster.until("sealed", |cluster| cluster.is_whole(chunk, &[1, 2, 3, 4])).await;
    cluster.run(Op::ClearRange(ClearRange { inode, offset: 100, length: 600, ..ClearRange::default() }));
    cluster
        .until("compacted", |cluster| cluster.chunk(chunk).is_none() && cluster.is_clean(&[1, 2, 3, 4]))
        .await;
    let extents = cluster.extents(chunk);
    let new = extents[0].chunk;
    let expected = [
        Extent { file_offset: 0, chunk: new, chunk_offset: 0, length: 100 },
        Extent { file_offset: 700, chunk: new, chunk_offset: 100, length: 300 },
    ];
    assert_eq!(extents, expected);
    assert_eq!(cluster.extents(other)[0].chunk, other, "nothing is wrong with it");
    cluster.assert_sound();
}

#[tokio::test]
async fn failing_and_dying_gatherers_are_replaced() {
    let (mut cluster, mut fakes) = TestLeader::with_settings(5, compacting()).await;
    *fakes[1].failing.lock() = 1;
    *fakes[2].failing.lock() = 1;
    for _ in 0..10 {
        cluster.write();
    }
    cluster.until("begun", |cluster| cluster.info().in_flight > 0).await;
    drop(fakes.remove(0));
    // If it has gathered a replica before it died, the record keeps that beside the one that replaces it.
    let is_whole = |chunk: &Chunk| {
        chunk.live_bytes == 10 * LENGTH && chunk.replicas.iter().filter(|node| **node != 1).count() == 3
    };
    cluster
        .until("one is left", |cluster| matches!(&cluster.all_chunks()[..], [(_, one)] if is_whole(one)))
        .await;
    fakes.push(cluster.start(1).await.unwrap());
    cluster.until("all is tidy", |cluster| cluster.is_clean(&[1, 2, 3, 4, 5])).await;
    cluster.assert_sound();
}

#[tokio::test]
async fn a_leader_may_die_at_any_moment_and_nothing_is_left_behind() {
    let (mut cluster, mut fakes) = TestLeader::with_settings(3, compacting()).await;
    let chunks: Vec<u64> = (0..9).map(|_| cluster.write()).collect();
    for term in 2..8 {
        // Each leader gets a little further.
        tokio::time::sleep(Duration::from_millis(40 * (term - 1))).await;
        cluster.replication.follow().await;
        cluster.assert_sound();
        cluster.replication.lead(term).await;
        fakes.clear();
        for number in 1..=3 {
            fakes.push(cluster.start(number).await.unwrap());
        }
    }
    cluster
        .until("one is left", |cluster| cluster.all_chunks().len() == 1 && cluster.is_clean(&[1, 2, 3]))
        .await;
    let live: u64 = chunks.iter().flat_map(|chunk| cluster.extents(*chunk)).map(|extent| extent.length).sum();
    assert_eq!(live, 9 * LENGTH);
    cluster.assert_sound();
}

impl TestLeader {
    /// Writes a file of 100 extents that alternate between two chunks. Returns the first of these.
    fn write_fragmented(&mut self) -> u64 {
        let chunks = [self.write(), self.write()];
        let extent = |number: u64| Extent {
            file_offset: number * 20,
            chunk: chunks[number as usize % 2],
            chunk_offset: number / 2 * 20,
            length: 20,
        };
        let target = Some(file_commit::Target::Inode(self.inode_of(chunks[0])));
        let file = FileCommit { target, extents: (0..100).map(extent).collect(), ..FileCommit::default() };
        self.run(Op::Commit(CommitExtents { files: vec![file] }));
        let inode = self.inode_of(chunks[1]);
        self.run(Op::ClearRange(ClearRange { inode, length: LENGTH, ..ClearRange::default() }));
        chunks[0]
    }

    fn has_healed(&self, file: u64, nodes: &[u32]) -> bool {
        matches!(self.extents(file)[..], [one] if one.length == 2 * LENGTH) && self.is_clean(nodes)
    }
}

#[tokio::test]
async fn a_fragmented_file_is_defragmented_once_although_a_gatherer_fails() {
    let (mut cluster, fakes) = TestLeader::with_settings(4, compacting()).await;
    *fakes[1].failing.lock() = 1;
    let file = cluster.write_fragmented();
    cluster.until("healed", |cluster| cluster.has_healed(file, &[1, 2, 3, 4])).await;
    cluster.until("ended", |cluster| cluster.info().in_flight == 0).await;
    let info = cluster.info();
    assert_eq!((info.bytes_rewritten, info.bytes_copied, info.chunks_emptied), (2 * LENGTH, 2 * LENGTH, 0));
    cluster.assert_sound();
}

#[tokio::test]
async fn a_defragmentation_waits_for_the_budget_and_the_next_leader_finds_the_file_again() {
    let (mut cluster, mut fakes) = TestLeader::with_settings(3, compacting()).await;
    let set_rate = |cluster: &mut TestLeader, value| {
        let name = "compaction_bytes_per_second".into();
        cluster.run(Op::ChangeSetting(fs::ChangeSetting { name, value: Some(value), uid: None }));
    };
    set_rate(&mut cluster, 1);
    let file = cluster.write_fragmented();
    cluster.until("a chunk is allocated", |cluster| cluster.all_chunks().len() > 2).await;
    cluster.replication.follow().await;
    assert_eq!(cluster.extents(file).len(), 100);
    assert!(cluster.all_chunks()[2..].iter().all(|(_, new)| new.replicas.is_empty()));
    set_rate(&mut cluster, 0);
    cluster.replication.lead(2).await;
    fakes.clear();
    for number in 1..=3 {
        fakes.push(cluster.start(number).await.unwrap());
    }
    cluster.until("healed", |cluster| cluster.has_healed(file, &[1, 2, 3])).await;
    cluster.assert_sound();
}

#[tokio::test]
async fn disabled_compaction_moves_no_bytes() {
    let (mut cluster, _fakes) =
        TestLeader::with_settings(3, Settings { compaction: false, ..compacting() }).await;
    let chunks: Vec<u64> = (0..9).map(|_| cluster.write()).collect();
    cluster.until("seen", |cluster| cluster.info().candidates == 9).await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert!(
        chunks.iter().all(|chunk| cluster.chunk(*chunk).is_some_and(|record| record.live_bytes == LENGTH))
    );
    assert!(!cluster.info().enabled);
}

#[tokio::test]
async fn a_young_file_leaves_its_chunk_so_that_the_old_one_ages() {
    let (mut cluster, _fakes) = TestLeader::with_settings(3, compacting()).await;
    let tiering = "3x,1d:2x".parse::<cairn_proto::policy::Policy>().unwrap().tiering();
    let at =
        |number: u64| Some(NodeRef { inode: ROOT_INODE, path: format!("f{number}").into_bytes().into() });

    // The short file f0 shares the chunk of a long one.
    let chunk = cluster.write_open();
    let create = CreateFile { at: at(0), mode: 0o644, replication: 3, tiering, ..CreateFile::default() };
    let young = FileCommit {
        target: Some(file_commit::Target::Create(create)),
        extents: vec![Extent { file_offset: 0, chunk, chunk_offset: LENGTH, length: 10 }],
        ..FileCommit::default()
    };
    cluster.run(Op::Commit(CommitExtents { files: vec![young] }));
    cluster.run(Op::Seal(SealChunk { chunk, length: LENGTH + 10 }));
    cluster.run(Op::SetAttr(fs::SetAttr { at: at(chunk), mtime_ns: Some(1), ..fs::SetAttr::default() }));
    let policy =
        fs::SetReplication { at: at(chunk), replication: 3, coding: Some(0), tiering, is_copied: false };
    cluster.run(Op::SetReplication(policy));

    cluster.until("the long file has aged", |cluster| cluster.holders(chunk).len() == 2).await;
    assert_eq!(cluster.extents(chunk)[0].chunk, chunk, "it was not copied");
    let split_off = cluster.chunk(cluster.extents(0)[0].chunk).unwrap();
    assert_eq!((split_off.length, split_off.replicas.len()), (10, 3));
    cluster.assert_sound();
}
