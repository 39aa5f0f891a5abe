//! Brings the content of a file to the mirror.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use cairn_proto::limits::MAX_PAYLOAD;
use cairn_proto::rate_limit::RateLimiter;
use cairn_proto::{ErrorCode, Result, fs, snapshot};
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::steps::Copier;
use super::{End, ranges};
use crate::File;
use crate::data_path::read::WINDOW;
use crate::types::messages::{by_number, malformed};
use crate::types::metadata::Metadata;

/// Number of pieces of one file that are read at a time.
const READS_IN_FLIGHT: usize = 4;
/// Number of files of several pieces that are copied at a time, which bounds the memory for their reads.
const LARGE_FILES_IN_FLIGHT: usize = 8;

/// How bytes get from the source to the target.
pub(super) enum Transport {
    /// They are read and written.
    Copy(Meter),
    /// Both are in one cluster, and share their chunks: this needs no space.
    Clone,
}

/// Counts the bytes of all files, and limits their rate.
pub(super) struct Meter {
    /// 0: no limit.
    bytes_per_second: u64,
    limiter: Mutex<RateLimiter<0>>,
    bytes: AtomicU64,
    large_files: Semaphore,
    /// The inodes of the source whose content may be no version.
    pub mixed: Mutex<Vec<u64>>,
}

impl Meter {
    pub fn new(bytes_per_second: u64) -> Meter {
        Meter {
            bytes_per_second,
            limiter: Mutex::default(),
            bytes: AtomicU64::new(0),
            large_files: Semaphore::new(LARGE_FILES_IN_FLIGHT),
            mixed: Mutex::default(),
        }
    }

    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Waits until so many more bytes may pass.
    async fn pass(&self, bytes: u64) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        if self.bytes_per_second == 0 {
            return;
        }
        let wait = {
            let (mut limiter, now) = (self.limiter.lock(), Instant::now().into_std());
            limiter.spend(bytes, self.bytes_per_second, now);
            limiter.wait(now)
        };
        tokio::time::sleep(wait).await;
    }
}

impl Copier<'_> {
    /// Gives the file `attr` of the target the bytes and holes of the source's, but not yet its size.
    pub async fn copy_content(
        &self,
        before: Option<&Metadata>,
        wanted: &Metadata,
        attr: fs::Attr,
    ) -> Result<()> {
        if wanted.allocated == 0 && attr.allocated == 0 {
            return Ok(());
        }
        let original = layout(self.source, snapshot::number(self.to, wanted.inode)).await?;
        let ranges = match before {
            Some(_) => {
                let old = layout(self.source, snapshot::number(self.from, wanted.inode)).await?;
                ranges::changed(&old.extents, &original.extents)
            }
            None if attr.allocated == 0 => ranges::missing(&[], &original.extents),
            None => ranges::missing(&layout(self.target, attr.inode).await?.extents, &original.extents),
        };
        let Some(original_attr) = original.attr else { return malformed("layout") };
        if let Transport::Copy(meter) = self.transport
            && self.source.cluster.check_version(&self.source.user.cred(), &original_attr).await?.is_some()
        {
            meter.mixed.lock().push(wanted.inode);
        }
        let from = self.source.cluster.open(&self.source.user.cred(), original_attr);
        if wanted.size <= WINDOW {
            from.learn_layout(original);
        }
        let to = self.target.cluster.open(&self.target.user.cred(), attr);
        for range in ranges.clear {
            to.clear_range(range.start, range.end - range.start, false).await?;
        }
        self.transfer(&from, &to, ranges.copy).await
    }

    /// Writes ranges of the source's file `original` over those of its copy `inode`. Both snapshots must be the same.
    pub async fn copy_again(&self, original: fs::Attr, inode: u64, ranges: Vec<Range<u64>>) -> Result<()> {
        let (cluster, cred, wanted) =
            (&self.target.cluster, self.target.user.cred(), Metadata::from(&original));
        let from = self.source.cluster.open(&self.source.user.cred(), original);
        let to = cluster.open(&cred, cluster.stat(&cred, by_number(inode), false).await?);
        self.transfer(&from, &to, ranges).await?;
        // The writes have changed its attributes.
        self.update(Some(&wanted), &wanted, inode).await
    }

    async fn transfer(&self, from: &File, to: &File, ranges: Vec<Range<u64>>) -> Result<()> {
        match self.transport {
            Transport::Copy(meter) => copy(from, to, ranges, meter).await,
            Transport::Clone => clone(from, to, ranges).await,
        }
    }
}

pub(super) async fn layout(end: &End, inode: u64) -> Result<fs::Layout> {
    end.cluster.layout(&end.user.cred(), by_number(inode), false, 0, u64::MAX).await
}

async fn copy(from: &File, to: &File, ranges: Vec<Range<u64>>, meter: &Meter) -> Result<()> {
    let read = |(offset, length): (u64, u64)| async move {
        meter.pass(length).await;
        let bytes = from.read_at(offset, length as usize).await?;
        match bytes.len() as u64 == length {
            true => Ok((offset, bytes)),
            false => Err(ErrorCode::Io.because(format!("the source has too few bytes at offset {offset}"))),
        }
    };
    let pieces = pieces(ranges);
    let _turn = if pieces.len() > 1 { meter.large_files.acquire().await.ok() } else { None };
    let mut pieces = stream::iter(pieces).map(read).buffered(READS_IN_FLIGHT).boxed();
    while let Some((offset, bytes)) = pieces.try_next().await? {
        to.write_at(offset, bytes).await?;
    }
    to.sync().await.map(drop)
}

/// Cuts ranges into the offsets and lengths of reads.
fn pieces(ranges: Vec<Range<u64>>) -> Vec<(u64, u64)> {
    let cut = |Range { start, end }: Range<u64>| {
        (start..end).step_by(MAX_PAYLOAD).map(move |offset| (offset, (end - offset).min(MAX_PAYLOAD as u64)))
    };
    ranges.into_iter().flat_map(cut).collect()
}

async fn clone(from: &File, to: &File, ranges: Vec<Range<u64>>) -> Result<()> {
    for Range { mut start, end } in ranges {
        while start < end {
            match from.clone_range(start, to, start, end - start).await? {
                0 => return malformed("clone"),
                cloned => start += cloned,
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn concurrent_files_share_the_rate_and_idle_time_is_not_saved_up() {
        let meter = Meter::new(1000);
        tokio::time::advance(Duration::from_secs(60)).await;
        let began = Instant::now();
        futures::future::join_all((0..6).map(|_| meter.pass(500))).await;
        assert_eq!((began.elapsed().as_secs(), meter.bytes()), (3, 3000));
    }
}
