//! Checks that no layer imports one above it. Tests may: they drive a whole leader.

use std::fs;
use std::path::Path;

/// The files and folders, the lowest first.
const LAYERS: [&str; 9] =
    ["now.rs", "settings.rs", "scans", "datanodes", "repair", "space", "moves", "round", "service"];

fn check(path: &Path, allowed: &[&str]) {
    if path.ends_with("tests.rs") {
        return;
    }
    if path.is_dir() {
        return fs::read_dir(path).unwrap().for_each(|entry| check(&entry.unwrap().path(), allowed));
    }

    let source = fs::read_to_string(path).unwrap();
    let code = source.split("mod tests {").next().unwrap();

    // Both would reach another layer unnoticed.
    let is_top = path.ends_with("mod.rs") && code.contains("super::");
    assert!(!is_top && !code.contains("super::super"), "{} leaves its folder by `super`", path.display());

    for rest in code.split("crate::replication::").skip(1) {
        let name = rest.split(|it: char| !it.is_alphanumeric() && it != '_').next().unwrap();
        let is_allowed = allowed.iter().any(|layer| layer.trim_end_matches(".rs") == name);
        assert!(is_allowed, "{} imports replication::{name}", path.display());
    }
}

#[test]
fn no_layer_imports_one_above_it() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/replication");
    for (layer, name) in LAYERS.iter().enumerate() {
        check(&folder.join(name), &LAYERS[..=layer]);
    }
}
