//! Starts the nodes of a machine by systemd, and waits until they serve.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use cairn_cli::systemd::{self, systemctl};
use cairn_engine::Cluster;
use cairn_engine::fs::{ClusterStatus, Liveness};

use super::network;
use super::places::{self, Places, SYSTEM_CONFIG};
use crate::ServerFile;

/// Directories that the units hide from their processes.
const HIDDEN: [&str; 5] = ["/home", "/root", "/run/user", "/tmp", "/var/tmp"];
/// Directories that are read-only for them, except for `/usr/local`.
const READ_ONLY: [&str; 3] = ["/usr", "/boot", "/efi"];
/// Time between two requests for the status.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// A node that a configuration has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Service {
    /// `namenode` or `datanode`.
    pub role: &'static str,
    /// Its address for others.
    pub advertise: String,
    /// The addresses that it listens on, the main one first.
    pub ports: Vec<SocketAddr>,
    /// The directories that it writes to.
    pub dirs: Vec<PathBuf>,
    /// Its rack, if it is a datanode.
    rack: String,
}

impl Service {
    /// Returns the nodes of a configuration, in the order of their start.
    pub fn all(file: &ServerFile) -> Vec<Service> {
        let namenode = file.namenode.iter().map(|node| Service {
            role: "namenode",
            advertise: node.advertise.clone(),
            ports: [node.listen].into_iter().chain(node.http).collect(),
            dirs: [&node.dir].into_iter().chain(&node.backup_dir).cloned().collect(),
            rack: String::new(),
        });
        let datanode = file.datanode.iter().map(|node| Service {
            role: "datanode",
            advertise: node.advertise.clone(),
            ports: [node.listen].into_iter().chain(node.http).collect(),
            dirs: node.dirs.clone(),
            rack: node.rack.clone(),
        });
        namenode.chain(datanode).collect()
    }

    /// Returns the name of its unit.
    pub fn unit(&self) -> String {
        format!("cairn-{}.service", self.role)
    }

    /// Whether a process has its port.
    pub fn runs(&self) -> bool {
        network::is_taken(self.ports[0])
    }

    /// Refuses directories that its unit does not let it see.
    pub fn check_visible(&self, state: &Path) -> Result<()> {
        for dir in self.dirs.iter().map(PathBuf::as_path).chain([state]) {
            let is_below = |hidden: &&&str| dir.starts_with(hidden) || places::real(dir).starts_with(hidden);
            if let Some(hidden) = HIDDEN.iter().find(is_below) {
                bail!(
                    "{} hides {hidden}, so it cannot use {}; choose another place",
                    self.unit(),
                    dir.display()
                );
            }
            if READ_ONLY.iter().any(|top| is_below(&top)) && !is_below(&&"/usr/local") {
                bail!("{} cannot write to {}; choose another place", self.unit(), dir.display());
            }
        }
        Ok(())
    }

    /// Returns what the status lacks to show that it serves.
    fn lack(&self, status: &ClusterStatus) -> Option<&'static str> {
        if self.role == "datanode" {
            let own = || status.datanodes.iter().filter(|node| node.address == self.advertise);
            return match own().find(|node| node.liveness() == Liveness::Live) {
                _ if own().any(|node| !node.unreachable.is_empty()) => {
                    Some("cannot be reached at its address")
                }
                Some(node) => node.awaits_probe.then_some("has not been reached by another datanode"),
                None => Some("has not registered"),
            };
        }
        // A namenode that this one replaces has the same address, until this one votes.
        let own = Vec::from_iter(status.namenodes.iter().filter(|node| node.address == self.advertise));
        match own[..] {
            [node] if node.voter && (node.reachable || node.leader) => None,
            _ if own.iter().any(|node| !node.voter) => {
                Some("is still catching up, or cannot be reached at its address")
            }
            _ => Some("is not a member of the group (if it was removed, empty its directory)"),
        }
    }
}

/// Returns why the units cannot run these nodes.
pub fn why_no_units(places: &Places, services: &[Service]) -> Option<&'static str> {
    if !systemd::is_running() {
        Some("systemd does not run here")
    } else if !nix::unistd::geteuid().is_root() {
        Some("only root may start the units")
    } else if places.account.is_none() {
        Some("the units need the user cairn")
    } else if places.config != Path::new(SYSTEM_CONFIG) {
        Some("the units read another configuration")
    } else if services.iter().any(|service| systemctl(&["cat", &service.unit()]).is_err()) {
        Some("the units are not installed")
    } else {
        None
    }
}

/// Stops the nodes by their units; without units, fails while one runs.
pub fn stop(services: &[Service], has_units: bool) -> Result<()> {
    for service in services.iter().rev() {
        if has_units {
            systemctl(&["stop", &service.unit()])?;
        }
        if service.runs() {
            bail!("the {} of this machine still runs; stop it, and repeat this command", service.role);
        }
    }
    Ok(())
}

/// Waits until the leader counts on all `services`.
pub async fn wait(services: &[Service], client: cairn_engine::Config, limit: Duration) -> Result<()> {
    let began = Instant::now();
    loop {
        let status = async { Cluster::connect(client.clone()).await?.status().await };
        let lack = match status.await {
            Ok(status) => {
                services.iter().find_map(|one| Some(format!("the {} {}", one.role, one.lack(&status)?)))
            }
            Err(error) => Some(format!("the cluster does not answer: {error}")),
        };
        let Some(lack) = lack else { return Ok(()) };
        if began.elapsed() > limit {
            bail!(
                "the machine is set up, but after {} s {lack}; see `cairn doctor`, the firewall and the nodes' logs \
                 (`journalctl -u 'cairn-*'`), or repeat this command to wait longer",
                limit.as_secs()
            );
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use cairn_engine::fs::{DatanodeInfo, NamenodeInfo};

    use super::*;

    fn services() -> Vec<Service> {
        let text = "[namenode]\ndir = '/state/namenode'\nadvertise = 'a:1'\n[datanode]\ndirs = ['/state/d', '/5% \"b\"', '/home/d']";
        Service::all(&ServerFile::parse(text).unwrap())
    }

    #[test]
    fn directories_that_a_unit_cannot_write_to_are_refused() {
        let (state, services) = (Path::new("/state"), services());
        assert!(services[0].check_visible(Path::new("/usr/cairn")).is_err());
        services[0].check_visible(Path::new("/usr/local/cairn")).unwrap();
        services[0].check_visible(state).unwrap();
        assert!(services[1].check_visible(state).unwrap_err().to_string().contains("hides /home"));
    }

    #[test]
    fn a_datanode_serves_once_another_has_reached_it() {
        let serves = |awaits_probe, why: &str| {
            let (liveness, unreachable) = (Liveness::Live.into(), why.into());
            let datanodes = vec![DatanodeInfo { liveness, awaits_probe, unreachable, ..Default::default() }];
            services()[1].lack(&ClusterStatus { datanodes, ..Default::default() }).is_none()
        };
        assert_eq!([serves(true, ""), serves(false, "refused"), serves(false, "")], [false, false, true]);
    }

    #[test]
    fn a_namenode_serves_once_it_votes_in_place_of_the_old_one() {
        let node =
            |voter, reachable| NamenodeInfo { address: "a:1".into(), voter, reachable, ..Default::default() };
        let serves =
            |namenodes| services()[0].lack(&ClusterStatus { namenodes, ..Default::default() }).is_none();
        assert!(!serves(vec![]) && !serves(vec![node(true, false)]));
        assert!(!serves(vec![node(true, false), node(false, true)]));
        assert!(serves(vec![node(true, true)]));
    }
}
