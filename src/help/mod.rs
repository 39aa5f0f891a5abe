//! What `--help` shows beyond the definitions of the arguments.

pub mod examples;
mod groups;

use clap::{Command, CommandFactory};

use crate::args::Cli;

/// Returns the command line with its commands in groups, and with their examples.
pub fn program() -> Command {
    groups::add(examples::add(Cli::command()))
}
