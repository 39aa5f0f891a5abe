//! Single faults and the guarantees under each of them. Times are printed, not judged.

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::check;
use crate::history::{Operation, Outcome, Recorder};
use crate::network::can_run;
use crate::nodes::{Nodes, Role, Shape, TIMEOUT, all_voters, replicated};
use crate::test_env::TestEnv;
use crate::work::{ClientApi, Fault};

/// Time after which an operation that should continue counts as hanging.
const HANGS: Duration = Duration::from_secs(60);

const SHAPE: Shape = Shape { namenodes: 3, datanodes: 4, mounts: 1, clients: 2, timeout_s: 20, settings: "" };

fn point(env: &TestEnv) -> std::path::PathBuf {
    env.nodes.mount_point("mount1")
}

/// Measures the longest of many short steps.
struct Longest {
    since: Instant,
    longest: Duration,
}

impl Longest {
    fn new() -> Longest {
        Longest { since: Instant::now(), longest: Duration::ZERO }
    }

    fn step(&mut self) {
        self.longest = self.longest.max(self.since.elapsed());
        self.since = Instant::now();
    }
}

#[test]
#[ignore = "stress test: `just verify-all` runs it"]
fn when_the_leader_dies_writes_go_on_and_open_files_stay_open() {
    if !can_run() {
        return;
    }
    let mut env = TestEnv::start(SHAPE);
    let path = point(&env).join("log");
    let library = Arc::clone(&env.clients[1]);
    library.mkdir("made").expect("a directory");
    let over = AtomicBool::new(false);
    thread::scope(|scope| {
        let by_mount = scope.spawn(|| {
            let mut log = OpenOptions::new().create(true).append(true).open(&path).expect("a log");
            let (mut expected, mut time) = (String::new(), Longest::new());
            for number in 0.. {
                let line = format!("record {number}\n");
                log.write_all(line.as_bytes()).expect("an append");
                log.sync_all().expect("a sync");
                expected += &line;
                time.step();
                if over.load(Ordering::Relaxed) {
                    break;
                }
            }
            (expected, time.longest)
        });
        let by_library = scope.spawn(|| {
            let mut time = Longest::new();
            for number in 0.. {
                // A create that was applied twice would fail the second time.
                library.claim(&format!("made/{number}")).expect("a file");
                time.step();
                if over.load(Ordering::Relaxed) {
                    return (number + 1, time.longest);
                }
            }
            unreachable!("the loop ends when `over` is set")
        });
        for _ in 0..2 {
            thread::sleep(Duration::from_secs(2));
            let leader = env.nodes.leader();
            env.nodes.kill(&leader);
            thread::sleep(Duration::from_secs(3));
            env.nodes.start(&leader);
        }
        over.store(true, Ordering::Relaxed);
        let (expected, by_mount) = by_mount.join().expect("the mount goes on");
        let (made, by_library) = by_library.join().expect("the library goes on");
        println!(
            "leader killed: longest step {by_mount:.2?} through the mount, {by_library:.2?} of the library"
        );
        assert!(by_mount < HANGS && by_library < HANGS);
        assert_eq!(fs::read_to_string(&path).expect("the log"), expected, "each record once, in order");
        let there = env.clients[1].read("log").expect("the log").expect("it is there");
        assert_eq!(there, expected.as_bytes());
        let names = fs::read_dir(point(&env).join("made")).expect("a directory").count();
        assert_eq!(names, made);
    });
}

