//! The places that a file has reserved among the delegated operations ([`close`](crate::open_files::file::close)).

use tokio::time::Instant;

#[derive(Default)]
pub(crate) struct Places {
    last: Option<u64>,
    held: Option<Held>,
    /// A truncation to zero was committed ahead of its bytes. The old content is gone, so their close waits for them.
    pub(crate) is_half_rewritten: bool,
}

/// The place of a truncation whose bytes may still come.
#[derive(Clone, Copy)]
struct Held {
    place: u64,
    since: Instant,
}

impl Places {
    pub(crate) fn last(&self) -> Option<u64> {
        self.last
    }

    pub(crate) fn note_reserved(&mut self, place: u64) {
        debug_assert!(self.last <= Some(place), "places are reserved in order");
        self.last = Some(place);
    }

    pub(crate) fn hold(&mut self, place: u64, since: Instant) {
        debug_assert!(self.held.is_none() && self.last == Some(place), "only the last place is held");
        self.held = Some(Held { place, since });
    }

    pub(crate) fn is_holding(&self) -> bool {
        self.held.is_some()
    }

    pub(crate) fn held_since(&self, place: u64) -> Option<Instant> {
        self.held.filter(|held| held.place == place).map(|held| held.since)
    }

    /// Returns the place that was held.
    pub(crate) fn end_hold(&mut self) -> Option<u64> {
        self.held.take().map(|held| held.place)
    }

    /// Notes that a place gets its commit. One that is still held has only the truncation.
    pub(crate) fn note_filled(&mut self, place: u64) {
        self.is_half_rewritten |= self.held.take_if(|held| held.place == place).is_some();
    }
}
