//! Checksummed records in shared memory, which are consistent at whatever instruction their process is killed.
//!
//! The memory is divided into segments. Records are appended to one segment at a time, and a segment is used again when all
//! its records are released. The store of a single byte, the record's state, makes a complete record visible or releases
//! it. So a kill tears no record, and a wrong checksum means that the memory is damaged
//! (`docs/internals/formats/ledger.md`).

use std::ops::Range;
use std::sync::Arc;

use bytes::{Buf, BufMut};
use cairn_proto::checksum::crc32c;

/// Memory that outlives its process: a mapped file that a keeper holds, or a simulation's vector. It starts as zeros.
///
/// Concurrent calls never name the same bytes. If the process is killed, all writes that have returned are in the memory,
/// and any part of one that has not.
pub trait SharedMemory: Send + Sync {
    /// Returns the size in bytes.
    fn size(&self) -> usize;
    /// Copies bytes out of the memory.
    fn read(&self, at: usize, into: &mut [u8]);
    /// Copies bytes into the memory.
    fn write(&self, at: usize, bytes: &[u8]);
    /// Gives a range back to the system. Each of its bytes keeps its value or becomes zero.
    fn release(&self, range: Range<usize>);
}

/// Number of segments.
pub(super) const SEGMENTS: usize = 56;
/// Size of the fields before the segments.
pub(super) const PREFIX_BYTES: usize = 4096;
/// Offset of the byte that is 1 while records are missing for lack of room.
const INCOMPLETE_AT: usize = 0;
/// Offset of the number of replays so far. It is big-endian, so that a torn increment does not lower it.
const REPLAYS_AT: usize = 4;
/// Size of a record's header: state, two lengths, their checksum, and the checksum of the content.
pub(super) const HEADER_BYTES: usize = 17;
const CONTENT_CHECKSUM_AT: usize = 13;
/// Number of sweeps after which the memory of an unused segment is given back.
const IDLE_SWEEPS: u32 = 20;

/// State after the last record of a segment.
const END: u8 = 0;
/// State of a record that is not complete yet, or released. Other states add the reasons for which it is kept.
const UNUSED: u8 = 0xa0;
/// Reason: the namenodes have not applied the change.
pub(super) const PENDING: u8 = 1;
/// Reason: the request that has made the change is not answered.
pub(super) const UNANSWERED: u8 = 2;

/// The offset of a record; `None`: there was no room for it.
pub(super) type Position = Option<usize>;

/// The room of one record: a header, a description, and data.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slot {
    pub(super) at: usize,
    description_bytes: usize,
    data_bytes: usize,
}

impl Slot {
    pub(super) fn data(&self) -> Range<usize> {
        let start = self.at + HEADER_BYTES + self.description_bytes;
        start..start + self.data_bytes
    }
}

/// A record that is kept.
pub(super) struct Found {
    pub(super) slot: Slot,
    pub(super) reasons: u8,
    pub(super) description: Vec<u8>,
}

#[derive(Clone, Copy, Default)]
struct Segment {
    /// Number of its slots that are allocated or kept.
    slots: usize,
    /// Number of sweeps since its last use.
    idle: u32,
}

/// Allocates the memory.
pub(super) struct Arena {
    memory: Arc<dyn SharedMemory>,
    segment_bytes: usize,
    segments: [Segment; SEGMENTS],
    /// Number of segments with slots.
    used: usize,
    /// The free bytes of the segment that gets the next record.
    free: Range<usize>,
    /// Number of reasons to keep records that had no room.
    missing: u32,
}

impl Arena {
    /// Continues with the memory as an earlier process has left it. Also returns the records that are kept.
    pub(super) fn open(memory: Arc<dyn SharedMemory>) -> (Arena, Vec<Found>) {
        let segment_bytes = (memory.size() - PREFIX_BYTES) / SEGMENTS;
        let segments = [Segment::default(); SEGMENTS];
        let mut arena = Arena { memory, segment_bytes, segments, used: 0, free: 0..0, missing: 0 };
        let (found, _) = arena.scan();
        found.iter().for_each(|found| arena.hold(found.slot.at));
        (arena, found)
    }

    pub(super) fn segment_bytes(&self) -> usize {
        self.segment_bytes
    }

