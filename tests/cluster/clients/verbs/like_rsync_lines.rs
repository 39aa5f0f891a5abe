//! A line with rsync's flags gives the tree and the exit code that rsync gives.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rustix::io::Errno;

use super::like_rsync::pattern;
use super::random_trees::{described, pick, plant, seeds};
use crate::support::prerequisites::is_installed;
use crate::support::{Cluster, text};

/// Two of them have the same name, and the target has directories of these names.
const TREES: [&str; 3] = ["from/x", "from/y/x", "from/z"];
/// Each is a file, a link or a directory, or is missing.
const ENTRIES: [&str; 4] = ["from/x/a", "from/x/b", "from/z/a", "from/z/ab"];
/// Flags, each with the share of the lines that have it.
const FLAGS: [(&str, f64); 13] = [
    ("--delete", 0.5),
    ("--delete-after", 0.2),
    ("--checksum", 0.2),
    ("--update", 0.15),
    ("--dry-run", 0.05),
    ("--hard-links", 0.3),
    ("--acls", 0.3),
    ("-X", 0.3),
    ("-x", 0.1),
    ("-h", 0.1),
    ("-vv", 0.1),
    ("-zP", 0.1),
    ("--info=progress2", 0.1),
];
const ATTRIBUTES: [&str; 4] = ["system.posix_acl_access", "system.posix_acl_default", "user.from", "user.to"];

/// A command line, with paths relative to the trees of a seed.
#[derive(Debug)]
struct Line {
    options: Vec<String>,
    sources: Vec<String>,
    to: String,
}

impl Line {
    fn random(random: &mut StdRng, root: &Path) -> Line {
        let mut options = vec![pick(random, &["-a", "-a", "--archive", "-rlptgoD"]).to_owned()];
        options.extend(
            FLAGS.iter().filter(|(_, share)| random.random_bool(*share)).map(|(flag, _)| flag.to_string()),
        );
        for _ in 0..random.random_range(0..=3) {
            let option = pick(random, &["--exclude", "--exclude", "--include"]);
            let top = pick(random, &["", "", "", "x/", "/x/", "/z/"]);
            options.push(format!("{option}={top}{}", pattern(random)).replace("//", "/"));
        }

        let mut sources = Vec::new();
        for _ in 0..pick(random, &[1, 1, 2, 3]) {
            sources.push(match random.random_bool(0.7) {
                true => [pick(random, &TREES), pick(random, &["", "", "/", "/", "/."])].concat(),
                false => [pick(random, &ENTRIES), pick(random, &["", "", "", "/"])].concat(),
            });
        }

        let to = pick(random, &["to", "to", "to", "to/x", "to/a", "to/new"]);
        let is_dangling = root.join(to).is_symlink() && !root.join(to).exists();
        let to = [if is_dangling { "to" } else { to }, pick(random, &["", "/"])].concat();
        Line { options, sources, to }
    }

    /// Returns the arguments for rsync, with the differences that docs/reference/sync.md lists. `ours` is the result of `sync`.
    fn for_rsync(&self, root: &Path, ours: &Path) -> Vec<String> {
        let is_complete = self.sources.iter().all(|it| root.join(it).symlink_metadata().is_ok());
        let options = self.options.iter().filter(|it| is_complete || !it.starts_with("--delete"));

        // Otherwise rsync gives the name TO itself to a directory from which it copies nothing.
        let is_directory = |it: &String| root.join(it).symlink_metadata().is_ok_and(|it| it.is_dir());
        let has_directory = self.sources.iter().any(is_directory);
        let slash = if has_directory && ours.join(&self.to).is_dir() { "/" } else { "" };
        // Otherwise rsync 3.5.0 waits forever for a hard-linked file that cannot replace a directory.
        let recursion = self.has("--hard-links").then(|| "--no-inc-recursive".to_owned());
        options
            .chain(&recursion)
            .chain(&self.sources)
            .cloned()
            .chain([format!("{}{slash}", self.to)])
            .collect()
    }

    fn has(&self, flag: &str) -> bool {
        self.options.iter().any(|it| it == flag)
    }
}

fn run(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
}

