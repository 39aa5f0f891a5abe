//! Files of users and groups that are over their quotas. The tests choose the leader's list.

use cairn_proto::owner_quota::FREE_FILE_BYTES;

use super::*;

const USER: u32 = 1001;
const GROUP: u32 = 100;
const LARGE: u64 = 20 << 20;

fn over_bytes(owner: fs::Owner) -> fs::OverQuota {
    fs::OverQuota {
        owner: Some(owner),
        exceeded: Some(fs::OwnerLimit { max_bytes: Some(1), max_inodes: None }),
    }
}

/// Makes these owners the ones that are over, and has the client learn it.
async fn list(group: &Group, cluster: &Cluster, owners: &[fs::OverQuota]) {
    group.set_over_quota(owners);
    cluster.fs_stats().await.unwrap();
}

fn of_user(directory: u64, name: &str) -> fs::CreateFile {
    fs::CreateFile {
        at: Some(at(directory, name)),
        uid: USER,
        gid: GROUP,
        exclusive: true,
        ..Default::default()
    }
}

/// Returns a file of the user, who is over: a hole of `size` bytes.
async fn file_over_quota(size: u64) -> (Group, Vec<Datanode>, Cluster, File) {
    let (group, datanodes) = small_cluster().await;
    let cluster = group.client().await;
    let file =
        cluster.open(&root(), cluster.create(&root(), of_user(ROOT_INODE, "f")).await.unwrap().attr.unwrap());
    file.truncate(size).await.unwrap();
    list(&group, &cluster, &[over_bytes(fs::Owner::user(USER))]).await;
    (group, datanodes, cluster, file)
}

/// Writes the byte before `end`. Returns the owner whose quota refuses it.
async fn refuser(file: &File, end: u64) -> Option<fs::Owner> {
    let error = file.write_at(end - 1, vec![1].into()).await.err()?;
    let owners = [fs::Owner::user(USER), fs::Owner::group(GROUP)];
    let refuser = owners.into_iter().find(|owner| over_bytes(*owner).error() == error);
    Some(refuser.unwrap_or_else(|| panic!("{error:?}")))
}

#[tokio::test]
async fn a_file_grows_only_to_the_free_size_also_for_root_and_in_holes() {
    let (_group, _datanodes, cluster, file) = file_over_quota(LARGE).await;
    assert_eq!(refuser(&file, FREE_FILE_BYTES).await, None);
    assert_eq!(refuser(&file, FREE_FILE_BYTES + 1).await, Some(fs::Owner::user(USER)));
    assert_eq!(file.append(vec![1].into()).await.unwrap_err().code, ErrorCode::QuotaExceeded);
    assert_eq!(file.sync().await.unwrap().allocated, 1, "a refusal loses nothing");

    assert_eq!(refuser(&make(&cluster, "of root").await, LARGE).await, None);
}

#[tokio::test]
async fn only_a_limit_of_bytes_of_the_user_or_the_group_stops_growth() {
    let (group, _datanodes, cluster, file) = file_over_quota(0).await;
    let exceeded = Some(fs::OwnerLimit { max_bytes: None, max_inodes: Some(1) });
    let inodes = fs::OverQuota { owner: Some(fs::Owner::user(USER)), exceeded };
    list(&group, &cluster, &[inodes, over_bytes(fs::Owner::user(GROUP))]).await;
    assert_eq!(refuser(&file, LARGE).await, None);

    list(&group, &cluster, &[inodes, over_bytes(fs::Owner::group(GROUP))]).await;
    assert_eq!(refuser(&file, LARGE + 1).await, Some(fs::Owner::group(GROUP)));
}

#[tokio::test]
async fn buffered_writes_and_mapped_pages_are_stored() {
    let (group, _datanodes, cluster, file) = file_over_quota(0).await;
    list(&group, &cluster, &[]).await;
    assert_eq!(refuser(&file, LARGE).await, None);
    list(&group, &cluster, &[over_bytes(fs::Owner::user(USER))]).await;

    assert_eq!(refuser(&file.in_session(cluster.sessions_lost()), LARGE - 1).await, None);
    assert_eq!(file.sync().await.unwrap().allocated, 2);
}

