//! Rules of HDFS's namespace that POSIX does not have.

use serde_json::{Value, json};

use super::{Reply, Web, cluster};
use crate::gateways::hdfs::client::{Gateway, cluster_with_gateway};

/// Returns a superuser's way to a gateway, if the tests run as root.
fn superuser(address: &str) -> Option<Web> {
    if !nix::unistd::geteuid().is_root() {
        eprintln!("skipped: only root is a superuser for the gateway");
        return None;
    }
    Some(Web { address: address.into(), user: "root" })
}

impl Web {
    pub(super) fn as_user(&self, user: &'static str) -> Web {
        Web { address: self.address.clone(), user }
    }

    #[track_caller]
    pub(super) fn ok(&self, method: &str, path: &str, query: &str) -> Value {
        let reply = self.ask(method, path, query);
        assert_eq!(reply.status, 200, "{path} {query}: {}", String::from_utf8_lossy(&reply.body));
        if reply.body.is_empty() { Value::Null } else { reply.json() }
    }

    #[track_caller]
    pub(super) fn status(&self, path: &str) -> Value {
        self.ok("GET", path, "GETFILESTATUS")["FileStatus"].clone()
    }

    #[track_caller]
    pub(super) fn put(&self, path: &str, query: &str) {
        let Reply { status, body, .. } = self.write("PUT", path, &format!("CREATE&{query}"), path.as_bytes());
        assert_eq!(status, 201, "{path}: {}", String::from_utf8_lossy(&body));
    }

    /// Returns the lines of a report: the first letter of the change, and the paths.
    #[track_caller]
    fn report(&self, path: &str, from: &str, to: &str) -> Vec<String> {
        let report =
            self.ok("GET", path, &format!("GETSNAPSHOTDIFF&oldsnapshotname={from}&snapshotname={to}"));
        let line = |entry: &Value| {
            let [kind, path, target] =
                ["type", "sourcePath", "targetPath"].map(|key| entry[key].as_str().unwrap_or(""));
            format!("{} {path} {target}", &kind[..1]).trim().to_owned()
        };
        report["SnapshotDiffReport"]["diffList"].as_array().unwrap().iter().map(line).collect()
    }
}

