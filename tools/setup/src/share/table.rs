//! The shares of one server, as `shares.toml` records them. The server's configuration follows from this table alone.

use std::num::NonZeroU16;
use std::ops::Not;

use anyhow::{Result, bail};
use cairn_cli::exit::Usage;
use cairn_proto::sort::SharedSort;
use serde::{Deserialize, Serialize};

use super::words::{Account, Name, Network, Subdir, joined};

/// First line of each file that is written for shares.
pub const HEADER: &str = "# Do not edit: `cairn share` replaces this file.\n";

/// A shared directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
// An unknown key may be a later release's restriction.
#[serde(deny_unknown_fields)]
pub struct Share {
    /// Its name for clients.
    pub name: Name,
    /// The directory.
    pub path: Subdir,
    /// Its inode when it was shared, which a server holds on to. Signed, as TOML's integers are.
    pub inode: i64,
    /// Whether clients can only read.
    pub read_only: bool,
    /// The machines that may connect. Empty only for SMB, where it means all.
    pub clients: Vec<Network>,
    /// What depends on the protocol.
    pub access: Access,
}

/// The settings of a share that only one protocol has. Later options are written only if set, so that a downgrade can read the others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", deny_unknown_fields)]
pub enum Access {
    /// An export.
    Nfs {
        /// Part of each file handle.
        id: NonZeroU16,
        /// Whether a client's root acts as nobody.
        root_squash: bool,
        /// Whether clients must use a source port that only their root can have.
        privileged_port: bool,
        /// Whether a user's groups come from this machine, instead of from the client.
        #[serde(default, skip_serializing_if = "Not::not")]
        manage_gids: bool,
    },
    /// A share of Samba.
    Smb {
        /// Who may log in.
        users: Vec<Account>,
        /// Whether names that differ in case are different names.
        #[serde(default, skip_serializing_if = "Not::not")]
        case_sensitive: bool,
    },
}

impl Share {
    /// Returns the id of an export.
    pub fn id(&self) -> Option<NonZeroU16> {
        match &self.access {
            Access::Nfs { id, .. } => Some(*id),
            Access::Smb { .. } => None,
        }
    }

    /// Sets the id of an export. An SMB share has none.
    pub fn set_id(&mut self, new: NonZeroU16) {
        if let Access::Nfs { id, .. } = &mut self.access {
            *id = new;
        }
    }

    fn export(&self) -> Option<Export> {
        self.id().map(|id| Export { id, inode: self.inode })
    }

    /// Returns who may log in over SMB.
    pub fn users(&self) -> &[Account] {
        match &self.access {
            Access::Nfs { .. } => &[],
            Access::Smb { users, .. } => users.as_slice(),
        }
    }

    /// Whether `other` is the same SMB share, apart from who may log in.
    pub fn differs_only_in_users(&self, other: &Share) -> bool {
        let mut same = self.clone();
        let Access::Smb { users, .. } = &mut same.access else { return false };
        *users = other.users().to_vec();
        same == *other
    }

    /// Returns an option of this share that `new` omits. Whoever adds a user may not know the other options.
    fn option_omitted_by(&self, new: &Share) -> Option<String> {
        if self.read_only && !new.read_only {
            return Some("--read-only".into());
        }
        if !self.clients.is_empty() && new.clients.is_empty() {
            return Some(format!("--clients {}", joined(&self.clients, ",")));
        }

        match (&self.access, &new.access) {
            (Access::Nfs { manage_gids: true, .. }, Access::Nfs { manage_gids: false, .. }) => {
                Some("--manage-gids".into())
            }
            // Of two names that differ only in case, one would be out of reach.
            (Access::Smb { case_sensitive: true, .. }, Access::Smb { case_sensitive: false, .. }) => {
                Some("--case-sensitive".into())
            }
            _ => None,
        }
    }
}

/// Returns the default id of an export. It is the same on all machines, and must stay so in all releases.
pub fn id_of(name: &Name) -> NonZeroU16 {
    let hash = blake3::hash(name.as_str().as_bytes());
    let number = u16::from_le_bytes([hash.as_bytes()[0], hash.as_bytes()[1]]);
    NonZeroU16::MIN.saturating_add(number >> 1)
}

