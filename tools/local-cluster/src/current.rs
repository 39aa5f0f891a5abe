//! Writes the files of the user's state that name local clusters, so that commands find them without a
//! configuration ([`cairn_cli::selection`] reads them).

use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use cairn_cli::config::ConfigDirs;
use cairn_cli::connection::Connection;
use cairn_cli::exit;
use cairn_cli::local_file::write_whole;
use cairn_cli::quoting::shell_word;
use cairn_cli::selection::{has_cluster, named_in, selected};

use super::note;
use super::spec::CLIENT_CONFIG;

/// Makes the cluster in `dir` the one that commands without a configuration use.
pub fn set(dir: &Path, namenodes: &[String], tls: Option<&Path>) -> Result<()> {
    let tls = tls.map(|tls| format!("{}\n", tls.display())).unwrap_or_default();
    let text = format!("{}\n{}\n{tls}", dir.display(), namenodes.join(","));
    write_state(ConfigDirs::from_environment().current(), &text)
}

/// Warns if a configuration takes precedence over the selected cluster in `dir`, as on a machine of a production cluster.
pub fn warn_if_overridden(dir: &Path, namenodes: &[String]) {
    let Ok(used) = Connection::default().section().map(|section| section.namenodes) else { return };
    if !used.iter().any(|address| namenodes.contains(address)) {
        note(format_args!(
            "WARNING: commands still use the configured cluster at {}; for this one, run `unset CAIRN_NAMENODES; export CAIRN_CONFIG={}`",
            used.join(","),
            shell_word(&dir.join(CLIENT_CONFIG).to_string_lossy())
        ));
    }
}

/// Selects the cluster in `dir`, running or not. Commands without a configuration stop using another one:
/// `cairn ls` and `cairn cluster` always mean the same cluster.
pub fn select(dir: &Path) -> Result<()> {
    let dirs = ConfigDirs::from_environment();
    if let Some(other) = dirs.current().filter(|file| named_in(file).is_some_and(|named| named != dir)) {
        let _ = fs::remove_file(other);
    }
    register(dir, &dirs)?;
    write_state(dirs.last(), &format!("{}\n", dir.display()))
}

/// Selects the cluster in `dir`, and says how to return to the one that was selected before.
pub fn select_instead(dir: &Path) -> Result<()> {
    let before = selected(&ConfigDirs::from_environment());
    select(dir)?;
    if let Some(other) = before.filter(|other| other != dir && has_cluster(other)) {
        note(format_args!(
            "commands now use the cluster in {}; `cairn cluster use {}` returns to the other one",
            exit::name(dir),
            exit::name(other)
        ));
    }
    Ok(())
}

/// Adds the cluster in `dir` to those that `cairn cluster ls` lists, and drops those that no longer exist.
pub fn register(dir: &Path, dirs: &ConfigDirs) -> Result<()> {
    let Some(clusters) = dirs.clusters() else { return Ok(()) };
    for entry in fs::read_dir(&clusters).into_iter().flatten().flatten() {
        if named_in(&entry.path()).is_some_and(|named| !has_cluster(&named)) {
            let _ = fs::remove_file(entry.path());
        }
    }
    // One file for each cluster: commands that run at the same time do not overwrite each other's entry.
    let name = blake3::hash(dir.as_os_str().as_bytes()).to_hex();
    write_state(Some(clusters.join(&name[..16])), &format!("{}\n", dir.display()))
}

/// Keeps commands without a configuration from using the cluster in `dir`.
pub fn unset(dir: &Path) {
    if let Some(path) = ConfigDirs::from_environment().current()
        && named_in(&path).as_deref() == Some(dir)
    {
        let _ = fs::remove_file(path);
    }
}

/// Returns the configuration file for clients of the cluster that commands without a configuration use.
pub fn local_config() -> Option<PathBuf> {
    let dir = named_in(&ConfigDirs::from_environment().current()?)?;
    Some(dir.join(CLIENT_CONFIG)).filter(|path| path.is_file())
}

/// Writes a file of the user's state, if it has a path.
fn write_state(path: Option<PathBuf>, text: &str) -> Result<()> {
    let Some(path) = path else { return Ok(()) };
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent).with_context(|| format!("cannot make {}", parent.display()))?;
    }
    write_whole(&path, 0o666, text)
}
