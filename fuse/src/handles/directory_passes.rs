//! Lets a listing continue through another handle. NFS servers open a directory again for each part, and seek.
//!
//! A stream counts entries ([`crate::handles::directory`]), and counts shift when names come and go. So the kernel's offset also has a
//! checksum of the name after which it continues. That name is looked for in the streams of recent passes, and then at its
//! count in the directory. If it is in neither, the listing fails.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use cairn_proto::checksum::crc32c;
use parking_lot::Mutex;

use crate::handles::directory::DirectoryStream;

/// Marks an offset with 14 bits of count and 16 of checksum, which fits programs of 32 bits. Lower offsets are bare counts: those
/// of `.` and `..`, and those of earlier versions.
const SHORT: u64 = 1 << 30;
const SHORT_CHECK_BITS: u32 = 16;
/// Marks an offset with 34 bits of count and 28 of checksum.
const LONG: u64 = 1 << 62;
const LONG_CHECK_BITS: u32 = 28;
/// Maximum number of unfinished passes that a mount remembers.
const MAX_UNFINISHED: usize = 128;

/// A stream that may outlive its handle.
pub(crate) type SharedStream = Arc<tokio::sync::Mutex<DirectoryStream>>;

/// Returns the kernel's offset for the count that follows a name.
pub(crate) fn offset_after(name: &[u8], count: u64) -> u64 {
    let (mark, bits) = if is_long(count) { (LONG, LONG_CHECK_BITS) } else { (SHORT, SHORT_CHECK_BITS) };
    mark | count << bits | u64::from(crc32c(name) >> (32 - bits))
}

/// Whether the offset for a count is too long for programs of 32 bits.
fn is_long(count: u64) -> bool {
    count >= SHORT >> SHORT_CHECK_BITS
}

/// Returns the count in an offset.
pub(crate) fn count_of(offset: u64) -> u64 {
    match offset {
        ..SHORT => offset,
        SHORT..LONG => (offset - SHORT) >> SHORT_CHECK_BITS,
        LONG.. => (offset - LONG) >> LONG_CHECK_BITS,
    }
}

/// Whether a stream has the name that an offset stands for, at the offset's count.
pub(crate) fn continues(stream: &DirectoryStream, offset: u64) -> bool {
    let count = count_of(offset);
    offset < SHORT || stream.name_before(count).is_some_and(|name| offset_after(name, count) == offset)
}

/// Returns the name that an offset stands for, if a stream knows it.
pub(crate) fn name_in(stream: &DirectoryStream, offset: u64) -> Option<Bytes> {
    let count = count_of(offset);
    stream.names_before(count).find(|name| offset_after(name, count) == offset).cloned()
}

struct Pass {
    directory: u64,
    stream: SharedStream,
    /// It continues that of another handle. Such a reader may ask for the end more than once.
    is_continued: bool,
}

/// The unfinished passes of one mount, in the order in which they are forgotten.
#[derive(Default)]
pub(crate) struct DirectoryPasses(Mutex<VecDeque<Pass>>);

impl DirectoryPasses {
    /// Remembers a stream that begins or continues a pass.
    pub(crate) fn begin(&self, directory: u64, stream: &SharedStream, is_continued: bool) {
        let mut passes = self.0.lock();
        passes.retain(|pass| !Arc::ptr_eq(&pass.stream, stream));
        if passes.len() >= MAX_UNFINISHED {
            passes.pop_front();
        }
        passes.push_back(Pass { directory, stream: stream.clone(), is_continued });
    }

    /// Returns the name that an offset stands for, if a pass has it. The caller must not have a stream locked.
    pub(crate) async fn resume(&self, directory: u64, offset: u64) -> Option<Bytes> {
        let of_directory = |pass: &Pass| (pass.directory == directory).then(|| pass.stream.clone());
        let streams: Vec<SharedStream> = self.0.lock().iter().rev().filter_map(of_directory).collect();
        for shared in streams {
            let stream = shared.lock().await;
            if let Some(name) = name_in(&stream, offset) {
                // The parts of one long listing must not displace all other passes.
                self.0.lock().make_contiguous().sort_by_key(|pass| !Arc::ptr_eq(&pass.stream, &shared));
                return Some(name);
            }
        }
        None
    }

    /// Records that a stream has reported the end of its directory.
    pub(crate) fn finish(&self, stream: &SharedStream) {
        self.0.lock().retain(|pass| pass.is_continued || !Arc::ptr_eq(&pass.stream, stream));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_has_any_count_and_tells_names_apart() {
        for count in [3, (1 << 14) - 1, 1 << 14, (1 << 34) - 1] {
            let offset = offset_after(b"a", count);
            assert_eq!((count_of(offset), i32::try_from(offset).is_ok()), (count, count < 1 << 14));
            assert!(offset != offset_after(b"b", count) && i64::try_from(offset).is_ok());
        }
        assert_eq!(count_of(7), 7);
    }

    #[test]
    fn a_stream_knows_its_offsets_after_a_seek() {
        let mut stream = DirectoryStream::after(5, &["a".into(), "b".into()]);
        stream.seek(5, &["c".into()]);
        assert!(!continues(&stream, offset_after(b"b", 7)));
        stream.rewind();
        for (name, count) in [("a", 6), ("b", 7), ("c", 7)] {
            assert_eq!(name_in(&stream, offset_after(name.as_bytes(), count)).unwrap(), name);
        }
    }

    #[tokio::test]
    async fn unfinished_passes_of_a_directory_stay_apart() {
        let passes = DirectoryPasses::default();
        let begin = |name: &'static str| {
            passes.begin(7, &Arc::new(DirectoryStream::after(5, &[name.into()]).into()), false)
        };
        let resume =
            async |directory, name: &str| passes.resume(directory, offset_after(name.as_bytes(), 7)).await;
        ["a", "b"].into_iter().for_each(begin);
        assert_eq!([resume(7, "a").await.unwrap(), resume(7, "b").await.unwrap()], ["a", "b"]);
        assert_eq!([resume(7, "c").await, resume(8, "a").await], [None, None]);
        (0..MAX_UNFINISHED).for_each(|_| begin("c"));
        assert_eq!((resume(7, "a").await, passes.0.lock().len()), (None, MAX_UNFINISHED));
    }
}
