//! `cairn kubernetes join`: `cairn init` or `cairn join` for the volume of a pod, before its node starts.
//!
//! Nothing in Kubernetes records that a cluster exists: such a record could be lost, or outlive the volumes. As namenodes do
//! among themselves, the first one founds a cluster only if every other pod answers that its volume is blank.

use std::net::Ipv6Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use cairn_cli::addresses::host_port;
use cairn_cli::connection::Connection;
use cairn_cli::exit::Usage;
use cairn_host::tls::files::CERTIFICATE;
use clap::Args;
use futures::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::News;
use super::api::Api;
use crate::install::{self, MachineArgs};

/// Port at which a pod with a blank volume answers with its address.
const BLANK_PORT: u16 = 7390;
/// Time between two attempts, and time limit for another pod's answer.
const INTERVAL: Duration = Duration::from_secs(2);

/// Arguments of `cairn kubernetes join`.
#[derive(Args)]
pub struct Join {
    /// The pod's volume
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// Name of the pod
    #[arg(long)]
    name: String,
    /// Host name at which others reach the pod
    #[arg(long, value_name = "HOST")]
    address: String,
    /// The Secret with the token
    #[arg(long, value_name = "NAME")]
    secret: String,
    /// Set a datanode up, whose rack is the zone of this node [default: a namenode]
    #[arg(long, value_name = "NODE")]
    datanode_on: Option<String>,
    /// Addresses of all pods of namenodes and datanodes; the first one may found the cluster
    #[arg(long, value_name = "HOST,...", value_delimiter = ',', conflicts_with = "datanode_on")]
    pods: Vec<String>,
    /// Replicas of a chunk, when the cluster is founded
    #[arg(long, value_name = "N", conflicts_with = "datanode_on")]
    replication: Option<u32>,
    /// A ConfigMap whose PODS and REPLICATION replace these two options at each attempt
    #[arg(long, value_name = "NAME", conflicts_with = "datanode_on")]
    members: Option<String>,
}

/// What is on a pod's volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Volume {
    /// Nothing of any cluster.
    Blank,
    /// An authority, whose namenode has never run.
    Founding,
    /// Certificates or data, but no configuration.
    Used,
    /// The configuration, which is written last.
    SetUp,
}

impl Volume {
    fn at(dir: &Path) -> Result<Volume> {
        let has = |name: &str| {
            let path = dir.join(name);
            path.try_exists().with_context(|| format!("cannot examine {}", path.display()))
        };
        Ok(match () {
            () if has("cairn.toml")? => Volume::SetUp,
            () if has("namenode")? || has("datanode")? => Volume::Used,
            () if has("authority")? => Volume::Founding,
            () if has(&format!("node/{CERTIFICATE}"))? => Volume::Used,
            () => Volume::Blank,
        })
    }
}

