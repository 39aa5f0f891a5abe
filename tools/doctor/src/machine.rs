//! Checks the machine's limits on open files, FUSE, and its mounts.

use std::env::split_paths;
use std::fs;
use std::io;
use std::time::{Duration, Instant};

use cairn_cli::exit::{self, io_text};
use cairn_cli::systemd::{self, systemctl};
use cairn_fuse::MountFault;
use cairn_host::mountinfo::{self, MountRecord};
use cairn_mount::MountProcess;
use cairn_ops::health_code::HealthCode;
use futures::future::join_all;
use nix::sys::resource::{Resource, getrlimit};

use super::finding::{Findings, Level};

const DEVICE: &str = "/dev/fuse";
const HELPER: &str = "fusermount3";
const HELPER_SETTINGS: &str = "/etc/fuse.conf";
/// Time for the process of a mount to answer on its control socket.
const PROCESS_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the number of files that the running process `pid` may open, else one started by this user. A role
/// raises its own limit as far as it may.
pub fn open_files(pid: Option<u32>) -> Option<u64> {
    let running = pid.and_then(|pid| fs::read_to_string(format!("/proc/{pid}/limits")).ok());
    match running {
        Some(limits) => hard_limit(&limits),
        None => getrlimit(Resource::RLIMIT_NOFILE).ok().map(|(_, hard)| hard),
    }
}

/// Parses the hard limit from the kernel's table: `Max open files  SOFT  HARD  files`.
fn hard_limit(limits: &str) -> Option<u64> {
    let line = limits.lines().find_map(|line| line.strip_prefix("Max open files"))?;
    match line.split_whitespace().nth(1)? {
        "unlimited" => Some(u64::MAX),
        number => number.parse().ok(),
    }
}

/// Judges the limit of a role that may need `wanted` open files.
pub fn check_open_files(role: &'static str, limit: Option<u64>, wanted: u64, findings: &mut Findings) {
    match limit {
        Some(limit) if limit < wanted => {
            let text = format!("{limit} open files and connections allowed; it may want {wanted}");
            findings.warn(role, HealthCode::OpenFilesLow, text);
        }
        Some(limit) => findings.fine(role, format!("{limit} open files and connections allowed")),
        None => {}
    }
}

/// Requirements of a mount by this user.
#[derive(Debug, Clone)]
pub struct Fuse {
    /// Whether the user is root.
    pub root: bool,
    /// Whether the device can be opened, or the reason why not.
    pub device: Result<(), (HealthCode, String)>,
    /// Whether the helper program is installed.
    pub helper: bool,
    /// Whether mounts of users may be accessible to other users.
    pub allow_other: bool,
    /// Longest time that a request of a mount may take, because of the kernel's settings.
    pub max_request_duration: Option<Duration>,
}

/// Examines FUSE on this machine.
pub fn examine_fuse() -> Fuse {
    let device = match fs::File::options().read(true).write(true).open(DEVICE) {
        Ok(_) => Ok(()),
        Err(error) => Err(match error.kind() {
            io::ErrorKind::NotFound => (HealthCode::FuseAbsent, "does not exist".into()),
            io::ErrorKind::PermissionDenied => (HealthCode::FuseDenied, io_text(&error)),
            _ => (HealthCode::FuseAbsent, io_text(&error)),
        }),
    };
    Fuse {
        root: nix::unistd::geteuid().is_root(),
        device,
        helper: std::env::var_os("PATH")
            .is_some_and(|path| split_paths(&path).any(|it| it.join(HELPER).is_file())),
        allow_other: cairn_fuse::users_may_allow_other(),
        max_request_duration: cairn_fuse::max_request_duration(),
    }
}

/// Judges FUSE. `wanted`: a mount is configured, not just possible; `others`: other users are to have access.
pub fn check_fuse(fuse: &Fuse, wanted: bool, others: bool, findings: &mut Findings) {
    let level = if wanted { Level::Failure } else { Level::Warning };
    match &fuse.device {
        Ok(()) => findings.fine("mount", format!("{DEVICE} can be opened")),
        Err((code, why)) => findings.add(level, "mount", *code, format!("{DEVICE}: {why}")),
    }
    if let Some(longest) = fuse.max_request_duration {
        let text = format!(
            "the kernel limits requests: operations and waits for locks that take longer than {} s fail",
            longest.as_secs()
        );
        findings.warn("mount", HealthCode::FuseRequestTimeout, text);
    }
    if fuse.root {
        return;
    }
    if fuse.helper {
        findings.fine("mount", format!("{HELPER} is installed"));
    } else {
        findings.add(level, "mount", HealthCode::FuseHelperAbsent, format!("{HELPER} is not installed"));
    }
    if others && !fuse.allow_other {
        let text = format!("allow_other is set, but {HELPER_SETTINGS} does not permit it");
        findings.add(level, "mount", HealthCode::FuseAllowOtherOff, text);
    }
}

