//! State for the file handles that programs keep, as NFS servers do: the generation of inodes, and searches
//! for the names of directories ([`crate::operations::handles`]).

use std::collections::HashMap;

use cairn_proto::checksum::crc32c;
use parking_lot::Mutex;

/// Maximum number of threads that are recorded as looking for the name of a `.snapshot`.
const MAX_SEARCHES: usize = 1024;

/// Returns the generation of all inodes of a cluster but its root.
///
/// Inode numbers are never reused, so one generation is enough. It differs between clusters, so that a handle
/// of one does not lead to a file of another that is mounted in its place.
pub(crate) fn generation_of(cluster_id: &str) -> u64 {
    u64::from(crc32c(cluster_id.as_bytes()).max(1))
}

/// Directories about to be read for the name of their `.snapshot`, by the thread that will read them.
#[derive(Default)]
pub(crate) struct Searches(Mutex<HashMap<u32, u64>>);

impl Searches {
    /// Records that the thread is about to read this directory.
    pub(crate) fn begin(&self, pid: u32, directory: u64) {
        let mut searches = self.0.lock();
        if searches.len() >= MAX_SEARCHES {
            searches.clear();
        }
        searches.insert(pid, directory);
    }

    /// Ends the search of a thread that opens a directory. Returns whether it was a search in this directory.
    pub(crate) fn end(&self, pid: u32, directory: u64) -> bool {
        let mut searches = self.0.lock();
        !searches.is_empty() && searches.remove(&pid) == Some(directory)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_is_its_thread_s_and_is_over_with_the_next_directory() {
        let searches = Searches::default();
        searches.begin(7, 5);
        assert!(!searches.end(8, 5) && searches.end(7, 5) && !searches.end(7, 5));
        searches.begin(7, 5);
        assert!(!searches.end(7, 6) && !searches.end(7, 5));
    }

    #[test]
    fn clusters_have_generations_of_their_own() {
        let of = generation_of;
        assert_eq!(of("a"), of("a"));
        assert_ne!(of("a"), of("b"));
        assert!((1..=u64::from(u32::MAX)).contains(&of("")), "0 is the root's");
    }
}
