//! The metrics of users and clients. Only the busiest have series, so that their number is bounded.

use std::collections::BTreeMap;

use cairn_ops::metrics::MetricsWriter;
use cairn_proto::fs::{TrafficCounts, TrafficList, UserTraffic};

/// Maximum number of users, and of clients, with series.
pub(super) const LISTED: usize = 32;

/// The name of a count, its description, and how to get it.
type Count = (&'static str, &'static str, fn(&TrafficCounts) -> u64);

const COUNTS: [Count; 3] = [
    ("requests", "Requests", |counts| counts.requests),
    ("read_bytes", "Bytes read", |counts| counts.bytes_read),
    ("written_bytes", "Bytes written", |counts| counts.bytes_written),
];

pub(super) fn write(list: &TrafficList, page: &mut MetricsWriter<'_>) {
    // Without the process, or each command would begin a series.
    let mut programs: BTreeMap<&str, TrafficCounts> = BTreeMap::new();
    for client in &list.clients {
        let name = client.client.split([':', ' ']).next().unwrap_or_default();
        *programs.entry(name).or_default() += client.per_second.unwrap_or_default();
    }
    let uid = |user: &UserTraffic| vec![("uid", user.user.to_string())];
    for (name, what, count) in COUNTS {
        let all = count(&list.total.unwrap_or_default());
        page.counter(&format!("cairn_all_users_{name}"), &format!("{what} of all users"), all);
        let users = list.users.iter().map(|user| (uid(user), count(&user.total.unwrap_or_default())));
        page.counters(&format!("cairn_user_{name}"), &format!("{what} of the busiest users"), users);
        page.gauges(
            &format!("cairn_program_{name}_per_second"),
            &format!("{what} a second of the busiest clients, by program and host"),
            programs.iter().map(|(name, rates)| (vec![("program", (*name).to_owned())], count(rates) as f64)),
        );
    }
    page.counters(
        "cairn_user_delayed_replies",
        "Replies that were held back for the sake of other users, or for the user's limit",
        list.users.iter().map(|user| (uid(user), user.delayed)),
    );
}
