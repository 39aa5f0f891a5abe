//! `cairn init` and `cairn join` on hosts in namespaces, and a cluster's life after them.

mod hosts;
mod identity;
#[allow(dead_code, reason = "these tests cut no links")]
#[path = "../../chaos/network.rs"]
mod network;

use std::collections::BTreeMap;
use std::process::Stdio;

use serde_json::Value;

// `network` looks for it here.
use crate::support::prerequisites;
use crate::support::{Killed, voters};
use hosts::Hosts;

const README: &str = include_str!("../../../README.md");
const OPERATING: &str = include_str!("../../../docs/operating.md");
const SERVERS: [&str; 5] = ["h1", "h2", "h3", "h4", "h5"];

/// Writes and syncs numbered files until it is told to stop, and ends at the first error.
const WRITER: &str = "set -e; mkdir /mnt/written; number=0
    until [ -e /tmp/stop ]; do
        number=$((number + 1))
        seq $number 20000 | dd of=/mnt/written/$number bs=1M conv=fsync status=none
        echo $number > /tmp/count.new; mv /tmp/count.new /tmp/count; sleep 0.2
    done";

/// Returns the commands in the first block below a heading, each with `cairn@HOST` for the host that its comment names.
fn documented(page: &str, heading: &str) -> Vec<(String, String)> {
    let (_, below) = page.split_once(&format!("# {heading}\n")).expect("the heading");
    let block = below.split("```").nth(1).expect("a block of commands");
    let command = |line: &str| {
        let (command, comment) = line.split_once(" # on ").unwrap_or_else(|| panic!("no host: {line}"));
        (format!("cairn@{}", comment.split([':', ' ']).next().unwrap()), command.trim().to_owned())
    };
    block.lines().skip(1).filter(|line| !line.starts_with('#')).map(command).collect()
}

/// Returns the tokens that `cairn init` has printed, by their names in the documents.
fn tokens(printed: &str) -> BTreeMap<&'static str, String> {
    let found = printed.lines().filter_map(|line| line.strip_prefix("  cairn join ")?.split(' ').next());
    ["NAMENODE_TOKEN", "DATANODE_TOKEN", "CLIENT_TOKEN"].into_iter().zip(found.map(String::from)).collect()
}

fn with_tokens(line: &str, tokens: &BTreeMap<&str, String>) -> String {
    tokens.iter().fold(line.to_owned(), |line, (name, token)| line.replace(name, token))
}

fn has(status: &Value, namenodes: usize, datanodes: usize) -> bool {
    let all = status["datanodes"].as_array().into_iter().flatten();
    voters(status) == namenodes && all.filter(|node| node["liveness"] == "live").count() == datanodes
}

fn is_whole(status: &Value) -> bool {
    let repair = &status["repair"];
    has(status, 3, 5)
        && repair["counting"] == false
        && repair["under_replicated"] == 0
        && repair["missing"] == 0
}

