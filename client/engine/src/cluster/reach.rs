//! Tests whether this client reaches a datanode.

use std::sync::Arc;
use std::time::Duration;

use cairn_proto::{ErrorCode, Result, fs};

use super::Cluster;
use crate::connection::link::Link;
use crate::data_path::data_connection;

impl Cluster {
    /// Opens a new connection to a datanode as a read does, with TLS and the greeting. Connecting and greeting may each take
    /// `timeout`.
    pub async fn reach_datanode(&self, datanode: &fs::DatanodeInfo, timeout: Duration) -> Result<()> {
        let link = Link::new(Arc::clone(&self.client.config.machine.network));
        let connection = data_connection::dial(&link, &datanode.address, &self.cluster_id(), timeout).await?;

        // As with an advertised address that means another machine here.
        if connection.node != 0 && connection.node != datanode.node {
            return Err(
                ErrorCode::Unavailable.because(format!("datanode {} answers there instead", connection.node))
            );
        }
        Ok(())
    }
}
