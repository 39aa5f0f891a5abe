//! The lane whose grants back the claims of files. It has a pool of its own and gets bytes only on full disks, so a claim that
//! lasts for days keeps no chunk with data open.

use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_proto::Result;
use tokio::time::{Instant, sleep};

use super::lane_context::LaneContext;
use super::{GrantPool, Lane, LaneKey, LanePools};

/// Maximum of the claims of one client, in bytes and in chunks. Each chunk takes a connection to its datanodes.
const MAX_BYTES: u64 = 4 << 30;
const MAX_CHUNKS: u64 = 256;
/// Interval between checks for grants to replace, and the pause after a failure.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(15);

pub(super) fn start(key: LaneKey, context: &Arc<LaneContext>) -> Arc<Lane> {
    let lane = Lane::start(key, Arc::new(GrantPool::of_claims()), Arc::clone(context));
    cairn_host::spawn(replace_grants(Arc::downgrade(&lane)));
    lane
}

/// Gets new grants for those of broken chains, and of chains that should end.
async fn replace_grants(lane: Weak<Lane>) {
    loop {
        sleep(CHECK_INTERVAL).await;
        let Some(lane) = lane.upgrade() else { return };
        let retired = lane.grants.chains().into_iter().find(|chain| chain.is_retired() && chain.unused() > 0);
        if retired.is_none() && lane.grants.shortage(0) == 0 {
            continue;
        }
        let bytes = retired.as_ref().map_or(1, |chain| chain.unused());
        match lane.promise(bytes, Instant::now()).await.map(drop) {
            Ok(()) => retired.iter().for_each(|chain| chain.finish()),
            Err(_) => sleep(RETRY_DELAY).await,
        }
    }
}

impl LanePools {
    /// Returns the disk space that all claims together may have.
    pub(crate) async fn max_claimed_bytes(&self) -> Result<u64> {
        Ok(MAX_BYTES.min(MAX_CHUNKS * self.context.allocator.chunk_size().await?))
    }

    /// Returns whether the lane of the claims has an open chunk.
    pub(crate) fn has_claim_chain(&self, key: LaneKey) -> bool {
        self.claim_lane(key).is_some_and(|lane| !lane.grants.chains().is_empty())
    }

    /// Returns the bytes that the open chains may have for new claims. The leader learns late of what they give back.
    pub(crate) fn spare_claim_space(&self, key: LaneKey) -> u64 {
        self.claim_lane(key).map_or(0, |lane| {
            lane.grants.surplus() + lane.grants.chains().iter().map(|chain| chain.growth()).sum::<u64>()
        })
    }
}
