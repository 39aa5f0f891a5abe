//! Lets `cargo run` and `cargo test --workspace` share one build. This crate has no code.
//!
//! Cargo unifies the features that all selected packages request, but counts development dependencies only when it
//! builds tests. If one of those enables a feature of a common dependency, everything above that is compiled twice. Such
//! dependencies are therefore listed here as normal ones; `.ci/run` fails if one is missing.
//!
//! `cargo install` and `cargo build -p cairn` do not select this package, so the shipped program lacks these features.
