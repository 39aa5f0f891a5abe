//! Nodes, disks and links that fail, and the repair afterwards.

pub mod damage;
mod datanode_identity;
mod disks;
mod durability;
mod hung_disk;
mod power_cut;
mod repair;
mod short_chains;
mod silent_datanode;
pub mod slow_links;
