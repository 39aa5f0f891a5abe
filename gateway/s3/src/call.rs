//! One operation of one user.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use cairn_engine::{FileSystem, User};
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{ExpectedInode, outcome};
use http::HeaderMap;
use parking_lot::Mutex;
use s3s::TrailingHeaders;

use crate::caller::Caller;
use crate::error::Result;
use crate::gateway::Gateway;
use crate::headers::header_text;
use crate::key_path::ObjectPath;
use crate::memory::Reservation;

/// What an operation is about, and for whom it acts.
pub struct Call {
    /// The gateway.
    pub gateway: Arc<Gateway>,
    /// The user.
    pub caller: Caller,
    /// The cluster as that user sees it.
    pub files: FileSystem,
    /// The name of the bucket; empty if there is none.
    pub bucket: String,
    /// The key; empty if there is none.
    pub key: String,
    /// All headers of the request.
    pub headers: HeaderMap,
    /// Its trailers, once the body was read.
    pub trailers: Option<TrailingHeaders>,
    /// The paths of hidden files whose content has got no key yet.
    pub staged: Mutex<Vec<String>>,
    /// Whether directories may have been created for the key.
    pub has_parents: AtomicBool,
    /// The memory for its content.
    pub memory: Mutex<Reservation>,
}

impl Call {
    /// Returns a call about a bucket, without a request.
    pub fn new(gateway: &Arc<Gateway>, caller: Caller, bucket: &str) -> Call {
        Call {
            gateway: Arc::clone(gateway),
            files: FileSystem::new(&gateway.cluster, &User::from(&caller.cred)),
            caller,
            bucket: bucket.into(),
            key: String::new(),
            headers: HeaderMap::new(),
            trailers: None,
            staged: Mutex::default(),
            has_parents: AtomicBool::new(false),
            memory: Mutex::default(),
        }
    }

    /// Returns the text of a header. `None`: it is missing or empty.
    pub fn header(&self, name: &str) -> Option<String> {
        header_text(&self.headers, name)
    }

    /// Returns the path of the bucket.
    pub fn bucket_path(&self) -> String {
        self.gateway.buckets.bucket(&self.bucket)
    }

    /// Returns the place of the key.
    pub fn path(&self) -> Result<ObjectPath> {
        self.gateway.buckets.object(&self.bucket, &self.key)
    }

    /// Whether the user is this owner, or root.
    pub fn acts_for(&self, owner: u32) -> bool {
        [0, owner].contains(&self.caller.cred.uid)
    }

    /// Applies changes in order if every expectation holds: all of them, or none.
    pub async fn transact(
        &self,
        expected: Vec<ExpectedInode>,
        ops: Vec<Op>,
    ) -> cairn_proto::Result<Vec<outcome::Result>> {
        self.gateway.cluster.transact(&self.caller.cred, expected, ops).await
    }
}
