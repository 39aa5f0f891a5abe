//! HDFS's storage policies as names for storage classes.

use cairn_hdfs::proto::{CreateRequest, CreateResponse};
use serde_json::json;

use super::{NODES, Web, name_users};
use crate::gateways::hdfs::client::Gateway;
use crate::support::Cluster;
use crate::support::isolation::become_cluster_root;

fn cluster_with(classes: &str) -> (Cluster, Web) {
    become_cluster_root();
    let cluster = Cluster::up(&[&NODES[..], &["--classes", classes]].concat());
    name_users(&cluster);
    cluster.ok(&["mkdir", "--mode", "1777", "/w"]);
    let web = Web::start(&cluster, "anna");
    (cluster, web)
}

fn set(name: &str) -> String {
    format!("SETSTORAGEPOLICY&storagepolicy={name}")
}

/// Creates a file by RPC, and returns the id of its policy.
fn create(cluster: &Cluster, path: &str, policy: &str) -> u32 {
    let request = CreateRequest {
        src: path.into(),
        client_name: "DFSClient_1".into(),
        create_flag: 1,
        create_parent: true,
        replication: 2,
        block_size: 1 << 20,
        storage_policy: Some(policy.into()),
        ..CreateRequest::default()
    };
    let created: CreateResponse = Gateway::first(cluster).connect("anna").ok("create", &request);
    created.fs.unwrap().storage_policy()
}

#[test]
fn a_storage_policy_reads_back_and_applies_to_the_tree() {
    let (cluster, web) = cluster_with("ssd,hdd,archive");
    web.put("/w/d/sub/old", "replication=2");
    web.put("/w/d/own", "");
    web.ok("PUT", "/w/d/own", &set("COLD"));
    assert!(cluster.ok(&["policy", "get", "/w/d/own"]).contains("3x@archive"));
    let ids = || {
        let paths = ["/w/d", "/w/d/sub/old", "/w/d/own"];
        json!(paths.map(|path| web.status(path)["storagePolicy"].clone()))
    };

    for (name, id) in [("WARM", 5), ("HOT", 7), ("ONE_SSD", 10), ("ALL_SSD", 12)] {
        web.ok("PUT", "/w/d", &set(name));
        assert_eq!(web.ok("GET", "/w/d", "GETSTORAGEPOLICY")["BlockStoragePolicy"]["name"], name);
        assert_eq!(ids(), json!([id, id, id]), "{name}");
    }
    assert!(cluster.ok(&["policy", "get", "/w/d/sub/old"]).contains("2x@ssd"));

    // A file that is moved in keeps its class, until the directory's policy is set again.
    web.put("/w/moved", "");
    web.ok("PUT", "/w/moved", &set("HOT"));
    web.ok("PUT", "/w/moved", "RENAME&destination=/w/d/moved");
    assert!(cluster.ok(&["policy", "get", "/w/d/moved"]).contains("3x@hdd"));
    web.ok("PUT", "/w/d", &set("ALL_SSD"));
    assert_eq!(web.status("/w/d/moved")["storagePolicy"], 12);

    web.ok("PUT", "/w/d", "SATISFYSTORAGEPOLICY");
    web.ok("PUT", "/w/d", "SETPERMISSION&permission=755");
    assert_eq!(web.as_user("daemon").ask("PUT", "/w/d", &set("HOT")).exception().1, "AccessControlException");

    // New files inherit it, unless they name their own.
    assert_eq!(create(&cluster, "/w/d/inherited", ""), 12);
    assert_eq!(create(&cluster, "/w/d/new/log", "ONE_SSD"), 10);

    // It outlasts a change of the erasure coding.
    web.ok("PUT", "/w/d", "SETECPOLICY&ecpolicy=XOR-2-1-1024k");
    assert_eq!(web.ask("PUT", "/w/d", &set("ONE_SSD")).exception().1, "HadoopIllegalArgumentException");
    web.ok("POST", "/w/d", "UNSETECPOLICY");

    web.ok("PUT", "/w/d/own", &set("COLD"));
    assert_eq!(ids(), json!([12, 12, 2]));
    web.ok("POST", "/w/d/own", "UNSETSTORAGEPOLICY");
    assert_eq!(ids(), json!([12, 12, 12]));
    web.ok("POST", "/w/d", "UNSETSTORAGEPOLICY");
    assert_eq!(ids(), json!([0, 0, 0]));
}

#[test]
fn with_one_kind_of_disk_only_setting_another_kind_fails() {
    let (cluster, web) = cluster_with("ssd");
    web.put("/w/d/f", "");
    web.ok("PUT", "/w/d", &set("HOT"));
    web.ok("POST", "/w/d", "UNSETSTORAGEPOLICY");
    for name in ["HOT", "COLD", "LAZY_PERSIST"] {
        assert_eq!(create(&cluster, &format!("/w/d/{name}"), name), 0, "{name}");
    }

    let refusal = web.ask("PUT", "/w/d", &set("COLD")).json().to_string();
    assert!(refusal.contains("hdd") && refusal.contains("ssd"), "{refusal}");
    assert_eq!(web.status("/w/d/f")["storagePolicy"], 0);
}
