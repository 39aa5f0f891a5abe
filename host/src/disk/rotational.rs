//! Whether a file system is on hard disks.

use std::path::Path;

use super::devices::{self, Device};

/// Returns whether any disk below `path` rotates; `None` if the kernel names no block device, as for ZFS and tmpfs.
pub(super) fn of_path(path: &Path) -> Option<bool> {
    of_devices(&devices::of_path(path))
}

fn of_devices(devices: &[Device]) -> Option<bool> {
    devices.iter().filter_map(of_device).max()
}

fn of_device(device: &Device) -> Option<bool> {
    // The members decide for a stacked device: bcache, for one, hides its hard disk.
    of_devices(&device.members()).or_else(|| device.attribute("queue/rotational").map(|flag| flag != "0"))
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::devices::{Btrfs, made_up_sysfs};
    use super::*;

    fn sysfs() -> TempDir {
        let files = [
            ("sda/queue/rotational", "1\n"),
            ("sda/sda1/partition", "1\n"),
            ("sdb/queue/rotational", "0\n"),
            ("sdb/sdb1/partition", "1\n"),
            ("md0/queue/rotational", "0\n"),
            ("md0/md0p1/partition", "1\n"),
            ("dm-1/dm/name", "vg-data\n"),
        ];
        let links = [
            ("8:1", "sda/sda1"),
            ("md0/slaves/sda1", "sda/sda1"),
            ("md0/slaves/sdb1", "sdb/sdb1"),
            // LVM on LUKS on a partition.
            ("dm-0/slaves/sdb1", "sdb/sdb1"),
            ("dm-1/slaves/dm-0", "dm-0"),
            ("fs/btrfs/fast/devices/dm-1", "dm-1"),
            ("fs/btrfs/mixed/devices/sda", "sda"),
            ("fs/btrfs/mixed/devices/sdb", "sdb"),
        ];
        made_up_sysfs(&files, &links)
    }

    #[test]
    fn a_device_rotates_if_any_disk_below_it_does() {
        let root = sysfs();
        let of = |name: &str| of_device(&Device::at(&root.path().join(name))?);
        assert_eq!(["sda", "8:1", "md0", "md0/md0p1"].map(of), [Some(true); 4]);
        assert_eq!(["sdb", "sdb/sdb1", "dm-1"].map(of), [Some(false); 3]);
        assert_eq!(of("0:52"), None);
    }

    #[test]
    fn btrfs_is_found_by_any_of_its_devices() {
        let root = sysfs();
        let of = |source: &str| of_devices(&Btrfs::mounted_from(root.path(), Path::new(source))?.devices());
        assert_eq!(["/dev/mapper/vg-data", "/dev/sdb"].map(of), [Some(false), Some(true)]);
        assert_eq!(["tmpfs", "overlay", "tank/sda", "/dev/sdc"].map(of), [None; 4]);
    }
}
