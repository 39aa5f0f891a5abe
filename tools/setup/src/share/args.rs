//! The command line of `cairn share`.

use std::num::NonZeroU16;
use std::path::PathBuf;

use cairn_cli::connection::WithConnection;
use cairn_cli::exit::Usage;
use cairn_cli::paths::ClusterPath;
use clap::{Args, Subcommand};

use super::server::{Protocol, SYSTEM_DIR};
use super::table::{Access, Share, id_of};
use super::words::{Account, Name, Network, Subdir};

/// Environment variable with the default of `--dir`.
pub const DIR_VARIABLE: &str = "CAIRN_SHARE_DIR";

/// The subcommands of `cairn share`.
#[derive(Subcommand)]
pub enum Verb {
    /// Share a directory over NFS version 4, or change its clients
    Nfs(WithConnection<Nfs>),
    /// Share a directory over SMB, or change its users
    Smb(WithConnection<Smb>),
    /// List the shares of this machine
    Ls(Ls),
    /// End a share; its files stay
    Rm(Rm),
    /// Run the server of the shares in the foreground, as the systemd units do
    Serve(Serve),
    /// Hold the name of the NFS server; `cairn share serve` starts this
    #[command(hide = true)]
    Guard(Place),
}

/// Where the shares of this machine are recorded.
#[derive(Args)]
pub struct Place {
    /// Directory for the servers' files and mounts; with another one, systemd is not used
    #[arg(long, value_name = "DIR", env = DIR_VARIABLE, hide_env_values = true, default_value = SYSTEM_DIR)]
    pub(super) dir: PathBuf,
}

/// Arguments for both protocols.
#[derive(Args)]
pub struct Common {
    /// Directory of the cluster
    path: ClusterPath,
    /// Name of the share [default: that of the directory]
    #[arg(long)]
    name: Option<Name>,
    /// Let clients only read
    #[arg(long)]
    read_only: bool,
}

/// Arguments of `cairn share nfs`.
#[derive(Args)]
pub struct Nfs {
    #[command(flatten)]
    common: Common,
    /// Addresses and networks of the machines that may mount it; they are trusted to name their users
    #[arg(long, value_name = "NETWORK,...", value_delimiter = ',', required = true)]
    clients: Vec<Network>,
    /// Let the root of a client act as root, instead of as nobody
    #[arg(long)]
    no_root_squash: bool,
    /// Admit source ports above 1023, as behind NAT; any user of a client can then act as another
    #[arg(long)]
    insecure: bool,
    /// Take users' groups from this machine, since NFS carries only 16; users that it does not know are refused
    #[arg(long)]
    manage_gids: bool,
    /// Export id, which is part of each file handle [default: derived from the name]
    #[arg(long, value_name = "N")]
    pub(super) id: Option<NonZeroU16>,
    /// Name of this NFS server; to take over from another machine, give that one's [default: as before, or the host name]
    #[arg(long, value_name = "NAME")]
    pub(super) server: Option<Name>,
    #[command(flatten)]
    pub(super) place: Place,
}

/// Arguments of `cairn share smb`.
#[derive(Args)]
pub struct Smb {
    #[command(flatten)]
    common: Common,
    /// Users of this machine who may log in, and groups as @GROUP
    #[arg(long, value_name = "USER,...", value_delimiter = ',', required = true)]
    users: Vec<Account>,
    /// Addresses and networks from which they may [default: all]
    #[arg(long, value_name = "NETWORK,...", value_delimiter = ',')]
    clients: Vec<Network>,
    /// Tell names apart by case, which makes new files in large directories fast; some Windows programs then miss files
    #[arg(long)]
    case_sensitive: bool,
    #[command(flatten)]
    pub(super) place: Place,
}

/// Arguments of `cairn share ls`.
#[derive(Args)]
pub struct Ls {
    /// Print JSON
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten)]
    pub(super) place: Place,
}

/// Arguments of `cairn share rm`.
#[derive(Args)]
pub struct Rm {
    /// Protocol of the share
    pub(super) protocol: Protocol,
    /// Its name, as `cairn share ls` shows it
    #[arg(value_parser = name_of_share)]
    pub(super) name: Name,
    #[command(flatten)]
    pub(super) place: Place,
}

/// Arguments of `cairn share serve`.
#[derive(Args)]
pub struct Serve {
    /// Protocol to serve
    pub(super) protocol: Protocol,
    #[command(flatten)]
    pub(super) place: Place,
}

fn name_of_share(text: &str) -> Result<Name, String> {
    if text.contains('/') {
        return Err("that is a path; give the share's name, as `cairn share ls` shows it".into());
    }
    text.parse()
}

impl Common {
    fn share(&self, clients: &[Network], access: impl FnOnce(&Name) -> Access) -> Result<Share, Usage> {
        let refused = |cause: String| Usage(format!("cannot share {:?}: {cause}", self.path.as_os_str()));
        let text =
            self.path.as_os_str().to_str().ok_or_else(|| refused("it is not UTF-8; rename it".into()))?;
        let path: Subdir = text.parse().map_err(refused)?;
        let last = text.rsplit('/').next().unwrap_or_default();
        let name = match &self.name {
            Some(name) => name.clone(),
            None => last.parse::<Name>().map_err(|cause| refused(format!("{cause}; give --name")))?,
        };

        // The inode is looked up later.
        let clients = clients.to_vec();
        Ok(Share { access: access(&name), name, path, inode: 0, read_only: self.read_only, clients })
    }
}

impl Nfs {
    pub(super) fn share(&self) -> Result<Share, Usage> {
        self.common.share(&self.clients, |name| Access::Nfs {
            id: self.id.unwrap_or_else(|| id_of(name)),
            root_squash: !self.no_root_squash,
            privileged_port: !self.insecure,
            manage_gids: self.manage_gids,
        })
    }
}

impl Smb {
    pub(super) fn share(&self) -> Result<Share, Usage> {
        self.common.share(&self.clients, |_| Access::Smb {
            users: self.users.clone(),
            case_sensitive: self.case_sensitive,
        })
    }
}
