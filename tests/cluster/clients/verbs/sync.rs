//! `cairn sync` keeps two trees alike.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::os::unix::process::CommandExt;
use std::process::Stdio;

use crate::support::{Cluster, digests, make_file, make_tree, text};

fn small() -> Cluster {
    Cluster::up(&["--namenodes", "1", "--datanodes", "1", "--replication", "1"])
}

/// Runs `cairn sync` and returns its summary.
#[track_caller]
fn sync(cluster: &Cluster, args: &[&str]) -> String {
    let output = cluster.run(&[&["sync"], args].concat());
    let printed = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{args:?}: {printed}");
    printed
}

#[test]
fn sync_copies_what_changed_and_nothing_else() {
    let cluster = small();
    let (tree, back) = (cluster.scratch("tree"), cluster.scratch("back"));
    make_tree(&tree, 40, 5_000, 1);
    make_file(&tree.join("large"), 9 << 20, 2);
    symlink("large", tree.join("link")).unwrap();
    fs::set_permissions(tree.join("large"), fs::Permissions::from_mode(0o750)).unwrap();
    let there = "cairn:/deep/tree";
    cluster.ok(&["mkdir", "/deep"]);
    assert!(sync(&cluster, &[text(&tree), there]).contains("42 copied"));
    assert!(sync(&cluster, &[text(&tree), there]).contains("0 copied with 0 B, 0 removed, 42 unchanged"));

    // A new version of a program takes the name, and the old one goes on running.
    let inode = || cluster.ok(&["stat", "-c", "%i %a", "/deep/tree/large"]);
    let before = inode();
    make_file(&tree.join("large"), 9 << 20, 3);
    fs::remove_file(tree.join("d00/e0/f00000")).unwrap();
    fs::write(tree.join("new.tmp"), "x").unwrap();
    let planned = cluster.run(&["sync", "-n", "--delete", "--exclude", "*.tmp", text(&tree), there]);
    assert_eq!(String::from_utf8_lossy(&planned.stdout), "copy large\nremove d00/e0/f00000\n");
    assert_eq!(inode(), before, "a dry run changes nothing");
    assert!(sync(&cluster, &[text(&tree), there, "--delete", "--exclude", "*.tmp"]).contains("1 copied"));
    assert!(inode() != before && inode().ends_with(" 750\n"));
    assert!(cluster.fails(&["stat", "/deep/tree/d00/e0/f00000"]).contains("no such file"));
    assert!(cluster.fails(&["stat", "/deep/tree/new.tmp"]).contains("no such file"));

    // What is excluded stays, also in a directory that is removed.
    cluster.ok(&["mkdir", "-p", "/deep/tree/gone/sub"]);
    cluster.ok(&["touch", "/deep/tree/gone/a", "/deep/tree/gone/sub/b", "/deep/tree/gone/keep.tmp"]);
    sync(&cluster, &[text(&tree), there, "--delete", "--exclude", "*.tmp"]);
    assert_eq!(cluster.ok(&["ls", "/deep/tree/gone"]), "keep.tmp\n");
    sync(&cluster, &[text(&tree), there, "--delete"]);
    assert!(cluster.fails(&["ls", "/deep/tree/gone"]).contains("no such file"));
    fs::remove_file(tree.join("new.tmp")).unwrap();
    sync(&cluster, &["--delete", text(&tree), there]);
    sync(&cluster, &[there, text(&back)]);
    assert_eq!(digests(&tree), digests(&back));
    let times = |name: &str| [&tree, &back].map(|root| fs::metadata(root.join(name)).unwrap().mtime_nsec());
    assert_eq!(times("large")[0], times("large")[1]);
    assert!(sync(&cluster, &[there, text(&back)]).contains("sync: 0 copied"));

    // The same size and time, but other bytes.
    let time = fs::metadata(back.join("large")).unwrap().modified().unwrap();
    make_file(&back.join("large"), 9 << 20, 4);
    fs::File::options().write(true).open(back.join("large")).unwrap().set_modified(time).unwrap();
    assert!(sync(&cluster, &[text(&back), there]).contains("0 copied"));
    assert!(sync(&cluster, &["--checksum", text(&back), there]).contains("1 copied"));
    let empty = cluster.scratch("empty");
    fs::create_dir(&empty).unwrap();
    assert!(cluster.fails(&["sync", "--delete", text(&empty), there]).contains("--force"));
    assert!(cluster.fails(&["sync", text(&tree), text(&back)]).contains("cairn:/PATH"));
    assert!(cluster.fails(&["sync", "/no/such", there]).contains("nothing was changed"));
}

