//! Users and groups of this machine, from its passwd and group databases.
//!
//! The C library may ask a directory service and take seconds, so results are cached, and a lookup runs where it does
//! not keep the runtime's other tasks from going on.

use std::collections::HashMap;
use std::ffi::CString;
use std::hash::Hash;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use cairn_gateway::user_table::User;
use nix::unistd::{Gid, Group, Uid, getgrouplist};
use parking_lot::Mutex;
use tokio::runtime::{Handle, RuntimeFlavor};

/// Time for which a result is used.
const CACHE_TIME: Duration = Duration::from_secs(60);
/// Maximum number of results of each kind in memory: clients choose the names.
const MAX_CACHED: usize = 10_000;
/// Maximum number of lookups at the same time. Each blocks a thread, and the runtime does not have many more.
const MAX_LOOKUPS: usize = 128;

/// The machine's names, with those that were looked up lately.
#[derive(Default)]
pub struct LocalNames {
    users: Cache<String, User>,
    groups: Cache<String, u32>,
    user_names: Cache<u32, String>,
    group_names: Cache<u32, String>,
}

impl LocalNames {
    /// Returns a user's numbers.
    pub fn user(&self, name: &str) -> Option<User> {
        self.users.get(name.to_owned(), || {
            let Some(user) = nix::unistd::User::from_name(name)? else { return Ok(None) };
            let (uid, gid) = (user.uid.as_raw(), user.gid.as_raw());
            let all =
                CString::new(name).map(|name| getgrouplist(&name, user.gid)).unwrap_or(Ok(Vec::new()))?;
            let groups = all.into_iter().map(Gid::as_raw).filter(|group| *group != gid).collect();
            Ok(Some(User { uid, gid, groups }))
        })
    }

    /// Returns a group's number.
    pub fn group(&self, name: &str) -> Option<u32> {
        self.groups.get(name.to_owned(), || Ok(Group::from_name(name)?.map(|group| group.gid.as_raw())))
    }

    /// Returns a user's name.
    pub fn user_name(&self, uid: u32) -> Option<String> {
        let find = || Ok(nix::unistd::User::from_uid(Uid::from_raw(uid))?.map(|user| user.name));
        self.user_names.get(uid, find)
    }

    /// Returns a group's name.
    pub fn group_name(&self, gid: u32) -> Option<String> {
        let find = || Ok(Group::from_gid(Gid::from_raw(gid))?.map(|group| group.name));
        self.group_names.get(gid, find)
    }
}

/// Results of lookups, also of those that found nothing.
struct Cache<K, V> {
    entries: Mutex<HashMap<K, (Instant, Option<V>)>>,
    running: AtomicUsize,
}

impl<K, V> Default for Cache<K, V> {
    fn default() -> Cache<K, V> {
        Cache { entries: Mutex::default(), running: AtomicUsize::new(0) }
    }
}

impl<K: Hash + Eq, V: Clone> Cache<K, V> {
    /// Returns the cached value, or looks it up. If that fails, an old value is used for longer.
    fn get(&self, key: K, find: impl FnOnce() -> nix::Result<Option<V>>) -> Option<V> {
        let old = self.entries.lock().get(&key).cloned();
        let old = match old {
            Some((until, value)) if Instant::now() < until => return value,
            old => old.and_then(|(_, value)| value),
        };
        let found = if self.running.fetch_add(1, Ordering::Relaxed) < MAX_LOOKUPS {
            blocking(find)
        } else {
            Err(nix::errno::Errno::EAGAIN)
        };
        self.running.fetch_sub(1, Ordering::Relaxed);
        let value = found.unwrap_or_else(|error| {
            tracing::warn!(%error, "lookup of a user or group failed; using what was known before");
            old
        });
        self.insert(key, value.clone());
        value
    }

    fn insert(&self, key: K, value: Option<V>) {
        let now = Instant::now();
        let mut entries = self.entries.lock();
        if entries.len() >= MAX_CACHED {
            entries.retain(|_, (until, _)| now < *until);
        }
        if entries.len() >= MAX_CACHED {
            entries.clear();
        }
        entries.insert(key, (now + CACHE_TIME, value));
    }
}

/// Runs a blocking function after it has given this thread's other tasks to another one.
fn blocking<T>(function: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(function),
        _ => function(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_this_machine_have_numbers() {
        let names = LocalNames::default();
        assert_eq!(names.user("root").unwrap().uid, 0);
        assert_eq!(names.user_name(0).unwrap(), "root");
        assert_eq!((names.group("root"), names.group_name(0).as_deref()), (Some(0), Some("root")));
        assert_eq!(names.user("no\0body"), None);
        assert_eq!(names.user("no such user"), None);
    }

    #[test]
    fn results_are_kept_also_when_a_later_lookup_fails() {
        let cache = Cache::<u32, u32>::default();
        assert_eq!(cache.get(1, || Ok(Some(10))), Some(10));
        assert_eq!(cache.get(1, || panic!("cached")), Some(10));
        cache.entries.lock().get_mut(&1).unwrap().0 = Instant::now();
        assert_eq!(cache.get(1, || Err(nix::errno::Errno::EIO)), Some(10));
        assert_eq!(cache.get(2, || Ok(None)), None);
        assert_eq!(cache.get(2, || panic!("cached")), None);
    }

    #[test]
    fn memory_is_bounded_whatever_clients_ask_for() {
        let cache = Cache::<usize, u32>::default();
        for key in 0..MAX_CACHED + 10 {
            cache.get(key, || Ok(None));
        }
        assert!(cache.entries.lock().len() <= MAX_CACHED);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_slow_lookup_does_not_stop_the_runtime() {
        let (sender, receiver) = std::sync::mpsc::channel();
        let waits = tokio::spawn(async move {
            let cache = Cache::<u32, u32>::default();
            cache.get(1, || Ok(receiver.recv().ok()))
        });
        tokio::time::sleep(Duration::from_millis(20)).await;
        tokio::spawn(async move { sender.send(7).unwrap() });
        assert_eq!(waits.await.unwrap(), Some(7));
    }
}
