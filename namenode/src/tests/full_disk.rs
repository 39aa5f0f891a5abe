//! Namenodes that are short of disk.

use std::sync::Arc;

use cairn_proto::fs::{Rmdir, SpaceStep};
use cairn_simulated_disk::SimulatedDisk;

use super::*;

#[test]
fn a_namenode_starts_on_a_full_disk_and_refuses_only_new_growth() {
    let (machine, dir) = (SimulatedDisk::new(1), Path::new("/node"));
    machine.limit(dir, 1 << 30);
    let mut configs = configs(dir, 1);
    configs[0].disk = Arc::new(machine.mount());
    let (mut node, mut client) = (Node::start(configs[0].clone()), Client::new(&configs));
    client.open_session();
    let made = client.mkdir("a");
    client.wait_status("the ballast", |_| machine.files(dir).iter().any(|path| path.ends_with("ballast")));
    // Another program takes all that becomes free.
    for _ in 0..3 {
        assert_eq!(node.stop(), Ok(()));
        let space = configs[0].disk.space(dir).unwrap();
        machine.limit(dir, space.total - space.available);
        node.restart();
        assert!(client.exists("a"));
    }

    let step = |status: &ClusterStatus| status.namenodes[0].disk.unwrap().step();
    assert_eq!(step(&client.status()), SpaceStep::Full);
    assert_eq!(client.change_as(1, mkdir("a")), made, "a repetition gets its outcome");
    assert_eq!(error_of(&client.mkdir("b")), Some(ErrorCode::NoSpace));
    assert!(client.exists("a") && !client.exists("b"));
    assert_eq!(error_of(&client.change(mutation::Op::Rmdir(Rmdir { at: Some(at("a")), remover: 0 }))), None);

    machine.limit(dir, 1 << 30);
    client.wait_status("space", |status| step(status) == SpaceStep::Normal);
    assert_eq!(error_of(&client.change_as(2, mkdir("b"))), Some(ErrorCode::NoSpace), "so does a late one");
    assert_eq!(error_of(&client.mkdir("b")), None);
}
