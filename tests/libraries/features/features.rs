//! Lets `cargo run --no-default-features` and `cargo test --workspace` share all libraries. This crate has no code.
//!
//! Cargo unifies the features that all selected packages request, but counts development dependencies only when it
//! builds tests. If one of those enables a feature of a common dependency, everything above that is compiled twice. Such
//! dependencies are therefore listed here as normal ones, and so are the program's optional dependencies.
//! `.ci/run` fails if one is missing.
//!
//! `cargo install` and `cargo build -p cairn` do not select this package, so the shipped program lacks these features.