/// Returns when the volume is set up.
pub async fn run(connection: Connection, mut args: Join) -> Result<()> {
    if connection.config.is_some() {
        bail!(Usage("--config does not apply: the configuration is cairn.toml in --dir".into()));
    }
    let (api, mut news) = (Api::of_pod()?, News::default());
    if Volume::at(&args.dir)? == Volume::Blank {
        let listener = match TcpListener::bind((Ipv6Addr::UNSPECIFIED, BLANK_PORT)).await {
            Ok(both_versions) => both_versions,
            Err(_) => TcpListener::bind(("0.0.0.0", BLANK_PORT)).await?,
        };
        cairn_host::spawn(answer_blank(listener, args.address.clone()));
    }
    loop {
        let outcome = args.attempt(&api, &connection).await;
        news.tell("volume not set up", &outcome);
        if outcome.is_ok() {
            return Ok(());
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

impl Join {
    /// Follows an upgrade that corrects the number of pods, which does not restart this one.
    async fn read_members(&mut self, api: &Api) -> Result<()> {
        let Some(name) = &self.members else { return Ok(()) };
        let entries = api.config_map(name).await?;
        let entry = |key: &str| entries[key].as_str().with_context(|| format!("{name} has no {key}"));
        self.pods = entry("PODS")?.split(',').map(String::from).collect();
        self.replication = Some(entry("REPLICATION")?.parse().context("REPLICATION")?);
        Ok(())
    }

    async fn attempt(&mut self, api: &Api, connection: &Connection) -> Result<()> {
        if matches!(Volume::at(&self.dir)?, Volume::Blank | Volume::Founding) {
            self.read_members(api).await?;
        }
        let mut machine = MachineArgs {
            name: Some(self.name.clone()),
            address: Some(self.address.clone()),
            dir: Some(self.dir.clone()),
            ..MachineArgs::default()
        };
        if let Some(node) = &self.datanode_on {
            (machine.disks, machine.rack) = (vec![self.dir.join("datanode")], api.zone(node).await?);
        }
        let with_token = Connection { config: Some(self.dir.join("cairn.toml")), ..connection.clone() };
        let without = Connection { namenodes: Vec::new(), ..with_token.clone() };
        // The reason why a token is needed.
        let why = match Volume::at(&self.dir)? {
            Volume::SetUp if self.datanode_on.is_none() => return Ok(()),
            // Its zone may be another one, and its certificate may have expired.
            Volume::SetUp => match install::join_with(&without, machine.clone(), None).await {
                Ok(()) => return Ok(()),
                Err(error) => format!("{error:#}"),
            },
            volume @ (Volume::Blank | Volume::Founding) if self.pods.first() == Some(&self.address) => {
                let others = if volume == Volume::Blank { &self.pods[1..] } else { &[] };
                match not_blank(others, BLANK_PORT).await[..] {
                    [] => {
                        let init =
                            install::Init { machine, certificate_life: None, replication: self.replication };
                        // The first tokens stay out of the log. Root gets `/`, because any pod may run with this one's uid.
                        return install::found(&without, init, true).await.map(drop);
                    }
                    ref pods => format!(
                        "no cluster is founded, as these have data or do not run: {}",
                        pods.join(", ")
                    ),
                }
            }
            _ => "this volume has not joined".into(),
        };
        let join = async {
            let token = api.token(&self.secret).await?;
            let token =
                token.with_context(|| format!("no leader has put a token into {} yet", self.secret))?;
            install::join_with(&with_token, machine, Some(token.parse().map_err(Usage)?)).await
        };
        join.await.with_context(|| format!("{why}; joining failed"))
    }
}

async fn answer_blank(listener: TcpListener, address: String) {
    loop {
        match listener.accept().await {
            Ok((mut stream, _)) => drop(stream.write_all(address.as_bytes()).await),
            Err(_) => tokio::time::sleep(INTERVAL).await,
        }
    }
}

/// Returns the pods that do not say that they are blank. A name may still lead to an IP address that another pod has now.
async fn not_blank(pods: &[String], port: u16) -> Vec<&str> {
    let answers = pods.iter().map(|pod| async move {
        let mut answer = String::new();
        let ask = async {
            let stream = cairn_host::net::dial(&host_port(pod, port)).await?;
            stream.take(pod.len() as u64 + 1).read_to_string(&mut answer).await
        };
        let is_answered = matches!(tokio::time::timeout(INTERVAL, ask).await, Ok(Ok(_)));
        (!is_answered || answer != *pod).then_some(pod.as_str())
    });
    join_all(answers).await.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_with_any_trace_of_a_cluster_is_not_blank() {
        for (files, volume) in [
            (&["lost+found", "node/key.pem"][..], Volume::Blank),
            (&["authority", "node/cert.pem"], Volume::Founding),
            (&["authority", "namenode"], Volume::Used),
            (&["datanode"], Volume::Used),
            (&["node/cert.pem"], Volume::Used),
            (&["authority", "cairn.toml"], Volume::SetUp),
        ] {
            let dir = tempfile::tempdir().unwrap();
            files.iter().for_each(|file| std::fs::create_dir_all(dir.path().join(file)).unwrap());
            assert_eq!(Volume::at(dir.path()).unwrap(), volume, "{files:?}");
        }
    }

    #[tokio::test]
    async fn only_a_pod_that_answers_with_its_own_address_is_blank() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(answer_blank(listener, "127.0.0.1".into()));
        // The second leads to the same listener, and the third to none.
        let pods = ["127.0.0.1", "127.1", "127.0.0.2"].map(String::from);
        while not_blank(&pods, port).await.contains(&"127.0.0.1") {}
        assert!(not_blank(&pods, port).await.ends_with(&["127.1", "127.0.0.2"]));
    }
}
