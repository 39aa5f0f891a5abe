//! Whether a file system is encrypted by dm-crypt.
//!
//! Only root can read a mapping's table. Anybody can read its UUID, which cryptsetup makes as `CRYPT-<type>-<rest>`.

use std::path::Path;

use super::devices::{self, Device};

/// The types that encrypt. `VERITY` and `INTEGRITY` only authenticate, and `SUBDEV` and `TEMP` are internal mappings of any kind.
const ENCRYPTING_TYPES: [&str; 7] = ["LUKS1", "LUKS2", "PLAIN", "LOOPAES", "TCRYPT", "BITLK", "FVAULT2"];

/// Returns whether every path from the file system that holds `path` down to a disk passes dm-crypt.
pub(super) fn covers_path(path: &Path) -> bool {
    covers(&devices::of_path(path))
}

fn covers(devices: &[Device]) -> bool {
    !devices.is_empty() && devices.iter().all(|device| encrypts(device) || covers(&device.members()))
}

fn encrypts(device: &Device) -> bool {
    let uuid = device.attribute("dm/uuid").unwrap_or_default();
    let typed = uuid.strip_prefix("CRYPT-").and_then(|rest| rest.split_once('-'));
    typed.is_some_and(|(kind, _)| ENCRYPTING_TYPES.contains(&kind))
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::devices::{Btrfs, made_up_sysfs};
    use super::*;

    fn sysfs() -> TempDir {
        let files = [
            ("sda/sda1/partition", "1\n"),
            ("sdb/size", "8\n"),
            ("luks-a/dm/uuid", "CRYPT-LUKS2-0f3c-a\n"),
            ("luks-a/dm/name", "sdb\n"),
            ("luks-b/dm/uuid", "CRYPT-LUKS1-77aa-b\n"),
            ("luks-on-raid/dm/uuid", "CRYPT-PLAIN-c\n"),
            ("lvm-on-luks/dm/uuid", "LVM-x\n"),
            ("lvm-half/dm/uuid", "LVM-y\n"),
            ("raid-on-luks/p1/partition", "1\n"),
            ("integrity-on-luks/dm/uuid", "CRYPT-INTEGRITY-d\n"),
        ];
        let links = [
            ("luks-a/slaves/sda1", "sda/sda1"),
            ("raid/slaves/sda1", "sda/sda1"),
            ("raid/slaves/sdb", "sdb"),
            ("luks-on-raid/slaves/raid", "raid"),
            ("raid-on-luks/slaves/luks-a", "luks-a"),
            ("raid-on-luks/slaves/luks-b", "luks-b"),
            ("lvm-on-luks/slaves/p1", "raid-on-luks/p1"),
            ("lvm-half/slaves/luks-a", "luks-a"),
            ("lvm-half/slaves/sdb", "sdb"),
            ("integrity-on-luks/slaves/luks-a", "luks-a"),
            ("dangling/slaves/luks-a", "luks-a"),
            ("dangling/slaves/gone", "gone"),
            ("fs/btrfs/whole/devices/luks-a", "luks-a"),
            ("fs/btrfs/whole/devices/luks-b", "luks-b"),
            ("fs/btrfs/half/devices/luks-on-raid", "luks-on-raid"),
            ("fs/btrfs/half/devices/sdb", "sdb"),
        ];
        made_up_sysfs(&files, &links)
    }

    #[test]
    fn every_path_to_a_disk_has_to_pass_dm_crypt() {
        let root = sysfs();
        let is_covered = |name: &str| covers(&[Device::at(&root.path().join(name)).unwrap()]);
        for name in ["luks-a", "luks-on-raid", "raid-on-luks/p1", "lvm-on-luks", "integrity-on-luks"] {
            assert!(is_covered(name), "{name}");
        }
        for name in ["sdb", "sda/sda1", "raid", "lvm-half", "dangling"] {
            assert!(!is_covered(name), "{name}");
        }
        assert!(!covers(&[]), "a file system without devices");
    }

    #[test]
    fn not_every_mapping_of_cryptsetup_encrypts() {
        let encrypts_with = |uuid: &str| {
            let root = made_up_sysfs(&[("dm/uuid", uuid)], &[]);
            encrypts(&Device::at(root.path()).unwrap())
        };
        for uuid in ["CRYPT-LUKS2-OPAL-0f3c-a", "CRYPT-TCRYPT-a", "CRYPT-BITLK-0f3c-a"] {
            assert!(encrypts_with(uuid), "{uuid}");
        }
        for uuid in
            ["CRYPT-VERITY-0f3c-a", "CRYPT-INTEGRITY-LUKS2", "CRYPT-SUBDEV-0f3c-a_dif", "CRYPT-TEMP-a", ""]
        {
            assert!(!encrypts_with(uuid), "{uuid}");
        }
    }

    #[test]
    fn all_devices_of_a_btrfs_count() {
        let root = sysfs();
        let is_covered =
            |source: &str| covers(&Btrfs::mounted_from(root.path(), Path::new(source)).unwrap().devices());
        assert!(is_covered("/dev/mapper/sdb") && is_covered("/dev/luks-b"));
        assert!(!is_covered("/dev/sdb") && !is_covered("/dev/luks-on-raid"));
    }
}
