//! Adds many files to the store of a stopped namenode, to test how namenodes handle them.
//!
//!     cargo run --release -p cairn-namenode --example populate -- DIR 100000000
//!
//! `DIR` belongs to the only namenode of a new cluster, which was stopped in order; others may join afterwards. The
//! files are empty, a thousand to a directory below `/populated`. The state machine makes the directories. The records
//! of the files go straight into the store, in the order of their keys. After an interruption, discard `DIR`.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use cairn_host::disk;
use cairn_metadata::owners::Record;
use cairn_metadata::store::{Durability, Store, StoreError, Table, Txn};
use cairn_metadata::{key, records};
use cairn_namenode::log::{Log, LogOptions, Position};
use cairn_namenode::store::RedbStore;
use cairn_proto::ROOT_INODE;
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{
    Command, CommandBatch, Cred, ExpireSession, FileKind, Mkdir, Mutation, NodeRef, OpenSession, Owner,
    outcome,
};
use cairn_proto::store::{Dentry, Inode, OwnerTotal};
use prost::Message;

const FILES_A_DIRECTORY: u64 = 1_000;
/// Number of directories that are made, or filled, in one transaction.
const BATCH: usize = 250;
const CACHE_BYTES: usize = 256 << 20;
/// Number of files up to which the result is checked: the checker keeps the whole namespace in memory.
const CHECKED_FILES: u64 = 200_000;

/// A stored membership: its log id, the sets of voters, and the members' addresses.
type Membership = (Option<(u64, u64)>, Vec<Vec<u64>>, BTreeMap<u64, String>);

/// Runs commands of one session through the state machine.
struct Maker<'a> {
    store: &'a RedbStore,
    session: u64,
    seq: u64,
    time_ns: i64,
}

impl Maker<'_> {
    fn apply(&mut self, ops: Vec<Op>) -> Result<Vec<outcome::Result>> {
        let acked = self.seq;
        let command = |op| {
            let mut command = Command {
                cred: Some(Cred::root()),
                mutation: Some(Mutation { op: Some(op) }),
                ..Command::default()
            };
            if self.session != 0 {
                self.seq += 1;
                (command.session, command.seq, command.acked) = (self.session, self.seq, acked);
            }
            command
        };
        let commands = ops.into_iter().map(command).collect();
        let batch = CommandBatch { time_ns: self.time_ns, log_time_ns: None, commands };
        let mut outcomes = Vec::new();
        self.store.write(Durability::Applied, &mut |txn| {
            outcomes = cairn_metadata::apply(txn, &batch)?;
            Ok(())
        })?;
        let accepted = |result| match result {
            Some(outcome::Result::Error(error)) => bail!("{}", cairn_proto::Error::from(error)),
            Some(result) => Ok(result),
            None => bail!("no outcome"),
        };
        outcomes.into_iter().map(|outcome| accepted(outcome.result)).collect()
    }

    fn directories(&mut self, inode: u64, names: &[String]) -> Result<Vec<u64>> {
        let mkdir = |name: &String| {
            let at = Some(NodeRef { inode, path: name.clone().into() });
            Op::Mkdir(Mkdir { at, mode: 0o755, ..Mkdir::default() })
        };
        let inode = |made| match made {
            outcome::Result::Attr(attr) => Ok(attr.inode),
            other => bail!("a directory came to {other:?}"),
        };
        self.apply(names.iter().map(mkdir).collect())?.into_iter().map(inode).collect()
    }
}

/// Makes `/populated` and `count` directories in it, and returns their inodes.
fn make_directories(store: &RedbStore, count: u64) -> Result<(u64, Vec<u64>)> {
    let meta = records::meta(&*store.snapshot()?)?.context("the cluster is not formed")?;
    ensure!(meta.snapshots == 0, "the cluster has snapshots");
    let mut maker = Maker { store, session: 0, seq: 0, time_ns: meta.time_ns };
    let opened = maker.apply(vec![Op::OpenSession(OpenSession::default())])?;
    let Some(outcome::Result::Session(opened)) = opened.into_iter().next() else { bail!("no session") };
    maker.session = opened.session;
    let top = maker.directories(ROOT_INODE, &["populated".into()])?[0];
    let names: Vec<String> = (0..count).map(|number| format!("dir-{number:07}")).collect();
    let mut made = Vec::new();
    for names in names.chunks(BATCH) {
        made.extend(maker.directories(top, names)?);
    }
    let session = std::mem::take(&mut maker.session);
    maker.apply(vec![Op::ExpireSession(ExpireSession { session, ..Default::default() })])?;
    Ok((top, made))
}

