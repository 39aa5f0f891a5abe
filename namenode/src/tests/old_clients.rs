//! Clients before version 0.3.0 and delegations.

use std::collections::BTreeSet;

use cairn_proto::fs::DelegateTree;

use super::*;

/// Creates a directory and asks for its delegation. Returns its inode, and whether it is delegated.
fn mkdir_delegated(client: &mut Client, name: &str) -> (u64, bool) {
    let request = Mkdir { at: Some(at(name)), mode: 0o755, delegate: true, ..Mkdir::default() };
    match client.change(mutation::Op::Mkdir(request)).result {
        Some(outcome::Result::Attr(attr)) => (attr.inode, attr.delegated),
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_old_client_gets_no_delegation() {
    let dir = tempfile::tempdir().unwrap();
    let configs = configs(dir.path(), 1);
    let _node = Node::start(configs[0].clone());
    let mut client = Client::new(&configs);
    client.open_session();
    assert!(mkdir_delegated(&mut client, "new").1);

    client.is_old = true;
    let (directory, is_delegated) = mkdir_delegated(&mut client, "old");
    assert!(!is_delegated);
    let tree = mutation::Op::DelegateTree(DelegateTree { inodes: vec![directory], ..Default::default() });
    let write = MutationCall {
        seq: 9,
        acked: 0,
        mutation: Some(Mutation { op: Some(tree.clone()) }),
        ..Default::default()
    };
    match client.call_one(&client.addresses[0], call::Kind::Mutation(write)).unwrap().result {
        Some(reply::Result::Error(error)) => assert_eq!(Error::from(error).code, ErrorCode::NotSupported),
        other => panic!("{other:?}"),
    }
    client.is_old = false;
    assert_eq!(error_of(&client.change_as(10, tree)), None);
}

#[test]
fn delegations_from_before_the_upgrade_are_recalled_when_the_client_connects() {
    let dir = tempfile::tempdir().unwrap();
    let configs = configs(dir.path(), 1);
    let _node = Node::start(configs[0].clone());
    let (mut client, mut other) = (Client::new(&configs), Client::new(&configs));
    client.open_session();
    other.open_session();
    let (first, _) = mkdir_delegated(&mut client, "first");
    assert!(mkdir_delegated(&mut other, "other").1);
    // More directories than one step of the search reads.
    let deep = Mkdir { at: Some(at(&"d/".repeat(600))), mode: 0o755, parents: true, ..Mkdir::default() };
    assert_eq!(error_of(&client.change(mutation::Op::Mkdir(deep))), None);
    let (last, _) = mkdir_delegated(&mut client, "last");

    let recalled = async {
        let mut namenode = peer_client::namenode(&Env::default().network, &client.addresses[0]).unwrap();
        let batches = futures::stream::iter([CallBatch { session: client.session, ..CallBatch::default() }]);
        let stream = futures::StreamExt::chain(batches, futures::stream::pending());
        let mut replies = namenode.client_stream(stream).await.unwrap().into_inner();
        let mut recalled = BTreeSet::new();
        while recalled.len() < 2 {
            recalled.extend(replies.message().await.unwrap().unwrap().recalled);
        }
        recalled
    };
    let recalled = client.block_on(async { tokio::time::timeout(TIMEOUT, recalled).await });
    assert_eq!(recalled, Ok(BTreeSet::from([first, last])));
}
