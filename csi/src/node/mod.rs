//! The driver on a node: answers the kubelet. It has no state, and does not talk to the cluster.

mod bind;
mod kubelet;

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::stat::stat;
use nix::sys::statvfs::{Statvfs, statvfs};
use tokio::sync::watch;
use tonic::service::Routes;
use tonic::{Code, Request, Response, Status};

use self::kubelet::{DIRECTORY_ADVICE, KubeletDir};
use crate::arguments::{self, Access, id_of, invalid, quoted};
use crate::mount_table::{self, Mounted, real_path};
use crate::mounts::{self, Staging};
use crate::registration::registration_server::RegistrationServer;
use crate::socket::Socket;
use crate::spec::identity_server::IdentityServer;
use crate::spec::node_server::{Node, NodeServer};
use crate::spec::{self, Empty, Mode, NodeFeature, Unit};
use crate::turns::Turns;
use crate::{Answer, DRIVER_NAME, Readiness, Result, identity};

/// Time limit of a call that changes a mount. A kubelet waits for two minutes.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(100);
/// Time after which a mount that does not tell its usage counts as abnormal.
const STATS_TIMEOUT: Duration = Duration::from_secs(5);

/// Settings of the driver on a node.
pub struct Config {
    /// The socket for the kubelet's calls.
    pub socket: PathBuf,
    /// The node's name.
    pub node: String,
    /// The directory with the sockets of [`mounts`].
    pub mounts: PathBuf,
    /// The directory in which the kubelet looks for drivers, and the path by which it reaches `socket`.
    pub registration: Option<(PathBuf, String)>,
}

/// Serves the kubelet's calls until `stop` is true.
pub async fn run(config: Config, readiness: &Readiness, stop: watch::Receiver<bool>) -> io::Result<()> {
    let Config { socket, node, mounts, registration } = config;
    let kubelet_dir = registration
        .as_ref()
        .and_then(|(dir, _)| dir.parent())
        .map(|path| KubeletDir { path: path.into(), readiness: readiness.clone() });
    let service = Service { node, mounts, kubelet_dir, changes: Turns::default(), stats: Turns::default() };
    let routes = Routes::new(IdentityServer::new(identity::Driver)).add_service(NodeServer::new(service));
    let calls = Socket::open(&socket)?.serve(routes, stop.clone());
    tracing::info!(socket = %socket.display(), "node ready");
    let Some((dir, endpoint)) = registration else {
        readiness.set(Ok(()));
        return calls.await;
    };
    readiness.set(Err(format!("the kubelet has not registered the driver yet; {DIRECTORY_ADVICE}")));
    let registrar = RegistrationServer::new(kubelet::Registrar { endpoint, readiness: readiness.clone() });
    // The same name as the predecessor's: a kubelet forgets the driver when any socket of it is removed.
    let socket = Socket::open(&dir.join(format!("{DRIVER_NAME}-reg.sock")))
        .map_err(|error| io::Error::other(format!("{error}; {DIRECTORY_ADVICE}")))?;
    tokio::try_join!(calls, socket.serve(Routes::new(registrar), stop)).map(drop)
}

struct Service {
    node: String,
    mounts: PathBuf,
    /// Unknown without registration.
    kubelet_dir: Option<KubeletDir>,
    /// By volume.
    changes: Turns,
    /// By volume, so that a mount that does not answer holds one thread.
    stats: Turns,
}

impl Service {
    fn check_visible(&self, path: &Path) -> Result<()> {
        self.kubelet_dir.as_ref().map_or(Ok(()), |dir| dir.check(path))
    }

    async fn is_dead(&self, volume: &str, dir: PathBuf) -> bool {
        let asked = self.stats.take(volume, blocking(move || Ok(statvfs(&dir).err())));
        matches!(tokio::time::timeout(STATS_TIMEOUT, asked).await, Ok(Ok(Some(Errno::ENOTCONN))))
    }

