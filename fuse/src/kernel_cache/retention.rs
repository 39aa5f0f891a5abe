//! Decides which pages of a large file outlast a change: all after an own write through them, and those before the old end
//! after another client's append. Pure.

use cairn_engine::ContentMark;

/// Size below which a file is fetched again, with a single request.
const MIN_BYTES: u64 = 256 << 10;

/// What is known of the pages of one file.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Retention {
    /// The pages were current with this content, and all own changes since have passed through them.
    base: Option<ContentMark>,
    /// Number of calls of [`Retention::outdate`].
    outdated: u32,
}

impl Retention {
    /// Records that the pages may lack an own change, or have one that is lost.
    pub(crate) fn outdate(&mut self) {
        *self = Retention { outdated: self.outdated.wrapping_add(1), ..Retention::default() };
    }

    /// Records that the pages from before `content` are dropped, by a call that began in the state `before`.
    pub(crate) fn restart(&mut self, before: &Retention, content: Option<ContentMark>) {
        self.base = content.filter(|_| !self.is_outdated_since(before));
    }

    pub(crate) fn is_outdated_since(&self, before: &Retention) -> bool {
        self.outdated != before.outdated
    }

    /// Whether the pages of a file of this size are to stay, unless another client has changed it.
    pub(crate) fn is_active(&self, size: u64, sessions_lost: u64) -> bool {
        size >= MIN_BYTES && self.base.is_some_and(|base| base.sessions_lost == sessions_lost)
    }

    /// Whether the pages are of this content, whatever has become of the file's names and attributes. Where the next read
    /// `sets_atime`, a small file is fetched again, so that the mount sees that read.
    pub(crate) fn is_unchanged(&self, content: ContentMark, sets_atime: bool) -> bool {
        self.base == Some(content) && (content.size >= MIN_BYTES || !sets_atime)
    }

    /// Returns the offset from which pages have to be dropped for this content.
    pub(crate) fn first_changed(&self, content: Option<ContentMark>) -> u64 {
        match self.base.zip(content) {
            Some((base, content)) if base.size >= MIN_BYTES && content.extends(&base) => base.size,
            _ => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BASE: ContentMark = ContentMark { size: 1 << 20, overwrites: 3, sessions_lost: 0 };

    fn retention() -> Retention {
        let mut retention = Retention::default();
        retention.restart(&Retention::default(), Some(BASE));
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
    fn a_change_around_the_pages_during_a_refresh_counts() {
        let (before, mut retention) = (retention(), retention());
        retention.outdate();
        retention.restart(&before, Some(BASE));
        assert!(!retention.is_active(BASE.size, 0) && retention.first_changed(Some(BASE)) == 0);
    }

    #[test]
    fn retention_ends_with_the_session() {
        assert!(retention().is_active(BASE.size, 0) && !retention().is_active(BASE.size, 1));
    }
}
