//! A namenode's identity: its id in the group and its cluster, in a small file.
//!
//! The order of writes prevents a namenode from voting twice: the identity is on disk before Raft runs under
//! it, and `active` only when there is a log, so that a lost log is never mistaken for a new one.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use cairn_host::disk::{self, Disk};
use cairn_metadata::levels::{LEVEL_0_2, LEVEL_0_3, LEVEL_0_4, LEVEL_0_5};
use cairn_proto::limits::LEVEL_0_6;
use cairn_proto::{Error, ErrorCode, checksummed_json};
use serde::{Deserialize, Serialize};

use crate::fatal::REMEDY;

/// Name of the file in a namenode's directory.
pub const NAME: &str = "identity.json";
/// Highest format version of the whole directory; `docs/internals/formats/store.md` says what each version added.
const VERSION: u32 = 12;

/// Returns the format version of a directory whose cluster has this feature level: that of the earliest release that
/// supports the level. So a release opens the directory until the upgrade from it is finalized, and not afterwards.
fn version_for(feature_level: u32) -> u32 {
    match feature_level {
        0 => 5,
        1..LEVEL_0_2 => 6,
        LEVEL_0_2 => 7,
        LEVEL_0_3 => 8,
        LEVEL_0_4 => 9,
        LEVEL_0_5 => 10,
        LEVEL_0_6 => 11,
        _ => VERSION,
    }
}

/// Progress of a namenode in joining its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// An id was offered to it in a group that is being formed; Raft never ran under this id.
    Awaiting,
    /// It belongs to the group; its log is being created.
    Entering,
    /// Its log holds the votes and entries that it acknowledged to the group.
    Active,
}

/// A namenode's identity in a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    version: u32,
    /// Id of the namenode, never reused.
    pub id: u64,
    /// Id of the cluster.
    pub cluster_id: String,
    /// Progress in joining the group.
    pub phase: Phase,
    /// The first members of the group, if this namenode is one of them; otherwise empty.
    pub first_members: BTreeMap<u64, String>,
    /// Incarnation of the group: 0 for the one that formed the cluster, greater after each restore.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub incarnation: u64,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl Identity {
    /// Creates an identity without first members.
    pub fn new(id: u64, cluster_id: impl Into<String>, phase: Phase) -> Identity {
        Identity {
            version: version_for(0),
            id,
            cluster_id: cluster_id.into(),
            phase,
            first_members: BTreeMap::new(),
            incarnation: 0,
        }
    }

    /// Returns this identity in a group of the given incarnation.
    pub fn of_incarnation(self, incarnation: u64) -> Identity {
        Identity { incarnation, ..self }
    }

    /// Reads the identity in `dir`; `None` if there never was one.
    pub fn load(disk: &dyn Disk, dir: &Path) -> Result<Option<Identity>, Error> {
        let path = dir.join(NAME);
        let bytes = match disk::read(disk, &path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(ErrorCode::Io.because(format!("{}: {error}", path.display()))),
        };
        let damaged = |why: &str| {
            let what = format!("{} is damaged: {why}; {REMEDY}", path.display());
            ErrorCode::Corrupt.because(what)
        };
        if checksummed_json::is_intact(&bytes) == Some(false) {
            return Err(damaged("its checksum does not match"));
        }
        let mut identity: Identity =
            serde_json::from_slice(&bytes).map_err(|error| damaged(&error.to_string()))?;
        if identity.version == 0 || identity.version > VERSION {
            return Err(ErrorCode::UnsupportedVersion.because(format!(
                "{}: version {}",
                path.display(),
                identity.version
            )));
        }
        // Saved before any data of the new version is written, so that an older program refuses the directory. Saved
        // also without a change: an earlier process may have ended before the data read here was on disk.
        identity.version = identity.version.max(version_for(0));
        identity.save(disk, dir)?;
        Ok(Some(identity))
    }

    /// Makes the releases that do not support `feature_level` refuse the directory `dir`.
    pub fn require_level(disk: &dyn Disk, dir: &Path, feature_level: u32) -> Result<(), Error> {
        match Identity::load(disk, dir)? {
            Some(identity) if identity.version < version_for(feature_level) => {
                Identity { version: version_for(feature_level), ..identity }.save(disk, dir)
            }
            _ => Ok(()),
        }
    }

    /// Writes the identity to `dir`; it is on disk when this returns.
    pub fn save(&self, disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
        let failed =
            |error: io::Error| ErrorCode::Io.because(format!("{}: {error}", dir.join(NAME).display()));
        let text = serde_json::to_string_pretty(self).map_err(|error| failed(error.into()))?;
        let sealed =
            checksummed_json::seal(&text).ok_or_else(|| failed(io::ErrorKind::InvalidData.into()))?;
        disk::replace(disk, &dir.join(NAME), sealed.as_bytes()).map_err(failed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_host::disk::RealDisk;
    use std::fs;

    #[test]
    fn an_identity_is_read_back_and_damage_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(Identity::load(&RealDisk, dir.path()).unwrap(), None);
        let mut identity = Identity::new(3, "c", Phase::Awaiting);
        identity.first_members.insert(3, "a:1".into());
        identity.save(&RealDisk, dir.path()).unwrap();
        assert_eq!(Identity::load(&RealDisk, dir.path()).unwrap(), Some(identity));
        let text = fs::read_to_string(dir.path().join(NAME)).unwrap();
        for damage in [text.replace("\"id\": 3", "\"id\": 2"), "{".into()] {
            assert_ne!(damage, text);
            fs::write(dir.path().join(NAME), damage).unwrap();
            let refused = Identity::load(&RealDisk, dir.path()).unwrap_err();
            assert_eq!(refused.code, ErrorCode::Corrupt, "{refused}");
        }
    }

    #[test]
    fn the_format_version_follows_the_feature_level_and_never_falls() {
        let dir = tempfile::tempdir().unwrap();
        Identity::new(3, "c", Phase::Active).save(&RealDisk, dir.path()).unwrap();
        let versions = [0, 1, 9, 0, 10, 9, 11, 10, 12, 11, 13, 12, 14, 13, 15, 14].map(|level| {
            Identity::require_level(&RealDisk, dir.path(), level).unwrap();
            Identity::load(&RealDisk, dir.path()).unwrap().unwrap().version
        });
        assert_eq!(versions, [5, 6, 6, 6, 7, 7, 8, 8, 9, 9, 10, 10, 11, 11, 12, 12]);
    }

    #[test]
    fn an_older_directory_is_taken_over_and_a_newer_one_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let older = Identity { version: 1, ..Identity::new(3, "c", Phase::Active) };
        older.save(&RealDisk, dir.path()).unwrap();
        assert_eq!(
            Identity::load(&RealDisk, dir.path()).unwrap(),
            Some(Identity::new(3, "c", Phase::Active))
        );
        let written = fs::read_to_string(dir.path().join(NAME)).unwrap();
        assert!(written.contains("\"version\": 5"), "an older program must notice: {written}");
        let newer = Identity { version: VERSION + 1, ..older };
        newer.save(&RealDisk, dir.path()).unwrap();
        assert_eq!(Identity::load(&RealDisk, dir.path()).unwrap_err().code, ErrorCode::UnsupportedVersion);
    }
}
