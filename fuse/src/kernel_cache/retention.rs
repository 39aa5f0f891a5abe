//! Decides which pages of a large file outlast a change: all after an own write through them, and those before the old end
//! after another client's append. Pure.
//!
//! The kernel drops all pages when it applies another mtime, so it has to keep its old one ([`super::kept_pages`]), and then asks
//! before each read. A change earns a *credit* of such requests that costs about as much as fetching the file again. When it is used
//! up, the kernel gets the true mtime.

use cairn_engine::ContentMark;

/// Size below which a file is fetched again, with a single request.
const MIN_BYTES: u64 = 256 << 10;
/// Number of bytes whose fetch costs about as much as one request for attributes.
const BYTES_PER_REQUEST: u64 = 16 << 10;
/// Maximum credit: the kernel may have only a small part of a very large file.
const MAX_CREDIT: u64 = 64 << 10;

/// What is known of the pages of one file.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Retention {
    /// The pages were current with this content, and all own changes since have passed through them.
    base: Option<ContentMark>,
    /// Number of calls of [`Retention::outdate`].
    outdated: u32,
    credit: u32,
    /// The size at the last close, while the kernel has been sent no other.
    closed_size: Option<u64>,
    /// Others have appended to the file since that close. The kernel may still have that size.
    is_appended: bool,
}

impl Retention {
    /// Records that the pages may lack an own change, or have one that is lost.
    pub(crate) fn outdate(&mut self) {
        *self = Retention { outdated: self.outdated.wrapping_add(1), ..Retention::default() };
    }

    /// Records that the pages from before `content` are dropped, by a call that began in the state `before`.
    pub(crate) fn restart(&mut self, before: &Retention, content: Option<ContentMark>) {
        (self.base, self.credit) = (content.filter(|_| self.outdated == before.outdated), 0);
        self.is_appended = false;
    }

    /// Records that pages of a file of this size have outlasted a change.
    pub(crate) fn earn(&mut self, size: u64) {
        self.credit = if size < MIN_BYTES { 0 } else { (size / BYTES_PER_REQUEST).min(MAX_CREDIT) as u32 };
    }

    /// Whether the pages are to stay, unless another client has changed the file.
    pub(crate) fn is_active(&self, sessions_lost: u64) -> bool {
        self.credit > 0 && self.base.is_some_and(|base| base.sessions_lost == sessions_lost)
    }

    /// Whether the pages are of this content, whatever has become of the file's names and attributes. Where the next read
    /// `sets_atime`, a small file is fetched again, so that the mount sees that read.
    pub(crate) fn is_unchanged(&self, content: ContentMark, sets_atime: bool) -> bool {
        self.base == Some(content) && (content.size >= MIN_BYTES || !sets_atime)
    }

    /// Counts a request that the old mtime has caused.
    pub(super) fn spend(&mut self) {
        self.credit = self.credit.saturating_sub(1);
    }

    /// Returns the offset from which pages have to be dropped for this content.
    pub(super) fn first_changed(&self, content: Option<ContentMark>) -> u64 {
        match self.base.zip(content) {
            Some((base, content)) if base.size >= MIN_BYTES && content.extends(&base) => base.size,
            _ => 0,
        }
    }

    /// Records a close; `None`: the kernel's size or pages may be outdated.
    pub(crate) fn close(&mut self, size: Option<u64>) {
        (self.closed_size, self.is_appended) = (size, false);
    }

    /// Records attributes with this size and this number of overwrites.
    pub(super) fn note_sent(&mut self, size: u64, overwrites: u64) {
        let content = self.base.map(|base| ContentMark { size, overwrites, ..base });
        self.is_appended =
            self.closed_size.is_some_and(|closed| closed < size) && self.first_changed(content) > 0;
        if !self.is_appended {
            self.closed_size.take_if(|closed| *closed != size);
        }
    }

    /// Whether the size of a closed file is withheld: the kernel would drop all pages for it. The next open has to raise it.
    pub(crate) fn is_appended(&self) -> bool {
        self.is_appended
    }

    /// Whether the kernel has this size of a file that is not open.
    pub(super) fn is_closed_at(&self, size: u64) -> bool {
        self.closed_size == Some(size)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BASE: ContentMark = ContentMark { size: 1 << 20, overwrites: 3, sessions_lost: 0 };

    fn retention() -> Retention {
        let mut retention = Retention::default();
        retention.restart(&Retention::default(), Some(BASE));
        retention.earn(BASE.size);
        retention
    }

    #[test]
    fn only_an_append_leaves_the_old_pages() {
        let longer = ContentMark { size: 2 << 20, ..BASE };
        assert_eq!(retention().first_changed(Some(longer)), BASE.size);
        for other in [
            ContentMark { overwrites: 4, ..longer },
            ContentMark { sessions_lost: 1, ..longer },
            ContentMark { size: 9, ..BASE },
        ] {
            assert_eq!(retention().first_changed(Some(other)), 0);
        }
    }

    #[test]
    fn the_size_of_a_closed_file_is_withheld_only_while_all_changes_are_appends() {
        let mut retention = retention();
        retention.close(Some(BASE.size));
        let sent = [(0, 0), (1, 0), (2, 0), (2, 1), (3, 0)].map(|(growth, overwrites)| {
            retention.note_sent(BASE.size + growth, BASE.overwrites + overwrites);
            retention.is_appended()
        });
        assert_eq!(sent, [false, true, true, false, false]);
    }

    #[test]
    fn a_change_around_the_pages_during_a_refresh_counts() {
        let (before, mut retention) = (retention(), retention());
        retention.outdate();
        retention.restart(&before, Some(BASE));
        retention.earn(BASE.size);
        assert!(!retention.is_active(0) && retention.first_changed(Some(BASE)) == 0);
    }

    #[test]
    fn it_ends_with_the_credit_or_the_session() {
        let mut retention = retention();
        assert!(retention.is_active(0) && !retention.is_active(1));
        (0..BASE.size / BYTES_PER_REQUEST).for_each(|_| retention.spend());
        assert!(!retention.is_active(0));
    }
}
