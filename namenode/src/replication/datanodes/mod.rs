//! The datanodes, their replicas, and the orders and proposals that are pending about them.
//!
//! [`registry`] has what each datanode has reported, and decides whether it is alive. [`inventory`] compares its replicas with the
//! records. Jobs act on replicas only through [`replicas::Replicas`], which has the [`orders`], the [`proposal`]s and the scheduler.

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
pub mod trash_space;
