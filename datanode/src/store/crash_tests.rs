//! The store on a disk that loses unsynced data, fails syncs and rots: data acknowledged as synced is there,
//! and bytes that were not written are never served.

mod classes;
mod journals;
mod read_only;

use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cairn_proto::ErrorCode;
use cairn_proto::checksum::BlockCrc;
use cairn_proto::data::Append;
use cairn_simulated_disk::{DiskSession, Operation, SimulatedDisk};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::tests::copy_in;
use super::*;

const DIR: &str = "/data";
const SEEDS: u64 = 60;

/// Random values from a seed.
struct Random(StdRng);

impl Random {
    fn new(seed: u64) -> Random {
        Random(StdRng::seed_from_u64(seed))
    }

    fn below(&mut self, end: u64) -> u64 {
        if end == 0 { 0 } else { self.0.next_u64() % end }
    }

    fn bytes(&mut self, length: u64) -> Vec<u8> {
        let mut bytes = vec![0; length as usize];
        self.0.fill_bytes(&mut bytes);
        bytes
    }
}

/// One chunk as its writer knows it.
#[derive(Debug, Default)]
struct Model {
    bytes: Vec<u8>,
    /// Bytes that were acknowledged as synced.
    synced: u64,
    /// The seal that was acknowledged.
    sealed: Option<Seal>,
    /// Length of a seal whose outcome is unknown.
    sealing: Option<u64>,
    /// Its deletion was requested: the chunk may come back after a crash, until it is deleted again.
    deleted: bool,
}

/// The machine, its disk and its one connection.
struct Machine {
    disk: SimulatedDisk,
    mount: Arc<DiskSession>,
    stream: Arc<TcpStream>,
    _peer: TcpStream,
}

impl Machine {
    fn new(seed: u64) -> Machine {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = Arc::new(TcpStream::connect(listener.local_addr().unwrap()).unwrap());
        let (peer, _) = listener.accept().unwrap();
        let disk = SimulatedDisk::new(seed);
        // A file system of its own from the start: one that appears later would count as another disk.
        disk.limit(DIR, 1 << 40);
        Machine { mount: Arc::new(disk.mount()), disk, stream, _peer: peer }
    }

    fn open(&mut self) -> Result<Store> {
        self.mount = Arc::new(self.disk.mount());
        let dirs = vec![PathBuf::from(DIR)];
        let config = StoreConfig { dirs, disk: self.mount.clone(), ..StoreConfig::default() };
        let store = Store::open(&config)?;
        store.adopt_cluster("test")?;
        store.check_all(|| false);
        Ok(store)
    }

    /// Opens and checks the store, through further crashes now and then.
    fn start(&mut self, random: &mut Random, context: &str) -> Store {
        for _ in 0..2 {
            // A first start makes 256 directories.
            self.disk.cut_after(random.below(600));
            let opened = self.open();
            self.disk.cut_after(u64::MAX / 2);
            match opened {
                Ok(store) if !self.mount.is_dead() => return store,
                Err(error) if !self.mount.is_dead() => panic!("{context}: {error}"),
                _ => self.disk.crash(),
            }
        }
        self.open().unwrap_or_else(|error| panic!("{context}: {error}"))
    }

    fn appender(&self, store: &Store, chunk: u64, length: u64) -> Result<Appender> {
        store.open_appender(chunk, length, &self.stream)
    }
}

/// Appends to the bytes that the model holds already.
fn append(appender: &mut Appender, model: &[u8], data: &[u8]) -> Result<()> {
    let mut tail = BlockCrc::default();
    tail.append(model);
    let crcs = tail.append(data);
    match appender
        .admit(&Append { offset: model.len() as u64, crcs: crcs.clone(), ..Append::default() }, data)?
    {
        AppendDecision::New { tail } => appender.write(tail, &crcs, Vec::new(), &data.to_vec().into()),
        AppendDecision::Held => panic!("held before it was appended"),
    }
}

