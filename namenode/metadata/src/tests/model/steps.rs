//! The random operations that the namespace and its model both take.

use proptest::prelude::*;

#[derive(Debug, Clone)]
pub enum Step {
    Create(String),
    Mkdir(String),
    Unlink(String),
    Rmdir(String),
    Link(String, String),
    Rename(String, String),
    Write(String, u64, u64),
    Truncate(String, u64),
    Clear(String, u64, u64, bool),
    Clone(String, u64, u64, String, u64),
    Copy(String, String),
    Chmod(String, u32),
    /// Path, whether it is the list that new entries inherit, and the permissions in it.
    Acl(String, bool, u32),
    /// Seals the chunk being written, and gathers every chunk whose bit is set into a new one.
    Compact(u64),
    /// Swaps this many of the pieces that were gathered last.
    Swap(usize),
    /// Purges every chunk that is dead.
    Purge,
    Quota(String, Option<u64>, Option<u64>),
    Discard(String),
    /// Index in the items of the trash, counted from the newest.
    Restore(usize),
    Empty(usize),
}

fn path() -> impl Strategy<Value = String> {
    prop::collection::vec(prop::sample::select(vec!["a", "b", "c"]), 1..4).prop_map(|parts| parts.join("/"))
}

fn limit(range: std::ops::Range<u64>) -> impl Strategy<Value = Option<u64>> {
    prop_oneof![1 => Just(None), 3 => range.prop_map(Some)]
}

pub fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => path().prop_map(Step::Create),
        3 => path().prop_map(Step::Mkdir),
        1 => path().prop_map(Step::Unlink),
        1 => path().prop_map(Step::Rmdir),
        1 => (path(), path()).prop_map(|(from, to)| Step::Link(from, to)),
        2 => (path(), path()).prop_map(|(from, to)| Step::Rename(from, to)),
        6 => (path(), 0u64..200, 1u64..80).prop_map(|(path, offset, length)| Step::Write(path, offset, length)),
        2 => (path(), 0u64..200).prop_map(|(path, size)| Step::Truncate(path, size)),
        2 => (path(), 0u64..200, 1u64..80, any::<bool>())
            .prop_map(|(path, offset, length, grow)| Step::Clear(path, offset, length, grow)),
        3 => (path(), 0u64..200, 1u64..80, path(), 0u64..200)
            .prop_map(|(from, offset, length, to, at)| Step::Clone(from, offset, length, to, at)),
        1 => (path(), path()).prop_map(|(from, to)| Step::Copy(from, to)),
        1 => (path(), 0u32..0o10000).prop_map(|(path, mode)| Step::Chmod(path, mode)),
        1 => (path(), any::<bool>(), 0u32..0o1000).prop_map(|(path, default, bits)| Step::Acl(path, default, bits)),
        2 => any::<u64>().prop_map(Step::Compact),
        4 => (1usize..12).prop_map(Step::Swap),
        1 => Just(Step::Purge),
        2 => (prop_oneof![1 => Just(String::new()), 4 => path()], limit(0..8), limit(0..150))
            .prop_map(|(path, names, bytes)| Step::Quota(path, names, bytes)),
        2 => path().prop_map(Step::Discard),
        1 => (0usize..3).prop_map(Step::Restore),
        1 => (0usize..3).prop_map(Step::Empty),
    ]
}
