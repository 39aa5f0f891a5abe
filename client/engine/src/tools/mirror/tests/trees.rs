//! Changes trees at random, and describes them without the code under test.

use std::collections::BTreeMap;

use bytes::Bytes;
use cairn_proto::acl::{ACCESS, DEFAULT};
use cairn_proto::fs::FileKind;
use cairn_proto::fs::mutation::Op;
use cairn_proto::{ROOT_INODE, fs};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use crate::Cluster;
use crate::fake::at;

/// All that a mirror keeps of each name, by its path.
pub type Description = BTreeMap<String, String>;

struct Found {
    path: String,
    place: fs::NodeRef,
    attr: fs::Attr,
}

/// Returns a directory and all below it, each directory before its entries.
async fn walk(cluster: &Cluster, top: &str) -> Vec<Found> {
    let place = at(ROOT_INODE, top);
    let attr = cluster.stat(&fs::Cred::root(), place.clone(), false).await.unwrap();
    let mut all = vec![Found { path: String::new(), place, attr }];
    let mut next = 0;
    while let Some(Found { path, attr, .. }) = all.get(next) {
        next += 1;
        if attr.kind() == FileKind::Directory {
            let (path, inode) = (path.clone(), attr.inode);
            for entry in
                cluster.list(&fs::Cred::root(), at(inode, ""), Bytes::new(), 0).await.unwrap().entries
            {
                let name = str::from_utf8(&entry.name).unwrap();
                all.push(Found {
                    path: format!("{path}/{name}"),
                    place: at(inode, name),
                    attr: entry.attr.unwrap(),
                });
            }
        }
    }
    all
}

pub async fn describe(cluster: &Cluster, top: &str) -> Description {
    let (mut description, mut first_paths) = (Description::new(), BTreeMap::new());
    for Found { path, attr, .. } in walk(cluster, top).await {
        let own = at(attr.inode, "");
        let fs::Attr { kind, mode, uid, gid, size, allocated, mtime_ns, rdev, block_size, .. } = attr;
        let same_as = first_paths.entry(attr.inode).or_insert_with(|| path.clone());
        let mut text =
            format!("{:?}", (kind, mode, uid, gid, size, allocated, mtime_ns, rdev, block_size, same_as));
        if matches!(attr.kind(), FileKind::File | FileKind::Directory) {
            text += &format!(" policy {}+{} {:?}", attr.replication, attr.coding, attr.tiering);
        }
        let content = match attr.kind() {
            FileKind::File => cluster.open(&fs::Cred::root(), attr).read_at(0, size as usize).await.unwrap(),
            FileKind::Symlink => cluster.read_link(&fs::Cred::root(), own.clone()).await.unwrap(),
            _ => Bytes::new(),
        };
        text += &format!(" {content:?}");
        for name in cluster.list_xattr(&fs::Cred::root(), own.clone()).await.unwrap() {
            text += &format!(
                " {name:?}={:?}",
                cluster.get_xattr(&fs::Cred::root(), own.clone(), name.clone()).await.unwrap()
            );
        }
        description.insert(path, text);
    }
    description
}

/// An access control list that gives user 7 these permissions.
fn acl(permissions: u16) -> Bytes {
    let entries = [
        (1u16, 6, u32::MAX),
        (2, permissions, 7),
        (4, 0, u32::MAX),
        (0x10, 6, u32::MAX),
        (0x20, 0, u32::MAX),
    ];
    let mut bytes = 2u32.to_le_bytes().to_vec();
    for (tag, permissions, id) in entries {
        bytes.extend([&tag.to_le_bytes()[..], &permissions.to_le_bytes(), &id.to_le_bytes()].concat());
    }
    bytes.into()
}

