//! Who uses the cluster: the traffic of each user and each client, and how long a user's replies have to wait.
//!
//! A user is slowed by holding back replies, never calls. So calls are executed as they arrive, in their order, and whatever
//! comes with them (renewals, acknowledgements) takes effect at once.

mod metrics;
mod shares;
#[cfg(test)]
mod tests;
mod window;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cairn_host::tls::peer::{CertificateIdentity, Kind, PeerIdentity};
use cairn_ops::metrics::MetricsWriter;
use cairn_proto::control::{Pace, TrafficReport};
use cairn_proto::fs::{ClientTraffic, TrafficCounts, TrafficList, UserLimit, UserTraffic};
use cairn_proto::limits::{MAX_CLIENT_NAME, MAX_COUNTED_USERS};
use cairn_proto::pace::{Urgency, UserLimiter};
use parking_lot::Mutex;
use tokio::time::Instant;

use shares::Shares;
use window::Window;

/// Longest time for which a reply is held back: well below that after which a client sends its call again.
const MAX_HOLD: Duration = Duration::from_secs(1);
/// Held replies leave together, at multiples of this time: the mutations that follow them then share an entry of the log.
const HOLD_STEP_US: u64 = 4000;
/// Age at which the limits are read again, which another leader may have changed.
const LIMITS_KEPT: Duration = Duration::from_secs(1);
/// Number of users that are remembered for a client.
const USERS_OF_CLIENT: usize = 8;
/// Maximum number of users, and of clients, in an answer.
pub const MAX_LISTED: usize = 8192;

/// The users and clients that this namenode has served as the leader. Clones share them.
#[derive(Debug, Clone)]
pub struct Users(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    table: Mutex<Table>,
    began: Instant,
    longest_hold: Duration,
}

#[derive(Debug, Default)]
struct Table {
    users: BTreeMap<u32, Account>,
    /// By the number of their stream.
    clients: BTreeMap<u64, Client>,
    streams: u64,
    total: TrafficCounts,
    shares: Shares,
    limits: BTreeMap<u32, Limited>,
    limits_read: Option<Instant>,
}

#[derive(Debug, Default)]
struct Account {
    name: String,
    traffic: Window,
    delayed: u64,
    seen: Duration,
}

#[derive(Debug, Default)]
struct Limited {
    limit: UserLimit,
    requests: UserLimiter,
    bytes: UserLimiter,
}

#[derive(Debug, Default)]
struct Client {
    /// Without the counts.
    info: ClientTraffic,
    traffic: Window,
    /// The users, as the client names them, of whose limits it was told.
    paced: BTreeSet<u32>,
}

/// Counts the traffic of one stream. Its client is listed until this is dropped.
#[derive(Debug)]
pub struct Meter {
    users: Users,
    stream: u64,
    /// Number and name of the user of the certificate, unless that may act for all.
    certified: Option<(u32, String)>,
}

/// What follows from a call for its reply.
#[derive(Debug, Default, PartialEq)]
pub struct Charge {
    /// The reply waits until then.
    pub until: Option<Instant>,
    /// The client is told of the user's limit, at once.
    pub pace: Option<Pace>,
}

impl Users {
    /// Begins without users. A reply confirms the renewal of a session, so it waits for only a part of the `lease`.
    pub fn new(lease: Duration) -> Users {
        let longest_hold = MAX_HOLD.min(lease / 8);
        Users(Arc::new(Shared { table: Mutex::default(), began: Instant::now(), longest_hold }))
    }

    /// Returns the longest time for which any reply may be held back.
    pub fn longest_hold(&self) -> Duration {
        self.0.longest_hold
    }

    /// Adds the client of a stream, with what it says of itself.
    pub fn connect(&self, caller: &PeerIdentity, owner: &str, client: &str, now_ns: i64) -> Meter {
        let certified = match caller.peer() {
            Some(CertificateIdentity { name, kind: Kind::User(user) }) if !user.is_super() => {
                // The machines of all datanodes share a number, and so do all who act as root.
                let is_shared = user.uid == 0 || cairn_authority::is_machine_user(name);
                Some((user.uid, if is_shared { String::new() } else { name.clone() }))
            }
            _ => None,
        };
        let fits = |(at, letter): &(usize, char)| at + letter.len_utf8() <= MAX_CLIENT_NAME;
        let client = client.char_indices().take_while(fits).map(|(_, letter)| letter).collect();
        let info = ClientTraffic { client, owner: owner.into(), connected_ns: now_ns, ..Default::default() };
        let mut table = self.0.table.lock();
        table.streams += 1;
        let stream = table.streams;
        table.clients.insert(stream, Client { info, ..Client::default() });
        Meter { users: self.clone(), stream, certified }
    }

    /// Returns whether the caller has to read the limits, and pass them to [`Users::set_limits`].
    pub fn wants_limits(&self) -> bool {
        let (read, now) = (&mut self.0.table.lock().limits_read, Instant::now());
        let is_due = read.is_none_or(|at| now >= at + LIMITS_KEPT);
        if is_due {
            *read = Some(now);
        }
        is_due
    }

    /// Has the limits read again before the next call.
    pub fn limits_changed(&self) {
        self.0.table.lock().limits_read = None;
    }

    /// Replaces the limits. A user whose limit has changed begins without debts.
    pub fn set_limits(&self, limits: Vec<UserLimit>) {
        let mut table = self.0.table.lock();
        let mut old = std::mem::take(&mut table.limits);
        for limit in limits {
            let kept = old.remove(&limit.user).filter(|old| old.limit == limit);
            table.limits.insert(limit.user, kept.unwrap_or(Limited { limit, ..Limited::default() }));
        }
    }

