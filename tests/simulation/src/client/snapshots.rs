//! Snapshots of a client's own directory. Later changes of the directory must not affect them.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_engine::Result;

use super::{Client, OpResult, at, observe, root};
use crate::event;
use crate::model::SnapshotModel;

/// Maximum number of snapshots that a client keeps.
const MAX_SNAPSHOTS: usize = 3;

/// Returns the path of a snapshot.
pub fn path(directory: &str, name: &str) -> String {
    format!("{directory}/.snapshot/{name}")
}

impl Client {
    /// Creates, verifies or removes a snapshot.
    pub(super) async fn use_snapshots(&mut self) {
        let names: Vec<String> = self.with_snapshots(|snapshots| snapshots.keys().cloned().collect());
        match self.random.below(3) {
            _ if names.is_empty() => self.create_snapshot().await,
            0 if names.len() < MAX_SNAPSHOTS => self.create_snapshot().await,
            1 => {
                let name = self.random.pick(&names).clone();
                self.remove_snapshot(name).await;
            }
            _ => {
                let name = self.random.pick(&names).clone();
                self.verify_snapshot(&name).await;
            }
        }
    }

    fn with_snapshots<T: Default>(
        &self,
        access: impl FnOnce(&mut BTreeMap<String, SnapshotModel>) -> T,
    ) -> T {
        self.history
            .records()
            .models
            .get_mut(&self.incarnation)
            .map(|model| access(&mut model.snapshots))
            .unwrap_or_default()
    }

    async fn create_snapshot(&mut self) {
        let name = format!("s{}", self.operation);
        let state = self.state();
        self.with_snapshots(|snapshots| {
            drop(snapshots.insert(name.clone(), SnapshotModel { state, is_confirmed: false }))
        });
        let result = self.cluster.create_snapshot(&root(), at(&self.directory), name.clone().into()).await;
        self.update_snapshot("create", name, result, true).await;
    }

    async fn remove_snapshot(&mut self, name: String) {
        self.with_snapshots(|snapshots| {
            snapshots.get_mut(&name).into_iter().for_each(|snapshot| snapshot.is_confirmed = false)
        });
        let result = self.cluster.remove_snapshot(&root(), at(&self.directory), name.clone().into()).await;
        self.update_snapshot("remove", name, result, false).await;
    }

    async fn update_snapshot<T>(&mut self, what: &str, name: String, result: Result<T>, exists: bool) {
        match self.record_result(&format!("{what} snapshot {name}"), result) {
            OpResult::Succeeded(_) => self.complete_snapshot(&name, exists),
            OpResult::Failed(error) => {
                self.violation(format!("{what} snapshot {name} failed with {error}"));
                self.complete_snapshot(&name, !exists);
            }
            OpResult::Unknown => self.resolve_snapshot(&name).await,
        }
    }

    fn complete_snapshot(&self, name: &str, exists: bool) {
        self.with_snapshots(|snapshots| match snapshots.get_mut(name) {
            Some(snapshot) if exists => snapshot.is_confirmed = true,
            _ => drop(snapshots.remove(name)),
        });
    }

    async fn resolve_snapshot(&mut self, name: &str) {
        if !self.barrier().await {
            return;
        }
        while !self.history.stopping() {
            match self.cluster.snapshots(&root(), Some(at(&self.directory))).await {
                Ok(list) => {
                    return self.complete_snapshot(name, list.iter().any(|snapshot| snapshot.name == name));
                }
                Err(error) => event!("cannot list snapshots yet: {:?}", error.code),
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    async fn verify_snapshot(&self, name: &str) {
        let Some(snapshot) = self.with_snapshots(|snapshots| snapshots.get(name).cloned()) else { return };
        match observe(&self.cluster, &path(&self.directory, name), &[&snapshot.state]).await {
            Ok(Some(_)) => event!("{} verified snapshot {name}", self.operation),
            Ok(None) => self.violation(format!("snapshot {name} has changed")),
            Err(error) => event!("{} cannot read snapshot {name}: {:?}", self.operation, error.code),
        }
    }
}
