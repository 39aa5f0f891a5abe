//! `cairn kubernetes steward`: runs beside each namenode, with root's certificate, and acts while that namenode leads.
//!
//! It stores no state, so a change of leader loses nothing.

use std::time::Duration;

use anyhow::{Context, Result};
use cairn_cli::client::Client;
use cairn_cli::connection::Connection;
use cairn_engine::fs::ClusterStatus;
use clap::Args;

use super::api::Api;
use super::{News, rollout, tokens};
use crate::ca::kept;
use crate::ok_to_stop::{self, OkToStop};

/// Time between two rounds.
const INTERVAL: Duration = Duration::from_secs(5);
/// Rounds for which all pods must be ready before one that serves is restarted. Cluster DNS commonly caches the address of a
/// replaced pod for 30 s, and clients cannot reach the new pod until then.
const SETTLE_ROUNDS: u32 = 6;

/// Arguments of `cairn kubernetes steward`.
#[derive(Args)]
pub struct Steward {
    /// Name of this pod
    #[arg(long)]
    name: String,
    /// The tokens go into the Secrets PREFIX-namenode, PREFIX-datanode, PREFIX-client and PREFIX-admin
    #[arg(long, value_name = "PREFIX")]
    secrets: String,
    /// The StatefulSets of datanodes and namenodes, in the order in which they are restarted
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', required = true)]
    stateful_sets: Vec<String>,
    /// Ask nothing before a restart, in a cluster that is too small to do without any of its nodes
    #[arg(long)]
    accept_downtime: bool,
}

/// Returns only if it cannot begin.
pub async fn run(connection: Connection, args: Steward) -> Result<()> {
    let api = Api::of_pod()?;
    let [mut of_cluster, mut of_tokens, mut of_rollout] = <[News; 3]>::default();
    let client = loop {
        match Client::connect("kubernetes steward", &connection).await {
            Ok(client) => break client,
            Err(error) => of_cluster.tell("not connected", &Err(error)),
        }
        tokio::time::sleep(INTERVAL).await;
    };
    let mut ready_rounds = 0;
    loop {
        let round = async {
            let status = client.cluster().status().await?;
            if status.namenodes.iter().any(|node| node.leader && is_of(&node.address, &args.name)) {
                let authority = kept::Cluster::new(&connection)?;
                of_tokens.tell("tokens not kept", &tokens::keep(&api, &authority, &args.secrets).await);
                of_rollout.tell(
                    "rolling restart waits",
                    &args.restart_next(&api, &client, &status, &mut ready_rounds).await,
                );
            } else {
                ready_rounds = 0;
            }
            Ok(())
        };
        of_cluster.tell("no status", &round.await);
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Whether a node with this address runs in this pod.
fn is_of(address: &str, pod: &str) -> bool {
    address.split('.').next() == Some(pod)
}

impl Steward {
    async fn restart_next(
        &self,
        api: &Api,
        client: &Client,
        status: &ClusterStatus,
        ready_rounds: &mut u32,
    ) -> Result<()> {
        let pods = rollout::pods_of(api, &self.stateful_sets).await?;
        *ready_rounds = if pods.iter().all(|pod| pod.is_ready) { ready_rounds.saturating_add(1) } else { 0 };
        let Some(pod) = rollout::next(&pods, &self.name)? else { return Ok(()) };
        if pod.is_ready && *ready_rounds <= SETTLE_ROUNDS {
            return Ok(());
        }
        let addresses = status.namenodes.iter().map(|node| &node.address);
        let addresses = addresses.chain(status.datanodes.iter().map(|node| &node.address));
        let nodes = Vec::from_iter(addresses.filter(|address| is_of(address, &pod.name)).cloned());
        if pod.runs && !self.accept_downtime {
            ok_to_stop::run(client.clone(), OkToStop { nodes }).await.with_context(|| pod.name.clone())?;
        }
        api.evict(&pod.name, &pod.uid).await?;
        *ready_rounds = 0;
        tracing::info!(pod = pod.name, "outdated pod evicted");
        Ok(())
    }
}
