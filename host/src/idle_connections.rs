//! Connections that a process has opened and keeps for its next requests.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Maximum number of idle connections to one address: as many as a client has reads at once, so that a burst makes no new ones.
const MAX_FOR_ADDRESS: usize = 64;
/// Age at which a connection is not used again: the server may be about to close it.
const MAX_AGE: Duration = Duration::from_secs(60);

/// Idle connections by address. Beyond a limit, the one that has been idle longest is closed. Has no clock: callers pass
/// the time.
#[derive(Debug)]
pub struct IdleConnections<T> {
    limit: usize,
    next: u64,
    /// The connections to each address with their numbers, which ascend.
    by_address: BTreeMap<String, Vec<(u64, T)>>,
    /// The address of each connection, and since when it is idle.
    by_number: BTreeMap<u64, (String, Instant)>,
}

impl<T> IdleConnections<T> {
    /// Creates room for `limit` connections.
    pub fn new(limit: usize) -> IdleConnections<T> {
        IdleConnections { limit, next: 0, by_address: BTreeMap::new(), by_number: BTreeMap::new() }
    }

    /// Returns the connection to `address` that was used last.
    pub fn take(&mut self, address: &str, now: Instant) -> Option<T> {
        self.close_old(now);
        self.remove(address, |count| count - 1)
    }

    /// Keeps a connection.
    pub fn keep(&mut self, address: &str, connection: T, now: Instant) {
        let connections = self.by_address.entry(address.to_owned()).or_default();
        if connections.len() < MAX_FOR_ADDRESS {
            connections.push((self.next, connection));
            self.by_number.insert(self.next, (address.to_owned(), now));
            self.next += 1;
        }
        self.close_old(now);
    }

    /// Closes all connections to `address`.
    pub fn forget(&mut self, address: &str) {
        while self.remove(address, |_| 0).is_some() {}
    }

    /// Closes the connections that are too old, or too many.
    pub fn close_old(&mut self, now: Instant) {
        while let Some((_, (address, since))) = self.by_number.first_key_value()
            && (self.by_number.len() > self.limit || now.saturating_duration_since(*since) >= MAX_AGE)
        {
            self.remove(&address.clone(), |_| 0);
        }
    }

    /// Removes the connection to `address` whose index `choose` returns for their count.
    fn remove(&mut self, address: &str, choose: fn(usize) -> usize) -> Option<T> {
        let connections = self.by_address.get_mut(address)?;
        let (number, connection) = connections.remove(choose(connections.len()));
        if connections.is_empty() {
            self.by_address.remove(address);
        }
        self.by_number.remove(&number);
        Some(connection)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_connection_that_was_idle_longest_makes_room() {
        let (mut idle, now) = (IdleConnections::new(300), Instant::now());
        (0..300).for_each(|node| idle.keep(&node.to_string(), node, now));
        let used = idle.take("0", now).unwrap();
        idle.keep("0", used, now);
        idle.keep("300", 300, now);
        let closed: Vec<_> = (0..=300).filter(|node| idle.take(&node.to_string(), now).is_none()).collect();
        assert_eq!(closed, [1]);
        assert!(idle.by_address.is_empty() && idle.by_number.is_empty());
    }

    #[test]
    fn an_address_has_few_connections_and_no_old_ones() {
        let (mut idle, now) = (IdleConnections::new(300), Instant::now());
        (0..100).for_each(|number| idle.keep("a", number, now));
        assert_eq!(idle.take("a", now), Some(MAX_FOR_ADDRESS - 1));
        idle.keep("a", 100, now + MAX_AGE / 2);
        assert_eq!([(); 2].map(|()| idle.take("a", now + MAX_AGE)), [Some(100), None]);
        (0..2).for_each(|number| idle.keep("a", number, now));
        idle.forget("a");
        assert_eq!(idle.take("a", now), None);
    }
}
