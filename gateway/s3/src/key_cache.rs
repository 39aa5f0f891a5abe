//! The access keys that were used lately.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use s3s::auth::SecretKey;

use crate::caller::Caller;

/// Time for which a key is used without asking the cluster. With the next check of a running transfer, a removed key
/// ends within 30 s.
const CACHE_TIME: Duration = Duration::from_secs(15);
/// Time for which an unknown key is remembered as such. A new one should work at once.
const UNKNOWN_CACHE_TIME: Duration = Duration::from_secs(1);
/// Maximum number of keys in memory: clients choose the ids.
const MAX_CACHED: usize = 10_000;

/// The keys that were used lately, each with the time until which it counts.
#[derive(Default)]
pub struct KeyCache(Mutex<HashMap<String, (Instant, Option<Key>)>>);

/// The user and the secret of a key.
pub type Key = (Caller, SecretKey);

impl KeyCache {
    /// Returns what is known about a key: `Some(None)` if it does not exist.
    pub fn get(&self, id: &str) -> Option<Option<Key>> {
        self.0.lock().get(id).filter(|(until, _)| Instant::now() < *until).map(|(_, found)| found.clone())
    }

    /// Remembers a key, or that it does not exist.
    pub fn insert(&self, id: &str, found: Option<Key>) {
        let now = Instant::now();
        let until = now + if found.is_some() { CACHE_TIME } else { UNKNOWN_CACHE_TIME };
        let mut keys = self.0.lock();
        if keys.len() >= MAX_CACHED {
            keys.retain(|_, (until, _)| now < *until);
        }
        if keys.len() >= MAX_CACHED {
            keys.clear();
        }
        keys.insert(id.to_owned(), (until, found));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_bounded_whatever_ids_clients_send() {
        let cache = KeyCache::default();
        for number in 0..MAX_CACHED + 10 {
            cache.insert(&number.to_string(), None);
        }
        assert!(cache.0.lock().len() <= MAX_CACHED);
    }
}
