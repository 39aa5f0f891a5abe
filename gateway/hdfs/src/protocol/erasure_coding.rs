//! HDFS's policies for erasure coding, as names for the cluster's: `RS-6-3-1024k` is `ec-6+3`.
//!
//! Datanodes code files after they are written. So clients write and read whole blocks, and learn of a policy only by these
//! calls: in a status or with the locations of blocks, it would make them use stripes.

use cairn_engine::filesystem::Location;
use cairn_engine::{FileSystem, Metadata, Protection, User};
use cairn_proto::coding::Coding;
use cairn_proto::fs::Attr;
use cairn_proto::{Cause, Error, ErrorCode, snapshot};
use futures::StreamExt;

use super::Hdfs;
use super::datanode_report::LIVE;
use super::permission::{WRITE, require_superuser};
use crate::exception::{At, Exception, Result};
use crate::paths;
use crate::proto::{EcSchema, EcTopologyVerifierResult, ErasureCodingPolicy};

/// The policy of a request that names none, as in HDFS.
const DEFAULT_POLICY: &str = "RS-6-3-1024k";
/// The name for no erasure coding.
const REPLICATION: &str = "replication";
/// The first number of policies that are not built into Hadoop.
const FIRST_CUSTOM_ID: u32 = 64;
/// State of a policy that may be used.
const ENABLED: u32 = 2;

fn described(coding: Coding) -> ErasureCodingPolicy {
    let (data_units, parity_units) = (coding.data() as u32, coding.parity() as u32);
    // Clients know these numbers, and ignore what comes with them.
    let (codec, id) = match (data_units, parity_units) {
        (6, 3) => ("rs", 1),
        (3, 2) => ("rs", 2),
        (2, 1) => ("xor", 4),
        (10, 4) => ("rs", 5),
        (data, parity) => ("rs", FIRST_CUSTOM_ID + (data - 2) * 4 + parity - 1),
    };
    let name = format!("{}-{data_units}-{parity_units}-1024k", codec.to_uppercase());
    let schema = EcSchema { codec_name: codec.into(), data_units, parity_units };
    ErasureCodingPolicy { name, schema, cell_size: 1 << 20, id, state: ENABLED }
}

fn codings() -> impl Iterator<Item = Coding> {
    (2..=16).flat_map(|data| (1..=4).filter_map(move |parity| Coding::new(data, parity)))
}

/// Returns all policies.
pub fn policies() -> Vec<ErasureCodingPolicy> {
    codings().map(described).collect()
}

/// Returns the policy of a file or directory, if it is coded.
pub fn policy_of(attr: &Attr) -> Option<ErasureCodingPolicy> {
    Coding::from_number(attr.coding).map(described)
}

/// Returns the coding that has this name; `None`: replicas.
pub fn named(name: &str) -> Result<Option<Coding>> {
    let coding = codings().find(|coding| described(*coding).name == name);
    if coding.is_none() && name != REPLICATION {
        let message = format!(
            "Policy '{name}' does not match any enabled erasure coding policies: `hdfs ec -listPolicies` has them"
        );
        return Err(Exception::illegal_argument(message));
    }
    Ok(coding)
}