/// All shares of a server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareTable {
    /// The cluster that has their directories.
    pub cluster_id: String,
    /// The name by which NFS clients recognize the server after a restart or a takeover.
    pub server: Name,
    /// Whether Samba stores streams, and characters such as `:` as they are. A server that 0.4.0 has set up does neither: macOS
    /// would ignore the metadata in its `._` files, and Samba would hide the files that have private characters.
    #[serde(default)]
    pub native_storage: bool,
    /// Ordered by name.
    #[serde(default)]
    pub shares: Vec<Share>,
    /// A client that has stayed mounted still has their file handles, which any export with the same id would accept.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_exports: Vec<Export>,
}

/// An export id, and the directory that has had it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Export {
    id: NonZeroU16,
    inode: i64,
}

impl ShareTable {
    /// Returns the table of a new server.
    pub fn new(cluster_id: String, server: Name) -> ShareTable {
        ShareTable {
            cluster_id,
            server,
            native_storage: true,
            shares: Vec::new(),
            former_exports: Vec::new(),
        }
    }

    /// Parses the file, with the checks of [`ShareTable::insert`].
    pub fn parse(text: &str) -> Result<ShareTable> {
        let mut table: ShareTable = toml::from_str(text)?;
        for share in std::mem::take(&mut table.shares) {
            table.insert(share)?;
        }
        Ok(table)
    }

    /// Returns the text of the file.
    pub fn text(&self) -> Result<String> {
        Ok(format!("{HEADER}{}", toml::to_string(self)?))
    }

    /// Returns the share with this name.
    pub fn get(&self, name: &Name) -> Option<&Share> {
        self.shares.iter().find(|share| share.name == *name)
    }

    /// Returns the id of an export without `--id`: that of its name, or else the next that no other directory has had.
    pub fn default_id(&self, share: &Share) -> NonZeroU16 {
        let replaced = self.get(&share.name).and_then(Share::export);
        let is_spent =
            |id| self.former_exports.iter().chain(&replaced).any(|it| it.id == id && it.inode != share.inode);
        let mut id = id_of(&share.name);
        while is_spent(id) && id < NonZeroU16::MAX {
            id = id.saturating_add(1);
        }
        id
    }

    /// Returns the other shares of a share's directory.
    pub fn aliases<'a>(&'a self, share: &'a Share) -> impl Iterator<Item = &'a Share> {
        self.shares.iter().filter(|other| other.path == share.path && other.name != share.name)
    }

    /// Adds a share, or changes who may use it.
    pub fn insert(&mut self, share: Share) -> Result<()> {
        // Samba takes an empty list for everybody.
        match &share.access {
            Access::Nfs { .. } if share.clients.is_empty() => {
                bail!(Usage("an NFS share needs its clients; give --clients, such as 10.0.0.0/24".into()))
            }
            Access::Smb { users, .. } if users.is_empty() => {
                bail!(Usage("an SMB share needs its users; give --users, such as anna,@staff".into()))
            }
            _ => {}
        }

        for other in &self.shares {
            let Share { name, path, .. } = other;
            if *name == share.name && *path == share.path {
                if let Some(id) =
                    other.id().filter(|id| Some(*id) != share.id() && other.inode == share.inode)
                {
                    bail!("another id would make the file handles of {name} stale; give --id {id}");
                }

                if let Some(option) = other.option_omitted_by(&share) {
                    bail!(
                        "the share {name} has the option {option}; repeat it, or run `cairn share rm` first to drop it"
                    );
                }
            } else if name.as_str().eq_ignore_ascii_case(share.name.as_str()) {
                bail!(
                    "{path} is already shared as {name}; give another --name, or run `cairn share rm` first"
                );
            } else if share.id().is_some() && share.id() == other.id() {
                bail!("the share {name} has the same export id; give another one with --id");
            }
        }

        self.remove(&share.name);
        self.former_exports.retain(|former| Some(former.id) != share.id());
        self.shares.push(share);
        self.shares.shared_sort_by(|a, b| a.name.as_str().cmp(b.name.as_str()));
        Ok(())
    }

    /// Removes the share with this name, if there is one.
    pub fn remove(&mut self, name: &Name) {
        for share in self.shares.extract_if(.., |share| share.name == *name) {
            self.former_exports.extend(share.export());
        }
    }
}
