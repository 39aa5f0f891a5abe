//! Limits of users.

use cairn_proto::ErrorCode;
use cairn_proto::fs::{ListEvents, ListUserLimits, SetUserLimit};

use super::*;
use crate::levels::LEVEL_0_2;

fn set(cluster: &mut TestCluster, user: u32, requests: Option<u64>, bytes: Option<u64>) -> Option<ErrorCode> {
    let request = SetUserLimit { user, requests_per_second: requests, bytes_per_second: bytes, uid: None };
    cluster.run(Op::SetUserLimit(request)).err().map(|error| error.code)
}

fn limits(cluster: &TestCluster) -> Vec<(u32, u64, u64)> {
    let Ok(answer::Result::UserLimits(list)) = cluster.query(query::Op::ListUserLimits(ListUserLimits {}))
    else {
        panic!("no limits")
    };
    list.limits.iter().map(|limit| (limit.user, limit.requests_per_second, limit.bytes_per_second)).collect()
}

#[test]
fn root_sets_changes_and_ends_limits() {
    let mut cluster = TestCluster::new();
    cluster.upgrade(LEVEL_0_2 - 1);
    assert_eq!(set(&mut cluster, 7, Some(10), None), Some(ErrorCode::NotSupported));
    cluster.upgrade(LEVEL_0_2);
    assert_eq!(set(&mut cluster, u32::MAX, Some(1), None), None);
    assert_eq!(set(&mut cluster, 7, Some(10), None), None);
    assert_eq!(set(&mut cluster, 7, None, Some(1 << 20)), None);
    assert_eq!(set(&mut cluster, 7, None, Some(1000)), Some(ErrorCode::Invalid));
    assert_eq!(set(&mut cluster, 0, Some(10), None), Some(ErrorCode::Invalid));
    cluster.cred = user(7);
    assert_eq!(set(&mut cluster, 7, Some(0), Some(0)), Some(ErrorCode::NotPermitted));
    assert_eq!(limits(&cluster), [(7, 10, 1 << 20), (u32::MAX, 1, 0)]);
    cluster.cred = root();
    assert_eq!(set(&mut cluster, 7, Some(0), Some(0)), None);
    assert_eq!(limits(&cluster), [(u32::MAX, 1, 0)]);

    let Ok(answer::Result::Events(list)) = cluster.query(query::Op::ListEvents(ListEvents { after: 0 }))
    else {
        panic!("no events")
    };
    let last: Vec<&str> = list.events.iter().rev().take(2).map(|event| event.name.as_str()).collect();
    assert_eq!(last, ["limit of uid 7 ended", "uid 7 limited to 10 requests and 1048576 bytes a second"]);
}
