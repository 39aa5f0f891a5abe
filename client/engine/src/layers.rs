//! Checks that no layer imports one above it. Tests may: they drive a whole client.

use std::fs;
use std::path::Path;

/// The folders, the lowest first.
const LAYERS: [&str; 11] = [
    "types",
    "write_back",
    "metadata_cache",
    "connection",
    "data_path",
    "quota",
    "delegation",
    "open_files",
    "cluster",
    "filesystem",
    "tools",
];

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|it: char| !it.is_alphanumeric() && it != '_').filter(|word| !word.is_empty())
}

/// Returns the layer that `crate::name` leads to.
fn layer_of(name: &str) -> Option<usize> {
    let position = |name: &str| LAYERS.iter().position(|layer| *layer == name);
    position(name).or_else(|| {
        let mut exports = include_str!("lib.rs").lines().filter_map(|line| line.strip_prefix("pub use "));
        position(words(exports.find(|export| words(export).any(|word| word == name))?).next()?)
    })
}

fn check(path: &Path, layer: usize) {
    if path.file_stem().unwrap().to_str().unwrap().ends_with("tests") {
        return;
    }
    if path.is_dir() {
        return fs::read_dir(path).unwrap().for_each(|entry| check(&entry.unwrap().path(), layer));
    }

    let source = fs::read_to_string(path).unwrap();
    let lines = source.lines().take_while(|line| *line != "mod tests {");
    let code = Vec::from_iter(lines.filter(|line| !line.trim_start().starts_with("//"))).join("\n");
    for rest in code.split("crate::").skip(1) {
        let count = if rest.starts_with('{') { usize::MAX } else { 1 };
        for name in words(rest.split(';').next().unwrap()).take(count) {
            assert!(layer_of(name) <= Some(layer), "{} imports crate::{name}", path.display());
        }
    }
}

#[test]
fn no_layer_imports_one_above_it() {
    assert!(layer_of("Cluster") > layer_of("File"), "the exports of lib.rs are not understood");
    for (layer, name) in LAYERS.iter().enumerate() {
        check(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src").join(name), layer);
    }
}
