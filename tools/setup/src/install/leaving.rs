//! `cairn leave`: takes this machine out of its cluster.
//!
//! Each step follows from the cluster's status, so a repeated command goes on where one ended. The data disks are never erased.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use cairn_authority::machine_of;
use cairn_cli::client;
use cairn_cli::connection::Connection;
use cairn_cli::exit::{Usage, print_stderr};
use cairn_cli::output::print_line;
use cairn_cli::quoting::one_line;
use cairn_cli::systemd::systemctl;
use cairn_engine::Cluster;
use cairn_host::mountinfo::{self, MountRecord};
use cairn_host::tls::Tls;
use cairn_mount::MountProcess;
use cairn_ops::health::{is_drained, repair_obstacle};
use cairn_proto::control::{ForgetDatanodeRequest, SetDatanodeRequest};
use cairn_proto::fs::{AdminState, ClusterStatus, DatanodeInfo, Liveness};
use clap::Args;
use futures::future::BoxFuture;

use super::files::Existing;
use super::membership;
use super::places::{self, Places, SYSTEM_CONFIG};
use super::services::{self, Service};
use crate::ca::kept;

/// Time between two requests for the status.
const INTERVAL: Duration = Duration::from_secs(1);
/// Time for which `--force` tries whether the cluster answers.
const FORCE_TIMEOUT: Duration = Duration::from_secs(10);
/// The units that use the machine's certificates, in the order of their stop.
const UNITS: [&str; 4] = ["cairn-s3", "cairn-hdfs", "cairn-datanode", "cairn-namenode"];

/// Arguments of `cairn leave`.
#[derive(Args)]
pub struct Leave {
    /// Directory of the certificates, if `cairn init` or `cairn join` was given one
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// The cluster is gone, or has revoked this machine: only stop the services, and delete the keys
    #[arg(long)]
    force: bool,
}

/// This machine, as it is set up.
struct Machine {
    places: Places,
    existing: Existing,
    services: Vec<Service>,
    has_units: bool,
}

/// Moves this machine's data to the others, ends its roles, and deletes its keys.
pub fn leave(connection: Connection, args: Leave) -> BoxFuture<'static, Result<u8>> {
    Box::pin(async move {
        let machine = Machine::find(&connection, args.dir)?;
        let places = &machine.places;
        let _lock = places.lock()?;
        machine.require_unmounted().await?;
        let connection =
            Connection { config: Some(places.config.clone()), tls: Some(places.user()), ..connection };
        match (client::connect("leave", &connection, args.force.then_some(FORCE_TIMEOUT)).await, args.force) {
            (Ok(cluster), false) => {
                machine.withdraw(&cluster).await?;
                machine.revoke(&connection).await;
            }
            (Ok(_), true) => {
                bail!("the cluster answers, and may need this machine's data; leave without --force")
            }
            (Err(error), false) => bail!(
                "{error:#}; start its namenodes. Give --force only if it is gone for good, or has revoked this machine"
            ),
            (Err(_), true) => machine.stop()?,
        }
        for dir in [places.authority(), places.node(), places.user()] {
            membership::delete(&dir).with_context(|| format!("cannot delete {}", dir.display()))?;
        }
        let recorded = &machine.existing.path;
        let kept = recorded.with_added_extension("left");
        std::fs::rename(recorded, &kept).with_context(|| format!("cannot write {}", kept.display()))?;
        print_line(format_args!(
            "this machine has left its cluster; its former setup is in {}",
            kept.display()
        ))?;
        let advice = match args.force {
            true => "may hold the only copy of data; keep it unless that is not needed",
            false => "is no longer used; empty it before any other use",
        };
        for dir in machine.services.iter().flat_map(|service| &service.dirs) {
            print_line(format_args!("{} {advice}", dir.display()))?;
        }
        Ok(0)
    })
}

impl Machine {
    fn find(connection: &Connection, dir: Option<PathBuf>) -> Result<Machine> {
        if connection.tls.is_some() {
            bail!(Usage("--tls does not apply: this command uses the certificates below --dir".into()));
        }
        let places = Places::find(connection.config.clone(), dir)?;
        let Some(existing) = Existing::read(&places.config)?.filter(|existing| existing.uses(&places)) else {
            let (config, state) = (places.config.display(), places.state.display());
            bail!(
                "this machine has not joined with {config} and {state}; run this as the user who joined, or give --config and --dir"
            );
        };
        places::check_replaceable(&places.config)?;
        let services = Service::all(&existing.file);
        let has_units = services::why_no_units(&places, &services).is_none();
        Ok(Machine { places, existing, services, has_units })
    }

    /// Refuses mounts that may use the certificate: they could not commit after its revocation.
    async fn require_unmounted(&self) -> Result<()> {
        let is_system = self.places.config == Path::new(SYSTEM_CONFIG);
        let uid = nix::unistd::geteuid().as_raw();
        let is_own = |mount: &MountRecord| mount.is_ours() && (is_system || mount.owner() == Some(uid));
        if is_system && let Some(share) = crate::share::statuses()?.first() {
            bail!("this machine has the {}; end it with `cairn share rm` first", share.title());
        }
        if let Some(mount) = mountinfo::mounts().into_iter().find(is_own) {
            bail!(
                "{} is mounted; run `cairn umount` first, with --permanent for a permanent mount",
                mount.mount_point.display()
            );
        }
        let processes = MountProcess::all(&mut BTreeSet::new()).await;
        if let Some(process) = processes.iter().find(|process| is_system || process.uid == uid) {
            let pid = process.pid.unwrap_or_default();
            bail!(
                "process {pid} still serves a mount that is detached or in a container; stop its users first"
            );
        }
        Ok(())
    }

