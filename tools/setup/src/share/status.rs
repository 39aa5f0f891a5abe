//! The state of this machine's shares, for `cairn share ls` and `cairn doctor`. Nothing here waits longer than a few seconds.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpStream};
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use cairn_cli::config::env_path;
use cairn_cli::output::{self, Table};
use cairn_cli::paths::ClusterPath;
use nix::sys::statvfs::statvfs;
use nix::unistd::geteuid;
use serde_json::{Value, json};

use super::args::{DIR_VARIABLE, Ls};
use super::mount::Mount;
use super::server::{Protocol, SYSTEM_DIR, Server};
use super::server_name::ServerName;
use super::table::{Access, Share, ShareTable};
use super::words::{Name, joined};
use super::{domain, samba};

/// Time for a mount or a server to answer. It outlasts an election.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// A share, and whether it is served.
pub struct ShareStatus {
    /// The cluster that has its directory.
    pub cluster_id: String,
    /// Why clients cannot use it, now or after a reboot.
    pub problem: Option<String>,
    /// What needs attention, although clients may be served.
    pub warning: Option<String>,
    protocol: &'static str,
    server: Name,
    share: Share,
}

impl ShareStatus {
    /// Returns its name in messages.
    pub fn title(&self) -> String {
        format!("{} share {}", self.protocol, self.share.name)
    }

    /// Returns its directory.
    pub fn path(&self) -> ClusterPath {
        ClusterPath::new(self.share.path.as_str().as_bytes())
    }

    /// Returns the inode that its directory had when it was shared.
    pub fn inode(&self) -> u64 {
        self.share.inode.cast_unsigned()
    }

    fn row(&self) -> Vec<String> {
        let Share { name, path, clients, .. } = &self.share;
        let mut options = vec![String::from(if self.share.read_only { "ro" } else { "rw" })];
        if let Access::Smb { case_sensitive: true, .. } = self.share.access {
            options.push("case-sensitive".into());
        }
        if let Access::Nfs { id, root_squash, privileged_port, manage_gids } = self.share.access {
            options.extend((!root_squash).then(|| String::from("no-root-squash")));
            options.extend((!privileged_port).then(|| String::from("insecure")));
            options.extend(manage_gids.then(|| String::from("manage-gids")));
            options.push(format!("id={id},server={}", self.server));
        }

        let state = match (&self.problem, &self.warning) {
            (Some(problem), _) => problem.clone(),
            (None, Some(warning)) => format!("serving, but {warning}"),
            (None, None) => "serving".into(),
        };
        let or_all = |list: String| if list.is_empty() { "all".to_owned() } else { list };
        vec![
            self.protocol.to_owned(),
            name.to_string(),
            path.to_string(),
            or_all(joined(clients, ",")),
            or_all(joined(self.share.users(), ",")),
            options.join(","),
            state,
        ]
    }

    fn as_json(&self) -> Value {
        let Share { name, path, read_only, clients, access, .. } = &self.share;
        json!({
            "protocol": self.protocol, "name": name, "path": path, "read_only": read_only, "clients": clients,
            "access": access, "server": self.server, "problem": self.problem, "warning": self.warning,
        })
    }
}

/// Prints the shares.
pub fn list(args: Ls) -> Result<u8> {
    let all = statuses_in(&args.place.dir)?;
    if args.json {
        output::print_json(&Value::Array(all.iter().map(ShareStatus::as_json).collect()))?;
    } else if all.is_empty() {
        output::print_line("this machine shares nothing")?;
    } else {
        let mut table = Table::new(&["PROTOCOL", "NAME", "PATH", "CLIENTS", "USERS", "OPTIONS", "STATE"]);
        for status in &all {
            table.row(status.row());
        }
        output::print(table.render(0))?;
    }
    Ok(0)
}

/// Returns the shares that `cairn share ls` lists by default.
pub fn statuses() -> Result<Vec<ShareStatus>> {
    statuses_in(&env_path(DIR_VARIABLE).unwrap_or_else(|| SYSTEM_DIR.into()))
}

pub(super) fn statuses_in(top: &Path) -> Result<Vec<ShareStatus>> {
    let mut all = Vec::new();
    for protocol in [Protocol::Nfs, Protocol::Smb] {
        let server = Server::new(top, protocol)?;
        let Some(table) = server.table()? else { continue };

        // At the same time, so that an outage costs one timeout for all shares.
        thread::scope(|scope| {
            let checks = table.shares.iter().map(|share| scope.spawn(|| status(&server, &table, share)));
            all.extend(
                Vec::from_iter(checks).into_iter().map(|check| check.join().expect("a check does not panic")),
            );
        });
    }
    Ok(all)
}

fn status(server: &Server, table: &ShareTable, share: &Share) -> ShareStatus {
    ShareStatus {
        cluster_id: table.cluster_id.clone(),
        problem: check(server, table, share).err().map(|error| format!("{error:#}")),
        warning: warning(server),
        protocol: server.software().protocol,
        server: table.server.clone(),
        share: share.clone(),
    }
}

fn check(server: &Server, table: &ShareTable, share: &Share) -> Result<()> {
    let mount = Mount::of(server, &share.name);
    ensure!(mount.is_up(), "{} is not mounted", mount.point.display());
    server.check_startable()?;
    if server.protocol == Protocol::Smb {
        samba::check_local(&server.dir)?;
    }

    // Only root can read the record of a name.
    let has_record = server.protocol == Protocol::Nfs && geteuid().is_root();
    let name = if has_record { ServerName::of(server, table)? } else { None };
    // Calls on a mount wait during an outage.
    let answer = in_time(move || {
        // Only the leader can answer this.
        statvfs(&mount.point).context("its mount fails")?;
        name.map_or(Ok(()), |name| name.check_machine())
    });
    answer.context("its mount gets no answer from the cluster")??;

    let port = server.software().port;
    ensure!(server.runs(), "its server is not running");
    ensure!(server.is_port_taken(), "its server does not listen on port {port}");
    ensure!(!is_hung(port), "its server does not answer");
    ensure!(!server.has_left_out(share)?, "its directory was missing when the server started");

    if server.protocol == Protocol::Smb && server.dir.join(samba::DOMAIN_CONFIG).exists() {
        let answers = in_time(domain::winbind_answers) == Some(true);
        ensure!(answers, "winbind does not answer, so nobody can log in; run `systemctl restart winbind`");
    }
    Ok(())
}

/// Makes calls that may hang in another thread. `None`: they have not ended in time.
fn in_time<T: Send + 'static>(calls: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || sender.send(calls()));
    receiver.recv_timeout(ANSWER_TIMEOUT).ok()
}

/// The kernel accepts connections for a server that hangs, but only the server can close them.
///
/// A refusal proves nothing: the local configuration may have bound the server to another address.
fn is_hung(port: u16) -> bool {
    let visit = || {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let mut stream = TcpStream::connect_timeout(&address, ANSWER_TIMEOUT)?;
        stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
        stream.shutdown(Shutdown::Write)?;
        io::copy(&mut stream, &mut io::sink())
    };
    visit().is_err_and(|error| matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut))
}

/// The packages restart the unit after an update, but nothing does so for a server that was started by hand.
fn warning(server: &Server) -> Option<String> {
    let program = fs::read_link(format!("/proc/{}/exe", server.pid()?)).ok()?;
    let is_replaced = program.to_string_lossy().ends_with(" (deleted)");
    is_replaced
        .then(|| format!("{} was updated after its start; restart the server", server.software().program))
}
