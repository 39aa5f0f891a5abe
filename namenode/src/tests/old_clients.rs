//! Clients before version 0.3.0 and delegations.

use cairn_proto::fs::{ApplyDelegatedOps, CreateFile, DelegateTree, DelegatedOp, ReserveInodes};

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
    let write =
        MutationCall { seq: 9, acked: 0, mutation: Some(Mutation { op: Some(tree.clone()) }), call: 0 };
    match client.call_one(&client.addresses[0], call::Kind::Mutation(write)).unwrap().result {
        Some(reply::Result::Error(error)) => assert_eq!(Error::from(error).code, ErrorCode::NotSupported),
        other => panic!("{other:?}"),
    }
    client.is_old = false;
    assert_eq!(error_of(&client.change_as(10, tree)), None);
}

#[test]
fn a_delegation_from_before_the_upgrade_is_recalled_when_it_is_used() {
    let dir = tempfile::tempdir().unwrap();
    let configs = configs(dir.path(), 1);
    let _node = Node::start(configs[0].clone());
    let mut client = Client::new(&configs);
    client.open_session();
    let (directory, _) = mkdir_delegated(&mut client, "a");
    let inode = match client.change(mutation::Op::ReserveInodes(ReserveInodes { count: 1 })).result {
        Some(outcome::Result::Reserved(reserved)) => reserved.first,
        other => panic!("{other:?}"),
    };
    let at = Some(NodeRef { inode: directory, path: "file".into() });
    let create = mutation::Op::Create(CreateFile { at, mode: 0o644, exclusive: true, ..Default::default() });
    let ops = vec![DelegatedOp { time_ns: 1, inode, mutation: Some(Mutation { op: Some(create) }) }];
    let series = mutation::Op::ApplyDelegatedOps(ApplyDelegatedOps { ops, last: 1 });
    let write = MutationCall { seq: 9, acked: 0, mutation: Some(Mutation { op: Some(series) }), call: 0 };
    let kind = Some(call::Kind::Mutation(write));
    let call = Call { id: 1, cred: Some(Cred::default()), kind, ..Call::default() };
    let batch = |calls| CallBatch { session: client.session, calls, ..CallBatch::default() };
    let batches = futures::stream::iter([batch(Vec::new()), batch(vec![call])]);

    let recalled = async {
        let mut namenode = peer_client::namenode(&Env::default().network, &client.addresses[0]).unwrap();
        let stream = futures::StreamExt::chain(batches, futures::stream::pending());
        let mut replies = namenode.client_stream(stream).await.unwrap().into_inner();
        loop {
            let recalled = replies.message().await.unwrap().unwrap().recalled;
            if !recalled.is_empty() {
                return recalled;
            }
        }
    };
    assert_eq!(client.block_on(async { tokio::time::timeout(TIMEOUT, recalled).await }), Ok(vec![directory]));
    assert_eq!(client.status().sessions, 1);
}
