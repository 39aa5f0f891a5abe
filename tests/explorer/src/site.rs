//! Where a program runs.

use std::io::Result;
use std::path::PathBuf;
use std::time::Duration;

use crate::finding::Finding;
use crate::program::Mount;

/// Something that shows one tree in several places.
pub trait Site {
    /// Returns a directory on the local disk for the reference's tree.
    fn scratch(&self) -> PathBuf {
        std::env::temp_dir()
    }

    /// Starts a mount for each list of options. Returns the top of a new, empty tree on each.
    fn begin(&mut self, options: &[String]) -> Result<Vec<PathBuf>>;

    /// Stops a mount, and lets it go on after a time. Returns at once.
    fn pause(&mut self, mount: Mount, time: Duration);

    /// Has a mount's process replaced by a successor. Returns at once.
    fn restart(&mut self, _mount: Mount) {}

    /// Kills a mount's process after a time, and has a successor take over. Returns at once.
    fn crash(&mut self, _mount: Mount, _after: Duration) {}

    /// Stops a mount, and returns when its lease must be over. The next conflict ends its session.
    fn fence(&mut self, mount: Mount);

    /// Lets a fenced mount go on.
    fn wake(&mut self, mount: Mount);

    /// Lets a woken mount, on which no file is open, show what is left of the files that have lost writes.
    fn accept_losses(&mut self, _mount: Mount) {}

    /// Kills a mount. Its calls fail from now on.
    fn kill(&mut self, mount: Mount);

    /// Takes a snapshot. Returns the top of the tree in it, on the first mount.
    fn snapshot(&mut self) -> Result<PathBuf>;

    /// Limits the names and the bytes in the tree.
    fn set_quota(&mut self, _names: u64, _bytes: u64) -> Result<()> {
        Ok(())
    }

    /// Unmounts. Returns what has failed, and the errors in the logs since the last call.
    fn end(&mut self) -> Vec<Finding>;
}

/// A local directory in the place of all mounts. A finding here is a mistake of the explorer.
#[derive(Default)]
pub struct Directory(Option<tempfile::TempDir>);

impl Site for Directory {
    fn begin(&mut self, options: &[String]) -> Result<Vec<PathBuf>> {
        Ok(vec![self.0.insert(tempfile::tempdir()?).path().into(); options.len()])
    }

    fn pause(&mut self, _: Mount, _: Duration) {}

    fn fence(&mut self, _: Mount) {}

    fn wake(&mut self, _: Mount) {}

    fn kill(&mut self, _: Mount) {}

    // A snapshot is read before the next change.
    fn snapshot(&mut self) -> Result<PathBuf> {
        Ok(self.0.as_ref().ok_or(std::io::ErrorKind::NotFound)?.path().into())
    }

    fn end(&mut self) -> Vec<Finding> {
        self.0 = None;
        Vec::new()
    }
}