fn read_all(replica: &Arc<Replica>) -> Result<Vec<u8>> {
    let (mut scratch, mut out) = (ReadBuffers::default(), Vec::new());
    let length = replica.length() as usize;
    while out.len() < length {
        let range = replica.read(out.len() as u64, (length - out.len()).min(200_000), &mut scratch)?;
        out.extend_from_slice(scratch.bytes(range));
    }
    Ok(out)
}

/// Checks that the files of each replica are what the index has said at the start.
fn assert_index_is_right(store: &Store, context: &str) {
    let before = store.inventory_page(0, usize::MAX);
    for report in &before.replicas {
        store.get(report.chunk).unwrap_or_else(|error| panic!("{context}: {error}"));
    }
    assert_eq!(store.inventory_page(0, usize::MAX), before, "{context}");
}

impl Model {
    /// One random operation. An error is one of a dead disk.
    fn step(&mut self, machine: &Machine, store: &Store, chunk: u64, random: &mut Random) -> Result<()> {
        let length = self.bytes.len() as u64;
        if self.deleted {
            return store.delete(chunk);
        }
        if self.sealed.is_some() {
            return match random.below(4) {
                0 => {
                    // Copied in again, as after a report that it was bad.
                    store.reports().bad(chunk, "test");
                    copy_in(store, chunk, &self.bytes).map(drop)
                }
                1 => {
                    self.deleted = true;
                    store.delete(chunk)
                }
                _ => Ok(()),
            };
        }
        match random.below(9) {
            8 => {
                // A log, whose lines get into the journal.
                let mut appender = machine.appender(store, chunk, length)?;
                for _ in 0..random.below(12) {
                    let longest = if random.below(8) == 0 { 30_000 } else { 300 };
                    let size = 1 + random.below(longest);
                    let data = random.bytes(size);
                    let appended = append(&mut appender, &self.bytes, &data);
                    self.bytes.extend_from_slice(&data);
                    appended?;
                    if random.below(8) > 0 {
                        self.synced = appender.sync()?;
                    }
                }
            }
            0 if length > 0 => {
                self.sealing = Some(random.below(length) + 1);
                let seal = store.seal(chunk, self.sealing.unwrap())?;
                self.bytes.truncate(seal.length as usize);
                self.synced = seal.length;
                self.sealed = Some(seal);
            }
            1 if length == 0 => {
                self.bytes = random.bytes(200_000);
                self.sealing = Some(self.bytes.len() as u64);
                self.sealed = Some(copy_in(store, chunk, &self.bytes)?);
                self.synced = self.bytes.len() as u64;
            }
            2 | 3 if length > 0 => self.synced = machine.appender(store, chunk, length)?.sync()?,
            _ => {
                let size = if random.below(3) == 0 { random.below(150_000) } else { random.below(2_000) } + 1;
                let data = random.bytes(size);
                let mut appender = machine.appender(store, chunk, length)?;
                let appended = append(&mut appender, &self.bytes, &data);
                // The append may be complete although it returned an error.
                self.bytes.extend_from_slice(&data);
                appended?;
            }
        }
        Ok(())
    }

    /// Checks the replica that a start found, and continues from there.
    fn verify(&mut self, store: &Store, chunk: u64, context: &str) {
        let context = format!("{context}, chunk {chunk}");
        let replica = match store.get(chunk) {
            Ok(replica) => replica,
            Err(error) => {
                assert_eq!(error.code, ErrorCode::ChunkNotFound, "{context}: {error}");
                assert!(self.deleted || self.synced == 0, "{context}: gone, {} were synced", self.synced);
                *self = Model { deleted: self.deleted, ..Model::default() };
                return;
            }
        };
        let length = replica.length();
        match replica.phase() {
            ReplicaState::Damaged => {
                assert!(self.deleted || self.synced == 0, "{context}: damaged, {} were synced", self.synced);
                store.delete(chunk).unwrap();
                *self = Model { deleted: self.deleted, ..Model::default() };
                return;
            }
            ReplicaState::Sealed => {
                let at = self.sealed.map(|seal| seal.length).or(self.sealing);
                assert_eq!(Some(length), at, "{context}: sealed at another length");
                self.bytes.truncate(length as usize);
                assert_eq!(replica.seal_record().unwrap().blake3, *blake3::hash(&self.bytes).as_bytes());
                self.sealed = replica.seal_record();
            }
            ReplicaState::Open => assert_eq!(self.sealed, None, "{context}: not sealed any more"),
            other => panic!("{context}: {other:?} after the check"),
        }
        assert!(length >= self.synced, "{context}: {length} of {} synced bytes", self.synced);
        assert!(length <= self.bytes.len() as u64, "{context}: longer than what was written");
        self.bytes.truncate(length as usize);
        assert!(read_all(&replica).unwrap() == self.bytes, "{context}: other bytes than were written");
        self.synced = length;
        self.sealing = None;
    }
}

