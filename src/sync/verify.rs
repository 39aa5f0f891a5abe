//! `cairn verify`: compares two trees, and exits like diff(1).

use std::ffi::OsString;
use std::sync::Arc;

use anyhow::Result;
use cairn_cli::connection::{Certificates, Connection};
use cairn_cli::paths::address::Address;
use cairn_cli::{exit, output};
use cairn_transfer::Side;
use cairn_transfer::pattern::Excluded;
use cairn_transfer::verify::{Aspect, Options, Verifier};
use clap::Args;
use parking_lot::Mutex;
use serde_json::json;

use super::filters::Filters;

const DIFFERENT: u8 = 1;
const TROUBLE: u8 = 2;
/// What `--ignore` takes.
const IGNORABLE: [Aspect; 6] =
    [Aspect::Owner, Aspect::Group, Aspect::Mode, Aspect::Acl, Aspect::Xattrs, Aspect::Links];

/// Arguments of `cairn verify`.
#[derive(Args)]
pub struct Verify {
    /// The original (FROM): a local path, cairn:/PATH in the cluster, or cairn://HOST:PORT,.../PATH in another one
    #[arg(value_name = "A")]
    a: OsString,
    /// The copy (TO), in the same forms
    #[arg(value_name = "B")]
    b: OsString,
    #[command(flatten)]
    certificates: Certificates,
    #[command(flatten)]
    filters: Filters,
    /// Differences that do not count, separated by commas
    #[arg(long, value_name = "LIST", value_delimiter = ',', value_parser = IGNORABLE.map(Aspect::name))]
    ignore: Vec<String>,
    /// Leave out pipes, sockets and devices, as `cairn sync` does
    #[arg(long)]
    no_specials: bool,
    /// Also compare modification times
    #[arg(short, long)]
    times: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    /// Number of files to copy in parallel
    #[arg(short, long, value_name = "N", default_value_t = 32, value_parser = clap::value_parser!(u16).range(1..=256))]
    jobs: u16,
    /// Show no progress and no summary
    #[arg(short, long)]
    quiet: bool,
}

/// Compares two trees. Returns the exit code.
pub async fn run(connection: Connection, args: Verify) -> Result<u8> {
    Ok(compare(connection, args).await.unwrap_or_else(|error| exit::code_of_check("verify", &error)))
}

async fn compare(connection: Connection, args: Verify) -> Result<u8> {
    let addresses = [Address::parse_unambiguous(&args.a)?, Address::parse_unambiguous(&args.b)?];
    let excluded = Excluded::new(&args.filters.patterns(false)?)?;
    let mut ignored =
        Vec::from_iter(IGNORABLE.into_iter().filter(|it| args.ignore.iter().any(|name| name == it.name())));
    ignored.extend((!args.times).then_some(Aspect::Time));
    let mut sides = super::connect("verify", args.certificates.connections(&connection), addresses).await?;

    // `sync` puts a single file into a directory. The comparison reports what cannot be looked up.
    if matches!(sides[0].item(true, false).await, Ok(Some(a)) if !a.is_directory())
        && matches!(sides[1].item(true, false).await, Ok(Some(b)) if b.is_directory())
    {
        sides[1] = sides[1].below(sides[0].name());
    }

    let (Verify { json, no_specials, jobs, quiet, .. }, printed) = (args, Arc::new(Mutex::new(0_u64)));
    if json {
        // The differences are printed as they are found: there may be more than fit into memory.
        output::print("{\n  \"differences\": [")?;
    }
    let count = printed.clone();
    let listener = move |path: &[u8], aspects: &[Aspect]| {
        let mut count = count.lock();
        if let Err(error) = output::print(formatted(path, aspects, json, *count == 0)) {
            std::process::exit(exit::code_of_check("verify", &error).into());
        }
        *count += 1;
    };
    let run = Verifier::run(
        sides.clone(),
        Options { ignored, excluded, no_specials, jobs, quiet },
        Box::new(listener),
    )
    .await;
    for client in Vec::from_iter(sides.iter().filter_map(Side::client)) {
        client.close(false).await;
    }
    let (names, bytes) = (run.progress.counts()[0], run.progress.bytes());
    let (different, errors) = (*printed.lock(), run.report.failures());
    if json {
        let is_equal = different + errors == 0;
        output::print_line(format_args!(
            "\n  ],\n  \"names\": {names},\n  \"bytes\": {bytes},\n  \"errors\": {errors},\n  \"equal\": {is_equal}\n}}"
        ))?;
    } else if !quiet {
        run.report.note(format!(
            "{names} compared with {}, {different} different, {errors} failed",
            output::size(bytes)
        ));
    }
    Ok(match (errors, different) {
        (0, 0) => 0,
        (0, _) => DIFFERENT,
        _ => TROUBLE,
    })
}

fn formatted(path: &[u8], aspects: &[Aspect], json: bool, is_first: bool) -> Vec<u8> {
    let names = Vec::from_iter(aspects.iter().map(|aspect| aspect.name()));
    if !json {
        return [names.join(",").as_bytes(), b" ", &output::name(path), b"\n"].concat();
    }
    let entry =
        output::with_bytes(json!({ "path": String::from_utf8_lossy(path), "differs": names }), "path", path);
    format!("{}\n    {entry}", if is_first { "" } else { "," }).into_bytes()
}