    /// Lists the busiest users and clients, at most `limit` of each.
    pub fn list(&self, limit: usize) -> TrafficList {
        let (table, now) = (self.0.table.lock(), self.0.began.elapsed());
        let mut users: Vec<_> = table.users.iter().collect();
        users.sort_by_cached_key(|(_, account)| Reverse(account.traffic.rank(now)));
        let mut clients: Vec<_> = table.clients.values().collect();
        clients.sort_by_cached_key(|client| Reverse(client.traffic.rank(now)));
        let user = |(&user, account): (&u32, &Account)| UserTraffic {
            user,
            name: account.name.clone(),
            total: Some(account.traffic.total),
            per_second: Some(account.traffic.per_second(now)),
            delayed: account.delayed,
            limit: table.limits.get(&user).map(|limited| limited.limit),
        };
        let client = |Client { info, traffic, .. }: &Client| ClientTraffic {
            total: Some(traffic.total),
            per_second: Some(traffic.per_second(now)),
            ..info.clone()
        };
        TrafficList {
            all_users: users.len() as u64,
            all_clients: clients.len() as u64,
            users: users.into_iter().take(limit).map(user).collect(),
            clients: clients.into_iter().take(limit).map(client).collect(),
            total: Some(table.total),
        }
    }

    /// Writes the metrics of the busiest users and clients.
    pub fn write_metrics(&self, page: &mut MetricsWriter<'_>) {
        metrics::write(&self.list(metrics::LISTED), page);
    }
}

impl Meter {
    /// Notes the client's session, and its description there, which the leader has checked.
    pub fn set_session(&self, session: u64, description: String) {
        if let Some(Client { info, .. }) = self.users.0.table.lock().clients.get_mut(&self.stream) {
            (info.session, info.client) = (session, description);
        }
    }

    /// Counts what the client has done by itself.
    pub fn report(&self, report: &TrafficReport) -> Option<Pace> {
        let counts = report.counts.unwrap_or_default();
        self.count(&mut self.users.0.table.lock(), report.user, counts, counts.requests, Instant::now())
    }

    /// Counts a call for the user that the client has `named`; the leader has spent about `cost` on it.
    pub fn charge(&self, named: u32, urgency: Urgency, cost: Duration) -> Charge {
        let Shared { table, began, longest_hold } = &*self.users.0;
        let (table, user, now) = (&mut *table.lock(), self.user(named), Instant::now());
        let may_wait = urgency != Urgency::Upkeep;
        let request = TrafficCounts { requests: 1, ..TrafficCounts::default() };
        let pace = self.count(table, named, request, may_wait.into(), now);
        let is_work = urgency == Urgency::Foreground;
        let for_others = table.shares.charge(user, cost, is_work, *longest_hold, now.into_std());
        let for_limit = Duration::from_millis(pace.map_or(0, |pace| pace.requests_wait_ms).into());
        let wait = for_others.max(for_limit).min(*longest_hold);
        if !may_wait || wait.is_zero() {
            return Charge { until: None, pace };
        }
        table.users.entry(user).and_modify(|account| account.delayed += 1);
        let until_us = ((now + wait - *began).as_micros() as u64).next_multiple_of(HOLD_STEP_US);
        Charge { until: Some(*began + Duration::from_micros(until_us)), pace }
    }

    fn user(&self, named: u32) -> u32 {
        self.certified.as_ref().map_or(named, |(user, _)| *user)
    }

    /// Adds traffic, of whose requests `limited` count for the user's limit. Returns what the client has to know of that.
    fn count(
        &self,
        table: &mut Table,
        named: u32,
        counts: TrafficCounts,
        limited: u64,
        now: Instant,
    ) -> Option<Pace> {
        let (user, time) = (self.user(named), now - self.users.0.began);
        table.total += counts;
        let account = table.account(user);
        account.traffic.add(counts, time);
        account.seen = time;
        if let Some((_, name)) = self.certified.as_ref().filter(|(_, name)| *name != account.name) {
            account.name.clone_from(name);
        }
        let client = table.clients.get_mut(&self.stream)?;
        client.traffic.add(counts, time);
        let users = &mut client.info.users;
        if users.first() != Some(&user) {
            users.retain(|other| *other != user);
            users.truncate(USERS_OF_CLIENT - 1);
            users.insert(0, user);
        }
        let Some(Limited { limit, requests, bytes }) = table.limits.get_mut(&user) else {
            let limit = Some(UserLimit { user: named, ..UserLimit::default() });
            return client.paced.remove(&named).then_some(Pace { limit, ..Pace::default() });
        };
        if client.paced.len() < MAX_COUNTED_USERS {
            client.paced.insert(named);
        }
        let now = now.into_std();
        requests.spend(limited, limit.requests_per_second, now);
        bytes.spend(counts.bytes(), limit.bytes_per_second, now);
        Some(Pace {
            limit: Some(UserLimit { user: named, ..*limit }),
            requests_wait_ms: requests.wait(now).as_millis() as u32,
            bytes_wait_ms: bytes.wait(now).as_millis() as u32,
        })
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        self.users.0.table.lock().clients.remove(&self.stream);
    }
}

impl Table {
    /// Returns the account of a user. If the table is full, those go first that were not seen for the longest time: many at
    /// once, so that the search is rare.
    fn account(&mut self, user: u32) -> &mut Account {
        if self.users.len() >= MAX_COUNTED_USERS && !self.users.contains_key(&user) {
            let mut seen: Vec<_> = self.users.iter().map(|(&user, account)| (account.seen, user)).collect();
            let (oldest, ..) = seen.select_nth_unstable(MAX_COUNTED_USERS / 8);
            oldest.iter().for_each(|(_, user)| drop(self.users.remove(user)));
        }
        self.users.entry(user).or_default()
    }
}