#[test]
#[ignore = "stress test: `just verify-all` runs it"]
fn an_old_leader_that_is_cut_off_serves_nothing_stale_and_acknowledges_nothing() {
    if !can_run() {
        return;
    }
    let mut env = TestEnv::start(Shape { datanodes: 3, clients: 3, timeout_s: 4, ..SHAPE });
    let recorder = Recorder::new(&env.nodes.dir().join("history"));
    let (mount, inside, outside) = (&env.clients[0], &env.clients[1], &env.clients[2]);
    let over = AtomicBool::new(false);
    let value = |found: Option<Vec<u8>>| {
        found.map(|bytes| String::from_utf8(bytes).expect("text").trim().parse().expect("a number"))
    };
    let read = |client: &Arc<dyn ClientApi>, by: &str| {
        let start = recorder.now();
        let found = client.read("register");
        if let Ok(found) = found {
            let operation = Operation::Read { register: "register".into(), value: value(found) };
            recorder.record(by, start, operation, Outcome::Done);
        }
    };
    let write = |number: u64| {
        let draft = format!("draft{number}");
        let stored = outside.store(&draft, format!("{number:8}\n").as_bytes());
        let start = recorder.now();
        let outcome = match stored.and_then(|()| outside.rename(&draft, "register")) {
            Ok(()) => Outcome::Done,
            Err(Fault::Refused(why) | Fault::Unknown(why)) => Outcome::Unknown(why),
        };
        recorder.record(
            "outside",
            start,
            Operation::Write { register: "register".into(), value: number },
            outcome,
        );
    };
    write(1);
    let leader = env.nodes.node(&env.nodes.leader()).host;
    let set = vec![leader, env.nodes.node("mount1").host, env.nodes.client_host(0)];
    let seen_by_mount = point(&env).join("register");
    let network = &mut env.nodes.network;
    thread::scope(|scope| {
        let readers = [(inside, "inside"), (mount, "mount"), (outside, "reader outside")];
        for (client, by) in readers {
            let (read, over) = (&read, &over);
            scope.spawn(move || {
                while !over.load(Ordering::Relaxed) {
                    read(client, by);
                    thread::sleep(Duration::from_millis(5));
                }
            });
        }
        scope.spawn(|| {
            for number in 2.. {
                if over.load(Ordering::Relaxed) {
                    break;
                }
                write(number);
                thread::sleep(Duration::from_millis(30));
            }
        });
        thread::sleep(Duration::from_secs(2));
        network.part(&set, true, true).expect("links can be cut");
        let cut = recorder.now();
        thread::sleep(Duration::from_secs(2));
        // The attributes cached by the mount's kernel have expired by now.
        let refused = fs::metadata(&seen_by_mount).map(|found| found.len());
        assert!(refused.is_err(), "attributes were served from the wrong side: {refused:?}");
        let refused = inside.claim("inside");
        assert!(matches!(refused, Err(Fault::Unknown(_))), "the old leader acknowledged: {refused:?}");
        // The first write that the other side acknowledged after the cut.
        let events = recorder.events();
        let written = events.iter().find(|event| {
            matches!(event.operation, Operation::Write { .. }) && event.done() && event.start > cut
        });
        let written = written.expect("the other side goes on");
        println!("the other side went on {:.2?} after the cut", Duration::from_micros(written.end - cut));
        network.heal().expect("links can be restored");
        thread::sleep(Duration::from_secs(3));
        over.store(true, Ordering::Relaxed);
    });
    let violations = check::all(&recorder.events(), &check::Final::default());
    assert!(violations.is_empty(), "{}", violations[0].render());
    for client in [mount, inside] {
        let deadline = Instant::now() + TIMEOUT;
        while client.read("register").is_err() {
            assert!(Instant::now() < deadline, "{} does not go on", client.name());
        }
        read(client, client.name());
    }
    let events = recorder.events();
    let violations = check::all(&events, &check::Final::default());
    assert!(violations.is_empty(), "{}", violations[0].render());
    assert!(events.len() > 100, "{} operations", events.len());
}