#[tokio::test]
async fn an_allocation_holds_no_room_of_an_owner() {
    let (group, _datanodes, cluster, file) = file_over_quota(0).await;
    list(&group, &cluster, &[]).await;
    file.check_room_for(LARGE - 10, 10).await.unwrap();
    file.allocate(Some(LARGE)).await.unwrap();

    list(&group, &cluster, &[over_bytes(fs::Owner::user(USER))]).await;
    assert!(refuser(&file, LARGE).await.is_some());
}

#[tokio::test]
async fn a_truncated_file_regains_its_size_and_a_margin_also_after_its_writer_is_closed() {
    let (_group, _datanodes, _cluster, file) = file_over_quota(LARGE).await;
    file.truncate(0).await.unwrap();
    // A shell closes a duplicate of the descriptor first.
    file.close().await.unwrap();
    assert_eq!(refuser(&file, LARGE + FREE_FILE_BYTES).await, None);
    assert!(refuser(&file, LARGE + FREE_FILE_BYTES + 1).await.is_some());

    file.flush().await.unwrap();
    assert_eq!(refuser(&file.reopened(), LARGE).await, None);
}

#[tokio::test]
async fn a_truncation_without_a_write_serves_the_next_descriptor() {
    for way in ["descriptor", "path", "create"] {
        let (_group, _datanodes, cluster, file) = file_over_quota(LARGE).await;
        if way == "descriptor" {
            file.truncate(0).await.unwrap();
        }
        drop(file);
        let name = at(ROOT_INODE, "f");
        if way == "path" {
            let empty = fs::SetAttr { at: Some(name.clone()), size: Some(0), ..Default::default() };
            cluster.set_attr(&root(), empty).await.unwrap();
        } else if way == "create" {
            cluster.create(&root(), ask("f")).await.unwrap();
        }

        let file = cluster.open(&root(), cluster.stat(&root(), name, false).await.unwrap());
        assert_eq!((file.attr().size, refuser(&file, LARGE).await), (0, None), "{way}");
    }
}

#[tokio::test]
async fn an_idle_client_learns_of_room_before_it_refuses_and_keeps_its_list_in_an_outage() {
    let grow_old = async || {
        tokio::time::pause();
        tokio::time::advance(Duration::from_millis(1100)).await;
        tokio::time::resume();
    };
    let (group, _datanodes, cluster, file) = file_over_quota(0).await;
    group.set_over_quota(&[]);
    grow_old().await;
    file.check_growth(LARGE).await.unwrap();

    list(&group, &cluster, &[over_bytes(fs::Owner::user(USER))]).await;
    group.freeze(0);
    grow_old().await;
    assert_eq!(file.check_growth(LARGE).await.unwrap_err().code, ErrorCode::QuotaExceeded);
}

#[tokio::test]
async fn a_delegated_creation_is_refused_for_the_inherited_group_and_nothing_is_recalled() {
    let (group, _datanodes) = small_cluster().await;
    let cluster = connect(&group, delegating()).await;
    let shared = fs::Mkdir { at: Some(at(ROOT_INODE, "shared")), mode: 0o777, gid: 7, ..Default::default() };
    let (plain, shared) = (mkdir(&cluster).await, cluster.mkdir(&root(), shared).await.unwrap().inode);
    let inherit = fs::SetAttr { at: Some(at(shared, "")), mode: Some(0o2777), ..Default::default() };
    cluster.set_attr(&root(), inherit).await.unwrap();
    cluster.create(&root(), of_user(shared, "earlier")).await.unwrap();

    list(&group, &cluster, &[over_bytes(fs::Owner::group(7))]).await;
    let code = async |directory, name| {
        cluster.create(&root(), of_user(directory, name)).await.err().map(|it| it.code)
    };
    assert_eq!(code(shared, "new").await, Some(ErrorCode::QuotaExceeded));
    assert_eq!(code(shared, "earlier").await, Some(ErrorCode::Exists));
    assert_eq!(code(plain, "new").await, None);
    assert!(cluster.is_own(shared));

    list(&group, &cluster, &[over_bytes(fs::Owner::group(GROUP))]).await;
    assert_eq!(code(shared, "new").await, None);
    cluster.sync_names().await.unwrap();
}
