//! The values beside the records: the vote, the last purged position and the last known committed position.
//!
//! One small file, replaced atomically: `"CRNMARK1" | u32 CRC-32C of the rest | postcard`.

use std::io;
use std::path::Path;

use bytes::Bytes;
use cairn_host::disk::{self, Disk};
use cairn_proto::checksum::crc32c;
use serde::{Deserialize, Serialize};

use super::record::Position;
use super::version::{later_version, unknown_version};
use crate::fatal::REMEDY;

const MAGIC: &[u8; 8] = b"CRNMARK1";
const NAME: &str = "marks";
const HEAD: usize = 12;

/// The values that the log stores beside its records.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HardState {
    /// The vote, as the Raft library encodes it.
    pub vote: Option<Bytes>,
    /// Records up to this position are purged.
    pub purged: Option<Position>,
    /// Last position that was known to be committed when the hard state was written.
    pub committed: Option<Position>,
}

#[derive(Serialize, Deserialize)]
struct Stored {
    vote: Option<Vec<u8>>,
    purged: Option<Position>,
    committed: Option<Position>,
}

/// Whether a log in `dir` ever wrote its hard state.
pub fn exist(disk: &dyn Disk, dir: &Path) -> io::Result<bool> {
    Ok(disk.look(&dir.join(NAME))?.is_some())
}

/// Reads the hard state of a log. In a new directory it is empty.
pub fn load(disk: &dyn Disk, dir: &Path) -> io::Result<HardState> {
    let bytes = match disk::read(disk, &dir.join(NAME)) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(HardState::default()),
        Err(error) => return Err(error),
    };
    if let Some(version) = later_version(&bytes, MAGIC, 7) {
        return Err(unknown_version(&dir.join(NAME), version));
    }
    let damaged = || {
        let what = format!("{} is damaged; {REMEDY}", dir.join(NAME).display());
        io::Error::new(io::ErrorKind::InvalidData, what)
    };
    let (head, body) = bytes.split_at_checked(HEAD).ok_or_else(damaged)?;
    if &head[..8] != MAGIC || head[8..] != crc32c(body).to_le_bytes() {
        return Err(damaged());
    }
    let stored: Stored = postcard::from_bytes(body).map_err(|_| damaged())?;
    Ok(HardState { vote: stored.vote.map(Bytes::from), purged: stored.purged, committed: stored.committed })
}

/// Replaces the hard state, which is on disk when this returns.
pub fn save(disk: &dyn Disk, dir: &Path, hard_state: &HardState) -> io::Result<()> {
    let vote = hard_state.vote.as_ref().map(|vote| vote.to_vec());
    let stored = Stored { vote, purged: hard_state.purged, committed: hard_state.committed };
    let body = postcard::to_vec(&stored).map_err(io::Error::other)?;
    let mut bytes = MAGIC.to_vec();
    bytes.extend_from_slice(&crc32c(&body).to_le_bytes());
    bytes.extend_from_slice(&body);
    disk::replace(disk, &dir.join(NAME), &bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_survive_and_damage_is_noticed() {
        let (dir, disk) = (tempfile::tempdir().unwrap(), disk::RealDisk);
        assert_eq!(load(&disk, dir.path()).unwrap(), HardState::default());
        let hard_state = HardState {
            vote: Some(Bytes::from_static(b"vote")),
            purged: Some(Position { index: 7, term: 1 }),
            committed: None,
        };
        save(&disk, dir.path(), &hard_state).unwrap();
        assert_eq!(load(&disk, dir.path()).unwrap(), hard_state);
        let mut bytes = std::fs::read(dir.path().join(NAME)).unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        std::fs::write(dir.path().join(NAME), &bytes).unwrap();
        assert_eq!(load(&disk, dir.path()).unwrap_err().kind(), io::ErrorKind::InvalidData);
    }
}
