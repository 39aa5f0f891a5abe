//! `cairn sync` leaves the tree that rsync leaves, for random pairs of trees and patterns.

use std::process::Command;
use std::time::SystemTime;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::random_trees::{described, pick, plant, seeds};
use crate::support::prerequisites::is_installed;
use crate::support::{Cluster, text};

/// Where rsync replaces an excluded directory by a file, or the reverse, `cairn sync` keeps it and says this.
const KEPT: &str = "has the name; not replaced";

pub fn pattern(random: &mut StdRng) -> String {
    let names =
        ["a", "b", "ab", "*.keep", "*.keep", "a*", "?", "[ab]", ".*", "[[:digit:]]*", "*.log", "a**p"];
    let before = ["", "", "", "/", "**/", "a/", "*/", "/*/", "/**/", "b/**/"];
    let after = ["", "", "", "", "/", "/*", "/**", "/***"];
    [pick(random, &before), pick(random, &names), pick(random, &after)].concat()
}

#[test]
fn random_trees_become_what_rsync_makes_of_them() {
    if !is_installed("rsync") {
        return;
    }
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "1", "--replication", "1"]);
    let (mut lines, mut refused) = (0, 0);
    for seed in seeds(20) {
        let random = &mut StdRng::seed_from_u64(seed);
        let (here, there) = (cluster.scratch(&seed.to_string()), format!("/{seed}"));
        let (now, source, target) = (SystemTime::now(), random.random(), random.random());
        plant(&here.join("from"), source, now);
        plant(&here.join("to"), target, now);
        cluster.ok(&["put", "-p", text(&here), &there]);
        let expected = cluster.scratch(&format!("{seed}.rsync"));
        plant(&expected, target, now);

        let flags = [("--delete", 0.7), ("--checksum", 0.3), ("--dry-run", 0.1)];
        let flags = flags.into_iter().filter(|(_, share)| random.random_bool(*share));
        let mut options: Vec<String> = flags.map(|(flag, _)| flag.to_owned()).collect();
        options.extend((0..random.random_range(0..=3)).map(|_| format!("--exclude={}", pattern(random))));
        let (from_cluster, to_cluster) = pick(random, &[(false, true), (true, false), (true, true)]);
        if random.random_bool(0.4) {
            let include = format!("--include={}", pattern(random));
            options.insert(random.random_range(0..=options.len()), include);
        }
        let side = |name: &str, is_in_cluster: bool| match is_in_cluster {
            true => format!("cairn:{there}/{name}"),
            false => format!("{}/{name}", here.display()),
        };
        let (from, to) = (side("from", from_cluster), side("to", to_cluster));
        let ours = cluster.command(&["sync", &from, &to]).args(&options).output().unwrap();
        let said = String::from_utf8_lossy(&ours.stderr);
        let case = format!("seed {seed}: sync {from} {to} {options:?}\n{said}");

        lines += 1;
        let kept = said.lines().filter(|line| line.contains(KEPT));
        let kept: Vec<&str> =
            kept.map(|line| line.split_once("/to/").unwrap().1.split_once(':').unwrap().0).collect();
        if said.contains("--force does it") {
            refused += 1;
        } else {
            refused += usize::from(!kept.is_empty());
            let mut rsync = Command::new("rsync");
            // The first matching pattern decides.
            rsync.arg("-a").args(kept.iter().map(|path| format!("--exclude=/{path}"))).args(&options);
            let theirs = rsync.arg(here.join("from/")).arg(&expected).output().unwrap();
            assert_eq!(ours.status.success(), theirs.status.success() && kept.is_empty(), "{case}{theirs:?}");
        }
        let result = here.join(if to_cluster { "result" } else { "to" });
        if to_cluster {
            cluster.ok(&["get", "-p", &format!("{there}/to"), text(&result)]);
        }
        let (result, expected) = (described(&result), described(&expected));
        for path in result.keys().chain(expected.keys()) {
            assert_eq!(result.get(path), expected.get(path), "{path}, after {case}");
        }
    }
    assert!(refused * 10 <= lines.max(10), "{refused} of {lines} lines were refused");
}
