//! Where a machine's files go, and to whom they belong.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail};
use cairn_cli::config::{ConfigDirs, env_path};
use cairn_cli::exit::{Usage, io_text};
use cairn_host::disk;
use cairn_host::tls::files::NAMENODES;
use nix::unistd::{AccessFlags, Gid, Uid, User, eaccess, getegid, geteuid, setegid, seteuid};

use super::files::Existing;

/// The user that runs the roles of a package.
pub const ACCOUNT: &str = "cairn";
/// The configuration that the units read.
pub const SYSTEM_CONFIG: &str = "/etc/cairn/cairn.toml";
/// The directory of a package's certificates and namenode.
const SYSTEM_STATE: &str = "/var/lib/cairn";

/// The files of a machine.
#[derive(Debug)]
pub struct Places {
    /// The configuration file.
    pub config: PathBuf,
    /// The directory of certificates and of the namenode's state.
    pub state: PathBuf,
    /// The ids of [`ACCOUNT`], if root sets the machine up for it; otherwise all belongs to this process's user.
    pub account: Option<(Uid, Gid)>,
}

impl Places {
    /// Returns the places that are given, else the system's if this user may write there, else the user's own.
    pub fn find(config: Option<PathBuf>, state: Option<PathBuf>) -> Result<Places> {
        let (home, is_root) = (ConfigDirs::from_environment(), geteuid().is_root());
        let below = |home: Option<PathBuf>, tail: &str| {
            let missing = || Usage("HOME is not set; give --config and --dir".into());
            home.map(|home| home.join(tail)).ok_or_else(missing)
        };
        let state = match state {
            Some(state) => absolute(&state)?,
            None if is_root || check_writable(Path::new(SYSTEM_STATE)).is_ok() => SYSTEM_STATE.into(),
            None => absolute(&below(home.data_home, "cairn/machine")?)?,
        };
        let system = Path::new(SYSTEM_CONFIG);
        let is_system = || {
            let is_in_use = || !matches!(Existing::read(system), Ok(None));
            is_root || state == Path::new(SYSTEM_STATE) && (check_replaceable(system).is_ok() || is_in_use())
        };
        let config = match config.or_else(|| env_path("CAIRN_CONFIG")) {
            Some(config) => config,
            None if is_system() => system.into(),
            None => below(home.config_home, "cairn/cairn.toml")?,
        };
        Ok(Places { config: absolute(&config)?, state, account: account_for_root()? })
    }

    /// Returns the directory of the authority that `cairn init` makes.
    pub fn authority(&self) -> PathBuf {
        self.state.join("authority")
    }

    /// Returns the directory of the namenode.
    pub fn namenode(&self) -> PathBuf {
        self.state.join("namenode")
    }

    /// Returns the directory of the nodes' certificate.
    pub fn node(&self) -> PathBuf {
        self.state.join("node")
    }

    /// Returns the directory of the certificate for commands and mounts.
    pub fn user(&self) -> PathBuf {
        self.state.join("user")
    }

    /// Records the namenodes beside the certificates, where they count in addition to those of the configuration.
    pub fn record_namenodes(&self, namenodes: &[String]) -> Result<()> {
        let _owner = self.act_as_owner()?;
        let mut dirs = [self.node(), self.user()].into_iter().filter(|dir| dir.exists());
        dirs.try_for_each(|dir| replace(&dir.join(NAMENODES), &(namenodes.join("\n") + "\n")))
    }

    /// Keeps other commands from changing the machine for as long as the result is held.
    pub fn lock(&self) -> Result<File> {
        let lock =
            File::open(&self.state).with_context(|| format!("cannot open {}", self.state.display()))?;
        lock.try_lock()
            .map_err(|_| anyhow!("another command is setting this machine up; wait for its end"))?;
        Ok(lock)
    }

    /// Has root act as the account for a while. Files then have their owner from the start, also if the command is
    /// interrupted, and a symbolic link in the account's directories leads to no file of root.
    pub fn act_as_owner(&self) -> Result<Option<Acting>> {
        self.account.map(Acting::begin).transpose()
    }

    /// Checks that the roles can use `dir`, after [`Places::hand_over`] if it `is_new`: missing or empty.
    pub fn check_usable(&self, dir: &Path, is_new: bool) -> Result<()> {
        if dir.exists() && !dir.is_dir() {
            bail!("it is not a directory");
        }
        check_writable(dir)?;
        let _owner = self.act_as_owner()?;
        if !is_new {
            return check_writable(dir)
                .context("the roles cannot write there; give it to them with `chown -R`");
        }
        let above = nearest_existing(dir.parent().unwrap_or(dir));
        eaccess(above, AccessFlags::X_OK).map_err(|errno| {
            anyhow!("the roles cannot enter {}: {}", above.display(), io_text(&errno.into()))
        })
    }