#[test]
fn synced_bytes_survive_every_crash_and_unwritten_bytes_are_never_served() {
    for seed in 0..SEEDS {
        let mut random = Random::new(seed);
        let mut machine = Machine::new(seed);
        let mut store = machine.start(&mut random, &format!("seed {seed}"));
        let mut models: Vec<Model> = (0..4).map(|_| Model::default()).collect();
        for life in 0..5 {
            let context = format!("seed {seed}, life {life}");
            machine.disk.cut_after(random.below(150));
            for _ in 0..random.below(40) {
                let chunk = random.below(models.len() as u64);
                if let Err(error) = models[chunk as usize].step(&machine, &store, chunk, &mut random) {
                    assert!(machine.mount.is_dead(), "{context}, chunk {chunk}: {error}");
                    break;
                }
            }
            match random.below(4) {
                0 => {
                    // A clean stop, if the power lasts.
                    store.close();
                    if !machine.mount.is_dead() {
                        models.iter_mut().for_each(|model| model.synced = model.bytes.len() as u64);
                    }
                    machine.disk.crash();
                }
                1 => machine.disk.kill(),
                _ => machine.disk.crash(),
            }
            drop(store);
            store = machine.start(&mut random, &context);
            assert_index_is_right(&store, &context);
            for (chunk, model) in models.iter_mut().enumerate() {
                model.verify(&store, chunk as u64, &context);
            }
        }
    }
}

#[test]
fn a_failed_sync_is_final_even_for_the_next_process() {
    let mut lost = 0;
    for seed in 0..SEEDS {
        let context = format!("seed {seed}");
        let mut random = Random::new(seed);
        let mut machine = Machine::new(seed);
        let store = machine.open().unwrap();
        let first = random.bytes(70_000);
        let mut appender = machine.appender(&store, 1, 0).unwrap();
        append(&mut appender, &[], &first).unwrap();
        assert_eq!(appender.sync().unwrap(), first.len() as u64);
        let size = random.below(100_000) + 1;
        let second = random.bytes(size);
        append(&mut appender, &first, &second).unwrap();
        let whole = [first.clone(), second].concat();
        let errno = if random.below(2) == 0 { libc::EIO } else { libc::ENOSPC };
        machine.disk.fail(DIR, Operation::Sync, errno, Some(1));
        // In a sync, or in a seal, which syncs first.
        if random.below(2) == 0 {
            appender.sync().unwrap_err();
        } else {
            store.seal(1, whole.len() as u64).unwrap_err();
        }
        assert!(appender.sync().is_err(), "{context}: acknowledged after a failed sync");
        assert!(store.seal(1, whole.len() as u64).is_err(), "{context}: sealed after a failed sync");
        if random.below(2) == 0 {
            store.close();
        }
        drop((store, appender));
        machine.disk.kill();
        let store = machine.open().unwrap();
        let claimed = store.get(1).unwrap().length();
        assert!(claimed >= first.len() as u64, "{context}: {claimed}");
        lost += u32::from(claimed < whole.len() as u64);
        drop(store);
        machine.disk.crash();
        let store = machine.open().unwrap();
        let replica = store.get(1).unwrap();
        assert!(replica.length() >= claimed, "{context}: {} of {claimed} claimed", replica.length());
        assert!(whole.starts_with(&read_all(&replica).unwrap()), "{context}");
    }
    assert!(lost > 0, "no sync lost anything: the test shows nothing");
}

