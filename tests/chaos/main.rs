//! Chaos: a real cluster on its own network suffers every kind of fault that it promises to survive, while
//! clients work on it and record their operations. Afterwards the record is checked, and the cluster must
//! heal.

mod check;
mod endurance;
mod history;
mod launcher;
mod nemesis;
mod network;
mod nodes;
#[allow(dead_code, reason = "these tests need no particular kernel")]
#[path = "../cluster/support/prerequisites.rs"]
mod prerequisites;
mod profile;
mod single_faults;
mod test_env;
#[path = "../cluster/support/wait.rs"]
mod wait;
mod work;

use std::collections::BTreeMap;
use std::env;
use std::fs;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;

use check::Final;
use history::{Event, Operation, Recorder};
use nemesis::Nemesis;
use nodes::{Nodes, Role, Shape, TIMEOUT, all_voters, replicated};
use test_env::TestEnv;
use work::{ClientApi, Fault, Name, WorkerPool};

/// Duration of the faults in seconds, unless `CAIRN_CHAOS_SECONDS` sets another one.
const SECONDS: u64 = 40;
/// Timeout of an operation, in seconds.
const CLIENT_TIMEOUT_S: u64 = 20;

fn from_environment(name: &str) -> Option<u64> {
    let text = env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} is {text:?}, not a number")))
}

#[test]
#[ignore = "stress test: `just verify-all` runs it"]
fn random_faults_lose_nothing_acknowledged_and_the_cluster_heals() {
    if !network::can_run() {
        return;
    }
    let seconds = from_environment("CAIRN_CHAOS_SECONDS").unwrap_or(SECONDS);
    let seed = from_environment("CAIRN_CHAOS_SEED").unwrap_or_else(|| rand::rng().random::<u32>().into());
    println!("chaos for {seconds} s; CAIRN_CHAOS_SEED={seed} repeats its faults");
    let mut env = TestEnv::start(Shape {
        namenodes: 3,
        datanodes: 5,
        mounts: 2,
        clients: 3,
        timeout_s: CLIENT_TIMEOUT_S,
        // By default, a killed mount that is in nobody's way keeps its open chunks for an hour.
        settings: "session_timeout_ms = 30000\n",
    });
    let recorder = Arc::new(Recorder::new(&env.nodes.dir().join("history")));
    for directory in Name::DIRECTORIES {
        env.clients[0].mkdir(directory).expect("a directory");
    }
    let workers = WorkerPool::start(&env.clients, &recorder, seed);
    let mut nemesis = Nemesis::new(&mut env.nodes, &recorder, SmallRng::seed_from_u64(seed));
    nemesis.inject_faults(Duration::from_secs(seconds));
    let (faults, mut wrong) = (nemesis.faults, std::mem::take(&mut nemesis.fallen));
    // A worker stops within a few timeouts of an operation: of a write, a sync and a close.
    wrong.extend(workers.stop(Duration::from_secs(4 * CLIENT_TIMEOUT_S)));
    let events = recorder.events();
    let end = read_final_state(&env, &events, &mut wrong);
    let violations = check::all(&events, &end);
    wrong.extend(violations.iter().take(20).map(|violation| violation.render()));
    let healing = Instant::now();
    wrong.extend(heal(&mut env));
    wrong.extend(check_records(&env.nodes));
    wrong.extend(env.nodes.complaints());
    summary(&events, faults, healing.elapsed());
    if !wrong.is_empty() {
        env.nodes.keep();
        let report = wrong.join("\n");
        let _ = fs::write(env.nodes.dir().join("wrong"), &report);
        panic!(
            "{} things are wrong; CAIRN_CHAOS_SEED={seed}, history and logs in {}\n{report}",
            wrong.len(),
            env.nodes.dir().display()
        );
    }
}

fn summary(events: &[Event], faults: usize, healing: Duration) {
    let mut kinds: BTreeMap<String, [usize; 3]> = BTreeMap::new();
    for event in events {
        let kind = format!("{:?}", event.operation);
        let kind = kind.split(' ').next().unwrap_or_default().to_string();
        let column = if event.done() { 0 } else { 1 + usize::from(!event.refused()) };
        kinds.entry(kind).or_default()[column] += 1;
    }
    println!(
        "{} operations under {faults} faults; whole again {:.1} s after",
        events.len(),
        healing.as_secs_f64()
    );
    for (kind, [done, refused, unknown]) in kinds {
        println!("  {kind:8} {done:7} done {refused:7} refused {unknown:7} unknown");
    }
}