    async fn change(
        &self,
        volume: &str,
        work: impl FnOnce() -> Result<()> + Send + 'static,
    ) -> Answer<Empty> {
        let late = |_| {
            Status::unavailable(format!("the mount of volume {volume} does not answer; see `cairn status`"))
        };
        let done = tokio::time::timeout(CHANGE_TIMEOUT, self.changes.take(volume, blocking(work))).await;
        done.map_err(late)?.map(|()| Response::new(Empty {}))
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Status::internal(error.to_string()))?
}

fn staging(volume: &str, dir: &str, access: &Access, attributes: &arguments::Map) -> Result<Staging> {
    let (dir, path) = (real_path("staging path", dir)?, arguments::directory_of(attributes)?.into());
    Ok(Staging {
        volume: volume.into(),
        dir,
        path,
        options: access.options.clone(),
        is_exclusive: access.is_exclusive(),
    })
}

#[tonic::async_trait]
impl Node for Service {
    async fn node_get_capabilities(&self, _: Request<Empty>) -> Answer<spec::NodeCapabilities> {
        let capabilities = identity::capabilities([
            NodeFeature::StageUnstageVolume,
            NodeFeature::GetVolumeStats,
            NodeFeature::VolumeCondition,
            NodeFeature::SingleNodeMultiWriter,
        ]);
        Ok(Response::new(spec::NodeCapabilities { capabilities }))
    }

    async fn node_get_info(&self, _: Request<Empty>) -> Answer<spec::NodeInfo> {
        Ok(Response::new(spec::NodeInfo { node_id: self.node.clone() }))
    }

    async fn node_stage_volume(&self, request: Request<spec::StageRequest>) -> Answer<Empty> {
        let (mut request, keepers) = (request.into_inner(), self.mounts.clone());
        request.volume_id = id_of("volume id", &request.volume_id)?;
        let access = Access::on_node(request.volume_capability.as_ref(), &request.volume_context)?;
        let staging =
            staging(&request.volume_id, &request.staging_target_path, &access, &request.volume_context)?;
        self.check_visible(&staging.dir)?;
        self.change(&request.volume_id, move || mounts::stage(&keepers, staging)).await
    }

    async fn node_unstage_volume(&self, request: Request<spec::VolumeAtPath>) -> Answer<Empty> {
        let (spec::VolumeAtPath { volume_id, path }, keepers) = (request.into_inner(), self.mounts.clone());
        let volume_id = id_of("volume id", &volume_id)?;
        let dir = real_path("staging path", &path)?;
        self.check_visible(&dir)?;
        self.change(&volume_id.clone(), move || mounts::unstage(&keepers, volume_id, dir)).await
    }

    async fn node_publish_volume(&self, request: Request<spec::PublishRequest>) -> Answer<Empty> {
        let (mut request, keepers) = (request.into_inner(), self.mounts.clone());
        request.volume_id = id_of("volume id", &request.volume_id)?;
        let target = real_path("target path", &request.target_path)?;
        let access = Access::on_node(request.volume_capability.as_ref(), &request.volume_context)?;
        if request.staging_target_path.is_empty() {
            return Err(Status::failed_precondition("the staging path is missing; stage the volume first"));
        }
        let staging =
            staging(&request.volume_id, &request.staging_target_path, &access, &request.volume_context)?;
        if target.starts_with(&staging.dir) || staging.dir.starts_with(&target) {
            return invalid("one of the target path and the staging path is within the other");
        }
        self.check_visible(&target)?;
        let read_only = request.readonly || access.is_read_only();
        let publish = move || {
            // A kubelet stages a volume once, so a mount that has died since is replaced here.
            mounts::prepare(&keepers, staging.clone())?;
            let is_for_one_pod = access.mode == Mode::SingleNodeSingleWriter;
            bind::publish(&staging.volume, &staging.dir, &target, read_only, is_for_one_pod)
        };
        self.change(&request.volume_id, publish).await
    }