/// Makes the sources and the target, with some ACLs, extended attributes and hard links.
fn plant_all(root: &Path, random: &mut StdRng) {
    let now = SystemTime::now();
    for tree in TREES.into_iter().chain(["to", "to/x", "to/z"]) {
        plant(&root.join(tree), random.random(), now);
    }

    for name in described(root).into_keys().filter(|name| name.contains('/') || name == "to") {
        let (path, is_source) = (root.join(&name), name.starts_with("from"));
        // `sync` and rsync differ in when they replace a file with the right content, and so drop its attributes.
        if path.is_symlink() || !is_source && path.is_file() || !random.random_bool(0.15) {
            continue;
        }

        let (attribute, user) = if is_source { ("user.from", 7001) } else { ("user.to", 7002) };
        rustix::fs::setxattr(&path, attribute, b"1", rustix::fs::XattrFlags::empty()).unwrap();
        let default = if path.is_dir() { format!(",d:u:{user}:rwx") } else { String::new() };
        // With -n, the mask is the group's entry. Without -A, only rsync gives the group a wider one.
        run(Command::new("setfacl")
            .args(is_source.then_some("-n"))
            .arg(format!("-mu:{user}:rw{default}"))
            .arg(&path));
        if path.is_file() {
            fs::hard_link(&path, root.join(format!("{name}.twin"))).unwrap();
        }
    }
}

/// As [`described`], with the attributes and the number of names.
fn described_fully(root: &Path) -> BTreeMap<String, String> {
    let mut found = described(root);
    for (name, description) in &mut found {
        let (path, mut value) = (root.join(name), [0_u8; 256]);
        for attribute in ATTRIBUTES {
            if let Ok(length) = rustix::fs::lgetxattr(&path, attribute, &mut value[..]) {
                description.push_str(&format!(", {attribute} {:?}", &value[..length]));
            }
        }

        let metadata = path.symlink_metadata().unwrap();
        if metadata.is_file() {
            description.push_str(&format!(", {} names", metadata.nlink()));
        }
    }
    found
}

/// Returns the content and the modification time of each regular file.
fn versions(root: &Path) -> BTreeMap<PathBuf, (Vec<u8>, i64)> {
    let version = |path: PathBuf| {
        let mtime = path.symlink_metadata().ok().filter(|it| it.is_file())?.mtime();
        Some((path.clone(), (fs::read(path).unwrap(), mtime)))
    };
    described(root).into_keys().map(|name| root.join(name)).filter_map(version).collect()
}

/// rsync replaces a newer file with the same content, so that it inherits the default ACL. `sync` only sets its attributes.
fn undo_inherited_acls(root: &Path, before: &BTreeMap<PathBuf, (Vec<u8>, i64)>) {
    for (path, (content, mtime)) in versions(root) {
        if before.get(&path).is_some_and(|(old, old_mtime)| *old == content && *old_mtime > mtime) {
            let removed = rustix::fs::removexattr(&path, "system.posix_acl_access");
            assert!(matches!(removed, Ok(()) | Err(Errno::NODATA)), "{path:?}: {removed:?}");
        }
    }
}

fn compare(cluster: &Cluster, seed: u64) {
    let random = &mut StdRng::seed_from_u64(seed);
    let (here, there) = (cluster.scratch(&seed.to_string()), format!("/{seed}"));
    let reference = cluster.scratch(&format!("{seed}.rsync"));
    plant_all(&here, random);
    cluster.ok(&["put", "-p", text(&here), &there]);
    run(Command::new("cp").arg("-a").arg(&here).arg(&reference));

    let line = Line::random(random, &here);
    let (local, remote) = (text(&here).to_owned(), format!("cairn:{there}"));
    let (from, to) = pick(random, &[(&local, &remote), (&remote, &local), (&remote, &remote)]);
    let mut sync = cluster.command(&["sync"]);
    sync.args(&line.options).args(line.sources.iter().map(|it| format!("{from}/{it}")));
    let mut ours = sync.arg(format!("{to}/{}", line.to)).output().unwrap();
    if String::from_utf8_lossy(&ours.stderr).contains("--force does it") {
        ours = sync.arg("--force").output().unwrap();
    }

    let result = if *to == remote { cluster.scratch(&format!("{seed}.result")) } else { here };
    if *to == remote {
        cluster.ok(&["get", "-p", &there, text(&result)]);
    }
    let (arguments, before) = (line.for_rsync(&reference, &result), versions(&reference));
    let theirs = Command::new("rsync").args(arguments).current_dir(&reference).output().unwrap();
    if !line.has("--acls") {
        undo_inherited_acls(&reference, &before);
    }

    let said = [&ours, &theirs].map(|it| String::from_utf8_lossy(&it.stderr));
    let case = format!("seed {seed}: {line:?} from {from} to {to}\n{said:#?}");
    assert_eq!(ours.status.code(), theirs.status.code(), "{case}");
    let (result, expected) = (described_fully(&result), described_fully(&reference));
    for path in result.keys().chain(expected.keys()) {
        assert_eq!(result.get(path), expected.get(path), "{path}, after {case}");
    }
}

#[test]
fn random_lines_give_the_trees_and_exit_codes_of_rsync() {
    if !is_installed("rsync") || !is_installed("setfacl") {
        return;
    }
    let cluster = super::small();
    seeds(15).for_each(|seed| compare(&cluster, seed));
}

