//! Names, permissions, attributes, quotas and snapshots through the RPC port.

use std::collections::BTreeMap;

use bytes::Bytes;
use cairn_hdfs::proto::acl_entry::{AclEntryScope, AclEntryType};
use cairn_hdfs::proto::{
    AclEntry, AddBlockRequest, CompleteRequest, CreateRequest, CreateResponse, CreateSnapshotRequest,
    CreateSnapshotResponse, DeleteRequest, DeleteResponse, FsPermission, GetAclStatusRequest,
    GetAclStatusResponse, GetContentSummaryRequest, GetContentSummaryResponse, GetDatanodeReportRequest,
    GetDatanodeReportResponse, GetEcTopologyResultForPoliciesRequest, GetEcTopologyResultForPoliciesResponse,
    GetFileInfoRequest, GetFileInfoResponse, GetListingRequest, GetListingResponse, GetQuotaUsageRequest,
    GetQuotaUsageResponse, GetSnapshotDiffReportRequest, GetSnapshotDiffReportResponse, GetXAttrsRequest,
    GetXAttrsResponse, HdfsFileStatus, ListOpenFilesRequest, ListOpenFilesResponse, MkdirsRequest,
    MkdirsResponse, ModifyAclEntriesRequest, Rename2Request, RenameRequest, RenameResponse, SetOwnerRequest,
    SetPermissionRequest, SetQuotaRequest, SetSafeModeRequest, SetSafeModeResponse, SetXAttrRequest, Void,
    XAttr,
};
use nix::unistd::{User, geteuid};

use super::client::{Exception, Gateway, RpcClient, cluster_with_gateway};
use crate::support::http_client::{metrics, servers};
use crate::support::{Cluster, make_tree, text};

/// HDFS's value for a quota that stays as it is.
const UNCHANGED: u64 = i64::MAX as u64;

/// Starts a cluster that knows the users anna and bert, who share the group staff. Returns a superuser's connection.
fn start() -> Option<(Cluster, Gateway, RpcClient)> {
    if !geteuid().is_root() {
        eprintln!("skipped: only root gives names to users, and is a superuser for the gateway");
        return None;
    }
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "1"]);
    for (name, uid) in [("anna", "1001"), ("bert", "1002")] {
        cluster.ok(&["user", "set", name, "--uid", uid, "--gid", uid, "--groups", "5000"]);
        cluster.ok(&["user", "set", "--group", name, "--gid", uid]);
    }
    cluster.ok(&["user", "set", "--group", "staff", "--gid", "5000"]);
    let gateway = Gateway::first(&cluster);
    let superuser = User::from_uid(geteuid()).unwrap().expect("the user has a name").name;
    let client = gateway.connect(&superuser);
    Some((cluster, gateway, client))
}

fn mkdirs(client: &mut RpcClient, src: &str, mode: u32) -> Result<bool, Exception> {
    let masked = FsPermission { perm: mode };
    let request = MkdirsRequest { src: src.into(), masked, create_parent: true, unmasked: None };
    client.call::<MkdirsResponse>("mkdirs", &request).map(|response| response.result)
}

/// Creates a directory of a user and a group.
#[track_caller]
fn home(client: &mut RpcClient, src: &str, mode: u32, (user, group): (&str, &str)) {
    assert!(mkdirs(client, src, mode).unwrap());
    let owner =
        SetOwnerRequest { src: src.into(), username: Some(user.into()), groupname: Some(group.into()) };
    client.ok::<Void>("setOwner", &owner);
}

fn status(client: &mut RpcClient, src: &str) -> Option<HdfsFileStatus> {
    client.ok::<GetFileInfoResponse>("getFileInfo", &GetFileInfoRequest { src: src.into() }).fs
}

fn rename(client: &mut RpcClient, src: &str, dst: &str) -> Result<bool, Exception> {
    let request = RenameRequest { src: src.into(), dst: dst.into() };
    client.call::<RenameResponse>("rename", &request).map(|response| response.result)
}

fn rename2(client: &mut RpcClient, src: &str, dst: &str, overwrite: bool) -> Result<(), Exception> {
    let request =
        Rename2Request { src: src.into(), dst: dst.into(), overwrite_dest: overwrite, move_to_trash: None };
    client.call::<Void>("rename2", &request).map(drop)
}

