//! Takes up disks that are mounted while the datanode runs.
//!
//! A store has a fixed set of directories. So the datanode closes it in order, and the process loads its program again.

use std::env;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use cairn_datanode::Config;
use cairn_datanode::store::examine_directory;
use cairn_host::disk;
use cairn_host::mountinfo::{self, MountRecord};
use nix::unistd::{AccessFlags, eaccess};
use tokio::sync::watch;

/// Time between two looks at the table of mounts.
const INTERVAL: Duration = Duration::from_secs(2);

/// Runs the datanode until `stop`, and anew whenever a disk arrives.
pub async fn serve(config: Config, mut stop: watch::Receiver<bool>) -> Result<()> {
    // Before an upgrade replaces the file.
    let program = env::current_exe().context("finding this program")?;
    let ((close, closing), signalled) = (watch::channel(false), stop.clone());
    let (dirs, at_start, reload) = (config.dirs.clone(), mountinfo::mounts(), close.clone());
    // A disk may hang, and must not take a thread of the runtime with it.
    std::thread::spawn(move || {
        let dir = wait_for_disk(&dirs, at_start);
        tracing::info!(dir = %dir.display(), "disk mounted; reloading the data directories");
        reload.send_replace(true);
    });
    cairn_host::spawn(async move {
        drop(stop.wait_for(|stop| *stop).await);
        close.send_replace(true);
    });
    cairn_datanode::run(config, closing.clone()).await?;
    if *signalled.borrow() || !*closing.borrow() {
        return Ok(());
    }
    let mut arguments = env::args_os();
    let error = Command::new(program).arg0(arguments.next().unwrap_or_default()).args(arguments).exec();
    Err(error).context("cannot reload the data directories")
}

/// Returns the first of `dirs` that can be used on a file system that is not among the `known` ones.
fn wait_for_disk(dirs: &[PathBuf], mut known: Vec<MountRecord>) -> &Path {
    let is_same = |one: &MountRecord, other: &MountRecord| {
        (&one.device, &one.mount_point) == (&other.device, &other.mount_point)
    };
    loop {
        std::thread::sleep(INTERVAL);
        let mut mounts = mountinfo::mounts();
        if mounts.is_empty() {
            // The table could not be read.
            continue;
        }
        // A replacement may get the device number of the disk that it replaces.
        known.retain(|old| mounts.iter().any(|mount| is_same(old, mount)));
        mounts.retain(|mount| !known.iter().any(|old| is_same(old, mount)));
        let is_new = |dir: &Path| {
            let holds = |mount: &MountRecord| {
                dir.canonicalize().is_ok_and(|real| real.starts_with(&mount.mount_point))
            };
            mounts.iter().any(holds)
        };
        if let Some(dir) = dirs.iter().find(|dir| is_new(dir) && is_usable(dir, dirs)) {
            return dir;
        }
    }
}

/// Whether the datanode would start with `dir`. The disk of another datanode would keep it down.
fn is_usable(dir: &Path, dirs: &[PathBuf]) -> bool {
    let owner = |dir: &Path| {
        examine_directory(&*disk::real(), dir, dirs).map(|ids| ids.map(|(_, datanode)| datanode))
    };
    let mut others = dirs.iter().filter_map(|other| owner(other).ok()?);
    eaccess(dir, AccessFlags::W_OK).is_ok()
        && owner(dir).is_ok_and(|own| own.is_none_or(|own| others.all(|other| other == own)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_empty_disk_or_one_of_this_datanode_is_taken_up() {
        let (used, late) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let dirs = [used.path().to_owned(), late.path().to_owned()];
        let mark = |dir: &Path, datanode: &str| {
            let version =
                serde_json::json!({"format": 1, "cluster_id": "c", "datanode": datanode, "directory": "d"});
            std::fs::write(dir.join("VERSION"), version.to_string()).unwrap();
            is_usable(&dirs[1], &dirs)
        };
        assert_eq!([mark(&dirs[0], "a"), mark(&dirs[1], "a"), mark(&dirs[1], "b")], [true, true, false]);
    }
}
