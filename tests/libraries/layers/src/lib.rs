//! Finds the imports that run against the order of a module's layers. Only tests use this.
//!
//! It reads text, so it does not see the call of a method that a higher layer adds to a type. It skips tests: they may drive a
//! whole component.

use std::fs;
use std::path::{Path, PathBuf};

/// A module whose children are in an order.
pub struct Layers<'a> {
    /// Its `lib.rs` or `mod.rs`.
    pub root: PathBuf,
    /// Its path in imports, as `crate::replication::`.
    pub prefix: &'a str,
    /// Its children, the lowest first.
    pub order: &'a [&'a str],
}

impl Layers<'_> {
    /// Returns a line for each import that leads upwards or cannot be followed, and for each child that has no place.
    pub fn violations(&self) -> Vec<String> {
        let root = code_of(&self.root);
        let unlisted = children(&root).filter(|child| !self.order.contains(child));
        let mut found = Vec::from_iter(unlisted.map(|child| format!("{child} is in no layer")));

        let folder = self.root.parent().expect("a file is in a folder");
        for (rank, layer) in self.order.iter().enumerate() {
            let path = folder.join(layer);
            for source in sources(&if path.is_dir() { path } else { path.with_extension("rs") }) {
                let source = source.strip_prefix(folder).expect("it was found there");
                let code = code_of(&folder.join(source));

                let upward =
                    paths_after(&code, self.prefix).filter(|name| !self.may_import(rank, name, &root));
                found.extend(upward.map(|name| format!("{} imports {name}", source.display())));

                // That would reach another layer unnoticed.
                if code.contains(&"super::".repeat(depth_of(source))) {
                    found.push(format!("{} leaves its layer by `super`", source.display()));
                }
            }
        }
        found
    }

    /// Whether a layer may import a name from the root, which has this code.
    fn may_import(&self, rank: usize, name: &str, root: &str) -> bool {
        let rank_of = |name: &str| self.order.iter().position(|layer| *layer == name);
        if let Some(imported) = rank_of(name) {
            return imported <= rank;
        }

        // An export counts for the layer that it comes from. One of another crate is in none.
        origin_of(name, root).is_some_and(|origin| rank_of(origin).is_none_or(|imported| imported <= rank))
    }
}

/// Returns the module or crate from which this code exports a name.
pub fn origin_of<'a>(name: &str, code: &'a str) -> Option<&'a str> {
    let statements = code.split(';').filter_map(|statement| statement.trim_start().strip_prefix("pub"));
    let mut exports = statements.filter_map(|statement| Some(statement.split_once(" use ")?.1));

    let export = exports.find(|export| words(export).any(|word| word == name))?;
    words(export).find(|word| *word != "self")
}

/// Returns the source files in or at `path`, without those of tests.
pub fn sources(path: &Path) -> Vec<PathBuf> {
    if path.file_stem().is_some_and(|stem| stem.to_string_lossy().ends_with("tests")) {
        return Vec::new();
    }
    if !path.is_dir() {
        return vec![path.to_owned()];
    }

    let entries = fs::read_dir(path).expect("the sources are readable");
    let mut found = Vec::from_iter(entries.flat_map(|entry| sources(&entry.expect("an entry").path())));
    found.sort_unstable();
    found
}

/// Returns a file's code without its comments and tests.
pub fn code_of(path: &Path) -> String {
    let source = fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let lines = source.lines().take_while(|line| *line != "mod tests {");
    Vec::from_iter(lines.filter(|line| !line.trim_start().starts_with("//"))).join("\n")
}

/// Returns the names that follow `prefix` in the code: one, or all of a group in braces.
pub fn names_after<'a>(code: &'a str, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    rests_after(code, prefix)
        .flat_map(|rest| words(rest).take(if rest.starts_with('{') { usize::MAX } else { 1 }))
}

/// As [`names_after`], but only the first name of each path in a group.
fn paths_after<'a>(code: &'a str, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    rests_after(code, prefix).flat_map(|rest| {
        let mut depth = 0;
        let ends_path = move |character| {
            depth += i32::from(character == '{') - i32::from(character == '}');
            character == ',' && depth == 1
        };

        let count = if rest.starts_with('{') { usize::MAX } else { 1 };
        rest.split(ends_path).take(count).filter_map(|path| words(path).next())
    })
}

/// Returns the rest of each statement that has `prefix`.
fn rests_after<'a>(code: &'a str, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    code.split(prefix).skip(1).filter_map(|rest| rest.split(';').next())
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|it: char| !it.is_alphanumeric() && it != '_').filter(|word| !word.is_empty())
}

/// Returns the modules that this code declares, without those of tests.
fn children(code: &str) -> impl Iterator<Item = &str> {
    let statements = code.split(';').filter(|statement| !statement.contains("#[cfg(test)]"));
    let names = statements.filter_map(|statement| Some(statement.rsplit_once("mod ")?.1));
    names.filter(|name| !name.contains('{'))
}

/// Returns how many times `super` leads from a file to the root.
fn depth_of(source: &Path) -> usize {
    source.iter().count() - usize::from(source.ends_with("mod.rs"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOT: &str =
        "mod high;\nmod low;\n#[cfg(test)]\nmod fake;\npub use high::{\n    Top,\n};\npub use std::io;\n";

    /// Returns the violations of a crate in which `low/mod.rs` has this code.
    fn violations(root: &str, low: &str) -> Vec<String> {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir(folder.path().join("low")).unwrap();
        let files = [
            ("lib.rs", root),
            ("high.rs", "use crate::low::Part;"),
            ("low/mod.rs", low),
            ("low/part.rs", "use super::Part;"),
            ("low/tests.rs", "use crate::high::Top;"),
        ];
        for (name, code) in files {
            fs::write(folder.path().join(name), code).unwrap();
        }

        Layers { root: folder.path().join("lib.rs"), prefix: "crate::", order: &["low", "high"] }.violations()
    }

    #[test]
    fn an_upward_import_is_found_in_any_form() {
        for (code, finding) in [
            ("use crate::high::Top;", "imports high"),
            ("fn f() { crate::high::run() }", "imports high"),
            ("use crate::{low::{a, b}, high::Top};", "imports high"),
            ("use crate::Top;", "imports Top"),
            ("use crate::fake::Node;", "imports fake"),
            ("use super::high::Top;", "leaves its layer by `super`"),
        ] {
            assert_eq!(violations(ROOT, code), [format!("low/mod.rs {finding}")], "{code}");
        }
    }

    #[test]
    fn comments_tests_and_exports_of_other_crates_are_no_violations() {
        let code = "//! See [`crate::high`].\nuse crate::io;\nmod tests {\n    use crate::high::Top;\n}";
        assert_eq!(violations(ROOT, code), [""; 0]);
    }

    #[test]
    fn a_new_module_needs_a_place() {
        assert_eq!(violations(&format!("pub mod new;\n{ROOT}"), ""), ["new is in no layer"]);
    }
}
