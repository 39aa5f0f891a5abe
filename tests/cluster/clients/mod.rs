//! The commands for files, and the client library.

mod bad_input;
mod library;
mod mounted_paths;
mod short_circuit;
mod verbs;
