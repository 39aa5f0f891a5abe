//! The report of `hdfs fsck` as HDFS writes it: scripts look for its lines.

use std::fmt::Write;

use cairn_proto::fs::{ClusterStatus, Layout, Liveness};
use cairn_proto::redundancy::Redundancy;

use crate::proto::{HdfsFileStatus, LocatedBlocks};

/// What was found below a path.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Directories, with the top.
    pub directories: u64,
    /// Files.
    pub files: u64,
    /// Bytes of the files, each counted once.
    pub bytes: u64,
    /// Blocks of the files.
    pub blocks: u64,
    /// Replicas that the blocks should have.
    pub wanted_replicas: u64,
    /// Blocks with fewer replicas.
    pub under_replicated: u64,
    /// Blocks of which at least a part has no replica.
    pub missing: u64,
    /// Files with such blocks.
    pub corrupt_files: u64,
    /// Directories that could not be listed.
    pub skipped: u64,
}

impl Totals {
    /// Adds a file, with the number of good replicas of each of its blocks; `None`: all are known to be there.
    pub fn add_file(&mut self, file: &HdfsFileStatus, replicas: Option<&[u64]>) {
        let (blocks, replication) = (blocks_of(file), u64::from(file.block_replication()));
        let count = |is_counted: &dyn Fn(&u64) -> bool| {
            replicas.into_iter().flatten().filter(|replicas| is_counted(replicas)).count() as u64
        };
        let missing = count(&|replicas| *replicas == 0);
        self.files += 1;
        self.bytes += file.length;
        self.blocks += blocks;
        self.wanted_replicas += blocks * replication;
        self.under_replicated += count(&|replicas| (1..replication).contains(replicas));
        self.missing += missing;
        self.corrupt_files += u64::from(missing > 0);
    }
}

fn blocks_of(file: &HdfsFileStatus) -> u64 {
    file.length.div_ceil(file.blocksize().max(1))
}

/// Returns the number of good replicas of each block: that of the part which has fewest. Holes need none. A stripe
/// counts for as many replicas as would survive the same failures.
pub fn replicas(file: &HdfsFileStatus, layout: &Layout) -> Vec<u64> {
    let good = |chunk: u64| {
        let found = layout.chunks.iter().find(|info| info.chunk == chunk);
        match found.map(Redundancy::of_chunk) {
            Some(Redundancy { is_enough: true, .. }) => u64::from(file.block_replication()),
            Some(Redundancy { survives: Some(failures), .. }) => failures as u64 + 1,
            _ => 0,
        }
    };
    let mut blocks = vec![u64::from(file.block_replication()); blocks_of(file) as usize];
    let block_size = file.blocksize().max(1);
    for extent in &layout.extents {
        let (first, end) = (extent.file_offset / block_size, extent.file_offset + extent.length);
        let replicas = good(extent.chunk);
        for block in blocks.iter_mut().take(end.div_ceil(block_size) as usize).skip(first as usize) {
            *block = replicas.min(*block);
        }
    }
    blocks
}

/// Returns the line about a file, and one for each block if there are `blocks`.
pub fn file(
    path: &str,
    file: &HdfsFileStatus,
    replicas: &[u64],
    blocks: Option<&LocatedBlocks>,
    locations: bool,
) -> String {
    let missing = replicas.iter().filter(|replicas| **replicas == 0).count();
    let state = if missing == 0 { "OK".to_owned() } else { format!("MISSING {missing} blocks") };
    let mut text = format!(
        "{path} {} bytes, replicated: replication={}, {} block(s):  {state}\n",
        file.length,
        file.block_replication(),
        replicas.len()
    );
    for (number, (block, replicas)) in
        blocks.iter().flat_map(|blocks| &blocks.blocks).zip(replicas).enumerate()
    {
        let id = &block.b;
        let state = if *replicas == 0 { "MISSING!".to_owned() } else { format!("Live_repl={replicas}") };
        let name = format!("{}:blk_{}_{}", id.pool_id, id.block_id, id.generation_stamp);
        let _ = write!(text, "{number}. {name} len={} {state}", id.num_bytes());
        if locations {
            let nodes = block.locs.iter().map(|at| format!("{}:{}", at.id.ip_addr, at.id.xfer_port));
            let _ = write!(text, "  [{}]", nodes.collect::<Vec<String>>().join(", "));
        }
        text.push('\n');
    }
    if blocks.is_some() { text + "\n" } else { text }
}

