//! Keeps `sync` from losing files on a local target that ignores case, such as exFAT.
//!
//! There, a new name may lead to a file that is about to be removed, or to the copy of another source. Such a name waits
//! until the rest of its directory is done. Only a listing tells then: with FUSE, each spelling may have an inode number and
//! cached attributes of its own.

use std::collections::{HashMap, HashSet};
use std::hash::{DefaultHasher, Hasher};
use std::path::Path;

use cairn_cli::path_error::{At, PathError};
use tokio::task::block_in_place;

use super::compare::Action;
use super::{Job, local};

/// The names that are new in one directory of the target.
#[derive(Default)]
pub(super) struct NewNames {
    seen: HashSet<u64>,
    waiting: Vec<Job>,
}

impl NewNames {
    /// Returns the job, unless it has to wait.
    pub(super) fn admit(&mut self, job: Job) -> Option<Job> {
        let is_new = job.action == Action::Copy && job.old.is_none() && job.to.client().is_none();
        if is_new && (!self.seen.insert(folded(job.to.name())) || exists(&job)) {
            self.waiting.push(job);
            return None;
        }
        Some(job)
    }

    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Returns waiting jobs that can run together, or why they must not run. All other jobs in `directory` must have ended.
    pub(super) async fn release(
        &mut self,
        directory: &Path,
    ) -> Result<Vec<Result<Job, PathError>>, PathError> {
        let mut spellings = block_in_place(|| self.spellings_in(directory)).at(directory)?;
        let mut released = Vec::new();
        for job in std::mem::take(&mut self.waiting) {
            match spellings.remove(&folded(job.to.name())) {
                Some(listed) => released.push(checked(job, &listed).await),
                None => self.waiting.push(job),
            }
        }
        Ok(released)
    }

    /// Returns how a directory spells each waiting name.
    fn spellings_in(&self, directory: &Path) -> std::io::Result<HashMap<u64, Vec<Vec<u8>>>> {
        let mut spellings: HashMap<u64, Vec<Vec<u8>>> =
            self.waiting.iter().map(|job| (folded(job.to.name()), Vec::new())).collect();
        for name in local::names(directory)? {
            let name = name?;
            if let Some(listed) = spellings.get_mut(&folded(&name)) {
                listed.push(name);
            }
        }
        Ok(spellings)
    }
}

/// Fails if a job would replace the copy of another source. `listed`: the spellings of its name in the target.
async fn checked(job: Job, listed: &[Vec<u8>]) -> Result<Job, PathError> {
    if let [other] = listed
        && other.as_slice() != job.to.name()
        && exists(&job)
        && job.from.beside(other).item(false, false).await?.is_some()
    {
        let other = String::from_utf8_lossy(other);
        return Err(job.to.says(&format!(
            "not copied: the target ignores case, and has {other}; rename or exclude one of them"
        )));
    }
    Ok(Job { looks_up: !listed.is_empty(), ..job })
}

fn exists(job: &Job) -> bool {
    job.to.path().symlink_metadata().is_ok()
}

/// Returns a hash that all spellings of a name share.
fn folded(name: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    match std::str::from_utf8(name) {
        Ok(text) => hasher.write(text.to_uppercase().as_bytes()),
        Err(_) => hasher.write(&name.to_ascii_uppercase()),
    }
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Item, Side};

    #[tokio::test(flavor = "multi_thread")]
    async fn spellings_of_one_name_take_turns_and_do_not_replace_each_other() {
        let from = tempfile::tempdir().unwrap();
        let to = tempfile::tempdir().unwrap();
        let job = |name: &str| {
            Job::new(Side::Local(from.path().join(name)), Item::default(), Side::Local(to.path().join(name)))
        };
        let mut names = NewNames::default();
        assert_eq!(
            ["AB", "Ab", "ab", "c"].map(|name| names.admit(job(name)).is_some()),
            [true, false, false, true]
        );
        for has_more in [true, false] {
            let released = names.release(to.path()).await.unwrap();
            assert!(released.len() == 1 && released[0].is_ok());
            assert_eq!(names.has_waiting(), has_more);
        }

        // A lookup finds `low`, but the listing has only `LOW`.
        std::fs::write(to.path().join("low"), "").unwrap();
        assert!(names.admit(job("low")).is_none());
        let listed = [b"LOW".to_vec()];
        assert!(checked(job("low"), &listed).await.is_ok(), "the source was renamed");
        std::fs::write(from.path().join("LOW"), "").unwrap();
        assert!(checked(job("low"), &listed).await.is_err());
    }
}