    /// Returns the number of segments in use.
    pub(super) fn used(&self) -> usize {
        self.used
    }

    /// Returns the records that are kept, and whether none is missing or damaged.
    pub(super) fn scan(&self) -> (Vec<Found>, bool) {
        let (mut found, mut is_complete) = (Vec::new(), self.byte(INCOMPLETE_AT) == 0);
        for index in 0..SEGMENTS {
            is_complete &= self.scan_segment(self.range_of(index), &mut found);
        }
        (found, is_complete)
    }

    fn scan_segment(&self, Range { start: mut at, end }: Range<usize>, found: &mut Vec<Found>) -> bool {
        let (mut header, mut data, mut is_intact) = ([0; HEADER_BYTES], Vec::new(), true);
        while self.byte(at) != END {
            if at + HEADER_BYTES >= end {
                return false;
            }
            self.memory.read(at, &mut header);
            let mut fields = &header[..];
            let reasons = fields.get_u8() ^ UNUSED;
            let (description_bytes, data_bytes) =
                (fields.get_u32_le() as usize, fields.get_u32_le() as usize);
            let slot = Slot { at, description_bytes, data_bytes };
            if reasons > (PENDING | UNANSWERED)
                || fields.get_u32_le() != crc32c(&header[1..9])
                || slot.data().end >= end
            {
                return false;
            }
            if reasons != 0 {
                let mut description = vec![0; description_bytes];
                data.resize(data_bytes, 0);
                self.memory.read(at + HEADER_BYTES, &mut description);
                self.memory.read(slot.data().start, &mut data);
                match fields.get_u32_le() == crc32c(&description) ^ crc32c(&data) {
                    true => found.push(Found { slot, reasons, description }),
                    false => is_intact = false,
                }
            }
            at = slot.data().end;
        }
        is_intact
    }

    /// Allocates a slot, unless that takes more than `max_segments`. It has to be published or freed.
    pub(super) fn allocate(
        &mut self,
        description_bytes: usize,
        data_bytes: usize,
        max_segments: usize,
    ) -> Option<Slot> {
        // With the state that follows it.
        let needed = HEADER_BYTES + description_bytes + data_bytes + 1;
        let is_full = needed > self.free.len();
        if needed > self.segment_bytes || self.used + usize::from(is_full) > max_segments {
            return None;
        }
        if is_full {
            // The first, whose pages are most likely present.
            self.free = self.range_of(self.segments.iter().position(|segment| segment.slots == 0)?);
            self.memory.write(self.free.start, &[END]);
        }
        let slot = Slot { at: self.free.start, description_bytes, data_bytes };
        self.free.start = slot.data().end;
        self.hold(slot.at);
        let mut fields = [0; 12];
        (&mut fields[..]).put_u32_le(description_bytes as u32);
        (&mut fields[4..]).put_u32_le(data_bytes as u32);
        let checksum = crc32c(&fields[..8]);
        (&mut fields[8..]).put_u32_le(checksum);
        self.memory.write(self.free.start, &[END]);
        self.memory.write(slot.at + 1, &fields);
        self.memory.write(slot.at, &[UNUSED]);
        Some(slot)
    }

    /// Completes a record whose data is in its slot.
    pub(super) fn publish(&self, slot: Slot, description: &[u8], data_checksum: u32, reasons: u8) {
        assert_eq!(description.len(), slot.description_bytes);
        self.memory.write(slot.at + HEADER_BYTES, description);
        self.memory
            .write(slot.at + CONTENT_CHECKSUM_AT, &(crc32c(description) ^ data_checksum).to_le_bytes());
        self.memory.write(slot.at, &[UNUSED | reasons]);
    }

    /// Adds a record without data. If there is no room, the memory counts as incomplete until the record is released.
    pub(super) fn append(&mut self, description: &[u8], reasons: u8) -> Position {
        let Some(slot) = self.allocate(description.len(), 0, SEGMENTS) else {
            self.missing += reasons.count_ones();
            self.memory.write(INCOMPLETE_AT, &[1]);
            return None;
        };
        self.publish(slot, description, 0, reasons);
        Some(slot.at)
    }

