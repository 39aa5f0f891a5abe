//! Quotas of users and groups, through the commands and the dashboard.

use std::path::Path;

use serde_json::{Value, json};

use crate::access::security::user;
use crate::monitoring::dashboard::{open_relay, visit};
use crate::support::browser::Browser;
use crate::support::isolation::become_cluster_root;
use crate::support::{Cluster, make_file, text};

/// A secure cluster in which anna (7001) owns 300,000 bytes, and bob (7002) and a system account (900) own 1,000 each.
/// All three files belong to the group lab (7100).
fn lab() -> Cluster {
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "1", "--replication", "1", "--secure"]);
    user(&cluster, "boss", &["--uid", "0", "--gid", "0"]);
    user(&cluster, "anna", &["--uid", "7001", "--gid", "7100"]);
    user(&cluster, "bob", &["--uid", "7002", "--gid", "7100"]);

    let boss = Caller::new(&cluster, "boss");
    boss.ok("user set anna --uid 7001 --gid 7100");
    boss.ok("user set --group lab --gid 7100");
    boss.ok("mkdir /lab");
    boss.ok("chmod 777 /lab");
    for (uid, bytes) in [(7001, 300_000), (7002, 1000), (900, 1000)] {
        let file = cluster.scratch("file");
        make_file(&file, bytes, 1);
        boss.ok(&format!("put {} /lab/{uid}", text(&file)));
        boss.ok(&format!("chown {uid}:7100 /lab/{uid}"));
    }
    cluster
}

/// Runs commands with the certificate of one user.
struct Caller<'a> {
    cluster: &'a Cluster,
    certificate: String,
}

impl<'a> Caller<'a> {
    fn new(cluster: &'a Cluster, name: &str) -> Caller<'a> {
        Caller { cluster, certificate: text(&cluster.dir().join(Path::new("ca/users").join(name))).into() }
    }

    fn args<'b>(&'b self, line: &'b str) -> Vec<&'b str> {
        ["--tls", &self.certificate].into_iter().chain(line.split(' ')).collect()
    }

    #[track_caller]
    fn ok(&self, line: &str) -> String {
        self.cluster.ok(&self.args(line))
    }

    #[track_caller]
    fn fails(&self, line: &str) -> String {
        self.cluster.fails(&self.args(line))
    }

    #[track_caller]
    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ok(&format!("{line} --json"))).expect("JSON")
    }
}

#[test]
fn an_administrator_limits_owners_and_users_see_only_their_own_usage() {
    become_cluster_root();
    let cluster = lab();
    let [boss, anna, bob] = ["boss", "anna", "bob"].map(|name| Caller::new(&cluster, name));

    bad_input_changes_nothing(&boss, &anna);
    the_default_names_those_who_are_over(&boss, &anna);
    users_see_only_their_own_usage(&anna, &bob);
    a_refusal_says_what_helps(&anna, &bob);

    let group = boss.json("quota set --group lab --inodes 2 --bytes 1G");
    assert_eq!((&group[0]["id"], &group[0]["over"]), (&7100.into(), &true.into()));
    assert!(bob.fails("mkdir /lab/more").contains("group 7100"));
    let group = boss.json("quota clear --group 7100 --inodes");
    assert_eq!((&group[0]["max_bytes"], &group[0]["max_inodes"]), (&(1 << 30).into(), &Value::Null));
    bob.ok("mkdir /lab/more");
    a_restore_clones_files_and_reports_what_is_refused(&boss, &bob);

    assert_eq!(boss.json("quota ls"), json!([]), "it lists only directories");
    assert_eq!(boss.json("fsck /")["wrong_records"], 0);
}

fn bad_input_changes_nothing(boss: &Caller, anna: &Caller) {
    let before = boss.json("quota ls --owners");
    for (line, cause) in [
        ("quota set --user nobody-here --bytes 1G", "no such user"),
        ("quota set --group nobody-here --bytes 1G", "no such group"),
        ("quota get --user nobody-here", "no such user"),
        ("quota set --user root --bytes 1G", "root"),
        ("quota set --group 0 --inodes 5", "root"),
        ("quota set --user anna --bytes much", "not a size"),
        ("quota set --user anna", "a limit is missing"),
        ("quota set --bytes 1G", "<PATH>"),
        ("quota set --user anna --bytes 1G /lab", "cannot be used with"),
        ("quota clear --user anna --group lab", "cannot be used with"),
    ] {
        let refusal = boss.fails(line);
        assert!(refusal.contains(cause), "{line}: {refusal}");
    }
    for line in ["quota set --user 7001 --bytes 1T", "quota clear --user-default"] {
        let refusal = anna.fails(line);
        assert!(refusal.contains("not permitted"), "{line}: {refusal}");
    }
    assert_eq!(boss.json("quota ls --owners"), before);
}

