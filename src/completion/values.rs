//! Candidates for the values of arguments: paths of the cluster, datanodes, and nodes of the local cluster.

use std::ffi::{OsStr, OsString};
use std::future::Future;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::PathBuf;
use std::time::Duration;

use cairn_cli::addresses;
use cairn_cli::client::{self, Client};
use cairn_cli::config::ConfigDirs;
use cairn_cli::connection::Connection;
use cairn_cli::paths::{ClusterPath, mounted};
use cairn_cli::selection;
use cairn_engine::fs;
use cairn_local_cluster::ClusterSpec;
use cairn_proto::datanode_name;
use clap::Arg;
use clap::builder::ValueParserFactory;
use clap_complete::CompletionCandidate;
use clap_complete::engine::{ArgValueCompleter, PathCompleter, ValueCompleter};

use crate::dfs;

/// Time after which a silent cluster has no candidates: somebody waits for the cursor.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of candidates.
const MAX_CANDIDATES: usize = 1_000;

/// The words before the cursor that say which cluster is meant.
#[derive(Debug, Clone, Default)]
pub struct CommandLine {
    connection: Connection,
    cluster_dir: Option<PathBuf>,
}

impl CommandLine {
    /// Reads the options among `words`.
    pub fn new(words: &[OsString]) -> CommandLine {
        let value = |name: &str| {
            let with_equals = format!("{name}=");
            words.iter().enumerate().find_map(|(index, word)| match word.to_str()? {
                word if word == name => words.get(index + 1).cloned(),
                word => word.strip_prefix(&with_equals).map(OsString::from),
            })
        };
        let list = value("--namenodes").and_then(|list| list.into_string().ok()).unwrap_or_default();
        CommandLine {
            connection: Connection {
                namenodes: addresses::split_addresses(&list),
                config: value("--config").map(PathBuf::from),
                tls: value("--tls").map(PathBuf::from),
                ..Connection::default()
            },
            cluster_dir: value("--dir").map(PathBuf::from),
        }
    }
}

/// What an argument takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Paths of the cluster.
    ClusterPath,
    /// Local paths, and at the end a path of the cluster.
    IntoCluster,
    /// Paths of the cluster, and at the end a local path.
    OutOfCluster,
    /// Local paths, and `cairn:` before paths of the cluster.
    Side,
    /// Verbs of `hdfs dfs`, then paths of the cluster.
    Hadoop,
    /// Datanodes, by host or address.
    Datanode,
    /// Nodes of the local cluster.
    LocalNode,
    /// Directories of local clusters.
    LocalCluster,
}

/// Returns what an argument of the command takes; None: what its type says.
fn kind_of(command: &[&str], argument: &Arg) -> Option<Kind> {
    let value_name = argument.get_value_names().and_then(|names| names.first()).map(|name| name.as_str());
    match (command, value_name) {
        (["put" | "append"], Some("LOCAL")) => Some(Kind::IntoCluster),
        (["get"], Some("PATH")) => Some(Kind::OutOfCluster),
        (["sync"] | ["mirror", "run"], Some("FROM" | "TO")) => Some(Kind::Side),
        (["verify"], Some("A" | "B")) => Some(Kind::Side),
        (["cp" | "mv"], Some("FROM")) => Some(Kind::ClusterPath),
        (["dfs"], _) if argument.is_positional() => Some(Kind::Hadoop),
        (["find"], _) if argument.is_positional() => Some(Kind::ClusterPath),
        (["ln"], Some("TARGET")) => Some(Kind::ClusterPath),
        (["node", _], Some("NODE")) => Some(Kind::Datanode),
        (["cluster", "use"], Some("DIR")) => Some(Kind::LocalCluster),
        (["cluster", _], Some("NODE")) => Some(Kind::LocalNode),
        _ => {
            let is_cluster_path =
                argument.get_value_parser().type_id() == ClusterPath::value_parser().type_id();
            is_cluster_path.then_some(Kind::ClusterPath)
        }
    }
}