#[test(smoke)]
fn a_cluster_is_installed_and_kept_up_as_documented_and_a_writer_sees_no_error() {
    if !network::can_run() {
        return;
    }
    let mut hosts = Hosts::new(&["h1", "h2", "h3", "h4", "h5", "h6", "client"]);
    for host in SERVERS.iter().chain(&["h6"]) {
        hosts.ok(&format!("root@{host}"), "chown cairn /disk1 /disk2");
    }
    install(&hosts);
    let first_certificates = certificates(&hosts, "cert.pem");
    hosts.ok("root@client", "cp -a /var/lib/cairn/user /tmp/first && chmod a-w /tmp/first");
    let mut writer = Killed(hosts.command("cairn@client", WRITER).stdout(Stdio::null()).spawn().unwrap());
    let mut goes_on = |hosts: &Hosts, step: &str| {
        let count = || hosts.read("client", "/tmp/count");
        let before = count();
        assert_eq!(writer.0.try_wait().unwrap(), None, "the writer has failed by: {step}");
        hosts.until(&format!("a write after: {step}"), || count() != before);
    };
    goes_on(&hosts, "the installation");
    revoke_a_user(&hosts);
    goes_on(&hosts, "a revocation");
    replace_a_disk(&hosts);
    goes_on(&hosts, "a new disk");
    hosts.until("renewed certificates", || {
        certificates(&hosts, "cert.pem").iter().zip(&first_certificates).all(|(now, first)| now != first)
    });
    goes_on(&hosts, "the renewals");
    rotate_the_authority(&hosts);
    goes_on(&hosts, "a new authority");
    replace_a_namenode(&mut hosts);
    goes_on(&hosts, "a new namenode");
    hosts.until("the end of the first certificates", || {
        let output = hosts.run("cairn@client", "cairn doctor --local --tls /tmp/first");
        String::from_utf8_lossy(&output.stdout).contains("expired")
    });
    goes_on(&hosts, "the end of the first certificates");

    hosts.ok("cairn@client", "touch /tmp/stop");
    assert!(writer.0.wait().unwrap().success());
    let count = hosts.read("client", "/tmp/count");
    let compare = "do seq $number 20000 | cmp - /tmp/written/$number || exit; done";
    hosts.ok(
        "cairn@h6",
        &format!("cairn get /written /tmp && for number in $(seq {}); {compare}", count.trim()),
    );
    hosts.ok("cairn@client", "cairn umount /mnt");
}

fn install(hosts: &Hosts) {
    let commands = documented(OPERATING, "Setting up a cluster");
    assert!(commands.len() <= 7 && commands == documented(README, "On five machines"), "{commands:?}");
    let (who, init) = &commands[0];
    let tokens = tokens(&hosts.follow(who, &format!("{init} --certificate-life 1m")));
    hosts.wait_for(who, "the first host", |status| has(status, 1, 1));
    for (who, line) in &commands[1..] {
        // These hosts have no systemd; those of tests/hosts/ run the line as it stands.
        hosts.follow(who, &with_tokens(line, &tokens).replace("--permanent", "--daemon"));
    }
    hosts.wait_for("cairn@h5", "all nodes", is_whole);
    let (who, join) = &commands[1];
    let again = hosts.ok(who, &with_tokens(join, &tokens));
    assert!(again.contains("the namenode serves at 10.77.0.2:7400"), "{again}");
    hosts.ok("cairn@h4", "cairn doctor --quiet; [ $? -le 1 ]");
}

/// Returns a file of each directory with a certificate.
fn certificates(hosts: &Hosts, file: &str) -> Vec<String> {
    let dirs = SERVERS.iter().flat_map(|host| [(*host, "node"), (*host, "user")]).chain([("client", "user")]);
    dirs.map(|(host, dir)| hosts.read(host, &format!("/var/lib/cairn/{dir}/{file}"))).collect()
}

fn revocation_removes_access_keys(hosts: &Hosts) {
    for command in [
        "mkdir -p /.s3/keys",
        "user set anna --uid 1500 --gid 1500",
        "ca token client --user anna --uid 1500 --gid 1500",
        "s3 key create --user anna --endpoint http://127.0.0.1:9000",
        "ca revoke anna",
    ] {
        hosts.ok("root@h1", &format!("cairn {command}"));
    }
    assert_eq!(hosts.ok("root@h1", "cairn s3 key ls --json").trim(), "[]");
}

