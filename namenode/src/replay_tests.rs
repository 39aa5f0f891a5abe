//! This version makes of each release's log exactly what that release made of it.
//!
//! A log records no outcomes, so the state machine keeps the rules of every feature level. These tests compare them with
//! the stores that the released programs wrote, in `tests/fixtures/released/`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::process::Command;

use cairn_host::disk::real;
use cairn_metadata::memory::Tables;
use cairn_metadata::store::{Store, Table, View};
use cairn_proto::fs::CommandBatch;
use prost::Message;
use tempfile::TempDir;

use crate::log::{Log, LogOptions, Record};
use crate::membership::member::{LOG, STORE};
use crate::raft::{StoredGroup, apply_whole_log, batch_of};
use crate::store::RedbStore;

/// Minimum number of entries that the first namenode of a killed cluster has not applied.
const MIN_TAIL: usize = 200;

/// The directory of a namenode, unpacked from a fixture.
struct Namenode {
    store: RedbStore,
    log: Log,
    /// The archive and the path in it, for messages.
    name: String,
    // Removed after the files are closed.
    scratch: TempDir,
}

impl Namenode {
    fn unpack(archive: &Path, member: &str) -> Namenode {
        let scratch = TempDir::new().unwrap();
        let mut tar = Command::new("tar");
        tar.arg("xzf").arg(archive).arg("-C").arg(scratch.path()).args(["--exclude=ballast", member]);
        assert!(tar.status().expect("tar starts").success(), "{archive:?}");

        let dir = scratch.path().join(member);
        Namenode {
            store: RedbStore::open(&dir.join(STORE), 16 << 20, real()).unwrap(),
            log: Log::open(&dir.join(LOG), LogOptions::default(), real()).unwrap(),
            name: format!("{member} of {}", archive.display()),
            scratch,
        }
    }

    /// Returns the whole log.
    fn records(&self) -> Vec<Record> {
        let records = self.log.read(0..u64::MAX, usize::MAX).unwrap();
        assert_eq!(records[0].at.index, 0, "{}", self.name);
        assert_eq!(records.last().map(|record| record.at), self.log.last(), "{}", self.name);
        records
    }

    /// Returns the number of entries that the store has.
    fn applied(&self) -> usize {
        StoredGroup::of(&*self.store.snapshot().unwrap()).unwrap().applied.index as usize + 1
    }

    /// Replays the applied entries into an empty store, and compares that with the stored one.
    fn check_replay(&self) {
        let mut replayed = Tables::default();
        for batch in self.records()[..self.applied()].iter().filter_map(batch_of) {
            cairn_metadata::apply(&mut replayed, &CommandBatch::decode(batch).unwrap()).unwrap();
        }

        self.check_equals(&replayed);
    }

    /// Compares all tables with those of `replayed`, apart from Raft's own.
    fn check_equals(&self, replayed: &dyn View) {
        let stored = self.store.snapshot().unwrap();
        assert!(!rows(&*stored, Table::Inode).is_empty(), "{} is empty", self.name);

        let tables = Table::ALL.into_iter().filter(|table| *table != Table::Raft);
        let found: Vec<String> = tables.flat_map(|table| differences(table, &*stored, replayed)).collect();
        let first = found[..found.len().min(10)].join("\n");
        assert!(found.is_empty(), "{}: {} rows differ\n{first}", self.name, found.len());
    }
}

fn rows(view: &dyn View, table: Table) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let mut rows = BTreeMap::new();
    let mut keep = |key: &[u8], value: &[u8]| {
        rows.insert(key.to_vec(), value.to_vec());
        ControlFlow::Continue(())
    };
    view.scan(table, &[], &[], &mut keep).unwrap();
    rows
}

/// Describes each row of a table in which two stores differ.
fn differences(table: Table, stored: &dyn View, replayed: &dyn View) -> Vec<String> {
    let stored = rows(stored, table);
    let replayed = rows(replayed, table);

    let keys: BTreeSet<_> = stored.keys().chain(replayed.keys()).collect();
    let describe = |key: &Vec<u8>| {
        format!(
            "{table:?} {key:02x?}\n  stored   {:02x?}\n  replayed {:02x?}",
            stored.get(key),
            replayed.get(key)
        )
    };
    keys.into_iter().filter(|key| stored.get(*key) != replayed.get(*key)).map(describe).collect()
}

/// Returns the directory of each release.
fn releases() -> Vec<PathBuf> {
    let released = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/fixtures/released");
    let paths = fs::read_dir(released).unwrap().map(|entry| entry.unwrap().path());
    let releases: Vec<_> = paths.filter(|path| path.is_dir()).collect();
    assert!(releases.len() >= 7, "{releases:?}");
    releases
}

#[test]
fn the_log_of_each_stopped_cluster_gives_its_store() {
    for release in releases() {
        Namenode::unpack(&release.join("cluster.tar.gz"), "cluster/nn1").check_replay();
    }
}

#[test]
fn the_log_of_each_killed_cluster_gives_its_store() {
    for release in releases() {
        // Only this namenode made checkpoints under load.
        Namenode::unpack(&release.join("killed.tar.gz"), "cluster/nn3").check_replay();
    }
}

#[test]
fn the_unapplied_entries_of_each_killed_cluster_give_what_its_release_made_of_them() {
    for release in releases() {
        let killed = Namenode::unpack(&release.join("killed.tar.gz"), "cluster/nn1");
        let reopened = Namenode::unpack(&release.join("reopened.tar.gz"), "nn1");
        let continued = reopened.records();
        assert_eq!(reopened.applied(), continued.len(), "{}", reopened.name);

        // The release may have dropped the last entries, if no majority had them.
        let kept = killed.records().iter().zip(&continued).take_while(|(old, new)| old == new).count();
        assert!(
            kept >= killed.applied() + MIN_TAIL,
            "{} has applied {} of {kept}",
            killed.name,
            killed.applied()
        );

        apply_whole_log(&killed.store, &reopened.log, killed.scratch.path()).unwrap();
        reopened.check_equals(&*killed.store.snapshot().unwrap());
    }
}
