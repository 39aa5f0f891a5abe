//! Administration of a cluster: its state, datanodes, sessions and settings.

use std::io::Write;
use std::time::{Duration, SystemTime};

use crate::convert::{Convert, convert_fields, wrap};
use crate::filesystem::Location;
use crate::{Cluster, Config, Result, User};

/// Inspects and manages a cluster. Any user can read its state; only administrators can change it.
#[derive(Clone)]
pub struct Admin {
    engine: cairn_engine::Admin,
}

wrap!(cairn_engine::Admin => Admin: Debug);

impl Admin {
    /// Connects to a cluster as `user`. With TLS, the certificate decides instead.
    pub async fn connect(config: Config, user: &User) -> Result<Admin> {
        cairn_engine::Admin::connect(config.convert(), &user.convert()).await.convert()
    }

    /// Uses an existing connection as `user`.
    pub fn new(cluster: &Cluster, user: &User) -> Admin {
        cairn_engine::Admin::new(&cluster.engine, &user.convert()).convert()
    }

    /// Ends the connection for all that share it.
    pub async fn close(&self) -> Result<()> {
        self.engine.close().await.convert()
    }

    /// Returns the state of the cluster.
    pub async fn status(&self) -> Result<Status> {
        self.engine.status().await.convert()
    }

    /// Puts a datanode into maintenance: for this duration, it can be down without its replicas being copied.
    pub async fn begin_maintenance(&self, datanode: u32, duration: Duration) -> Result<()> {
        self.engine.begin_maintenance(datanode, duration).await.convert()
    }

    /// Starts to move all replicas off a datanode. Refused if too few datanodes or too little space would be left.
    pub async fn decommission(&self, datanode: u32) -> Result<()> {
        self.engine.decommission(datanode).await.convert()
    }

    /// Takes a datanode back into service.
    pub async fn recommission(&self, datanode: u32) -> Result<()> {
        self.engine.recommission(datanode).await.convert()
    }

    /// Removes a dead datanode from the records. Refused while a chunk has no other replica that is known to be good.
    pub async fn forget_datanode(&self, datanode: u32) -> Result<()> {
        self.engine.forget_datanode(datanode).await.convert()
    }

    /// Returns the sessions of all clients.
    pub async fn sessions(&self) -> Result<Vec<Session>> {
        self.engine.sessions().await.convert()
    }

    /// Ends a session when its lease expires. Its client loses its locks, and the writes that it has not synced.
    pub async fn end_session(&self, session: u64) -> Result<()> {
        self.engine.end_session(session).await.convert()
    }

    /// Returns the settings of the running cluster.
    pub async fn settings(&self) -> Result<Vec<Setting>> {
        self.engine.settings().await.convert()
    }

    /// Changes a setting; `None`: back to the namenodes' configuration.
    pub async fn change_setting(&self, name: &str, value: Option<u64>) -> Result<()> {
        self.engine.change_setting(name, value).await.convert()
    }

    /// Limits the names and the bytes below a directory; `None`: no limit.
    pub async fn set_quota(
        &self,
        at: impl Into<Location>,
        names: Option<u64>,
        bytes: Option<u64>,
    ) -> Result<()> {
        self.engine.set_quota(at.into().engine, names, bytes).await.convert()
    }

    /// Writes a backup of the metadata to `out`, and returns its size. It is complete only if this succeeds.
    pub async fn back_up_metadata(&self, out: &mut impl Write) -> Result<u64> {
        self.engine.back_up_metadata(out).await.convert()
    }
}

/// The state of a cluster, as its leader knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    /// The raw size of the disks, in bytes.
    pub capacity: u64,
    /// The raw bytes that new files can have.
    pub available: u64,
    /// The number of files.
    pub files: u64,
    /// The number of chunks that lack replicas.
    pub under_replicated: u64,
    /// The number of chunks that cannot be read.
    pub missing: u64,
    /// All namenodes.
    pub namenodes: Vec<Namenode>,
    /// All datanodes.
    pub datanodes: Vec<Datanode>,
}

convert_fields!(cairn_engine::admin::Status => Status {
    capacity, available, files, under_replicated, missing, namenodes, datanodes
});

/// A namenode.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Namenode {
    /// Its id in the group.
    pub id: u64,
    /// Its address.
    pub address: String,
    /// Whether it leads.
    pub is_leader: bool,
    /// Whether it answers the leader.
    pub is_reachable: bool,
}

convert_fields!(cairn_engine::admin::Namenode => Namenode { id, address, is_leader, is_reachable });

/// A datanode.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Datanode {
    /// Its id.
    pub id: u32,
    /// Its address.
    pub address: String,
    /// Its rack.
    pub rack: String,
    /// Whether its heartbeats arrive.
    pub is_live: bool,
    /// Whether it takes new replicas: it is neither in maintenance nor leaving.
    pub is_in_service: bool,
    /// The size of its disks, in bytes.
    pub capacity: u64,
    /// The bytes of its replicas.
    pub used: u64,
}

convert_fields!(cairn_engine::admin::Datanode => Datanode {
    id, address, rack, is_live, is_in_service, capacity, used
});

/// The session of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Session {
    /// Its id.
    pub id: u64,
    /// What the client says of itself: [`Config::name`].
    pub client: String,
    /// The time at which it was opened.
    pub opened: SystemTime,
}

convert_fields!(cairn_engine::admin::Session => Session { id, client, opened });

/// A setting of the running cluster; `cairn config` describes them.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Setting {
    /// Its name.
    pub name: String,
    /// The value in force.
    pub value: u64,
}

convert_fields!(cairn_engine::admin::Setting => Setting { name, value });