fn revoke_a_user(hosts: &Hosts) {
    let token = hosts.ok("cairn@h3", "cairn ca token client --user anna --uid 1500 --gid 1500");
    hosts.ok("anna@client", &format!("echo {} | cairn join -", token.trim()));
    hosts.ok("anna@client", "cairn ls /written");
    hosts.fails("anna@client", "cairn mkdir /annas", "ermission denied");
    hosts.ok("cairn@h3", "cairn ca revoke anna");
    hosts.until("anna's refusal", || {
        let output = hosts.run("anna@client", "cairn ls --timeout 5 /written");
        !output.status.success() && String::from_utf8_lossy(&output.stderr).contains("revoked")
    });
    hosts.fails("anna@client", "cairn ca renew --timeout 600", "revoked");

    let token =
        hosts.ok("cairn@h3", "cairn ca token client --user guest --uid 1500 --gid 1500 --subdir /written");
    hosts.ok("anna@client", "find /home/anna -mindepth 1 -delete");
    let joined = hosts.ok("anna@client", &format!("echo {} | cairn join -", token.trim()));
    assert!(joined.contains("`cairn mount --daemon --subdir /written DIR`"), "{joined}");
    hosts.fails("anna@client", "cairn ls /", "confined to /written");
}

fn replace_a_disk(hosts: &Hosts) {
    let old = hosts.read("h4", "/disk2/VERSION");
    for (who, line) in documented(OPERATING, "Replacing a disk") {
        hosts.follow(&who, &line);
        if line.starts_with("systemctl stop") {
            hosts.ok("root@h4", "rm -r /disk2 && install -d -o cairn /disk2");
        }
    }
    hosts.until("the new disk's use", || ![&old, ""].contains(&hosts.read("h4", "/disk2/VERSION").as_str()));
    hosts.wait_for("cairn@h4", "the repair", is_whole);
}

fn rotate_the_authority(hosts: &Hosts) {
    let old = hosts.read("h1", "/var/lib/cairn/node/ca.pem");
    hosts.ok("cairn@h2", "cairn ca rotate");
    let is_new = |text: &String| text.matches("BEGIN").count() == 1 && *text != old;
    hosts.until("the new authority alone", || certificates(hosts, "ca.pem").iter().all(is_new));
}

/// Replaces the first one, which the first tokens and every configuration name.
fn replace_a_namenode(hosts: &mut Hosts) {
    hosts.lose("h1");
    hosts.wait_for("cairn@h2", "a leader without the first host", |status| voters(status) == 2);
    let mut tokens = BTreeMap::new();
    for (who, line) in documented(OPERATING, "Replacing a namenode") {
        let printed = hosts.follow(&who, &with_tokens(&line, &tokens));
        if line.starts_with("cairn ca token") {
            tokens.insert("NAMENODE_TOKEN", printed.trim().to_owned());
        }
    }
    hosts.wait_for("cairn@h6", "three namenodes again", |status| has(status, 3, 5));
}

