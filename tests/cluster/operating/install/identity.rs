//! The rights of machines that join, and one user at all doors.

use super::hosts::Hosts;
use super::{has, network, tokens, with_tokens};

const S3: &str = r#". /home/anna/key; curl -fsS --noproxy '*' --aws-sigv4 aws:amz:us-east-1:s3 \
    -u "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" -H x-amz-content-sha256:UNSIGNED-PAYLOAD http://127.0.0.1:9000/home/file"#;
const HADOOP: &str =
    "curl -fsSL --noproxy '*' 'http://127.0.0.1:9870/webhdfs/v1/home/file?op=OPEN&user.name=dora'";
const ENDLESS_UPLOAD: &str = "while seq 4000; do sleep 0.2; done | curl -fsS --noproxy '*' -T - \
    'http://127.0.0.1:9870/webhdfs/v1/home/log?op=CREATE&user.name=dora&data=true'";

#[test]
fn a_token_gives_only_its_right_and_one_revocation_closes_every_door() {
    if !network::can_run() || !crate::support::prerequisites::is_installed("curl") {
        return;
    }
    let hosts = Hosts::new(&["h1", "h2"]);
    let tokens = tokens(&hosts.follow("root@h1", "cairn init --disks /disk1 --replication 1"));
    hosts.wait_for("root@h1", "the datanode", |status| has(status, 1, 1));
    let join = |who, flags| {
        hosts.ok(
            who,
            &format!("cairn join {}", hosts.ok("root@h1", &format!("cairn ca token client {flags}"))),
        )
    };
    hosts.ok("root@h2", &with_tokens("cairn join CLIENT_TOKEN", &tokens));
    hosts.ok("root@h2", "cairn mkdir /home && cairn chmod 700 /home && cairn fsck /");
    for line in [
        "ca token namenode",
        "config set safe_mode on",
        "user set x --uid 5 --gid 5",
        "quota set --bytes 1G /home",
    ] {
        hosts.fails("root@h2", &format!("cairn {line}"), "user h2.host has the right `proxy`");
    }
    hosts.fails("root@h2", "cairn s3", "--right gateway");

    join("root@h2", "--right admin");
    hosts.ok("root@h2", "cp -aL /var/lib/cairn/user /tmp/before && chmod a-w /tmp/before && cairn ca ls");
    hosts.ok("root@h2", "cairn s3 --listen 127.0.0.1:9000 > /tmp/s3 2>&1 & cairn hdfs > /tmp/hdfs 2>&1 &");
    hosts.until("the directory of keys", || hosts.run("root@h1", "cairn stat /.s3/keys").status.success());
    hosts.fails("root@h1", "cairn ca narrow h2 --right proxy", "needs the right `gateway`");
    hosts.ok("root@h1", "cairn ca narrow h2 --right gateway");
    hosts.fails("cairn@h2", "cairn ca ls --tls /tmp/before", "has the right `gateway`");

    // No machine has an account of this name.
    join("anna@h2", "--user dora --uid 1500 --gid 1500");
    hosts.ok("root@h1", "cairn chown dora /home");
    assert_eq!(hosts.ok("anna@h2", "cairn stat -c %U /home"), "dora\n");
    hosts.ok(
        "anna@h2",
        "mkdir /home/anna/mnt && cairn mount --daemon --timeout 3600 --subdir /home /home/anna/mnt",
    );
    hosts.ok("anna@h2", "echo hello > /home/anna/mnt/file");
    keys_are_their_users_own(&hosts);
    groups_follow_the_table(&hosts);
    let doors = ["cat /home/anna/mnt/file", S3, HADOOP];
    let is_open = |door| hosts.run("anna@h2", door).stdout == b"hello\n";
    hosts.until("three open doors", || doors.into_iter().all(is_open));
    let shown = hosts.ok("root@h1", "cairn user show dora");
    assert!(shown.contains("right files") && shown.matches("S3 access key").count() == 1, "{shown}");

    hosts.ok("anna@h2", &format!("({ENDLESS_UPLOAD}; echo $? > /tmp/ended) > /dev/null 2>&1 &"));
    hosts.until("the upload", || {
        hosts.ok("root@h1", "cairn find /home -name log; cairn find /home -draft").contains("log")
    });
    assert_eq!(hosts.read("h2", "/tmp/ended"), "");

    hosts.ok(
        "root@h1",
        "cairn config set safe_mode on && cairn user revoke dora && cairn config set safe_mode off",
    );
    hosts.until("the upload's failure", || !["", "0\n"].contains(&&*hosts.read("h2", "/tmp/ended")));
    hosts.until("three closed doors", || !doors.into_iter().any(is_open));
    for (door, cause) in doors.into_iter().zip(["Permission denied", "403", "403"]) {
        hosts.fails("anna@h2", door, cause);
    }
    hosts.fails(
        "root@h1",
        "cairn user set dora --groups 7; cairn s3 key create --user dora",
        "the user was revoked",
    );
    hosts.ok("root@h1", "cairn user set dora --readmit");
    hosts.until("Hadoop's door", || is_open(HADOOP));
    assert_eq!(doors.map(is_open), [false, false, true]);
    join("anna@h2", "--user dora");
    assert_eq!(hosts.ok("anna@h2", "cairn cat /home/file"), "hello\n");

    hosts.fails("root@h1", "cairn user revoke principal", "--force");
    hosts.ok("root@h1", "cairn user revoke principal --force && cairn user set principal --readmit");
    let key = hosts.ok("root@h2", r#"eval "$(cairn s3 key create)"; echo $AWS_ACCESS_KEY_ID"#);
    let said = hosts.ok("root@h1", "cairn ca revoke h2 2>&1");
    assert!(
        said.contains(&format!("key {} of", key.trim())) && said.matches("stays valid").count() == 1,
        "{said}"
    );
}

fn keys_are_their_users_own(hosts: &Hosts) {
    let create = "cairn s3 key create --endpoint http://127.0.0.1:9000";
    let removal = |who| format!("{}cairn s3 key rm $AWS_ACCESS_KEY_ID", hosts.ok(who, create));
    hosts.fails("anna@h2", &format!("{create} --user root"), "for other users");
    hosts.fails("anna@h2", &removal("root@h1"), "ermission denied");
    hosts.ok("anna@h2", &removal("anna@h2"));
    hosts.ok("anna@h2", &format!("{create} > /home/anna/key"));
}

fn groups_follow_the_table(hosts: &Hosts) {
    hosts.ok("root@h1", "cairn mkdir /home/team && cairn put /etc/passwd /home/team/file");
    hosts.ok("root@h1", "cairn chown 0:1500 /home/team && cairn chmod 750 /home/team");
    let doors = ["cairn cat /home/team/file", "cat /home/anna/mnt/team/file"];
    for (gid, is_member) in [(1500, true), (100, false), (1500, true)] {
        hosts.ok("root@h1", &format!("cairn user set dora --gid {gid}"));
        hosts.until(&format!("the rights of group {gid}"), || {
            doors.iter().all(|door| hosts.run("anna@h2", door).status.success() == is_member)
        });
    }
}
