//! The demo's cluster, which is stopped and deleted whatever happens.

use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use anyhow::{Result, anyhow};
use cairn_cli::config::ConfigDirs;
use cairn_cli::exit;
use cairn_cli::paths::ClusterPath;
use cairn_engine::Cluster;

use crate::{ClusterSize, LocalCluster, process, ready, start_nodes};

/// The running cluster. Dropping it kills and deletes it unless it is kept.
pub struct DemoCluster {
    cluster: Option<LocalCluster>,
    /// The mount point, if the cluster is mounted.
    pub mount: Option<PathBuf>,
    keep: bool,
}

impl DemoCluster {
    /// Starts a cluster in `dir`.
    pub async fn start(dir: &Path, shape: ClusterSize, keep: bool) -> Result<(DemoCluster, Cluster)> {
        let cluster = LocalCluster::create(dir, shape, None)?;
        // So that `cairn cluster ls` finds the processes of a demo that was killed. It also runs without a home directory.
        let _ = crate::current::register(cluster.dir(), &ConfigDirs::from_environment());
        let mut demo = DemoCluster { cluster: Some(cluster), mount: None, keep };
        let client = start_nodes(demo.local()?, |_| Box::pin(async {})).await?;
        Ok((demo, client))
    }

    /// The cluster's processes.
    pub fn local(&mut self) -> Result<&mut LocalCluster> {
        self.cluster.as_mut().ok_or_else(|| anyhow!("the cluster is gone"))
    }

    /// Returns the name of the node that listens on an address.
    pub fn name_of(&mut self, address: &str) -> Result<String> {
        let node = self.local()?.layout.nodes.iter().find(|node| node.address == address);
        Ok(node.ok_or_else(|| anyhow!("no process listens on {address}"))?.name.clone())
    }

    /// Mounts the cluster; returns the reason if that is not possible.
    pub async fn mount(&mut self, at: &Path) -> std::result::Result<(), String> {
        if let Err(error) = std::fs::OpenOptions::new().read(true).write(true).open("/dev/fuse") {
            return Err(format!("/dev/fuse: {}", cairn_cli::exit::io_text(&error)));
        }
        let mounted = async {
            let local = self.local()?;
            local.set_mount(at)?;
            local.start("mount")?;
            ready::wait_for_mount(local).await?;
            local.layout.mount_point().ok_or_else(|| anyhow!("it has no mount"))
        };
        match mounted.await {
            Ok(dir) => {
                self.mount = Some(dir);
                Ok(())
            }
            Err(error) => {
                let log = self.local().map(|local| local.log("mount")).unwrap_or_default();
                let last_line = process::last_lines(&log, 1);
                if let Ok(local) = self.local() {
                    let _ = local.end("mount", nix::sys::signal::Signal::SIGKILL);
                    // The mount may have succeeded late, and a mounted directory could not be deleted.
                    let _ = local.remove_mount();
                }
                Err(if last_line.is_empty() { format!("{error:#}") } else { last_line })
            }
        }
    }

    /// Returns the cluster if it is to be kept after the demo.
    pub fn kept(&mut self) -> Option<LocalCluster> {
        if self.keep { self.cluster.take() } else { None }
    }
}

impl Drop for DemoCluster {
    fn drop(&mut self) {
        if let Some(cluster) = self.cluster.take() {
            cluster.kill_all();
            let dir = cluster.dir().to_path_buf();
            if let Err(error) = cluster.delete() {
                exit::print_stderr(format_args!("cairn: demo: cannot delete {}: {error:#}", dir.display()));
            }
        }
    }
}

/// Returns the path in the cluster of a file of the source.
pub fn target(path: &Path) -> ClusterPath {
    ClusterPath::new(&[b"/tree/", path.as_os_str().as_bytes()].concat())
}
