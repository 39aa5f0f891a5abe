//! The mapped pages that a direct read fills, which its request does not tell.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::time::Duration;

use crate::proc;
use crate::system_call::{ReadCall, read_call_of};

/// Time after which a search is given up: the process may hold its mappings locked while it waits for this mount.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(1);

/// A part of a read's buffer that maps a file of the mount.
pub(super) struct Target {
    pub inode: u64,
    /// In that file.
    pub range: Range<u64>,
    /// The process has all these pages. Only a drop takes a pinned one away.
    pub is_present: bool,
}

/// A shared, writable mapping.
struct Area {
    addresses: Range<u64>,
    inode: u64,
    offset: u64,
}

/// Returns the targets of a thread's request for `range` of `source`; none if its call is asynchronous or not visible from here.
pub(super) async fn targets_of(
    thread: u32,
    device_number: &str,
    source: u64,
    range: Range<u64>,
) -> Vec<Target> {
    let device_number = device_number.to_owned();
    let search = tokio::task::spawn_blocking(move || search(thread, &device_number, source, range));
    tokio::time::timeout(SEARCH_TIMEOUT, search).await.ok().and_then(|ended| ended.ok()?).unwrap_or_default()
}

fn search(thread: u32, device_number: &str, source: u64, range: Range<u64>) -> Option<Vec<Target>> {
    let maps = proc::is_usable().then(|| std::fs::read(format!("/proc/{thread}/maps")))?.ok()?;
    let areas: Vec<Area> =
        String::from_utf8_lossy(&maps).lines().filter_map(|line| area_in(line, device_number)).collect();
    areas.first()?;
    let call = read_call_of(thread)?;
    let descriptor = proc::read(thread, &format!("fdinfo/{}", call.descriptor))?;
    let field = |name| {
        descriptor.lines().find_map(|line| line.strip_prefix::<&str>(name)?.trim().parse::<u64>().ok())
    };
    if field("ino:").is_some_and(|inode| inode != source) {
        return None;
    }
    // The position moves only when the call returns.
    let skipped = range.start.checked_sub(call.offset.or_else(|| field("pos:"))?)?;
    let mut targets = Vec::new();
    for part in parts_of(&buffers_of(thread, &call)?, skipped, range.end - range.start) {
        for Area { addresses, inode, offset } in &areas {
            let (start, end) = (part.start.max(addresses.start), part.end.min(addresses.end));
            if start < end {
                let range = offset + (start - addresses.start)..offset + (end - addresses.start);
                targets.push(Target { inode: *inode, range, is_present: is_present(thread, start..end)? });
            }
        }
    }
    Some(targets)
}

fn area_in(line: &str, device_number: &str) -> Option<Area> {
    let (mut fields, hex) = (line.split_ascii_whitespace(), |text| u64::from_str_radix(text, 16).ok());
    let (start, end) = fields.next()?.split_once('-')?;
    fields.next().filter(|mode| mode.contains('w') && mode.ends_with('s'))?;
    let (offset, (major, minor)) = (hex(fields.next()?)?, fields.next()?.split_once(':')?);
    let area = Area { addresses: hex(start)?..hex(end)?, inode: fields.next()?.parse().ok()?, offset };
    (format!("{}:{}", hex(major)?, hex(minor)?) == device_number).then_some(area)
}

/// Returns each address with its length.
fn buffers_of(thread: u32, call: &ReadCall) -> Option<Vec<[u64; 2]>> {
    if !call.is_vectored {
        return Some(vec![[call.address, call.count]]);
    }
    Some(
        words(thread, "mem", call.address, 2 * call.count.min(libc::UIO_MAXIOV as u64))?
            .as_chunks()
            .0
            .to_vec(),
    )
}

/// Returns the addresses of `length` bytes that follow the `skipped` ones.
fn parts_of(buffers: &[[u64; 2]], mut skipped: u64, mut length: u64) -> Vec<Range<u64>> {
    let part = |&[address, size]: &[u64; 2]| {
        let before = skipped.min(size);
        let taken = length.min(size - before);
        (skipped, length) = (skipped - before, length - taken);
        address.saturating_add(before)..address.saturating_add(before + taken)
    };
    buffers.iter().map(part).filter(|part| !part.is_empty()).collect()
}

fn is_present(thread: u32, addresses: Range<u64>) -> Option<bool> {
    let page_bytes = rustix::param::page_size() as u64;
    let (first, end) = (addresses.start / page_bytes, addresses.end.div_ceil(page_bytes));
    // The two highest bits: present, or being migrated.
    Some(words(thread, "pagemap", first * 8, end - first)?.iter().all(|entry| entry >> 62 != 0))
}

fn words(thread: u32, name: &str, offset: u64, count: u64) -> Option<Vec<u64>> {
    let mut bytes = vec![0; count as usize * 8];
    File::open(format!("/proc/{thread}/{name}")).ok()?.read_exact_at(&mut bytes, offset).ok()?;
    Some(bytes.as_chunks().0.iter().map(|word| u64::from_ne_bytes(*word)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_fills_its_own_part_of_the_buffers() {
        assert_eq!(parts_of(&[[100, 10], [200, 10], [300, 10], [400, 10]], 15, 8), [205..210, 300..303]);
    }
}
