//! Mappings below a quota that has no room.

use std::os::unix::fs::FileExt;
use std::path::Path;

use cairn_engine::Config;
use cairn_host::Env;
use cairn_host::tls::Tls;
use cairn_proto::{ROOT_INODE, fs};
use serde_json::Value;

use crate::several_mounts::kernel_caches::Mapping;
use crate::support::one_mount::can_mount;
use crate::support::two_mounts::{MountPoint, Mounted, TwoMounts, open, wait_until};
use crate::support::{Cluster, text};

const BLOCK: u64 = 512 << 10;
const MAX_OVERDRAFT: u64 = 4 << 30;

/// A mount with a user's certificate. The leader rejects its pages once the overdraft of `/full` is used up.
pub struct UserMount {
    point: Mounted,
    pub cluster: Cluster,
    config: Config,
}

impl UserMount {
    /// Mounts a cluster in which `/full` has a small quota and these empty files.
    pub fn up(names: &[&str]) -> Option<UserMount> {
        let point = Mounted(can_mount().then(MountPoint::new)?);
        let cluster = Cluster::up(&["--secure", "--datanodes", "3"]);
        limit(&cluster, "/full", names, BLOCK);
        cluster.ok(&["chown", "-R", "61000:61000", "/"]);
        cluster.ok(&["chmod", "-R", "777", "/"]);

        let ca = cluster.dir().join("ca");
        cluster.ok(&["ca", "user", "anna", "--ca", text(&ca), "--uid", "61000", "--gid", "61000"]);
        let options = format!("noallow_other,tls={}", text(&ca.join("users/anna")));
        let log = cluster.dir().join("logs/mount.log");
        let mut mount =
            cluster.command(&["mount", "--daemon", "--log-file", text(&log), "-o", &options, text(&point.0)]);
        let mounted = mount.env_remove("CAIRN_TLS").output().unwrap();
        assert!(mounted.status.success(), "{mounted:?}");
        Some(UserMount { point, config: config_of(&cluster), cluster })
    }

    pub fn point(&self) -> &Path {
        &self.point.0
    }

    pub fn exhaust_overdraft(&self) {
        exhaust(self.config.clone(), "/full");
    }
}

fn limit(cluster: &Cluster, directory: &str, names: &[&str], bytes: u64) {
    cluster.ok(&["mkdir", directory]);
    names.iter().for_each(|name| _ = cluster.ok(&["touch", &format!("{directory}/{name}")]));
    cluster.ok(&["quota", "set", directory, "--bytes", &bytes.to_string()]);
}

fn config_of(cluster: &Cluster) -> Config {
    let status: Value = serde_json::from_str(&cluster.cluster_verb(&["status", "--json"])).unwrap();
    let namenode = status["nodes"].as_array().into_iter().flatten().filter(|node| node["name"] == "nn1");
    let namenodes = namenode.filter_map(|node| node["address"].as_str().map(String::from)).collect();
    let certificate = cluster.dir().join("ca/users/client");
    let machine = Env::secured(certificate.exists().then(|| Tls::load(&certificate).unwrap()));
    Config { namenodes, machine, ..Default::default() }
}

/// Uses up the overdraft of a quota of one block. It starts no process, whose `exec` would flush the test's open files.
fn exhaust(config: Config, directory: &str) {
    let at = |name: &str| fs::NodeRef { inode: ROOT_INODE, path: format!("{directory}/{name}").into() };
    let new = |name: &str| fs::CreateFile { at: Some(at(name)), mode: 0o666, ..Default::default() };
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let (client, root) = (cairn_engine::Cluster::connect(config).await.unwrap(), fs::Cred::root());
        let filler = client
            .put_small(&root, new("filler"), vec![0; BLOCK as usize].into(), None, false)
            .await
            .unwrap();
        // All extents name the same bytes.
        let block = client.layout(&root, at("filler"), false, 0, BLOCK).await.unwrap().extents[0];
        let commit = fs::FileCommit {
            target: Some(fs::file_commit::Target::Inode(filler.inode)),
            extents: (1..=MAX_OVERDRAFT / BLOCK)
                .map(|number| fs::Extent { file_offset: number * BLOCK, ..block })
                .collect(),
            is_admitted: true,
            ..Default::default()
        };
        let done =
            client.mutate(&root, fs::mutation::Op::Commit(fs::CommitExtents { files: vec![commit] })).await;
        assert!(
            matches!(&done, Ok(fs::outcome::Result::Commit(done)) if done.files[0].is_overdrawn),
            "{done:?}"
        );
        client.close().await.unwrap();
    });
}

#[test]
fn stores_are_kept_after_others_have_used_up_the_overdraft_and_further_holes_are_refused() {
    let Some(mounts) = TwoMounts::up("30") else { return };
    let names = ["changed", "read"];
    limit(&mounts.cluster, "/full", &names, BLOCK);
    let files = names.map(|name| open(&mounts.second.join("full").join(name)));
    files.iter().for_each(|file| file.set_len(8192).unwrap());
    let [changed, read] = &files;
    let reads_hole = |file: &std::fs::File| file.read_exact_at(&mut [0], 4096).is_ok();
    assert!(reads_hole(changed));
    let map = |file: &std::fs::File| Mapping::new(file, libc::PROT_READ | libc::PROT_WRITE);
    let mapping = map(changed);
    assert_eq!(mapping.byte(0), Some(0));
    exhaust(config_of(&mounts.cluster), "/full");
    mapping.store(b'N');
    drop(mapping);
    changed.sync_all().unwrap();
    assert!(mounts.cluster.ok(&["cat", "/full/changed"]).starts_with('N'));
    wait_until("the cached hole is dropped", || !reads_hole(changed));
    assert_eq!((reads_hole(read), map(changed).byte(4096)), (true, None));
    mounts.cluster.ok(&["quota", "set", "/full", "--bytes", "8G"]);
    wait_until("the hole has room", || map(changed).byte(4096) == Some(0));
}