#[test]
fn rot_is_never_served_as_good() {
    let mut noticed = 0;
    for seed in 0..SEEDS {
        let context = format!("seed {seed}");
        let mut random = Random::new(seed);
        let mut machine = Machine::new(seed);
        let mut store = machine.open().unwrap();
        let mut models: Vec<Model> = (0..3).map(|_| Model::default()).collect();
        for _ in 0..40 {
            let chunk = random.below(models.len() as u64);
            models[chunk as usize].step(&machine, &store, chunk, &mut random).unwrap();
        }
        for _ in 0..4 {
            for _ in 0..1 + random.below(3) {
                machine.disk.flip_somewhere(Path::new(DIR).join("chunks"));
            }
            if random.below(2) == 0 {
                if random.below(2) == 0 {
                    store.close();
                }
                drop(store);
                machine.disk.kill();
                store = machine.open().unwrap_or_else(|error| panic!("{context}: {error}"));
            }
            for (chunk, model) in models.iter().enumerate() {
                let Ok(replica) = store.get(chunk as u64) else { continue };
                match read_all(&replica) {
                    Ok(bytes) => assert!(model.bytes.starts_with(&bytes), "{context}, chunk {chunk}"),
                    Err(_) => noticed += 1,
                }
                if let (Some(was), Some(is)) = (model.sealed, replica.seal_record()) {
                    // With a damaged seal, its good blocks are still served, but it is known to be bad.
                    let known = store.reports().is_bad(chunk as u64);
                    assert!(
                        was == is || known,
                        "{context}, chunk {chunk}: another seal: {is:?}, not {was:?}"
                    );
                }
            }
        }
    }
    assert!(noticed > 0);
}

#[test]
fn a_full_volume_takes_no_more_and_loses_nothing() {
    let mut random = Random::new(1);
    let mut machine = Machine::new(1);
    machine.disk.limit(DIR, 500_000);
    let store = machine.open().unwrap();
    let mut model = Vec::new();
    let mut appender = machine.appender(&store, 1, 0).unwrap();
    let full = loop {
        let data = random.bytes(30_000);
        match append(&mut appender, &model, &data) {
            Ok(()) => model.extend_from_slice(&data),
            Err(error) => break error,
        }
    };
    assert_eq!(full.code, ErrorCode::DiskFull);
    assert!(!store.dirs()[0].is_fenced());
    appender.sync().unwrap();
    assert!(read_all(appender.replica()).unwrap() == model);
    machine.disk.limit(DIR, 900_000);
    let data = random.bytes(30_000);
    append(&mut appender, &model, &data).unwrap();
    drop(appender);
    machine.disk.crash();
    drop(store);
    let store = machine.open().unwrap();
    assert!(read_all(&store.get(1).unwrap()).unwrap()[..model.len()] == model);
}

#[test]
fn a_read_only_or_failing_disk_is_fenced() {
    for (operation, errno) in
        [(Operation::Write, libc::EROFS), (Operation::Write, libc::EIO), (Operation::Sync, libc::EIO)]
    {
        let mut machine = Machine::new(1);
        let store = machine.open().unwrap();
        let mut appender = machine.appender(&store, 1, 0).unwrap();
        append(&mut appender, &[], b"abc").unwrap();
        machine.disk.fail(DIR, operation, errno, None);
        let failed = append(&mut appender, b"abc", b"def").and_then(|()| appender.sync());
        assert_eq!(failed.unwrap_err().code, ErrorCode::DiskFailed);
        assert!(store.dirs()[0].is_fenced());
        assert_eq!(store.space().failed_dirs, 1);
    }
}