/// Puts a file for each of `names` into the empty directory `parent` in `top`, and counts them.
fn fill(txn: &mut dyn Txn, top: u64, parent: u64, names: &[String]) -> Result<(), StoreError> {
    let missing = || StoreError::Damaged(format!("a record of directory {parent} is missing"));
    let (count, kind) = (names.len() as u64, FileKind::File as i32);
    let mut meta = records::meta(txn)?.ok_or_else(missing)?;
    let directory = records::inode(txn, parent)?.ok_or_else(missing)?;
    let owners = [Owner::user(directory.uid), Owner::group(directory.gid)];
    let file = Inode { kind, mode: 0o644, nlink: 1, size: 0, parent, ..directory.clone() }.encode_to_vec();
    for (inode, name) in (meta.next_inode..).zip(names) {
        txn.put(Table::Inode, &key::one(inode), &file)?;
        let dentry = Dentry { inode, kind }.encode_to_vec();
        txn.put(Table::Dentry, &key::named(parent, name.as_bytes()), &dentry)?;
    }
    txn.put(Table::Inode, &key::one(parent), &Inode { entries: count, ..directory }.encode_to_vec())?;
    for above in [parent, top, ROOT_INODE] {
        let mut usage = records::tree(txn, above)?.ok_or_else(missing)?;
        usage.inodes += count;
        txn.put(Table::DirUsage, &key::one(above), &usage.encode_to_vec())?;
    }
    // While the owners are being counted, the mark is below these inodes.
    if meta.owners_counted_below > meta.next_inode {
        for owner in owners {
            let mut total: OwnerTotal = Record::Total.get(txn, owner)?.ok_or_else(missing)?;
            total.inodes += count;
            txn.put(Table::Meta, &Record::Total.key(owner), &total.encode_to_vec())?;
        }
    }
    meta.next_inode += count;
    meta.files += count;
    txn.put(Table::Meta, b"", &meta.encode_to_vec())
}

/// Purges the whole log: it does not have the files, so a namenode that joins has to get the store.
fn purge_log(dir: &Path, store: &RedbStore) -> Result<()> {
    let view = store.snapshot()?;
    let record = |name: &[u8]| view.get(Table::Raft, name)?.context("the namenode has never run");
    let (_, _, members): Membership = postcard::from_bytes(&record(b"membership")?)?;
    ensure!(members.len() == 1, "the cluster has {} namenodes; want one", members.len());
    let (term, index) = postcard::from_bytes(&record(b"applied")?)?;
    let applied = Position { index, term };
    let log = Log::open(&dir.join("log"), LogOptions::default(), disk::real())?;
    ensure!(log.last() == Some(applied), "the store lags behind the log; start the namenode and stop it");
    let (done, purged) = std::sync::mpsc::channel();
    log.purge(applied, Box::new(move |result| drop(done.send(result))))?;
    Ok(purged.recv()??)
}

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [dir, files] = arguments.as_slice() else { bail!("want DIR FILES") };
    let (dir, files): (_, u64) = (Path::new(dir), files.parse().context("FILES is a number")?);
    ensure!(dir.join("store.redb").exists(), "{} has no store", dir.display());
    let _lock = disk::real().lock(&dir.join("lock")).context("locking DIR; stop its namenode")?;
    let store = RedbStore::open(&dir.join("store.redb"), CACHE_BYTES, disk::real())?;
    purge_log(dir, &store)?;
    let begun = Instant::now();
    let (top, directories) = make_directories(&store, files.div_ceil(FILES_A_DIRECTORY))?;
    let names: Vec<String> = (0..FILES_A_DIRECTORY).map(|file| format!("file-{file:04}.dat")).collect();
    let mut left = files;
    for batch in directories.chunks(BATCH) {
        store.write(Durability::Durable, &mut |txn| {
            batch.iter().try_for_each(|&parent| {
                let count = left.min(FILES_A_DIRECTORY);
                left -= count;
                fill(txn, top, parent, &names[..count as usize])
            })
        })?;
    }
    store.checkpoint()?;
    let seconds = begun.elapsed().as_secs_f64();
    println!("{files} files made in {seconds:.1} s, {:.0}/s", files as f64 / seconds);
    if files <= CHECKED_FILES {
        let problems = cairn_metadata::check::check(&*store.snapshot()?)?;
        ensure!(problems.is_empty(), "the namespace is not sound: {problems:?}");
        println!("the namespace is sound");
    }
    Ok(())
}
