//! A call that is refused changes nothing.

use cairn_hdfs::proto::{ConcatRequest, RenameRequest, RenameResponse, Void};

use super::client::{RpcClient, cluster_with_gateway};
use crate::support::{Cluster, text};

/// Creates a directory for everybody with files for everybody, each with its name as its content.
fn directory(cluster: &Cluster, name: &str, files: &[String]) {
    let tree = cluster.scratch(name);
    std::fs::create_dir(&tree).unwrap();
    for file in files {
        std::fs::write(tree.join(file), file).unwrap();
    }
    cluster.ok(&["put", text(&tree), "/"]);
    cluster.ok(&["chmod", "-R", "777", &format!("/{name}")]);
}

/// Returns the class of the exception, if there is one.
fn concat(rpc: &mut RpcClient, trg: &str, srcs: &[impl AsRef<str>]) -> Option<String> {
    let request =
        ConcatRequest { trg: trg.into(), srcs: srcs.iter().map(|src| src.as_ref().into()).collect() };
    let refused = rpc.call::<Void>("concat", &request).err()?;
    refused.class.rsplit('.').next().map(String::from)
}

#[test]
fn concat_moves_all_of_its_sources_or_none() {
    let (cluster, gateway) = cluster_with_gateway();
    let mut rpc = gateway.connect("anna");
    directory(&cluster, "open", &["a", "b", "c"].map(String::from));
    directory(&cluster, "closed", &["d".into()]);
    cluster.ok(&["chmod", "555", "/closed"]);
    cluster.ok(&["snapshot", "create", "/open", "s"]);
    let state = || (cluster.ok(&["cat", "/open/a"]), cluster.ok(&["ls", "/open"]));
    for (last, class) in [
        ("/closed/d", "AccessControlException"),
        ("/open/.snapshot/s/c", "SnapshotAccessControlException"),
        ("/open/none", "FileNotFoundException"),
    ] {
        assert_eq!(concat(&mut rpc, "/open/a", &["/open/b", last]).as_deref(), Some(class));
        assert_eq!(state(), ("a".into(), "a\nb\nc\n".into()), "{last}");
    }
    // It needs neither room for a second copy, nor the permission to write a source.
    cluster.ok(&["quota", "set", "/open", "--bytes", "3"]);
    cluster.ok(&["chmod", "444", "/open/c"]);
    assert_eq!(concat(&mut rpc, "/open/a", &["/open/c", "/open/b"]), None);
    assert_eq!(state(), ("acb".into(), "a\n".into()));
    assert_eq!(cluster.ok(&["cat", "/open/.snapshot/s/a", "/open/.snapshot/s/b"]), "ab");

    // More sources than one transaction takes.
    let names: Vec<String> = (0..140).map(|number| format!("{number:03}")).collect();
    directory(&cluster, "many", &names);
    let sources: Vec<String> = names[1..].iter().map(|name| format!("/many/{name}")).collect();
    let refused = concat(&mut rpc, "/many/000", &[&sources[..], &["/closed/d".into()]].concat());
    assert_eq!(refused.as_deref(), Some("AccessControlException"));
    assert_eq!(cluster.ok(&["cat", "/many/000"]), "000");
    assert_eq!(concat(&mut rpc, "/many/000", &sources), None);
    assert_eq!(
        (cluster.ok(&["cat", "/many/000"]), cluster.ok(&["ls", "/many"])),
        (names.concat(), "000\n".into())
    );
}

#[test]
fn a_link_does_not_open_a_closed_directory() {
    let (cluster, gateway) = cluster_with_gateway();
    cluster.ok(&["mkdir", "--mode", "700", "/w/closed"]);
    cluster.ok(&["mkdir", "--mode", "777", "/w/closed/open"]);
    cluster.ok(&["touch", "/w/closed/open/f"]);
    cluster.ok(&["ln", "-s", "closed/open", "/w/link"]);
    let request = RenameRequest { src: "/w/link/f".into(), dst: "/w/taken".into() };
    let refused = gateway.connect("anna").call::<RenameResponse>("rename", &request).unwrap_err();
    assert!(refused.class.ends_with(".AccessControlException"), "{refused:?}");
    assert_eq!(cluster.ok(&["ls", "/w/closed/open"]), "f\n");
}
