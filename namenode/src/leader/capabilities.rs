//! Signs clients' capabilities, and provides the keys with which datanodes check them.
//!
//! The secret is in the log, so every leader signs with the same keys: a change of leader revokes no
//! capability, and datanodes need not learn of it first. Without TLS, capabilities are neither signed nor
//! checked, because any process could pose as a datanode and get the keys.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use cairn_host::clock::Clock;
use cairn_metadata::store::{Store, StoreError, View};
use cairn_metadata::{records, settings};
use cairn_proto::capability::{Grant, Keyring, RANGES_SETTING, Rights};
use cairn_proto::coding::signed_id;
use cairn_proto::control::{CapabilityKey, CapabilityKeys};
use cairn_proto::fs::{
    Answer, ChunkInfo, Extent, Layout, Listing, ListingWithXattr, Outcome, answer, outcome,
};
use parking_lot::Mutex;

/// Time for which derived keys are reused, in seconds; the current key is valid for longer.
const KEPT_S: u64 = 60;

/// What a caller may read of the chunks in an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Readable {
    /// No bytes.
    Nothing,
    /// The bytes of the answer's extents. The rest of a chunk can belong to other users.
    Extents,
    /// All bytes.
    Chunks,
}

impl Readable {
    /// Decides it for a caller with this session and user. `is_confined`: its certificate is not for all files.
    pub fn of(
        view: &dyn View,
        answer: &Answer,
        (session, uid): (u64, u32),
        is_confined: bool,
    ) -> Result<Readable, StoreError> {
        let gets_ranges = || -> Result<bool, StoreError> {
            Ok(is_confined
                && settings::value(&records::meta(view)?.unwrap_or_default(), RANGES_SETTING) == Some(1))
        };
        let has_written = |chunk| -> Result<bool, StoreError> {
            Ok(session != 0 && records::chunk(view, chunk)?.is_some_and(|record| record.session == session))
        };
        Ok(match &answer.result {
            Some(
                answer::Result::Layout(_)
                | answer::Result::Listing(_)
                | answer::Result::ListingWithXattr(_)
                | answer::Result::FileCheck(_),
            ) => {
                if gets_ranges()? {
                    Readable::Extents
                } else {
                    Readable::Chunks
                }
            }
            Some(answer::Result::Chunk(info))
                if (uid == 0 && !gets_ranges()?) || has_written(info.chunk)? =>
            {
                Readable::Chunks
            }
            Some(answer::Result::Chunk(_)) if gets_ranges()? => Readable::Extents,
            _ => Readable::Nothing,
        })
    }
}

/// Signs capabilities.
pub struct Capabilities {
    on: bool,
    store: Arc<dyn Store>,
    clock: Arc<dyn Clock>,
    ring: Mutex<Option<(u64, Arc<Keyring>)>>,
}

impl Capabilities {
    /// Creates a signer that does nothing unless it is `on`.
    pub fn new(on: bool, store: Arc<dyn Store>, clock: Arc<dyn Clock>) -> Capabilities {
        Capabilities { on, store, clock, ring: Mutex::default() }
    }

    fn now_s(&self) -> u64 {
        u64::try_from(self.clock.now_ns() / 1_000_000_000).unwrap_or(0)
    }

    /// Returns the keys around `now_s`, once the log has a secret.
    fn ring(&self, now_s: u64) -> Option<Arc<Keyring>> {
        if !self.on {
            return None;
        }
        let mut held = self.ring.lock();
        if let Some((since, ring)) = &*held
            && now_s.abs_diff(*since) < KEPT_S
        {
            return Some(ring.clone());
        }
        let mut meta = None;
        let read = self.store.read(&mut |view| {
            meta = records::meta(view)?;
            Ok(())
        });
        if let Err(error) = read {
            tracing::warn!(%error, "cannot sign capabilities");
            return None;
        }
        let meta = meta.filter(|meta| !meta.secret.is_empty())?;
        let ring = Arc::new(Keyring::derived(&meta.cluster_id, &meta.secret, now_s));
        *held = Some((now_s, ring.clone()));
        Some(ring)
    }

