//! The pages `docs/limits.md` and `docs/internals/queues.md`: the texts of these names beside this file, with the figures of
//! the public constants. The texts themselves have the figures of constants that are private to their crates.

use cairn_fuse::limits::{MAX_PENDING_ATIMES, MAX_TRAIL};
use cairn_proto::limits;
use cairn_transfer::MAX_INLINE_FILE;

/// Returns the text of `docs/limits.md`.
fn page() -> String {
    let client = cairn_engine::Config::default();
    format!(
        include_str!("limits.md"),
        name = bytes(limits::MAX_NAME),
        path = bytes(limits::MAX_PATH),
        file_size = power_of_two(limits::MAX_FILE_SIZE + 1),
        xattr_value = bytes(limits::MAX_XATTR_VALUE),
        links = count(limits::MAX_LINKS as usize),
        file_locks = count(limits::MAX_FILE_LOCKS as usize),
        session_locks = count(limits::MAX_SESSION_LOCKS as usize),
        replication = limits::MAX_REPLICATION,
        delegated_tree = count(limits::MAX_DELEGATED_TREE as usize),
        dirty = bytes(client.dirty_bytes),
        pending_atimes = count(MAX_PENDING_ATIMES),
        owners_over_quota = count(limits::MAX_OWNERS_OVER_QUOTA),
        user_limits = count(limits::MAX_USER_LIMITS),
        user_bytes = bytes(limits::MIN_USER_BYTES_PER_SECOND as usize),
        user_wait = limits::MAX_PACE_WAIT_MS / 1000,
        counted_users = count(limits::MAX_COUNTED_USERS),
    )
}

/// Returns the text of `docs/internals/queues.md`.
fn page_of_queues() -> String {
    let client = cairn_engine::Config::default();
    format!(
        include_str!("queues.md"),
        inline_file = bytes(MAX_INLINE_FILE),
        message = bytes(limits::MAX_MESSAGE),
        batch_calls = count(limits::MAX_BATCH_CALLS),
        commit_extents = count(limits::MAX_COMMIT_EXTENTS),
        list_page = count(limits::MAX_LIST_PAGE as usize),
        layout_page = count(limits::MAX_LAYOUT_PAGE as usize),
        delegated_ops = count(limits::MAX_DELEGATED_OPS),
        reserved_inodes = count(limits::MAX_RESERVED_INODES as usize),
        open_files = count(limits::MAX_OPEN_FILES),
        frame_header = bytes(limits::MAX_HEADER),
        frame_payload = bytes(limits::MAX_PAYLOAD),
        spans = count(client.uncommitted_pieces),
        spans_at_most = count(2 * client.uncommitted_pieces),
        layouts = bytes(client.layout_bytes),
        directory_trail = count(MAX_TRAIL),
    )
}

/// Formats a count: `4,096`, `64 Ki`.
fn count(number: usize) -> String {
    match number {
        0..1_000 => number.to_string(),
        _ if number.is_multiple_of(1 << 20) => format!("{} Mi", number >> 20),
        _ if number.is_multiple_of(1 << 10) && number >= 16 << 10 => format!("{} Ki", number >> 10),
        _ => {
            assert!(number < 1_000_000, "{number}");
            format!("{},{:03}", number / 1_000, number % 1_000)
        }
    }
}

/// Formats a size exactly: `4,095 bytes`, `64 KiB`.
fn bytes(size: usize) -> String {
    match size {
        _ if size.is_multiple_of(1 << 20) => format!("{} MiB", size >> 20),
        _ if size.is_multiple_of(1 << 10) => format!("{} KiB", size >> 10),
        _ => format!("{} bytes", count(size)),
    }
}

/// Formats a power of two: `2²⁰`.
fn power_of_two(number: u64) -> String {
    assert!(number.is_power_of_two(), "{number}");
    let digits = ['⁰', '¹', '²', '³', '⁴', '⁵', '⁶', '⁷', '⁸', '⁹'];
    let exponent = number.ilog2().to_string();
    "2".chars().chain(exponent.bytes().map(|digit| digits[usize::from(digit - b'0')])).collect()
}

#[test]
fn the_page_is_up_to_date() {
    super::check_page("limits.md", &page());
    super::check_page("internals/queues.md", &page_of_queues());
}

#[test]
fn figures_are_short_and_exact() {
    assert_eq!([16, 4_096, 16 << 10, 65_000, 1 << 20].map(count), ["16", "4,096", "16 Ki", "65,000", "1 Mi"]);
    assert_eq!([255, 4_095, 64 << 10, 8 << 20].map(bytes), ["255 bytes", "4,095 bytes", "64 KiB", "8 MiB"]);
    assert_eq!((power_of_two(1 << 63), power_of_two(1 << 20)), ("2⁶³".into(), "2²⁰".into()));
}
