//! The rate of repair.

/// Time constant of the moving average, in milliseconds.
const MEMORY_MS: f64 = 5_000.0;

/// Totals since this leader took over, and a moving average of the rate.
#[derive(Debug, Default)]
pub(super) struct RepairRate {
    pub bytes_copied: u64,
    pub chunks_repaired: u64,
    recent: f64,
    bytes_per_second: f64,
    updated_ms: u64,
}

impl RepairRate {
    pub fn copied(&mut self, bytes: u64) {
        self.bytes_copied += bytes;
        self.chunks_repaired += 1;
        self.recent += bytes as f64;
    }

    /// Updates the average with the bytes copied since the last call.
    pub fn update(&mut self, now_ms: u64) {
        let passed = now_ms.saturating_sub(self.updated_ms) as f64;
        if passed < 200.0 {
            return;
        }
        let rate = self.recent * 1000.0 / passed;
        let weight = 1.0 - (-passed / MEMORY_MS).exp();
        self.bytes_per_second += (rate - self.bytes_per_second) * weight;
        self.recent = 0.0;
        self.updated_ms = now_ms;
    }

    /// Returns the moving average; less than 64 KiB per second counts as 0.
    pub fn bytes_per_second(&self) -> u64 {
        if self.bytes_per_second < 65_536.0 { 0 } else { self.bytes_per_second as u64 }
    }

    /// Returns the seconds that copying `bytes` takes at the present rate; `None` if there is no rate.
    pub fn seconds_for(&self, bytes: u64) -> Option<u64> {
        match (bytes, self.bytes_per_second()) {
            (0, _) => Some(0),
            (_, 0) => None,
            (bytes, rate) => Some(bytes.div_ceil(rate)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_average_follows_the_rate_and_forgets() {
        let mut progress = RepairRate::default();
        for second in 1..=60 {
            progress.copied(100 << 20);
            progress.update(second * 1000);
        }
        let rate = progress.bytes_per_second() >> 20;
        assert!((95..=100).contains(&rate), "{rate}");
        assert_eq!(progress.seconds_for(1 << 30), Some((1u64 << 30).div_ceil(progress.bytes_per_second())));
        (61..=200).for_each(|second| progress.update(second * 1000));
        assert_eq!(progress.bytes_per_second(), 0);
        assert_eq!((progress.seconds_for(1), progress.seconds_for(0)), (None, Some(0)));
    }
}
