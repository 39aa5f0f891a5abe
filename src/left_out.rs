//! Takes the place of the commands that a build without the feature `full` lacks.

use std::ffi::OsString;

use anyhow::{Result, bail};
use cairn_cli::connection::Connection;
use clap::Args;

const REMEDY: &str = "this build does not have the command; build the program without --no-default-features";

/// Any arguments.
#[derive(Args)]
#[command(after_help = REMEDY)]
pub struct LeftOut {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, hide = true)]
    arguments: Vec<OsString>,
}

impl LeftOut {
    /// Returns no options.
    pub fn connection(&self) -> Connection {
        Connection::default()
    }
}

/// Fails, and says how to get the command.
pub async fn run(_: Connection, _: LeftOut) -> Result<u8> {
    bail!(REMEDY)
}

/// Whether the command serves, which none of these does.
pub fn is_role(_: &LeftOut) -> bool {
    false
}

pub mod csi {
    pub use super::{LeftOut as Csi, run};
}

pub mod hdfs {
    pub use super::{LeftOut as Hdfs, is_role, run};
}

pub mod s3 {
    pub use super::{LeftOut as S3, is_role, run};
}

pub mod top {
    pub use super::{LeftOut as Top, run};
}