#[test]
fn a_line_for_rsync_makes_parents_and_leaves_pipes_out() {
    let cluster = super::small();
    let tree = cluster.scratch("piped");
    fs::create_dir(&tree).unwrap();
    fs::write(tree.join("file"), "x").unwrap();
    nix::unistd::mkfifo(&tree.join("pipe"), nix::sys::stat::Mode::S_IRWXU).unwrap();
    sync(&cluster, &["-n", text(&tree), "cairn:/n1/n2/piped"]);
    assert_eq!(cluster.ok(&["ls", "/"]), "", "a dry run makes no parents");
    for options in ["-azxHAX", "-rlptgoDv"] {
        let said = sync(&cluster, &[options, "--delete", text(&tree.join("")), "cairn:/n1/n2/piped"]);
        assert!(said.contains("pipe: pipes, sockets and devices are left out"), "{said}");
    }
    cluster.ok(&["verify", "--no-specials", text(&tree), "cairn:/n1/n2/piped"]);
    let back = cluster.scratch("n1/n2/back");
    sync(&cluster, &["-a", "--delete", "cairn:/n1/n2/piped/", text(&back)]);
    assert_eq!(fs::read_to_string(back.join("file")).unwrap(), "x");
    cluster.ok(&["verify", text(&tree.join("file")), "cairn:/n1/n2/piped/"]);
    assert!(cluster.fails(&["sync", "cairn:/n1", "cairn:/n1/new/deep/copy"]).contains("TO lies in FROM"));
    fs::remove_file(tree.join("file")).unwrap();
    assert!(cluster.fails(&["sync", "--delete", text(&tree), "cairn:/n1"]).contains("FROM is empty"));
    assert_eq!(cluster.ok(&["find", "/n1", "-type", "f", "-o", "-name", "new"]), "/n1/n2/piped/file\n");
}

#[test]
fn an_ordinary_user_changes_read_only_directories() {
    if !nix::unistd::geteuid().is_root() || crate::support::over_tls() {
        return eprintln!("skipped: only root can act as somebody else, and only without TLS");
    }
    let (cluster, home) = (super::small(), tempfile::tempdir().unwrap());
    let at = |name: &str| home.path().join(name);
    crate::support::copy_program(&at("cairn"));
    fs::copy(cluster.dir().join("cairn.toml"), at("cairn.toml")).unwrap();
    fs::create_dir_all(at("tree/closed")).unwrap();
    fs::set_permissions(at("tree/closed"), fs::Permissions::from_mode(0o555)).unwrap();
    fs::set_permissions(home.path(), fs::Permissions::from_mode(0o777)).unwrap();
    cluster.ok(&["mkdir", "--mode", "777", "/open"]);
    for name in ["closed/first", "closed/second"] {
        fs::write(at("tree").join(name), name).unwrap();
        for sides in [["tree", "cairn:/open/tree"], ["cairn:/open/tree", "back"]] {
            let mut sync = std::process::Command::new(at("cairn"));
            sync.arg("sync").args(sides).env_clear().env("CAIRN_CONFIG", at("cairn.toml"));
            let output = sync.current_dir(home.path()).uid(61_002).gid(61_002).output().unwrap();
            assert!(output.status.success(), "{output:?}");
        }
    }
    assert_eq!(digests(&at("tree")), digests(&at("back")));
    assert_eq!(fs::metadata(at("back/closed")).unwrap().mode() & 0o777, 0o555);
}