/// Retries a read until it succeeds. All faults have ended, so it must.
fn retry_until_read<T>(
    what: &str,
    wrong: &mut Vec<String>,
    mut read_once: impl FnMut() -> Result<T, Fault>,
) -> Option<T> {
    // After a first failure, later reads are not retried.
    let deadline = Instant::now() + if wrong.is_empty() { TIMEOUT } else { Duration::ZERO };
    loop {
        match read_once() {
            Ok(seen) => return Some(seen),
            Err(error) if Instant::now() > deadline => {
                wrong.push(format!("{what}: no answer after all faults are over: {error:?}"));
                return None;
            }
            Err(_) => std::thread::sleep(Duration::from_millis(200)),
        }
    }
}

/// Reads the final content of the cluster through one client, and compares the logs through all clients.
fn read_final_state(env: &TestEnv, events: &[Event], wrong: &mut Vec<String>) -> Final {
    let mut end = Final::default();
    let client = env.clients.last().expect("a client");
    for event in events {
        match &event.operation {
            Operation::Append { log, .. } if !end.logs.contains_key(log) => {
                let read = |client: &Arc<dyn ClientApi>, wrong: &mut Vec<String>| {
                    retry_until_read(log, wrong, || client.read(log)).flatten().unwrap_or_default()
                };
                let content = read(client, wrong);
                for other in &env.clients {
                    let seen = read(other, wrong);
                    if seen != content {
                        let (one, other) = (client.name(), other.name());
                        let at = seen.iter().zip(&content).position(|(seen, there)| seen != there);
                        let (there, seen) = (content.len(), seen.len());
                        wrong.push(format!(
                            "log {log}: {one} sees {there} bytes and {other} {seen}, different from {at:?} on"
                        ));
                    }
                }
                end.logs.insert(log.clone(), content);
            }
            Operation::Move { directory, .. } if !end.directories.contains_key(directory) => {
                let names =
                    retry_until_read(directory, wrong, || client.names(directory)).unwrap_or_default();
                end.directories.insert(directory.clone(), names);
            }
            Operation::Keep { path, .. } if !event.refused() => {
                if let Some(content) = retry_until_read(path, wrong, || client.read(path)).flatten() {
                    end.files.insert(path.clone(), blake3::hash(&content).to_hex().to_string());
                }
            }
            Operation::Claim { name }
                if event.done()
                    && retry_until_read(name, wrong, || client.read(name)).flatten().is_some() =>
            {
                end.claimed.push(name.clone());
            }
            _ => {}
        }
    }
    end
}

/// Runs `cairn fsck` until it succeeds. Replicas that were purged a moment ago may still be on a disk, but
/// must disappear.
fn check_records(nodes: &Nodes) -> Option<String> {
    let host = nodes.client_host(nodes.shape.clients - 1);
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let checked = nodes.command(host, &["fsck", "/"]).output().expect("cairn starts");
        if checked.status.success() {
            return None;
        }
        if Instant::now() > deadline {
            return Some(format!("fsck: {} {}", checked.status, String::from_utf8_lossy(&checked.stdout)));
        }
        std::thread::sleep(Duration::from_millis(300));
    }
}

/// Stops all clients and waits until the cluster has healed. Returns the remaining problems.
fn heal(env: &mut TestEnv) -> Vec<String> {
    for name in env.nodes.names(Role::Mount) {
        env.nodes.stop(&name);
    }
    for library in &env.libraries {
        library.close();
    }
    let shape = env.nodes.shape;
    let whole = |status: &Value| {
        let nodes = status["datanodes"].as_array().cloned().unwrap_or_default();
        let live: Vec<&Value> = nodes.iter().filter(|node| node["liveness"] == "live").collect();
        let held: u64 = live.iter().filter_map(|node| node["replicas"].as_u64()).sum();
        status["health"] == "healthy"
            && replicated(status)
            && status["open_chunks"].as_u64() == Some(0)
            && live.len() == shape.datanodes
            && all_voters(status, shape.namenodes)
            && status["sealed_chunks"].as_u64().is_some_and(|sealed| held == 3 * sealed)
    };
    let deadline = Instant::now() + 2 * TIMEOUT;
    loop {
        let status = env.nodes.status();
        if status.as_ref().is_some_and(whole) {
            return env.nodes.ended_by_themselves();
        }
        if Instant::now() > deadline {
            return vec![format!("it does not heal: {status:#?}")];
        }
        std::thread::sleep(Duration::from_millis(300));
    }
}
