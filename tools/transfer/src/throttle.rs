//! The limit of `--bwlimit`, which all files of a copy share.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::content::Content;

/// Time of which unused bandwidth is saved up, so that the work between two pieces does not lower the rate.
const BURST: Duration = Duration::from_millis(200);

pub struct Throttle {
    bytes_per_second: u64,
    /// The time at which all pieces so far are paid for.
    paid: Arc<Mutex<Instant>>,
}

impl Throttle {
    /// 0 is no limit.
    pub fn new(bytes_per_second: u64) -> Throttle {
        Throttle { bytes_per_second, paid: Arc::new(Mutex::new(Instant::now())) }
    }

    /// Delays each piece until its turn.
    pub fn apply(&self, content: Content) -> Content {
        if self.bytes_per_second == 0 {
            return content;
        }
        let (rate, paid) = (self.bytes_per_second as f64, self.paid.clone());
        let delayed = content.and_then(move |piece| {
            let mut paid = paid.lock();
            *paid =
                (*paid).max(Instant::now() - BURST) + Duration::from_secs_f64(piece.1.len() as f64 / rate);
            let turn = *paid;
            async move {
                tokio::time::sleep_until(turn).await;
                Ok(piece)
            }
        });
        delayed.boxed()
    }
}
