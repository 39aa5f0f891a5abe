//! Delegations that are recalled or lost while files in them are open.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::mount_failures::succession::{accept_loss, assert_eio, assert_fails_for_good};
use crate::support::two_mounts::{TwoMounts, open};

fn append(path: &Path) -> File {
    OpenOptions::new().append(true).create(true).open(path).unwrap()
}

#[test]
fn a_mount_that_wakes_after_its_lease_stores_its_writes_and_overwrites_no_append() {
    let Some(mounts) = TwoMounts::up("3") else { return };
    let (here, there) = (mounts.second.join("d"), mounts.first.join("d"));
    fs::create_dir(&here).unwrap();
    fs::write(here.join("conf"), "old and longer").unwrap();
    File::open(here.join("conf")).unwrap().sync_all().unwrap();
    let mut log = append(&here.join("log"));
    log.write_all(b"first|").unwrap();
    log.sync_all().unwrap();
    log.write_all(b"SLEEPER|").unwrap();
    let mut conf = File::create(here.join("conf")).unwrap();
    conf.write_all(b"NEW").unwrap();
    mounts.signal(libc::SIGSTOP);
    // Waits until the lease is over.
    let mut other = append(&there.join("log"));
    other.write_all(b"synced by the other mount|").unwrap();
    other.sync_all().unwrap();
    let before = fs::read_to_string(there.join("log")).unwrap();
    mounts.signal(libc::SIGCONT);
    log.sync_all().and_then(|()| conf.sync_all()).unwrap();

    // The mount may have been quick enough to commit before it was stopped.
    let expected = if before.contains("SLEEPER") { before } else { before + "SLEEPER|" };
    assert_eq!(mounts.cluster.ok(&["cat", "/d/log"]), expected);
    assert_eq!(fs::read_to_string(here.join("log")).unwrap(), expected);
    assert_eq!(mounts.cluster.ok(&["cat", "/d/conf"]), "NEW");
}

#[test]
fn a_file_that_has_lost_writes_with_its_lock_fails_until_that_is_accepted() {
    let Some(mounts) = TwoMounts::up_with("4", "nodelegate") else { return };
    let ((lock, held), path) = (mounts.both("lock"), mounts.second.join("table"));
    let table = open(&path);
    table.write_all_at(b"old", 0).and_then(|()| table.sync_all()).and_then(|()| held.lock()).unwrap();
    let datanodes = ["dn1", "dn2", "dn3"].map(|name| mounts.cluster.pid(name) as libc::pid_t);
    // SAFETY: the cluster's processes live until it is dropped.
    let send = |signal| datanodes.map(|pid| unsafe { libc::kill(pid, signal) });
    // So that no commit comes in between.
    send(libc::SIGSTOP);
    let written = table.write_all_at(b"new", 0);
    mounts.signal(libc::SIGSTOP);
    send(libc::SIGCONT);
    let expired = lock.lock();
    mounts.signal(libc::SIGCONT);
    written.and(expired).unwrap();
    assert_fails_for_good(&table);
    assert_eio(File::open(&path));
    // As in PostgreSQL: one process closes the table, and the server still has another file open.
    drop(table);
    assert_eio(File::open(&path));
    drop(held);
    assert_eio(File::open(&path));
    let finding = format!("{}: has lost changes", mounts.second.display());
    let doctor = || String::from_utf8(mounts.cluster.run(&["doctor", "--local"]).stdout).unwrap();
    mounts.wait_for("a report of the loss", || doctor().contains(&finding));
    mounts.wait_for("the release of the file", || accept_loss(&path).is_ok());
    assert!(!doctor().contains(&finding));
    assert_eq!(fs::read(&path).unwrap(), b"old");
}

/// The files of a directory, and some open ones with their content, which may have lost their names.
#[derive(Default)]
struct Model {
    /// Index of the content by name.
    names: BTreeMap<String, usize>,
    contents: Vec<Vec<u8>>,
    held: Vec<(File, usize)>,
}

impl Model {
    fn create(&mut self, directory: &Path, data: Vec<u8>) -> String {
        let name = format!("f{}", self.contents.len());
        File::create_new(directory.join(&name)).unwrap().write_all(&data).unwrap();
        self.names.insert(name.clone(), self.contents.len());
        self.contents.push(data);
        name
    }

    fn step(&mut self, directory: &Path, random: &mut StdRng) {
        let data = vec![random.random(); random.random_range(1..5000)];
        let chosen = self.names.iter().nth(random.random_range(0..=self.names.len()));
        let Some((name, index)) = chosen.map(|(name, index)| (name.clone(), *index)) else {
            self.create(directory, data);
            return;
        };
        let path = directory.join(&name);
        match random.random_range(0..9) {
            0 => drop(self.create(directory, data)),
            1 => {
                fs::write(path, &data).unwrap();
                self.contents[index] = data;
            }
            2 => {
                append(&path).write_all(&data).unwrap();
                self.contents[index].extend(data);
            }
            3 => {
                let file = open(&path);
                fs::remove_file(path).unwrap();
                assert_eq!(file.metadata().unwrap().nlink(), 0, "{name}");
                self.names.remove(&name);
                self.held.push((file, index));
            }
            4 => self.held.push((open(&path), index)),
            5 | 6 if !self.held.is_empty() => {
                let (file, index) = &self.held[random.random_range(0..self.held.len())];
                let content = &mut self.contents[*index];
                file.lock().unwrap();
                let mut found = vec![0; content.len() + 1];
                let length = file.read_at(&mut found, 0).unwrap();
                assert!(found[..length] == content[..], "f{index} differs under a lock");
                file.write_all_at(&data, content.len() as u64).unwrap();
                content.extend(data);
                file.unlock().unwrap();
            }
            7 => assert!(fs::read(path).unwrap() == self.contents[index], "{name} differs"),
            _ => self.check_names(directory),
        }
    }

    fn check_names(&self, directory: &Path) {
        let entries = fs::read_dir(directory).unwrap();
        let names: BTreeSet<String> =
            entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        assert!(names.iter().eq(self.names.keys()), "{names:?} instead of {:?}", self.names);
    }
}

/// The first mount has the directories that it makes delegated, the second one existing directories, too.
#[test]
fn mounts_that_take_turns_in_a_directory_agree_with_a_model() {
    let Some(mounts) = TwoMounts::up_with("20", "delegate_existing") else { return };
    for seed in 0..2 {
        let (mut random, mut model) = (StdRng::seed_from_u64(seed), Model::default());
        let directories = [&mounts.first, &mounts.second].map(|point| point.join(format!("d{seed}")));
        fs::create_dir(&directories[0]).unwrap();
        for turn in 0..6 {
            (0..25).for_each(|_| model.step(&directories[turn % 2], &mut random));
        }
        for directory in &directories {
            File::open(directory).unwrap().sync_all().expect("no change was rejected");
            model.check_names(directory);
        }
    }
}
