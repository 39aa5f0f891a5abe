//! A mount as a file system: its calls, its options, and the requests that they cost.

mod atime;
mod handles;
mod kernel_requests;
pub mod mapped;
mod memory;
pub mod mount_command;
mod mount_rules;
mod mounting;
mod permissions;
mod ranges;
mod read_ahead;
mod request_counts;
