//! The directories of a store that are not encrypted, and the refusal of new ones.

use cairn_proto::fs::Encryption;

use super::{Directory, Store};

const REFUSAL: &str = "new disk refused: it is not encrypted, and the cluster has `require_encryption` on; \
                       encrypt it or set `assume_encrypted`, and restart the datanode";

impl Store {
    /// Fences the plain directories without replicas. One with data stays: a wrong guess must not cause an outage.
    pub(crate) fn refuse_new_plain_directories(&self) {
        self.new_plain_directories().for_each(|dir| dir.fence(REFUSAL));
    }

    /// Whether a cluster that requires encryption would refuse a directory.
    pub(crate) fn has_new_plain_directories(&self) -> bool {
        self.new_plain_directories().next().is_some()
    }

    /// Counts the plain directories that hold replicas, or may get some.
    pub(super) fn count_plain_directories(&self) -> u32 {
        let is_exposed = |dir: &&Directory| !dir.is_fenced() || dir.replica_count() > 0;
        self.plain_directories().filter(is_exposed).count() as u32
    }

    /// Emptiness decides, and not `VERSION`: a refused directory has that file at the next start.
    fn new_plain_directories(&self) -> impl Iterator<Item = &Directory> {
        self.plain_directories().filter(|dir| !dir.is_fenced() && dir.replica_count() == 0)
    }

    fn plain_directories(&self) -> impl Iterator<Item = &Directory> {
        self.dirs.iter().map(|dir| &**dir).filter(|dir| dir.encryption() == Encryption::Plain)
    }
}
