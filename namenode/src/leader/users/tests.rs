//! Counts and limits, on a paused clock.

use std::sync::OnceLock;

use cairn_host::tls::peer::User;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn users() -> Users {
    Users::new(30 * SECOND)
}

fn client(users: &Users, name: &str) -> Meter {
    users.connect(&PeerIdentity::Unchecked, "", name, 0)
}

fn read(user: u32, bytes_read: u64) -> TrafficReport {
    TrafficReport { user, counts: Some(TrafficCounts { bytes_read, ..TrafficCounts::default() }) }
}

fn call(meter: &Meter, user: u32, urgency: Urgency) -> Charge {
    meter.charge(user, urgency, Duration::ZERO)
}

#[tokio::test(start_paused = true)]
async fn the_busiest_come_first_and_totals_outlast_clients() {
    let users = users();
    let (gateway, reader) = (client(&users, "gateway"), client(&users, "reader"));
    for user in [7, 8, 7] {
        assert_eq!(call(&gateway, user, Urgency::Foreground), Charge::default());
    }
    reader.report(&read(9, 40 << 20));
    let list = users.list(2);
    assert_eq!(list.users.iter().map(|user| user.user).collect::<Vec<_>>(), [9, 7]);
    assert_eq!((list.users[0].per_second.unwrap().bytes_read, list.all_users), (10 << 20, 3));
    assert_eq!((list.clients[0].client.as_str(), &list.clients[1].users[..]), ("reader", &[7, 8][..]));

    drop(reader);
    tokio::time::advance(5 * SECOND).await;
    let list = users.list(1);
    assert_eq!(list.users[0].per_second, Some(TrafficCounts::default()));
    assert_eq!((list.users[0].total.unwrap().bytes_read, list.all_clients), (40 << 20, 1));
}

#[tokio::test(start_paused = true)]
async fn made_up_users_and_names_take_bounded_memory() {
    let users = users();
    let meter = client(&users, &"\u{20ac}".repeat(1000));
    for user in 0..3 * MAX_COUNTED_USERS as u32 {
        call(&meter, user, Urgency::Foreground);
        meter.report(&read(user, u64::MAX));
    }
    let list = users.list(usize::MAX);
    assert!(list.users.len() <= MAX_COUNTED_USERS && list.clients[0].client.len() <= MAX_CLIENT_NAME);
    assert_eq!(list.clients[0].users.len(), USERS_OF_CLIENT);
    assert_eq!(list.total.unwrap().requests, 3 * MAX_COUNTED_USERS as u64);
}

#[tokio::test(start_paused = true)]
async fn a_limit_holds_over_all_clients_of_a_user_whatever_name_they_give() {
    let users = users();
    let kind =
        Kind::User(User { uid: 7, gid: 7, groups: Vec::new(), proxy: false, subdir: None, stated: None });
    let anna =
        PeerIdentity::Checked(Arc::new(OnceLock::from(CertificateIdentity { name: "anna".into(), kind })));
    let (own, gateway) = (users.connect(&anna, "user anna", "cat", 0), client(&users, "gateway"));
    let limit = UserLimit { user: 7, requests_per_second: 4, bytes_per_second: 1 << 20 };
    users.set_limits(vec![limit]);
    let held = |charge: Charge| charge.until.map(|until| (until - Instant::now()).as_millis());

    assert_eq!(held(call(&gateway, 7, Urgency::Foreground)), None);
    assert_eq!(held(call(&own, 0, Urgency::Upkeep)), None);
    assert_eq!(held(call(&own, 0, Urgency::Foreground)), Some(252));
    assert_eq!((0..100).map(|_| held(call(&own, 0, Urgency::Foreground))).max(), Some(Some(1000)));
    assert_eq!(held(call(&own, 0, Urgency::Upkeep)), None);
    assert_eq!(call(&gateway, 8, Urgency::Foreground), Charge::default());

    gateway.report(&read(7, 2 << 20));
    let pace = own.report(&read(1000, 1 << 20)).unwrap();
    assert_eq!((pace.limit, pace.bytes_wait_ms), (Some(UserLimit { user: 1000, ..limit }), 2750));
    let listed = users.list(1).users.remove(0);
    assert_eq!(
        (listed.user, listed.name.as_str(), listed.delayed, listed.limit),
        (7, "anna", 101, Some(limit))
    );

    users.set_limits(Vec::new());
    let none = UserLimit { user: 1000, ..UserLimit::default() };
    assert_eq!(own.report(&read(1000, 1)).unwrap().limit, Some(none), "the end is told");
    assert_eq!(own.report(&read(1000, 1)), None, "once");
}
