//! Tells a new data directory from one whose disk is not mounted. Both are empty or missing, but the second one would fill
//! the system's disk with replicas, which disappear below the right disk once that is mounted.

use std::path::{Path, PathBuf};

use cairn_host::disk::{self, Disk};
use cairn_host::mountinfo::unescape;
use cairn_proto::{ErrorCode, Result};

use super::identity::{self, Identity};

const FSTAB: &str = "/etc/fstab";

/// Returns the directories among `dirs` whose disks are missing, each with the reason. Changes nothing.
pub fn absent_disks(disk: &dyn Disk, dirs: &[PathBuf]) -> Vec<(PathBuf, String)> {
    let known: Vec<Identity> = dirs.iter().filter_map(|dir| identity::load(disk, dir).ok()?).collect();
    dirs.iter().filter_map(|dir| Some((dir.clone(), why_absent(disk, dir, &known)?))).collect()
}

/// Returns the ids of the cluster and of the datanode that `path`, one of `dirs`, belongs to; `None` if a datanode would
/// take it for a new directory once it is made. Changes nothing.
pub fn examine_directory(disk: &dyn Disk, path: &Path, dirs: &[PathBuf]) -> Result<Option<(String, String)>> {
    let known: Vec<Identity> = dirs.iter().filter_map(|dir| identity::load(disk, dir).ok()?).collect();
    let mounted = || mount_point(disk, path).or_else(|| mount_point(disk, path.parent()?));
    match why_absent_on(disk, path, &known, mounted) {
        Some(why) => Err(ErrorCode::NotFound.because(format!("{why}; mount its disk"))),
        None => Ok(identity::load(disk, path)?.map(|identity| (identity.cluster_id, identity.datanode))),
    }
}

/// Returns why a directory must not be taken for a new one. `known`: the identities of the datanode's directories.
pub(super) fn why_absent(disk: &dyn Disk, path: &Path, known: &[Identity]) -> Option<String> {
    why_absent_on(disk, path, known, || mount_point(disk, path))
}

/// As [`why_absent`], for a directory on the file system that is `mounted` at the given place.
fn why_absent_on(
    disk: &dyn Disk,
    path: &Path,
    known: &[Identity],
    mounted: impl Fn() -> Option<PathBuf>,
) -> Option<String> {
    if !matches!(disk.look(&path.join("VERSION")), Ok(None)) {
        return None;
    }
    let (absolute, fstab) = (std::path::absolute(path).ok()?, disk::read(disk, Path::new(FSTAB)));
    let is_unmounted = |point: &Path| mount_point(disk, point).as_deref() != Some(point);
    let mut listed = listed_mount_points(fstab.as_deref().unwrap_or_default());
    if let Some(point) = listed.find(|point| absolute.starts_with(point) && is_unmounted(point)) {
        return Some(format!("{} is in {FSTAB}, and is not mounted", point.display()));
    }
    let earlier = known.iter().find_map(|identity| {
        let (id, _) = identity.siblings.iter().find(|(_, sibling)| *sibling == path)?;
        Some(identity.mount_points.get(id))
    })?;
    let Some(now) = mounted() else {
        return Some("it was in use at an earlier start, and is gone".into());
    };
    match earlier {
        Some(point) if !now.starts_with(point) => Some(format!("no disk is mounted at {}", point.display())),
        // An earlier version has not recorded where its disk was mounted.
        None if now == Path::new("/") => {
            Some("it was in use at an earlier start, and is now empty and on the system's disk".into())
        }
        _ => None,
    }
}

/// Returns the topmost directory of the file system that holds `path`, if that exists. A bind mount within one file system,
/// as systemd makes for a service, does not count.
pub(super) fn mount_point(disk: &dyn Disk, path: &Path) -> Option<PathBuf> {
    let path = std::path::absolute(path).ok()?;
    let device = |path: &Path| disk.space(path).ok().map(|space| space.device);
    let own = device(&path)?;
    path.ancestors().take_while(|above| device(above) == Some(own)).last().map(Path::to_owned)
}

/// Returns the mount points in the text of `/etc/fstab`, except those of bind mounts.
fn listed_mount_points(fstab: &[u8]) -> impl Iterator<Item = PathBuf> {
    fstab.split(|&byte| byte == b'\n').filter_map(|line| {
        let mut fields = line.split(u8::is_ascii_whitespace).filter(|field| !field.is_empty());
        fields.next().filter(|source| !source.starts_with(b"#"))?;
        let point = unescape(fields.next()?);
        let mut options = fields.nth(1).unwrap_or_default().split(|&byte| byte == b',');
        (point.is_absolute() && !options.any(|option| option.ends_with(b"bind"))).then_some(point)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mount_points_of_disks_are_found_in_fstab() {
        let fstab = b"# /dev/old /old ext4 defaults\n\nUUID=1 / ext4 defaults 0 1\n/dev/sdb none swap sw\n\
            \t/dev/sdc\t/disk\\0402  xfs nofail,noatime 0 2\n/srv /bound none rw,bind\n/dev/sdd /short\nbroken\n";
        let found: Vec<PathBuf> = listed_mount_points(fstab).collect();
        assert_eq!(found, ["/", "/disk 2", "/short"].map(PathBuf::from));
    }
}