fn delete(client: &mut RpcClient, src: &str, recursive: bool) -> Result<bool, Exception> {
    let request = DeleteRequest { src: src.into(), recursive };
    client.call::<DeleteResponse>("delete", &request).map(|response| response.result)
}

/// Returns all pages of a directory.
fn list(client: &mut RpcClient, src: &str) -> Vec<Vec<String>> {
    let mut pages: Vec<Vec<String>> = Vec::new();
    loop {
        let last = pages.last().and_then(|page| page.last()).cloned().unwrap_or_default();
        let request = GetListingRequest { src: src.into(), start_after: last.into(), need_location: true };
        let listing = client.ok::<GetListingResponse>("getListing", &request).dir_list.expect("a directory");
        let name = |entry: &HdfsFileStatus| String::from_utf8(entry.path.to_vec()).unwrap();
        pages.push(listing.partial_listing.iter().map(name).collect());
        if listing.remaining_entries == 0 {
            return pages;
        }
    }
}

/// Returns the last part of the class, and the message.
#[track_caller]
fn refused<T: std::fmt::Debug>(result: Result<T, Exception>) -> (String, String) {
    let exception = result.unwrap_err();
    (exception.class.rsplit('.').next().unwrap_or_default().to_owned(), exception.message)
}

#[test]
fn long_directories_are_listed_in_pages_without_what_clients_cannot_bear() {
    let Some((cluster, _gateway, mut client)) = start() else { return };
    let tree = cluster.scratch("tree");
    make_tree(&tree, 20, 1000, 7);
    cluster.ok(&["put", text(&tree), "/tree"]);
    assert!(mkdirs(&mut client, "/many", 0o755).unwrap());
    for number in 0..1002 {
        assert!(mkdirs(&mut client, &format!("/many/{number:04}"), 0o755).unwrap());
    }
    cluster.ok(&["mkdir", "/many/a:b"]);
    cluster.ok(&["ln", "-s", "/tree", "/many/link"]);
    cluster.ok(&["ln", "-s", "/nowhere", "/many/dangling"]);
    let pages = list(&mut client, "/many");
    assert_eq!((pages.len(), pages[0].len()), (2, 1000));
    assert_eq!(pages[1], ["1000", "1001", "link"]);
    let link = status(&mut client, "/many/link").unwrap();
    assert_eq!((link.file_type, link.symlink), (1, None), "a link is shown as what it leads to");
    assert!(status(&mut client, "/many/dangling").is_none());

    let request = GetContentSummaryRequest { path: "/tree".into() };
    let summary = client.ok::<GetContentSummaryResponse>("getContentSummary", &request).summary;
    assert_eq!(summary.file_count, 20);
    assert!(summary.length > 0 && summary.space_consumed == summary.length, "one replica");
}

#[test]
fn a_deleted_tree_is_gone_at_once_and_its_space_soon() {
    let Some((cluster, _gateway, mut client)) = start() else { return };
    let tree = cluster.scratch("tree");
    make_tree(&tree, 300, 1000, 7);
    cluster.ok(&["trash", "keep", "off"]);
    cluster.ok(&["put", text(&tree), "/tree"]);
    assert_eq!(refused(delete(&mut client, "/tree", false)).0, "PathIsNotEmptyDirectoryException");
    assert!(delete(&mut client, "/tree", true).unwrap());
    assert!(status(&mut client, "/tree").is_none());
    assert!(!delete(&mut client, "/tree", true).unwrap(), "there is nothing left to delete");
    assert_eq!(list(&mut client, "/"), [[""; 0]], "clients do not see where it went");
    assert!(!delete(&mut client, "/", false).unwrap(), "the root is empty, and stays");
    cluster.wait_for("the files to be freed", |status| status["files"] == 0);

    // The trash counts from the first deletion after it was turned on, and until it is turned off.
    cluster.ok(&["put", text(&tree), "/tree"]);
    assert!(!delete(&mut client, "/none", false).unwrap());
    cluster.ok(&["trash", "keep", "7d"]);
    assert!(delete(&mut client, "/tree", true).unwrap());
    cluster.ok(&["trash", "restore", "/tree"]);
    assert!(status(&mut client, "/tree").is_some());
    cluster.ok(&["trash", "keep", "off"]);
    assert!(delete(&mut client, "/tree", true).unwrap());
    cluster.fails(&["trash", "restore", "/tree"]);
}

