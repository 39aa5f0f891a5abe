//! Verbs for which a command of `cairn` does the same: their command lines are translated.

use std::ffi::OsString;

use anyhow::{Result, bail};
use cairn_cli::client::Client;
use clap::Parser;
use jiff::civil::DateTime;

use super::expand;
use super::paths::{cluster_path, local_path};
use super::syntax::Request;
use crate::args::{Cli, Command};
use crate::commands::{self, trash};
use crate::names::Names;

/// Runs a verb by a command of `cairn`.
pub async fn run(client: Client, request: &Request) -> Result<()> {
    let Some(words) = translate(&client, request).await? else { return Ok(()) };
    run_command(client, words, request.verb.name == "moveFromLocal").await
}

/// Returns the command line of the command that does the same, if there is anything to do.
async fn translate(client: &Client, request: &Request) -> Result<Option<Vec<OsString>>> {
    let (copying, recursive) = (&[("f", "--force"), ("p", "--preserve")], &[("R", "--recursive")]);
    let (command, flags): (&str, &[(&str, &str)]) = match request.verb.name {
        "put" | "copyFromLocal" | "moveFromLocal" => ("put", copying),
        "get" | "copyToLocal" => ("get", copying),
        "cp" if request.has("f") => ("cp --recursive", &[("p", "--preserve")]),
        "cp" => ("cp --recursive --no-clobber", &[("p", "--preserve")]),
        "mv" => ("mv --no-clobber", &[]),
        "chmod" => ("chmod", recursive),
        "chown" | "chgrp" => ("chown", recursive),
        "head" => ("head --bytes=1024", &[]),
        "tail" => ("tail --bytes=1024", &[("f", "--follow")]),
        "appendToFile" => ("append", &[]),
        "mkdir" => ("mkdir", &[("p", "--parents")]),
        "touch" => ("touch", &[("c", "--no-create")]),
        // Old items expire by themselves.
        "expunge" if !request.has("immediate") => return Ok(None),
        "expunge" => ("trash empty", &[]),
        same => (same, &[]),
    };
    let mut words = Vec::from_iter(["cairn"].into_iter().chain(command.split(' ')).map(String::from));
    words.extend(flags.iter().filter(|(flag, _)| request.has(flag)).map(|(_, own)| own.to_string()));
    match command {
        "put" | "get" => words.extend(request.value("t").map(|jobs| format!("--jobs={jobs}"))),
        "touch" => words.extend(request.value("t").map(|time| format!("--date={}", time_of(time)))),
        _ => {}
    }
    let replication = request.setting("dfs.replication").filter(|_| command == "put");
    words.extend(replication.map(|replication| format!("--replication={replication}")));
    words.extend((command != "find").then(|| "--".into()));
    let operands = operands(client, request, command.split(' ').next().unwrap_or(command)).await?;
    Ok(operands.map(|operands| words.into_iter().map(OsString::from).chain(operands).collect()))
}

/// Returns the arguments of `command` that are no options. None: no pattern has matched, which was reported.
async fn operands(client: &Client, request: &Request, command: &str) -> Result<Option<Vec<OsString>>> {
    let (words, here) = (&request.arguments[..], [OsString::from(".")]);
    // A single argument goes to the home directory, or to the current one.
    let (sources, to) = match words {
        [sources @ .., _, to] => (&words[..=sources.len()], to),
        _ => (words, &here[0]),
    };
    let remote = |word: &OsString| Ok(cluster_path(word)?.as_os_str().to_owned());
    let (before, patterns, after) = match command {
        "put" | "append" => {
            return sources
                .iter()
                .map(|it| Ok(local_path(it)))
                .chain([remote(to)])
                .collect::<Result<_>>()
                .map(Some);
        }
        "mkdir" | "touch" | "trash" => return words.iter().map(remote).collect::<Result<_>>().map(Some),
        "get" => (None, sources, vec![local_path(to)]),
        "cp" | "mv" => (None, sources, vec![remote(to)?]),
        "chmod" => (Some(words[0].clone()), &words[1..], Vec::new()),
        "chown" => {
            let colon = if request.verb.name == "chgrp" { ":" } else { "" };
            (
                Some(owner(client, &format!("{colon}{}", words[0].display())).await.into()),
                &words[1..],
                Vec::new(),
            )
        }
        "find" => {
            let (places, tests) = words.split_at(commands::find::count_paths(words));
            (None, if places.is_empty() { &here[..] } else { places }, tests.to_vec())
        }
        _ => (None, words, Vec::new()),
    };
    let paths =
        Vec::from_iter(expand(client, patterns).await?.iter().map(|path| path.as_os_str().to_owned()));
    Ok((!paths.is_empty()).then(|| before.into_iter().chain(paths).chain(after).collect()))
}

/// Replaces the names in `USER:GROUP` that the cluster's table has by their numbers.
async fn owner(client: &Client, text: &str) -> String {
    let names = Names::load(client).await;
    let number =
        |name: &str, group| names.id(name, group).map_or_else(|| name.to_owned(), |id| id.to_string());
    match text.split_once(':') {
        Some((user, group)) => format!("{}:{}", number(user, false), number(group, true)),
        None => number(text, false),
    }
}

/// Writes `yyyyMMdd:HHmmss` as `touch --date` takes it.
fn time_of(text: &str) -> String {
    let time = DateTime::strptime("%Y%m%d:%H%M%S", text).ok().filter(|_| text.len() == 15);
    time.map_or(text.into(), |time| time.strftime("%Y-%m-%d %H:%M:%S").to_string())
}

async fn run_command(client: Client, words: Vec<OsString>, moves: bool) -> Result<()> {
    let parsed = Cli::try_parse_from(words).map_err(|error| anyhow::anyhow!("{}", error.kind()))?;
    match parsed.command {
        Command::Put(on) => Box::pin(commands::copy::put_or_move(client, on.args, moves)).await,
        Command::Get(on) => Box::pin(commands::copy::get(client, on.args)).await,
        Command::Cp(on) => Box::pin(commands::copy::cp(client, on.args)).await,
        Command::Mv(on) => Box::pin(commands::mv::run(client, on.args)).await,
        Command::Chmod(on) => Box::pin(commands::chmod::run(client, on.args)).await,
        Command::Chown(on) => Box::pin(commands::chown::run(client, on.args)).await,
        Command::Cat(on) => Box::pin(commands::cat::run(client, on.args)).await,
        Command::Head(on) => Box::pin(commands::cat::run_head(client, on.args)).await,
        Command::Tail(on) => Box::pin(commands::tail::run(client, on.args)).await,
        Command::Append(on) => Box::pin(commands::append::run(client, on.args)).await,
        Command::Mkdir(on) => Box::pin(commands::mkdir::run(client, on.args)).await,
        Command::Touch(on) => Box::pin(commands::touch::run(client, on.args)).await,
        Command::Find(on) => Box::pin(commands::find::run(client, on.args)).await,
        Command::Trash(trash::Trash::Empty(on)) => Box::pin(trash::empty(client, on.args)).await,

        _ => bail!("not supported"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_those_of_hadoop() {
        assert_eq!(time_of("20260331:145620"), "2026-03-31 14:56:20");
        assert_eq!(time_of("now"), "now");
    }
}
