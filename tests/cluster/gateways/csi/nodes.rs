//! Volumes in use, while drivers are replaced and nodes fail.

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

use cairn_csi::spec::node_client::NodeClient;
use cairn_csi::spec::{self, Mode};
use cairn_host::fd_passing;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tonic::Code;

use super::{Driver, capability, code, map, static_volume};
use crate::support::two_mounts::{TIMEOUT, open, wait_until};
use crate::support::{Killed, text};

fn stop(process: &Killed) {
    kill(Pid::from_raw(process.0.id() as i32), Signal::SIGTERM).unwrap();
}

fn has_ended_well(process: &mut Killed) -> bool {
    wait_until("the end of a process", || process.0.try_wait().unwrap().is_some());
    process.0.wait().unwrap().success()
}

#[test]
fn a_replaced_subpath_file_stays_readable_through_driver_upgrades() {
    let Some(driver) = Driver::up() else { return };
    let (_node, _first) = (driver.node(), driver.mounts("first"));
    driver.cluster.ok(&["mkdir", "/app"]);
    let volume = static_volume("app", "/app");
    let pod = driver.attach(&volume, "pod");
    let (config, bound) = (pod.join("config"), driver.dir.join("subpath"));
    fs::write(&config, "old").unwrap();
    fs::write(&bound, "").unwrap();
    mount(Some(&config), &bound, None::<&str>, MsFlags::MS_BIND, None::<&str>).unwrap();

    // A successor has seen the bind mount before it is ready.
    let _second = driver.mounts("second");
    fs::write(pod.join("edited"), "new").unwrap();
    fs::rename(pod.join("edited"), &config).unwrap();
    let _third = driver.mounts("third");

    assert!(fs::symlink_metadata(&bound).unwrap().is_file());
    assert_eq!(fs::read_to_string(&bound).unwrap(), "old");
    assert_eq!(fs::read_to_string(&config).unwrap(), "new");
    umount2(&bound, MntFlags::MNT_DETACH).unwrap();
    driver.detach(&volume, "pod");
}

#[test]
fn a_writer_sees_no_error_while_the_driver_is_replaced() {
    let Some(driver) = Driver::up() else { return };
    let (node, mut first) = (driver.node(), driver.mounts("first"));
    driver.cluster.ok(&["mkdir", "/busy", "/idle"]);
    let (busy, idle) = (static_volume("busy,ro ä", "/busy"), static_volume("idle", "/idle"));
    let (pod, other) = (driver.attach(&busy, "pod"), driver.attach(&idle, "other"));
    let (synced, is_over) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicBool::new(false)));
    let (file, count, over) = (open(&pod.join("log")), synced.clone(), is_over.clone());
    // Not joined after a failure, which might hang.
    let writer = thread::spawn(move || {
        while !over.load(Ordering::SeqCst) {
            file.write_all_at(b"x", count.load(Ordering::SeqCst)).and_then(|()| file.sync_all()).unwrap();
            count.fetch_add(1, Ordering::SeqCst);
        }
    });
    let goes_on = || {
        let before = synced.load(Ordering::SeqCst);
        wait_until("a sync", || writer.is_finished() || synced.load(Ordering::SeqCst) > before + 1);
        assert!(!writer.is_finished());
    };
    drop(node);
    let mut old_node = driver.node();
    let _node = driver.node();
    stop(&old_node);
    assert!(has_ended_well(&mut old_node));
    driver.attach(&busy, "pod");

    // A successor whose mounts would not start takes none.
    let config = driver.cluster.scratch("wrong.toml");
    let usual = fs::read_to_string(driver.cluster.dir().join("cairn.toml")).unwrap();
    fs::write(&config, format!("{usual}\n[mount]\noptions = \"colour\"\n")).unwrap();
    let wrong = driver.start_mounts("wrong", &["--config", text(&config)]);
    driver.wait_for_log("wrong", "unknown mount option");
    drop(wrong);
    // One that ends when it has been given the mount.
    let taker = fd_passing::connect(&driver.dir.join("mounts/1.sock"), 2 * TIMEOUT).unwrap();
    let request = serde_json::json!({ "Give": driver.staging(&busy) }).to_string();
    fd_passing::send(&taker, &[&(request.len() as u32).to_be_bytes(), request.as_bytes()].concat(), None)
        .unwrap();
    (&taker).read_exact(&mut [0]).unwrap();
    taker.shutdown(std::net::Shutdown::Both).unwrap();
    driver.wait_for_log("first", "resuming it");
    goes_on();

    // An upgrade that is undone, and then one whose successor comes late.
    let mut second = driver.mounts("second");
    driver.wait_for_log("second", "mounts=2");
    goes_on();
    stop(&second);
    assert!(has_ended_well(&mut second));
    stop(&first);
    driver.wait_for_log("first", "until a successor");
    // As `ExecStop=kill` does, whose signal systemd repeats.
    stop(&first);
    goes_on();
    let third = driver.mounts("third");
    assert!(has_ended_well(&mut first));
    goes_on();
    is_over.store(true, Ordering::SeqCst);
    writer.join().unwrap();
    driver.detach(&busy, "pod");
    assert_eq!(driver.cluster.ok(&["cat", "/busy/log"]), "x".repeat(synced.load(Ordering::SeqCst) as usize));

    // A keeper that is killed takes its mounts along. Pods get errors, and new ones a new mount.
    driver.attach(&busy, "pod");
    drop(third);
    for (volume, pod) in [(&busy, "pod"), (&idle, "other")] {
        wait_until("a dead mount", || {
            driver
                .stats(volume, pod)
                .unwrap()
                .volume_condition
                .is_some_and(|it| it.abnormal && it.message.contains("dead"))
        });
    }
    assert!(fs::write(other.join("file"), "").is_err());
    let _fourth = driver.mounts("fourth");
    wait_until("a new mount", || code(&driver.publish(&idle, "other", false)) == Code::DataLoss);
    fs::write(driver.publish(&idle, "other", false).unwrap().join("file"), "new").unwrap();
    assert_eq!(driver.cluster.ok(&["cat", "/idle/file"]), "new");
    driver.cluster.ok(&["rm", "-r", "--skip-trash", "/idle"]);
    wait_until("a removed volume", || {
        let condition = driver.stats(&idle, "other").unwrap().volume_condition;
        condition.is_some_and(|it| it.abnormal && it.message.contains("removed"))
    });
    driver.detach(&idle, "other");
    let unpublish = |()| call!(driver, NodeClient at "node", node_unpublish_volume, driver.at(&busy, "pod"));
    assert_eq!([(); 2].map(unpublish).map(|answer| code(&answer)), [Code::DataLoss, Code::Ok]);
    assert_eq!([(); 2].map(|()| code(&driver.unstage(&busy))), [Code::DataLoss, Code::Ok]);
}

