//! A generated script has the same results through `cairn dfs` and through the gateway.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::{Web, cluster};
use crate::support::{Cluster, text};

const STEPS: usize = 42;
const CONTENT: &[u8] = b"0123456789";

/// What is known of each path of a tree. Those of directories end with a slash.
type Tree = BTreeMap<String, String>;

/// Returns a command, with the method, path and query of its request. `@` stands for the top of the tree.
fn step(number: usize, rng: &mut StdRng, tree: &Tree) -> (String, &'static str, String, String) {
    let (directories, files): (Vec<_>, Vec<_>) = tree.keys().cloned().partition(|path| path.ends_with('/'));
    let directory = directories.choose(rng).unwrap().clone();
    let [file, second, third] = [(); 3].map(|()| files.choose(rng).unwrap().clone());
    let any = if rng.random() { file.clone() } else { directory.clone() };
    let (new, count) = (format!("{directory}n{number}"), rng.random_range(1..4));
    let mode = ["700", "750", "775"][count - 1];
    let entry = format!("{}user:anna:rw-", if any == directory { "default:" } else { "" });
    match number % 14 {
        0 => (
            format!("-mkdir -p {new}/d"),
            "PUT",
            format!("{new}/d"),
            "MKDIRS&permission=755&unmaskedpermission=777".into(),
        ),
        1..=4 => (
            format!("-D dfs.replication={count} -put LOCAL {new}"),
            "PUT",
            new,
            format!("CREATE&permission=644&unmaskedpermission=666&replication={count}"),
        ),
        5 => (format!("-appendToFile LOCAL {file}"), "POST", file, "APPEND".into()),
        6 => (
            format!("-truncate {} {file}", count * 4),
            "POST",
            file,
            format!("TRUNCATE&newlength={}", count * 4),
        ),
        7 => (format!("-setrep {count} {file}"), "PUT", file, format!("SETREPLICATION&replication={count}")),
        8 => (format!("-chmod {mode} {any}"), "PUT", any, format!("SETPERMISSION&permission={mode}")),
        9 => (format!("-chgrp staff {any}"), "PUT", any, "SETOWNER&group=staff".into()),
        10 => (format!("-setfacl -m {entry} {any}"), "PUT", any, format!("MODIFYACLENTRIES&aclspec={entry}")),
        11 => (format!("-mv {file} {new}"), "PUT", file, format!("RENAME&destination={new}")),
        12 => (format!("-rm {file}"), "DELETE", file, "DELETE".into()),
        _ => {
            let third = if count == 1 { "@/.snapshot/s/coded/f" } else { &third };
            (
                format!("-concat {file} {second} {third}"),
                "POST",
                file,
                format!("CONCAT&sources={second},{third}"),
            )
        }
    }
}

/// Returns a tree as Hadoop's clients see it; `in_full`: with contents and access control lists.
fn look(web: &Web, top: &str, in_full: bool) -> Tree {
    let (mut tree, mut directories) = (Tree::from([("@/".into(), String::new())]), vec!["@/".to_owned()]);
    let ask = |path: &str, query| web.ask("GET", &path.replace('@', top), query).json();
    while let Some(directory) = directories.pop() {
        for status in ask(&directory, "LISTSTATUS")["FileStatuses"]["FileStatus"].as_array().unwrap() {
            let mut path = format!("{directory}{}", status["pathSuffix"].as_str().unwrap());
            let mut facts = ["owner", "group", "permission", "length", "replication"]
                .map(|name| status[name].to_string())
                .join(" ");
            if in_full {
                facts += &ask(&path, "GETACLSTATUS").to_string();
            }
            if status["type"] == "DIRECTORY" {
                path.push('/');
                directories.push(path.clone());
            } else if in_full {
                facts += &String::from_utf8_lossy(&web.ask("GET", &path.replace('@', top), "OPEN").body);
            }
            tree.insert(path, facts);
        }
    }
    tree
}

fn compare(cluster: &Cluster, web: &Web, seed: u64) {
    let local = cluster.scratch("content");
    std::fs::write(&local, CONTENT).unwrap();
    std::fs::set_permissions(&local, PermissionsExt::from_mode(0o666)).unwrap();
    let run = |line: &str, top: &str| {
        let line = line.replace('@', top);
        cluster.run(&Vec::from_iter(
            line.split(' ').map(|word| if word == "LOCAL" { text(&local) } else { word }),
        ))
    };
    let (ours, theirs) = (format!("/dfs{seed}"), format!("/web{seed}"));
    for line in [
        "mkdir -p @/coded @/group @/listed",
        "policy set ec-2+1 @/coded",
        "chown :7000 @/group",
        "dfs -setfacl -m default:group:staff:rwx @/listed",
        "put LOCAL @/coded/f",
        "snapshot create @ s",
    ] {
        assert!(run(line, &ours).status.success() && run(line, &theirs).status.success(), "{line}");
    }
    assert!(run("dfs -setrep 3 @/coded", &ours).status.success());
    assert_eq!(
        web.ask("PUT", &format!("{theirs}/coded/f"), "SETREPLICATION&replication=3").json()["boolean"],
        true
    );
    for top in [&ours, &theirs] {
        assert!(cluster.ok(&["policy", "get", &format!("{top}/coded/f")]).contains("ec-2+1"));
    }
    let (mut rng, mut tree, mut done) = (StdRng::seed_from_u64(seed), look(web, &ours, false), 0);
    for number in 0..STEPS {
        let (line, method, path, query) = step(number, &mut rng, &tree);
        let (path, query) = (path.replace('@', &theirs), query.replace('@', &theirs));
        let reply = match line.contains("LOCAL") {
            true => web.write(method, &path, &query, CONTENT),
            false => web.ask(method, &path, &query),
        };
        let output = run(&format!("dfs {line}"), &ours);
        assert_eq!(output.status.success(), reply.status < 300, "seed {seed}: {line}: {output:?} {reply:?}");
        done += usize::from(output.status.success());
        tree = look(web, &ours, number + 1 == STEPS);
        assert_eq!(tree, look(web, &theirs, number + 1 == STEPS), "seed {seed}: {line}");
    }
    assert!(done > STEPS / 2, "seed {seed}: only {done} steps were accepted");
}

#[test]
fn a_generated_script_has_the_same_results_through_dfs_and_the_gateway() {
    let cluster = cluster();
    nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o022));
    let web = Web::start(&cluster, "root");
    let seeds = std::env::var("CAIRN_COMPARE_SEEDS").unwrap_or_else(|_| "0..1".into());
    let (from, to) = seeds.split_once("..").expect("FROM..TO");
    (from.parse().unwrap()..to.parse().unwrap()).for_each(|seed| compare(&cluster, &web, seed));
}