#[test]
fn reports_of_snapshots_have_all_changes_and_no_others() {
    let cluster = cluster();
    let web = Web::start(&cluster, "anna");
    for name in ["acl", "attribute", "bytes", "old1", "same", "hidden", "x/f", "sub/f"] {
        web.put(&format!("/w/d/{name}"), "");
    }
    cluster.ok(&["ln", "/w/d/old1", "/w/d/old2"]);
    web.ok("PUT", "/w/d/acl", "MODIFYACLENTRIES&aclspec=user:1:r--,user:2:r--");
    web.ok("PUT", "/w/d/bytes", "SETTIMES&modificationtime=1000");
    web.ok("PUT", "/w/d", "SETTIMES&modificationtime=1000");
    assert_eq!(web.status("/w/d")["snapshotEnabled"], Value::Null);
    web.ok("PUT", "/w/d", "CREATESNAPSHOT&snapshotname=a");
    assert_eq!(web.status("/w/d")["snapshotEnabled"], true);
    let listed = web.ok("GET", "/w/d/.snapshot", "LISTSTATUS")["FileStatuses"]["FileStatus"][0].clone();
    assert!(listed["modificationTime"].as_u64() > Some(1000), "a snapshot has its own time");
    assert_eq!(listed["modificationTime"], web.status("/w/d/.snapshot/a")["modificationTime"]);

    web.ok("PUT", "/w/d/acl", "REMOVEACLENTRIES&aclspec=user:1:");
    web.ok("PUT", "/w/d/attribute", "SETXATTR&xattr.name=user.k&flag=CREATE");
    web.ok("PUT", "/w/d/sub", "SETXATTR&xattr.name=user.k&flag=CREATE");
    web.ok("PUT", "/w/d/sub/f", "SETPERMISSION&permission=600");
    // Other bytes under another name, with the same size and time.
    web.ok("POST", "/w/d/bytes", "TRUNCATE&newlength=0");
    web.write("POST", "/w/d/bytes", "APPEND", b"0123456789");
    web.ok("PUT", "/w/d/bytes", "SETTIMES&modificationtime=1000");
    for (from, to) in [("bytes", "bytes2"), ("same", "same2"), ("hidden", "a:b"), ("x", "y")] {
        cluster.ok(&["mv", &format!("/w/d/{from}"), &format!("/w/d/{to}")]);
    }
    for name in ["old1", "old2", "y/f"] {
        web.ok("DELETE", &format!("/w/d/{name}"), "DELETE");
    }
    web.ok("PUT", "/w/d", "CREATESNAPSHOT&snapshotname=b");
    let forth = "M,M acl,M attribute,M bytes,R bytes bytes2,D hidden,D old1,D old2,R same same2,M sub,M sub/f,M x,R x y,D x/f";
    let back = "M,M acl,M attribute,M bytes,R bytes2 bytes,C hidden,C old1,C old2,R same2 same,M sub,M sub/f,M x,R y x,C x/f";
    for later in ["b", ""] {
        assert_eq!(web.report("/w/d", "a", later).join(","), forth);
        assert_eq!(web.report("/w/d", later, "a").join(","), back);
        assert_eq!(web.report("/w/d/sub", "a", later), ["M", "M f"]);
    }
    assert!(web.report("/w/d", "b", "").is_empty());
    let query = "GETSNAPSHOTDIFFLISTING&oldsnapshotname=b&snapshotname=a&snapshotdiffstartpath=x&snapshotdiffindex=-1";
    let [top, x, f] =
        ["", "/x", "/x/f"].map(|path| web.status(&format!("/w/d/.snapshot/a{path}"))["fileId"].as_u64());
    let [top, x, f] = [top, x, f].map(|number| cairn_proto::snapshot::parts(number.unwrap()).unwrap().1);
    let page = json!({
        "modifyList": [{ "dirId": x, "fileId": x, "isReference": true, "sourcePath": "x" }],
        "createList": [],
        "deleteList": [
            { "dirId": top, "fileId": x, "isReference": true, "sourcePath": "x", "targetPath": "y" },
            { "dirId": x, "fileId": f, "isReference": false, "sourcePath": "x/f" },
        ],
        "isFromEarlier": false, "lastIndex": -1, "lastPath": "",
    });
    assert_eq!(web.ok("GET", "/w/d", query)["SnapshotDiffReportListing"], page);
    let moved = web.ask("GET", "/w/d/y", "GETSNAPSHOTDIFF&oldsnapshotname=a&snapshotname=b");
    assert_eq!(moved.exception().1, "SnapshotException");
}

#[test]
fn what_is_new_gets_the_group_of_its_directory_and_parents_its_mode() {
    let cluster = cluster();
    let Some(root) = superuser(&Gateway::first(&cluster).http) else { return };
    cluster.ok(&["mkdir", "--mode", "775", "/team"]);
    root.ok("PUT", "/team", "SETOWNER&owner=anna&group=4242");
    let anna = root.as_user("anna");
    anna.put("/team/f", "");
    anna.put("/team/a/b/f", "");
    for (path, mode) in [("/team/f", "644"), ("/team/a", "775"), ("/team/a/b", "775")] {
        let status = anna.status(path);
        assert_eq!((&status["group"], &status["permission"]), (&json!("4242"), &json!(mode)), "{path}");
    }
}

