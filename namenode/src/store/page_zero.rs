//! Page 0 of the database, which redb writes in place.
//!
//! redb keeps the root of all other data there. The two copies of a commit's root have checksums, but the bit
//! that selects the valid copy has none, nor has the layout of the file. So the page in the file has two
//! slots that are written in turn, each with a number and a checksum. If a crash tears one slot, the previous
//! slot counts, which has the content from before redb's write.
//!
//! A slot that was damaged long after it was written looks the same, but then the previous slot refers to
//! pages that may have been reused. So all groups synced after a slot record its number
//! ([`PageZero::durable`]), and an older slot counts only if there was no such sync.

use cairn_proto::checksum::crc32c;

/// Size of a slot in bytes; a page has two, in different sectors.
pub(super) const SLOT: usize = 2048;
/// `"CRNHEAD" | version u8 | number u64 | CRC-32C u32`, then the head.
const START: usize = 20;
const MAGIC: &[u8; 8] = b"CRNHEAD\x01";
/// Maximum number of bytes of page 0 that redb may use (it uses 320).
pub(super) const CAPACITY: usize = SLOT - START;

/// The content of page 0, and whether it is on the disk.
#[derive(Debug)]
pub(super) struct PageZero {
    bytes: Vec<u8>,
    /// Number of the slot that holds the content, counted from 1.
    number: u64,
    /// Number of the newest slot that is known to be on the disk.
    durable: u64,
    changed: bool,
}

impl PageZero {
    /// Returns the page of an empty database.
    pub fn new() -> PageZero {
        PageZero { bytes: vec![0; CAPACITY], number: 0, durable: 0, changed: false }
    }

    /// Decodes the page of a file, or returns `None` if both slots are damaged.
    pub fn decode(page: &[u8]) -> Option<PageZero> {
        // Version 1 has no slots; the first slot that is written does not overwrite its content.
        let plain = page.starts_with(b"redb\x1a\x0a").then(|| (0, page[..CAPACITY].to_vec()));
        let slots = page.as_chunks::<SLOT>().0.iter().filter_map(|slot| decode(slot));
        let (number, bytes) = slots.chain(plain).max_by_key(|(number, _)| *number)?;
        // The newest slot may have been written without a sync, but the slot before it was synced.
        Some(PageZero { bytes, number, durable: number.saturating_sub(1), changed: number == 0 })
    }

    /// Whether no slot of a file's page is broken or unused.
    pub fn has_both_slots(page: &[u8]) -> bool {
        page.as_chunks::<SLOT>().0.iter().all(|slot| decode(slot).is_some())
    }

    /// Returns the number of the slot that holds the page's content, or 0 if there is none yet.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Returns the highest number of a slot that a crash can no longer tear.
    pub fn durable(&self) -> u64 {
        self.durable
    }

    /// Records that the slot with this number is on the disk.
    pub fn synced(&mut self, number: u64) {
        self.durable = self.durable.max(number);
    }

    /// Reads page 0 from `at` on, with zeros after the stored bytes.
    pub fn read(&self, at: usize, out: &mut [u8]) {
        let kept = self.bytes.len().saturating_sub(at).min(out.len());
        out[..kept].copy_from_slice(&self.bytes[self.bytes.len().min(at)..][..kept]);
        out[kept..].fill(0);
    }

    /// Writes to page 0. Returns false if there is no room for the data.
    #[must_use]
    pub fn write(&mut self, at: usize, data: &[u8]) -> bool {
        let kept = self.bytes.len().saturating_sub(at).min(data.len());
        if data[kept..].iter().any(|byte| *byte != 0) {
            return false;
        }
        if kept > 0 {
            self.bytes[at..at + kept].copy_from_slice(&data[..kept]);
            self.changed = true;
        }
        true
    }

    /// Returns the slot to write before the next sync and its offset in the page; `None` without changes.
    pub fn due(&mut self) -> Option<(usize, Vec<u8>)> {
        if !std::mem::take(&mut self.changed) {
            return None;
        }
        self.number += 1;
        let place = (self.number % 2) as usize * SLOT;
        Some((place, encode(self.number, &self.bytes)))
    }
}

fn sum_of(number: u64, bytes: &[u8]) -> u32 {
    crc32c(bytes) ^ crc32c(&number.to_le_bytes())
}

fn encode(number: u64, bytes: &[u8]) -> Vec<u8> {
    let mut slot = MAGIC.to_vec();
    slot.extend(number.to_le_bytes());
    slot.extend(sum_of(number, bytes).to_le_bytes());
    slot.extend(bytes);
    slot
}

fn decode(slot: &[u8]) -> Option<(u64, Vec<u8>)> {
    let number = u64::from_le_bytes(slot[8..16].try_into().ok()?);
    let sum = u32::from_le_bytes(slot[16..START].try_into().ok()?);
    let bytes = &slot[START..];
    (slot.starts_with(MAGIC) && sum == sum_of(number, bytes)).then(|| (number, bytes.to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_whole_slot_counts() {
        let mut page = vec![0; 2 * SLOT];
        let mut head = PageZero::new();
        assert!(head.due().is_none());
        for round in 1..6u8 {
            assert!(head.write(3, &[round; 300]));
            let before = page.clone();
            let (place, slot) = head.due().unwrap();
            // Torn anywhere, the page has either the previous content or the new one.
            for torn in 0..slot.len() {
                let mut page = before.clone();
                page[place..place + torn].copy_from_slice(&slot[..torn]);
                match PageZero::decode(&page) {
                    None => assert_eq!(round, 1),
                    // The rest of a slot is zeros before and after.
                    Some(head) if torn >= START + 303 => assert_eq!(head.bytes[3], round, "{torn} bytes"),
                    Some(head) => assert_eq!(head.bytes[3], round - 1, "{torn} bytes"),
                }
            }
            page[place..place + slot.len()].copy_from_slice(&slot);
            assert_eq!(PageZero::decode(&page).unwrap().bytes[3..303], [round; 300]);
        }
    }

    #[test]
    fn a_page_without_slots_is_taken_over() {
        let mut page = b"redb\x1a\x0a and more".to_vec();
        page.resize(2 * SLOT, 0);
        let mut head = PageZero::decode(&page).unwrap();
        for number in 1..3u64 {
            assert!(head.write(100, &[number as u8]));
            let (place, slot) = head.due().unwrap();
            page[place..place + slot.len()].copy_from_slice(&slot);
            head = PageZero::decode(&page).unwrap();
            assert_eq!((head.number, head.bytes[100], head.bytes[4]), (number, number as u8, 0x1a));
            assert_eq!(page.starts_with(b"redb"), number == 1);
        }
    }

    #[test]
    fn page_zero_rejects_data_beyond_its_capacity() {
        let mut head = PageZero::new();
        assert!(!head.write(CAPACITY - 1, &[1, 1]));
        assert!(head.write(CAPACITY - 1, &[1, 0, 0]));
        let mut out = [9; 3];
        head.read(CAPACITY - 1, &mut out);
        assert_eq!(out, [1, 0, 0]);
        head.read(2 * SLOT - 3, &mut out);
        assert_eq!(out, [0; 3]);
    }
}
