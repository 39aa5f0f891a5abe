//! The S3 gateway: programs that speak S3 use the files of a CairnFS cluster as objects.
//!
//! A bucket is a directory, a key the path of a file below it (`key_path`). The crate `s3s` knows the protocol: signatures,
//! documents, and which operation a request is. `api` has a function for each operation, and `understood` what it takes.
//! Each acts as its user (`call`), through the library's `FileSystem` and a few calls beyond it (`wire`).
//! Content is received into memory or into a hidden file (`receive`), and gets its key in one step, with all that S3 keeps
//! about it (`place`) and its `rights`.
//! Access keys and unfinished uploads lie in the cluster (`hidden`), so a gateway keeps nothing that another one lacks.

mod access;
pub mod access_key;
mod api;
mod arrival;
mod auth;
mod body_blocks;
mod bucket_settings;
mod buckets;
mod call;
mod caller;
mod canned;
mod checksum;
mod conditions;
mod copy;
mod cors;
mod delete;
mod digests;
mod directories;
mod document;
mod error;
mod expiry;
mod form;
mod gateway;
mod headers;
mod hidden;
mod key_cache;
mod key_path;
mod ledger;
mod listing;
mod lookup;
mod memory;
mod metrics;
mod multipart;
mod object_record;
mod place;
mod put;
mod query;
mod quota;
mod read;
mod receive;
mod request_body;
mod resource;
mod rights;
mod run;
mod server;
mod shared_prefix;
mod signature;
mod strict_xml;
mod sweeper;
mod tags;
mod understood;
mod upload;
mod verified;
mod version;
mod wire;

use cairn_gateway::config::s3 as config;
pub use config::Config;
pub use run::run;
