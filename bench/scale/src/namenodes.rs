//! The processes of the namenodes.

use std::fs::File;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result};

/// Ticks of CPU time in a second, as Linux reports them.
const TICKS: f64 = 100.0;

/// A namenode with its directory. It is killed when this is dropped.
pub struct Namenode {
    pub address: String,
    pub dir: PathBuf,
    cairn: PathBuf,
    process: Option<Child>,
}

impl Namenode {
    /// Configures a group of namenodes below `root`, each with these further `settings`.
    pub fn group(cairn: &Path, root: &Path, count: usize, settings: &str) -> Result<Vec<Namenode>> {
        let listeners =
            (0..count).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<Vec<_>, _>>()?;
        let address = |listener: &TcpListener| Ok(listener.local_addr()?.to_string());
        let peers = listeners.iter().map(address).collect::<Result<Vec<String>>>()?;
        let configure = |(number, address): (usize, &String)| {
            let dir = root.join(format!("nn{number}"));
            let config =
                format!("[namenode]\ndir = {dir:?}\nlisten = {address:?}\npeers = {peers:?}\n{settings}\n");
            std::fs::write(dir.with_extension("toml"), config)?;
            Ok(Namenode { address: address.clone(), dir, cairn: cairn.to_owned(), process: None })
        };
        peers.iter().enumerate().map(configure).collect()
    }

    pub fn start(&mut self) -> Result<()> {
        let log = File::options().append(true).create(true).open(self.dir.with_extension("log"))?;
        let mut command = Command::new(&self.cairn);
        command.arg("--config").arg(self.dir.with_extension("toml")).arg("namenode");
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        self.process = Some(command.spawn().with_context(|| format!("starting {}", self.cairn.display()))?);
        Ok(())
    }

    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            // It fails only if the process has ended.
            let _ = process.kill().and_then(|()| process.wait());
        }
    }

    fn proc_file(&self, name: &str) -> Result<String> {
        let id = self.process.as_ref().context("the namenode does not run")?.id();
        Ok(std::fs::read_to_string(format!("/proc/{id}/{name}"))?)
    }

    /// Returns the CPU time that it has used, in seconds.
    pub fn cpu(&self) -> Result<f64> {
        let stat = self.proc_file("stat")?;
        let times = stat.rsplit(") ").next().unwrap_or_default().split(' ').skip(11).take(2);
        Ok(times.map(str::parse::<f64>).sum::<Result<f64, _>>()? / TICKS)
    }

    /// Returns the most memory that it has had resident, in MiB.
    pub fn peak_mib(&self) -> Result<u64> {
        let status = self.proc_file("status")?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).context("no VmHWM")?;
        Ok(line.trim_end_matches("kB").trim().parse::<u64>()? >> 10)
    }
}

impl Drop for Namenode {
    fn drop(&mut self) {
        self.kill();
    }
}
