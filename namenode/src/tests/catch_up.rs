//! A namenode that was away: it catches up from the log, or by a transfer of the store that resumes.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use cairn_proto::fs::SetXattr;

use super::group::{Group, group};
use super::*;
use crate::membership::member::{LOG, STORE};

fn wait_until(what: &str, done: impl Fn() -> bool) {
    let start = Instant::now();
    while !done() {
        assert!(start.elapsed() < TIMEOUT, "{what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

impl Group {
    /// Returns the index up to which a namenode has purged its log.
    fn purged(&self, at: usize) -> u64 {
        let marks = std::fs::read(self.nodes[at].config.dir.join(LOG).join("marks")).unwrap();
        let (_vote, purged): (Option<Vec<u8>>, Option<(u64, u64)>) =
            postcard::from_bytes(&marks[12..]).unwrap();
        purged.map_or(0, |(index, _term)| index)
    }

    /// Returns the inode of a namenode's store, which a transfer replaces.
    pub fn store_file(&self, at: usize) -> u64 {
        std::fs::metadata(self.nodes[at].config.dir.join(STORE)).unwrap().ino()
    }

    /// Waits until all others have purged entries that the namenode `behind`, with `last` entries, lacks.
    pub fn wait_purged(&self, behind: usize, last: u64) {
        wait_until("the log is purged", || (0..3).all(|at| at == behind || self.purged(at) > last));
    }

    fn wait_caught_up(&self) {
        self.client.wait_status("all catch up", |status| {
            status.namenodes.iter().all(|node| node.reachable && node.matched >= status.applied)
        });
    }

    fn make_directories(&mut self, prefix: &str) {
        (0..30)
            .for_each(|number| assert_eq!(error_of(&self.client.mkdir(&format!("{prefix}{number}"))), None));
    }
}

fn purge_often(config: &mut Config, retain_bytes: u64) {
    (config.snapshot_interval_entries, config.log_retain_entries) = (20, 5);
    config.log_retain_bytes = Some(retain_bytes);
}

#[test]
fn the_log_stays_for_an_absent_namenode_while_the_others_restart() {
    let mut group = group(|config| purge_often(config, 1 << 30));
    group.make_directories("a");
    wait_until("all purge while nobody lags", || (0..3).all(|at| group.purged(at) > 0));
    let leader = group.client.leader();
    let (absent, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let file = group.store_file(absent);
    group.nodes[absent].kill();
    let last = group.client.status().applied;
    for (restarted, prefix) in [(leader, "b"), (other, "c")] {
        group.make_directories(prefix);
        group.nodes[restarted].restart();
    }
    group.make_directories("d");
    group.nodes[absent].restart();
    assert!(group.purged(leader).max(group.purged(other)) <= last);
    group.wait_caught_up();
    assert_eq!(group.store_file(absent), file);
    group.wait_purged(absent, last + 50);
}

#[test]
#[ignore = "stress test: writes 100 MB of log on each namenode"]
fn damage_in_the_log_for_an_absent_namenode_makes_the_leader_send_its_store() {
    let mut group = group(|config| purge_often(config, 1 << 30));
    let absent = (group.client.leader() + 1) % 3;
    let file = group.store_file(absent);
    group.nodes[absent].kill();
    group.client.mkdir("a");
    for number in 0..1700 {
        let value = vec![number as u8; 60_000].into();
        let set = SetXattr { at: Some(at("a")), name: "user.a".into(), value, ..SetXattr::default() };
        assert_eq!(error_of(&group.client.change(mutation::Op::SetXattr(set))), None);
    }
    for node in group.nodes.iter().enumerate().filter(|(at, _)| *at != absent).map(|(_, node)| node) {
        let files = std::fs::read_dir(node.config.dir.join(LOG)).unwrap().map(|entry| entry.unwrap().path());
        let oldest = files.filter(|path| path.extension().is_some_and(|end| end == "log")).min().unwrap();
        let segment = std::fs::OpenOptions::new().write(true).open(oldest).unwrap();
        segment.write_all_at(b"damage", 8 << 20).unwrap();
    }
    group.nodes[absent].restart();
    group.wait_caught_up();
    assert_ne!(group.store_file(absent), file);
}

/// The way to a namenode, which counts the bytes towards it and breaks at a given count.
#[derive(Default)]
struct Relay {
    bytes: AtomicU64,
    /// At this count all connections break, and none is accepted until it is raised.
    limit: AtomicU64,
    is_closed: AtomicBool,
}

impl Relay {
    fn serve(self: Arc<Self>, listener: TcpListener, to: SocketAddr) {
        listener.set_nonblocking(true).unwrap();
        while !self.is_closed.load(Ordering::Relaxed) {
            let Ok((near, _)) = listener.accept() else {
                std::thread::sleep(Duration::from_millis(5));
                continue;
            };
            let Ok(far) = TcpStream::connect(to) else { continue };
            for (from, to, counts) in [(&near, &far, true), (&far, &near, false)] {
                let (relay, from, to) = (self.clone(), from.try_clone().unwrap(), to.try_clone().unwrap());
                std::thread::spawn(move || relay.copy(from, to, counts));
            }
        }
    }

    fn copy(&self, mut from: TcpStream, mut to: TcpStream, counts: bool) {
        let mut buffer = vec![0; 64 << 10];
        let _ = to.set_nodelay(true);
        while let Ok(read @ 1..) = from.read(&mut buffer) {
            if self.is_broken() || to.write_all(&buffer[..read]).is_err() {
                break;
            }
            self.bytes.fetch_add(if counts { read as u64 } else { 0 }, Ordering::Relaxed);
        }
        let _ = (from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both));
    }

    fn is_broken(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) >= self.limit.load(Ordering::Relaxed)
    }

    fn allow(&self, bytes: u64) {
        self.limit.store(self.bytes.load(Ordering::Relaxed) + bytes, Ordering::Relaxed);
    }
}

#[test]
fn a_transfer_of_the_store_resumes_after_breaks_and_a_restart_while_changes_go_on() {
    const VALUE_BYTES: u64 = 60_000;
    const STORE_BYTES: u64 = 80 * VALUE_BYTES;
    let dir = tempfile::tempdir().unwrap();
    let mut configs = configs(dir.path(), 4);
    let hidden = configs.pop().unwrap();
    for config in &mut configs {
        config.peers.pop();
        purge_often(config, 0);
        // A change of leader would start the transfer again.
        config.election_timeout_ms = (1_500, 2_000);
    }
    let nodes = configs.iter().cloned().map(Node::start).collect();
    let mut group = Group { nodes, client: Client::new(&configs), _dir: dir };
    group.client.open_session();
    let behind = (group.client.leader() + 1) % 3;
    group.nodes[behind].kill();
    let (last, file) = (group.client.status().applied, group.store_file(behind));
    for number in 0..STORE_BYTES / VALUE_BYTES {
        let name = format!("big{number}");
        group.client.mkdir(&name);
        let value = vec![number as u8; VALUE_BYTES as usize].into();
        let set = SetXattr { at: Some(at(&name)), name: "user.a".into(), value, ..SetXattr::default() };
        assert_eq!(error_of(&group.client.change(mutation::Op::SetXattr(set))), None);
    }
    group.wait_purged(behind, last);

    let (relay, listener) = (Arc::new(Relay::default()), TcpListener::bind(configs[behind].listen).unwrap());
    let serving = relay.clone();
    std::thread::spawn(move || serving.serve(listener, hidden.listen));
    group.nodes[behind].config.listen = hidden.listen;
    group.nodes[behind].restart();
    for round in ["a", "b", "c"] {
        relay.allow(STORE_BYTES / 4);
        wait_until("the connection breaks", || relay.is_broken());
        // Enough for new snapshots, after which the log would be purged.
        group.make_directories(round);
        if round == "b" {
            group.nodes[behind].restart();
        }
    }
    assert_eq!(group.store_file(behind), file);
    // What was on its way at a break is sent twice. A start from the beginning would not fit.
    relay.allow(STORE_BYTES * 9 / 10);
    group.wait_caught_up();
    assert_ne!(group.store_file(behind), file);
    relay.is_closed.store(true, Ordering::Relaxed);
}