fn write_all(root: &Path, names: &[&str]) {
    for path in names.iter().map(|name| root.join(name)) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "content").unwrap();
    }
}

#[test]
fn no_source_is_removed_and_a_missing_or_empty_one_removes_nothing() {
    let cluster = super::small();
    let tree = cluster.scratch("tree");
    write_all(&tree, &["one/f", "to/one/inner/g", "to/empty/h", "to/old"]);
    fs::create_dir(tree.join("empty")).unwrap();
    cluster.ok(&["put", text(&tree), "/t"]);

    for (sources, code, cause) in [
        ("one to/one/inner", 1, "FROM lies in TO"),
        ("one/ to/old", 1, "FROM lies in TO"),
        ("one empty", 1, "everything in TO/empty"),
        (".", 1, "--exclude '/to'"),
        ("one/ missing", 23, "nothing more is removed"),
    ] {
        let mut sync = cluster.command(&["sync", "-a", "--delete"]);
        sync.args(sources.split(' ').map(|it| format!("cairn:/t/{it}"))).arg("cairn:/t/to");
        let output = sync.output().unwrap();

        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(code) && said.contains(cause), "{sources}: {output:?}");
        cluster.ok(&["stat", "/t/to/one/inner/g", "/t/to/empty/h", "/t/to/old"]);
    }
    assert!(cluster.fails(&["sync", "-a", "cairn:/t", "cairn:/t/to"]).contains("--exclude '/t/to'"));
}

#[test]
fn the_target_of_a_list_keeps_its_mode_unless_the_list_has_a_dot() {
    let cluster = super::small();
    let (tree, list) = (cluster.scratch("tree"), cluster.scratch("list"));
    write_all(&tree, &["f"]);
    fs::set_permissions(&tree, fs::Permissions::from_mode(0o755)).unwrap();
    cluster.ok(&["mkdir", "--mode", "700", "/private"]);

    for (listed, mode) in [("f", "700\n"), (".", "755\n")] {
        fs::write(&list, listed).unwrap();
        cluster.ok(&["sync", "-ac", "-c", "--files-from", text(&list), text(&tree), "cairn:/private"]);
        assert_eq!(cluster.ok(&["ls", "/private"]), "f\n");
        assert_eq!(cluster.ok(&["stat", "-c", "%a", "/private"]), mode);
    }
}

#[test]
fn a_refused_removal_is_not_printed() {
    let cluster = super::small();
    let tree = cluster.scratch("tree");
    write_all(&tree, &["kept", "gone/f"]);
    cluster.ok(&["put", text(&tree), "/tree"]);
    cluster.ok(&["snapshot", "create", "/tree/gone", "s"]);
    fs::remove_dir_all(tree.join("gone")).unwrap();

    let output = cluster.command(&["sync", "-av", "--delete", text(&tree), "cairn:/"]).output().unwrap();

    assert_eq!(output.status.code(), Some(23), "{output:?}");
    assert!(!String::from_utf8_lossy(&output.stdout).contains("remove"), "{output:?}");
}

