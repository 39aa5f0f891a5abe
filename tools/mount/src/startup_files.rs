//! The files that a mount's process needs before it serves: program, libraries, configuration, certificate and log.
//!
//! A successor starts while no process answers for its mount, so any access to that mount would block forever. The
//! directory in which the first process was started may be gone by then.

use std::env;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Component, Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use anyhow::{Result, bail};
use cairn_cli::addresses::tls_dir;
use cairn_cli::config::{ConfigDirs, File, env_path};
use cairn_cli::connection::Connection;
use cairn_host::mountinfo::mounts;
use cairn_host::tls::files::{CA, CERTIFICATE, KEY, NAMENODES, REVOKED};

use super::options::OtherOptions;

/// Environment variable with [`START_DIRECTORY`].
const START_VARIABLE: &str = "CAIRN_MOUNT_START_DIRECTORY";
/// Environment variables with paths that a starting process looks at, and the characters between two paths (ld.so(8)).
const SEARCHED: [(&str, &[u8]); 7] = [
    ("LD_LIBRARY_PATH", b":;"),
    ("LD_PRELOAD", b": "),
    ("LD_AUDIT", b":"),
    ("HOME", b""),
    ("XDG_CONFIG_HOME", b""),
    ("XDG_DATA_HOME", b""),
    ("XDG_STATE_HOME", b""),
];
/// Maximum number of symbolic links that Linux follows in one path.
const MAX_LINKS: usize = 40;

/// The working directory of the mount's first process, to which relative paths refer.
static START_DIRECTORY: LazyLock<Option<PathBuf>> =
    LazyLock::new(|| env_path(START_VARIABLE).or_else(|| env::current_dir().ok()));

/// To be called before the working directory changes.
pub fn note_start_directory() {
    LazyLock::force(&START_DIRECTORY);
}

/// All places of the mount that a process is to take over, with bind mounts. There are none before it is mounted.
#[derive(Default)]
pub struct OwnMount(Vec<PathBuf>);

impl OwnMount {
    /// Finds the mount at this real path.
    pub fn at(mount_point: &Path) -> OwnMount {
        let all = mounts();
        let own = all.iter().rfind(|mount| mount.mount_point == mount_point && mount.is_ours());
        let places = all.iter().filter(|mount| own.is_some_and(|own| own.device == mount.device));
        OwnMount(places.map(|mount| mount.mount_point.clone()).collect())
    }

    /// Whether the lookup of an absolute path enters the mount. This does not access the mount.
    pub fn is_entered_by(&self, path: &Path) -> bool {
        let (mut reached, mut rest, mut links) = (PathBuf::new(), path.to_owned(), 0);
        loop {
            let mut parts = rest.components();
            match parts.next().filter(|_| links <= MAX_LINKS) {
                None => return false,
                Some(Component::ParentDir) => _ = reached.pop(),
                Some(part) => reached.push(part),
            }
            if self.0.contains(&reached) {
                return true;
            }
            rest = parts.as_path().to_owned();
            if let Ok(target) = reached.read_link() {
                reached.pop();
                (rest, links) = (target.join(rest), links + 1);
            }
        }
    }

    /// Returns the absolute path of a file that the process needs; rejects one in the mount.
    pub fn locate(&self, path: &Path) -> Result<PathBuf> {
        let path = START_DIRECTORY.as_deref().map_or_else(|| path.to_owned(), |start| joined(start, path));
        if self.is_entered_by(&path) {
            bail!(
                "{} is in the mount itself, which cannot be read between two of its processes; use a copy on another file system",
                path.display()
            );
        }
        Ok(path)
    }

    /// Reads the configuration file, and makes its path absolute.
    pub fn read_config(&self, connection: &mut Connection) -> Result<File> {
        match File::named_path(connection) {
            Some(path) => connection.config = Some(self.locate(&path)?),
            None => {
                ConfigDirs::from_environment().files().try_for_each(|path| self.locate(&path).map(drop))?
            }
        }
        File::of(connection)
    }

    /// As [`OwnMount::read_config`], also for the certificate and the log. The system log replaces a log in the mount.
    pub fn locate_all(&self, connection: &mut Connection, options: &mut OtherOptions) -> Result<File> {
        let file = self.read_config(connection)?;
        if let Some(dir) = tls_dir(connection, file.client.tls.clone()) {
            connection.tls = Some(self.locate(&dir)?);
            for name in [CA, CERTIFICATE, KEY, REVOKED, NAMENODES] {
                self.locate(&dir.join(name))?;
            }
        }
        options.log_file = options.log_file.take().and_then(|path| self.locate(&path).ok());
        Ok(file)
    }

    /// Gives the command of a successor a working directory and an environment that do not lead into the mount.
    pub fn keep_outside(&self, command: &mut Command) {
        let start = START_DIRECTORY.as_deref();
        // For relative paths in the environment.
        let directory =
            start.filter(|start| !self.is_entered_by(start) && start.is_dir()).unwrap_or(Path::new("/"));
        command.current_dir(directory).envs(start.map(|start| (START_VARIABLE, start)));
        for (name, separators) in SEARCHED {
            let Some(list) = env::var_os(name) else { continue };
            let paths = list.as_bytes().split(|byte| separators.contains(byte));
            let outside = paths.filter(|path| !self.is_entered_by(&directory.join(OsStr::from_bytes(path))));
            // An empty value counts as none for each of them.
            command.env(name, OsString::from_vec(Vec::from_iter(outside).join(&b':')));
        }
    }
}

/// Appends `path` to a real path, so that a leading `..` does not need that directory to exist.
fn joined(directory: &Path, path: &Path) -> PathBuf {
    let mut joined = directory.to_owned();
    let mut parts = path.components().filter(|part| *part != Component::CurDir).peekable();
    while parts.next_if_eq(&Component::ParentDir).is_some() {
        joined.pop();
    }
    joined.extend(parts);
    joined
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn only_leading_parents_are_resolved_by_name() {
        for (path, wanted) in
            [("./../c", "/a/c"), ("../../../c", "/c"), ("link/../c", "/a/b/link/../c"), ("/c", "/c")]
        {
            assert_eq!(joined(Path::new("/a/b"), Path::new(path)), Path::new(wanted));
        }
    }

    #[test]
    fn a_path_enters_the_mount_also_through_links() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name| dir.path().canonicalize().unwrap().join(name);
        symlink("./mnt/lib", at("relative")).unwrap();
        symlink(at("relative"), at("absolute")).unwrap();
        symlink("loop", at("loop")).unwrap();
        let mount = OwnMount(vec![at("mnt")]);
        for name in ["mnt", "mnt/a", "mnt/../a", "a/../mnt", "relative/a", "absolute"] {
            assert!(mount.is_entered_by(&at(name)), "{name}");
        }
        for name in ["", "mnt2", "a/mnt", "loop/a"] {
            assert!(!mount.is_entered_by(&at(name)), "{name}");
        }
    }
}