fn the_default_names_those_who_are_over(boss: &Caller, anna: &Caller) {
    boss.ok("quota set --user 7002 --bytes 1M");
    let set = boss.cluster.run(&boss.args("quota set --user-default --bytes 500"));
    let note = String::from_utf8_lossy(&set.stderr);
    assert!(set.status.success() && note.contains("over the limit now: user anna;"), "{note}");
    assert!(!note.contains("cairn sessions"), "no client is old: {note}");

    let all = boss.json("quota ls --owners");
    let users = all.as_array().unwrap().iter().filter(|row| row["kind"] == "user");
    let over = Vec::from_iter(users.filter(|row| row["over"] == true).map(|row| &row["name"]));
    assert_eq!(over, ["anna"], "bob has a limit of his own, and the default skips system accounts");
    assert_eq!(all[0], anna.json("quota get --user-default")[0]);
    assert_eq!(all[0]["max_bytes"], 500);
}

fn users_see_only_their_own_usage(anna: &Caller, bob: &Caller) {
    let mut own = anna.json("quota get --me")[0].clone();
    own["name"].take();
    let expected = json!({
        "kind": "user", "id": 7001, "name": null, "bytes": 300_000, "inodes": 1, "max_bytes": 500,
        "max_inodes": null, "default": true, "over": true, "counting": false,
    });
    assert_eq!(own, expected);
    assert_eq!(bob.json("quota get --group 7100")[0]["bytes"], 302_000);

    for line in ["quota get --user 7001", "quota get --group 0", "quota ls --owners"] {
        let refusal = bob.fails(line);
        assert!(refusal.contains("not permitted"), "{line}: {refusal}");
    }
}

fn a_refusal_says_what_helps(anna: &Caller, bob: &Caller) {
    for line in ["mkdir /lab/new", "dfs -mkdir /lab/new"] {
        let refusal = anna.fails(line);
        let has_all = ["user 7001", "500 B", "cairn trash empty"].iter().all(|part| refusal.contains(part));
        assert!(has_all, "{line}: {refusal}");
    }
    bob.ok("mkdir /lab/new");

    anna.ok("rm /lab/7001");
    assert_eq!(anna.json("quota get --me")[0]["over"], true, "the item counts until it is purged");
    anna.ok("trash empty");
    anna.cluster.wait_for("the purge", |_| anna.json("quota get --me")[0]["over"] == false);
    anna.ok("mkdir /lab/again");
}

fn a_restore_clones_files_and_reports_what_is_refused(boss: &Caller, bob: &Caller) {
    bob.ok("mkdir /lab/more/directory");
    bob.ok("cp /lab/7002 /lab/more/file");
    boss.ok("snapshot create /lab/more then");
    bob.ok("rm -r /lab/more/directory /lab/more/file");
    boss.ok("quota set --user 7002 --inodes 1");

    let report = bob.fails("snapshot restore /lab/more then");
    assert!(report.contains("/lab/more/directory: quota exceeded: user 7002"), "{report}");
    assert_eq!(bob.ok("ls /lab/more"), "file\n");

    boss.ok("quota clear --user 7002 --inodes");
    bob.ok("snapshot restore /lab/more then");
    assert_eq!(bob.ok("ls /lab/more"), "directory\nfile\n");
}

#[test]
fn the_dashboard_shows_all_owners_only_to_those_who_may_see_all_files() {
    become_cluster_root();
    let Some(mut page) = Browser::start() else { return };
    let cluster = lab();
    user(&cluster, "monitor", &["--uid", "7001", "--gid", "7100", "--right=observe"]);
    let [boss, bob, monitor] = ["boss", "bob", "monitor"].map(|name| Caller::new(&cluster, name));
    boss.ok("user set <img>&amp; --uid 7002 --gid 7100");
    boss.ok("quota set --user 7002 --bytes 500");

    let mut relays = Vec::new();
    let mut open = |page: &mut Browser, caller: &Caller| {
        relays.push(open_relay(page, &cluster, &["--tls", &caller.certificate]));
        visit(page, "Upkeep");
    };

    open(&mut page, &boss);
    let names =
        page.wait_for("#owners-rows .name", |names| names.first().is_some_and(|it| it == "<img>&amp;"));
    assert_eq!(names[1..3], ["lab", "anna"], "those who are over, then the largest");
    assert_eq!(page.texts("#owners-rows .trouble"), ["over the limit"]);
    assert_eq!(page.texts("main img"), [""; 0], "a name has become markup");
    assert_eq!(page.errors, [""; 0]);
    page.screenshot("owners");

    open(&mut page, &bob);
    page.wait_for("#owners-rows .name", |names| names == ["<img>&amp;", "lab"]);

    open(&mut page, &monitor);
    page.wait_for("#owners .foot .quiet", |notes| notes.concat().contains("hidden"));
    assert_eq!(page.texts("#owners-rows tr"), [""; 0]);
}