/// Returns the requests that a namenode has answered, by operation.
fn requests(namenode: &str) -> BTreeMap<String, u64> {
    /// The gateway watches the cluster and reads the table of users, and the leader frees deleted files, many at a time.
    const BACKGROUND: [&str; 6] =
        ["stat_fs", "status", "get_xattr", "close", "record_events", "register_datanode"];
    let mut counts = BTreeMap::new();
    for (series, count) in metrics(namenode) {
        let of = |kind| {
            series.strip_prefix(&format!("cairn_namenode_{kind}_duration_seconds_count{{operation=\""))
        };
        let operation = of("query").or(of("mutation")).and_then(|rest| rest.split('"').next());
        if let Some(operation) = operation.filter(|name| !BACKGROUND.contains(name)) {
            *counts.entry(operation.to_owned()).or_default() += count as u64;
        }
    }
    counts
}

#[test]
fn a_call_on_a_name_is_one_request_to_the_leader() {
    if !geteuid().is_root() {
        return eprintln!("skipped: only root turns the trash on and off");
    }
    let (cluster, gateway) = cluster_with_gateway();
    let (namenode, anna) = (&servers(&cluster)["nn1"], &mut gateway.connect("anna"));
    assert!(mkdirs(anna, "/w/first", 0o755).unwrap(), "her first call also puts her name into the table");
    let mut cost = |call: &dyn Fn(&mut RpcClient) -> bool| {
        let before = requests(namenode);
        assert!(call(anna));
        let added = |(operation, count): (String, u64)| {
            vec![operation.clone(); (count - before.get(&operation).unwrap_or(&0)) as usize]
        };
        requests(namenode).into_iter().flat_map(added).collect::<Vec<String>>()
    };
    let create = |client: &mut RpcClient, src: &str| {
        let (src, masked) = (src.to_owned(), FsPermission { perm: 0o644 });
        let file = CreateRequest { src, masked, create_flag: 3, block_size: 1 << 20, ..Default::default() };
        client.ok::<CreateResponse>("create", &file).fs.is_some()
    };
    for keep in ["7d", "off"] {
        cluster.ok(&["trash", "keep", keep]);
        assert_eq!(cost(&|anna| mkdirs(anna, "/w/tree/below", 0o755).unwrap()), ["mkdir"]);
        for path in ["/w/tree/below/f", "/w/f", "/w/g"] {
            assert_eq!(cost(&|anna| create(anna, path)), ["create"]);
        }
        for path in ["/w/f", "/w/tree", "/w/none"] {
            assert_eq!(cost(&|anna| status(anna, path).is_some() == (path != "/w/none")), ["access"]);
        }
        assert_eq!(cost(&|anna| rename(anna, "/w/f", "/w/r").unwrap()), ["rename"]);
        for (path, recursive) in [("/w/r", false), ("/w/g", true), ("/w/tree", true)] {
            assert_eq!(cost(&|anna| delete(anna, path, recursive).unwrap()), ["remove_tree"]);
        }
    }
}

#[test]
fn the_old_rename_answers_false_and_the_new_one_throws() {
    let Some((_cluster, _gateway, mut client)) = start() else { return };
    let client = &mut client;
    for directory in ["/a/full/x", "/a/empty", "/a/b"] {
        assert!(mkdirs(client, directory, 0o755).unwrap());
    }
    for (src, dst) in [("/a/no", "/a/c"), ("/a/b", "/a/no/c"), ("/a", "/a/b/c"), ("/", "/a/c")] {
        assert!(!rename(client, src, dst).unwrap(), "{src} to {dst}");
    }
    assert!(rename(client, "/a/b", "/a/empty").unwrap(), "it goes into a directory");
    assert!(rename(client, "/a/empty/b", "/a/b").unwrap());
    assert!(
        rename(client, "/a/b", "/a").unwrap() && rename(client, "/a", "/").unwrap(),
        "it is there already"
    );
    assert_eq!(refused(rename2(client, "/a/no", "/a/c", false)).1, "rename source /a/no is not found.");
    let (class, message) = refused(rename2(client, "/a/b", "/a/no/c", false));
    assert_eq!(
        (class.as_str(), message.as_str()),
        ("FileNotFoundException", "rename destination parent /a/no/c not found.")
    );
    assert_eq!(refused(rename2(client, "/a/b", "/a/empty", false)).0, "FileAlreadyExistsException");
    assert!(refused(rename2(client, "/a/b", "/a/full", true)).1.contains("is not empty"));
    rename2(client, "/a/b", "/a/empty", true).unwrap();
    assert!(status(client, "/a/b").is_none());
}

