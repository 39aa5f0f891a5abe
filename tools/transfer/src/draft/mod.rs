//! Drafts: files under a hidden name beside their target, which take its name when they are complete.
//!
//! | name | of | removed by another copy |
//! |---|---|---|
//! | `.NAME.cairn-part-RANDOM` | a file | unless it is locked; a copier that loses a draft begins again |
//! | `.NAME.cairn-part-VERSION` | a large file, to be continued | unless it is locked or may still be continued |
//! | `.NAME.cairn-put-RANDOM` | a pipe, the library, earlier versions | if its writer is known to be dead, or it is old |
//!
//! A draft that is written in several steps is locked. One with a version in its name only ever gets that version's
//! bytes at their own offsets and is never shortened, so no order of writers can leave wrong bytes in it.

mod cluster;
mod local;

use std::time::Duration;

use cairn_cli::path_error::{At, PathError};
use cairn_engine::filesystem::drafts::{BOOT, Writer};
use cairn_engine::filesystem::{hidden_name, is_draft_name, temporary_name};

pub use self::cluster::ClusterDraft;
pub use self::local::LocalDraft;
use super::source::age_of;
use super::{Item, MAX_INLINE_FILE, Side};

/// Size from which on a copy can be continued. Smaller files are copied again.
const MIN_CONTINUED: u64 = 64 << 20;
/// Time without a change after which any draft without a lock is removed.
const MAX_IDLE: Duration = Duration::from_secs(7 * 24 * 3600);
const PART: &str = ".cairn-part-";
const TOKEN_DIGITS: usize = 12;
/// The owner's permissions to read and write, which every draft has.
pub const PRIVATE: u32 = 0o600;

/// Returns a new name for a draft of `to`.
pub fn beside(to: &Side) -> Side {
    to.beside(&temporary_name(to.name(), "part"))
}

/// A draft that outlasts an interruption.
pub struct Lasting {
    pub place: Side,
    size: u64,
    /// The owner and the widest mode with which it is created.
    uid: u32,
    mode: u32,
}

impl Lasting {
    /// Returns the draft for a copy of this version of `item`, if it is large enough to have one.
    pub fn of(to: &Side, item: &Item, uid: u32, mode: u32, umask: u32) -> Option<Lasting> {
        let attr = &item.attr;
        (attr.size >= MIN_CONTINUED).then(|| {
            let version = format!(
                "{:?}",
                (item.id(), attr.size, attr.mtime_ns, attr.ctime_ns, attr.version, uid, mode, umask)
            );
            // After a power failure, a local file may be longer than what has reached the disk.
            let boot: &[u8] = if to.client().is_none() { &BOOT } else { b"" };
            let token = blake3::hash(&[version.as_bytes(), boot, to.name()].concat()).to_hex();
            let place = to.beside(&hidden_name(to.name(), &format!("{PART}{}", &token[..TOKEN_DIGITS])));
            Lasting { place, size: attr.size, uid, mode: mode | PRIVATE }
        })
    }

    /// Whether a file with the draft's name can be one that an earlier run has left.
    fn may_be(&self, found: &Item) -> bool {
        let attr = &found.attr;
        found.is_file()
            && attr.nlink == 1
            && attr.size <= self.size
            && attr.uid == self.uid
            && attr.mode & (!self.mode | PRIVATE) == PRIVATE
    }
}

/// Whether a draft is worth continuing after this error. On a full disk, a hidden file must not keep the space.
fn outlasts(error: &PathError) -> bool {
    !(matches!(error, PathError::Changed(..)) || error.is_lack_of_space())
}

/// Returns the name, shortened if it is very long, of the target of a file's draft.
pub fn target_of(draft: &[u8]) -> Option<&[u8]> {
    draft.get(1..draft.len().checked_sub(TOKEN_DIGITS)?)?.strip_suffix(PART.as_bytes())
}