#[test]
fn a_bad_sector_costs_the_replica_and_a_disk_that_reads_or_writes_nothing_is_fenced() {
    let mut machine = Machine::new(1);
    let store = machine.open().unwrap();
    let mut appender = machine.appender(&store, 1, 0).unwrap();
    append(&mut appender, &[], b"abc").unwrap();
    machine.disk.fail(store.dirs()[0].data_path(1), Operation::Read, libc::EIO, None);
    assert_eq!(read_all(appender.replica()).unwrap_err().code, ErrorCode::DiskFailed);
    assert!(!store.dirs()[0].is_fenced(), "a bad sector is not a bad disk");
    for operation in [Operation::Read, Operation::Write] {
        let mut machine = Machine::new(1);
        let store = machine.open().unwrap();
        let mut appender = machine.appender(&store, 1, 0).unwrap();
        append(&mut appender, &[], b"abc").unwrap();
        machine.disk.fail(store.dirs()[0].data_path(1), Operation::Read, libc::EIO, None);
        machine.disk.fail(DIR, operation, libc::EIO, None);
        assert_eq!(read_all(appender.replica()).unwrap_err().code, ErrorCode::DiskFailed);
        assert!(store.dirs()[0].is_fenced(), "{operation:?}");
        assert_eq!(store.failed_directories().len(), 1);
    }
    // The first read finds the failure, also if that is a seal's.
    let mut machine = Machine::new(1);
    let store = machine.open().unwrap();
    let mut appender = machine.appender(&store, 1, 0).unwrap();
    append(&mut appender, &[], b"abc").unwrap();
    drop(appender);
    machine.disk.fail(DIR, Operation::Read, libc::EIO, None);
    assert_eq!(store.seal(1, 3).unwrap_err().code, ErrorCode::DiskFailed);
    assert!(store.dirs()[0].is_fenced(), "sealing");
}

#[test]
fn a_sector_that_a_start_cannot_read_costs_its_replica_only() {
    for file in ["crc", "data"] {
        let mut machine = Machine::new(1);
        let store = machine.open().unwrap();
        for chunk in [1, 2] {
            let mut appender = machine.appender(&store, chunk, 0).unwrap();
            append(&mut appender, &[], b"abc").unwrap();
            appender.sync().unwrap();
        }
        drop(store);
        machine.disk.crash();
        let bad = format!("{DIR}/chunks/01/0000000000000001.{file}");
        machine.disk.fail(bad, Operation::Read, libc::EIO, None);
        let store = machine.open().unwrap();
        assert_eq!(store.failed_directories(), [], "{file}");
        assert_eq!(store.get(1).unwrap().phase(), ReplicaState::Damaged, "{file}");
        assert_eq!(read_all(&store.get(2).unwrap()).unwrap(), b"abc");
    }
}

#[test]
fn a_failed_create_or_copy_leaves_no_files() {
    const CHECKSUMS: &str = "/data/chunks/05/0000000000000005.crc";
    let mut machine = Machine::new(7);
    let store = machine.open().unwrap();
    let there = |machine: &Machine| machine.disk.files("/data/chunks");
    for file in ["/data/chunks/05/0000000000000005.data", CHECKSUMS] {
        machine.disk.fail(file, Operation::Write, libc::ENOSPC, Some(1));
        assert_eq!(machine.appender(&store, 5, 0).unwrap_err().code, ErrorCode::DiskFull, "{file}");
        assert_eq!(there(&machine), Vec::<PathBuf>::new(), "{file}");
    }
    machine.disk.limit(DIR, 1 << 20);
    let used = (1 << 20) - store.space().available;
    machine.disk.limit(DIR, used + 1);
    assert_eq!(machine.appender(&store, 5, 0).unwrap_err().code, ErrorCode::DiskFull, "the header");
    assert_eq!(there(&machine), Vec::<PathBuf>::new());
    machine.disk.limit(DIR, 1 << 20);
    let mut incoming = store.incoming(5, 3, &[], false).unwrap().unwrap();
    incoming.write(b"abc").unwrap();
    machine.disk.fail(CHECKSUMS, Operation::Write, libc::ENOSPC, Some(1));
    assert_eq!(incoming.finish(&store, &[]).unwrap_err().code, ErrorCode::DiskFull);
    assert_eq!(there(&machine), Vec::<PathBuf>::new());
    copy_in(&store, 5, b"abc").unwrap();
    assert_eq!(there(&machine).len(), 2);
    // A replacement that fails leaves the existing replica as it was.
    let mut again = store.incoming(5, 3, &[], true).unwrap().unwrap();
    again.write(b"abc").unwrap();
    machine.disk.fail(CHECKSUMS, Operation::Write, libc::ENOSPC, Some(1));
    assert_eq!(again.finish(&store, &[]).unwrap_err().code, ErrorCode::DiskFull);
    assert_eq!(read_all(&store.get(5).unwrap()).unwrap(), b"abc");
    drop(store);
    let store = machine.open().unwrap();
    assert_eq!(read_all(&store.get(5).unwrap()).unwrap(), b"abc");
}