    /// Makes a new directory, if it is missing, and gives it to the user of the roles alone.
    pub fn hand_over(&self, dir: &Path) -> Result<()> {
        let give = || {
            disk::create_dirs(&*disk::real(), dir)?;
            let opened = File::open(dir)?;
            if let Some((uid, gid)) = self.account {
                std::os::unix::fs::fchown(&opened, Some(uid.as_raw()), Some(gid.as_raw()))?;
            }
            if geteuid().is_root() || opened.metadata()?.uid() == geteuid().as_raw() {
                opened.set_permissions(Permissions::from_mode(0o750))?;
            }
            opened.sync_all()
        };
        give().with_context(|| format!("cannot prepare {}", dir.display()))
    }
}

/// Returns the ids of [`ACCOUNT`], if it exists and this process is root's.
fn account_for_root() -> Result<Option<(Uid, Gid)>> {
    if !geteuid().is_root() {
        return Ok(None);
    }
    let user = User::from_name(ACCOUNT).context("looking up the user cairn")?;
    Ok(user.map(|user| (user.uid, user.gid)))
}

/// Has root act as [`ACCOUNT`] for a while, if `config` is the one with which the units run the roles as that user.
pub fn act_as_roles(config: Option<&Path>) -> Result<Option<Acting>> {
    if config != Some(Path::new(SYSTEM_CONFIG)) {
        return Ok(None);
    }
    account_for_root()?.map(Acting::begin).transpose()
}

/// Restores these effective ids when it is dropped.
pub struct Acting(Uid, Gid);

impl Acting {
    fn begin((uid, gid): (Uid, Gid)) -> Result<Acting> {
        let acting = Acting(geteuid(), getegid());
        setegid(gid).and_then(|()| seteuid(uid)).context("cannot act as the user cairn")?;
        Ok(acting)
    }
}

impl Drop for Acting {
    fn drop(&mut self) {
        // After a failure, the next step that needs root fails and says so.
        let _ = seteuid(self.0).and_then(|()| setegid(self.1));
    }
}

/// Returns a path in the form that the configuration and the units get.
pub fn absolute(path: &Path) -> Result<PathBuf> {
    if path.to_str().is_none_or(|text| text.is_empty() || text.contains(char::is_control)) {
        bail!(Usage(format!(
            "{path:?} is empty, is not UTF-8, or has control characters; choose another path"
        )));
    }
    let whole = std::path::absolute(path).context("cannot find the current directory")?;
    let has_dots = whole.components().any(|part| part == std::path::Component::ParentDir);
    Ok(if has_dots { real(&whole) } else { whole.components().collect() })
}

/// Returns `path` if it exists, else the nearest path above it that does.
pub fn nearest_existing(path: &Path) -> &Path {
    path.ancestors().find(|above| above.exists()).unwrap_or(path)
}

/// Returns a path without symbolic links, as far as it exists.
pub fn real(path: &Path) -> PathBuf {
    let existing = nearest_existing(path);
    let rest = path.strip_prefix(existing).unwrap_or(path);
    fs::canonicalize(existing).map_or_else(|_| path.into(), |real| real.join(rest).components().collect())
}

/// Checks that this process may write in `dir`, or make it.
fn check_writable(dir: &Path) -> Result<()> {
    let existing = nearest_existing(dir);
    if !existing.is_dir() {
        bail!("{} is not a directory", existing.display());
    }
    eaccess(existing, AccessFlags::W_OK | AccessFlags::X_OK)
        .map_err(|errno| anyhow!("cannot write in {}: {}", existing.display(), io_text(&errno.into())))
}

/// Checks that [`replace`] may write `file`.
pub fn check_replaceable(file: &Path) -> Result<()> {
    check_writable(real(file).parent().unwrap_or(file))
}

/// Writes a file atomically and durably, with the directories above it.
pub fn replace(file: &Path, text: &str) -> Result<()> {
    let (disk, path) = (disk::real(), real(file));
    disk::create_dirs(&*disk, path.parent().unwrap_or(&path))
        .and_then(|()| disk::replace(&*disk, &path, text.as_bytes()))
        .with_context(|| format!("cannot write {}", file.display()))
}
