//! The commands on files and on the cluster, one file each.

pub mod admin;
pub mod append;
pub mod balance;
pub mod cat;
pub mod checksum;
pub mod chmod;
pub mod chown;
pub mod chunks;
pub mod config;
pub mod copy;
pub mod dashboard;
pub mod df;
pub mod du;
mod du_reports;
pub mod events;
pub mod find;
pub mod fsck;
pub mod help_flag;
pub mod ln;
pub mod ls;
pub mod metadata;
pub mod mirror;
pub mod mkdir;
pub mod mv;
pub mod node;
pub mod notify;
pub mod policy;
pub mod quota;
pub mod report;
pub mod rm;
pub mod schedule;
pub mod sessions;
pub mod setrep;
pub mod snapshot;
pub mod stat;
pub mod status;
pub mod status_text;
pub mod tail;
pub mod touch;
pub mod traffic;
pub mod trash;
pub mod truncate;
pub mod user;

use std::collections::HashSet;
use std::ffi::{OsStr, OsString};

use cairn_cli::client::Client;
use cairn_cli::exit::{self, FailureLog, Usage};
use cairn_cli::path_error::{At, PathError};
use cairn_cli::paths::ClusterPath;
use cairn_engine::{Error, ErrorCode, Metadata};
use cairn_transfer::tree::{Entry, Walk};
use clap::Args;
use futures::StreamExt;

/// Maximum number of concurrent operations on single files.
const IN_FLIGHT: usize = 64;

/// Arguments of a command that only lists.
#[derive(Args)]
pub struct List {
    /// Print a JSON array
    #[arg(long)]
    pub json: bool,
}

/// Applies `change` to all that a walk finds, many at a time, and reports its failures. Symbolic links are skipped.
async fn for_each<F>(client: &Client, walk: Walk, change: impl Fn(&ClusterPath, Metadata) -> F)
where
    F: Future<Output = Result<(), Error>>,
{
    let apply = |found| {
        let entry = client.report.ok(found).filter(|entry: &Entry| !entry.attr.is_symlink());
        let changing = entry.map(|entry| (change(&entry.path, entry.attr), entry));
        async move {
            if let Some((changing, entry)) = changing {
                entry.outcome(client, changing.await.at(&entry.path));
            }
        }
    };
    walk.into_stream().for_each_concurrent(IN_FLIGHT, apply).await
}

/// Rejects `DIR/.` for a command that would take the directory itself.
fn refuse_content(paths: &[ClusterPath]) -> Result<(), Usage> {
    let refusal = |path| Err(Usage(format!("{path}/.: name the directory, or what is in it as '{path}/*'")));
    paths.iter().find(|path| path.means_content()).map_or(Ok(()), refusal)
}

/// Checks that `to`, which is not a directory, can get the name of what is copied or moved. Only a directory can get a
/// name with a trailing slash.
pub async fn check_new_target(
    client: &Client,
    to: &ClusterPath,
    sources: usize,
    is_directory: bool,
) -> Result<(), PathError> {
    if sources <= 1 && (!to.must_be_directory() || is_directory) {
        return Ok(());
    }
    let exists = client.stat_if_exists(&to.clone().requiring_directory(false), true).await?.is_some();
    let error = match exists {
        true => ErrorCode::NotDirectory.into(),
        false => ErrorCode::NotFound.because("it must be a directory: `cairn mkdir` makes it"),
    };
    Err(to.fails(error))
}

/// Targets of one command: of two sources with the same name, the second would overwrite the first.
#[derive(Default)]
struct Targets(HashSet<OsString>);

impl Targets {
    /// Claims the target `to` for the existing source `from`. Reports a failure and returns false if another
    /// source has it.
    fn claim(&mut self, report: &FailureLog, from: &OsStr, to: &OsStr) -> bool {
        let free = self.0.insert(to.to_os_string());
        if !free {
            let quoted = |name: &OsStr| match exit::name(name) {
                name if name.starts_with(['\'', '"']) => name,
                name => format!("'{name}'"),
            };
            report.failed(format!("will not overwrite just-created {} with {}", quoted(to), quoted(from)));
        }
        free
    }
}
