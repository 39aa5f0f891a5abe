//! Checks that no layer imports one above it. Tests may: they drive a whole client.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use cairn_layers::{Layers, code_of, names_after, origin_of, sources};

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
    "backpressure", "room", "mapped", "owner_quota", "admit",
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
    static FILE_EXPORTS: LazyLock<String> = LazyLock::new(|| code_of(&folder("open_files/file/mod.rs")));

    match name {
        "File" => Some("file"),
        // Only the folder: the next name decides.
        "file" => None,
        _ if OPEN_FILES.contains(&name) => Some(name),
        _ => origin_of(name, &FILE_EXPORTS),
    }
}

#[test]
fn no_layer_imports_one_above_it() {
    let root = folder("lib.rs");
    assert_eq!(Layers { root, prefix: "crate::", order: &LAYERS }.violations(), [""; 0]);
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
