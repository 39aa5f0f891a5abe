//! Authorization of requests: by the peer's certificate, and by a capability for the chunk.

use std::time::Instant;

use bytes::Bytes;
use cairn_host::tls::Tls;
use cairn_proto::capability::{Grant, Keyring, RANGES_SETTING, Ranges, Rights};
use cairn_proto::data::Read;
use cairn_proto::{ErrorCode, Result, control};
use parking_lot::Mutex;

/// The certificate, and the capability keys from the leader. Without a certificate every request is accepted.
#[derive(Debug, Default)]
pub struct Authorizer {
    tls: Option<Tls>,
    keys: Mutex<Option<CapabilityKeys>>,
}

#[derive(Debug)]
struct CapabilityKeys {
    ring: Keyring,
    /// The leader's time, in seconds since 1970, and when it arrived: this machine's clock may be wrong.
    leader_s: u64,
    at: Instant,
}

impl CapabilityKeys {
    fn now_s(&self) -> u64 {
        self.leader_s.saturating_add(self.at.elapsed().as_secs())
    }
}

impl Authorizer {
    /// Creates an authorizer with this certificate, if there is one.
    pub fn new(tls: Option<Tls>) -> Authorizer {
        Authorizer { tls, keys: Mutex::default() }
    }

    /// Returns the certificate, if connections use TLS.
    pub fn tls(&self) -> Option<&Tls> {
        self.tls.as_ref()
    }

    /// Stores the capability keys that the leader sent.
    pub fn set_keys(&self, cluster_id: &str, keys: &control::CapabilityKeys) {
        let ring = Keyring::from_keys(cluster_id, keys.keys.iter().map(|key| (key.epoch, &*key.key)));
        let leader_s = u64::try_from(keys.now_ns / 1_000_000_000).unwrap_or(0);
        let keys = CapabilityKeys { ring, leader_s, at: Instant::now() };
        *self.keys.lock() = Some(keys);
    }

    /// Rejects a capability that grants none of the `wanted` rights on the chunk. Called before any other
    /// check, so that the error does not show whether the chunk exists.
    pub fn authorize(&self, token: &[u8], chunk: u64, wanted: Rights) -> Result<()> {
        if self.tls.is_none() {
            return Ok(());
        }
        let keys = self.keys.lock();
        let Some(keys) = &*keys else {
            return Err(ErrorCode::Unavailable.because("this datanode has not joined a cluster yet"));
        };
        keys.ring.check(token, chunk, wanted, keys.now_s()).map_err(|(error, why)| {
            tracing::warn!(chunk, why, "capability rejected");
            error
        })
    }

    /// Rejects a read that its capability does not allow completely.
    pub fn authorize_read(&self, read: &Read) -> Result<()> {
        self.authorize(&read.capability, read.chunk, Rights::READ)?;
        if Ranges::of(&read.capability).cover(read.offset..read.offset.saturating_add(read.length)) {
            return Ok(());
        }
        Err(ErrorCode::InvalidCapability.because(format!(
            "the read includes bytes outside the file; upgrade the client, or run `cairn config set {RANGES_SETTING} off`"
        )))
    }

    /// Returns a capability with which this datanode copies from another one: the keys that check
    /// capabilities also sign them.
    pub fn read_capability(&self, chunk: u64) -> Bytes {
        let keys = self.keys.lock();
        let grant = Grant { chunk, rights: Rights::READ, session: 0 };
        keys.as_ref().map(|keys| keys.ring.mint(grant, keys.now_s())).unwrap_or_default()
    }
}