impl Hdfs<'_> {
    /// Returns the coding of a file, or of what is created in a directory.
    pub async fn coding(self, path: &str) -> Result<Option<ErasureCodingPolicy>> {
        Ok(policy_of(&self.existing(path).await?))
    }

    /// Checks that a policy exists: all are enabled.
    pub fn enable_coding(self, name: &str) -> Result<()> {
        require_superuser(self.caller)?;
        named(name).map(drop)
    }

    /// Says whether the cluster has enough live datanodes for these policies; without any, for the default one.
    pub async fn verify_codings(self, names: &[String]) -> Result<EcTopologyVerifierResult> {
        let mut needed = 0;
        for name in names.iter().map(String::as_str).chain(names.is_empty().then_some(DEFAULT_POLICY)) {
            needed = named(name)?.map_or(0, |coding| coding.data() + coding.parity()).max(needed);
        }
        let live = self.datanodes(LIVE).await?.len();
        let result_message = format!("{needed} datanodes are needed, and the cluster has {live}.");
        Ok(EcTopologyVerifierResult { result_message, is_supported: needed <= live })
    }

    /// Sets the coding of the files that are created below a directory from now on.
    pub async fn set_coding(self, path: &str, name: Option<&str>) -> Result<()> {
        let coding = named(name.unwrap_or(DEFAULT_POLICY))?;
        let directory = self.writable_directory(path).await?;
        let policy = match (coding, directory.policy()) {
            (Some(coding), _) => Protection::Coded(coding),
            (None, Protection::Coded(_)) => Protection::Default,
            (None, replicas) => replicas,
        };
        apply(&FileSystem::new(self.cluster, &User::root()), directory, policy).await.at(path)
    }

    /// Gives a directory the policy of the one above it.
    pub async fn unset_coding(self, path: &str) -> Result<()> {
        let directory = self.writable_directory(path).await?;
        let files = FileSystem::new(self.cluster, &User::root());
        let above = files.metadata(Location::from(&directory).join("..")).await.at(path)?;
        let policy = if above.inode == directory.inode { Protection::Default } else { above.policy() };
        // A number of replicas from `cairn policy` is no policy of HDFS's.
        if policy == directory.policy() || (directory.coding == 0 && policy.numbers().1 == 0) {
            let text = format!("No erasure coding policy explicitly set on {path}");
            return Err(Exception::no_coding_policy(text));
        }
        apply(&files, directory, policy).await.at(path)
    }

    /// HDFS asks for the permission to write the directory, where the namenodes ask for its owner.
    async fn writable_directory(self, path: &str) -> Result<Metadata> {
        let found = Some(Metadata::from(&self.access(path, WRITE).await?)).filter(Metadata::is_dir);
        found.ok_or_else(|| {
            Exception::io(format!("Attempt to set an erasure coding policy for a file {path}"))
        })
    }
}

/// In HDFS, a directory without a policy follows the one above; here it got a copy when it was created. So those below
/// that have the old policy change, too. The top is last, so that a call that was cut off can be repeated.
async fn apply(files: &FileSystem, top: Metadata, policy: Protection) -> Result<(), Error> {
    if snapshot::is_inside(Attr::from(&top).inode) {
        return Err(ErrorCode::ReadOnly.into());
    }
    if top.policy() == policy {
        return Ok(());
    }

    // With storage classes or aging, a directory has the default as an explicit number of replicas.
    let default_replication = files.cluster().fs_stats().await?.default_replication;
    let has_tiering = |inode: &Metadata| inode.storage_policy().tiering().is_some();
    let adapted = |policy: Protection, inode: &Metadata| {
        if has_tiering(inode) { policy.for_files(default_replication) } else { policy }
    };
    let follows = |inode: &Metadata| inode.is_dir() && inode.policy() == adapted(top.policy(), inode);

    let (mut walk, mut followers) = (files.walk_from(&top, top), Vec::new());
    while let Some(entry) = walk.next().await {
        match entry {
            Ok(entry) if follows(entry.metadata()) => {
                followers.push((Location::from(entry.metadata()), adapted(policy, entry.metadata())));
            }
            Ok(_) => walk.prune(),
            Err(error) => return Err(error.error),
        }
    }
    for (index, (directory, policy)) in followers.iter().enumerate().rev() {
        match files.set_policy(directory, *policy).await {
            // It was removed meanwhile, or is a mirror.
            Err(error) if index > 0 && (paths::is_missing(error.code) || is_mirror(&error)) => {}
            result => result?,
        }
    }
    Ok(())
}

/// Whether a change was refused because its inode is in a mirror.
pub(super) fn is_mirror(error: &Error) -> bool {
    error.code == ErrorCode::ReadOnly && error.cause != Some(Cause::SafeMode)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_coding_has_a_name_and_a_number_that_fits_a_signed_byte() {
        let ids: BTreeSet<u32> = codings().map(|coding| described(coding).id).collect();
        assert!(ids.len() == codings().count() && ids.last() < Some(&128));
        assert!(codings().all(|coding| named(&described(coding).name) == Ok(Some(coding))));
        assert_eq!((named(DEFAULT_POLICY), named(REPLICATION)), (Ok(Coding::new(6, 3)), Ok(None)));
        assert!(named("RS-LEGACY-6-3-1024k").is_err() && named("RS-6-3-64k").is_err());
    }
}
