//! HDFS's storage policies, as names for the cluster's storage classes: `ALL_SSD` is `@ssd`.
//!
//! A name selects the classes of the first tier. Protection and aging stay as they are.

use cairn_engine::filesystem::{DirEntry, Location};
use cairn_engine::{Cluster, FileSystem, Metadata, Protection, User};
use cairn_proto::fs::{Attr, Classes, Cred, FileKind};
use cairn_proto::policy::Policy;
use cairn_proto::storage_class::StorageClass;
use cairn_proto::{Error, ErrorCode, snapshot};
use futures::{StreamExt, TryStreamExt};

use super::Hdfs;
use super::erasure_coding::is_mirror;
use super::permission::WRITE;
use crate::exception::{At, Exception, Result, missing_as};
use crate::paths;
use crate::proto::{BlockStoragePolicy, StorageType, StorageTypes};

/// The class `archive`, which an administrator gives to the disks that HDFS tags `[ARCHIVE]`.
const ARCHIVE: StorageClass = StorageClass::from_number(16_817_065_833);
/// The id in the status of an inode without a storage policy.
const UNSPECIFIED: u32 = 0;
/// Number of files whose policy is changed at the same time.
const IN_FLIGHT: usize = 128;

/// A storage policy, with its id in HDFS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Name {
    Cold = 2,
    Warm = 5,
    Hot = 7,
    OneSsd = 10,
    AllSsd = 12,
}

impl Name {
    const ALL: [Name; 5] = [Name::Cold, Name::Warm, Name::Hot, Name::OneSsd, Name::AllSsd];

    fn parse(text: &str) -> Option<Name> {
        Name::ALL.into_iter().find(|name| name.described().name.eq_ignore_ascii_case(text))
    }

    /// Returns the name of these classes; `None`: there are none, or HDFS has no name for them.
    fn of(classes: Classes) -> Option<Name> {
        Name::ALL.into_iter().find(|name| name.classes() == classes)
    }

    /// Returns its classes in a cluster that has all kinds of disks.
    fn classes(self) -> Classes {
        match self {
            Name::Cold => Classes::new(ARCHIVE, StorageClass::NONE),
            Name::Warm => Classes::new(ARCHIVE, StorageClass::HDD),
            Name::Hot => Classes::new(StorageClass::HDD, StorageClass::NONE),
            Name::OneSsd => Classes::new(StorageClass::HDD, StorageClass::SSD),
            Name::AllSsd => Classes::new(StorageClass::SSD, StorageClass::NONE),
        }
    }

    /// Returns its classes in a cluster with those that are `present`, in a directory that has the classes `above`.
    fn classes_among(self, present: &[StorageClass], above: Classes) -> Classes {
        let has_other = present.iter().any(|class| ![StorageClass::HDD, StorageClass::NONE].contains(class));
        let can_choose_hdd = has_other && present.contains(&StorageClass::HDD);

        match self {
            Name::Cold if !present.contains(&ARCHIVE) => Name::Hot.classes(),
            // It is the default of HDFS, so it must work with any disks. The ordinary ones may have a name of the site's own.
            Name::Hot if !can_choose_hdd => match above.of_rest() {
                class if class == StorageClass::SSD || class == ARCHIVE => Classes::default(),
                class => Classes::new(class, StorageClass::NONE),
            },
            _ => self.classes(),
        }
    }

    async fn classes_in(self, cluster: &Cluster, above: Classes) -> Result<Classes, Error> {
        if !matches!(self, Name::Cold | Name::Hot) {
            return Ok(self.classes());
        }

        let spaces = cluster.fs_stats().await?.classes;
        let present =
            Vec::from_iter(spaces.iter().map(|space| StorageClass::from_number(space.storage_class)));
        Ok(self.classes_among(&present, above))
    }

    fn described(self) -> BlockStoragePolicy {
        use StorageType::{Archive, Disk, Ssd};

        let (name, wanted, fallback) = match self {
            Name::Cold => ("COLD", vec![Archive], vec![]),
            Name::Warm => ("WARM", vec![Disk, Archive], vec![Disk, Archive]),
            Name::Hot => ("HOT", vec![Disk], vec![]),
            Name::OneSsd => ("ONE_SSD", vec![Ssd, Disk], vec![Ssd, Disk]),
            Name::AllSsd => ("ALL_SSD", vec![Ssd], vec![Disk]),
        };
        let list = |types: &[StorageType]| StorageTypes {
            storage_types: types.iter().copied().map(i32::from).collect(),
        };
        BlockStoragePolicy {
            policy_id: self as u32,
            name: name.to_owned(),
            creation_policy: list(&wanted),
            creation_fallback_policy: Some(list(&fallback)),
            replication_fallback_policy: Some(list(&fallback)),
        }
    }
}

