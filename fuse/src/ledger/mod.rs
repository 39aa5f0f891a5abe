//! A map in a file in memory, which is whole at whatever moment its process is killed.
//!
//! The file begins with the offset of the first change that counts. Each change is appended with its length and a checksum;
//! one that is cut short is the end. When most changes are outdated, the entries are written once more, before the others if
//! there is room, and the offset moves to them. A range between the header and the changes is reserved for the replay log.

pub(crate) mod entries;
pub(crate) mod replay_memory;

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use bytes::{Buf, BufMut};
use cairn_proto::checksum::crc32c;
use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::memfd::{MFdFlags, memfd_create};
use parking_lot::Mutex;
use prost::Message;

/// Beginning of the file. The last byte is the version of the format (`docs/internals/formats/ledger.md`).
const MAGIC: [u8; 8] = *b"cairnml\x01";
/// The version while the reserved range is in use. A successor that knows only the first would lose its content unnoticed.
const WITH_RESERVED: u8 = 2;
/// Offset of the reserved range.
pub(super) const RESERVED_AT: u64 = 4096;
/// Bytes that no reader takes for a change.
const END_MARK: [u8; 8] = [0; 8];
/// Size of the magic number and the offset.
const HEADER_BYTES: u64 = 16;
/// Size of a change without its value: length, checksum, key, and whether it has a value.
const CHANGE_BYTES: usize = 4 + 4 + 24 + 1;
/// Size of outdated changes up to which they are left where they are.
const SLACK_BYTES: u64 = 256 << 10;

/// The kind of an entry, and two numbers that tell entries of that kind apart.
pub(crate) type Key = [u64; 3];

/// The ledger of one mount.
pub(crate) struct Ledger {
    file: File,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    entries: HashMap<Key, Vec<u8>>,
    /// Size of the entries as changes.
    live_bytes: u64,
    /// The first offset that changes may have.
    floor: u64,
    start: u64,
    end: u64,
    /// The file is left as it is: a successor has it, or it could not be written.
    is_frozen: bool,
}

impl Ledger {
    /// Creates an empty ledger.
    pub(crate) fn create() -> io::Result<Ledger> {
        let file = File::from(memfd_create(c"cairn-ledger", MFdFlags::MFD_CLOEXEC)?);
        file.write_all_at(&[MAGIC, HEADER_BYTES.to_le_bytes()].concat(), 0)?;
        Ledger::open(file)
    }

    #[cfg(test)]
    pub(crate) fn for_tests() -> Arc<Ledger> {
        Arc::new(Ledger::create().unwrap())
    }

    /// Reads the ledger of a process that has ended, and goes on with it.
    pub(crate) fn open(file: File) -> io::Result<Ledger> {
        let (mut header, size) = ([0; HEADER_BYTES as usize], file.metadata()?.len());
        let is_read = file.read_exact_at(&mut header, 0).is_ok();
        let start = (&header[8..]).get_u64_le();
        let is_known = header[..7] == MAGIC[..7] && (MAGIC[7]..=WITH_RESERVED).contains(&header[7]);
        if !is_read || !is_known || !(HEADER_BYTES..=size).contains(&start) {
            return Err(io::Error::other("its ledger is incomplete, or of a later version"));
        }
        let mut bytes = vec![0; (size - start) as usize];
        file.read_exact_at(&mut bytes, start)?;
        let (mut state, mut rest) = (State { floor: start, start, ..State::default() }, &bytes[..]);
        while let Some((key, value)) = next_change(&mut rest) {
            state.apply(key, value.map(<[u8]>::to_vec));
        }
        state.end = size - rest.len() as u64;
        file.set_len(state.end)?;
        Ok(Ledger { file, state: Mutex::new(state) })
    }

    /// Returns the file, for a keeper or a successor.
    pub(crate) fn file(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }

