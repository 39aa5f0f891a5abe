//! Compiles the `.proto` files in pure Rust: no `protoc` is needed to build.

use std::{env, fs, path::Path};

/// Methods of the namenode with the names that they have on the wire since the first release.
const RELEASED_NAMES: [(&str, &str); 4] = [
    ("ClientStream", "Converse"),
    ("DatanodeStream", "Attend"),
    ("GetLeader", "WhoLeads"),
    ("QueryDashboard", "Look"),
];

/// Puts the released names into the paths of requests. Nodes of all versions understand each other by them.
fn keep_released_names(generated: &Path) {
    let mut code = fs::read_to_string(generated).expect("generated code can be read");
    for (name, released) in RELEASED_NAMES {
        let path = |method| format!("\"/cairn.control.v1.Namenode/{method}\"");
        assert_eq!(code.matches(&path(name)).count(), 2, "client and server have a path for {name}");
        code = code.replace(&path(name), &path(released));
    }
    fs::write(generated, code).expect("generated code can be written");
}

fn main() {
    println!("cargo:rerun-if-changed=proto");
    let files = ["fs.proto", "control.proto", "data.proto", "store.proto"];
    let descriptors = protox::compile(files, ["proto"]).expect("the .proto files compile");
    tonic_prost_build::configure()
        .bytes(".")
        // Rarely queried, and part of an enum whose other variants are moved often.
        .boxed(".cairn.store.v1.Inode.backlog")
        .boxed(".cairn.store.v1.Chunk.tiers")
        .boxed(".cairn.store.v1.RemovedName.directory")
        .boxed(".cairn.fs.v1.ClusterStatus.work")
        .boxed(".cairn.fs.v1.ClusterStatus.compaction")
        .boxed(".cairn.fs.v1.Mutation.op.change_authority")
        .boxed(".cairn.fs.v1.Outcome.result.delegated_tree")
        .boxed(".cairn.fs.v1.Mutation.op.revoke_state")
        .boxed(".cairn.fs.v1.Outcome.result.revocations")
        .boxed(".cairn.store.v1.Inode.revoked")
        // Keys of ordered maps.
        .type_attribute(".cairn.fs.v1.Classes", "#[derive(PartialOrd, Ord)]")
        .type_attribute(".cairn.fs.v1.Empty", "#[derive(PartialOrd, Ord)]")
        .type_attribute(".cairn.fs.v1.Owner", "#[derive(PartialOrd, Ord)]")
        .type_attribute(".cairn.fs.v1.Tiering", "#[derive(PartialOrd, Ord)]")
        .compile_fds(descriptors)
        .expect("code is generated from the descriptors");
    let out = env::var_os("OUT_DIR").expect("cargo sets OUT_DIR");
    keep_released_names(&Path::new(&out).join("cairn.control.v1.rs"));
}
