//! Lets a listing continue through another handle. NFS servers open a directory again for each part, and seek.
//!
//! Offsets count entries ([`crate::directory`]), and only the stream of the same pass knows the name that a count stands
//! for. So an offset also has the number of its pass. That is 0 unless another pass of the directory is unfinished.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::directory::DirectoryStream;

/// The pass lies in bits 26 to 30, so that the offsets of 67 million entries fit programs of 32 bits.
const LOW_COUNTS: u64 = 1 << 26;
const PASSES: u64 = 32;
/// Maximum number of unfinished passes that a mount remembers.
const MAX_UNFINISHED: usize = 128;

/// A stream that may outlive its handle.
pub(crate) type SharedStream = Arc<tokio::sync::Mutex<DirectoryStream>>;

/// Returns the kernel's offset for a count in a pass.
pub(crate) fn join(pass: u64, count: u64) -> u64 {
    (count / LOW_COUNTS * PASSES + pass) * LOW_COUNTS + count % LOW_COUNTS
}

/// Returns the pass and the count of an offset.
pub(crate) fn split(offset: u64) -> (u64, u64) {
    (offset / LOW_COUNTS % PASSES, offset / LOW_COUNTS / PASSES * LOW_COUNTS + offset % LOW_COUNTS)
}

struct Pass {
    directory: u64,
    number: u64,
    stream: SharedStream,
    /// Another handle has continued it. Such a reader may ask for the end more than once.
    is_continued: bool,
}

/// The unfinished passes of one mount, the least recently used first.
#[derive(Default)]
pub(crate) struct DirectoryPasses(Mutex<VecDeque<Pass>>);

impl DirectoryPasses {
    /// Begins a pass with this stream, and returns its number.
    pub(crate) fn begin(&self, directory: u64, stream: &SharedStream) -> u64 {
        let mut passes = self.0.lock();
        passes.retain(|pass| !Arc::ptr_eq(&pass.stream, stream));
        let taken: Vec<u64> =
            passes.iter().filter(|pass| pass.directory == directory).map(|pass| pass.number).collect();
        let number = (0..PASSES).find(|number| !taken.contains(number)).unwrap_or_else(|| taken[0]);
        replace(&mut passes, Pass { directory, number, stream: stream.clone(), is_continued: false });
        number
    }

    /// Gives a pass to another stream, and returns the previous one.
    pub(crate) fn take_over(
        &self,
        directory: u64,
        number: u64,
        stream: &SharedStream,
    ) -> Option<SharedStream> {
        let pass = Pass { directory, number, stream: stream.clone(), is_continued: true };
        replace(&mut self.0.lock(), pass).filter(|previous| !Arc::ptr_eq(previous, stream))
    }

    /// Records that a stream has reported the end of its directory.
    pub(crate) fn finish(&self, stream: &SharedStream) {
        self.0.lock().retain(|pass| pass.is_continued || !Arc::ptr_eq(&pass.stream, stream));
    }
}

fn replace(passes: &mut VecDeque<Pass>, new: Pass) -> Option<SharedStream> {
    let same = passes.iter().position(|pass| (pass.directory, pass.number) == (new.directory, new.number));
    let previous = same.and_then(|at| passes.remove(at));
    if passes.len() >= MAX_UNFINISHED {
        passes.pop_front();
    }
    passes.push_back(new);
    previous.map(|pass| pass.stream)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_has_its_pass_and_any_count() {
        for (pass, count) in [(0, 7), (31, LOW_COUNTS - 1), (5, LOW_COUNTS), (1, 1 << 40)] {
            assert_eq!(split(join(pass, count)), (pass, count));
        }
        assert_eq!((join(0, 7), join(31, LOW_COUNTS - 1)), (7, i32::MAX as u64));
    }

    #[test]
    fn unfinished_passes_of_a_directory_stay_apart() {
        let (passes, [a, b, c]) = (DirectoryPasses::default(), <[SharedStream; 3]>::default());
        assert_eq!([passes.begin(7, &a), passes.begin(7, &b)], [0, 1]);
        assert!(Arc::ptr_eq(&passes.take_over(7, 1, &c).unwrap(), &b));
        passes.finish(&a);
        passes.finish(&c);
        assert_eq!([passes.begin(7, &b), passes.begin(7, &a)], [0, 2]);
        (0..1000).for_each(|directory| _ = passes.begin(directory % 9, &SharedStream::default()));
        assert_eq!(passes.0.lock().len(), MAX_UNFINISHED);
    }
}
