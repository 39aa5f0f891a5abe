//! File systems in image files.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use crate::support::prerequisites::missing;
use crate::support::text;

/// `EXT4_IOC_SHUTDOWN`, and its flag for leaving the journal unwritten.
const SHUTDOWN: libc::Ioctl = 0x8004_587d_u32 as libc::Ioctl;
const WITHOUT_FLUSH: u32 = 2;

/// The kind of a file system.
#[derive(Clone, Copy)]
pub enum Format {
    Ext4,
    CompressingBtrfs,
}

impl Format {
    fn name(self) -> &'static str {
        match self {
            Format::Ext4 => "ext4",
            Format::CompressingBtrfs => "btrfs",
        }
    }

    fn options(self) -> &'static str {
        match self {
            Format::Ext4 => "loop",
            Format::CompressingBtrfs => "loop,compress-force=zstd",
        }
    }
}

/// A file system in a file, whose power can be cut.
pub struct LoopDisk {
    format: Format,
    image: PathBuf,
    pub at: PathBuf,
    _dir: tempfile::TempDir,
}

impl LoopDisk {
    /// Returns `None` if no loop device is available. On CI one must be.
    pub fn new(format: Format, bytes: u64) -> Option<LoopDisk> {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let disk =
            LoopDisk { format, image: dir.path().join("image"), at: dir.path().join("disk"), _dir: dir };
        File::create(&disk.image).and_then(|image| image.set_len(bytes)).expect("an image");
        fs::create_dir(&disk.at).expect("a mount point");

        let name = format.name();
        let made = Command::new(format!("mkfs.{name}")).args(["-q", text(&disk.image)]).status();
        if made.is_ok_and(|status| status.success()) && disk.mount() {
            return Some(disk);
        }
        missing(&format!(
            "no {name} image can be mounted, which takes root, mkfs.{name}, loop devices and the driver"
        ));
        None
    }

    fn mount(&self) -> bool {
        let args = ["-t", self.format.name(), "-o", self.format.options(), text(&self.image), text(&self.at)];
        Command::new("mount").args(args).status().is_ok_and(|status| status.success())
    }

    /// Discards everything that was not synced and fails all later writes. Only for ext4.
    pub fn cut_power(&self) {
        let root = File::open(&self.at).expect("the disk");
        // SAFETY: the request takes a pointer to a number, which lives until it returns.
        let done = unsafe { libc::ioctl(root.as_raw_fd(), SHUTDOWN, &WITHOUT_FLUSH) };
        assert_eq!(done, 0, "{}", std::io::Error::last_os_error());
    }

    /// Mounts what the disk has kept. The old file system may stay mounted for a while: in killed processes, and in other
    /// tests with mount namespaces of their own. So this is a copy.
    pub fn restore_power(&self) {
        let kept = self.image.with_extension("kept");
        let copied = Command::new("cp").arg("--sparse=always").args([&self.image, &kept]).status();
        assert!(copied.is_ok_and(|status| status.success()), "no copy of the disk");
        fs::rename(&kept, &self.image).expect("a disk");
        let _ = Command::new("umount").args(["-l", text(&self.at)]).status();
        assert!(self.mount());
    }

    fn unmount(&self) -> bool {
        Command::new("umount")
            .arg(&self.at)
            .stderr(Stdio::null())
            .status()
            .is_ok_and(|status| status.success())
    }
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        if !self.unmount() {
            let _ = Command::new("umount").args(["-l", text(&self.at)]).status();
        }
    }
}