/// Attaches a source of candidates to each argument of a command and of those below it.
pub fn with_completers(program: clap::Command, above: &[&str], line: &CommandLine) -> clap::Command {
    // These take words with one dash, which are no short options in a row.
    let program = if matches!(above, ["dfs" | "find"]) { program.disable_help_flag(true) } else { program };
    let program = program.mut_args(|argument| match kind_of(above, &argument) {
        Some(kind) => argument.add(ArgValueCompleter::new(Source { kind, line: line.clone() })),
        None => argument,
    });
    program.mut_subcommands(|command| {
        let name = command.get_name().to_owned();
        with_completers(command, &[above, &[name.as_str()]].concat(), line)
    })
}

struct Source {
    kind: Kind,
    line: CommandLine,
}

impl ValueCompleter for Source {
    fn complete(&self, current: &OsStr) -> Vec<CompletionCandidate> {
        self.complete_at(0, current)
    }

    fn complete_at(&self, position: usize, current: &OsStr) -> Vec<CompletionCandidate> {
        let is_absolute = current.as_bytes().starts_with(b"/");
        match self.kind {
            Kind::ClusterPath => self.cluster_paths(current),
            // The last word is the destination, and only paths of the cluster are always absolute.
            Kind::IntoCluster if position > 0 && is_absolute => self.cluster_paths(current),
            Kind::OutOfCluster if position == 0 => self.cluster_paths(current),
            Kind::OutOfCluster if is_absolute => {
                let local = PathCompleter::any().complete(current);
                self.cluster_paths(current).into_iter().chain(local).collect()
            }
            Kind::IntoCluster | Kind::OutOfCluster => PathCompleter::any().complete(current),
            Kind::Side => match current.as_bytes().strip_prefix(b"cairn:") {
                Some(path) => {
                    let found = self.cluster_paths(OsStr::from_bytes(path));
                    found.into_iter().map(|candidate| candidate.add_prefix("cairn:")).collect()
                }
                None => PathCompleter::any().complete(current),
            },
            Kind::Hadoop if current.as_bytes().starts_with(b"-") => {
                let verbs = dfs::verbs().map(|verb| format!("-{verb}").into());
                starting_with(current, verbs.collect())
            }
            Kind::Hadoop => self.cluster_paths(current),
            Kind::Datanode => starting_with(current, wait(datanodes(&self.line.connection))),
            Kind::LocalNode => starting_with(current, self.local_nodes()),
            Kind::LocalCluster => {
                let known = selection::known(&ConfigDirs::from_environment());
                starting_with(current, known.into_iter().map(PathBuf::into_os_string).collect())
            }
        }
    }
}

impl Source {
    fn cluster_paths(&self, current: &OsStr) -> Vec<CompletionCandidate> {
        wait(paths(&self.line.connection, current.as_bytes()))
    }

    fn local_nodes(&self) -> Vec<OsString> {
        let selected = || selection::selected(&ConfigDirs::from_environment());
        let dir = self.line.cluster_dir.clone().or_else(selected);
        let layout = dir.and_then(|dir| ClusterSpec::read(&dir).ok());
        layout.into_iter().flat_map(|layout| layout.nodes).map(|node| node.name.into()).collect()
    }
}

fn starting_with(current: &OsStr, values: Vec<OsString>) -> Vec<CompletionCandidate> {
    let fits = |value: &OsString| value.as_bytes().starts_with(current.as_bytes());
    values.into_iter().filter(fits).map(CompletionCandidate::new).collect()
}

/// Waits for candidates; without an answer in time there are none.
fn wait<T: Default>(found: impl Future<Output = Option<T>>) -> T {
    let limited = async { tokio::time::timeout(TIMEOUT, found).await.ok().flatten() };
    tokio::runtime::Handle::current().block_on(limited).unwrap_or_default()
}

async fn connect(connection: &Connection) -> Option<Client> {
    Some(Client::from_cluster(client::connect("complete", connection, Some(TIMEOUT)).await.ok()?, "complete"))
}

