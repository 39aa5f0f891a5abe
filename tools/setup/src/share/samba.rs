//! The configuration of Samba.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};

use super::programs;
use super::server::{LOCAL_CONFIG, Software};
use super::table::{Access, HEADER, Share, ShareTable};
use super::words::{Account, Name, joined};

/// Samba, as distributions package it.
pub const SOFTWARE: Software = Software {
    protocol: "smb",
    port: 445,
    program: "smbd",
    module: "samba/vfs/shadow_copy2.so",
    packages: "samba (on Debian and Ubuntu, also samba-vfs-modules)",
    other_units: &["smbd.service", "smb.service"],
    config: "smb.conf",
    // A client outlives this machine, and takes a closed file as stored.
    mount_options: "nodelegate,snapshot_times",
};

/// The keys for the directories with Samba's passwords and databases.
const STATE_KEYS: [&str; 5] =
    ["private dir", "binddns dir", "state directory", "cache directory", "lock directory"];

/// The settings from [`super::domain`]. Samba ignores the file's absence.
pub const DOMAIN_CONFIG: &str = "domain.conf";

/// What all shares inherit, unless the local configuration overrides it.
///
/// - Clients get no oplocks and no leases: Samba could not break them when another machine opens the file.
/// - The mappings are those by which macOS and Linux send the characters that SMB reserves.
const SHARE_DEFAULTS: &str = "\
invalid users = root
create mask = 0764
directory mask = 0775
strict sync = yes
oplocks = no
level2 oplocks = no
kernel oplocks = no
durable handles = no
posix locking = yes
strict locking = yes
catia:mappings = 0x22:0xf020,0x2a:0xf021,0x3a:0xf022,0x3c:0xf023,0x3e:0xf024,0x3f:0xf025,0x5c:0xf026,0x7c:0xf027
shadow:snapdir = .snapshot
shadow:snapprefix = .*
shadow:delimiter = _UTC-
shadow:format = _UTC-%Y%m%d-%H%M%S
shadow:sort = desc
";

/// The modules for [`ShareTable::native_storage`].
///
/// `shadow_copy2` is first, because it builds whole paths from the client's names, which `catia` has yet to translate.
///
/// `fruit` is absent, because it has no safe place for resource forks. A `._` file has other permissions than its file, is a
/// separate item in the trash, and has no room in the longest names. With `fruit:resource = stream`, Samba 4.17 answers the
/// removal of `dir/NAME` by removing the fork of `NAME` at the top of the share.
const NATIVE_MODULES: &str = "shadow_copy2 catia streams_xattr";

/// The modules that distributions link into `smbd`.
const BUILT_IN_MODULES: [&str; 2] = ["posixacl", "dfs_samba4"];

/// Returns the mount point of a share of the server in `dir`.
///
/// Each share has a mount of just its directory. Samba resolves a share's path at each login, and would follow a symbolic link
/// that a user has put there.
pub fn mount_point(dir: &Path, name: &Name) -> PathBuf {
    dir.join("mounts").join(name.as_str())
}

/// Returns the directory in which the server in `dir` has its sockets and process IDs.
pub fn state_dir(dir: &Path) -> PathBuf {
    dir.join("state")
}

/// Returns the configuration of the server in `dir`. Without `state`, it uses the machine's passwords and domain membership.
///
/// It never uses the machine's `samba-dcerpcd`, which winbind starts, and which lists the shares of the machine's `smb.conf`.
/// To get one of its own, it needs both another `pid directory` and another `ncalrpc dir`.
pub fn config(dir: &Path, state: Option<&Path>, table: &ShareTable) -> String {
    let state = state.map(Path::display).map(|state| {
        let keys = STATE_KEYS.map(|key| format!("{key} = {state}\n")).concat();
        format!("{keys}log file = {state}/log\n")
    });
    let sections = String::from_iter(table.shares.iter().filter_map(|share| section(dir, share)));
    format!(
        "{HEADER}
[global]
server role = standalone server
map to guest = never
smb ports = 445
disable netbios = yes
load printers = no
disable spoolss = yes
usershare max shares = 0
{SHARE_DEFAULTS}vfs objects = {modules}
pid directory = {runtime}
ncalrpc dir = {runtime}/ncalrpc
{state}include = {domain}
include = {local}
{sections}",
        runtime = state_dir(dir).display(),
        state = state.unwrap_or_default(),
        modules = if table.native_storage { NATIVE_MODULES } else { "shadow_copy2" },
        domain = dir.join(DOMAIN_CONFIG).display(),
        local = dir.join(LOCAL_CONFIG).display(),
    )
}