    /// Reserves so many bytes at [`RESERVED_AT`], and fills them with zeros.
    pub(super) fn reserve(&self, bytes: u64) -> io::Result<()> {
        let mut state = self.state.lock();
        if state.is_frozen {
            return Err(io::Error::other("the ledger could not be written"));
        }
        state.floor = RESERVED_AT + bytes;
        self.set_version(WITH_RESERVED)
            .and_then(|()| self.compact(&mut state))
            .inspect_err(|error| self.give_up(&mut state, error))?;
        punch(&self.file, RESERVED_AT..state.floor)
    }

    /// Goes on with a range that is reserved. False: it is not.
    pub(super) fn keep_reserved(&self, bytes: u64) -> bool {
        let (mut state, end) = (self.state.lock(), RESERVED_AT.saturating_add(bytes));
        state.floor = state.floor.min(end);
        state.floor == end
    }

    fn set_version(&self, version: u8) -> io::Result<()> {
        self.file.write_all_at(&[version], 7)
    }

    /// Returns the entries of one kind, in the order of their keys.
    pub(crate) fn all<T: Message + Default>(&self, kind: u64) -> io::Result<Vec<(Key, T)>> {
        let state = self.state.lock();
        let mut found: Vec<_> = state.entries.iter().filter(|(key, _)| key[0] == kind).collect();
        found.sort_unstable();
        found
            .into_iter()
            .map(|(key, value)| Ok((*key, T::decode(&value[..]).map_err(io::Error::other)?)))
            .collect()
    }

    /// Adds or replaces an entry.
    pub(crate) fn put(&self, key: Key, value: &impl Message) {
        self.change(key, Some(value.encode_to_vec()));
    }

    /// Removes an entry, if there is one.
    pub(crate) fn remove(&self, key: Key) {
        self.change(key, None);
    }

    /// Keeps later changes from the file, or lets them in again together with those so far.
    pub(crate) fn set_frozen(&self, is_frozen: bool) {
        let mut state = self.state.lock();
        state.is_frozen = is_frozen;
        // A process that leaves has nothing in the reserved range, so any version may follow it.
        let changed = match is_frozen {
            true => self.set_version(MAGIC[7]),
            false => self.set_version(WITH_RESERVED).and_then(|()| self.compact(&mut state)),
        };
        if let Err(error) = changed {
            self.give_up(&mut state, &error);
        }
    }

    /// Whether the file has all changes.
    pub(crate) fn is_current(&self) -> bool {
        !self.state.lock().is_frozen
    }

    fn change(&self, key: Key, value: Option<Vec<u8>>) {
        let mut state = self.state.lock();
        if state.entries.get(&key) == value.as_ref() {
            return;
        }
        let mut bytes = Vec::new();
        put_change(&mut bytes, key, value.as_deref());
        state.apply(key, value);
        if !state.is_frozen
            && let Err(error) = self.append(&mut state, &bytes)
        {
            self.give_up(&mut state, &error);
        }
    }

    fn append(&self, state: &mut State, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all_at(bytes, state.end)?;
        state.end += bytes.len() as u64;
        if state.end - state.start > 2 * state.live_bytes + SLACK_BYTES {
            self.compact(state)
        } else {
            Ok(())
        }
    }

    fn compact(&self, state: &mut State) -> io::Result<()> {
        let mut bytes = Vec::with_capacity(state.live_bytes as usize);
        state.entries.iter().for_each(|(key, value)| put_change(&mut bytes, *key, Some(value)));
        bytes.extend(END_MARK);
        // The file's length must not grow for ever: it counts for `ulimit -f`.
        let start = if state.floor + bytes.len() as u64 <= state.start {
            state.floor
        } else {
            state.end.max(state.floor)
        };
        self.file.write_all_at(&bytes, start)?;
        // Within one page, so it is written whole or not at all.
        self.file.write_all_at(&start.to_le_bytes(), MAGIC.len() as u64)?;
        (state.start, state.end) = (start, start + state.live_bytes);
        self.file.set_len(state.end)?;
        // Only memory depends on it.
        let _ = punch(&self.file, state.floor..start);
        Ok(())
    }

