//! The rate of repair.

/// Time constant of the moving average, in milliseconds.
const MEMORY_MS: f64 = 5_000.0;
/// Time without a copy after which the next one begins a new run, in milliseconds.
const IDLE_MS: u64 = 3_000;
/// Time after which the rate of a run is known, however little of the work is done, in milliseconds.
const SETTLED_MS: u64 = 30_000;

/// Totals since this leader took over, and a moving average of the rate.
#[derive(Debug, Default)]
pub struct RepairRate {
    pub bytes_copied: u64,
    pub chunks_repaired: u64,
    recent: f64,
    updated_ms: u64,
    /// When a copy was last in flight.
    busy_ms: u64,
    run: Run,
}

/// The copies since repair was last idle.
#[derive(Debug, Default)]
struct Run {
    bytes: f64,
    lasted_ms: u64,
    /// The moving average, which begins at 0, and the share of it that samples make up.
    average: f64,
    weight: f64,
}

impl RepairRate {
    pub fn copied(&mut self, bytes: u64) {
        self.bytes_copied += bytes;
        self.chunks_repaired += 1;
        self.recent += bytes as f64;
    }

    /// Updates the average with the bytes copied since the last call. `is_busy`: copies are in flight.
    pub fn update(&mut self, is_busy: bool, now_ms: u64) {
        let passed_ms = now_ms.saturating_sub(self.updated_ms);
        if passed_ms < 200 {
            return;
        }
        self.updated_ms = now_ms;
        let bytes = std::mem::take(&mut self.recent);

        // Idle time says nothing about the rate.
        if is_busy || bytes > 0.0 {
            self.busy_ms = now_ms;
        } else if now_ms.saturating_sub(self.busy_ms) >= IDLE_MS {
            self.run = Run::default();
            return;
        }

        let weight = 1.0 - (-(passed_ms as f64) / MEMORY_MS).exp();
        self.run.average += (bytes * 1000.0 / passed_ms as f64 - self.run.average) * weight;
        self.run.weight += (1.0 - self.run.weight) * weight;
        self.run.bytes += bytes;
        self.run.lasted_ms += passed_ms;
    }

    /// Returns the moving average; less than 64 KiB per second counts as 0.
    pub fn bytes_per_second(&self) -> u64 {
        let rate = self.run.average / self.run.weight.max(f64::EPSILON);
        if rate < 65_536.0 { 0 } else { rate as u64 }
    }

    /// Returns the seconds that copying `bytes` takes at the present rate; `None` if that is not known yet.
    pub fn seconds_for(&self, bytes: u64) -> Option<u64> {
        // Only finished copies count, and the small ones finish first.
        let is_fair_sample = self.run.lasted_ms >= SETTLED_MS || self.run.bytes * 5.0 >= bytes as f64;
        match (bytes, self.bytes_per_second()) {
            (0, _) => Some(0),
            (_, 0) => None,
            (bytes, rate) => is_fair_sample.then_some(bytes.div_ceil(rate)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_first_chunk_gives_no_estimate() {
        let mut progress = RepairRate::default();
        progress.update(false, 60_000);
        progress.copied(1 << 20);
        progress.update(true, 61_000);
        assert_eq!(progress.seconds_for(400 << 20), None);

        // A quarter of the work has taken 2 s.
        progress.copied(99 << 20);
        progress.update(true, 62_000);
        assert_eq!(progress.seconds_for(300 << 20), Some(6));
    }

    #[test]
    fn the_average_follows_the_rate_and_forgets() {
        let mut progress = RepairRate::default();
        for second in 1..=60 {
            progress.copied(100 << 20);
            progress.update(true, second * 1000);
        }
        let rate = progress.bytes_per_second() >> 20;
        assert!((95..=100).contains(&rate), "{rate}");
        assert_eq!(progress.seconds_for(1 << 30), Some((1u64 << 30).div_ceil(progress.bytes_per_second())));
        (61..=200).for_each(|second| progress.update(false, second * 1000));
        assert_eq!(progress.bytes_per_second(), 0);
        assert_eq!((progress.seconds_for(1), progress.seconds_for(0)), (None, Some(0)));
    }
}
