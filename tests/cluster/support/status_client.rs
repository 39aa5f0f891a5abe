//! Asks for a cluster's status over one connection. A `cairn status` for each poll would cost more than the cluster.

use std::cell::OnceCell;
use std::time::Duration;

use cairn_cli::client;
use cairn_cli::connection::Connection;
use serde_json::{Value, json};
use tokio::runtime::{Builder, Runtime};

/// That of `cairn status`.
const TIMEOUT: Duration = Duration::from_secs(10);

pub struct StatusClient {
    options: Connection,
    cluster: OnceCell<cairn_engine::Cluster>,
    runtime: Runtime,
}

impl StatusClient {
    pub fn new(options: Connection) -> StatusClient {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
        StatusClient { options, cluster: OnceCell::new(), runtime }
    }

    /// Returns the status in the form of `cairn status --json`.
    pub fn status(&self) -> Value {
        let answer = self.runtime.block_on(self.ask());
        answer.unwrap_or_else(|error| json!({ "health": "unreachable", "reasons": [format!("{error:#}")] }))
    }

    async fn ask(&self) -> anyhow::Result<Value> {
        let cluster = match self.cluster.get() {
            Some(cluster) => cluster,
            None => {
                let config = client::settings("status", &self.options, Some(TIMEOUT))?;
                let connected = client::connect_with(config).await?;
                self.cluster.get_or_init(|| connected)
            }
        };
        Ok(cairn_ops::status::as_json(&cluster.status().await?))
    }
}
