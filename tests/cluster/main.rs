//! End-to-end tests: real `cairn` processes on loopback, real files, real kills, content checked by hash.

// Replaces `#[test]` in all modules, so that no test can forget its isolation or its suite.
#[macro_use]
extern crate cairn_isolated;

mod access;
mod backups;
mod clients;
mod faults;
mod gateways;
mod monitoring;
mod mount_failures;
mod mounts;
mod operating;
mod several_mounts;
mod space;
mod support;
mod upgrades;
