//! The datanodes, their replicas, and the orders and proposals that are pending about them.

pub mod checks;
pub mod deletes;
pub mod inventory;
pub mod inventory_calls;
pub mod kept_replicas;
pub mod orders;
pub mod probes;
pub mod proposal;
pub mod registry;
pub mod replica_classes;
pub mod replicas;