#[test]
fn a_new_hard_link_gets_no_content_that_only_looks_the_same() {
    let cluster = small();
    let tree = cluster.scratch("tree");
    fs::create_dir(&tree).unwrap();
    for (name, content) in [("a", "old"), ("b", "new")] {
        fs::write(tree.join(name), content).unwrap();
        fs::File::open(tree.join(name)).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    }
    sync(&cluster, &[text(&tree), "cairn:/tree"]);
    fs::remove_file(tree.join("a")).unwrap();
    fs::hard_link(tree.join("b"), tree.join("a")).unwrap();
    sync(&cluster, &["-j", "1", text(&tree), "cairn:/tree"]);
    assert_eq!(cluster.ok(&["cat", "/tree/b"]), "new");
}

#[test]
fn sync_joins_two_clusters_and_continues_after_an_interruption() {
    let (one, other) = (small(), small());
    let tree = one.scratch("tree");
    make_tree(&tree, 60, 3_000, 5);
    make_file(&tree.join("large"), 40 << 20, 6);
    one.ok(&["put", "-p", text(&tree), "/tree"]);
    let config = fs::read_to_string(other.dir().join("cairn.toml")).unwrap();
    let target = format!("cairn://{}/copy", config.split('"').nth(1).expect("an address"));
    if crate::support::over_tls() {
        eprintln!("skipped: each cluster has an authority of its own");
        return;
    }
    let args = ["sync", "-j", "1", "cairn:/tree", &target];
    let mut first = one.command(&args).stderr(Stdio::null()).spawn().unwrap();
    let began = std::time::Instant::now();
    while !other.run(&["ls", "/copy/d00"]).status.success() && began.elapsed().as_secs() < 60 {}
    let interrupt = nix::sys::signal::Signal::SIGINT;
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(first.id() as i32), interrupt).unwrap();
    first.wait().unwrap();
    one.ok(&args);
    assert!(sync(&one, &["cairn:/tree", &target]).contains("0 copied with 0 B, 0 removed, 61 unchanged"));
    let back = other.scratch("back");
    other.ok(&["get", "/copy", text(&back)]);
    assert_eq!(digests(&tree), digests(&back), "with no temporary file left");
    other.ok(&["policy", "set", "2x", "/copy/d00"]);
    one.ok(&["policy", "set", "3x", "/tree/d01"]);
    make_file(&tree.join("new"), 100, 7);
    one.ok(&["put", text(&tree.join("new")), "/tree/d00/new"]);
    sync(&one, &["cairn:/tree", &target]);
    for (path, policy) in [("/copy/d00", "2x"), ("/copy/d00/new", "2x"), ("/copy/d01", "3x")] {
        assert!(other.ok(&["policy", "get", path]).contains(policy), "{path}: only chosen policies travel");
    }
    one.ok(&["rm", "-r", "/tree/d01"]);
    one.ok(&["sync", "--delete", "cairn:/tree", "cairn:/mirror"]);
    assert_eq!(one.ok(&["ls", "/mirror"]), one.ok(&["ls", "/tree"]));
}

/// Kills a copy of a large file in its middle, once its partial file `partial` exists, and repeats it. Returns the summary.
fn killed_and_repeated(cluster: &Cluster, args: &[&str], partial: impl Fn() -> bool) -> String {
    let mut copy = cluster.command(&[&["sync"], args].concat()).stderr(Stdio::null()).spawn().unwrap();
    while !partial() && copy.try_wait().unwrap().is_none() {
        std::thread::sleep(std::time::Duration::from_millis(2));
    }
    let _ = copy.kill();
    copy.wait().unwrap();
    sync(cluster, args)
}

#[test]
fn a_killed_copy_of_a_large_file_continues() {
    let cluster = small();
    let (large, back) = (cluster.scratch("large"), cluster.scratch("back"));
    make_file(&large, 300 << 20, 7);
    let size_of_part = || {
        let found = cluster.run(&["find", "/", "-draft", "-size", "+100M"]);
        !found.stdout.is_empty()
    };
    let summary = killed_and_repeated(&cluster, &[text(&large), "cairn:/large"], size_of_part);
    assert!(!summary.contains("with 300.0 MiB"), "it began anew: {summary}");
    assert_eq!(super::names(&cluster, "/"), "large\n", "no partial file stays");
    let part_is_there = || {
        let entries = fs::read_dir(back.parent().unwrap()).unwrap().flatten();
        let mut parts = entries.filter(|entry| entry.file_name().to_string_lossy().contains(".cairn-part-"));
        parts.any(|entry| entry.metadata().is_ok_and(|metadata| metadata.len() > 20 << 20))
    };
    let summary = killed_and_repeated(&cluster, &["cairn:/large", text(&back)], part_is_there);
    assert!(!summary.contains("with 300.0 MiB"), "it began anew: {summary}");
    assert_eq!(crate::support::digest(&large), crate::support::digest(&back));
}