#[test]
fn a_file_that_is_named_by_its_number_can_be_overwritten() {
    let Some((_cluster, _gateway, mut root)) = start() else { return };
    let (mut src, client_name) = ("/f".to_owned(), "writer".to_owned());
    for _ in 0..2 {
        let file = CreateRequest {
            src: src.clone(),
            client_name: client_name.clone(),
            create_flag: 3,
            block_size: 1 << 20,
            ..CreateRequest::default()
        };
        let file_id = root.ok::<CreateResponse>("create", &file).fs.unwrap().file_id;
        let (path, client_name) = (src.clone(), client_name.clone());
        let block =
            AddBlockRequest { src: path, client_name: client_name.clone(), file_id, ..Default::default() };
        root.ok::<Void>("addBlock", &block);
        root.ok::<Void>("complete", &CompleteRequest { src, client_name, last: None, file_id });
        assert_eq!(status(&mut root, "/f").unwrap().file_id, file_id);
        src = format!("/.reserved/.inodes/{}", file_id.unwrap());
    }
}

#[test]
fn refusals_name_the_inode_that_refused() {
    let Some((_cluster, gateway, mut root)) = start() else { return };
    home(&mut root, "/anna", 0o755, ("anna", "staff"));
    home(&mut root, "/anna/closed", 0o700, ("anna", "staff"));
    home(&mut root, "/shared", 0o777, ("anna", "staff"));
    let (mut anna, mut bert) = (gateway.connect("anna"), gateway.connect("bert"));
    let (class, message) = refused(mkdirs(&mut bert, "/anna/x/y", 0o755));
    assert_eq!(class, "AccessControlException");
    let denied = "Permission denied: user=bert, access=WRITE, inode=\"/anna\":anna:staff:drwxr-xr-x";
    assert_eq!(message, denied);
    assert!(
        refused(delete(&mut bert, "/anna/closed/x", true))
            .1
            .contains("access=EXECUTE, inode=\"/anna/closed\"")
    );

    assert!(mkdirs(&mut anna, "/shared/tree/below", 0o755).unwrap());
    let made = status(&mut anna, "/shared/tree/below").unwrap();
    assert_eq!((made.owner.as_str(), made.group.as_str()), ("anna", "staff"), "the group is the directory's");
    assert!(
        refused(delete(&mut bert, "/shared/tree", true)).1.contains("access=ALL, inode=\"/shared/tree\"")
    );
    assert!(rename(&mut bert, "/shared/tree", "/shared/moved").unwrap());
    let chmod = SetPermissionRequest { src: "/shared".into(), permission: FsPermission { perm: 0o1777 } };
    assert!(
        refused(bert.call::<Void>("setPermission", &chmod))
            .1
            .contains("user=bert is not the owner of inode=/shared")
    );
    anna.ok::<Void>("setPermission", &chmod);
    assert!(
        refused(rename(&mut bert, "/shared/moved", "/shared/x"))
            .1
            .contains("Permission denied by sticky bit: user=bert")
    );
    assert!(delete(&mut anna, "/shared/moved", true).unwrap());
    assert!(mkdirs(&mut bert, "/shared/own", 0o755).unwrap());
    assert!(refused(rename(&mut bert, "/shared/own", "/anna")).1.contains("access=WRITE, inode=\"/anna\""));
    assert!(mkdirs(&mut anna, "/anna/out", 0o755).unwrap());
    assert!(rename(&mut anna, "/anna/out", "/shared").unwrap(), "she need not write the root for that");
}

