//! `cairn dfs`: takes the command lines of `hdfs dfs` and `hadoop fs`, with their output and exit codes, so that scripts
//! need no Java and no gateway.

mod acl;
mod addresses;
mod attributes;
mod columns;
mod files;
mod leased;
mod listing;
mod own;
mod paths;
mod snapshots;
mod space;
mod syntax;

use std::ffi::{OsStr, OsString};

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::connection::Connection;
use cairn_cli::exit;
use cairn_cli::output;
use cairn_cli::paths::ClusterPath;
use cairn_transfer::pattern;
use cairn_transfer::tree::Entry;
use clap::Args;

pub use self::leased::take_lease;
pub use self::syntax::Request;
use self::syntax::{VERBS, usage_of_all};

/// Arguments of `cairn dfs`.
#[derive(Args)]
#[command(after_help = "`cairn dfs -help` lists the verbs, `cairn dfs -help VERB` the options of one.")]
pub struct Dfs {
    /// As for `hdfs dfs`: -VERB, its options, and its arguments; options of the connection come before them
    #[arg(value_name = "-VERB", trailing_var_arg = true, allow_hyphen_values = true)]
    words: Vec<OsString>,
}

/// Returns the names of all verbs.
pub fn verbs() -> impl Iterator<Item = &'static str> {
    VERBS.iter().map(|verb| verb.name)
}

/// Parses a command line. If it needs no cluster, returns the exit code.
pub fn parse(args: Dfs, connection: &Connection) -> Result<Request, u8> {
    exit::speak_like_hadoop();
    match Request::parse(args.words) {
        Ok(request) if matches!(request.verb.name, "help" | "usage") => Err(help(&request.arguments)),
        Ok(request) => match addresses::check(&request, || addresses::own_names(connection)) {
            Ok(()) => Ok(request),
            Err(refusal) => Err(exit::code_of(request.verb.name, &refusal.into())),
        },
        Err(mistake) => {
            exit::print_stderr(mistake);
            Err(exit::HADOOP_USAGE)
        }
    }
}

fn help(names: &[OsString]) -> u8 {
    let mut text = String::new();
    for name in names {
        let name = name.to_string_lossy();
        match VERBS.iter().find(|verb| verb.name == name.trim_start_matches('-')) {
            Some(verb) => text.push_str(&format!("{}\n", verb.usage_line())),
            None => {
                exit::print_stderr(format_args!("{name}: Unknown command"));
                return exit::HADOOP_USAGE;
            }
        }
    }
    if names.is_empty() {
        text = format!("{}\n", usage_of_all());
    }
    output::print(text).map_or(exit::PIPE_CLOSED, |()| 0)
}

/// Runs a verb.
pub async fn run(client: Client, request: Request) -> Result<()> {
    let client = Client { files: client.files.clone().following_hdfs(), ..client };
    match request.verb.name {
        "ls" | "lsr" => listing::ls(&client, &request).await,
        "stat" => listing::stat(&client, &request).await,
        "test" => listing::test(&client, &request).await,
        "df" => space::df(&client, &request).await,
        "du" => space::du(&client, &request).await,
        "count" => space::count(&client, &request).await,
        "rm" | "rmr" => files::rm(&client, &request).await,
        "rmdir" => files::rmdir(&client, &request).await,
        "getmerge" => cairn_cli::signals::or_exit(files::getmerge(&client, &request)).await,
        "text" => files::text(&client, &request).await,
        "touchz" => files::touchz(&client, &request).await,
        "truncate" => leased::truncate(&client, &request).await,
        "setrep" => files::setrep(&client, &request).await,
        "checksum" => files::checksum(&client, &request).await,
        "concat" => leased::concat(&client, &request).await,
        "getfacl" => attributes::getfacl(&client, &request).await,
        "setfacl" => attributes::setfacl(&client, &request).await,
        "getfattr" => attributes::getfattr(&client, &request).await,
        "setfattr" => attributes::setfattr(&client, &request).await,
        "createSnapshot" => snapshots::create(&client, &request).await,
        "renameSnapshot" => snapshots::rename(&client, &request).await,
        "deleteSnapshot" => snapshots::delete(&client, &request).await,
        _ => own::run(client, &request).await,
    }
}

/// Prints a line that ends with a path.
fn print_path(before: &str, request: &Request, path: &ClusterPath) -> Result<()> {
    output::print([before.as_bytes(), &shown(request, path), b"\n"].concat())
}

/// Formats a path for stdout; one that was written relative to the home directory stays so.
fn shown(request: &Request, path: &ClusterPath) -> Vec<u8> {
    let below_home = path.as_bytes().strip_prefix(paths::home().as_bytes());
    match below_home.and_then(|rest| rest.strip_prefix(b"/")).filter(|_| request.is_relative()) {
        Some(relative) => output::name(relative).into_owned(),
        None => output::name(path.as_bytes()).into_owned(),
    }
}

/// Returns what arguments mean, as far as it exists.
async fn named(client: &Client, words: &[OsString]) -> Result<Vec<Entry>> {
    let mut found = Vec::new();
    for path in expand(client, words).await? {
        found.extend(client.report.ok(client.stat(&path, true).await).map(|attr| Entry::named(path, attr)));
    }
    Ok(found)
}

/// Returns the paths that arguments mean. Patterns also match names that begin with a dot, as in Hadoop.
async fn expand(client: &Client, words: &[OsString]) -> Result<Vec<ClusterPath>> {
    let mut found = Vec::new();
    for word in words {
        let path = paths::cluster_path(OsStr::new(word))?;
        found.extend(client.report.ok(pattern::names(client, &path, true).await).unwrap_or_default());
    }
    Ok(found)
}
