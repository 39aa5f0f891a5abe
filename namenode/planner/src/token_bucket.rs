//! A limit of bytes a second.

/// Bytes that may be moved, refilled over time up to those of one second. The last transfer may overdraw it.
#[derive(Debug, Clone, Copy, Default)]
pub struct TokenBucket {
    /// Bytes that it lacked to be full at `updated_ms`.
    spent: u64,
    updated_ms: u64,
}

impl TokenBucket {
    /// Whether a transfer may begin; a rate of 0 is no limit.
    pub fn has_room(&self, per_second: u64, now_ms: u64) -> bool {
        per_second == 0 || self.spent_at(per_second, now_ms) < per_second
    }

    /// Takes the bytes of a transfer out.
    pub fn spend(&mut self, bytes: u64, per_second: u64, now_ms: u64) {
        let spent = if per_second == 0 { 0 } else { self.spent_at(per_second, now_ms).saturating_add(bytes) };
        *self = TokenBucket { spent, updated_ms: now_ms };
    }

    fn spent_at(&self, per_second: u64, now_ms: u64) -> u64 {
        let gained = u128::from(per_second) * u128::from(now_ms.saturating_sub(self.updated_ms)) / 1000;
        self.spent.saturating_sub(u64::try_from(gained).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_may_be_overdrawn_once_and_holds_one_second() {
        let mut bucket = TokenBucket::default();
        bucket.spend(2500, 1000, 60_000);
        assert!(!bucket.has_room(1000, 61_500) && bucket.has_room(1000, 61_501));
        assert!(bucket.has_room(0, 60_000) && bucket.has_room(2501, 60_000), "a higher rate counts at once");
    }
}
