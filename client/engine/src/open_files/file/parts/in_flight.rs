//! Buffered bytes on their way into a chunk.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::data_path::write::Lane;

pub(crate) struct InFlight {
    pub(crate) lane: Arc<Lane>,
    pub(crate) length: u64,
}

/// Returns the number of bytes that are in flight in a lane.
pub(crate) fn backlog(in_flight: &BTreeMap<u64, InFlight>, lane: &Arc<Lane>) -> u64 {
    in_flight.values().filter(|append| Arc::ptr_eq(&append.lane, lane)).map(|append| append.length).sum()
}