    async fn node_unpublish_volume(&self, request: Request<spec::VolumeAtPath>) -> Answer<Empty> {
        let spec::VolumeAtPath { volume_id, path } = request.into_inner();
        let volume_id = id_of("volume id", &volume_id)?;
        let target = real_path("target path", &path)?;
        self.check_visible(&target)?;
        // Once the pod is gone, the node may be shut down.
        let is_writable =
            matches!(mount_table::at(&target, &volume_id)?, Mounted::Volume(bound) if !bound.has("ro"));
        let is_lost = is_writable && self.is_dead(&volume_id, target.clone()).await;
        let (keepers, volume) = (self.mounts.clone(), volume_id.clone());
        let unpublish = move || {
            if is_writable && !is_lost && matches!(mount_table::at(&target, &volume)?, Mounted::Volume(_)) {
                mounts::commit(&keepers, volume.clone(), target.clone())?;
            }
            bind::unpublish(&volume, &target)?;
            // The unstage cannot report it if a new pod has had the mount replaced.
            if is_lost { Err(bind::died(&volume)) } else { Ok(()) }
        };
        self.change(&volume_id, unpublish).await
    }

    async fn node_get_volume_stats(&self, request: Request<spec::VolumeAtPath>) -> Answer<spec::VolumeStats> {
        let spec::VolumeAtPath { volume_id, path } = request.into_inner();
        let volume_id = id_of("volume id", &volume_id)?;
        if path.is_empty() {
            return invalid("the volume path is missing");
        }
        let missing = || Status::not_found(format!("volume {volume_id} is not mounted on {}", quoted(&path)));
        let dir = real_path("volume path", &path).map_err(|_| missing())?;
        let Mounted::Volume(_) = mount_table::at(&dir, &volume_id)? else { return Err(missing()) };
        let (keepers, volume) = (self.mounts.clone(), volume_id.clone());
        let examine = move || Ok((space_of(&dir)?, mounts::check(&keepers, volume)));
        let asked = self.stats.take(&volume_id, blocking(examine));
        let late = |_| Err(Status::unavailable("the mount does not answer; see `cairn status`"));
        let (usage, abnormal, message) =
            match tokio::time::timeout(STATS_TIMEOUT, asked).await.unwrap_or_else(late) {
                Ok((space, Err(status))) => (usage_of(&space), true, status.message().into()),
                Ok((space, Ok(()))) => (usage_of(&space), false, "the mount answers".into()),
                Err(status) if status.code() == Code::Internal => return Err(status),
                // A kubelet drops the condition of an answer without any usage.
                Err(status) => {
                    let unknown = spec::VolumeUsage { unit: Unit::Bytes.into(), ..Default::default() };
                    (vec![unknown], true, status.message().into())
                }
            };
        let volume_condition = Some(spec::VolumeCondition { abnormal, message });
        Ok(Response::new(spec::VolumeStats { usage, volume_condition }))
    }
}

fn space_of(dir: &Path) -> Result<Statvfs> {
    // The usage alone does not show that the directory is gone.
    stat(dir).and_then(|_| statvfs(dir)).map_err(|error| match error {
        Errno::ESTALE | Errno::ENOENT => {
            Status::unavailable("the volume's directory has been removed; delete the pods that use it")
        }
        Errno::ENOTCONN => {
            Status::unavailable("the mount is dead: its keeper was killed; delete the pods that use it")
        }
        error => Status::unavailable(format!("the mount fails: {}; see `cairn status`", error.desc())),
    })
}

fn usage_of(space: &Statvfs) -> Vec<spec::VolumeUsage> {
    let usage = |unit: Unit, size: u64, [total, free, available]: [u64; 3]| {
        let [total, used, available] = [total, total.saturating_sub(free), available]
            .map(|count| i64::try_from(count.saturating_mul(size)).unwrap_or(i64::MAX));
        spec::VolumeUsage { available, total, used, unit: unit.into() }
    };
    vec![
        usage(
            Unit::Bytes,
            space.fragment_size(),
            [space.blocks(), space.blocks_free(), space.blocks_available()],
        ),
        usage(Unit::Inodes, 1, [space.files(), space.files_free(), space.files_available()]),
    ]
}
