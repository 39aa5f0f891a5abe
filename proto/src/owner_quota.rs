//! Quotas of users and groups: when an owner is over its limit, and the error that says so.
//!
//! While an owner is over its limit, it gets no new files, and its files do not grow beyond [`FREE_FILE_BYTES`].

mod audit;

use std::fmt;

pub use self::audit::Audit;
use crate::fs::owner::Id;
use crate::fs::{Cred, Empty, OverQuota, Owner, OwnerLimit, OwnerResource, OwnerUsage};
use crate::{Cause, Error, ErrorCode};

/// Size up to which a file may grow whatever its owner uses. An editor empties a document before it saves it.
pub const FREE_FILE_BYTES: u64 = 8 << 20;
/// Lowest uid that the default limit applies to. Those below it are system accounts.
pub const FIRST_DEFAULT_UID: u32 = 1000;

/// Units of a limit, each with its power of two.
const UNITS: [(&str, u32); 6] = [("PiB", 50), ("TiB", 40), ("GiB", 30), ("MiB", 20), ("KiB", 10), ("B", 0)];

impl Owner {
    /// Returns the user with this number.
    pub fn user(uid: u32) -> Owner {
        Owner { id: Some(Id::Uid(uid)) }
    }

    /// Returns the group with this number.
    pub fn group(gid: u32) -> Owner {
        Owner { id: Some(Id::Gid(gid)) }
    }

    /// Returns the owner whose limit applies to users without their own.
    pub fn default_user() -> Owner {
        Owner { id: Some(Id::DefaultUser(Empty {})) }
    }

    /// Whether the default limit applies, unless it has its own.
    pub fn takes_default(&self) -> bool {
        matches!(self.id, Some(Id::Uid(FIRST_DEFAULT_UID..)))
    }

    /// Whether this is the user with these credentials, or one of its groups.
    pub fn includes(&self, cred: &Cred) -> bool {
        match self.id {
            Some(Id::Uid(uid)) => uid == cred.uid,
            Some(Id::Gid(gid)) => gid == cred.gid || cred.groups.contains(&gid),
            Some(Id::DefaultUser(_)) | None => false,
        }
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.id {
            Some(Id::Uid(uid)) => write!(f, "user {uid}"),
            Some(Id::Gid(gid)) => write!(f, "group {gid}"),
            Some(Id::DefaultUser(_)) => f.write_str("the default user"),
            None => f.write_str("no owner"),
        }
    }
}

impl OwnerUsage {
    /// Returns the limits that the owner has reached, if any. A limit of inodes is reached when no further one fits.
    pub fn over(&self) -> Option<OverQuota> {
        let limit = self.limit?;
        let exceeded = OwnerLimit {
            max_bytes: limit.max_bytes.filter(|most| self.bytes > *most),
            max_inodes: limit.max_inodes.filter(|most| self.inodes >= *most),
        };
        (exceeded != OwnerLimit::default())
            .then_some(OverQuota { owner: self.owner, exceeded: Some(exceeded) })
    }
}

impl OverQuota {
    /// Returns the error with which this owner is refused.
    pub fn error(&self) -> Error {
        let (owner, exceeded) = (self.owner.unwrap_or_default(), self.exceeded.unwrap_or_default());
        let inodes = exceeded.max_inodes.map(|inodes| format!("{inodes} inodes"));
        let limits =
            Vec::from_iter(exceeded.max_bytes.map(exact_size).into_iter().chain(inodes)).join(" and ");
        let remedy = "remove files, run `cairn trash empty`, or ask an administrator";
        let resource =
            if exceeded.max_bytes.is_some() { OwnerResource::Bytes } else { OwnerResource::Inodes };

        ErrorCode::QuotaExceeded
            .because(format!("quota exceeded: {owner} has reached its limit of {limits}; {remedy}"))
            .caused_by(Cause::OwnerQuota(resource))
    }
}

/// Formats a size in the largest unit that needs no rounding.
fn exact_size(bytes: u64) -> String {
    let fits = |(_, power): &(&str, u32)| bytes != 0 && bytes.trailing_zeros() >= *power;
    let (unit, power) = UNITS.into_iter().find(fits).unwrap_or(("B", 0));
    format!("{} {unit}", bytes >> power)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs;

    fn over(owner: Owner, max_bytes: Option<u64>, max_inodes: Option<u64>) -> OverQuota {
        OverQuota { owner: Some(owner), exceeded: Some(OwnerLimit { max_bytes, max_inodes }) }
    }

    #[test]
    fn an_owner_is_over_beyond_its_bytes_and_at_its_inodes() {
        let (owner, limit) = (Owner::user(7), OwnerLimit { max_bytes: Some(100), max_inodes: Some(5) });
        let judged = |bytes, inodes| {
            OwnerUsage { owner: Some(owner), bytes, inodes, limit: Some(limit), ..OwnerUsage::default() }
                .over()
        };

        assert_eq!(judged(100, 4), None);
        assert_eq!(judged(101, 4), Some(over(owner, Some(100), None)));
        assert_eq!(judged(100, 5), Some(over(owner, None, Some(5))));
        assert_eq!(OwnerUsage { bytes: u64::MAX, ..OwnerUsage::default() }.over(), None);
    }

    #[test]
    fn the_error_names_the_owner_the_limit_and_what_helps() {
        assert_eq!(
            over(Owner::user(1001), Some(10 << 30), Some(500)).error().to_string(),
            "quota exceeded: user 1001 has reached its limit of 10 GiB and 500 inodes; remove files, run \
             `cairn trash empty`, or ask an administrator"
        );
    }

    #[test]
    fn the_cause_crosses_the_wire_and_no_text_is_taken_for_it() {
        let received = |error: Error| Error::from(fs::Error::from(error));
        for (bytes, resource) in [(Some(0), OwnerResource::Bytes), (None, OwnerResource::Inodes)] {
            let error = over(Owner::group(1), bytes, Some(0)).error();
            assert_eq!(error.cause, Some(Cause::OwnerQuota(resource)));
            assert_eq!(received(error.clone()), error);
            assert!(!received(error.code.because(error.detail)).is_owner_quota());
        }
    }
}
