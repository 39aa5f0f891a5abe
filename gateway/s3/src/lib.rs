//! The S3 gateway: programs that speak S3 use the files of a CairnFS cluster as objects.
//!
//! A bucket is a directory, a key the path of a file below it (`key_path`). The crate `s3s` knows the protocol: signatures,
//! documents, and which operation a request is. `api` has a function for each operation, and `understood` what it takes.
//! Each acts as its user (`call`), through the library's `FileSystem` and a few calls beyond it (`wire`).
//! Content is received into memory or into a hidden file (`receive`), and gets its key in one step, with all that S3 keeps
//! about it (`place`) and its `rights`.
//! Access keys and unfinished uploads lie in the cluster (`hidden`), so a gateway keeps nothing that another one lacks.
//!
//! The modules are declared in five layers. None uses a later layer, and there is no cycle within a layer.

// 1. Types, formats and rules that need no running gateway.
pub mod access_key;
mod body_blocks;
mod caller;
mod checksum;
mod digests;
mod document;
mod encryption;
mod error;
mod headers;
mod hidden;
mod key_cache;
pub mod key_limits;
mod key_path;
mod ledger;
mod library;
mod memory;
mod metrics;
mod object_record;
mod publication;
mod query;
mod region;
mod request_body;
mod resource;
mod rights;
mod signature;
mod storage_class;
mod strict_xml;
mod understood;
mod wire;

// 2. The state of a gateway, and of one request.
mod call;
mod gateway;

// 3. Finding and storing objects and uploads, and checking access to them.
mod access;
mod arrival;
mod canned;
mod conditions;
mod confinement;
mod directories;
mod directory_settings;
mod lookup;
mod place;
mod quota;
mod receive;
mod shared_prefix;
mod upload;
mod version;

// 4. The operations, and background work.
mod bucket_policy;
mod bucket_settings;
mod buckets;
mod copy;
mod cors;
mod delete;
mod expiry;
mod expiry_clock;
mod fixed_settings;
mod listing;
mod multipart;
mod over_quota;
mod put;
mod read;
mod sweeper;
mod tags;

// 5. The way of a request from the port to its operation.
mod api;
mod auth;
mod form;
mod run;
mod server;
mod verified;

use cairn_gateway::config::s3 as config;
pub use config::Config;
pub use run::run;
