//! Signs clients' capabilities, and provides the keys with which datanodes check them.
//!
//! The secret is in the log, so every leader signs with the same keys: a change of leader revokes no
//! capability, and datanodes need not learn of it first. Without TLS, capabilities are neither signed nor
//! checked, because any process could pose as a datanode and get the keys.

use std::sync::Arc;

use cairn_host::clock::Clock;
use cairn_metadata::records;
use cairn_metadata::store::Store;
use cairn_proto::capability::{Grant, Keyring, Rights};
use cairn_proto::coding::signed_id;
use cairn_proto::control::{CapabilityKey, CapabilityKeys};
use cairn_proto::fs::{Answer, ChunkInfo, Layout, Listing, Outcome, answer, outcome};
use parking_lot::Mutex;

/// Time for which derived keys are reused, in seconds; the current key is valid for longer.
const KEPT_S: u64 = 60;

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

    /// Adds to an answer the capabilities for its chunks: a client that got a layout may read them. A query for a chunk
    /// by id does not give that right, unless the chunk is the session's own open one, or the caller is root.
    pub fn sign_answer(&self, answer: &mut Answer, session: u64, uid: u32) {
        match &mut answer.result {
            Some(
                answer::Result::Layout(Layout { chunks, .. })
                | answer::Result::Listing(Listing { chunks, .. }),
            ) => {
                self.sign(chunks, Rights::READ.and(Rights::STAT), session);
            }
            Some(answer::Result::Chunk(chunk)) => {
                let is_own = uid == 0 || session != 0 && chunk.session == session;
                let rights = if is_own { Rights::READ.and(Rights::STAT) } else { Rights::STAT };
                self.sign(std::slice::from_mut(chunk), rights, session);
            }
            _ => {}
        }
    }

    /// Adds to the outcome of an allocation the capability to append to the chunk, and to read it.
    pub fn sign_outcome(&self, outcome: &mut Outcome, session: u64) {
        if let Some(outcome::Result::Allocated(allocated)) = &mut outcome.result
            && let Some(chunk) = &mut allocated.chunk
        {
            let rights = Rights::READ.and(Rights::APPEND).and(Rights::STAT);
            self.sign(std::slice::from_mut(chunk), rights, session);
        }
    }

    fn sign(&self, chunks: &mut [ChunkInfo], rights: Rights, session: u64) {
        if !self.on || chunks.is_empty() {
            return;
        }
        let now_s = self.now_s();
        let Some(ring) = self.ring(now_s) else { return };
        for chunk in chunks {
            let token = ring.mint(Grant { chunk: chunk.chunk, rights, session }, now_s);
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