#[test]
fn a_start_reads_only_the_replicas_that_were_open_or_changing() {
    let mut lost = 0;
    for seed in 0..20 {
        let mut machine = Machine::new(seed);
        let store = machine.open().unwrap();
        for chunk in 1..=20 {
            if chunk == 11 {
                // As the kernel does after half a minute.
                store.dirs()[0].index.sync(&store.dirs()[0]);
            }
            append(&mut machine.appender(&store, chunk, 0).unwrap(), &[], b"abc").unwrap();
            store.seal(chunk, 3).unwrap();
        }
        let before = store.inventory_page(0, 100);
        for (chunk, suffix) in (1..=10).flat_map(|chunk| [(chunk, "crc"), (chunk, "data")]) {
            let path = format!("{DIR}/chunks/{chunk:02x}/{chunk:016x}.{suffix}");
            machine.disk.fail(path, Operation::Read, libc::EIO, None);
        }
        machine.disk.crash();
        drop(store);
        let store = machine.open().unwrap();
        assert_eq!(store.inventory_page(0, 100), before, "seed {seed}");
        lost += (11..=20).filter(|&chunk| store.find(chunk).unwrap().is_confirmed()).count();
        // The first use finds what the start has not looked for.
        assert!(read_all(&store.get(1).unwrap()).is_err() && store.reports().is_bad(1), "seed {seed}");
    }
    assert!(lost > 0, "no entry was lost: the test shows nothing");
}

#[test]
fn no_crash_and_no_error_leaves_an_entry_for_other_files() {
    const INDEX: &str = "/data/tmp/INDEX";
    let mut indexed = 0;
    for seed in 0..SEEDS {
        let mut random = Random::new(seed);
        let mut machine = Machine::new(seed);
        let mut store = machine.open().unwrap();
        for life in 0..6 {
            machine.disk.cut_after(random.below(200));
            // The same few chunks again and again, with other bytes each time.
            for _ in 0..random.below(30) {
                let (chunk, length) = (random.below(3), 1 + random.below(300));
                let data = random.bytes(length);
                // Whether it succeeds or not, the index has to stay right.
                let _ = match random.below(21) {
                    0..5 => store.delete(chunk),
                    5..10 => copy_in(&store, chunk, &data).map(drop),
                    10..15 => machine.appender(&store, chunk, 0).and_then(|mut appender| {
                        append(&mut appender, &[], &data)?;
                        appender.sync().map(drop)
                    }),
                    15..20 => store.get(chunk).and_then(|open| store.seal(chunk, open.length())).map(drop),
                    _ => {
                        let operation = [Operation::Write, Operation::Sync][random.below(2) as usize];
                        machine.disk.mend(INDEX);
                        machine.disk.fail(INDEX, operation, libc::ENOSPC, Some(1));
                        Ok(())
                    }
                };
                assert!(machine.mount.is_dead() || !store.dirs()[0].is_fenced(), "seed {seed}");
            }
            machine.disk.mend(INDEX);
            if random.below(3) == 0 {
                machine.disk.kill()
            } else {
                machine.disk.crash()
            }
            drop(store);
            machine.disk.cut_after(u64::MAX / 2);
            store = machine.open().unwrap();
            indexed += (0..3).filter(|&chunk| store.find(chunk).is_ok_and(|one| !one.is_confirmed())).count();
            assert_index_is_right(&store, &format!("seed {seed}, life {life}"));
        }
    }
    assert!(indexed > 0, "no start used the index: the test shows nothing");
}
