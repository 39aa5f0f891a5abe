//! The parameters of a run, and the sizes and intervals that follow from them.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use cairn_cli::output::parse_size;
use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use nix::sys::statvfs::statvfs;
use rand::RngExt;

use crate::from_environment;

/// As many as `ec-4+2` needs.
pub const DATANODES: usize = 6;

const DEFAULT_SECONDS: u64 = 120;
const DEFAULT_LIVE_BYTES: u64 = 200 << 20;
/// Below this size, some programs would get no files.
const MIN_LIVE_BYTES: u64 = 32 << 20;

pub struct Settings {
    pub duration: Duration,
    /// Size of all files when the cluster is filled.
    pub live_bytes: u64,
    pub seed: u64,
    /// Without kills, every process grows as old as the run, so that a slow leak shows.
    pub has_kills: bool,
    /// Where the cluster stores its data.
    pub directory: PathBuf,
    /// Where each run creates a directory for its results.
    pub output: PathBuf,
}

impl Settings {
    /// Reads the parameters, and creates the directories that they name.
    pub fn from_environment() -> Result<Settings> {
        let live_bytes = match env::var("CAIRN_ENDURANCE_LIVE") {
            Ok(text) => parse_size(&text).map_err(|usage| anyhow!("invalid live size: {}", usage.0))?,
            Err(_) => DEFAULT_LIVE_BYTES,
        };
        ensure!(
            live_bytes >= MIN_LIVE_BYTES,
            "invalid live size: {live_bytes} bytes are too few; use 32M or more"
        );

        let seconds = from_environment("CAIRN_ENDURANCE_SECONDS").unwrap_or(DEFAULT_SECONDS);
        Ok(Settings {
            duration: Duration::from_secs(seconds),
            live_bytes,
            seed: from_environment("CAIRN_CHAOS_SEED").unwrap_or_else(|| rand::rng().random::<u32>().into()),
            has_kills: from_environment("CAIRN_ENDURANCE_KILLS") != Some(0),
            directory: directory_from("CAIRN_ENDURANCE_DIRECTORY")?,
            output: directory_from("CAIRN_ENDURANCE_OUTPUT")?,
        })
    }

    /// Returns the capacity of each datanode. Together they hold three replicas of the live data, and a third
    /// more for snapshots, parity and garbage. The constant covers a datanode's reserve and open chunks.
    pub fn capacity_bytes(&self) -> u64 {
        4 * self.live_bytes / DATANODES as u64 + (256 << 20)
    }

    /// Returns the size of a chunk: the default, unless a small run would then fill too few stripes.
    pub fn chunk_bytes(&self) -> u64 {
        (self.live_bytes / 128).next_power_of_two().clamp(4 << 20, 64 << 20)
    }

    /// Returns the time between two kills. Even a short run kills each kind of process.
    pub fn kill_interval(&self) -> Duration {
        (self.duration / 8).clamp(Duration::from_secs(15), Duration::from_secs(180))
    }

    pub fn sample_interval(&self) -> Duration {
        (self.duration / 360).clamp(Duration::from_secs(2), Duration::from_secs(60))
    }

    /// Returns the time after which files age, and the trash and scheduled snapshots let go of them. It is
    /// short against a cycle, so that all of that happens to files of every cycle.
    pub fn retention(&self) -> Duration {
        (self.duration / 90).clamp(Duration::from_secs(10), Duration::from_secs(60))
    }

    /// Fails unless the directory is on a disk with room for a full cluster.
    pub fn check_disk(&self) -> Result<()> {
        let shown = self.directory.display();
        ensure!(
            statfs(self.directory.as_path())?.filesystem_type() != TMPFS_MAGIC,
            "cannot start: {shown} is in memory; choose a directory on a disk"
        );

        // No capacity limits the namenodes, the logs and the programs' input, and datanodes leave 1 GiB free.
        let other_bytes = self.live_bytes / 5 + (2 << 30);
        let needed_mib = (DATANODES as u64 * self.capacity_bytes() + other_bytes) >> 20;
        let disk = statvfs(self.directory.as_path())?;
        let free_mib = (disk.blocks_available() * disk.fragment_size()) >> 20;
        ensure!(
            free_mib >= needed_mib,
            "cannot start: {shown} has {free_mib} MiB free, and the run needs {needed_mib} MiB; \
             choose another directory or a smaller live size"
        );
        Ok(())
    }
}

/// Creates the directory that a variable names. The path is resolved, as those in the mount table are.
fn directory_from(variable: &str) -> Result<PathBuf> {
    let default = || Path::new(env!("CARGO_TARGET_TMPDIR")).join("endurance");
    let path = env::var_os(variable).map_or_else(default, PathBuf::from);

    fs::create_dir_all(&path)
        .and_then(|()| path.canonicalize())
        .with_context(|| format!("cannot create {}", path.display()))
}
