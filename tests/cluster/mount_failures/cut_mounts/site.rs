//! A cluster with two mounts, one of which is behind a link that can fail.

use std::fs::{self, File};
use std::process::Command;
use std::time::Duration;

use crate::support::isolation::has_own_network;
use crate::support::one_mount::can_mount;
use crate::support::prerequisites::{is_installed, missing};
use crate::support::two_mounts::{MountPoint, detach, wait_until};
use crate::support::{Cluster, Killed, text};

/// The lease of the sessions.
pub const LEASE: Duration = Duration::from_secs(3);

/// Runs in the network namespace of the cut mount, and then starts its arguments. The nodes listen on the loopback addresses of
/// the test's namespace, so these are routed through the link.
const BEHIND_LINK: &str = r#"
ip link add eth0 type veth peer name wire netns $PPID
outside() { nsenter --target $PPID --net "$@"; }
outside ip address add 10.77.0.1/24 dev wire
outside ip link set wire up
outside sh -c 'echo 1 > /proc/sys/net/ipv4/conf/wire/route_localnet'
echo 1 > /proc/sys/net/ipv4/conf/eth0/route_localnet
ip address add 10.77.0.2/24 dev eth0
ip link set eth0 up
ip route add 127.0.0.0/8 via 10.77.0.1
exec "$@"
"#;

/// The way in which the link fails.
#[derive(Clone, Copy, Debug)]
pub enum Cut {
    Link,
    /// The mount's last requests arrive, but it gets no replies.
    Replies,
}

/// A cut that lasts until this is dropped.
pub struct Outage(Cut);

impl Drop for Outage {
    fn drop(&mut self) {
        ip(match self.0 {
            Cut::Link => "link set wire up",
            Cut::Replies => "route delete blackhole 10.77.0.2",
        });
    }
}

fn ip(line: &str) {
    assert!(Command::new("ip").args(line.split(' ')).status().expect("ip starts").success(), "ip {line}");
}

pub struct Site {
    _serving: Killed,
    pub cluster: Cluster,
    pub cut_point: MountPoint,
    pub other_point: MountPoint,
}

impl Site {
    /// Returns `None` where mounts or networks cannot be made.
    pub fn up() -> Option<Site> {
        if !has_own_network() {
            missing("this needs root and network namespaces");
            return None;
        }
        if !can_mount() || !is_installed("ip") {
            return None;
        }

        let (cut_point, other_point) = (MountPoint::new(), MountPoint::new());
        let lease = LEASE.as_secs().to_string();
        let cluster =
            Cluster::up(&["--datanodes", "3", "--session-lease", &lease, "--mount", text(&other_point)]);

        let mount = [env!("CARGO_BIN_EXE_cairn"), "mount", "-o", "noshortcircuit", text(&cut_point)];
        let args = [&["--net", "sh", "-ec", BEHIND_LINK, "sh"], &mount[..]].concat();
        let log = File::create(cluster.dir().join("logs/cut-mount.log")).expect("a log");
        let mut serving = Killed(
            cluster.command_of("unshare".as_ref(), &args).stderr(log).spawn().expect("unshare starts"),
        );
        wait_until("the mount behind the link", || {
            assert!(serving.0.try_wait().unwrap().is_none(), "the mount has ended");
            fs::read_to_string("/proc/mounts").is_ok_and(|table| table.contains(text(&cut_point)))
        });

        Some(Site { _serving: serving, cluster, cut_point, other_point })
    }

    pub fn cut(&self, cut: Cut) -> Outage {
        ip(match cut {
            Cut::Link => "link set wire down",
            Cut::Replies => "route add blackhole 10.77.0.2",
        });
        Outage(cut)
    }

    /// Has the cut mount store everything. Fails after a loss.
    pub fn sync(&self) -> Result<(), String> {
        File::open(&*self.cut_point).and_then(|root| root.sync_all()).map_err(|error| error.to_string())
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        detach(&self.cut_point);
    }
}