#[test]
#[ignore = "stress test: `just verify-all` runs it"]
fn a_namenode_that_fell_behind_a_snapshot_catches_up_and_counts() {
    if !can_run() {
        return;
    }
    let mut env = TestEnv::start(Shape { datanodes: 3, mounts: 0, ..SHAPE });
    let library = Arc::clone(&env.clients[0]);
    let leader = env.nodes.leader();
    let names = env.nodes.names(Role::Namenode);
    let (behind, other) = {
        let mut others = names.iter().filter(|name| **name != leader);
        (others.next().expect("a follower").clone(), others.next().expect("another").clone())
    };
    env.nodes.kill(&behind);
    library.mkdir("many").expect("a directory");
    // Each create is a log entry. Their number is more than twice the interval between snapshots and many
    // times the number of entries kept.
    for number in 0..800 {
        library.claim(&format!("many/{number}")).expect("a file");
    }
    env.nodes.start(&behind);
    env.nodes.wait_for("all namenodes", |status| {
        let nodes = status["namenodes"].as_array().cloned().unwrap_or_default();
        let matched = |node: &Value| node["matched"].as_u64().unwrap_or(0);
        let most = nodes.iter().map(matched).max().unwrap_or(0);
        all_voters(status, 3) && nodes.iter().all(|node| matched(node) + 20 > most)
    });
    assert!(env.nodes.log_text(&behind).contains("snapshot"), "it was brought up by a snapshot");
    // Without one of the others, this namenode is needed for the majority and must have all entries.
    env.nodes.kill(&other);
    library.claim("many/more").expect("a file");
    env.nodes.kill(&leader);
    env.nodes.start(&other);
    library.claim("many/most").expect("a file");
    assert_eq!(library.names("many").expect("names").len(), 802);
}

#[test]
#[ignore = "stress test: `just verify-all` runs it"]
fn the_first_read_after_a_power_cut_sees_everything_that_was_acknowledged() {
    if !can_run() {
        return;
    }
    let mut env = TestEnv::start(Shape { datanodes: 3, mounts: 0, ..SHAPE });
    let library = Arc::clone(&env.clients[0]);
    library.mkdir("made").expect("a directory");
    let mut made = 0;
    for round in 0..4 {
        // The old leader restarts first, with a store whose last changes were not durable.
        let leader = env.nodes.leader();
        let mut namenodes = env.nodes.names(Role::Namenode);
        namenodes.sort_by_key(|name| *name != leader);
        for _ in 0..150 {
            library.claim(&format!("made/{made}")).expect("a file");
            made += 1;
        }
        for name in &namenodes {
            env.nodes.kill(name);
        }
        for name in &namenodes {
            env.nodes.start(name);
        }
        // This is the first read after the restart. It waits until there is a leader.
        let last = library.read(&format!("made/{}", made - 1)).expect("an answer");
        assert!(last.is_some(), "round {round}: the last of {made} is not there");
    }
}

/// Returns the datanode with the most recently written file.
fn in_the_chain(nodes: &Nodes) -> String {
    let newest = |name: &String| {
        let mut newest = std::time::UNIX_EPOCH;
        let mut todo = vec![nodes.dir().join(name)];
        while let Some(directory) = todo.pop() {
            for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
                match entry.metadata() {
                    Ok(found) if found.is_dir() => todo.push(entry.path()),
                    Ok(found) => newest = newest.max(found.modified().expect("a time")),
                    Err(_) => {}
                }
            }
        }
        newest
    };
    nodes.names(Role::Datanode).into_iter().max_by_key(newest).expect("a datanode")
}

#[test]
#[ignore = "stress test: `just verify-all` runs it"]
fn when_a_datanode_dies_or_sleeps_in_the_middle_of_a_write_no_program_notices() {
    if !can_run() {
        return;
    }
    for sleeps in [false, true] {
        let mut env = TestEnv::start(SHAPE);
        let path = point(&env).join("large");
        let piece = |number: u32| -> Vec<u8> {
            (0..65_536u32).flat_map(|at| (at ^ (number << 20)).to_le_bytes()).collect()
        };
        let mut file = File::create(&path).expect("a file");
        let mut time = Longest::new();
        let mut victim = None;
        for number in 0..120 {
            file.write_all(&piece(number)).expect("a write");
            if number % 8 == 7 {
                file.sync_data().expect("a sync");
            }
            time.step();
            if number == 40 {
                let name = in_the_chain(&env.nodes);
                if sleeps {
                    env.nodes.pause(&name)
                } else {
                    env.nodes.kill(&name)
                }
                victim = Some(name);
            }
        }
        file.sync_all().expect("a sync");
        time.step();
        let victim = victim.expect("somebody");
        let how = if sleeps { "stopped" } else { "killed" };
        println!("{victim} {how} in the middle of a write: longest step {:.2?}", time.longest);
        assert!(time.longest < HANGS);
        drop(file);
        let found = env.clients[1].read("large").expect("a read").expect("it is there");
        let expected: Vec<u8> = (0..120).flat_map(piece).collect();
        assert!(found == expected, "{} bytes of {}", found.len(), expected.len());
        if sleeps {
            env.nodes.resume(&victim)
        } else {
            env.nodes.start(&victim)
        }
        env.nodes.wait_for("the chunks to be whole", replicated);
    }
}

