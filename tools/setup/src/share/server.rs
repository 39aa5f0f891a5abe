//! This machine's server for one protocol: its files, its unit and its process.

use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use cairn_cli::exit::{Usage, print_stderr};
use cairn_cli::machine_file::read_if_exists;
use cairn_cli::systemd::{self, systemctl};
use cairn_host::disk;
use clap::ValueEnum;
use nix::sys::stat::{Mode, umask};
use nix::unistd::{Pid, geteuid, setpgid};

use super::table::{HEADER, Share, ShareTable};
use super::words::{Name, is_plain};
use super::{domain, ganesha, programs, samba};
use crate::install::places;
use crate::sockets;

/// The directory that the units use. It is not below `/var/lib/cairn`, whose owner could then run commands as root.
pub const SYSTEM_DIR: &str = "/var/lib/cairn-shares";
/// The administrator's part of a server's configuration.
pub const LOCAL_CONFIG: &str = "local.conf";
const TABLE: &str = "shares.toml";
const PID_FILE: &str = "server.pid";
const UNIT_DIR: &str = "/etc/systemd/system";
/// Time for a server to listen.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// Time between two checks.
pub const INTERVAL: Duration = Duration::from_millis(200);

/// A protocol of shares.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Protocol {
    /// NFS version 4, by NFS-Ganesha
    Nfs,
    /// SMB, by Samba
    Smb,
}

/// Facts about the software that serves a protocol.
pub struct Software {
    /// The protocol's name in commands, paths and units.
    pub protocol: &'static str,
    /// Its TCP port.
    pub port: u16,
    /// The server's program.
    pub program: &'static str,
    /// A plug-in that may be in another package, relative to the directory of libraries.
    pub module: &'static str,
    /// What to install.
    pub packages: &'static str,
    /// The units of Debian and RHEL that take the same port.
    pub other_units: &'static [&'static str],
    /// The name of the configuration file.
    pub config: &'static str,
    /// What it needs of a mount.
    pub mount_options: &'static str,
}

/// A server, which may not be set up yet.
pub struct Server {
    /// What it serves.
    pub protocol: Protocol,
    /// The real path of its directory, which needs no quoting.
    pub dir: PathBuf,
    /// Whether systemd runs it and its mounts.
    pub has_units: bool,
    is_system: bool,
}

impl Server {
    /// Returns the server below `top`.
    pub fn new(top: &Path, protocol: Protocol) -> Result<Server> {
        let top = places::real(&places::absolute(top)?);
        if !is_plain(&top.to_string_lossy(), "/._-") {
            bail!(Usage(format!(
                "{top:?} has other characters than A-Z a-z 0-9 / . _ -; give another --dir"
            )));
        }
        let is_system = top == places::real(Path::new(SYSTEM_DIR));
        let mut server =
            Server { protocol, dir: top, has_units: is_system && systemd::is_running(), is_system };
        let name = server.software().protocol;
        server.dir.push(name);
        Ok(server)
    }

