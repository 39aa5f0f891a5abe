//! Finds sealed replicas whose files were removed behind the datanode's back. Listing the directories takes seconds, where
//! a scrub takes days.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::{Directory, Replica, ReplicaState, Store};

/// Time for which a listing of the replicas waits for the search.
const SEARCH_TIME: Duration = Duration::from_secs(1);

fn files(dir: &Directory, chunk: u64) -> [PathBuf; 2] {
    [dir.data_path(chunk), dir.sums_path(chunk)]
}

fn lacks_file(replica: &Replica) -> bool {
    files(replica.dir(), replica.chunk())
        .iter()
        .any(|path| matches!(replica.dir().disk().look(path), Ok(None)))
}

impl Store {
    /// Reports the replicas in `dir` that lack a file as bad. Returns false if `stop` has ended the search.
    pub(crate) fn report_vanished(&self, dir: &Directory, stop: impl Fn() -> bool) -> bool {
        let mut groups = vec![Vec::new(); 256];
        dir.chunks.read().iter().for_each(|chunk| groups[(chunk & 0xff) as usize].push(*chunk));
        for chunks in groups.into_iter().filter(|chunks| !chunks.is_empty()) {
            if stop() || !dir.is_usable() {
                return false;
            }
            let names: BTreeSet<_> = match dir.disk().list(&dir.subdirectory(chunks[0])) {
                Err(error) if error.kind() != ErrorKind::NotFound => continue,
                names => names.into_iter().flatten().collect(),
            };
            let is_listed = |path: &PathBuf| path.file_name().is_some_and(|name| names.contains(name));
            for chunk in chunks.into_iter().filter(|chunk| !files(dir, *chunk).iter().all(is_listed)) {
                // It may have been deleted or moved since the listing.
                if let Ok(lock) = self.lock_chunk(chunk)
                    && let Ok(replica) = self.get_locked(&lock)
                    && replica.phase() == ReplicaState::Sealed
                    && lacks_file(&replica)
                {
                    self.report_bad(&replica, "one of its files has vanished");
                }
            }
        }
        true
    }

    /// Searches all directories for a moment, and leaves the rest to the scrubber.
    pub(crate) fn search_vanished(&self) {
        let deadline = Instant::now() + SEARCH_TIME;
        self.on_each_directory(|dir| {
            if !self.report_vanished(dir, || Instant::now() >= deadline) {
                dir.is_search_due.store(true, Ordering::Relaxed);
            }
        });
    }

    /// Whether a replica was found bad, and lacks a file.
    pub(crate) fn has_vanished(&self, chunk: u64) -> bool {
        self.reports.is_bad(chunk) && self.find(chunk).is_ok_and(|replica| lacks_file(&replica))
    }
}

#[cfg(test)]
mod tests {
    use crate::store::tests::{copy_in, open};

    #[test]
    fn replicas_without_a_file_are_reported_and_no_others() {
        let place = tempfile::tempdir().unwrap();
        let store = open(&[place.path()], None).unwrap();
        let (dir, chunks) = (&store.dirs()[0], [1, 2, 3, 257]);
        for chunk in chunks {
            copy_in(&store, chunk, b"content").unwrap();
        }
        std::fs::remove_file(dir.data_path(1)).unwrap();
        std::fs::remove_file(dir.sums_path(2)).unwrap();
        std::fs::remove_dir_all(dir.subdirectory(3)).unwrap();
        assert!(store.report_vanished(dir, || false));
        assert_eq!(chunks.map(|chunk| store.has_vanished(chunk)), [true, true, true, false]);
        assert_eq!(store.reports().take().bad.into_keys().collect::<Vec<_>>(), [1, 2, 3]);
    }
}
