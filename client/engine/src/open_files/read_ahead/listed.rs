//! The details that listings have brought. Those of an inode are true of one version, so nothing has to invalidate them. Pure.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::acl;
use cairn_proto::capability::Ranges;
use cairn_proto::fs::{Attr, ChunkInfo, DirectoryEntry, FileKind, InodeDetails, Layout};
use cairn_proto::snapshot::is_inside;
use prost::Message;
use tokio::time::Instant;

/// Number of inodes at which the table is full, as many as a session has leases. Each takes some 200 bytes, and its lists.
const MAX_INODES: usize = 64 << 10;
/// Size of the chunks' messages at which the table is full, in bytes. In memory they take about four times as much.
const MAX_CHUNK_BYTES: usize = 1 << 20;
/// Time for which a chunk is taken to be where the leader has said. Replicas and extents move without a new version, and
/// capabilities expire.
const CHUNK_TRUST: Duration = Duration::from_secs(60);

/// Details by inode, and the chunks that they name.
#[derive(Default)]
pub(super) struct Listed {
    inodes: HashMap<u64, InodeDetails>,
    /// Each with the time until which it is trusted. A chunk has several, the latest last, if their capabilities cover only
    /// the files of one page each.
    chunks: HashMap<u64, Vec<(ChunkInfo, Option<Instant>)>>,
    chunk_bytes: usize,
    /// The attributes of files in snapshots, for readers without leases. They never change.
    snapshot_files: HashMap<u64, Attr>,
}

impl Listed {
    pub(super) fn is_full(&self) -> bool {
        self.inodes.len().max(self.snapshot_files.len()) >= MAX_INODES || self.chunk_bytes >= MAX_CHUNK_BYTES
    }

    /// Adds the details of one page.
    pub(super) fn learn(&mut self, details: Vec<InodeDetails>, chunks: Vec<ChunkInfo>, now: Instant) {
        for mut details in details {
            // As slices of the whole answer, they would keep that in memory.
            for list in [&mut details.access_acl, &mut details.default_acl] {
                *list = Bytes::copy_from_slice(list);
            }
            self.inodes.insert(details.inode, details);
        }
        chunks.iter().for_each(|info| self.add_chunk(info, now));
    }

    /// Adds the attributes of those entries that are files in a snapshot.
    pub(super) fn learn_snapshot_files(&mut self, entries: &[DirectoryEntry]) {
        let attrs = entries.iter().filter_map(|entry| entry.attr);
        let files = attrs.filter(|attr| is_inside(attr.inode) && attr.kind() == FileKind::File);
        self.snapshot_files.extend(files.map(|attr| (attr.inode, attr)));
    }

    /// Returns the whole layout of a file in a snapshot.
    pub(super) fn snapshot_layout(&self, inode: u64, now: Instant) -> Option<Layout> {
        let attr = self.snapshot_files.get(&inode)?;
        match attr.size {
            0 => Some(Layout { attr: Some(*attr), end: true, ..Layout::default() }),
            _ => self.layout(attr, now),
        }
    }

    /// Updates those of the chunks that are known, so that one query for a layout serves all files in its chunk.
    pub(super) fn confirm(&mut self, chunks: &[ChunkInfo], now: Instant) {
        for info in chunks {
            if self.chunks.contains_key(&info.chunk) && granted(info).is_whole() {
                self.add_chunk(info, now);
            }
        }
    }

    fn add_chunk(&mut self, info: &ChunkInfo, now: Instant) {
        let encoded = info.encode_to_vec();
        // A copy, because a capability is a slice of the whole answer, and would keep that in memory.
        let Ok(info) = ChunkInfo::decode(&encoded[..]) else { return };
        self.chunk_bytes += encoded.len();
        let known = self.chunks.entry(info.chunk).or_default();
        if granted(&info).is_whole() {
            self.chunk_bytes -= known.drain(..).map(|(old, _)| old.encoded_len()).sum::<usize>();
        }
        known.push((info, Some(now + CHUNK_TRUST)));
    }

    /// Records that a chunk could not be read, so that the next layout with it comes from the leader.
    pub(super) fn distrust(&mut self, chunk: u64) {
        self.chunks.get_mut(&chunk).into_iter().flatten().for_each(|(_, until)| *until = None);
    }

    /// Returns the length up to which a chunk is known to be committed.
    pub(super) fn chunk_length(&self, chunk: u64) -> Option<u64> {
        self.chunks.get(&chunk)?.last().map(|(info, _)| info.length)
    }

    fn details(&self, attr: &Attr) -> Option<&InodeDetails> {
        self.inodes.get(&attr.inode).filter(|details| details.version == attr.version)
    }