#[test]
fn a_volume_for_one_node_is_never_written_on_two() {
    let Some(driver) = Driver::with_lease("10") else { return };
    let _nodes = ["first", "second"].map(|name| driver.other_node(name));
    driver.cluster.ok(&["mkdir", "/once"]);
    let publish = |node: &str| {
        let (staging, pod) = (driver.path(&format!("{node}-staged")), driver.path(&format!("{node}-pod")));
        drop(fs::create_dir(&staging));
        let access_mode = Some(spec::AccessMode { mode: Mode::SingleNodeMultiWriter.into() });
        let request = spec::PublishRequest {
            volume_id: "once".into(),
            staging_target_path: staging,
            target_path: pod.clone(),
            volume_capability: Some(spec::VolumeCapability { access_mode, ..capability(&[]) }),
            readonly: false,
            volume_context: map(&[("path", "/once")]),
        };
        call!(driver, NodeClient at node, node_publish_volume, request)
            .map(|_| PathBuf::from(pod).join("file"))
    };
    let write = |file: &File, bytes: &[u8]| file.write_all_at(bytes, 0).and_then(|()| file.sync_all());
    let first = publish("first").unwrap();
    write(&open(&first), b"one").unwrap();
    let refusal = publish("second").unwrap_err();
    assert_eq!(refusal.code(), Code::FailedPrecondition);

    // The first node stops responding, loses its session, and returns.
    let number_after = |text: &str, start: &str| -> i32 {
        text.split_once(start).unwrap().1.split(' ').next().unwrap().parse().unwrap()
    };
    let process =
        Pid::from_raw(number_after(&driver.cluster.ok(&["sessions", "--json"]), "cairn-mount@first:"));
    kill(process, Signal::SIGSTOP).unwrap();
    wait_until("the end of the lease", || publish("second").is_ok());
    write(&open(&publish("second").unwrap()), b"two").unwrap();
    kill(process, Signal::SIGCONT).unwrap();
    // The first attempt may fail only because the session has expired.
    for _ in 0..3 {
        assert!(File::create(&first).and_then(|file| write(&file, b"old")).is_err());
    }
    assert_eq!(code(&publish("first")), Code::FailedPrecondition);
    assert_eq!(driver.cluster.ok(&["cat", "/once/file"]), "two");
}