    /// Returns the keys for datanodes.
    pub fn keys(&self) -> Option<CapabilityKeys> {
        let now_ns = self.clock.now_ns();
        let ring = self.ring(self.now_s())?;
        let keys = ring.keys().map(|(epoch, key)| CapabilityKey { epoch, key: key.to_vec().into() });
        Some(CapabilityKeys { keys: keys.collect(), now_ns })
    }

    /// Adds to an answer the capabilities for its chunks.
    pub fn sign_answer(&self, answer: &mut Answer, session: u64, readable: Readable) {
        let has_ranges = readable == Readable::Extents;
        let (chunks, ranges) = match &mut answer.result {
            Some(answer::Result::Layout(Layout { chunks, extents, .. })) => {
                (&mut chunks[..], has_ranges.then(|| by_chunk(extents.iter())))
            }
            Some(
                answer::Result::Listing(Listing { chunks, details, .. })
                | answer::Result::ListingWithXattr(ListingWithXattr {
                    listing: Some(Listing { chunks, details, .. }),
                    ..
                }),
            ) => {
                (&mut chunks[..], has_ranges.then(|| by_chunk(details.iter().flat_map(|file| &file.extents))))
            }
            Some(answer::Result::Chunk(chunk)) => {
                (std::slice::from_mut(chunk), has_ranges.then(ChunkRanges::new))
            }
            Some(answer::Result::FileCheck(check)) if has_ranges => return hide_digests(&mut check.chunks),
            _ => return,
        };
        let rights =
            if readable == Readable::Nothing { Rights::STAT } else { Rights::READ.and(Rights::STAT) };
        if has_ranges {
            hide_digests(chunks);
        }
        self.sign(chunks, rights, session, ranges);
    }

    /// Adds to the outcome of an allocation the capability to append to the chunk, and to read it.
    pub fn sign_outcome(&self, outcome: &mut Outcome, session: u64) {
        if let Some(outcome::Result::Allocated(allocated)) = &mut outcome.result
            && let Some(chunk) = &mut allocated.chunk
        {
            let rights = Rights::READ.and(Rights::APPEND).and(Rights::STAT);
            self.sign(std::slice::from_mut(chunk), rights, session, None);
        }
    }

    fn sign(&self, chunks: &mut [ChunkInfo], rights: Rights, session: u64, mut ranges: Option<ChunkRanges>) {
        if !self.on || chunks.is_empty() {
            return;
        }
        let now_s = self.now_s();
        let Some(ring) = self.ring(now_s) else { return };
        for chunk in chunks {
            let grant = Grant { chunk: chunk.chunk, rights, session };
            let token = match &mut ranges {
                Some(ranges) => {
                    ring.mint_for_ranges(grant, ranges.remove(&chunk.chunk).unwrap_or_default(), now_s)
                }
                None => ring.mint(grant, now_s),
            };
            for replica in &mut chunk.computed_by {
                let Some(stripe) = &mut replica.stripe else { continue };
                let grant = Grant { chunk: signed_id(stripe), rights, session };
                stripe.capability = ring.mint(grant, now_s);
            }
            let replicas = chunk.replicas.iter_mut().chain(&mut chunk.computed_by);
            replicas.for_each(|replica| replica.capability = token.clone());
        }
    }
}

/// A digest would confirm a guess of the bytes outside the ranges. Clients only need to know that there is one.
fn hide_digests(chunks: &mut [ChunkInfo]) {
    chunks.iter_mut().for_each(|chunk| chunk.blake3 = vec![0; chunk.blake3.len()].into());
}

type ChunkRanges = BTreeMap<u64, Vec<Range<u64>>>;

fn by_chunk<'a>(extents: impl Iterator<Item = &'a Extent>) -> ChunkRanges {
    let mut ranges = ChunkRanges::new();
    for extent in extents {
        ranges
            .entry(extent.chunk)
            .or_default()
            .push(extent.chunk_offset..extent.chunk_offset + extent.length);
    }
    ranges
}