    /// Returns the names and values of all extended attributes of the inode, if they are known.
    pub(super) fn xattrs(&self, attr: &Attr) -> Option<Vec<(&'static [u8], Bytes)>> {
        let details = self.details(attr).filter(|details| details.no_xattrs)?;
        let lists = [(acl::ACCESS, &details.access_acl), (acl::DEFAULT, &details.default_acl)];
        Some(
            lists
                .into_iter()
                .filter(|(_, list)| !list.is_empty())
                .map(|(name, list)| (name, list.clone()))
                .collect(),
        )
    }

    /// Returns the whole layout of the file with these attributes.
    pub(super) fn layout(&self, attr: &Attr, now: Instant) -> Option<Layout> {
        let extents = &self.details(attr).filter(|details| !details.extents.is_empty())?.extents;
        let chunks = extents.iter().map(|extent| {
            let covers_file = |info: &ChunkInfo| {
                let mut in_chunk = extents.iter().filter(|it| it.chunk == info.chunk);
                in_chunk.all(|it| granted(info).cover(it.chunk_offset..it.chunk_offset + it.length))
            };
            let (info, until) =
                self.chunks.get(&extent.chunk)?.iter().rfind(|(info, _)| covers_file(info))?;
            (now < (*until)?).then(|| info.clone())
        });
        let chunks = chunks.collect::<Option<_>>()?;
        Some(Layout { attr: Some(*attr), extents: extents.clone(), chunks, end: true })
    }
}

fn granted(info: &ChunkInfo) -> Ranges<'_> {
    crate::data_path::read::granted(info.replicas.iter().chain(&info.computed_by))
}

#[cfg(test)]
mod tests {
    use cairn_proto::fs::Extent;

    use super::*;

    fn chunk(chunk: u64) -> ChunkInfo {
        ChunkInfo { chunk, length: 10, ..ChunkInfo::default() }
    }

    /// Lists version 3 of the file 7, which lies in chunk 1.
    fn listed(now: Instant) -> (Listed, Attr) {
        let extents = vec![Extent { chunk: 1, length: 10, ..Extent::default() }];
        let mut listed = Listed::default();
        listed.learn(
            vec![InodeDetails { inode: 7, version: 3, no_xattrs: true, extents, ..InodeDetails::default() }],
            vec![chunk(1)],
            now,
        );
        (listed, Attr { inode: 7, version: 3, ..Attr::default() })
    }

    #[test]
    fn details_are_of_one_version() {
        let now = Instant::now();
        let (mut listed, attr) = listed(now);
        assert!(listed.xattrs(&attr) == Some(Vec::new()) && listed.layout(&attr, now).is_some());
        for other in [Attr { version: 2, ..attr }, Attr { version: 4, ..attr }, Attr { inode: 8, ..attr }] {
            assert!(listed.xattrs(&other).is_none() && listed.layout(&other, now).is_none());
        }
        listed.learn(vec![InodeDetails { inode: 7, version: 3, ..InodeDetails::default() }], Vec::new(), now);
        assert_eq!(listed.layout(&attr, now), None, "no extents do not mean that the file is all hole");
    }

    #[test]
    fn a_file_gets_the_capability_of_its_own_page() {
        use cairn_proto::capability::{Grant, Keyring, Rights};
        let (now, mut listed) = (Instant::now(), Listed::default());
        let covering = |inode: u64| {
            let grant = Grant { chunk: 1, rights: Rights::READ, session: 0 };
            let capability =
                Keyring::derived("c", b"s", 0).mint_for_ranges(grant, vec![inode..inode + 1, 8..9], 0);
            vec![ChunkInfo {
                replicas: vec![cairn_proto::fs::ReplicaInfo { capability, ..Default::default() }],
                ..chunk(1)
            }]
        };
        for (inode, covered) in [(1, 1), (2, 2), (3, 5)] {
            let extents = vec![Extent { chunk: 1, chunk_offset: inode, length: 1, file_offset: 0 }];
            listed.learn(
                vec![InodeDetails { inode, extents, ..InodeDetails::default() }],
                covering(covered),
                now,
            );
        }
        listed.confirm(&covering(6), now);
        let chunks =
            [1, 2, 3].map(|inode| Some(listed.layout(&Attr { inode, ..Attr::default() }, now)?.chunks));
        assert_eq!(chunks, [Some(covering(1)), Some(covering(2)), None]);
    }

    #[test]
    fn a_chunk_is_trusted_for_a_while_after_the_leader_has_named_it() {
        let now = Instant::now();
        let ((mut listed, attr), later) = (listed(now), now + CHUNK_TRUST);
        assert_eq!(listed.layout(&attr, later), None);
        listed.confirm(&[chunk(1), chunk(2)], later);
        assert!(listed.layout(&attr, later).is_some());
        assert_eq!((listed.chunk_length(2), listed.chunk_bytes), (None, chunk(1).encoded_len()));
        listed.distrust(1);
        assert_eq!(listed.layout(&attr, later), None);
    }
}
