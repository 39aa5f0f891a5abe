//! What the keepers of a node say to each other and to the node's driver. Versions meet here at each upgrade, so names stay.
//!
//! Each keeper has a socket `GENERATION.sock` in a directory that all share. A connection has one request. A message is its
//! length in four bytes, big-endian, and JSON; an open file travels with a message that names it.

use std::fs::{self, File};
use std::io;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_host::fd_passing;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// Maximum size of a message, in bytes.
const MAX_MESSAGE: usize = 16 << 20;

/// A volume on its staging directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Staging {
    /// The volume's id.
    pub volume: String,
    /// The directory of the node.
    pub dir: PathBuf,
    /// The directory of the cluster.
    pub path: String,
    /// Options of the mount.
    pub options: Vec<String>,
    /// Whether only one node may have the volume.
    #[serde(default)]
    pub is_exclusive: bool,
}

/// All that starts a mount's process.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Mount {
    /// What is mounted where.
    pub staging: Staging,
    /// Words for the name of its session.
    pub label: String,
}

#[derive(Serialize, Deserialize)]
pub enum Request {
    Stage(Staging),
    /// As `Stage`, before a publish: a running mount may differ in its tuning.
    Prepare(Staging),
    /// Asks whether the mount of a volume still has its directory and its lease.
    Check(String),
    /// Commits what was written to the mount that is bound to a directory.
    Commit {
        volume: String,
        dir: PathBuf,
    },
    Unstage {
        volume: String,
        dir: PathBuf,
    },
    /// Answered by a [`Description`]; all others by a [`Reply`].
    Describe,
    /// Asks what is mounted on a directory.
    Show(PathBuf),
    /// Asks for the mount on a directory.
    Give(PathBuf),
}

#[derive(Serialize, Deserialize)]
pub enum Reply {
    Done,
    /// With a code of gRPC.
    Failed(i32, String),
    /// Another keeper has the mount, or is to make it.
    NotHere,
    Shown(Mount),
    /// The mount has no process now. So many files follow; the taker answers whether it serves the mount.
    Given(Mount, usize),
}

#[derive(Serialize, Deserialize)]
pub struct Description {
    pub generation: u64,
    pub is_stopping: bool,
    pub cluster_id: String,
    /// The holder of its certificate, to whom the sessions of its mounts belong.
    pub owner: Option<String>,
    /// The directories that it has a mount on, or is working on.
    pub dirs: Vec<PathBuf>,
}

impl Description {
    /// The keeper with the highest rank makes new mounts, and takes those of the others.
    pub fn rank(&self) -> (bool, u64) {
        (!self.is_stopping, self.generation)
    }
}

pub fn socket(dir: &Path, generation: u64) -> PathBuf {
    dir.join(format!("{generation}.sock"))
}

/// Returns the generations that have a socket, the oldest first.
pub fn generations(dir: &Path) -> io::Result<Vec<u64>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name();
        found.extend(name.to_str().and_then(|name| name.strip_suffix(".sock")?.parse::<u64>().ok()));
    }
    found.sort_unstable();
    Ok(found)
}

/// Sends a request. `None`: that keeper has ended.
pub fn ask(
    dir: &Path,
    generation: u64,
    request: &Request,
    limit: Duration,
) -> io::Result<Option<UnixStream>> {
    match fd_passing::connect(&socket(dir, generation), limit) {
        Err(error) if crate::socket::is_unserved(&error) => Ok(None),
        connected => connected.and_then(|stream| send(&stream, request, None).map(|()| Some(stream))),
    }
}

pub fn send(stream: &UnixStream, message: &impl Serialize, file: Option<&File>) -> io::Result<()> {
    let json = serde_json::to_vec(message)?;
    fd_passing::send(stream, &[&(json.len() as u32).to_be_bytes()[..], &json].concat(), file)
}

pub fn receive<T: DeserializeOwned>(stream: &UnixStream) -> io::Result<(T, Option<File>)> {
    let mut length = [0; 4];
    let file = fd_passing::receive_all(stream, &mut length)?;
    let length = u32::from_be_bytes(length) as usize;
    if length > MAX_MESSAGE {
        return Err(io::Error::other(format!("a message of {length} bytes is too long")));
    }
    let mut json = vec![0; length];
    fd_passing::receive_all(stream, &mut json)?;
    Ok((serde_json::from_slice(&json)?, file))
}
