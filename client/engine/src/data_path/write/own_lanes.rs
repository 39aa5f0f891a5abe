//! The lanes of one file while it is written sequentially (`docs/internals/decisions/0040-wide-streams.md`).
//!
//! The file is cut into *runs*. A run stays in the lane of the one before it for as long as that lane keeps up, so that
//! they become one extent. Otherwise it goes to the lane with the smallest backlog, or to one more.

use std::sync::{Arc, Weak};

use super::spread::Spread;
use super::{Lane, LaneKey, LanePools};

/// Lanes reserved for one file, so that its bytes are contiguous. Dropping returns them to the pool.
pub(crate) struct OwnLanes {
    lanes: Vec<Arc<Lane>>,
    /// Index of the lane that takes the present run.
    current: usize,
    /// Number of that run in the file.
    run: u64,
    spread: Arc<Spread>,
    key: LaneKey,
    pools: Weak<LanePools>,
}

impl OwnLanes {
    pub(super) fn new(first: Arc<Lane>, key: LaneKey, pools: &Arc<LanePools>) -> OwnLanes {
        let (spread, pools) = (Arc::default(), Arc::downgrade(pools));
        let mut own = OwnLanes { lanes: Vec::new(), current: 0, run: 0, spread, key, pools };
        own.add(first);
        own
    }

    /// Returns the lane that takes the present run.
    pub(crate) fn lane(&self) -> &Arc<Lane> {
        &self.lanes[self.current]
    }

    /// Chooses the lane for the bytes at `offset`. `backlog` returns the file's bytes that a lane has not acknowledged.
    pub(crate) fn advance(&mut self, offset: u64, backlog: impl Fn(&Arc<Lane>) -> u64) {
        let Some(pools) = self.pools.upgrade() else { return };
        let run_bytes = pools.run_bytes();
        if std::mem::replace(&mut self.run, offset / run_bytes) == offset / run_bytes {
            return;
        }
        let backlogs: Vec<u64> = self.lanes.iter().map(backlog).collect();
        self.current = next_lane(&backlogs, self.current, pools.width(self.key), run_bytes);
        if self.current == self.lanes.len() {
            self.add(pools.take_lane(self.key, &self.spread.datanodes(None)));
        }
    }

    fn add(&mut self, lane: Arc<Lane>) {
        let local_lanes = self.pools.upgrade().map_or(1, |pools| pools.local_lanes(self.key));
        lane.set_member(self.spread.join(self.lanes.len(), lane.head(), local_lanes));
        self.lanes.push(lane);
    }
}

impl Drop for OwnLanes {
    fn drop(&mut self) {
        match self.pools.upgrade() {
            Some(pools) => pools.end_stream(self.key, std::mem::take(&mut self.lanes)),
            None => self.lanes.iter().for_each(|lane| lane.close()),
        }
    }
}

/// Returns the index of the lane for the next run, below `width`; the number of lanes if one is to be added.
fn next_lane(backlogs: &[u64], current: usize, width: usize, run_bytes: u64) -> usize {
    if backlogs.len() == 1 && backlogs[0] < 2 * run_bytes {
        return current;
    }
    // Among equals the present lane, whose extent would go on.
    let usable = 0..backlogs.len().min(width);
    let least = usable.min_by_key(|&lane| (backlogs[lane], lane != current)).unwrap_or(0);
    if backlogs[least] >= run_bytes && backlogs.len() < width {
        backlogs.len()
    } else if current < width && backlogs[current] < run_bytes {
        current
    } else {
        least
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RUN: u64 = 4;

    /// Writes as fast as 64 units of memory allow, to lanes that acknowledge `rates` in a step, for 1,000 steps. Returns the
    /// units that each lane has acknowledged.
    fn acknowledged(rates: &[u64]) -> Vec<u64> {
        let (mut backlogs, mut current, mut written) = (vec![0], 0, 0);
        let mut done = vec![0; rates.len()];
        for _ in 0..1000 {
            while backlogs.iter().sum::<u64>() < 64 {
                if written % RUN == 0 {
                    current = next_lane(&backlogs, current, rates.len(), RUN);
                    backlogs.resize(backlogs.len().max(current + 1), 0);
                }
                backlogs[current] += 1;
                written += 1;
            }
            for (lane, backlog) in backlogs.iter_mut().enumerate() {
                done[lane] += rates[lane].min(*backlog);
                *backlog = backlog.saturating_sub(rates[lane]);
            }
        }
        done
    }

    #[test]
    fn a_fast_writer_keeps_every_lane_busy_also_beside_a_slow_one() {
        assert_eq!(acknowledged(&[1; 6]), [1000; 6]);
        assert_eq!(acknowledged(&[1, 3, 3, 3]), [1000, 3000, 3000, 3000]);
        assert_eq!(acknowledged(&[2, 0, 2]), [2000, 0, 2000]);
    }

    #[test]
    fn a_lane_that_keeps_up_keeps_the_file() {
        assert_eq!(next_lane(&[2 * RUN - 1], 0, 6, RUN), 0);
        assert_eq!(next_lane(&[2 * RUN], 0, 6, RUN), 1);
        assert_eq!(next_lane(&[0, RUN - 1, 0], 1, 6, RUN), 1);
        assert_eq!(next_lane(&[1, 2 * RUN, 0], 1, 6, RUN), 2, "an idle lane comes before a new one");
    }

    #[test]
    fn lanes_beyond_the_width_get_no_more_runs() {
        assert_eq!(next_lane(&[100], 0, 1, RUN), 0);
        assert_eq!(next_lane(&[100, 50, 0], 2, 2, RUN), 1);
    }
}
