//! Clients of a release before the last.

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

/// Returns the error with which the leader keeps a mutation out of the log.
fn refusal(client: &Client, op: mutation::Op) -> Error {
    let write = MutationCall { seq: 9, mutation: Some(Mutation { op: Some(op) }), ..Default::default() };
    match client.call_one(&client.addresses[0], call::Kind::Mutation(write)).unwrap().result {
        Some(reply::Result::Error(error)) => error.into(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_outdated_client_goes_on_in_its_session_but_gets_no_delegation_and_no_new_session() {
    let dir = tempfile::tempdir().unwrap();
    let configs = configs(dir.path(), 1);
    let _node = Node::start(configs[0].clone());
    let mut client = Client::new(&configs);
    client.open_session();
    assert!(mkdir_delegated(&mut client, "new").1);

    client.name = "cairn-mount@a:1 0.5.0 /mnt".into();
    let (directory, is_delegated) = mkdir_delegated(&mut client, "old");
    assert!(!is_delegated);
    let tree = mutation::Op::DelegateTree(DelegateTree { inodes: vec![directory], ..Default::default() });
    assert_eq!(refusal(&client, tree.clone()).code, ErrorCode::NotSupported);

    let session = std::mem::take(&mut client.session);
    let open = OpenSession { client: client.name.clone(), ..OpenSession::default() };
    let error = refusal(&client, mutation::Op::OpenSession(open));
    assert_eq!(error.code, ErrorCode::UnsupportedVersion);
    for part in ["cairn-mount@a:1", "it has 0.5.0", "install 0.7.0"] {
        assert!(error.detail.contains(part), "{error}");
    }

    client.session = session;
    client.name = "cairn-mount@a:1 0.6.0 /mnt".into();
    assert_eq!(error_of(&client.change_as(10, tree)), None);
}
