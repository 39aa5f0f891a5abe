//! Checks that no layer imports one above it. Tests may: they drive a whole leader.

use std::path::Path;

use cairn_layers::Layers;

/// The files and folders, the lowest first.
const LAYERS: [&str; 9] =
    ["now", "settings", "scans", "datanodes", "repair", "space", "moves", "round", "service"];

#[test]
fn no_layer_imports_one_above_it() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/replication/mod.rs");
    assert_eq!(Layers { root, prefix: "crate::replication::", order: &LAYERS }.violations(), [""; 0]);
}
