//! A cluster that is formed at the feature level of the last release, and finalized while its clients work.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_engine::control::MembershipRequest;
use cairn_engine::control::membership_request::Action;
use cairn_engine::{Cluster, Config, Result};
use cairn_proto::limits::FEATURE_LEVEL;

use crate::event;
use crate::history::History;

/// Finalizes the upgrade as an administrator would: after `delay`, and again until all namenodes take part.
pub async fn run(delay: Duration, config: Config, history: Arc<History>) {
    tokio::time::sleep(delay).await;
    let mut was_requested = false;
    while let Err(error) = finalize(config.clone(), &history, &mut was_requested).await {
        event!("the upgrade is not finalized yet: {:?}", error.code);
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
    event!("the upgrade is finalized");
    history.is_finalized.store(true, Ordering::Relaxed);
}

async fn finalize(config: Config, history: &History, was_requested: &mut bool) -> Result<()> {
    let cluster = Cluster::connect(config).await?;
    // A request that has failed may have raised the level all the same.
    if !*was_requested {
        check_level(&cluster, history, history.initial_level).await?;
        *was_requested = true;
    }
    cluster
        .change_membership(MembershipRequest { action: Action::FinalizeUpgrade.into(), ..Default::default() })
        .await?;
    check_level(&cluster, history, FEATURE_LEVEL).await
}

async fn check_level(cluster: &Cluster, history: &History, expected: u32) -> Result<()> {
    let level = cluster.status().await?.fs.unwrap_or_default().feature_level;
    if level != expected {
        history.violation(format!("the cluster has feature level {level}, expected {expected}"));
    }
    Ok(())
}
