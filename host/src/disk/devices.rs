//! The block devices below a file system. Only sysfs is read: services and containers have no device nodes.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{major, minor};

use crate::mountinfo;

const SYSFS: &str = "/sys";

/// A whole block device, by its directory in sysfs.
pub(super) struct Device(PathBuf);

impl Device {
    /// Returns the device with this directory; for a partition, the device that it is a part of.
    pub fn at(dir: &Path) -> Option<Device> {
        let mut dir = dir.canonicalize().ok()?;
        if dir.join("partition").exists() {
            dir.pop();
        }
        Some(Device(dir))
    }

    /// Returns the devices that it is stacked on; none for a disk.
    pub fn members(&self) -> Vec<Device> {
        listed_in(&self.0.join("slaves"))
    }

    /// Returns one of its attributes, such as `dm/uuid`.
    pub fn attribute(&self, name: &str) -> Option<String> {
        read_line(&self.0.join(name))
    }
}

/// A mounted Btrfs, by its directory in sysfs. Its files have the number of no block device.
pub(super) struct Btrfs(PathBuf);

impl Btrfs {
    /// Returns the Btrfs that holds `path`.
    pub fn of_path(path: &Path) -> Option<Btrfs> {
        Btrfs::mounted_from(Path::new(SYSFS), &mountinfo::source_of(&path.canonicalize().ok()?)?)
    }

    /// Returns the Btrfs that has `source` among its devices.
    pub fn mounted_from(sysfs: &Path, source: &Path) -> Option<Btrfs> {
        let name = source.strip_prefix("/dev").ok()?.file_name()?.to_str()?;

        // A mapping may have the name of another device.
        let is_source = |device: &PathBuf| match source.starts_with("/dev/mapper") {
            true => read_line(&device.join("dm/name")).is_some_and(|mapped| mapped == name),
            false => device.ends_with(name),
        };
        let mut file_systems = entries(&sysfs.join("fs/btrfs")).into_iter();
        file_systems.find(|one| entries(&one.join("devices")).iter().any(is_source)).map(Btrfs)
    }

    /// Returns all its devices.
    pub fn devices(&self) -> Vec<Device> {
        listed_in(&self.0.join("devices"))
    }

    /// Returns one of its attributes, such as `allocation/data/bytes_used`.
    pub fn attribute(&self, name: &str) -> Option<String> {
        read_line(&self.0.join(name))
    }
}

/// Returns the devices of the file system that holds `path`; none if the kernel names none, as for ZFS and tmpfs.
pub(super) fn of_path(path: &Path) -> Vec<Device> {
    let Ok(number) = fs::metadata(path).map(|metadata| metadata.dev()) else { return Vec::new() };
    let dir = Path::new(SYSFS).join(format!("dev/block/{}:{}", major(number), minor(number)));
    match Device::at(&dir) {
        Some(device) => vec![device],
        None => Btrfs::of_path(path).map(|btrfs| btrfs.devices()).unwrap_or_default(),
    }
}

/// A link that leads nowhere stays in the list, as a device without attributes: it may be the one that is not encrypted.
fn listed_in(dir: &Path) -> Vec<Device> {
    entries(dir).into_iter().map(|link| Device::at(&link).unwrap_or(Device(link))).collect()
}

fn entries(dir: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(dir) else { return Vec::new() };
    entries.flatten().map(|entry| entry.path()).collect()
}

fn read_line(file: &Path) -> Option<String> {
    Some(fs::read_to_string(file).ok()?.trim_end().to_owned())
}

/// Makes up a sysfs from files with their texts, and from links with their targets.
#[cfg(test)]
pub(super) fn made_up_sysfs(files: &[(&str, &str)], links: &[(&str, &str)]) -> tempfile::TempDir {
    let root = tempfile::TempDir::new().unwrap();
    let place = |path: &str| {
        let path = root.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        path
    };
    for (file, text) in files {
        fs::write(place(file), text).unwrap();
    }
    for (link, target) in links {
        std::os::unix::fs::symlink(root.path().join(target), place(link)).unwrap();
    }
    root
}