/// Returns the paths of the cluster that begin with `current`; those of directories end with a slash.
async fn paths(connection: &Connection, current: &[u8]) -> Option<Vec<CompletionCandidate>> {
    if !current.is_empty() {
        mounted::check_relative(current).ok()?;
    }
    let end = current.iter().rposition(|&byte| byte == b'/').map_or(0, |slash| slash + 1);
    let (directory, prefix) = current.split_at(end);
    let (files, mut found) = (connect(connection).await?.files, Vec::new());
    let mut entries =
        files.read_dir_after(&ClusterPath::new(directory), OsString::from_vec(before(prefix))).await.ok()?;
    while found.len() < MAX_CANDIDATES
        && let Ok(Some(entry)) = entries.next_entry().await
    {
        match entry.file_name().as_bytes() {
            name if name.starts_with(prefix) => {
                found.push(candidate(directory, name, entry.metadata().is_dir()))
            }
            name if name > prefix => break,
            _ => {}
        }
    }
    Some(found)
}

/// Returns a name that comes before all names that begin with `prefix`, and after most others.
fn before(prefix: &[u8]) -> Vec<u8> {
    let Some((last, start)) = prefix.split_last() else { return Vec::new() };
    match last.checked_sub(1).filter(|&byte| byte != 0 && byte != b'/') {
        Some(byte) => [start, &[byte, 0xff]].concat(),
        None => start.to_vec(),
    }
}

fn candidate(directory: &[u8], name: &[u8], is_directory: bool) -> CompletionCandidate {
    let slash: &[u8] = if is_directory { b"/" } else { b"" };
    // A path without a leading slash starts at the root, too.
    let root: &[u8] = if directory.is_empty() { b"/" } else { b"" };
    let path = [root, directory, name, slash].concat();
    CompletionCandidate::new(OsString::from_vec(path)).hide(name.starts_with(b"."))
}

/// Returns the names by which commands take datanodes.
async fn datanodes(connection: &Connection) -> Option<Vec<OsString>> {
    let status = connect(connection).await?.cluster().status().await.ok();
    let name = |node: &fs::DatanodeInfo| datanode_name(&node.host, &node.address).into();
    Some(status?.datanodes.iter().map(name).collect())
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::args::Cli;

    /// Returns what the arguments of a command take.
    fn kinds(names: &[&str]) -> Vec<Kind> {
        let mut command = Cli::command();
        for name in names {
            command = command.find_subcommand(name).expect("a command").clone();
        }
        command.get_arguments().filter_map(|argument| kind_of(names, argument)).collect()
    }

    #[test]
    fn no_command_takes_local_names_for_those_of_the_cluster() {
        for verb in ["ls", "cat", "rm", "mv", "cp", "du", "stat", "mkdir", "chmod", "chunks", "fsck"] {
            assert_eq!(kinds(&[verb]), [Kind::ClusterPath], "{verb}");
        }
        assert_eq!(kinds(&["find"]), [Kind::ClusterPath]);
        assert_eq!(kinds(&["sync"]), [Kind::Side, Kind::Side]);
        assert_eq!(kinds(&["dfs"]), [Kind::Hadoop]);
        assert_eq!(kinds(&["put"]), [Kind::IntoCluster]);
        assert_eq!(kinds(&["get"]), [Kind::OutOfCluster]);
        assert_eq!(kinds(&["ln"]), [Kind::ClusterPath, Kind::ClusterPath]);
        assert_eq!(kinds(&["node", "decommission"]), [Kind::Datanode]);
        assert_eq!(kinds(&["cluster", "kill"]), [Kind::LocalNode]);
        assert_eq!(kinds(&["cluster", "use"]), [Kind::LocalCluster]);
    }

    #[test]
    fn options_on_the_command_line_say_which_cluster_is_meant() {
        let words = ["cairn", "--namenodes=a:1,b:2", "ls", "--config", "/c", "/x"].map(OsString::from);
        let line = CommandLine::new(&words);
        assert_eq!(line.connection.namenodes, ["a:1", "b:2"]);
        assert_eq!(line.connection.config, Some("/c".into()));
    }

    #[test]
    fn the_listing_begins_before_the_prefix() {
        for prefix in ["a", "ab", "0", "\u{1}x"] {
            let start = before(prefix.as_bytes());
            assert!(start.as_slice() < prefix.as_bytes(), "{prefix:?}");
        }
        assert!(before(b"").is_empty());
    }
}