    /// Returns the facts about its software.
    pub fn software(&self) -> &'static Software {
        match self.protocol {
            Protocol::Nfs => &ganesha::SOFTWARE,
            Protocol::Smb => &samba::SOFTWARE,
        }
    }

    /// Returns the directory that `--dir` names.
    pub fn top(&self) -> &Path {
        self.dir.parent().unwrap_or(&self.dir)
    }

    /// Returns the name of its unit.
    pub fn unit(&self) -> String {
        format!("cairn-{}.service", self.software().protocol)
    }

    /// Returns the path of its configuration.
    pub fn config(&self) -> PathBuf {
        self.dir.join(self.software().config)
    }

    /// Returns the path of its program, if all of its packages are installed.
    pub fn program(&self) -> Result<PathBuf> {
        let Software { program, module, packages, .. } = *self.software();
        let missing = |what: &str| anyhow!("{what} is not installed; install {packages}");
        let found = programs::find(program).ok_or_else(|| missing(program))?;
        if programs::has_module(&found, module) { Ok(found) } else { Err(missing(module)) }
    }

    /// Returns its process, if it runs.
    pub fn pid(&self) -> Option<Pid> {
        let pid = fs::read_to_string(self.dir.join(PID_FILE)).ok()?.trim().parse().ok()?;

        // After a reboot, the id may be that of another process.
        let line = fs::read_to_string(format!("/proc/{pid}/cmdline")).ok()?;
        line.contains(&*self.config().to_string_lossy()).then_some(Pid::from_raw(pid))
    }

    /// Whether its process exists.
    pub fn runs(&self) -> bool {
        self.pid().is_some()
    }

    /// Whether any process has its port.
    pub fn is_port_taken(&self) -> bool {
        !sockets::listening_at(self.software().port).is_empty()
    }

    /// Checks that it can run, now and after a reboot.
    pub fn check_startable(&self) -> Result<()> {
        self.program()?;
        if !self.has_units {
            return Ok(());
        }
        if systemctl(&["cat", &self.unit()]).is_err() {
            bail!("{} is not installed; install the package, or run deploy/systemd/install.sh", self.unit());
        }

        // `systemctl is-enabled` also succeeds for the alias of a disabled unit.
        let enabled = Path::new(UNIT_DIR).join("multi-user.target.wants");
        let Software { port, other_units, .. } = *self.software();
        if let Some(other) = other_units.iter().find(|unit| enabled.join(unit).exists()) {
            bail!(
                "{other} takes port {port}; if it serves nothing that you need, run `systemctl disable --now {other}`, \
                 else share from another machine"
            );
        }
        if self.runs() { Ok(()) } else { self.check_port_free() }
    }

    fn check_port_free(&self) -> Result<()> {
        if self.is_port_taken() {
            bail!("another server has port {}; stop it, or share from another machine", self.software().port);
        }
        Ok(())
    }

    /// Makes its directory, and keeps other commands from changing it while the result is held.
    pub fn lock(&self) -> Result<File> {
        if !geteuid().is_root() {
            bail!("shares need root, because their servers act as each user; use sudo");
        }

        // These users must reach the mounts, but must not be able to hold the lock.
        let open = || {
            umask(Mode::from_bits_truncate(0o022));
            disk::create_dirs(&*disk::real(), &self.dir)?;
            let lock = File::options().append(true).create(true).mode(0o600).open(self.dir.join("lock"))?;
            if lock.try_lock().is_err() {
                print_stderr("cairn: waiting for another `cairn share`");
                lock.lock()?;
            }
            anyhow::Ok(lock)
        };
        open().with_context(|| format!("cannot lock {}", self.dir.display()))
    }

    /// Reads its shares; `None` if it has none.
    pub fn table(&self) -> Result<Option<ShareTable>> {
        Ok(self.recorded_table()?.filter(|table| !table.shares.is_empty()))
    }

    /// Returns a table without shares for a cluster. The server goes on storing names and streams as it has in that cluster,
    /// and remembers its former exports.
    pub fn empty_table(&self, cluster_id: String, server: Name) -> Result<ShareTable> {
        let former = self.recorded_table()?.filter(|former| former.cluster_id == cluster_id);
        Ok(match former {
            Some(former) => ShareTable { server, shares: Vec::new(), ..former },
            None => ShareTable::new(cluster_id, server),
        })
    }

    /// Returns the table, also one without shares.
    fn recorded_table(&self) -> Result<Option<ShareTable>> {
        let path = self.dir.join(TABLE);
        let Some(text) = read_if_exists(&path)? else { return Ok(None) };
        ShareTable::parse(&text).map(Some).with_context(|| format!("cannot read {}", path.display()))
    }

    /// Writes the configuration for these shares, and returns whether it has changed.
    pub fn configure(&self, table: &ShareTable) -> Result<bool> {
        let local = self.dir.join(LOCAL_CONFIG);
        if !local.exists() {
            places::replace(
                &local,
                "# Your own settings for this server. `cairn share` never changes them.\n",
            )?;
        }

        if self.protocol == Protocol::Smb {
            samba::check_local(&self.dir)?;
        }

        let text = match self.protocol {
            Protocol::Nfs => ganesha::config(&self.dir, table, &read_if_exists(&local)?.unwrap_or_default())
                .with_context(|| format!("cannot use {}", local.display()))?,
            Protocol::Smb => {
                let state = samba::state_dir(&self.dir);
                fs::create_dir_all(&state).with_context(|| format!("cannot make {}", state.display()))?;
                samba::config(&self.dir, (!self.is_system).then_some(state.as_path()), table)
            }
        };
        let has_changed = read_if_exists(&self.config())?.as_ref() != Some(&text);
        if has_changed {
            places::replace(&self.config(), &text)?;
        }
        Ok(has_changed)
    }

    /// Has Samba follow the machine into its domain, or out of it. The caller holds the lock, which a restart waits for.
    pub fn follow_domain(&self) -> Result<()> {
        // In another directory, Samba has a state of its own, without the machine's account.
        let settings = match self.is_system.then(domain::settings).transpose() {
            Ok(settings) => settings.flatten(),
            Err(cause) => {
                print_stderr(format_args!("cairn: warning: the machine's domain is not checked: {cause:#}"));
                return Ok(());
            }
        };

        let file = self.dir.join(samba::DOMAIN_CONFIG);
        if read_if_exists(&file)? == settings {
            return Ok(());
        }

        // Samba cannot change its role while it runs.
        if self.runs() {
            if !self.is_unit_active() {
                bail!(
                    "the machine's domain has changed, and the SMB server runs; stop it, and repeat this command"
                );
            }
            systemctl(&["restart", &self.unit()])?;
        }

        match &settings {
            Some(text) => places::replace(&file, text),
            None => fs::remove_file(&file).with_context(|| format!("cannot remove {}", file.display())),
        }
    }

    fn is_unit_active(&self) -> bool {
        self.has_units && systemd::is_active(&self.unit())
    }

    /// Whether it has started without this share, because the directory was missing.
    pub fn has_left_out(&self, share: &Share) -> Result<bool> {
        let config = read_if_exists(&self.config())?.unwrap_or_default();
        Ok(self.protocol == Protocol::Nfs && !ganesha::has_export(&config, share))
    }

    /// Refuses a change that needs a restart, if only the user can restart the server.
    pub fn check_changeable(&self) -> Result<()> {
        if self.protocol == Protocol::Nfs && self.runs() && !self.is_unit_active() {
            bail!(
                "the NFS server runs, and reads its shares only at its start; stop it, and repeat this command"
            );
        }
        Ok(())
    }

    /// Puts a table into force in which the share `changed` is new, different or gone. A server that is off stays off.
    ///
    /// The caller holds the lock, so a server that restarts here waits for the new table.
    /// The table is recorded last, so that a repeated command still sees the change.
    pub fn apply(&self, table: &ShareTable, changed: Option<&Name>) -> Result<()> {
        let is_outdated = self.configure(table)? || changed.is_some();
        if self.has_units && self.protocol == Protocol::Smb {
            self.order_after_mounts(table)?;
        }

        match self.protocol {
            _ if self.has_units && table.shares.is_empty() => systemctl(&["disable", "--now", &self.unit()])?,
            Protocol::Nfs if is_outdated && self.is_unit_active() => systemctl(&["restart", &self.unit()])?,
            Protocol::Smb if is_outdated && self.runs() => {
                self.tell_samba(&["reload-config"])?;
                // Samba checks who may use a share only when a client connects.
                if let Some(name) = changed {
                    self.tell_samba(&[self.closing_message(table, name)?, name.as_str()])?;
                }
            }
            _ => {}
        }
        places::replace(&self.dir.join(TABLE), &table.text()?)
    }

    /// Samba can check the users of existing connections again, but none of the other options.
    fn closing_message(&self, table: &ShareTable, name: &Name) -> Result<&'static str> {
        let recorded = self.table()?;
        let old = recorded.as_ref().and_then(|recorded| recorded.get(name));
        Ok(match (old, table.get(name)) {
            // An unchanged share has got a new mount.
            (Some(old), Some(new)) if old != new && old.differs_only_in_users(new) => "close-denied-share",
            _ => "close-share",
        })
    }

    /// The mounts are not required: one that fails must not take the other shares with it.
    fn order_after_mounts(&self, table: &ShareTable) -> Result<()> {
        let mut text = format!("{HEADER}[Unit]\n");
        for share in &table.shares {
            let point = samba::mount_point(&self.dir, &share.name);
            let unit = systemd::unit_of(&point.to_string_lossy(), "--suffix=mount")?;
            text += &format!("Wants={unit}\nAfter={unit}\n");
        }
        places::replace(&Path::new(UNIT_DIR).join(format!("{}.d/mounts.conf", self.unit())), &text)?;
        systemctl(&["daemon-reload"])
    }

    fn tell_samba(&self, message: &[&str]) -> Result<()> {
        // Not by its name: a server that an earlier version has started has another `pid directory`.
        let Some(pid) = self.pid() else { return Ok(()) };

        let mut command = Command::new("smbcontrol");
        programs::run(command.arg("-s").arg(self.config()).arg(pid.to_string()).args(message))
            .context("the running smbd has not got the change")
    }

    /// Has systemd run it, now and at every boot, and waits until it listens. The caller must not hold the lock.
    pub async fn start(&self) -> Result<()> {
        systemctl(&["enable", "--now", &self.unit()])?;
        self.await_listening().await
    }

    /// Waits for a server that systemd starts. The caller must not hold the lock.
    pub async fn await_listening(&self) -> Result<()> {
        let unit = self.unit();
        let began = Instant::now();
        while !(self.runs() && self.is_port_taken()) {
            if began.elapsed() > START_TIMEOUT {
                bail!("the change is recorded, but the server does not listen; see `journalctl -u {unit}`");
            }
            tokio::time::sleep(INTERVAL).await;
        }
        Ok(())
    }

    /// Checks that neither this server nor another one has the port.
    pub fn check_absent(&self) -> Result<()> {
        if self.runs() {
            bail!("the server in {} already runs", self.dir.display());
        }
        self.check_port_free()
    }

    /// Replaces this process with the server of these shares.
    pub fn exec(&self, table: &ShareTable, stdin: Stdio) -> Result<!> {
        let mut command = Command::new(self.program()?);
        match self.protocol {
            Protocol::Nfs => {
                command.args(["-F", "-L", "STDERR", "-p"]).arg(self.dir.join("ganesha.pid")).arg("-f")
            }
            Protocol::Smb => command.args(["--foreground", "--no-process-group", "--debug-stdout", "-s"]),
        };

        self.configure(table)?;
        places::replace(&self.dir.join(PID_FILE), &format!("{}\n", std::process::id()))?;

        // smbd signals its whole process group when it ends. This fails only for a session's leader, which has its own.
        if self.protocol == Protocol::Smb {
            let _ = setpgid(Pid::this(), Pid::this());
        }
        let error = command.arg(self.config()).stdin(stdin).exec();
        bail!("cannot run {}: {error}", self.software().program)
    }
}
