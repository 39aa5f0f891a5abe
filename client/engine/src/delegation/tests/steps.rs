//! Random changes of delegated directories.

use bytes::Bytes;
use cairn_proto::acl::{ACCESS, DEFAULT};
use cairn_proto::fs;
use cairn_proto::fs::FileKind;
use proptest::prelude::*;

/// Directories and names are chosen by number, so that operations collide.
#[derive(Debug, Clone)]
pub(super) enum Step {
    Make {
        kind: FileKind,
        at: (usize, u8),
        mode: u32,
        umask: u32,
    },
    Link {
        inode: usize,
        at: (usize, u8),
    },
    Unlink {
        at: (usize, u8),
    },
    Rmdir {
        at: (usize, u8),
    },
    Rename {
        from: (usize, u8),
        to: (usize, u8),
        no_replace: bool,
    },
    SetAttr {
        inode: usize,
        ask: Box<fs::SetAttr>,
    },
    SetXattr {
        inode: usize,
        name: &'static [u8],
        value: Bytes,
        mode: fs::XattrMode,
        drop_setgid: bool,
    },
    RemoveXattr {
        inode: usize,
        name: &'static [u8],
    },
    /// Another client forgets everything local, and has the existing tree delegated.
    DelegateExisting,
}

const NAMES: [&[u8]; 6] = [ACCESS, ACCESS, DEFAULT, DEFAULT, b"user.a", b"security.b"];

/// Returns an encoded access control list: equivalent to a mode, or with an additional user and mask.
fn list(bits: u32, longer: bool) -> Bytes {
    let of = |shift: u32| (bits >> shift & 7) as u16;
    let nobody = u32::MAX;
    let entries = match longer {
        false => vec![(1u16, of(6), nobody), (4, of(3), nobody), (0x20, of(0), nobody)],
        true => {
            vec![(1, of(6), nobody), (2, 6, 7), (4, 5, nobody), (0x10, of(3), nobody), (0x20, of(0), nobody)]
        }
    };
    let mut bytes = 2u32.to_le_bytes().to_vec();
    for (tag, permissions, id) in entries {
        bytes.extend([tag.to_le_bytes(), permissions.to_le_bytes()].concat());
        bytes.extend(id.to_le_bytes());
    }
    bytes.into()
}

fn xattr() -> impl Strategy<Value = Step> {
    let mode = prop_oneof![
        3 => Just(fs::XattrMode::Set),
        1 => Just(fs::XattrMode::Create),
        1 => Just(fs::XattrMode::Replace)
    ];
    let value = prop_oneof![
        4 => (0u32..0o1000, any::<bool>()).prop_map(|(bits, longer)| list(bits, longer)),
        1 => Just(Bytes::new()),
        1 => Just(Bytes::from_static(b"none")),
    ];
    let name = prop::sample::select(&NAMES[..]);
    prop_oneof![
        3 => (0usize..8, name.clone(), value, mode, any::<bool>()).prop_map(
            |(inode, name, value, mode, drop_setgid)| Step::SetXattr { inode, name, value, mode, drop_setgid }
        ),
        1 => (0usize..8, name).prop_map(|(inode, name)| Step::RemoveXattr { inode, name }),
    ]
}

fn place() -> impl Strategy<Value = (usize, u8)> {
    (0usize..4, 0u8..5)
}

/// Returns random steps.
pub(super) fn step() -> impl Strategy<Value = Step> {
    let kind = prop_oneof![
        3 => Just(FileKind::File),
        3 => Just(FileKind::Directory),
        1 => Just(FileKind::Symlink),
        1 => Just(FileKind::Fifo)
    ];
    let times = (any::<bool>(), any::<bool>(), prop::option::of(0i64..9_000), prop::option::of(0i64..9_000));
    let owners = (prop::option::of(0u32..3), prop::option::of(0u32..3), prop::option::of(0u32..0o10000));
    let size = prop_oneof![3 => Just(None), 1 => Just(Some(0))];
    let ask = (times, owners, size).prop_map(
        |((atime_now, mtime_now, atime_ns, mtime_ns), (uid, gid, mode), size)| {
            Box::new(fs::SetAttr {
                size,
                uid,
                gid,
                mode,
                atime_now,
                mtime_now,
                atime_ns,
                mtime_ns,
                ..Default::default()
            })
        },
    );
    prop_oneof![
        6 => (kind, place(), 0u32..0o10000, 0u32..0o1000).prop_map(|(kind, at, mode, umask)| Step::Make { kind, at, mode, umask }),
        2 => (0usize..8, place()).prop_map(|(inode, at)| Step::Link { inode, at }),
        2 => place().prop_map(|at| Step::Unlink { at }),
        2 => place().prop_map(|at| Step::Rmdir { at }),
        4 => (place(), place(), any::<bool>())
            .prop_map(|(from, to, no_replace)| Step::Rename { from, to, no_replace }),
        2 => (0usize..8, ask).prop_map(|(inode, ask)| Step::SetAttr { inode, ask }),
        4 => xattr(),
        1 => Just(Step::DelegateExisting),
    ]
}