#[test]
fn unknown_users_get_numbers_of_their_own_at_all_gateways() {
    let (cluster, gateway) = cluster_with_gateway();
    let Some(one) = superuser(&gateway.http) else { return };
    let two = Web { address: Gateway::start(&cluster).http, user: "root" };
    cluster.ok(&["mkdir", "--mode", "777", "/all"]);
    let users = ["etl_a", "etl_b", "etl_c"];
    std::thread::scope(|scope| {
        for (index, web) in [&one, &two].into_iter().enumerate() {
            for user in users {
                scope.spawn(move || web.as_user(user).put(&format!("/all/{user}{index}"), "permission=600"));
            }
        }
    });
    for (reader, owner) in users.into_iter().flat_map(|owner| users.map(|reader| (reader, owner))) {
        let status = two.as_user(reader).ask("GET", &format!("/all/{owner}0"), "OPEN").status;
        assert_eq!(status, if reader == owner { 200 } else { 403 }, "{reader} reads {owner}'s");
        assert_eq!(one.status(&format!("/all/{owner}1"))["owner"], owner);
    }
    one.ok("PUT", "/all/etl_a0", "SETOWNER&owner=newcomer&group=supergroup");
    assert_eq!(two.status("/all/etl_a0")["group"], "supergroup");
    // Neither readers nor refused calls fill the table.
    two.as_user("reader").status("/all");
    assert_eq!(one.as_user("etl_b").ask("PUT", "/all/etl_b0", "SETOWNER&group=made_up").status, 403);
    let names = cluster.ok(&["user", "ls"]);
    assert!(names.contains("newcomer") && !names.contains("reader") && !names.contains("made_up"), "{names}");

    // With a full table, users have numbers of their own all the same, as have names that it cannot hold.
    let groups: Vec<String> = (0..4500).map(|number| (1_000_000_000 + number).to_string()).collect();
    cluster.ok(&["user", "set", "large", "--uid", "9", "--gid", "9", "--groups", &groups.join(",")]);
    for (user, other) in [("late", "later"), ("a,b", "a,c"), ("0", "nobody")] {
        let path = format!("/all/{user}");
        one.as_user(user).put(&path, "permission=600");
        let statuses =
            [user, other, "etl_a"].map(|reader| two.as_user(reader).ask("GET", &path, "OPEN").status);
        assert_eq!(statuses, [200, 403, 403], "{user}");
    }
    assert_eq!(two.as_user("late").status("/all/late")["owner"], "late");
    assert!(!cluster.ok(&["user", "ls"]).contains("late"));
}

#[test]
fn links_are_written_where_they_are_read_and_lead_no_listing_in_circles() {
    let cluster = cluster();
    let web = Web::start(&cluster, "anna");
    web.put("/w/a/f", "");
    web.ok("PUT", "/w/b", "MKDIRS");
    for (target, link) in [(".", "a/self"), ("../b", "a/b"), ("../a", "b/a"), ("f", "a/g"), ("none", "a/h")] {
        cluster.ok(&["ln", "-s", target, &format!("/w/{link}")]);
    }
    let names = |path| {
        let listed = web.ok("GET", path, "LISTSTATUS")["FileStatuses"]["FileStatus"].clone();
        Value::from_iter(listed.as_array().unwrap().iter().map(|entry| entry["pathSuffix"].clone()))
    };
    assert_eq!((names("/w/a"), names("/w/a/b")), (json!(["b", "f", "g"]), json!([])));
    assert_eq!(web.write("PUT", "/w/a/h", "CREATE", b"").exception().1, "FileAlreadyExistsException");
    for link in ["/w/a/g", "/w/a/h"] {
        web.put(link, "overwrite=true");
    }
    assert_eq!(cluster.ok(&["cat", "/w/a/f", "/w/a/none"]), "/w/a/g/w/a/h");
}