/// Tries one change below `top`. There are few names, so that they are used again and replace each other.
pub async fn change(cluster: &Cluster, top: &str, fixed: &[&str], rng: &mut StdRng) {
    let all = walk(cluster, top).await;
    let of_kind = |kind| all.iter().filter(|found| found.attr.kind() == kind).collect::<Vec<_>>();
    let (directories, files) = (of_kind(FileKind::Directory), of_kind(FileKind::File));
    let directory = directories.choose(rng).unwrap();
    let new = Some(at(directory.attr.inode, ["a", "b", "c", "d"].choose(rng).unwrap()));
    let any = all.choose(rng).unwrap();
    let (place, own) = (Some(any.place.clone()), Some(at(any.attr.inode, "")));
    let is_fixed = |found: &Found| found.path.is_empty() || fixed.contains(&found.path.as_str());
    let (mode, uid, gid) = (rng.random_range(0..0o10000), rng.random_range(0..3), rng.random_range(0..3));
    let op = match (rng.random_range(0..24), files.choose(rng)) {
        (0..3, _) => Op::Mkdir(fs::Mkdir { at: new, mode, uid, gid, ..Default::default() }),
        (3..6, _) => Op::Create(fs::CreateFile {
            at: new,
            mode,
            uid,
            gid,
            block_size: 512 * u64::from(uid),
            ..Default::default()
        }),
        (6, _) if rng.random() => {
            Op::Symlink(fs::Symlink { at: new, target: format!("../{mode}").into(), uid, gid })
        }
        (6, _) => Op::Mknod(fs::Mknod {
            at: new,
            kind: rng.random_range(4..8),
            mode,
            uid,
            gid,
            rdev: mode,
            umask: 0,
        }),
        (7..10, Some(file)) => Op::Link(fs::Link { from: Some(file.place.clone()), at: new }),
        (10..13, _) if !is_fixed(any) => {
            Op::Rename(fs::Rename { from: place, to: new, mode: rng.random_range(0..3) })
        }
        (13..15, _) => {
            let Some(moved) = directories.choose(rng).filter(|found| !is_fixed(found)) else { return };
            Op::Rename(fs::Rename { from: Some(moved.place.clone()), to: new, mode: rng.random_range(0..3) })
        }
        (15, _) if any.attr.kind() != FileKind::Directory => {
            Op::Unlink(fs::Unlink { at: place, skip_trash: false, remover: 0, is_journal: false })
        }
        (15, _) if !is_fixed(any) => Op::Rmdir(fs::Rmdir { at: place, remover: 0 }),
        (16, _) => {
            let size = (any.attr.kind() == FileKind::File).then(|| rng.random_range(0..60));
            Op::SetAttr(fs::SetAttr { at: own, mode: Some(mode), uid: Some(uid), size, ..Default::default() })
        }
        (17..19, _) => {
            let name =
                Bytes::from_static([&b"user.a"[..], b"trusted.b", ACCESS, DEFAULT].choose(rng).unwrap());
            match rng.random_ratio(2, 3) {
                true => Op::SetXattr(fs::SetXattr {
                    at: own,
                    name,
                    value: acl(rng.random_range(0..8)),
                    ..Default::default()
                }),
                false => Op::RemoveXattr(fs::RemoveXattr { at: own, name }),
            }
        }
        (19, _) if any.attr.kind() == FileKind::Directory || any.attr.kind() == FileKind::File => {
            Op::SetReplication(fs::SetReplication {
                at: own,
                replication: rng.random_range(1..3),
                coding: Some(0),
                ..Default::default()
            })
        }
        (20, Some(file)) => {
            let (offset, length) = (rng.random_range(0..40), rng.random_range(1..20));
            Op::ClearRange(fs::ClearRange { inode: file.attr.inode, offset, length, ..Default::default() })
        }
        (_, Some(file)) => {
            let file = cluster.open(&fs::Cred::root(), file.attr);
            let bytes = vec![rng.random_range(b'a'..=b'z'); rng.random_range(1..30)];
            file.write_at(rng.random_range(0..50), bytes.into()).await.unwrap();
            file.flush().await.unwrap();
            return;
        }
        _ => return,
    };
    // Many make no sense, such as the removal of a directory with entries.
    let _ = cluster.mutate(&fs::Cred::root(), op).await;
}