#[test]
fn root_sets_up_units_and_a_refused_command_changes_nothing() {
    if !network::can_run() {
        return;
    }
    let hosts = Hosts::new(&["h1", "h2"]);
    let files = |who| hosts.ok(who, "find /etc /var /disk* -printf '%p %U %m %T@\\n' | sort");
    for who in ["root@h1", "root@h2"] {
        hosts.ok(who, "mkdir -p /run/systemd/system /disk3/photos /home/disk");
    }
    let before = files("root@h1");
    assert!(hosts.ok("root@h1", "cairn init --disks /disk1 --dry-run").contains("10.77.0.1:7400"));
    hosts.fails("root@h1", "cairn init --disks /disk1,/disk3", "foreign data");
    hosts.fails("root@h1", "cairn init --disks /home/disk", "hides /home");
    assert_eq!(files("root@h1"), before);
    let first = tokens(&hosts.ok("root@h1", "umask 077; cairn init --disks /disk1"));
    assert_eq!(first.len(), 3);
    assert_eq!(tokens(&hosts.ok("root@h1", "cairn init --disks /disk1")), first);

    // All of these share the one use of a token with the join that follows.
    let token = hosts.ok("root@h1", "cairn ca token datanode --uses 1");
    let join = format!("cairn join {} --disks", token.trim());
    hosts.ok(
        "root@h2",
        "cairn init --address 127.0.0.1 --dir /opt/other --config /opt/other.toml --port 9000 > /tmp/other",
    );
    hosts.ok("root@h2", "cairn namenode --dir /opt/squatter --listen 127.0.0.1:7600 > /tmp/log 2>&1 &");
    hosts.until("a taken port", || hosts.read("h2", "/tmp/log").contains("namenode ready"));
    hosts.ok("root@h2", r#"mkdir /disk4; echo '{"format":1,"cluster_id":"x","datanode":"d","directory":"d"}' > /disk4/VERSION"#);
    hosts.ok("root@h2", "chown -R cairn /disk4");
    let before = files("root@h2");
    hosts.ok("root@h2", &format!("cairn join --dry-run --disks /disk1 {token}"));
    for (rest, cause) in [
        ("/disk1,/disk3", "foreign data"),
        ("/disk4", "another cluster"),
        ("/disk1,/disk1/", "same directory"),
        ("/disk1 --port 7500", "cannot listen on 0.0.0.0:7600"),
        ("/disk1 --name h1", "revoke"),
        ("/disk1 --config /opt/other.toml", "not for the certificates"),
        ("/disk1 --dir /opt/other --config /opt/new.toml", "another"),
    ] {
        hosts.fails("root@h2", &format!("{join} {rest}"), cause);
    }
    hosts.fails("root@h2", "cairn join nonsense --disks /disk1", "token");
    assert_eq!(files("root@h2"), before);

    // It ends after the token is used and the files are written; then it is as if it had ended before the configuration.
    hosts.fails("root@h2", &format!("touch /tmp/broken; {join} /disk1"), "the unit has failed");
    hosts.ok("root@h2", &format!("rm /tmp/broken /etc/cairn/*.toml; {join} /disk1"));
    assert!(hosts.ok("root@h2", &format!("{join} /disk1")).contains("kept /etc/cairn/cairn.toml"));
    assert_eq!(hosts.read("h2", "/tmp/systemctl.log"), "", "nothing was stopped");
    hosts.fails("root@h2", "cairn init", "is of a cluster that exists");
    more_disks_are_added(&hosts);
    // The datanode renames temporary files meanwhile, and a negated test would match those that have vanished.
    let owners =
        "find /var/lib/cairn /disk1 /disk2 -ignore_readdir_race -uid +0 -printf '%u\\n' -o -user root -print";
    assert_eq!(hosts.ok("root@h2", &format!("{owners} | sort -u")), "cairn\n");
}

#[test]
fn the_root_directory_belongs_to_the_user_of_init() {
    if !network::can_run() {
        return;
    }
    let hosts = Hosts::new(&["h1", "h2"]);
    let owner = |who| hosts.ok(who, "cairn stat -c %u:%g /");
    let doctor = |who| hosts.ok(who, "cairn doctor; true");
    hosts.ok("root@h1", "mkdir -p /run/systemd/system; touch /tmp/broken");
    hosts.fails("root@h1", "cairn init", "the unit has failed");
    hosts.ok("root@h1", "rm /tmp/broken; cairn init");
    assert_eq!(owner("root@h1"), "0:0\n");
    hosts.fails("root@h1", "cairn init --replication 1", "cairn config set default_replication 1");
    hosts.ok("root@h1", "cairn init --replication 3");

    // As release 0.2.0 has left it.
    hosts.ok("root@h1", "cairn chown cairn:cairn / && cd /etc/cairn && mv cairn.machine.toml cairn.toml");
    hosts.ok("root@h1", "sed -i /owned_by_root/d /etc/cairn/cairn.toml");
    assert!(hosts.ok("root@h1", "cairn init").contains("kept /etc/cairn/cairn.toml"));
    let remedy = "cairn chown 0:0 /";
    for said in ["root@h1", "cairn@h1"].map(doctor) {
        assert!(said.contains("ROOT_OWNER_UNSAFE") && said.contains(remedy), "{said}");
    }
    hosts.ok("root@h1", remedy);
    assert!(doctor("root@h1").contains("/ belongs to uid 0"));

    hosts.follow("anna@h2", "cairn init");
    hosts.wait_for("anna@h2", "the namenode", |status| has(status, 1, 0));
    assert_eq!(owner("anna@h2"), "1500:1500\n");
    assert!(doctor("anna@h2").contains("/ belongs to uid 1500"));
}

#[test]
fn a_backup_gives_a_new_machine_its_certificates() {
    if !network::can_run() {
        return;
    }
    let mut hosts = Hosts::new(&["h1", "h2", "h3"]);
    let tokens = tokens(&hosts.follow("root@h1", "cairn init --replication 1"));
    hosts.follow("root@h2", &with_tokens("cairn join DATANODE_TOKEN --disks /disk1", &tokens));
    hosts.wait_for("root@h1", "the datanode", |status| has(status, 1, 1));
    hosts.ok("root@h1", "cairn put /etc/passwd /kept && cairn metadata backup /tmp/backup");
    hosts.copy("h1", "h3", "/tmp/backup");
    hosts.lose("h1");

    hosts.ok(
        "root@h3",
        "cairn metadata restore /tmp/backup --dir /var/lib/cairn/namenode --advertise 10.77.0.3:7400",
    );
    hosts.ok("root@h3", "chown -R cairn:cairn /var/lib/cairn");
    hosts.fails("root@h3", "cairn init --name h1", "another --name");
    hosts.fails("root@h3", "cairn init --port 9000", "of a namenode at 10.77.0.3:7400");
    hosts.follow("root@h3", "cairn init");
    hosts.ok("root@h3", "cairn ca revoke h1");
    let token = hosts.ok("root@h3", "cairn ca token datanode");
    hosts.ok("root@h2", "systemctl stop cairn-datanode");
    hosts.follow("root@h2", &format!("cairn join {token}"));
    hosts.wait_for("root@h3", "the datanode", |status| has(status, 1, 1));
    hosts.ok("root@h3", "cairn cat /kept | cmp - /etc/passwd");
}

#[test]
fn a_machine_gains_a_role_follows_the_only_namenode_and_leaves() {
    if !network::can_run() {
        return;
    }
    let hosts = Hosts::new(&["h1", "h2"]);
    for who in ["root@h1", "root@h2"] {
        hosts.ok(who, "mkdir -p /run/systemd/system; echo 10.77.0.1 moved > /etc/hosts");
        hosts.ok(who, "echo 127.0.0.1 localhost >> /etc/hosts");
    }
    let tokens = tokens(&hosts.ok("root@h1", "cairn init --disks /disk1 --replication 1"));
    hosts.ok("root@h1", "cairn put /etc/passwd /kept");
    hosts.ok("root@h1", "echo 'namenode.dead_after_ms = 4000' > /etc/cairn/cairn.toml");
    hosts.ok("root@h2", &with_tokens("cairn join DATANODE_TOKEN --disks /disk1", &tokens));
    for line in ["decommission h1", "forget h1", "decommission --force h2", "maintenance h2"] {
        hosts.fails("root@h2", &format!("cairn node {line}"), "does not allow");
    }
    hosts.ok("root@h2", &with_tokens("cairn join CLIENT_TOKEN && cairn mount --daemon /mnt", &tokens));

    hosts.fails("anna@h2", "cairn umount /mnt", "only root and the user who mounted it");

    for address in ["127.0.0.1", "localhost"] {
        hosts.fails("root@h1", &format!("cairn join --address {address}"), "other machines cannot reach");
    }
    hosts.ok("root@h1", "cairn join --address moved --port 9000");
    hosts.ok("root@h2", "cairn join --namenodes moved:9000 && cmp /mnt/kept /etc/passwd");

    hosts.fails("root@h1", "cairn leave", "the only namenode");
    hosts.fails("root@h2", "cairn leave", "/mnt is mounted");
    hosts.fails("root@h2", "cairn umount /mnt && cairn leave --force", "the cluster answers");
    let keys = hosts.ok("root@h2", "tar -chC /var/lib/cairn user | base64 -w0");
    hosts.ok("root@h1", &format!("echo {keys} | base64 -d | tar -xoC /tmp"));
    hosts.ok("root@h1", "cairn mount --daemon --tls /tmp/user /mnt && touch /mnt/used");
    hosts.fails("root@h2", "cairn leave", "uses this machine's certificate");
    hosts.ok("root@h1", "cairn umount /mnt");
    revocation_removes_access_keys(&hosts);
    hosts.ok("root@h1", "cairn config set default_replication 2");
    hosts.fails("root@h2", "cairn leave", "nothing was changed");
    hosts.ok("root@h1", "cairn config set default_replication 1");
    assert!(hosts.ok("root@h2", "cairn leave").contains("node h2 and user h2.host revoked"));
    assert_eq!(hosts.ok("root@h2", "ls /var/lib/cairn"), "");
    hosts.wait_for("root@h1", "one datanode", |status| {
        status["datanodes"].as_array().is_some_and(|all| all.len() == 1)
    });

    hosts.ok("root@h1", "systemctl stop cairn-namenode; mv /var/lib/cairn/namenode /tmp");
    hosts.fails("root@h1", "cairn init", "mount its disk");
    hosts.fails("cairn@h1", "timeout 120 cairn namenode --config /etc/cairn/cairn.toml", "no new cluster");
}

#[test]
fn a_cluster_moves_to_another_subnet_as_documented() {
    if !network::can_run() {
        return;
    }
    let hosts = Hosts::new(&["h1", "h2"]);
    for who in ["root@h1", "root@h2"] {
        hosts.ok(who, "mkdir -p /run/systemd/system");
    }
    let tokens = tokens(&hosts.ok("root@h1", "cairn init --disks /disk1 --replication 2"));
    hosts.ok("root@h2", &with_tokens("cairn join NAMENODE_TOKEN --disks /disk1", &tokens));
    hosts.ok("root@h1", "cairn put /etc/passwd /kept");

    for number in [1, 2] {
        let line = format!("ip -4 addr flush dev eth0 && ip addr add 10.2.0.{number}/24 dev eth0");
        hosts.ok(&format!("root@h{number}"), &line);
    }
    hosts.fails("root@h2", "cairn join --address 10.2.0.2 --timeout 1", "docs/moving.md");
    for (who, line) in documented(include_str!("../../../docs/moving.md"), "At the new addresses") {
        hosts.ok(&who.replace("cairn@", "root@"), &line);
    }

    hosts.wait_for("root@h1", "all nodes", |status| has(status, 2, 2));
    hosts.until("the acceptance", || hosts.run("root@h1", "cairn metadata accept").status.success());
    hosts.ok(
        "root@h2",
        "cairn cat /kept | cmp - /etc/passwd && ls /var/lib/cairn/namenode/before-*/store.redb",
    );
}

fn more_disks_are_added(hosts: &Hosts) {
    hosts.ok("root@h2", "cairn join --disks /disk2");
    assert_eq!(hosts.read("h2", "/tmp/systemctl.log"), "stop cairn-datanode.service\n");
    hosts.until("the second disk's use", || !hosts.read("h2", "/disk2/VERSION").is_empty());

    hosts.ok("root@h2", "echo 'datanode.scrub_period_hours = 100' > /etc/cairn/cairn.toml");
    let edited = hosts.read("h2", "/etc/cairn/cairn.toml");
    hosts.ok("root@h2", "cairn join --disks /disk3/cairn");
    hosts.until("the third disk's use", || !hosts.read("h2", "/disk3/cairn/VERSION").is_empty());
    assert_eq!(hosts.read("h2", "/etc/cairn/cairn.toml"), edited);
}
