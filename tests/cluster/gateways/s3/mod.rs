//! The S3 gateway, as S3's clients use it.

mod bad_input;
pub mod client;
mod directories;
mod expiry;
mod failures;
mod limited_keys;
mod listing;
pub mod multipart;
mod objects;
mod policies;
mod requests;
mod rewrites;
mod rights;
mod settings;
mod shared;
mod storage_classes;
mod users;