#[test]
fn rsync_s_options_limit_a_run_and_a_dry_run_names_every_change() {
    let cluster = small();
    let tree = cluster.scratch("tree");
    for path in ["a", "d/b", "d/c", "e/f"].map(|path| tree.join(path)) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "content").unwrap();
    }
    let run = |line: &str| {
        let output = cluster.run(&line.replace('~', text(&tree)).split(' ').collect::<Vec<_>>());
        (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap())
    };
    fs::write(tree.with_extension("list"), "d/c\ne\nmissing\n").unwrap();
    assert_eq!(run("sync -aP --files-from ~.list ~ cairn:/some").0, 23);
    assert_eq!(run("find /some").1, "/some\n/some/d\n/some/d/c\n/some/e\n");
    assert_eq!(run("put --resume ~ /some").0, 2, "it would begin anew in /some/tree");
    assert_eq!(
        run("put --resume -v -j1 ~/. /some"),
        (0, "copy /some/a\ncopy /some/d/b\ncopy /some/e/f\n".into())
    );
    assert!(sync(&cluster, &[text(&tree), "cairn:/some"]).contains("0 copied"), "only times differ");

    for line in ["chmod 700 /some/e", "truncate -s 1 /some/a", "cp -r /some/d /some/old"] {
        assert_eq!(run(line).0, 0, "{line}");
    }
    assert_eq!(run("put --resume ~/a /some").0, 1, "another file is replaced only with -f");
    let planned = run("sync -nu --delete ~ cairn:/some");
    assert_eq!(planned.1, "remove old/b\nremove old/c\nremove old/\nattributes e/\n");
    assert_eq!(run("sync -vu -j1 --delete ~ cairn:/some"), planned);
    run("cp -r /some/d /some/old");
    assert_eq!(run("sync -v --delete --max-delete 2 ~ cairn:/some"), (25, "copy a\n".into()));

    fs::hard_link(tree.join("e/f"), tree.join("e/g")).unwrap();
    for line in [
        "put -p ~/e/. /linked",
        "rm --skip-trash /linked/f",
        "put -p -j1 --resume ~/e/. /linked",
        "verify ~/e cairn:/linked",
    ] {
        assert_eq!(run(line).0, 0, "{line}");
    }
    assert_eq!(run("ls /some/old").1, "b\nc\n");
}

#[test]
fn an_unchanged_entry_costs_no_request() {
    let cluster = small();
    let tree = cluster.scratch("tree");
    fs::create_dir(&tree).unwrap();
    for number in 0..1100 {
        let path = tree.join(number.to_string());
        if number % 10 == 0 { symlink("1", path) } else { fs::write(path, "") }.unwrap();
    }
    cluster.ok(&["put", "-p", text(&tree), "/tree"]);
    cluster.ok(&["snapshot", "create", "/tree", "s"]);
    let certificate = Some(cluster.dir().join("ca/users/client")).filter(|dir| dir.exists());
    crate::support::raw_connection::use_certificate(certificate);
    let queries = || -> f64 {
        let all =
            crate::support::http_client::metrics(&crate::support::http_client::servers(&cluster)["nn1"])
                .into_iter();
        all.filter(|(name, _)| name.starts_with("cairn_namenode_query_duration_seconds_count"))
            .map(|it| it.1)
            .sum()
    };
    for sides in [[text(&tree), "cairn:/tree"], ["cairn:/tree/.snapshot/s", text(&tree)]] {
        let before = queries();
        assert!(sync(&cluster, &sides).contains("0 copied with 0 B, 0 removed, 1100 unchanged"));
        let made = queries() - before;
        assert!((2.0..50.0).contains(&made), "{made} queries for {sides:?}");
    }
}