    /// A successor must not go on with an outdated ledger: it would not report losses.
    fn give_up(&self, state: &mut State, error: &io::Error) {
        tracing::error!(%error, "ledger not written: the mount will not outlive this process; mount it again");
        state.is_frozen = true;
        let _ = self.set_version(0);
    }
}

impl State {
    fn apply(&mut self, key: Key, value: Option<Vec<u8>>) {
        let size = |value: &Vec<u8>| (CHANGE_BYTES + value.len()) as u64;
        self.live_bytes += value.as_ref().map_or(0, size);
        let old = match value {
            Some(value) => self.entries.insert(key, value),
            None => self.entries.remove(&key),
        };
        self.live_bytes -= old.as_ref().map_or(0, size);
    }
}

/// Frees the memory of a range, which then reads as zeros.
pub(super) fn punch(file: &File, range: Range<u64>) -> io::Result<()> {
    let mode = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
    Ok(fallocate(file, mode, range.start as i64, (range.end - range.start) as i64)?)
}

fn put_change(bytes: &mut Vec<u8>, key: Key, value: Option<&[u8]>) {
    let at = bytes.len();
    bytes.reserve(CHANGE_BYTES + value.map_or(0, <[u8]>::len));
    bytes.put_u64_le(0);
    key.into_iter().for_each(|number| bytes.put_u64_le(number));
    bytes.put_u8(value.is_some().into());
    bytes.put_slice(value.unwrap_or_default());
    let (mut head, body) = bytes[at..].split_at_mut(8);
    head.put_u32_le(body.len() as u32);
    head.put_u32_le(crc32c(body));
}

/// Takes the first change off `rest`, if it is whole.
fn next_change<'a>(rest: &mut &'a [u8]) -> Option<(Key, Option<&'a [u8]>)> {
    let mut bytes = *rest;
    let (length, checksum) = (bytes.try_get_u32_le().ok()?, bytes.try_get_u32_le().ok()?);
    let mut body = bytes.split_off(..length as usize).filter(|body| crc32c(body) == checksum)?;
    let key = [body.try_get_u64_le().ok()?, body.try_get_u64_le().ok()?, body.try_get_u64_le().ok()?];
    let has_value = body.try_get_u8().ok()? == 1;
    *rest = bytes;
    Some((key, has_value.then_some(body)))
}

/// A value that is in the ledger until it is dropped.
pub(crate) struct Recorded<T> {
    ledger: Arc<Ledger>,
    key: Key,
    value: Mutex<T>,
}

impl<T: Message + Clone + PartialEq> Recorded<T> {
    /// Puts a value into the ledger.
    pub(crate) fn new(ledger: &Arc<Ledger>, key: Key, value: T) -> Recorded<T> {
        ledger.put(key, &value);
        Recorded { ledger: Arc::clone(ledger), key, value: Mutex::new(value) }
    }

    /// Returns the value.
    pub(crate) fn get(&self) -> T {
        self.value.lock().clone()
    }

    /// Changes the value, here and in the ledger.
    pub(crate) fn update<R>(&self, change: impl FnOnce(&mut T) -> R) -> R {
        let mut value = self.value.lock();
        let before = value.clone();
        let result = change(&mut value);
        if *value != before {
            self.ledger.put(self.key, &*value);
        }
        result
    }
}

