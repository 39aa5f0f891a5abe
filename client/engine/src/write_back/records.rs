//! The records of the replay log. A successor of another version reads them, so fields are only added.

use cairn_proto::fs;
use prost::{Message, Oneof};

/// One record. Without a body, it only has the result of a request.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Record {
    /// Its place in the order of all records.
    #[prost(uint64, tag = "1")]
    pub stamp: u64,
    /// The only session in which it may be replayed.
    #[prost(uint64, tag = "2")]
    pub session: u64,
    /// The request that must not make this change a second time; 0: none.
    #[prost(uint64, tag = "3")]
    pub request: u64,
    /// The inode that the request has created or truncated, the offset of its write, or the length of its range. With
    /// [`Sent`]: the length that earlier mutations of the request have changed.
    #[prost(uint64, tag = "4")]
    pub result: u64,
    #[prost(oneof = "Body", tags = "5, 6, 7, 8")]
    pub body: Option<Body>,
}

#[derive(Clone, PartialEq, Oneof)]
pub(crate) enum Body {
    #[prost(message, tag = "5")]
    Write(Write),
    #[prost(message, tag = "6")]
    Settled(Settled),
    #[prost(message, tag = "7")]
    Operation(Box<Operation>),
    #[prost(message, tag = "8")]
    Sent(Sent),
}

/// A change of a file's content. The record's data are the bytes; without any, it truncates or only sets the time.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Write {
    #[prost(uint64, tag = "1")]
    pub inode: u64,
    #[prost(uint64, tag = "2")]
    pub offset: u64,
    #[prost(int64, tag = "3")]
    pub mtime_ns: i64,
    /// The file's replication and coding, as in the key of its lanes.
    #[prost(uint32, tag = "4")]
    pub protection: u32,
    #[prost(bool, tag = "5")]
    pub is_delegated: bool,
    /// The file is truncated to zero.
    #[prost(bool, tag = "6")]
    pub truncates: bool,
    /// The time of the last write, which a program may have replaced in `mtime_ns`.
    #[prost(int64, tag = "7")]
    pub time_ns: i64,
    /// The rest of the file's policy. Without it, replayed bytes go to any disk, and the leader moves them later.
    #[prost(message, optional, tag = "8")]
    pub tiering: Option<fs::Tiering>,
    /// Who is blocked if it is lost. Absent unless the file is delegated, and before version 0.6.0.
    #[prost(uint32, optional, tag = "9")]
    pub user: Option<u32>,
}

/// Ranges of a file in which earlier writes must not be replayed: other clients may have changed them since their commit.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Settled {
    #[prost(uint64, tag = "1")]
    pub inode: u64,
    /// The stamp of the last write that it applies to.
    #[prost(uint64, tag = "2")]
    pub through: u64,
    /// The start and the end of each range.
    #[prost(uint64, repeated, tag = "3")]
    pub bounds: Vec<u64>,
    /// The ranges are committed, and with them any earlier truncation. False: their write has failed.
    #[prost(bool, tag = "4")]
    pub is_committed: bool,
}

impl Settled {
    /// Returns what a commit settles that was started after the write `through`. `None`: it has no logged writes.
    pub(crate) fn by(commit: &fs::FileCommit, through: u64) -> Option<Settled> {
        let (Some(&fs::file_commit::Target::Inode(inode)), 1..) = (commit.target.as_ref(), through) else {
            return None;
        };
        let bounds =
            commit.extents.iter().flat_map(|extent| [extent.file_offset, extent.file_offset + extent.length]);
        Some(Settled { inode, through, bounds: bounds.collect(), is_committed: true })
    }
}

/// A delegated operation that was acknowledged.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Operation {
    #[prost(message, required, tag = "1")]
    pub op: fs::DelegatedOp,
    /// The files and directories that would show older content without it.
    #[prost(uint64, repeated, tag = "2")]
    pub subjects: Vec<u64>,
    /// As in [`Write`].
    #[prost(uint32, optional, tag = "3")]
    pub user: Option<u32>,
}

/// A mutation whose outcome is not known yet. The namenodes keep that under the session and `seq`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Sent {
    #[prost(uint64, tag = "1")]
    pub seq: u64,
    #[prost(message, repeated, tag = "2")]
    pub parts: Vec<Part>,
}

/// The records that a mutation, or one of its delegated operations, stores if it succeeds.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Part {
    /// The index of the delegated operation.
    #[prost(uint32, tag = "1")]
    pub index: u32,
    /// The stamp of an [`Operation`]; 0: none.
    #[prost(uint64, tag = "2")]
    pub operation: u64,
    #[prost(message, optional, tag = "3")]
    pub writes: Option<Settled>,
    /// The request that waits for this commit, and must not make it a second time; 0: none.
    #[prost(uint64, tag = "4")]
    pub request: u64,
}

impl Part {
    pub(crate) fn of_operation(stamp: u64) -> Part {
        Part { operation: stamp, ..Part::default() }
    }

    pub(crate) fn of_request(request: Option<u64>) -> Option<Part> {
        request.map(|request| Part { request, ..Part::default() })
    }

    pub(crate) fn of_writes(writes: Settled) -> Part {
        Part { writes: Some(writes), ..Part::default() }
    }

    /// Returns whether the mutation with this outcome has stored the part, or why not. `None`: it was not executed.
    pub(crate) fn result(&self, outcome: &fs::outcome::Result) -> Option<cairn_proto::Result<u64>> {
        match outcome {
            fs::outcome::Result::DelegatedOps(done) => {
                result_of(done.outcomes.get(self.index as usize)?.result.as_ref()?)
            }
            outcome => result_of(outcome),
        }
    }
}

/// Returns [`Record::result`] for an outcome, or its error. `None`: the mutation has done nothing.
pub(super) fn result_of(outcome: &fs::outcome::Result) -> Option<cairn_proto::Result<u64>> {
    use fs::outcome::Result as Outcome;
    Some(match outcome {
        Outcome::Error(error) => Err(error.clone().into()),
        Outcome::Commit(commit) => match commit.files.first()?.result.as_ref()? {
            fs::file_outcome::Result::Attr(_) => Ok(commit.files[0].offset),
            fs::file_outcome::Result::Error(error) => Err(error.clone().into()),
        },
        Outcome::Created(created) => Ok(created.attr.filter(|_| !created.existed)?.inode),
        Outcome::DelegatedTree(tree) => Ok(tree.directory?.inode),
        Outcome::Attr(attr) => Ok(attr.inode),
        Outcome::Range(done) => Ok(done.length),
        _ => Ok(0),
    })
}
