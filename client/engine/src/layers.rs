//! Checks that no layer imports one above it. Tests may: they drive a whole client.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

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

/// The modules of `open_files/` and of its folder `file/`, the lowest first. `file` stands for `file/mod.rs`.
#[rustfmt::skip]
const OPEN_FILES: &[&str] = &[
    // What knows neither a client nor a file.
    "parts", "task", "read_plan", "chunk_allocator",
    // The state of a client, of an inode, and of a descriptor.
    "client", "policies", "read_ahead", "inode", "descriptor", "file", "registrations",
    // Reading.
    "read_window", "read", "stream", "content_mark",
    // Making written bytes durable and visible.
    "logged", "durable", "persist", "overwrite", "revoked", "recorded_sync", "commit", "publish", "times", "close",
    // Finding room for writes.
    "backpressure", "room", "mapped", "admit",
    // Changing a file.
    "write", "append", "direct", "preallocate", "ranges",
    // All files, as delegations and memory limits see them.
    "open_file", "table",
];

/// The only imports against that order: an owner names the type of a field, whose module works with the owner.
const OWNED_FIELDS: [(&str, &str); 5] = [
    ("client", "policies"),
    ("client", "read_ahead"),
    ("client", "registrations"),
    ("client", "table"),
    ("file", "read_window"),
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

/// Returns the source files in or at `path`, without those of tests.
fn sources(path: &Path) -> Vec<PathBuf> {
    if path.file_stem().unwrap().to_str().unwrap().ends_with("tests") {
        return Vec::new();
    }
    if path.is_dir() {
        return fs::read_dir(path).unwrap().flat_map(|entry| sources(&entry.unwrap().path())).collect();
    }
    vec![path.to_owned()]
}

/// Returns a file's code without its comments and tests.
fn code_of(path: &Path) -> String {
    let source = fs::read_to_string(path).unwrap();
    let lines = source.lines().take_while(|line| *line != "mod tests {");
    Vec::from_iter(lines.filter(|line| !line.trim_start().starts_with("//"))).join("\n")
}

/// Returns the names that follow `prefix` in the code: one, or all of a group in braces.
fn names_after<'a>(code: &'a str, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    code.match_indices(prefix).flat_map(move |(at, _)| {
        let rest = &code[at + prefix.len()..];
        let count = if rest.starts_with('{') { usize::MAX } else { 1 };
        words(rest.split(';').next().unwrap()).take(count)
    })
}

fn folder(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src").join(name)
}

/// Returns the module that a file belongs to, by its path within `open_files/`.
fn module_at(path: &Path) -> &str {
    if path == Path::new("file/mod.rs") {
        return "file";
    }
    let first = path.strip_prefix("file").unwrap_or(path).iter().next().unwrap();
    first.to_str().unwrap().trim_end_matches(".rs")
}

/// Returns the module of `open_files/` that a name in a path leads to.
fn module_named(name: &str) -> Option<&str> {
    match name {
        "File" => Some("file"),
        // Only the folder: the next name decides.
        "file" => None,
        _ if OPEN_FILES.contains(&name) => Some(name),
        _ => {
            let lines = include_str!("open_files/file/mod.rs").lines();
            let mut exports = lines.filter_map(|line| Some(line.strip_prefix("pub")?.split_once(" use ")?.1));
            words(exports.find(|export| words(export).any(|word| word == name))?).next()
        }
    }
}

#[test]
fn no_layer_imports_one_above_it() {
    assert!(layer_of("Cluster") > layer_of("File"), "the exports of lib.rs are not understood");

    for (layer, name) in LAYERS.iter().enumerate() {
        for path in sources(&folder(name)) {
            for name in names_after(&code_of(&path), "crate::") {
                assert!(layer_of(name) <= Some(layer), "{} imports crate::{name}", path.display());
            }
        }
    }
}

/// A call of a method needs no import, so this does not order the methods that the modules add to `File` and `Inode`.
#[test]
fn no_module_of_open_files_imports_one_above_it() {
    assert_eq!(module_named("Inode"), Some("inode"), "the exports of file/mod.rs are not understood");
    let root = folder("open_files");
    let rank = |module: &str| {
        let position = OPEN_FILES.iter().position(|listed| *listed == module);
        position.unwrap_or_else(|| panic!("{module} has no place in OPEN_FILES"))
    };

    let mut upward = BTreeSet::new();
    for path in sources(&root).iter().filter(|path| **path != root.join("mod.rs")) {
        let module = module_at(path.strip_prefix(&root).unwrap());
        let own_rank = rank(module);
        let code = code_of(path);

        // A `use` at the start of a line is no export, and may name a child directly.
        let prefixes = ["crate::", "open_files::", "file::", "super::", "\nuse "];
        let names = prefixes.into_iter().flat_map(|prefix| names_after(&code, prefix));
        for imported in names.filter_map(module_named).filter(|imported| rank(imported) > own_rank) {
            upward.insert(format!("{module} imports {imported}"));
        }
    }

    // Equality, so that an exception goes when it is not needed any more.
    let allowed = BTreeSet::from(OWNED_FIELDS.map(|(owner, field)| format!("{owner} imports {field}")));
    assert_eq!(upward, allowed);
}