/// Returns all policies.
pub fn policies() -> Vec<BlockStoragePolicy> {
    Name::ALL.map(Name::described).into()
}

/// Returns the id of an inode's policy, for its status.
pub fn id_of(attr: &Attr) -> u32 {
    Name::of(Policy::of(attr).tier.classes).map_or(UNSPECIFIED, |name| name as u32)
}

/// Returns the policy of a file that is created with this name, instead of `usual`. The name is a hint, so that jobs run on
/// any cluster: it has no effect if it is unknown, or if the cluster lacks the disks.
pub async fn for_new_file(cluster: &Cluster, usual: Policy, name: &str) -> Result<Policy, Error> {
    let Some(name) = Name::parse(name) else { return Ok(usual) };
    let policy = with_classes(usual, name.classes_in(cluster, usual.tier.classes).await?);
    match cluster.check_storage_policy(policy.tier.into()).await {
        Err(error) if error.code == ErrorCode::Invalid => Ok(usual),
        checked => checked.map(|()| policy),
    }
}

/// Replaces the classes of a policy, as far as they fit its protection: an erasure coding has no first replica.
fn with_classes(mut policy: Policy, classes: Classes) -> Policy {
    policy.tier.classes = match policy.tier.protection {
        Protection::Coded(_) => Classes { first: 0, ..classes },
        _ => classes,
    };
    policy
}

impl Hdfs<'_> {
    /// Returns the policy of a file or directory.
    pub async fn storage_policy(self, path: &str) -> Result<BlockStoragePolicy> {
        let attr = self.found(path).await.map_err(missing(path))?;
        Ok(Name::of(Policy::of(&attr).tier.classes).unwrap_or(Name::Hot).described())
    }

    /// Sets the policy of a file, or of a directory and all below it; `None`: that of the parent directory.
    pub async fn set_storage_policy(self, path: &str, name: Option<&str>) -> Result<()> {
        let parse = |name: &str| {
            let unknown = format!("Cannot find a block policy with the name {name}");
            Name::parse(name).ok_or_else(|| Exception::illegal_argument(unknown))
        };
        let name = name.map(parse).transpose()?;
        let top = self.access(path, WRITE).await.map_err(missing(path))?;
        let old = Policy::of(&top);

        // Choose the classes.
        let parent = self.find(paths::parent(path)).await?.filter(|parent| parent.inode != top.inode);
        let above = parent.as_ref().map(Policy::of).unwrap_or_default();
        let to = match name {
            Some(name) => name.classes_in(self.cluster, above.tier.classes).await.at(path)?,
            None => above.tier.classes,
        };
        if name.is_some() && with_classes(old, to).tier.classes != to {
            let text =
                format!("{path} is erasure-coded, so it takes one storage type; use HOT, COLD or ALL_SSD");
            return Err(Exception::illegal_argument(text));
        }

        // Refuse before anything changes.
        if snapshot::is_inside(top.inode) {
            return Err(Exception::at(path, ErrorCode::ReadOnly.into()));
        }
        let default_replication = self.gateway.blocks.default_replication;
        let change = Change { to, above, default_replication };
        if name.is_some() {
            self.cluster.check_storage_policy(change.policy_for(&top).tier.into()).await.at(path)?;
        }
        change.apply_to_tree(self.cluster, &top).await.at(path)
    }

    /// Checks the permission only: the cluster moves data to its classes without being asked.
    pub async fn satisfy_storage_policy(self, path: &str) -> Result<()> {
        self.access(path, WRITE).await.map(drop).map_err(missing(path))
    }
}

fn missing(path: &str) -> impl FnOnce(Exception) -> Exception {
    missing_as(format!("File/Directory does not exist: {path}"))
}

/// A change of the classes of a tree.
struct Change {
    to: Classes,
    /// The policy of the directory above the tree.
    above: Policy,
    default_replication: u32,
}

impl Change {
    fn alters(&self, inode: &Metadata) -> bool {
        let policy = inode.storage_policy();
        (inode.is_dir() || inode.is_file()) && with_classes(policy, self.to) != policy
    }

