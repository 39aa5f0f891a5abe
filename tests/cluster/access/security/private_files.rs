//! What a user gets with requests that the commands never send.

use cairn_engine::Config;
use cairn_host::Env;
use cairn_host::tls::Tls;
use cairn_proto::ROOT_INODE;
use cairn_proto::fs::{self as messages, Cred, Extent, NodeRef};
use cairn_proto::path::by_inode;

use super::{ErrorCode, addresses, request, request_from, response, run_as, user};
use crate::support::{Cluster, text};

fn at(path: &'static str) -> NodeRef {
    NodeRef { inode: ROOT_INODE, path: path.into() }
}

/// Writes `/t/home/secret`, and `/t/public`, whose two extents have a private byte between them. Returns the first's inode.
async fn write_neighbours(root: &cairn_engine::Cluster) -> u64 {
    let cred = Cred::root();
    let new = |path| messages::CreateFile { at: Some(at(path)), mode: 0o644, ..Default::default() };
    let secret =
        root.put_small(&cred, new("/t/home/secret"), "ab!cd".into(), None, true).await.unwrap().inode;
    let all = root.layout(&cred, by_inode(secret), false, 0, 5).await.unwrap().extents[0];
    let part =
        |file_offset, from| Extent { file_offset, chunk_offset: all.chunk_offset + from, length: 2, ..all };
    let target = Some(messages::file_commit::Target::Create(new("/t/public")));
    let files =
        vec![messages::FileCommit { target, extents: vec![part(0, 0), part(2, 3)], ..Default::default() }];
    root.mutate(&cred, messages::mutation::Op::Commit(messages::CommitExtents { files })).await.unwrap();
    secret
}

#[test]
fn neither_a_shared_chunk_nor_an_inode_number_leads_to_a_private_file() {
    crate::support::isolation::become_cluster_root();
    let cluster = super::secure();
    cluster.ok(&["mkdir", "-p", "/t/home"]);
    cluster.ok(&["chmod", "777", "/t"]);
    cluster.ok(&["chmod", "700", "/t/home"]);
    let (runtime, cred) = (tokio::runtime::Runtime::new().unwrap(), Cred::root());
    let connect = |name, options: &str| {
        let certificate = user(&cluster, name, &Vec::from_iter(options.split(' ')));
        let machine = Env::secured(Some(Tls::load(&certificate).unwrap()));
        let config = Config { namenodes: addresses(&cluster).0, machine, ..Config::default() };
        (certificate, runtime.block_on(cairn_engine::Cluster::connect(config)).unwrap())
    };
    let writer = connect("writer", "--uid 0 --gid 0").1;
    let secret = runtime.block_on(write_neighbours(&writer));
    runtime.block_on(writer.close()).unwrap();
    let (digest, chunks) = (blake3::hash(b"ab!cd").to_string(), ["chunks", "--json", "/t/public"]);
    cluster.wait_for("the seal", |_| cluster.ok(&chunks).contains(&digest));
    let anna = connect("anna", "--uid 1000 --gid 1000");
    let by_number = runtime.block_on(anna.1.layout(&cred, by_inode(secret), false, 0, 5));
    assert_eq!(by_number.unwrap_err().code, ErrorCode::PermissionDenied);
    let open = messages::mutation::Op::Open(messages::OpenInode { inode: secret });
    assert_eq!(runtime.block_on(anna.1.mutate(&cred, open)).unwrap_err().code, ErrorCode::PermissionDenied);

    let tenant = connect("tenant", "--uid 0 --gid 0 --subdir /t");
    for is_on in [true, false] {
        for ((certificate, client), is_root) in [(&anna, false), (&tenant, true)] {
            assert_eq!(run_as(&cluster, Some(certificate), &["cat", "/t/public"]).stdout, b"abcd");
            let shown = String::from_utf8(run_as(&cluster, Some(certificate), &chunks).stdout).unwrap();
            assert_eq!(shown.contains(&digest), !is_on, "{shown}");
            let layout = runtime.block_on(client.layout(&cred, at("/t/public"), false, 0, 4)).unwrap();
            let by_id = runtime.block_on(client.chunk(layout.chunks[0].chunk)).unwrap();
            let reads = |chunk, length| {
                may_read(&cluster, certificate, chunk, layout.extents[0].chunk_offset, length)
            };
            assert!(reads(&layout.chunks[0], 2));
            assert_eq!([reads(&layout.chunks[0], 3), reads(&by_id, 3)], [!is_on, !is_on && is_root]);
        }
        let advice = String::from_utf8(cluster.run(&["doctor"]).stdout).unwrap();
        assert_eq!(advice.contains("range_capabilities"), !is_on, "{advice}");
        cluster.ok(&["config", "set", "range_capabilities", "off"]);
    }
}