/// Returns the end of the report. Clients take the last line for the result.
pub fn summary(path: &str, totals: &Totals, status: &ClusterStatus, default_replication: u32) -> String {
    let nodes = || status.datanodes.iter().filter(|node| node.liveness() != Liveness::Dead);
    let mut racks: Vec<&str> = nodes().map(|node| node.rack.as_str()).collect();
    racks.sort_unstable();
    racks.dedup();
    let Totals {
        directories, files, bytes, blocks, under_replicated, missing, corrupt_files, skipped, ..
    } = totals;
    let state = if *missing == 0 { "HEALTHY" } else { "CORRUPT" };
    let whole = blocks - missing - under_replicated;
    let average = |sum: u64| if *blocks == 0 { 0.0 } else { sum as f64 / *blocks as f64 };
    let skipped =
        if *skipped == 0 { String::new() } else { format!("\n Directories without permission: {skipped}") };
    format!(
        "\nStatus: {state}\n Number of data-nodes:\t{}\n Number of racks:\t\t{}\n Total dirs:\t\t\t{directories}\n \
         Total symlinks:\t\t0{skipped}\n\n\
         Replicated Blocks:\n Total size:\t{bytes} B\n Total files:\t{files}\n \
         Total blocks (validated):\t{blocks} (avg. block size {:.0} B)\n \
         Minimally replicated blocks:\t{}\n Fully replicated blocks:\t{whole}\n \
         Under-replicated blocks:\t{under_replicated}\n Default replication factor:\t{default_replication}\n \
         Average block replication:\t{:.1}\n Missing blocks:\t\t{missing}\n Corrupt files:\t\t\t{corrupt_files}\n \
         Corrupt blocks:\t\t0\n\n\
         Erasure Coded Block Groups:\n Total size:\t0 B\n Total files:\t0\n\n\n\
         The filesystem under path '{path}' is {state}",
        nodes().count(),
        racks.len(),
        average(*bytes),
        blocks - missing,
        average(totals.wanted_replicas),
    )
}

#[cfg(test)]
mod tests {
    use cairn_proto::fs::{ChunkInfo, Extent, ReplicaInfo};

    use super::*;

    fn layout() -> Layout {
        let replica = |bad, liveness: Liveness| ReplicaInfo {
            bad,
            liveness: liveness.into(),
            ..ReplicaInfo::default()
        };
        let chunk = |chunk, replicas| ChunkInfo { chunk, replicas, replication: 2, ..ChunkInfo::default() };
        let extent = |file_offset, length, chunk| Extent { file_offset, length, chunk, chunk_offset: 0 };
        Layout {
            extents: vec![extent(0, 150, 1), extent(300, 50, 2)],
            chunks: vec![
                chunk(1, vec![replica(false, Liveness::Live), replica(true, Liveness::Live)]),
                chunk(2, vec![replica(false, Liveness::Dead)]),
            ],
            ..Layout::default()
        }
    }

    #[test]
    fn a_block_has_the_replicas_of_its_weakest_part() {
        let found = HdfsFileStatus {
            length: 350,
            block_replication: Some(2),
            blocksize: Some(100),
            ..HdfsFileStatus::default()
        };
        let replicas = replicas(&found, &layout());
        assert_eq!(replicas, [1, 1, 2, 0], "the third block is a hole");
        let mut totals = Totals::default();
        totals.add_file(&found, Some(&replicas));
        assert_eq!(
            (totals.blocks, totals.under_replicated, totals.missing, totals.corrupt_files),
            (4, 2, 1, 1)
        );
        assert!(file("/f", &found, &replicas, None, false).ends_with("4 block(s):  MISSING 1 blocks\n"));
    }

    #[test]
    fn the_last_line_has_the_result() {
        let last = |missing| {
            let totals = Totals { blocks: 3, missing, ..Totals::default() };
            let text = summary("/w", &totals, &ClusterStatus::default(), 3);
            text.lines().last().unwrap_or_default().to_owned()
        };
        assert_eq!(last(0), "The filesystem under path '/w' is HEALTHY");
        assert_eq!(last(1), "The filesystem under path '/w' is CORRUPT");
        assert!(
            summary("/", &Totals::default(), &ClusterStatus::default(), 3).contains(" Total size:\t0 B\n")
        );
    }
}
