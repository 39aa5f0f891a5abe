//! Reports of the real datanodes, for administrators. Clients read and write through the gateways.

use std::time::{SystemTime, UNIX_EPOCH};

use cairn_proto::fs::{self, Liveness, RepairInfo};

use super::Hdfs;
use super::permission::require_superuser;
use crate::exception::Result;
use crate::proto::datanode_info::AdminState;
use crate::proto::{
    DatanodeId, DatanodeInfo, DatanodeStorage, DatanodeStorageReport, StorageReport, StorageType,
};

/// The kind of report that has the datanodes which are not dead.
pub const LIVE: u32 = 2;

impl Hdfs<'_> {
    /// Returns the datanodes in a state.
    pub async fn datanodes(self, kind: u32) -> Result<Vec<DatanodeInfo>> {
        require_superuser(self.caller)?;
        let status = self.cluster_status().await?;
        let repair = status.repair.unwrap_or_default();
        let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
        let wanted = status.datanodes.iter().filter(|node| is_wanted(kind, node, &repair));
        Ok(wanted.map(|node| describe(node, &repair, now_ms)).collect())
    }

    /// Returns the datanodes in a state, each with its space as that of one disk.
    pub async fn storages(self, kind: u32) -> Result<Vec<DatanodeStorageReport>> {
        Ok(self.datanodes(kind).await?.into_iter().map(storage_report).collect())
    }
}

/// Whether a datanode belongs into the report of this kind.
fn is_wanted(kind: u32, node: &fs::DatanodeInfo, repair: &RepairInfo) -> bool {
    let is_dead = node.liveness() == Liveness::Dead;
    match kind {
        LIVE => !is_dead,
        3 => is_dead,
        4 => admin_state(node, repair) == AdminState::DecommissionInprogress,
        // CairnFS needs no time to enter maintenance.
        5 => false,
        6 => admin_state(node, repair) == AdminState::InMaintenance,
        _ => true,
    }
}

fn admin_state(node: &fs::DatanodeInfo, repair: &RepairInfo) -> AdminState {
    match node.admin() {
        fs::AdminState::Normal => AdminState::Normal,
        fs::AdminState::Decommissioning if cairn_ops::health::is_drained(node, repair) => {
            AdminState::Decommissioned
        }
        fs::AdminState::Decommissioning => AdminState::DecommissionInprogress,
        fs::AdminState::Maintenance => AdminState::InMaintenance,
    }
}

fn describe(node: &fs::DatanodeInfo, repair: &RepairInfo, now_ms: u64) -> DatanodeInfo {
    let (host, port) = node.address.rsplit_once(':').unwrap_or((&node.address, ""));
    let rack = if node.rack.is_empty() { "/default-rack" } else { &node.rack };
    DatanodeInfo {
        id: DatanodeId {
            ip_addr: host.trim_matches(['[', ']']).to_owned(),
            host_name: if node.host.is_empty() { host } else { &node.host }.to_owned(),
            datanode_uuid: node.uuid.clone(),
            xfer_port: port.parse().unwrap_or(0),
            // Datanodes of CairnFS do not speak HDFS's other protocols.
            info_port: 0,
            ipc_port: 0,
            info_secure_port: None,
        },
        capacity: Some(node.capacity),
        dfs_used: Some(node.used),
        remaining: Some(node.available),
        block_pool_used: Some(node.used),
        last_update: Some(now_ms.saturating_sub(node.last_heard_ms)),
        xceiver_count: Some(0),
        location: Some(rack.to_owned()),
        non_dfs_used: Some(node.capacity.saturating_sub(node.used.saturating_add(node.available))),
        admin_state: Some(admin_state(node, repair).into()),
        last_update_monotonic: None,
        num_blocks: Some(u32::try_from(node.replicas).unwrap_or(u32::MAX)),
    }
}

fn storage_report(datanode: DatanodeInfo) -> DatanodeStorageReport {
    let storage_uuid = format!("DS-{}", datanode.id.datanode_uuid);
    let storage = DatanodeStorage {
        storage_uuid: storage_uuid.clone(),
        state: None,
        storage_type: Some(StorageType::Disk.into()),
    };
    let report = StorageReport {
        storage_uuid,
        failed: Some(false),
        capacity: datanode.capacity,
        dfs_used: datanode.dfs_used,
        remaining: datanode.remaining,
        block_pool_used: datanode.block_pool_used,
        storage: Some(storage),
        non_dfs_used: datanode.non_dfs_used,
    };
    DatanodeStorageReport { datanode_info: datanode, storage_reports: vec![report] }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn datanodes_are_described_as_hdfs_has_them() {
        let node = fs::DatanodeInfo {
            uuid: "u".into(),
            address: "[::1]:7500".into(),
            host: "dn1".into(),
            capacity: 100,
            used: 20,
            available: 50,
            last_heard_ms: 40,
            admin: fs::AdminState::Maintenance.into(),
            ..fs::DatanodeInfo::default()
        };
        let repair = RepairInfo::default();
        let info = describe(&node, &repair, 1000);
        assert_eq!(
            (info.id.ip_addr.as_str(), info.id.xfer_port, info.id.host_name.as_str()),
            ("::1", 7500, "dn1")
        );
        assert_eq!((info.non_dfs_used, info.last_update), (Some(30), Some(960)));
        assert_eq!(info.admin_state(), AdminState::InMaintenance);
        assert!(is_wanted(1, &node, &repair) && is_wanted(2, &node, &repair) && is_wanted(6, &node, &repair));
        assert!(!is_wanted(3, &node, &repair) && !is_wanted(4, &node, &repair));
        assert_eq!(storage_report(info).storage_reports[0].capacity, Some(100));
    }
}