fn may_read(
    cluster: &Cluster,
    certificate: &std::path::Path,
    chunk: &messages::ChunkInfo,
    offset: u64,
    length: u64,
) -> bool {
    let messages::ReplicaInfo { address, capability, .. } = chunk.replicas[0].clone();
    let read =
        cairn_engine::data::Read { chunk: chunk.chunk, offset, length, capability, ..Default::default() };
    let status = cluster.status().unwrap();
    match request_from(
        &address,
        certificate,
        status["cluster_id"].as_str().unwrap(),
        request::Kind::Read(read),
    ) {
        response::Kind::Data(_) => true,
        response::Kind::Failure(failure) => {
            assert_eq!(failure.error.unwrap().code, ErrorCode::InvalidCapability as u32);
            false
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn writes_to_an_open_file_are_stored_after_it_has_become_private() {
    use cairn_engine::filesystem::{FileSystem, OpenOptions, User};
    crate::support::isolation::become_cluster_root();
    let cluster = super::secure();
    for command in ["mkdir /d", "touch /d/f", "chmod 666 /d/f"] {
        cluster.ok(&Vec::from_iter(command.split(' ')));
    }
    let tls = Tls::load(&user(&cluster, "anna", &["--uid", "7000", "--gid", "7000"])).unwrap();
    let (namenodes, machine) = (addresses(&cluster).0, Env::secured(Some(tls)));
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let files = FileSystem::connect(Config { namenodes, machine, ..Config::default() }, &User::current())
            .await
            .unwrap();
        let mut file = OpenOptions::new().read(true).write(true).open(&files, "/d/f").await.unwrap();
        file.write_at(0, "a".into()).await.unwrap();
        cluster.ok(&["chmod", "700", "/d", "/d/f"]);
        file.write_at(1, "bc".into()).await.unwrap();
        file.sync_all().await.unwrap();
        file.set_len(2).await.unwrap();
        assert_eq!(file.read_at(0, 3).await.unwrap(), "ab");
    });
    assert_eq!(cluster.ok(&["cat", "/d/f"]), "ab");
}

#[test]
fn only_the_open_descriptors_of_a_users_mount_outlast_a_chmod_also_after_a_restart() {
    use std::os::unix::fs::FileExt;
    if !crate::support::one_mount::can_mount() || !nix::unistd::geteuid().is_root() {
        return;
    }
    let cluster = super::secure();
    cluster.ok(&["mkdir", "/d"]);
    cluster.ok(&["touch", "/d/f", "/own"]);
    cluster.ok(&["chmod", "666", "/d/f"]);
    cluster.ok(&["chmod", "444", "/own"]);
    cluster.ok(&["chown", "1001", "/own"]);
    let user = user(&cluster, "anna", &["--uid", "1001", "--gid", "1001"]);
    let works = |args: &[&str]| cluster.command(args).env("CAIRN_TLS", &user).status().unwrap().success();
    assert!(!works(&["truncate", "-s", "1", "/own"]));
    let point = crate::support::two_mounts::MountPoint::new();
    assert!(works(&["mount", "--daemon", "-o", "noallow_other", text(&point)]));
    let file = crate::support::two_mounts::open(&point.join("d/f"));
    cluster.ok(&["chmod", "600", "/d/f"]);
    std::fs::File::open(point.join("d/f")).expect_err("a new descriptor");
    cluster.ok(&["chmod", "700", "/d"]);
    file.write_all_at(b"a", 0).unwrap();
    assert!(works(&["mount", "--restart", text(&point)]));
    file.write_all_at(b"bc", 1).and_then(|()| file.set_len(2)).and_then(|()| file.sync_all()).unwrap();
    drop(file);
    assert!(works(&["umount", text(&point)]));
    assert_eq!(cluster.ok(&["cat", "/d/f"]), "ab");
}

#[test]
fn an_acl_denies_new_descriptors_of_an_open_file_on_a_users_mount() {
    use crate::support::two_mounts::{MountPoint, open};
    if !crate::support::one_mount::can_mount()
        || !nix::unistd::geteuid().is_root()
        || !crate::support::prerequisites::is_installed("setfacl")
    {
        return;
    }
    let cluster = super::secure();
    cluster.ok(&["touch", "/f"]);
    cluster.ok(&["chmod", "666", "/f"]);
    let user = user(&cluster, "anna", &["--uid", "1001", "--gid", "1001"]);
    let (of_root, of_user) = (MountPoint::new(), MountPoint::new());
    cluster.ok(&["mount", "--daemon", text(&of_root)]);
    let mut mount = cluster.command(&["mount", "--daemon", "-o", "noallow_other", text(&of_user)]);
    assert!(mount.env("CAIRN_TLS", &user).status().unwrap().success());
    let file = open(&of_user.join("f"));
    let denied =
        std::process::Command::new("setfacl").args(["-m", "u:1001:-"]).arg(of_root.join("f")).status();
    assert!(denied.unwrap().success());
    std::fs::File::open(of_user.join("f")).expect_err("a new descriptor");
    drop(file);
    cluster.ok(&["umount", text(&of_user)]);
    cluster.ok(&["umount", text(&of_root)]);
}
