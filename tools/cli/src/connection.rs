//! The options with which every command finds its cluster.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use crate::timeouts::seconds;

/// Sets these options apart from a command's own in `--help`.
const HEADING: &str = "Common options";

/// Where the cluster is and what to log; taken before or after the command's name.
#[derive(Args, Clone, Debug, Default)]
pub struct Connection {
    /// Addresses of the namenodes [default: CAIRN_NAMENODES, then the configuration file]
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', help_heading = HEADING)]
    pub namenodes: Vec<String>,
    /// Configuration file in TOML [default: CAIRN_CONFIG]
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    pub config: Option<PathBuf>,
    /// Directory with a certificate, which turns on TLS [default: CAIRN_TLS, then the configuration file]
    #[arg(long, value_name = "DIR", help_heading = HEADING)]
    pub tls: Option<PathBuf>,
    /// Timeout of an operation while the cluster does not respond [default: 60; status: 10; a mount: none]
    #[arg(long, value_name = "SECONDS", value_parser = seconds, help_heading = HEADING)]
    pub timeout: Option<Duration>,
    /// Log filter for stderr, such as info or cairn_engine=debug [default: RUST_LOG]
    #[arg(long, value_name = "FILTER", help_heading = HEADING)]
    pub log: Option<String>,
}

impl Connection {
    /// Options after the subcommand override those before it.
    pub fn merged(self, before: &Connection) -> Connection {
        Connection {
            namenodes: if self.namenodes.is_empty() { before.namenodes.clone() } else { self.namenodes },
            config: self.config.or_else(|| before.config.clone()),
            tls: self.tls.or_else(|| before.tls.clone()),
            timeout: self.timeout.or(before.timeout),
            log: self.log.or_else(|| before.log.clone()),
        }
    }

    /// Returns the same options for the cluster with these namenodes; without any, for the same one.
    pub fn with_namenodes(self, namenodes: &[String]) -> Connection {
        if namenodes.is_empty() { self } else { Connection { namenodes: namenodes.to_vec(), ..self } }
    }
}

/// The certificates of a command that copies between two clusters, each of which may have its own authority.
#[derive(Args, Debug)]
pub struct Certificates {
    /// Directory with the certificate for the cluster of FROM [default: as --tls]
    #[arg(long, value_name = "DIR")]
    from_tls: Option<PathBuf>,
    /// Directory with the certificate for the cluster of TO [default: as --tls]
    #[arg(long, value_name = "DIR")]
    to_tls: Option<PathBuf>,
}

impl Certificates {
    /// Returns the options for FROM and for TO.
    pub fn connections(&self, common: &Connection) -> [Connection; 2] {
        [&self.from_tls, &self.to_tls]
            .map(|tls| Connection { tls: tls.clone().or(common.tls.clone()), ..common.clone() })
    }
}

/// A command's own arguments and its cluster.
#[derive(Args)]
pub struct WithConnection<A: Args> {
    /// The command's own.
    #[command(flatten)]
    pub args: A,
    /// Where the cluster is.
    #[command(flatten)]
    pub connection: Connection,
}