impl<T> Drop for Recorded<T> {
    fn drop(&mut self) {
        self.ledger.remove(self.key);
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    fn reopened(ledger: &Ledger) -> Ledger {
        Ledger::open(ledger.file.try_clone().unwrap()).unwrap()
    }

    #[test]
    fn a_change_that_is_cut_short_at_any_byte_is_not_there_and_hides_no_later_one() {
        for missing in 1..=CHANGE_BYTES as u64 + 5 {
            let ledger = Ledger::create().unwrap();
            ledger.put([1, 7, 0], &"old".to_owned());
            ledger.put([1, 8, 0], &"gone".to_owned());
            ledger.remove([1, 8, 0]);
            ledger.put([1, 7, 0], &"new".to_owned());
            ledger.file.set_len(ledger.state.lock().end - missing).unwrap();
            let successor = reopened(&ledger);
            successor.put([1, 9, 0], &String::new());
            let found = reopened(&successor).all::<String>(1).unwrap();
            assert_eq!(found, [([1, 7, 0], "old".into()), ([1, 9, 0], String::new())], "{missing}");
        }
    }

    #[test]
    fn the_bytes_are_those_that_other_versions_read() {
        let ledger = Ledger::create().unwrap();
        ledger.put([3, 2, 1], &7_u64);
        let body = [&[3, 2, 1].map(u64::to_le_bytes).concat()[..], &[1, 8, 7]].concat();
        let expected =
            [b"cairnml\x01\x10\0\0\0\0\0\0\0\x1b\0\0\0", &crc32c(&body).to_le_bytes()[..], &body].concat();
        let mut found = [0; 100];
        let length = ledger.file.read_at(&mut found, 0).unwrap();
        assert_eq!(found[..length], expected);
    }

    #[test]
    fn its_length_and_memory_follow_its_entries_and_not_their_changes() {
        let ledger = Arc::new(Ledger::create().unwrap());
        let stays = Recorded::new(&ledger, [2, 0, 0], 0_u64);
        for number in 1..=30_000 {
            drop(Recorded::new(&ledger, [2, number, 0], number));
            stays.update(|value| *value = number);
        }
        assert!(ledger.file.metadata().unwrap().len() < 3 * SLACK_BYTES);
        assert!(ledger.file.metadata().unwrap().blocks() * 512 < 2 * SLACK_BYTES + (2 << 20));
        assert_eq!(reopened(&ledger).all::<u64>(2).unwrap(), [([2, 0, 0], 30_000)]);
    }

    #[test]
    fn a_reserved_range_outlasts_compactions_and_successors() {
        let (first, bytes) = (Ledger::create().unwrap(), 1 << 20);
        first.put([1, 0, 0], &"x".repeat(10_000));
        first.reserve(bytes).unwrap();
        first.file.write_all_at(&[7], RESERVED_AT + bytes - 1).unwrap();
        let second = reopened(&first);
        assert!(!second.keep_reserved(bytes + 1) && second.keep_reserved(bytes));
        (0..100).for_each(|length| second.put([1, 0, 0], &"y".repeat(20_000 + length)));
        let mut reserved = vec![1; bytes as usize];
        second.file.read_exact_at(&mut reserved, RESERVED_AT).unwrap();
        assert!(reserved.pop() == Some(7) && reserved.iter().all(|&byte| byte == 0));
        assert_eq!(reopened(&second).all::<String>(1).unwrap()[0].1.len(), 20_099);
    }

    #[test]
    fn changes_of_a_frozen_ledger_count_only_if_its_process_stays() {
        let ledger = Ledger::create().unwrap();
        ledger.put([1, 1, 0], &1_u64);
        ledger.set_frozen(true);
        ledger.remove([1, 1, 0]);
        ledger.put([1, 2, 0], &2_u64);
        assert_eq!(reopened(&ledger).all::<u64>(1).unwrap(), [([1, 1, 0], 1)]);
        ledger.set_frozen(false);
        assert_eq!(reopened(&ledger).all::<u64>(1).unwrap(), [([1, 2, 0], 2)]);
    }

    #[test]
    fn a_ledger_of_another_version_or_one_that_was_given_up_is_refused() {
        let ledger = Ledger::create().unwrap();
        ledger.file.write_all_at(&[3], 7).unwrap();
        assert!(Ledger::open(ledger.file.try_clone().unwrap()).is_err());
        let ledger = Ledger::create().unwrap();
        ledger.give_up(&mut ledger.state.lock(), &io::Error::other("on purpose"));
        ledger.put([1, 1, 0], &1_u64);
        assert!(Ledger::open(ledger.file.try_clone().unwrap()).is_err());
    }
}