/// Returns the names of the drafts in a directory that begin with `prefix`.
pub async fn names_in(directory: &Side, prefix: &[u8]) -> Result<Vec<Vec<u8>>, PathError> {
    let is_wanted = |name: &Vec<u8>| name.starts_with(prefix) && is_draft_name(name);
    match directory {
        Side::Local(path) => tokio::task::block_in_place(|| {
            Ok(crate::local::names(path).at(path)?.map_while(Result::ok).filter(is_wanted).collect())
        }),
        Side::Cluster(client, path) => {
            let (mut names, mut after) = (Vec::new(), prefix.to_vec().into());
            loop {
                let page = client.cluster().list(client.cred(), path.node(), after, 64).await.at(path)?;
                names.extend(page.entries.iter().map(|entry| entry.name.to_vec()).filter(is_wanted));
                match page.entries.last().filter(|last| !page.end && last.name.starts_with(prefix)) {
                    Some(last) => after = last.name.clone(),
                    None => return Ok(names),
                }
            }
        }
    }
}

/// Removes the abandoned drafts of `to`, except the one that is to be continued.
pub async fn sweep_beside(to: &Side, except: Option<&Lasting>) {
    let sample = temporary_name(to.name(), "part");
    let prefix = &sample[..sample.len() - TOKEN_DIGITS - "part-".len()];
    for name in names_in(&to.parent(), prefix).await.unwrap_or_default() {
        if except.is_none_or(|lasting| lasting.place.name() != name) {
            sweep(&to.beside(&name), true).await;
        }
    }
}

/// Removes a draft if it is abandoned. `is_superseded`: no later run will continue it. A failure is none of the copy: the
/// draft may be another user's.
pub async fn sweep(draft: &Side, is_superseded: bool) {
    let Ok(Some(found)) = draft.item(false, false).await else { return };
    let is_old = age_of(found.attr.ctime_ns) > MAX_IDLE;
    let is_of_file = target_of(draft.name()).is_some();
    if found.is_directory()
        || is_of_file && !is_old && !is_superseded && found.attr.size > MAX_INLINE_FILE as u64
    {
        return;
    }
    let writer = match draft {
        _ if !found.is_file() => Writer::Unknown,
        Side::Local(path) => local::writer_of(path),
        Side::Cluster(client, _) => client.cluster().writer_of_draft(found.attr.inode).await,
    };
    if writer == Writer::Dead || writer == Writer::Unknown && (is_of_file || is_old) {
        let _ = draft.remove(false, false).await;
    }
}

#[cfg(test)]
mod tests {
    use cairn_engine::fs;

    use super::*;

    fn lasting(to: &Side, change: fn(&mut fs::Attr)) -> Lasting {
        let mut attr = fs::Attr { size: MIN_CONTINUED, ..Default::default() };
        change(&mut attr);
        Lasting::of(to, &Item::plain(attr), nix::unistd::geteuid().as_raw(), PRIVATE, 0).unwrap()
    }

    #[test]
    fn only_a_copy_of_the_same_version_is_continued() {
        let of = |name: &str, change| lasting(&Side::Local(name.into()), change).place.name().to_vec();
        let name = of("disk.img", |_| ());
        assert!(is_draft_name(&name) && target_of(&name) == Some(b"disk.img"));
        assert_eq!(name, of("disk.img", |_| ()));
        let changes: [fn(&mut fs::Attr); 4] =
            [|it| it.size += 1, |it| it.mtime_ns += 1, |it| it.ctime_ns += 1, |it| it.inode += 1];
        assert!(changes.into_iter().all(|change| name != of("disk.img", change)));
        let [one, other] = [254, 255].map(|length| of(&"n".repeat(length), |_| ()));
        assert!(cairn_proto::path::check_name(&one).is_ok() && one != other);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_draft_has_one_writer_and_is_swept_only_without_it() {
        let dir = tempfile::tempdir().unwrap();
        let to = Side::Local(dir.path().join("f"));
        let draft = lasting(&to, |_| ());
        let first = LocalDraft::resume(&draft).unwrap();
        first.file.set_len(7).unwrap();
        assert!(LocalDraft::resume(&draft).is_none());
        sweep_beside(&to, None).await;
        drop(first);
        sweep_beside(&to, Some(&draft)).await;
        assert_eq!(LocalDraft::resume(&draft).unwrap().offset, 7);
        let of_pipe = to.beside(&temporary_name(b"f", "put"));
        std::fs::write(of_pipe.path(), "").unwrap();
        sweep_beside(&to, None).await;
        assert!(!draft.place.path().exists() && of_pipe.path().exists());
    }
}
