//! Buffered bytes on their way into a chunk.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::data_path::write::Lane;

pub(super) struct InFlight {
    pub(super) lane: Arc<Lane>,
    pub(super) length: u64,
}

/// Returns the number of bytes that are in flight in a lane.
pub(super) fn backlog(in_flight: &BTreeMap<u64, InFlight>, lane: &Arc<Lane>) -> u64 {
    in_flight.values().filter(|append| Arc::ptr_eq(&append.lane, lane)).map(|append| append.length).sum()
}