#[test]
fn access_control_lists_and_attributes_are_kept() {
    let Some((_cluster, gateway, mut root)) = start() else { return };
    home(&mut root, "/anna", 0o750, ("anna", "anna"));
    let (mut anna, mut bert) = (gateway.connect("anna"), gateway.connect("bert"));
    assert!(
        refused(bert.call::<GetListingResponse>("getListing", &listing("/anna"))).1.contains("READ_EXECUTE")
    );
    let entry = |scope: AclEntryScope| AclEntry {
        r#type: AclEntryType::User.into(),
        scope: scope.into(),
        permissions: 5,
        name: Some("bert".into()),
    };
    let acl_spec = vec![entry(AclEntryScope::Access), entry(AclEntryScope::Default)];
    anna.ok::<Void>("modifyAclEntries", &ModifyAclEntriesRequest { src: "/anna".into(), acl_spec });
    bert.ok::<GetListingResponse>("getListing", &listing("/anna"));
    assert!(mkdirs(&mut anna, "/anna/new", 0o755).unwrap());
    let acl =
        anna.ok::<GetAclStatusResponse>("getAclStatus", &GetAclStatusRequest { src: "/anna/new".into() });
    let named = acl.result.entries.iter().filter(|entry| entry.name.as_deref() == Some("bert"));
    assert_eq!(named.count(), 2, "the directory handed its list down: {:?}", acl.result);

    let attribute = |value: &'static [u8]| XAttr {
        namespace: 0,
        name: "note".into(),
        value: Some(Bytes::from_static(value)),
    };
    let set = |value, flag| SetXAttrRequest {
        src: "/anna".into(),
        x_attr: Some(attribute(value)),
        flag: Some(flag),
    };
    anna.ok::<Void>("setXAttr", &set(b"one", 1));
    assert!(refused(anna.call::<Void>("setXAttr", &set(b"two", 1))).1.contains("REPLACE flag"));
    let all = GetXAttrsRequest { src: "/anna".into(), x_attrs: Vec::new() };
    assert_eq!(anna.ok::<GetXAttrsResponse>("getXAttrs", &all).x_attrs, [attribute(b"one")]);
    // The root directory has the gateways' keys.
    let all = GetXAttrsRequest { src: "/".into(), x_attrs: Vec::new() };
    assert_eq!(root.ok::<GetXAttrsResponse>("getXAttrs", &all).x_attrs, []);
}

fn listing(src: &str) -> GetListingRequest {
    GetListingRequest { src: src.into(), start_after: Bytes::new(), need_location: false }
}

#[test]
fn quotas_count_as_in_hdfs() {
    let Some((_cluster, _gateway, mut root)) = start() else { return };
    assert!(mkdirs(&mut root, "/q", 0o755).unwrap());
    let quota = SetQuotaRequest {
        path: "/q".into(),
        namespace_quota: 2,
        storagespace_quota: UNCHANGED,
        storage_type: None,
    };
    root.ok::<Void>("setQuota", &quota);
    assert!(mkdirs(&mut root, "/q/one", 0o755).unwrap());
    let (class, message) = refused(mkdirs(&mut root, "/q/two", 0o755));
    assert_eq!(class, "NSQuotaExceededException");
    assert!(message.ends_with("of directory /q is exceeded: quota=2 file count=3"), "{message}");
    let request = GetQuotaUsageRequest { path: "/q".into() };
    let usage = root.ok::<GetQuotaUsageResponse>("getQuotaUsage", &request).usage;
    assert_eq!((usage.file_and_directory_count, usage.quota, usage.space_quota), (2, 2, u64::MAX));
}

#[test]
fn a_snapshot_protects_its_directory_and_shows_what_changed() {
    let Some((_cluster, _gateway, mut root)) = start() else { return };
    for directory in ["/s/old", "/s/gone"] {
        assert!(mkdirs(&mut root, directory, 0o755).unwrap());
    }
    let request = CreateSnapshotRequest { snapshot_root: "/s".into(), snapshot_name: Some("one".into()) };
    let made = root.ok::<CreateSnapshotResponse>("createSnapshot", &request);
    assert_eq!(made.snapshot_path, "/s/.snapshot/one");
    let reserved = CreateSnapshotRequest { snapshot_name: Some(".snapshot".into()), ..request };
    assert_eq!(refused(root.call::<Void>("createSnapshot", &reserved)).0, "InvalidPathException");
    let flags = ["/s", "/s/old", "/s/.snapshot/one"].map(|path| status(&mut root, path).unwrap().flags());
    assert_eq!(flags, [8, 0, 0], "snapshots are enabled");
    assert!(
        refused(delete(&mut root, "/s", true)).1.contains("/s is snapshottable and already has snapshots")
    );
    assert_eq!(refused(delete(&mut root, "/s/.snapshot/one/old", true)).0, "SnapshotAccessControlException");
    assert!(rename(&mut root, "/s/old", "/s/new").unwrap());
    assert!(delete(&mut root, "/s/gone", true).unwrap());
    assert_eq!(list(&mut root, "/s/.snapshot/one"), [["gone", "old"]]);
    let request = GetSnapshotDiffReportRequest {
        snapshot_root: "/s".into(),
        from_snapshot: "one".into(),
        to_snapshot: String::new(),
    };
    let report = root.ok::<GetSnapshotDiffReportResponse>("getSnapshotDiffReport", &request).diff_report;
    let changes: Vec<(&str, &[u8])> = report
        .diff_report_entries
        .iter()
        .map(|entry| (entry.modification_label.as_str(), &entry.fullpath[..]))
        .collect();
    assert_eq!(changes, [("M", &b""[..]), ("-", b"gone"), ("R", b"old")]);
}

