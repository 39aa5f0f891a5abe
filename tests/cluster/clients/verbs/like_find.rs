//! `cairn find` prints and removes what find(1) does, for random trees and expressions.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::SystemTime;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::random_trees::{described, pick, plant, seeds};
use crate::support::prerequisites::is_installed;
use crate::support::{Cluster, text};

/// Expressions for each tree. The last one may delete.
const LINES: usize = 5;

fn test(random: &mut StdRng, root: &str) -> String {
    let patterns = ["a", "a*", "*.log", "?", "[!a]*", "*b", ".*", "[[:digit:]]*", "[[:alpha:]]", "\\a", "*"];
    match random.random_range(0..12) {
        0..3 => format!("{} {}", pick(random, &["-name", "-name", "-iname"]), pick(random, &patterns)),
        3 | 4 => format!(
            "-path {}{}",
            pick(random, &[root, "*"]),
            pick(random, &["/a", "/a/*", "/*/b", "/?b*", ""])
        ),
        5 | 6 => format!("-type {}", pick(random, &["f", "d", "l", "f,l"])),
        7 => "-empty".into(),
        8 => format!("( -type f -size {} )", pick(random, &["0", "1", "+1", "-2", "1c", "-1k", "+512c"])),
        9 => format!("-perm {}", pick(random, &["644", "-640", "/011", "-u+x", "/g+r,o+r"])),
        10 => pick(
            random,
            &[
                "-mmin 10",
                "-mmin 11",
                "-mmin +10",
                "-mmin +11",
                "-mmin -11",
                "-mtime 1",
                "-mtime +1",
                "-mtime 0",
                "-mtime -2",
            ],
        )
        .into(),
        _ => pick(random, &["-true", "-false"]).into(),
    }
}

/// Returns alternatives of conjunctions, which often end in one of `actions`.
fn expression(random: &mut StdRng, root: &str, actions: &[&str], depth: u32) -> String {
    let mut line = String::new();
    for branch in 0..random.random_range(1..=3 - depth.min(1)) {
        line += if branch == 0 { "" } else { pick(random, &[" -o", " -or"]) };
        let (parts, has_action) = (random.random_range(1..=2), random.random_ratio(3, 5));
        for part in 1..=parts {
            line += if part == 1 { "" } else { pick(random, &["", "", " -a"]) };
            let negation = pick(random, &["", "", "", "", " !", " -not"]);
            // A line that goes on to test what it has removed is refused.
            let is_last = part == parts && negation.is_empty() && !has_action;
            let inner = if is_last || !actions.contains(&"-delete") { actions } else { &["-print"] };
            line += &match depth < 2 && random.random_ratio(1, 5) {
                true => format!("{negation} ({} )", expression(random, root, inner, depth + 1)),
                false => format!("{negation} {}", test(random, root)),
            };
        }
        if has_action {
            line += &format!(" {}", pick(random, actions));
        }
    }
    line
}

/// Returns the printed paths in the order of their names, each with whether it came before its directory: find(1) does not
/// sort the entries of a directory.
fn printed(stdout: &[u8]) -> Vec<(String, bool)> {
    let lines: Vec<&str> = str::from_utf8(stdout).unwrap().split_inclusive(['\n', '\0']).collect();
    let is_early = |at: usize| {
        let directory = lines[at].rsplit_once('/').unwrap().0;
        lines[at..].iter().any(|line| line.trim_end_matches(['\n', '\0']) == directory)
    };
    let mut found: Vec<_> = (0..lines.len()).map(|at| (lines[at].to_owned(), is_early(at))).collect();
    found.sort();
    found
}

fn names_here(root: &Path) -> BTreeSet<String> {
    described(root).into_keys().map(|name| text(&root.join(name)).trim_end_matches('/').to_owned()).collect()
}

