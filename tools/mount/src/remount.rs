//! `mount -o remount`: only the kernel's own options can change.
//!
//! The kernel does not report a remount to a FUSE server. The mount's process keeps its options until it is
//! mounted again, so a remount that would change them is rejected instead of succeeding without effect.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use cairn_cli::connection::Connection;
use cairn_fuse::{Atime, MountOptions};
use cairn_host::mountinfo::{self, MountRecord};
use nix::mount::{MsFlags, mount};

use super::control::MountProcess;
use super::options;
use super::unmount::COMMIT_TIMEOUT;

/// Time within which the mount's process must report its options, which needs no other process.
const OPTIONS_TIMEOUT: Duration = Duration::from_secs(5);

/// Changes the options of the mount on `dir` as `list` says.
pub async fn run(dir: &Path, list: &str, sloppy: bool) -> Result<()> {
    let shown = dir.display();
    let path = cairn_fuse::real_path(dir)?;
    let Some(record) = mountinfo::mounted_at(&path).filter(MountRecord::is_ours) else {
        bail!("{shown}: no cluster is mounted there");
    };
    let mut process = MountProcess::of(&record).await;
    let served = match &mut process {
        Some(process) => process.options(OPTIONS_TIMEOUT).await.ok(),
        None => None,
    };
    // If the process does not answer, the kernel still knows the most important options.
    let now = current(&record, served.as_deref().unwrap_or(&record.options))?;
    let mut wanted = now.clone();
    options::apply(list, sloppy, &mut wanted, &mut Connection::default())?;
    let unsupported = unsupported(&now, &wanted);
    if !unsupported.is_empty() {
        bail!(
            "{shown}: not remounted: the mount's process does not do {}, and a remount does not reach it; unmount it and \
             mount it with these options",
            unsupported.join(", ")
        );
    }
    mount(None::<&str>, &path, None::<&str>, flags(&now, &wanted), None::<&str>)
        .with_context(|| format!("remounting {shown}"))?;
    if let Some(process) = &mut process
        && wanted.read_only
    {
        // As with other file systems, data written before is safe after a remount to read-only.
        if let Err(cause) = process.commit(COMMIT_TIMEOUT).await {
            bail!("{shown}: read-only now, but what was written last is not in the cluster: {cause}");
        }
    }
    Ok(())
}

/// Returns the current options. mount(8) names `ro` and `noexec` if they apply, so without them they do not.
fn current(record: &MountRecord, served: &str) -> Result<MountOptions> {
    let mut now = MountOptions::new(&record.mount_point);
    options::apply(served, true, &mut now, &mut Connection::default())?;
    now.read_only = false;
    now.programs = true;
    now.devices = !record.has("nodev");
    now.set_id = !record.has("nosuid");
    Ok(now)
}

/// Returns the requested options that the mount's process would have to change.
fn unsupported(now: &MountOptions, wanted: &MountOptions) -> Vec<&'static str> {
    let atime = match wanted.atime {
        // The default that mount(8) passes.
        Atime::Relative => now.atime,
        atime => atime,
    };
    let differences = [
        ("sync", now.sync != wanted.sync),
        ("dirsync", now.dirsync != wanted.dirsync),
        ("noatime", now.atime != atime && atime == Atime::Never),
        ("strictatime", now.atime != atime && atime == Atime::Always),
        ("allow_other", now.allow_other != wanted.allow_other),
        ("default_permissions", now.default_permissions != wanted.default_permissions),
        ("delegate", now.delegate != wanted.delegate),
        ("delegate_existing", now.delegate_existing != wanted.delegate_existing),
        ("idmap", now.idmap != wanted.idmap),
        ("snapshot_times", now.snapshot_times != wanted.snapshot_times),
        ("ganesha", now.ganesha != wanted.ganesha),
        ("file_server", wanted.file_server.is_some_and(|wanted| wanted != now.is_for_file_server())),
        ("shortcircuit", now.short_circuit != wanted.short_circuit),
        ("uid", now.attr_override.uid != wanted.attr_override.uid),
        ("gid", now.attr_override.gid != wanted.attr_override.gid),
        ("umask", now.attr_override.umask != wanted.attr_override.umask),
        ("attr_timeout", now.attr_ttl != wanted.attr_ttl),
        ("entry_timeout", now.entry_ttl != wanted.entry_ttl),
        ("fsname", now.fs_name != wanted.fs_name),
        ("subdir", now.subdir != wanted.subdir),
        ("threads", now.threads != wanted.threads),
        ("read_ahead_kib", now.read_ahead_kib != wanted.read_ahead_kib),
    ];
    differences.into_iter().filter(|(_, differs)| *differs).map(|(name, _)| name).collect()
}

/// Returns the kernel's flags, which repeat the process's options. Without a flag, the atime mode is kept.
fn flags(now: &MountOptions, wanted: &MountOptions) -> MsFlags {
    let mut flags = MsFlags::MS_REMOUNT;
    flags.set(MsFlags::MS_RDONLY, wanted.read_only);
    flags.set(MsFlags::MS_NODEV, !wanted.devices);
    flags.set(MsFlags::MS_NOSUID, !wanted.set_id);
    flags.set(MsFlags::MS_NOEXEC, !wanted.programs);
    flags.set(MsFlags::MS_SYNCHRONOUS, now.sync);
    flags.set(MsFlags::MS_DIRSYNC, now.dirsync);
    flags
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(options: &str) -> MountRecord {
        MountRecord {
            id: 36,
            device: "0:52".into(),
            mount_point: "/m".into(),
            kind: "fuse.cairn".into(),
            options: options.into(),
        }
    }

    /// Returns the rejected options and the flags of a remount with `list`.
    fn remounted(kernel: &str, served: &str, list: &str) -> (Vec<&'static str>, MsFlags) {
        let now = current(&record(kernel), served).unwrap();
        let mut wanted = now.clone();
        options::apply(list, false, &mut wanted, &mut Connection::default()).unwrap();
        (unsupported(&now, &wanted), flags(&now, &wanted) - MsFlags::MS_REMOUNT)
    }

    #[test]
    fn options_of_the_kernel_can_change() {
        let remount = |list| remounted("rw,nosuid,nodev,relatime", "relatime,uid=5", list);
        assert_eq!(
            remount("remount,ro,relatime"),
            (vec![], MsFlags::MS_RDONLY | MsFlags::MS_NOSUID | MsFlags::MS_NODEV)
        );
        assert_eq!(remount("remount,rw,noexec,suid,uid=5").1, MsFlags::MS_NOEXEC | MsFlags::MS_NODEV);
    }

    #[test]
    fn a_change_that_the_process_would_have_to_make_is_rejected() {
        let remount = |list| remounted("rw,relatime", "relatime", list).0;
        assert_eq!(remount("sync,dirsync,noatime"), ["sync", "dirsync", "noatime"]);
        assert_eq!(remount("strictatime,uid=5,attr_timeout=9"), ["strictatime", "uid", "attr_timeout"]);
        assert!(remounted("rw,sync,noatime", "sync,noatime", "remount,sync,noatime").0.is_empty());
        assert!(remounted("rw,relatime", "strictatime", "remount,ro,relatime").0.is_empty());
    }

    #[test]
    fn set_id_and_devices_stay_unless_they_are_named() {
        assert_eq!(remounted("rw,relatime", "", "remount,rw").1, MsFlags::empty());
        let both = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
        assert_eq!(remounted("rw,nosuid,nodev", "", "remount,rw").1, both);
        assert_eq!(remounted("rw", "", "remount,nosuid,nodev").1, both);
    }
}
