//! `cairn bench`: measures how fast this cluster is for this client, as throughput and latency.
//!
//! All files are created in a temporary directory, which is removed at the end. The figures are those of the
//! client library; the overhead of a mount has to be measured through the mount.

// These macros panic if the reader is gone; `output` and `exit::print_stderr` handle that.
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

mod data;
mod fairness;
mod figures;
mod meta;
mod small;
mod workload;

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::connection::{Connection, WithConnection};
use cairn_cli::output;
use cairn_cli::path_error::At;
use cairn_engine::filesystem::temporary_name;
use clap::{Args, Subcommand};
use futures::future::BoxFuture;

use figures::Line;

/// Arguments of `cairn bench`.
#[derive(Args)]
pub struct Bench {
    /// Paths to measure
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand)]
enum What {
    /// Create, stat, list, rename and delete empty files, by several numbers of clients
    Meta(WithConnection<meta::Meta>),
    /// Write and read one large file
    Data(WithConnection<data::Data>),
    /// Write and read many small files
    Small(WithConnection<small::Small>),
    /// Measure one user's latency while another one floods the leader
    Fairness(WithConnection<fairness::Fairness>),
}

impl Bench {
    /// Returns the options for the cluster that follow the name of the benchmark.
    pub fn connection(&self) -> Connection {
        match &self.what {
            What::Meta(meta) => meta.connection.clone(),
            What::Data(data) => data.connection.clone(),
            What::Small(small) => small.connection.clone(),
            What::Fairness(fairness) => fairness.connection.clone(),
        }
    }
}

/// Measures, prints, and removes the files that it created, also after a failure.
pub fn run(client: Client, connection: Connection, bench: Bench) -> BoxFuture<'static, Result<()>> {
    Box::pin(async move {
        let place = match &bench.what {
            What::Meta(meta) => &meta.args.place,
            What::Data(data) => &data.args.place,
            What::Small(small) => &small.args.place,
            What::Fairness(fairness) => &fairness.args.place,
        };
        let json = place.json;
        let dir = place.dir.join(&temporary_name(b"", "bench"));
        client.files.create_dir(&dir).await.at(&dir)?;
        let measured = match bench.what {
            What::Meta(meta) => meta::run(&connection, &dir, &meta.args).await,
            What::Data(data) => data::run(&client, &dir, &data.args).await,
            What::Small(small) => small::run(&client, &dir, &small.args).await,
            What::Fairness(fairness) => fairness::run(&client, &connection, &dir, &fairness.args).await,
        };
        let removed = client.files.remove_dir_all(&dir).await.at(&dir);
        let lines = measured?;
        match json {
            true => output::print_json(&lines.iter().map(Line::json).collect())?,
            false => output::print(figures::table(&lines))?,
        }
        Ok(removed?)
    })
}
