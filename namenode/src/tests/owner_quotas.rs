//! The list of the owners that are over their quotas.

use cairn_proto::fs::{Owner, OwnerLimit, SetOwnerQuota, StatFs};

use super::*;

/// Returns the owners that a new stream hears of with the answer to a `StatFs`, if it gets a list.
fn heard(client: &Client, request: StatFs) -> Option<Vec<Owner>> {
    let kind = Some(call::Kind::Query(Query { op: Some(query::Op::StatFs(request)) }));
    let calls = vec![Call { id: 1, cred: Some(Cred::root()), kind, ..Call::default() }];
    let address = &client.addresses[client.leader()];
    let replies = client.block_on(Client::exchange(address, CallBatch { calls, ..CallBatch::default() }))?;
    Some(replies.over_quota?.owners.iter().filter_map(|over| over.owner).collect())
}

fn wait_for_list(client: &Client, owners: &[Owner]) {
    let start = Instant::now();
    while heard(client, StatFs { inode: ROOT_INODE, check: None }).as_deref() != Some(owners) {
        assert!(start.elapsed() < TIMEOUT, "no list with {owners:?}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

#[test]
fn each_leader_tells_working_clients_who_is_over_and_idle_ones_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let configs = configs(dir.path(), 3);
    let mut nodes: Vec<Node> = configs.iter().cloned().map(Node::start).collect();
    let mut client = Client::new(&configs);
    client.open_session();
    wait_for_list(&client, &[]);

    let (owner, set) = (Owner::user(1001), Some(OwnerLimit { max_bytes: None, max_inodes: Some(1) }));
    let limit = SetOwnerQuota { owner: Some(owner), set, ..SetOwnerQuota::default() };
    let directory = Mkdir { at: Some(at("d")), uid: 1001, ..Mkdir::default() };
    assert_eq!(error_of(&client.change(mutation::Op::SetOwnerQuota(limit))), None);
    assert_eq!(error_of(&client.change(mutation::Op::Mkdir(directory))), None);
    wait_for_list(&client, &[owner]);
    assert_eq!(heard(&client, StatFs::default()), None);

    nodes[client.leader()].kill();
    wait_for_list(&client, &[owner]);
    let cleared = SetOwnerQuota { clear_inodes: true, set: None, ..limit };
    assert_eq!(error_of(&client.change(mutation::Op::SetOwnerQuota(cleared))), None);
    wait_for_list(&client, &[]);
}