#[test]
fn a_number_leads_to_its_file_with_the_permissions_of_the_path() {
    let cluster = cluster();
    let anna = Web::start(&cluster, "anna");
    anna.put("/w/d/e/f", "");
    let [file, directory] =
        ["/w/d/e/f", "/w/d/e"].map(|path| format!("/.reserved/.inodes/{}", anna.status(path)["fileId"]));
    anna.ok("PUT", &file, &format!("RENAME&destination={directory}/g"));
    let other = anna.as_user("daemon");
    for path in [&file, "/w/d/e/g", &format!("{directory}/g")] {
        assert_eq!(other.ask("GET", path, "OPEN").body, b"/w/d/e/f");
    }
    let mut rpc = Gateway::first(&cluster).connect("daemon");
    let mut length = || {
        let request = cairn_hdfs::proto::GetFileInfoRequest { src: file.clone() };
        rpc.call::<cairn_hdfs::proto::GetFileInfoResponse>("getFileInfo", &request)
            .map(|found| found.fs.unwrap().length)
    };
    assert_eq!(length(), Ok(8));
    anna.ok("PUT", "/w/d", "SETPERMISSION&permission=700");
    assert!(length().unwrap_err().class.ends_with("AccessControlException"));
    for path in [&file, &format!("{directory}/g")] {
        assert_eq!(other.ask("GET", path, "OPEN").exception().1, "AccessControlException");
    }
    let refusal = String::from_utf8(other.ask("GET", &format!("{file}/a:b"), "GETFILESTATUS").body).unwrap();
    assert!(refusal.contains("AccessControlException") && !refusal.contains("/d/e"), "{refusal}");
    anna.ok("DELETE", &file, "DELETE");
    for path in [&file, "/.reserved/.inodes/x", "/.reserved/.inodes/-1", "/.reserved/.inodes/0"] {
        assert_eq!(anna.ask("GET", path, "OPEN").exception().1, "FileNotFoundException", "{path}");
    }
}

#[test]
fn policies_for_erasure_coding_are_those_of_the_cluster() {
    let cluster = cluster();
    let web = Web::start(&cluster, "anna");
    web.put("/w/d/old/f", "");
    web.ok("PUT", "/w/d/own", "MKDIRS&permission=777");
    web.ok("PUT", "/w/d/own", "SETECPOLICY&ecpolicy=RS-4-2-1024k");
    web.ok("PUT", "/w/d", "SETECPOLICY&ecpolicy=XOR-2-1-1024k");
    web.put("/w/d/old/g", "");
    let policies = || {
        ["", "/old/f", "/old/g", "/old", "/own"]
            .map(|path| web.ok("GET", &format!("/w/d{path}"), "GETECPOLICY")["name"].clone())
    };
    let (xor, own) = ("XOR-2-1-1024k", "RS-4-2-1024k");
    assert_eq!(json!(policies()), json!([xor, null, xor, xor, own]));
    assert_eq!(web.ask("POST", "/w/d/old", "UNSETECPOLICY").exception().1, "NoECPolicySetException");
    assert_eq!(
        web.as_user("daemon").ask("POST", "/w/d/own", "UNSETECPOLICY").status,
        200,
        "it may write there"
    );
    web.ok("PUT", "/w/d", "SETPERMISSION&permission=755");
    assert_eq!(
        web.as_user("daemon").ask("POST", "/w/d", "UNSETECPOLICY").exception().1,
        "AccessControlException"
    );
    web.ok("POST", "/w/d", "UNSETECPOLICY");
    assert_eq!(json!(policies()), json!([null, null, xor, null, null]));
    assert!(web.ok("GET", "/", "GETECPOLICIES").to_string().contains("RS-6-3-1024k"));
}

#[test]
fn monitors_find_an_active_namenode() {
    let cluster = cluster();
    let web = Web::start(&cluster, "anna");
    let beans = |query: &str| web.send("GET", &format!("/jmx?{query}"), "", b"").json()["beans"].clone();
    assert_eq!(beans("qry=Hadoop:service=NameNode,name=NameNodeStatus")[0]["State"], "active");
    assert_eq!(
        beans("get=Hadoop:service=NameNode,name=FSNamesystemState::NumLiveDataNodes")[0]["NumLiveDataNodes"],
        3
    );
    assert_eq!(beans("qry=java.lang:*"), json!([]));
}
