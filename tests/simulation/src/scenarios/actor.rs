//! The clients of scripts.

use std::ops::{Deref, Range};
use std::time::Duration;

use bytes::Bytes;
use cairn_engine::{Cluster, Config, ErrorCode, File, control, fs};

use super::{Failure, Outcome, pause};
use crate::client::turns::take_lock;
use crate::client::{at, config, root};
use crate::cluster::stage::Stage;
use crate::event;
use crate::machine::Id;
use crate::network::machine_at;
use crate::random::mix;

/// Longer than any pause in a script.
const LONG: Duration = Duration::from_secs(30);

/// A client with a session, at a place of its own in the network. It commits and seals only when the script says so.
pub struct Actor {
    pub place: Id,
    cluster: Cluster,
}

impl Deref for Actor {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

/// The namenodes at one moment.
pub struct Group {
    pub term: u64,
    pub leader: Id,
    pub leader_address: String,
    pub followers: Vec<Id>,
    /// The first follower.
    pub successor: fs::NamenodeInfo,
}

/// Returns the bytes that every file of a script has at these offsets.
pub fn content(offsets: Range<u64>) -> Bytes {
    offsets.map(|offset| mix(offset) as u8).collect()
}

/// Returns a request for a new file. `coding`: 0 for none.
pub fn new_file(path: &str, replication: u32, coding: u32) -> fs::CreateFile {
    fs::CreateFile { at: Some(at(path)), mode: 0o644, replication, coding, ..Default::default() }
}

/// Waits until all namenodes vote and all datanodes are live.
pub async fn await_servers(stage: &Stage) -> Outcome {
    let actor = Actor::new(stage).await?;
    loop {
        let status = actor.status().await?;
        let voters = status.namenodes.iter().filter(|node| node.voter && node.reachable).count();
        let live = status.datanodes.iter().filter(|node| node.liveness() == fs::Liveness::Live).count();
        if voters + live == stage.servers().len() {
            event!("all servers are up");
            return Ok(actor.close().await?);
        }
        pause(100).await;
    }
}

impl Actor {
    pub async fn new(stage: &Stage) -> Outcome<Actor> {
        Actor::connect(stage, false).await
    }

    /// Connects a client whose new directories are delegated to it.
    pub async fn delegating(stage: &Stage) -> Outcome<Actor> {
        Actor::connect(stage, true).await
    }

    async fn connect(stage: &Stage, delegate: bool) -> Outcome<Actor> {
        let (place, env) = stage.new_place();
        let usual = config(&format!("actor-{place}"), &stage.addresses, env);
        let config =
            Config { delegate, operation_timeout: LONG, commit_after: LONG, lane_idle: LONG, ..usual };
        Actor::with_config(place, config).await
    }

    /// Connects a client at a place that the script has prepared.
    pub async fn with_config(place: Id, config: Config) -> Outcome<Actor> {
        let cluster = Cluster::connect(config).await?;
        cluster.open_session().await?;
        Ok(Actor { place, cluster })
    }

    pub async fn group(&self) -> Outcome<Group> {
        let status = self.status().await?;
        let (leaders, others): (Vec<_>, Vec<_>) = status.namenodes.iter().partition(|node| node.leader);
        let machine = |node: &fs::NamenodeInfo| machine_at(&node.address).expect("a simulated address");
        Ok(Group {
            term: status.term,
            leader: machine(leaders[0]),
            leader_address: leaders[0].address.clone(),
            successor: others[0].clone(),
            followers: others.into_iter().map(machine).collect(),
        })
    }

    /// Has the leader hand over to the first follower.
    pub async fn transfer_leadership(&self, group: &Group) -> Outcome {
        let action = control::membership_request::Action::TransferLeader.into();
        self.change_membership(control::MembershipRequest {
            action,
            id: group.successor.id,
            ..Default::default()
        })
        .await?;
        Ok(())
    }

    pub async fn make_directory(&self, path: &str) -> cairn_engine::Result<fs::Attr> {
        self.mkdir(&root(), fs::Mkdir { at: Some(at(path)), mode: 0o755, ..Default::default() }).await
    }

    /// Creates a file with `size` bytes of [`content`], and commits them.
    pub async fn write(&self, request: fs::CreateFile, size: u64) -> Outcome<File> {
        let attr = self.create(&root(), request).await?.attr.expect("a created file has attributes");
        let file = self.open(&root(), attr);
        file.write_at(0, content(0..size)).await?;
        file.flush().await?;
        Ok(file)
    }

    pub async fn exists(&self, path: &str) -> Outcome<bool> {
        match self.stat(&root(), at(path), false).await {
            Ok(_) => Ok(true),
            Err(error) if error.code == ErrorCode::NotFound => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Checks that a file consists of `size` bytes of [`content`].
    pub async fn verify(&self, path: &str, size: u64) -> Outcome<File> {
        let unreadable = |error| Failure(format!("{path} cannot be read: {error}"));
        let attr = self.stat(&root(), at(path), false).await.map_err(unreadable)?;
        ensure!(attr.size == size, "{path} has {} bytes, expected {size}", attr.size);
        let file = self.open(&root(), attr);
        let found = file.read_at(0, size as usize).await.map_err(unreadable)?;
        ensure!(found == content(0..size), "{path} has other bytes than were written");
        event!("{path} has its {size} bytes");
        Ok(file)
    }

    /// Creates an empty log.
    pub async fn create_log(&self, path: &str, replication: u32) -> Outcome<Log> {
        self.create(&root(), new_file(path, replication, 0)).await?;
        let (file, size) = take_lock(self, path, 1).await?.expect("a new file is not locked");
        file.set_sequential();
        file.expect_size(size);
        Ok(Log { path: path.to_owned(), file, size })
    }

    /// Creates a log, and publishes records to disk until the last of them is in a tail.
    pub async fn begin_log(&self, path: &str, replication: u32) -> Outcome<Log> {
        let mut log = self.create_log(path, replication).await?;
        while log.file.dirty_bytes() == 0 {
            ensure!(log.size < 2_000, "{path} gets no tail");
            log.publish(100, true).await?;
        }
        Ok(log)
    }
}

/// A file whose writer publishes each record.
pub struct Log {
    pub path: String,
    pub file: File,
    pub size: u64,
}

impl Log {
    pub async fn publish(&mut self, bytes: u64, to_disk: bool) -> Outcome {
        self.file.write_at(self.size, content(self.size..self.size + bytes)).await?;
        self.file.publish(to_disk).await?;
        self.size += bytes;
        Ok(())
    }
}
