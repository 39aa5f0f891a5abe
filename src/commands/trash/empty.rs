//! `cairn trash empty`.

use std::ffi::OsString;

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::path_error::At;
use cairn_cli::paths::ClusterPath;
use cairn_engine::filesystem::if_exists;
use cairn_engine::fs::RemovedNames;
use cairn_metadata::trash::selection::{Entry, Reach, Selection, Step};
use clap::Args;
use futures::StreamExt;

use super::find::{Finder, Found, Paths, Scope};
use super::list::note_unlisted;

/// Number of purges at the same time: `rm *` on a mount leaves a line for each file.
const CONCURRENT_PURGES: usize = 32;

/// Arguments of `cairn trash empty`.
#[derive(Args)]
pub struct Empty {
    /// Numbers from `cairn trash ls`, or original paths [default: all your items]
    #[arg(value_name = "ITEM")]
    items: Vec<OsString>,
    /// Empty the trash of all users (root only)
    #[arg(short, long, conflicts_with = "items")]
    all: bool,
}

/// Deletes items for good.
pub async fn empty(client: Client, args: Empty) -> Result<()> {
    if !args.items.is_empty() {
        return empty_named(&client, &args.items).await;
    }

    let items = client.cluster().trash(client.cred(), args.all).await?.items;
    if !args.all {
        return empty_own(&client, &Finder::new(&client, items, Paths::InCluster)).await;
    }

    purge(&client, items.iter().map(|item| Step::of(&Entry::of_item(item))).collect()).await;
    let everything = RemovedNames { path: "/".into(), ..RemovedNames::default() };
    client.cluster().purge_removed(client.cred(), everything).await?;
    note_unlisted(&client, &client.cluster().trash(client.cred(), true).await?.items).await;
    Ok(())
}

async fn empty_named(client: &Client, arguments: &[OsString]) -> Result<()> {
    let mut finder = Finder::open(client, Paths::InCluster).await?;
    let mut found = Found::default();
    for argument in arguments {
        let is_number = Entry::number_in(&argument.to_string_lossy()).is_some();
        let reach = if is_number { Reach::Alone } else { Reach::Purge };
        finder.find(argument, Scope { number: None, reach }, &mut found).await?;
    }

    purge(client, found.selections.iter().flat_map(Selection::purge_steps).collect()).await;
    Ok(())
}

/// In a shared directory, a user also sees what others may want back, even inside a tree of its own.
async fn empty_own(client: &Client, finder: &Finder<'_>) -> Result<()> {
    let uid = client.cluster().sole_uid().unwrap_or(client.cred().uid);
    let only_own = |line: &Entry| match Step::of(line) {
        Step::Names(names) => {
            (line.uid == uid).then_some(Step::Names(RemovedNames { owner: Some(uid), ..names }))
        }
        item => Some(item),
    };
    purge(client, finder.lines().await?.iter().filter_map(only_own).collect()).await;

    let rest = finder.catalog(&ClusterPath::new(b"/")).await?;
    purge(client, Vec::from_iter(rest.unlisted_of(uid))).await;

    if finder.lines().await?.iter().any(|line| !line.is_item() && line.uid != uid) {
        client.report.note("the items of other users stay; name them, or give --all as root");
    }
    Ok(())
}

async fn purge(client: &Client, steps: Vec<Step>) {
    let take = |step: Step| async move {
        let path = ClusterPath::new(step.path());
        let purged = match step {
            Step::Item { number, .. } => client.cluster().purge_trash(client.cred(), number).await,
            Step::Names(names) => client.cluster().purge_removed(client.cred(), names).await.map(drop),
        };
        // It may have expired meanwhile.
        client.report.ok(if_exists(purged).at(&path));
    };
    futures::stream::iter(steps).for_each_concurrent(CONCURRENT_PURGES, take).await;
}