    fn policy_for(&self, attr: &Attr) -> Policy {
        let policy = with_classes(Policy::of(attr).for_files(self.default_replication), self.to);

        // A class needs a number of replicas, which overrides that of clients. So the number goes with the class.
        let is_default = attr.kind() == FileKind::Directory
            && self.above == Policy::default()
            && policy == Policy::from(Protection::Replicas(self.default_replication));
        if is_default { Policy::default() } else { policy }
    }

    /// Changes all of a tree. HDFS spares an inode with a policy of its own, but here that cannot be told from one that was
    /// inherited elsewhere, before a rename.
    async fn apply_to_tree(&self, cluster: &Cluster, top: &Attr) -> Result<(), Error> {
        let start = Metadata::from(top);
        if self.alters(&start) {
            self.apply(cluster, start.number).await?;
        }

        let change = |entry: DirEntry| async move {
            if !self.alters(entry.metadata()) {
                return Ok(());
            }
            match self.apply(cluster, entry.metadata().number).await {
                Err(error) if paths::is_missing(error.code) || is_mirror(&error) => Ok(()),
                result => result,
            }
        };
        let walk = FileSystem::new(cluster, &User::root()).walk_from(Location::from(&start), start);
        walk.skip(1).map_err(|failure| failure.error).try_for_each_concurrent(IN_FLIGHT, change).await
    }

    /// Acts as root: HDFS asks for the permission to write the top, where the namenodes ask for each owner.
    async fn apply(&self, cluster: &Cluster, inode: u64) -> Result<(), Error> {
        // The protection may have changed since the walk saw it.
        let root = Cred::root();
        let attr = cluster.stat(&root, paths::by_inode(inode), false).await?;

        // One file with more replicas than the class has datanodes must not stop the change halfway.
        cluster.copy_storage_policy(&root, paths::by_inode(inode), self.policy_for(&attr)).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_reads_back() {
        assert_eq!(ARCHIVE.to_string(), "archive");
        for name in Name::ALL {
            assert_eq!(Name::parse(&name.described().name.to_lowercase()), Some(name));
            assert_eq!(Name::of(name.classes()), Some(name));
        }
        assert_eq!(Name::of("nvme".parse().unwrap()), None);
        assert_eq!(Name::of(Classes::default()), None);
    }

    #[test]
    fn hot_and_cold_take_the_disks_that_the_cluster_has() {
        let classes_of = |policy: &str| policy.parse::<Policy>().unwrap().tier.classes;
        for (name, present, above, expected) in [
            (Name::Hot, "ssd hdd", "3x@ssd", "3x@hdd"),
            (Name::Hot, "ssd hdd", "default", "3x@hdd"),
            (Name::Hot, "hdd archive", "3x@archive", "3x@hdd"),
            (Name::Hot, "ssd sas", "3x@ssd+sas", "3x@sas"),
            (Name::Hot, "ssd", "3x@ssd", "3x"),
            (Name::Hot, "hdd", "default", "3x"),
            (Name::Cold, "hdd archive", "default", "3x@archive"),
            (Name::Cold, "ssd hdd", "default", "3x@hdd"),
        ] {
            let classes: Vec<StorageClass> = present.split(' ').map(|class| class.parse().unwrap()).collect();
            let found = name.classes_among(&classes, classes_of(above));
            assert_eq!(found, classes_of(expected), "{name:?} with {present} below {above}");
        }
    }

    #[test]
    fn a_change_keeps_protection_and_aging() {
        for (kind, old, name, new) in [
            (FileKind::Directory, "default", Name::AllSsd, "3x@ssd"),
            (FileKind::Directory, "3x@ssd", Name::Hot, "default"),
            (FileKind::Directory, "2x@ssd", Name::Hot, "2x"),
            (FileKind::File, "3x@ssd", Name::Hot, "3x"),
            (FileKind::File, "ec-4+2", Name::OneSsd, "ec-4+2@hdd"),
            (FileKind::File, "2x,30d:ec-4+2@hdd", Name::OneSsd, "2x@ssd+hdd,30d:ec-4+2@hdd"),
        ] {
            let old: Policy = old.parse().unwrap();
            let (replication, coding, tiering) = old.to_fields();
            let attr = Attr { kind: kind.into(), replication, coding, tiering, ..Attr::default() };
            let to = name.classes_among(&[StorageClass::SSD], Classes::default());
            let change = Change { to, above: Policy::default(), default_replication: 3 };
            assert_eq!(change.policy_for(&attr).to_string(), new);
        }
    }
}