/// Reports the mounts that are dead, have lost writes, or do not answer, and losses before this boot.
pub async fn check_mounts(timeout: Duration, findings: &mut Findings) {
    let deadline = Instant::now() + timeout;
    let mounts = Vec::from_iter(mountinfo::mounts().into_iter().filter(MountRecord::is_ours));

    // All at once, because each of them waits while its cluster is down.
    let probes = Vec::from_iter(mounts.iter().map(|it| cairn_fuse::probe_fault(&it.mount_point)));
    let faults =
        probes.into_iter().map(|it| it.recv_timeout(deadline.saturating_duration_since(Instant::now())));
    let faults = Vec::from_iter(faults);
    let waits = join_all(mounts.iter().map(longest_wait)).await;

    for ((mount, fault), wait) in mounts.iter().zip(faults).zip(waits) {
        let point = exit::name(&mount.mount_point);
        let mut warn = |code, text: &str| findings.warn("mount", code, format!("{point}: {text}"));
        match fault {
            Ok(Some(MountFault::Dead)) => warn(HealthCode::MountDead, "its process has ended"),
            Ok(Some(MountFault::LostWrites)) => {
                warn(HealthCode::MountLostWrites, "has lost changes that were not synced");
            }
            Err(_) if wait.is_none() => warn(HealthCode::MountSilent, "does not answer"),
            Ok(None) | Err(_) => {}
        }
        // Also if the probe was answered, which needs no datanode.
        if let Some(wait) = wait {
            warn(HealthCode::MountSilent, &wait);
        }
    }

    if systemd::is_running() && systemctl(&["is-failed", "cairn-lost-writes.service"]).is_ok() {
        let text = "a mount ended before it had committed; see `systemctl status cairn-lost-writes`";
        findings.warn("mount", HealthCode::MountLostWrites, text);
    }
}

/// Asks the process of a mount why it waits. One that is stopped or another user's does not tell.
async fn longest_wait(mount: &MountRecord) -> Option<String> {
    MountProcess::of(mount).await?.longest_wait(PROCESS_TIMEOUT).await.ok()?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_of_a_running_process_is_read() {
        let limits = "Limit                     Soft Limit           Hard Limit           Units     \n\
                      Max open files            1024                 524288               files     \n";
        assert_eq!(hard_limit(limits), Some(524_288));
        assert_eq!(hard_limit("Max open files   unlimited   unlimited   files"), Some(u64::MAX));
        assert!(open_files(Some(std::process::id())).is_some() && open_files(None).is_some());
        let mut findings = Findings::default();
        check_open_files("datanode", Some(1024), 4096, &mut findings);
        assert_eq!(findings.codes(), [(Level::Warning, HealthCode::OpenFilesLow)]);
    }

    #[test]
    fn root_needs_the_device_alone() {
        let codes = |fuse: &Fuse, wanted, others| {
            let mut findings = Findings::default();
            check_fuse(fuse, wanted, others, &mut findings);
            findings.codes()
        };
        let root = Fuse {
            root: true,
            device: Ok(()),
            helper: false,
            allow_other: false,
            max_request_duration: None,
        };
        assert!(codes(&root, true, true).is_empty());
        let limited = Fuse { max_request_duration: Some(Duration::from_secs(24)), ..root.clone() };
        assert_eq!(codes(&limited, true, false), [(Level::Warning, HealthCode::FuseRequestTimeout)]);
        let user = Fuse { root: false, ..root };
        assert_eq!(codes(&user, false, false), [(Level::Warning, HealthCode::FuseHelperAbsent)]);
        let user =
            Fuse { helper: true, device: Err((HealthCode::FuseAbsent, "does not exist".into())), ..user };
        let both =
            [(Level::Failure, HealthCode::FuseAbsent), (Level::Failure, HealthCode::FuseAllowOtherOff)];
        assert_eq!(codes(&user, true, true), both);
    }
}