#[test]
#[ignore = "stress test: `just verify-all` runs it"]
fn repair_goes_on_when_a_datanode_that_takes_part_in_it_dies() {
    if !can_run() {
        return;
    }
    // Slow enough to observe.
    let settings = "repair_bytes_per_second = 4000000\n";
    let mut env = TestEnv::start(Shape { datanodes: 5, mounts: 0, settings, ..SHAPE });
    let library = Arc::clone(&env.clients[0]);
    let content = |number: u8| vec![number; 8 << 20];
    for number in 0..10 {
        library.store(&format!("file{number}"), &content(number)).expect("a file");
    }
    env.libraries[0].close();
    env.nodes.wait_for("all chunks sealed", |status| {
        replicated(status) && status["open_chunks"].as_u64() == Some(0)
    });
    env.nodes.kill("dn1");
    let left = |status: &Value| status["repair"]["under_replicated"].as_u64().unwrap_or(0);
    let began = Instant::now();
    let status = env.nodes.wait_for("repair to begin", |status| {
        left(status) > 0 && status["repair"]["in_flight"].as_u64() > Some(0)
    });
    println!("repair began {:.1?} after the kill: {}", began.elapsed(), status["repair"]);
    // This datanode takes part as a source or target: with four datanodes left, most copies involve it.
    env.nodes.kill("dn2");
    let mut shown = Vec::new();
    let status = env.nodes.wait_for("all chunks on the three that are left", |status| {
        shown.push(left(status));
        if left(status) > 0 {
            assert!(
                status["repair"]["bytes_left"].as_u64() > Some(0),
                "progress is shown: {}",
                status["repair"]
            );
        }
        let dead = |node: &&Value| node["liveness"] == "dead";
        let dead = status["datanodes"].as_array().map_or(0, |nodes| nodes.iter().filter(dead).count());
        dead == 2 && replicated(status)
    });
    shown.dedup();
    println!("whole again {:.1?} after the first kill; chunks left over time: {shown:?}", began.elapsed());
    assert!(status["repair"]["chunks_repaired"].as_u64() > Some(0));
    for number in 0..10 {
        let found = library.read(&format!("file{number}")).expect("a read").expect("it is there");
        assert!(found == content(number));
    }
}