/// Fails if Samba cannot load the local configuration in `dir`. A running server would keep its previous users, and refuse new
/// connections.
pub fn check_local(dir: &Path) -> Result<()> {
    let path = dir.join(LOCAL_CONFIG);
    ensure!(
        !fs::read(&path).is_ok_and(|text| text.starts_with("\u{feff}".as_bytes())),
        "cannot use {}: Samba ignores a line with a byte order mark; save the file without one",
        path.display()
    );

    // Without Samba's tools, no server runs either.
    if path.exists() && programs::find("testparm").is_some() {
        let global = global_section(&path)?;
        if let Some(module) = programs::find(SOFTWARE.program).and_then(|smbd| missing_module(&smbd, &global))
        {
            bail!("cannot use {}: Samba has no module {module}; correct `vfs objects`", path.display());
        }
    }
    Ok(())
}

/// Returns a module that the global parameters name, and that is not installed. Samba would refuse every connection.
fn missing_module<'a>(smbd: &Path, global: &'a str) -> Option<&'a str> {
    let listed = global.lines().find_map(|line| line.trim().strip_prefix("vfs objects ="))?;
    // A module may have a suffix after a colon, or be given by its path.
    let names = listed.split([' ', ',']).filter_map(|module| module.split(':').next());
    let is_installed = |name: &str| programs::has_module(smbd, &format!("samba/vfs/{name}.so"));
    names
        .filter(|name| !name.is_empty() && !name.contains('/') && !BUILT_IN_MODULES.contains(name))
        .find(|name| !is_installed(name))
}

/// Returns the global parameters of a configuration as Samba reads them, with includes, synonyms and spellings resolved.
pub fn global_section(path: &Path) -> Result<String> {
    let mut command = Command::new("testparm");
    command.args(["--suppress-prompt", "--section-name=global"]).arg(path).stdin(Stdio::null());
    let output = command.output().context("cannot run testparm; install Samba's tools")?;

    // Its exit code also depends on the machine's own directories.
    let global = String::from_utf8_lossy(&output.stdout);
    let said = String::from_utf8_lossy(&output.stderr);
    let mut complaints = said.lines().rev().filter(|line| !line.is_empty() && !line.starts_with("Load smb"));
    let cause = complaints.nth(1).unwrap_or("Samba cannot parse it");
    ensure!(
        !global.trim().is_empty(),
        "cannot use {}: {cause}; correct it, and check it with `testparm`",
        path.display()
    );
    Ok(global.into_owned())
}

/// Has only what the command decides, since a parameter here beats the local configuration.
///
/// Samba has made the share unavailable if the local configuration has a section for it, which lacks the path.
fn section(dir: &Path, share: &Share) -> Option<String> {
    let Access::Smb { users, case_sensitive } = &share.access else { return None };
    let case = if *case_sensitive { "case sensitive = yes\n" } else { "" };
    // The users in this list could write despite `read only`.
    let writers = if share.read_only { "write list =\n" } else { "" };
    let hosts = match share.clients.as_slice() {
        [] => String::new(),
        clients => format!("hosts allow = {}\nhosts deny = ALL\n", joined(clients, " ")),
    };
    Some(format!(
        "
[{name}]
path = {point}
available = yes
root preexec = mountpoint -q {point}
root preexec close = yes
read only = {read_only}
guest ok = no
valid users = {users}
{writers}{hosts}{case}",
        name = share.name,
        point = mount_point(dir, &share.name).display(),
        read_only = if share.read_only { "yes" } else { "no" },
        users = Vec::from_iter(users.iter().map(list_entry)).join(" "),
    ))
}

/// With `@`, Samba would prefer a netgroup of the same name.
fn list_entry(account: &Account) -> String {
    match account.as_str().strip_prefix('@') {
        Some(group) => format!("\"+{group}\""),
        None => format!("\"{account}\""),
    }
}
