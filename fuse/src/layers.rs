//! Checks that no layer imports one above it. Tests may: they drive a whole mount.

use std::path::Path;

use cairn_layers::Layers;

/// The files and folders, the lowest first.
const LAYERS: [&str; 11] = [
    "options",
    "ledger",
    "device",
    "quirks",
    "callers",
    "handles",
    "kernel_cache",
    "losses",
    "locks",
    "operations",
    "mount",
];

#[test]
fn no_layer_imports_one_above_it() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/lib.rs");
    assert_eq!(Layers { root, prefix: "crate::", order: &LAYERS }.violations(), [""; 0]);
}
