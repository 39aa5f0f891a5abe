//! The protocol between CairnFS processes: messages, error codes, checksums and the data-plane frame.
//!
//! This crate uses no socket, file, clock or randomness.

pub mod acl;
pub mod capability;
pub mod checksum;
pub mod checksummed_json;
pub mod coding;
pub mod credentials;
mod datanode_name;
mod delegation_conflict;
pub mod error;
mod extent;
pub mod frame;
pub mod inode_rules;
pub mod inventory;
pub mod ladder;
pub mod limits;
pub mod lock;
pub mod mutation_properties;
pub mod owner_quota;
pub mod pace;
pub mod path;
pub mod policy;
pub mod protection;
pub mod quantity;
pub mod rate_limit;
pub mod redundancy;
pub mod safe_mode;
pub mod session_name;
pub mod settings;
pub mod snapshot;
pub mod sort;
pub mod storage_class;
pub mod trash;
pub mod units;
pub mod version;

pub use datanode_name::datanode_name;
pub use delegation_conflict::DelegationConflict;
pub use error::{Cause, Error, ErrorCode, Result};
pub use mutation_properties::MutationClass;

// The nesting mirrors the protobuf packages: generated code refers to other packages by it.
#[allow(missing_docs, clippy::all, clippy::pedantic)]
mod cairn {
    pub mod fs {
        pub mod v1 {
            tonic::include_proto!("cairn.fs.v1");
        }
    }
    pub mod control {
        pub mod v1 {
            tonic::include_proto!("cairn.control.v1");
        }
    }
    pub mod data {
        pub mod v1 {
            tonic::include_proto!("cairn.data.v1");
        }
    }
    pub mod store {
        pub mod v1 {
            tonic::include_proto!("cairn.store.v1");
        }
    }
}

/// The control plane between processes (`proto/control.proto`).
pub use cairn::control::v1 as control;
/// Headers of the data plane (`proto/data.proto`).
pub use cairn::data::v1 as data;
/// The namespace: mutations, queries and their answers (`proto/fs.proto`).
pub use cairn::fs::v1 as fs;

/// Records of a namenode's store (`proto/store.proto`).
pub use cairn::store::v1 as store;

/// The inode of `/`.
pub const ROOT_INODE: u64 = 1;