#[test]
#[ignore = "stress test: `just verify-all` runs it"]
fn chunks_of_a_killed_mount_are_sealed_and_its_garbage_is_purged() {
    if !can_run() {
        return;
    }
    let mut env = TestEnv::start(Shape { datanodes: 3, ..SHAPE });
    let point = point(&env);
    let launcher = env.nodes.launcher(env.nodes.client_host(0));
    // Otherwise the trash keeps the removed file, and not only the mount's session.
    launcher.cairn(&["config", "set", "trash_unlinks", "off"]).expect("the setting");

    let synced = vec![1; 3 << 20];
    fs::write(point.join("stays"), &synced).expect("a file");
    File::open(point.join("stays")).and_then(|file| file.sync_all()).expect("a sync");
    // An open file without a name, and a file with uncommitted bytes.
    let unlinked = File::create(point.join("unlinked")).expect("a file");
    unlinked.write_all_at(&vec![2; 9 << 20], 0).and_then(|()| unlinked.sync_all()).expect("a write");
    fs::remove_file(point.join("unlinked")).expect("it can be removed");
    let unsynced = File::create(point.join("unsynced")).expect("a file");
    unsynced.write_all_at(&vec![3; 5 << 20], 0).expect("a write");
    env.nodes.kill("mount1");
    drop((unlinked, unsynced));
    let killed = Instant::now();

    // Nobody needs what it holds, so its session would wait an hour for its return.
    let cairn = |arguments: &[&str]| {
        let output = env.nodes.command(env.nodes.client_host(0), arguments).output().expect("cairn starts");
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        output.stdout
    };
    let sessions: Vec<Value> = serde_json::from_slice(&cairn(&["sessions", "--json"])).expect("JSON");
    let mount = sessions.iter().find(|one| one["place"].as_str() == point.to_str()).expect("its session");
    cairn(&["sessions", "end", &mount["session"].to_string()]);
    env.nodes.wait_for("the session to end", |status| status["open_chunks"].as_u64() == Some(0));
    println!("chunks sealed {:.1?} after the kill", killed.elapsed());
    assert_eq!(env.clients[1].read("stays").expect("a read").expect("it is there"), synced);
    let on_disk = |nodes: &Nodes| -> u64 {
        let replicas = nodes.replicas(false);
        replicas.iter().filter_map(|(.., path)| fs::metadata(path).ok()).map(|found| found.len()).sum()
    };
    // Three replicas of at most two chunks remain.
    let deadline = Instant::now() + TIMEOUT;
    while on_disk(&env.nodes) > 3 * (8 << 20) {
        assert!(
            Instant::now() < deadline,
            "garbage stays: {} bytes\n{}",
            on_disk(&env.nodes),
            env.nodes.logs()
        );
        thread::sleep(Duration::from_millis(300));
    }
    println!("garbage collected {:.1?} after the kill", killed.elapsed());
    env.nodes.start("mount1");
    assert_eq!(fs::read(point.join("stays")).expect("a file"), synced);
    assert!(!point.join("unlinked").exists());
}

#[test]
#[ignore = "stress test: `just verify-all` runs it"]
fn a_mount_waits_for_a_leader_and_then_says_that_there_is_none() {
    if !can_run() {
        return;
    }
    let mut env = TestEnv::start(Shape { datanodes: 3, timeout_s: 3, ..SHAPE });
    let point = point(&env);
    fs::write(point.join("there"), "content").expect("a file");
    for name in ["nn1", "nn2"] {
        env.nodes.kill(name);
    }
    // Longer than the kernel caches attributes and names.
    thread::sleep(Duration::from_millis(1500));
    let tries: [(&str, &dyn Fn() -> std::io::Result<()>); 4] = [
        ("stat", &|| fs::metadata(point.join("there")).map(drop)),
        ("open", &|| File::open(point.join("there")).map(drop)),
        ("create", &|| File::create(point.join("new")).map(drop)),
        ("list", &|| fs::read_dir(&point).and_then(|mut names| names.try_for_each(|name| name.map(drop)))),
    ];
    for (what, attempt) in tries {
        let began = Instant::now();
        let error = attempt().expect_err(what);
        println!("without a majority, {what}: {error} after {:.1?}", began.elapsed());
        assert!(matches!(error.raw_os_error(), Some(libc::EIO | libc::ETIMEDOUT)), "{what}: {error}");
        assert!(began.elapsed() < HANGS, "{what} hangs");
    }
    let log = env.nodes.log_text("mount1");
    assert!(log.lines().any(|line| line.contains("WARN") && line.contains("leader")), "{log}");
    env.nodes.start("nn1");
    let deadline = Instant::now() + TIMEOUT;
    while fs::read_to_string(point.join("there")).ok().as_deref() != Some("content") {
        assert!(Instant::now() < deadline, "the mount does not go on\n{}", env.nodes.logs());
    }
    fs::write(point.join("new"), "more").expect("a file");
    assert_eq!(env.clients[1].read("new").expect("a read").as_deref(), Some(b"more".as_slice()));
}