    /// Refuses mounts with the machine's certificate that only the cluster sees, as in a container with its own network.
    async fn require_no_session(&self, cluster: &Cluster) -> Result<()> {
        let own = Tls::load(&self.places.user()).ok().map(|tls| tls.own());
        let Some(own) = own.filter(|own| machine_of(own).is_some()) else { return Ok(()) };
        let (sessions, owner) = (cluster.sessions().await?, own.to_string());
        match sessions.iter().find(|it| it.owner == owner && cairn_proto::session_name::is_mount(&it.client))
        {
            Some(mount) => bail!(
                "a mount uses this machine's certificate ({}); unmount it, or if it has crashed, wait until session {} expires",
                one_line(&mount.client),
                mount.session
            ),
            None => Ok(()),
        }
    }

    fn datanodes<'a>(&self, status: &'a ClusterStatus) -> Vec<&'a DatanodeInfo> {
        let Some(own) = &self.existing.file.datanode else { return Vec::new() };
        // The address of a dead datanode may have passed to this machine, and several machines may be given one `host`.
        let is_own = |node: &&DatanodeInfo| match node.liveness() {
            Liveness::Dead => node.host == own.host || (own.host.is_empty() && node.address == own.advertise),
            _ => node.address == own.advertise,
        };
        status.datanodes.iter().filter(is_own).collect()
    }

    /// Takes the nodes out of the cluster, and stops them.
    async fn withdraw(&self, cluster: &Cluster) -> Result<()> {
        let (status, namenode) = (cluster.status().await?, self.existing.file.namenode.as_ref());
        namenode.map(|own| membership::removable(&status, own)).transpose()?;
        self.require_no_session(cluster).await?;
        let nodes = Vec::from_iter(self.datanodes(&status).iter().map(|node| node.node));
        if nodes.is_empty() && self.services.iter().any(|one| one.role == "datanode" && one.runs()) {
            bail!("the datanode runs, but the cluster has none at its `advertise`; see `cairn doctor`");
        }
        if let Some((&node, others)) = nodes.split_first() {
            require_sources(&status, &nodes)?;
            if among(&status, &nodes).any(|node| node.admin() != AdminState::Decommissioning) {
                let state = AdminState::Decommissioning.into();
                let request =
                    SetDatanodeRequest { node, others: others.to_vec(), state, ..Default::default() };
                let set = cluster.set_datanode(request).await;
                set.map_err(|error| {
                    anyhow!("nothing was changed: `cairn node decommission {node}` is refused: {error}; once that command succeeds, repeat `cairn leave`")
                })?;
            }
            drain(cluster, &nodes).await?;
        }
        self.require_unmounted().await?;
        self.require_no_session(cluster).await?;
        if let Some(own) = namenode {
            membership::remove(cluster, own).await?;
        }
        self.stop()?;
        namenode.map(|own| membership::erase(&self.places, own)).transpose()?;
        while among(&cluster.status().await?, &nodes).any(|node| node.liveness() != Liveness::Dead) {
            tokio::time::sleep(INTERVAL).await;
        }
        for node in nodes {
            let forgotten = cluster.forget_datanode(ForgetDatanodeRequest { node, uid: None }, drop).await;
            forgotten.with_context(|| format!("`cairn node forget {node}` is refused"))?;
        }
        Ok(())
    }

    fn stop(&self) -> Result<()> {
        for unit in UNITS.iter().filter(|unit| self.has_units && systemctl(&["cat", unit]).is_ok()) {
            systemctl(&["disable", unit])?;
            systemctl(&["stop", unit])?;
        }
        services::stop(&self.services, false)
    }

    /// Revokes the machine's certificates. A person's stay valid, because other machines may have them, too.
    async fn revoke(&self, connection: &Connection) {
        let own = Tls::load(&self.places.user()).ok().map(|tls| tls.own());
        if let Some(name) = own.as_ref().and_then(machine_of)
            && let Err(error) = kept::revoke_own_machine(connection).await
        {
            print_stderr(format_args!(
                "cairn: warning: certificates not revoked: {error:#}; run `cairn ca revoke {name}` on a namenode"
            ));
        }
    }
}

fn among<'a>(status: &'a ClusterStatus, nodes: &[u32]) -> impl Iterator<Item = &'a DatanodeInfo> {
    status.datanodes.iter().filter(|node| nodes.contains(&node.node))
}

/// Refuses datanodes that are down or lack a disk, and may hold the last replica of a chunk.
fn require_sources(status: &ClusterStatus, nodes: &[u32]) -> Result<()> {
    let is_down =
        |node: &DatanodeInfo| node.liveness() == Liveness::Dead && !node.vacant || node.failed_dirs > 0;
    if status.repair.unwrap_or_default().missing > 0 && among(status, nodes).any(is_down) {
        bail!(
            "chunks are missing, and this machine's datanode may have them; start it with all its disks, and repeat this command"
        );
    }
    Ok(())
}

/// Waits until the cluster needs no replica of `nodes`.
async fn drain(cluster: &Cluster, nodes: &[u32]) -> Result<()> {
    print_line(
        "moving the replicas to other datanodes, which takes minutes at least; `cairn status` shows the progress",
    )?;
    let mut is_told = false;
    loop {
        let status = cluster.status().await?;
        require_sources(&status, nodes)?;
        if among(&status, nodes).any(|node| node.admin() != AdminState::Decommissioning) {
            bail!("the datanode was recommissioned; this machine stays");
        }
        if among(&status, nodes).all(|node| is_drained(node, &status.repair.unwrap_or_default())) {
            return Ok(());
        }
        if let Some(why) = repair_obstacle(&status).filter(|_| !is_told) {
            print_stderr(format_args!("cairn: leave: repair waits: {why}"));
            is_told = true;
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