    /// Removes one of the reasons to keep a record.
    pub(super) fn release(&mut self, position: Position, reason: u8) {
        let Some(at) = position else {
            self.missing -= 1;
            return self.memory.write(INCOMPLETE_AT, &[u8::from(self.missing > 0)]);
        };
        let state = self.byte(at) & !reason;
        self.memory.write(at, &[state]);
        if state == UNUSED {
            self.free(at);
        }
    }

    /// Frees a slot that is not published.
    pub(super) fn free(&mut self, at: usize) {
        let index = self.index_of(at);
        self.segments[index].slots -= 1;
        if self.segments[index].slots == 0 {
            self.used -= 1;
            if self.free.end == self.range_of(index).end {
                self.free = 0..0;
            }
        }
    }

    /// Gives back the memory of segments that have not been used for many calls.
    pub(super) fn sweep(&mut self) {
        for index in 0..SEGMENTS {
            let segment = &mut self.segments[index];
            segment.idle = if segment.slots > 0 { 0 } else { segment.idle.saturating_add(1) };
            if segment.idle == IDLE_SWEEPS {
                self.memory.write(self.range_of(index).start, &[END]);
                self.memory.release(self.range_of(index));
            }
        }
    }

    /// Counts a replay, and returns its number.
    pub(super) fn count_replay(&mut self) -> u32 {
        let mut bytes = [0; 4];
        self.memory.read(REPLAYS_AT, &mut bytes);
        let number = u32::from_be_bytes(bytes).wrapping_add(1);
        self.memory.write(REPLAYS_AT, &number.to_be_bytes());
        number
    }

    fn hold(&mut self, at: usize) {
        let segment = &mut self.segments[self.index_of(at)];
        self.used += usize::from(segment.slots == 0);
        *segment = Segment { slots: segment.slots + 1, idle: 0 };
    }

    fn index_of(&self, at: usize) -> usize {
        (at - PREFIX_BYTES) / self.segment_bytes
    }

    fn range_of(&self, index: usize) -> Range<usize> {
        let start = PREFIX_BYTES + index * self.segment_bytes;
        start..start + self.segment_bytes
    }

    fn byte(&self, at: usize) -> u8 {
        let mut byte = [0];
        self.memory.read(at, &mut byte);
        byte[0]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::Memory;

    fn small() -> (Arc<Memory>, Arena) {
        let memory = Memory::with(vec![0; PREFIX_BYTES + SEGMENTS * 64]);
        (Arc::clone(&memory), Arena::open(memory).0)
    }

    #[test]
    fn the_bytes_are_those_that_other_versions_read() {
        let (memory, mut arena) = small();
        arena.append(b"abc", PENDING);
        let lengths = [3, 0, 0, 0, 0, 0, 0, 0];
        let checksums = [crc32c(&lengths), crc32c(b"abc")].map(u32::to_le_bytes).concat();
        assert_eq!(memory.bytes()[4096..4117], [&[0xa1], &lengths[..], &checksums, b"abc\0"].concat());
    }

    #[test]
    fn damage_to_any_byte_of_a_record_is_noticed() {
        let (memory, mut arena) = small();
        let at = arena.append(b"abc", PENDING).unwrap();
        for damaged in at..at + HEADER_BYTES + 3 {
            let mut bytes = memory.bytes();
            bytes[damaged] ^= 0x10;
            assert!(!Arena::open(Memory::with(bytes)).0.scan().1, "{damaged}");
        }
    }

    #[test]
    fn a_record_without_room_makes_the_memory_incomplete_until_it_is_released() {
        let (_, mut arena) = small();
        let kept: Vec<Position> = (0..SEGMENTS).map(|_| arena.append(&[7; 40], PENDING)).collect();
        let missing = arena.append(&[7; 40], PENDING | UNANSWERED);
        arena.release(missing, PENDING);
        assert!(missing.is_none() && !arena.scan().1);
        arena.release(missing, UNANSWERED);
        arena.release(kept[3], PENDING);
        assert_eq!(arena.append(&[8; 40], PENDING), kept[3]);
        (0..=IDLE_SWEEPS).for_each(|_| arena.sweep());
        let (found, is_complete) = arena.scan();
        assert!(is_complete && found.len() == SEGMENTS);
    }
}