#[test]
fn formats_owners_and_times_are_those_of_find() {
    if !is_installed("find") {
        return;
    }
    let cluster = super::small();
    let tree = cluster.scratch("formats");
    let root = text(&tree);
    plant(&tree, 3, SystemTime::UNIX_EPOCH + std::time::Duration::new(1_772_800_000, 5_600));
    std::os::unix::fs::symlink("far/away", tree.join("link")).unwrap();
    cluster.ok(&["mkdir", "-p", text(tree.parent().unwrap())]);
    cluster.ok(&["put", "-p", root, root]);
    let uid = nix::unistd::geteuid().to_string();
    let times: String = "@+STHIklMpaAbBdDFhjmwyYZ".chars().map(|letter| format!("%T{letter}|")).collect();
    for words in [
        &["-printf", r"%p|%P|%f|%h|%H|%l|%y|%d|%u|%U|%g|%G|%m|%M|%%\t\101\\\n"][..],
        &["-type", "f", "-printf", r"%8s|%-8s|%08s|%#m|%05m|%03d|%-3d|%.2f|%6.1f|%n\n"],
        &["-printf", &format!(r"%t|{times}%.10T@\n")],
        &["-uid", &uid, "!", "-uid", &format!("+{uid}"), "-newermt", "2026-03-05 12:00"],
        &["!", "-newermt", "@1772799339", "-name", "a", "-prune", "-o", "-printf", r"%P\n"],
    ] {
        let lines = |mut command: Command| {
            let output = command.arg(root).args(words).env("LC_ALL", "C").output().unwrap();
            assert!(output.status.success(), "{words:?}: {output:?}");
            let mut lines =
                Vec::from_iter(String::from_utf8(output.stdout).unwrap().lines().map(String::from));
            lines.sort();
            lines
        };
        let theirs = lines(Command::new("find"));
        assert!(!theirs.is_empty(), "{words:?}");
        assert_eq!(lines(cluster.command(&["find"])), theirs, "{words:?}");
    }
}

#[test]
fn random_expressions_do_what_they_do_in_find() {
    if !is_installed("find") {
        return;
    }
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "1", "--replication", "1"]);
    // Both trees have the same path.
    let trees = cluster.scratch("trees");
    cluster.ok(&["mkdir", "-p", text(&trees)]);
    let (mut lines, mut refused, mut removed) = (0, 0, 0);
    for seed in seeds(16) {
        let random = &mut StdRng::seed_from_u64(seed);
        let tree = trees.join(seed.to_string());
        let root = text(&tree);
        plant(&tree, random.random(), SystemTime::now());
        cluster.ok(&["put", "-p", root, root]);
        let before = names_here(&tree);
        for round in 1..=LINES {
            let actions = if round == LINES {
                ["-delete", "-delete -print", "-print"]
            } else {
                ["-print", "-print0", "-prune"]
            };
            let options = pick(
                random,
                &["", "", "", " -depth", " -maxdepth 1", " -mindepth 1", " -mindepth 2 -maxdepth 2"],
            );
            let line = format!("{root}{options}{}", expression(random, root, &actions, 0));
            let words: Vec<&str> = line.split(' ').collect();
            let ours = cluster.run(&[&["find"], &words[..]].concat());
            let case = format!("seed {seed}: find {line}\n{}", String::from_utf8_lossy(&ours.stderr));
            lines += 1;
            if ours.status.code() == Some(2) {
                refused += 1;
            } else {
                let theirs = Command::new("find").args(&words).env("LC_ALL", "C").output().unwrap();
                assert_eq!(printed(&ours.stdout), printed(&theirs.stdout), "{case}");
                assert_eq!(ours.status.success(), theirs.status.success(), "{case}{theirs:?}");
            }
            if round == LINES {
                let left = String::from_utf8(cluster.run(&["find", root]).stdout).unwrap();
                let left: BTreeSet<String> = left.lines().map(str::to_owned).collect();
                assert_eq!(left, names_here(&tree), "{case}");
                removed += before.len() - left.len();
            }
        }
    }
    assert!(refused * 20 <= lines, "{refused} of {lines} lines were refused");
    assert!(removed > 0 || lines < 50, "no line has removed anything");
}