#[test]
fn superusers_get_a_report_of_the_real_datanodes() {
    let Some((_cluster, gateway, mut root)) = start() else { return };
    let request = GetDatanodeReportRequest { r#type: 2 };
    let datanodes = root.ok::<GetDatanodeReportResponse>("getDatanodeReport", &request).di;
    assert_eq!(datanodes.len(), 1);
    assert!(datanodes[0].capacity() > 0 && datanodes[0].id.xfer_port > 0);
    let mut suffices = |name: &str| {
        let request = GetEcTopologyResultForPoliciesRequest { policies: vec![name.into()] };
        root.ok::<GetEcTopologyResultForPoliciesResponse>("getECTopologyResultForPolicies", &request).response
    };
    assert!(suffices("replication").is_supported && !suffices("XOR-2-1-1024k").is_supported);
    let mut anna = gateway.connect("anna");
    let refusal = refused(anna.call::<GetDatanodeReportResponse>("getDatanodeReport", &request));
    assert_eq!(refusal.1, "Access denied for user anna. Superuser privilege is required");
}

#[test]
fn administrators_turn_on_the_safe_mode_and_see_who_writes() {
    let Some((cluster, gateway, mut root)) = start() else { return };
    let mut anna = gateway.connect("anna");
    home(&mut root, "/home/anna", 0o755, ("anna", "staff"));
    let safe_mode = |client: &mut RpcClient, action| {
        let request = SetSafeModeRequest { action, checked: None };
        client.call::<SetSafeModeResponse>("setSafeMode", &request).map(|response| response.result)
    };
    let (leave, enter, get) = (1, 2, 3);
    assert_eq!(refused(safe_mode(&mut anna, enter)).0, "AccessControlException");
    assert_eq!(safe_mode(&mut root, enter), Ok(true));
    assert!(cluster.ok(&["config", "get", "safe_mode"]).starts_with("on"));
    assert_eq!(safe_mode(&mut anna, get), Ok(true));
    let refusal = refused(mkdirs(&mut anna, "/home/anna/new", 0o755));
    assert_eq!(refusal.0, "SafeModeException");
    assert!(refusal.1.starts_with("Cannot change /home/anna/new. Name node is in safe mode."), "{refusal:?}");
    assert_eq!(safe_mode(&mut root, leave), Ok(false));
    assert_eq!(mkdirs(&mut anna, "/home/anna/new", 0o755), Ok(true));

    let file = CreateRequest {
        src: "/home/anna/open".into(),
        masked: FsPermission { perm: 0o644 },
        client_name: "DFSClient_1".into(),
        create_flag: 1,
        replication: 1,
        block_size: 1 << 20,
        ..CreateRequest::default()
    };
    anna.ok::<CreateResponse>("create", &file);
    let open = |path: &str| ListOpenFilesRequest { id: 0, path: Some(path.into()) };
    let listed = root.ok::<ListOpenFilesResponse>("listOpenFiles", &open("/home/")).entries;
    let entry = listed.first().expect("an open file");
    assert_eq!((entry.path.as_str(), entry.client_name.as_str()), ("/home/anna/open", "DFSClient_1"));
    assert_eq!(entry.client_machine, "127.0.0.1");
    assert!(root.ok::<ListOpenFilesResponse>("listOpenFiles", &open("/home/ann")).entries.is_empty());
    refused(anna.call::<ListOpenFilesResponse>("listOpenFiles", &open("/")));
}