/// Runs `cairn sync`, and returns its exit code and what it has printed on stderr.
fn sync(cluster: &Cluster, args: &[&str]) -> (Option<i32>, String) {
    let output = cluster.run(&[&["sync", "-q"], args].concat());
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

/// One cluster for all cases. Each has a directory of its own.
#[test]
fn archive_mode_hides_no_loss_and_opens_nothing() {
    if !is_installed("setfacl") {
        return;
    }
    let cluster = super::small();
    what_is_left_out_is_named_once(&cluster);
    the_group_of_a_copy_does_not_get_the_mask(&cluster);
    a_replaced_file_keeps_nothing_of_its_predecessor(&cluster);
    a_full_quota_is_no_partial_transfer(&cluster);
}

fn what_is_left_out_is_named_once(cluster: &Cluster) {
    cluster.ok(&["mkdir", "-p", "/noted/from"]);
    cluster.ok(&["touch", "/noted/from/acl", "/noted/from/linked", "/noted/from/tagged"]);
    let said = |flags| {
        let (code, said) = sync(cluster, &[flags, "cairn:/noted/from/", "cairn:/noted/to"]);
        assert_eq!(code, Some(0), "{said}");
        said
    };
    assert_eq!(said("-a"), "");

    cluster.ok(&["dfs", "-setfacl", "-m", "user:7001:r--", "/noted/from/acl"]);
    cluster.ok(&["ln", "/noted/from/linked", "/noted/from/twin"]);
    cluster.ok(&["dfs", "-setfattr", "-n", "user.a", "-v", "1", "/noted/from/tagged"]);
    for (flags, first) in [("-a", "acl"), ("-aA", "linked"), ("-aAH", "tagged")] {
        let said = said(flags);
        let names_it = said.contains(&format!("/noted/from/{first}: ")) && said.contains("-aHAX");
        assert!(names_it && said.lines().count() == 1, "{flags}: {said}");
    }
    assert_eq!(said("-aHAX"), "");
}

fn the_group_of_a_copy_does_not_get_the_mask(cluster: &Cluster) {
    let (tree, local) = (cluster.scratch("masked"), cluster.scratch("masked.copy"));
    write_all(&tree, &["f"]);
    run(Command::new("chmod").args(["-R", "go="]).arg(&tree));
    run(Command::new("setfacl").args(["-R", "-m", "u:7001:rwX"]).arg(&tree));
    cluster.ok(&["sync", text(&tree), "cairn:/with-acls"]);
    let modes = |top: &str| cluster.ok(&["stat", "-c", "%a", top, &format!("{top}/f")]);

    for to in ["cairn:/masked", text(&local)] {
        cluster.ok(&["sync", "-a", "cairn:/with-acls/", to]);
        assert_eq!(cluster.ok(&["sync", "-av", "cairn:/with-acls/", to]), "", "a second run changes nothing");
    }
    assert_eq!(modes("/masked"), "700\n600\n");
    assert_eq!([&local, &local.join("f")].map(|it| it.metadata().unwrap().mode() & 0o777), [0o700, 0o600]);

    // A copy that has the ACL keeps it in force.
    cluster.ok(&["sync", "-a", text(&tree.join("")), "cairn:/with-acls"]);
    assert_eq!(modes("/with-acls"), "770\n660\n");
}

fn a_replaced_file_keeps_nothing_of_its_predecessor(cluster: &Cluster) {
    let file = cluster.scratch("f");
    fs::write(&file, "new content").unwrap();

    // Without room for a draft, the old inode gets the content.
    for (directory, names) in [("/replaced", "9"), ("/overwritten", "1")] {
        let copy = format!("{directory}/f");
        cluster.ok(&["mkdir", directory]);
        cluster.ok(&["touch", &copy]);
        cluster.ok(&["quota", "set", "--inodes", names, directory]);
        cluster.ok(&["dfs", "-setfacl", "-m", "user:7001:r--", &copy]);
        cluster.ok(&["dfs", "-setfattr", "-n", "user.sha", "-v", "old", &copy]);

        cluster.ok(&["sync", "-a", text(&file), &format!("cairn:{copy}")]);

        cluster.ok(&["verify", text(&file), &format!("cairn:{copy}")]);
    }
}

fn a_full_quota_is_no_partial_transfer(cluster: &Cluster) {
    let file = cluster.scratch("large");
    fs::write(&file, [1; 5000]).unwrap();
    cluster.ok(&["mkdir", "/full"]);
    cluster.ok(&["quota", "set", "--bytes", "1K", "/full"]);

    assert_eq!(sync(cluster, &["-a", text(&file), "cairn:/full/"]).0, Some(11));
    assert_eq!(sync(cluster, &[text(&file), "cairn:/full/"]).0, Some(1));
}

#[test]
fn delete_after_removes_nothing_until_all_directories_can_be_read() {
    if !nix::unistd::geteuid().is_root() || crate::support::over_tls() {
        return eprintln!("skipped: only root can act as somebody else, and only without TLS");
    }
    let (cluster, home) = (super::small(), tempfile::tempdir().unwrap());
    let at = |name: &str| home.path().join(name);
    let chmod = |name: &str, mode| fs::set_permissions(at(name), fs::Permissions::from_mode(mode)).unwrap();
    crate::support::copy_program(&at("cairn"));
    fs::copy(cluster.dir().join("cairn.toml"), at("cairn.toml")).unwrap();
    write_all(home.path(), &["tree/moved", "tree/closed/f"]);
    chmod("", 0o777);
    chmod("tree", 0o555);
    cluster.ok(&["mkdir", "--mode", "777", "/open"]);
    let sync = || {
        let mut sync = Command::new(at("cairn"));
        sync.args(["sync", "-a", "--delete-after", "tree", "cairn:/open"]).current_dir(home.path());
        sync.env_clear().env("CAIRN_CONFIG", at("cairn.toml")).uid(7001).gid(7001);
        (sync.output().unwrap().status.code(), cluster.ok(&["ls", "/open/tree"]))
    };
    assert_eq!(sync(), (Some(0), "closed\nmoved\n".into()));

    fs::rename(at("tree/moved"), at("tree/closed/moved")).unwrap();
    chmod("tree/closed", 0o700);
    assert_eq!(sync(), (Some(23), "closed\nmoved\n".into()));

    chmod("tree/closed", 0o755);
    assert_eq!(sync(), (Some(0), "closed\n".into()));
    cluster.ok(&["verify", "--times", "--ignore", "owner,group", text(&at("tree")), "cairn:/open/tree"]);
}
