//! Scripts of events, with the decisions that they must get.

use std::time::Instant;

use cairn_engine::ContentMark;
use cairn_proto::fs::Attr;
use cairn_proto::snapshot::{MAX_SNAPSHOTS, number};

use super::Inode;
use super::events::Decision::*;
use super::events::Event::*;
use super::events::{Decision, Effect, Event, Keep};
use super::nodes::MAX_ALIAS;
use super::pages::ALL;
use super::table::{GENERATION_INODES, Table};
use crate::device::Node;
use crate::device::reply::Stat;
use crate::handles::PageDrop;

const FILE: u64 = 7;
const LARGE: ContentMark = ContentMark { size: 1 << 20, overwrites: 3, sessions_lost: 0 };
const RELEASE: Event<'_> = HandleReleased { is_mappable: true, is_unconfirmed: false };

/// The events of [`FILE`], while time stands still.
struct Script {
    table: Table,
    now: Instant,
    last_other: u64,
}

impl Script {
    fn new() -> Script {
        Script { table: Table::new(false), now: Instant::now(), last_other: FILE }
    }

    #[track_caller]
    fn expect(&mut self, event: Event<'_>, expected: Decision) -> Vec<Effect> {
        let (decision, effects) = self.table.apply(FILE, event, || self.now);
        assert_eq!(decision, expected);
        effects
    }

    #[track_caller]
    fn tell(&mut self, event: Event<'_>) -> Vec<Effect> {
        self.expect(event, Proceed)
    }

    fn record(&mut self) -> &Inode {
        self.table.get(FILE, || self.now)
    }

    /// Opens the file and reads from it. Returns whether the open has kept the pages.
    fn open(&mut self, version: u64) -> bool {
        let (DropAtOpen(drop), _) = self.table.apply(FILE, opened(version), || self.now) else { return true };
        self.tell(DropConfirmed(drop));
        false
    }

    #[track_caller]
    fn begin_refresh(&mut self, content: ContentMark, first_dropped: u64) {
        self.tell(RefreshRequested);
        let began = RefreshBegan { size: content.size, content: Some(content), has_loss: false };
        let effects = self.expect(began, DropPages(first_dropped..ALL.end));
        assert_eq!(effects, [Effect::InvalidateAttributes(Node(FILE))]);
    }

    fn use_others(&mut self, count: usize) {
        for _ in 0..count {
            self.last_other += 1;
            self.table.get(self.last_other, || self.now);
        }
    }

    fn evict(&mut self) {
        self.use_others(2 * GENERATION_INODES + 1);
    }
}

fn attr(version: u64, size: u64) -> Attr {
    Attr { inode: FILE, version, size, ..Attr::default() }
}

fn opened(version: u64) -> Event<'static> {
    Opened { version, content: Some(LARGE), keep: Keep::IfSameVersion }
}

#[test]
fn pages_are_kept_from_one_open_to_the_next_of_the_same_version() {
    let mut file = Script::new();
    assert_eq!([1, 1, 2, 1].map(|version| file.open(version)), [false, true, false, false]);
    file.tell(PagesInvalid);
    assert_eq!([1, 1].map(|version| file.open(version)), [false, true]);
}

#[test]
fn no_open_keeps_pages_that_an_earlier_one_may_still_be_dropping() {
    let mut file = Script::new();
    file.expect(opened(1), DropAtOpen(PageDrop(1)));
    file.expect(opened(2), DropAtOpen(PageDrop(2)));
    file.tell(DropConfirmed(PageDrop(1)));
    file.expect(Opened { version: 2, content: None, keep: Keep::Always }, DropAtOpen(PageDrop(2)));
    file.tell(DropConfirmed(PageDrop(2)));
    file.expect(opened(2), Proceed);
}

#[test]
fn attributes_are_trusted_only_if_the_kernel_was_sent_no_others() {
    let mut file = Script::new();
    let trusted = |file: &mut Script| [1, 2].map(|version| file.record().attributes.are_of(version));
    assert_eq!(trusted(&mut file), [false, false]);
    file.tell(AttrFetched(&attr(1, 100)));
    file.tell(AttrFetched(&attr(1, 100)));
    assert_eq!(trusted(&mut file), [true, false]);

    file.tell(AttrFetched(&attr(2, 500)));
    assert_eq!(trusted(&mut file), [false, false], "it may have dropped the newer reply");
    assert_eq!(file.record().attributes.latest, Some(2));

    file.tell(AttrOutdated(Some(2)));
    file.tell(AttrFetched(&attr(1, 100)));
    assert_eq!(trusted(&mut file), [true, true], "it has none, and drops what was in flight");
    assert_eq!(file.record().size.least, 100);

    file.tell(AttrFetched(&attr(2, 500)));
    assert_eq!(trusted(&mut file), [false, true]);
    assert_eq!(file.record().size.least, 500);
}

#[test]
fn a_late_reply_does_not_hide_an_acl() {
    let mut file = Script::new();
    assert!(!file.record().attributes.has_no_acl());
    for (version, acl, has_none) in [(1, false, true), (3, true, false), (2, false, false), (4, false, true)]
    {
        file.tell(AttrFetched(&Attr { acl, ..attr(version, 0) }));
        assert_eq!(file.record().attributes.has_no_acl(), has_none, "{version}");
    }
}

#[test]
fn the_kernel_needs_a_reply_that_may_bring_other_rights_or_a_lower_size() {
    let mut file = Script::new();
    let public = Stat { mode: 0o666, size: 9, ..Stat::default() };
    let private = Stat { mode: 0o600, ..public };
    assert!(!file.record().can_ignore(&public));
    file.tell(AttrShown(&public));
    assert!(file.record().can_ignore(&public) && !file.record().can_ignore(&private));
    file.tell(AttrShown(&private));
    assert!(!file.record().can_ignore(&private), "it may have dropped both replies");
    file.tell(AttrForced(&private));
    assert!(file.record().can_ignore(&private) && !file.record().can_ignore(&Stat { size: 8, ..private }));
}

#[test]
fn no_reply_raises_the_size_before_the_padded_page_is_dropped() {
    let mut file = Script::new();
    let stat = &Stat { size: 200, ..Stat::default() };
    file.tell(ReadShort { end: 100 });
    file.tell(GrowthBegan);
    file.expect(AttrReady { stat, by_handle: true }, Overtaken);
    file.expect(EntryReady { stat, has_changed_pages: false }, Overtaken);
    file.expect(Grown { end: 200 }, DropPages(100..200));
    file.tell(GrowthEnded);
    file.expect(EntryReady { stat, has_changed_pages: false }, Proceed);
    file.expect(EntryReady { stat, has_changed_pages: true }, Overtaken);
}

#[test]
fn reads_check_the_size_from_a_truncation_to_the_last_close() {
    let mut file = Script::new();
    file.tell(HandleAdded { mappable_in: Some(0) });
    file.tell(Extended { end: 100 });
    file.tell(Truncating { size: 0 });
    file.tell(Emptied);
    file.tell(Closed);
    file.expect(ReadShort { end: 0 }, CheckSize);
    file.tell(RELEASE);
    file.tell(Closed);
    file.expect(ReadShort { end: 0 }, Proceed);
}

#[test]
fn refreshes_of_one_file_take_turns_and_bring_its_pages_up_to_date() {
    let mut file = Script::new();
    file.open(2);
    assert_eq!([1, 2, 3].map(|version| file.record().pages.are_older_than(version)), [false, false, true]);

    file.begin_refresh(LARGE, LARGE.size);
    file.expect(RefreshRequested, Wait);
    assert_eq!(file.table.apply(FILE + 1, RefreshRequested, Instant::now).0, Proceed);
    file.tell(Refreshed(&attr(3, LARGE.size), None));
    file.tell(RefreshEnded);
    file.expect(RefreshRequested, Proceed);
    assert!(!file.record().pages.are_older_than(3) && file.open(3));

    file.tell(PagesInvalid);
    assert!(file.record().pages.are_older_than(3));
}

#[test]
fn a_read_that_ends_below_a_raise_cancels_it_or_waits_for_it() {
    let mut file = Script::new();
    file.begin_refresh(ContentMark { size: 100, ..LARGE }, 0);
    file.expect(ReadShort { end: 99 }, CheckSize);
    file.expect(SizeChecked { end: 99, size: 100 }, ReadAgain);
    file.tell(RaiseBegan);
    file.expect(SizeChecked { end: 99, size: 99 }, Wait);
    file.tell(RaiseEnded);
    file.expect(SizeChecked { end: 99, size: 99 }, Proceed);
    file.expect(RaiseBegan, Skip);
    file.tell(Refreshed(&attr(1, 100), None));
    assert_eq!(file.record().size.least, 0);
}

#[test]
fn only_an_append_in_the_same_session_retains_the_old_pages() {
    let longer = ContentMark { size: 2 << 20, ..LARGE };
    for (content, first_dropped) in [
        (longer, LARGE.size),
        (ContentMark { overwrites: 4, ..longer }, 0),
        (ContentMark { sessions_lost: 1, ..longer }, 0),
        (ContentMark { size: 9, ..LARGE }, 0),
    ] {
        let mut file = Script::new();
        file.open(1);
        assert_eq!(
            [0, 1].map(|session| file.record().pages.are_retained(LARGE.size, session)),
            [true, false]
        );
        file.begin_refresh(content, first_dropped);
    }
}

#[test]
fn a_direct_write_during_a_refresh_ends_retention() {
    let mut file = Script::new();
    file.open(1);
    file.begin_refresh(LARGE, LARGE.size);
    file.tell(Bypassed);
    file.tell(Refreshed(&attr(2, LARGE.size), Some(LARGE)));
    file.tell(RefreshEnded);
    assert!(!file.record().pages.are_retained(LARGE.size, 0));
    file.begin_refresh(LARGE, 0);
}

#[test]
fn pages_keep_their_session_until_they_are_dropped_or_the_last_handle_is_released() {
    let mut file = Script::new();
    file.tell(HandleAdded { mappable_in: Some(0) });
    file.tell(HandleAdded { mappable_in: Some(1) });
    file.tell(RELEASE);
    file.evict();
    assert_eq!((file.record().session(), file.table.expired_before(1)), (Some(0), vec![FILE]));

    file.tell(ExpiredPagesDropped { session: 2 });
    file.tell(ExpiredPagesDropped { session: 1 });
    assert_eq!((file.record().session(), file.table.expired_before(2)), (Some(2), vec![]));
    file.tell(InheritedSessionExpired);
    assert_eq!((file.record().session(), file.table.expired_before(0)), (None, vec![FILE]));

    file.tell(RELEASE);
    assert!(file.table.mappable().is_empty());
    file.tell(HandleAdded { mappable_in: Some(3) });
    assert_eq!(file.record().session(), Some(3));
}

#[test]
fn refused_holes_are_dropped_once_with_one_commit() {
    let mut file = Script::new();
    file.tell(HandleAdded { mappable_in: Some(0) });
    file.expect(HolesChecked { are_refused: true }, DropPages(ALL));
    file.tell(InvalidationBegan);
    file.expect(CommitDue, Proceed);
    file.expect(InvalidationEnded, Commit);
    file.expect(HolesChecked { are_refused: true }, Proceed);
    file.expect(CommitDue, Commit);
}

#[test]
fn an_alias_lasts_until_its_last_forget() {
    let mut file = Script::new();
    let alias = Node::alias(FILE, 0);
    file.tell(Referenced(alias, 1));
    assert_eq!(file.tell(Referenced(alias, 1)), [Effect::RecordAlias(alias, Some(2))]);
    file.evict();
    file.tell(Forgotten(Node(FILE), 5));
    file.tell(Forgotten(alias, 1));
    assert_eq!(file.record().current_node(), alias);
    assert_eq!(file.tell(AttrOutdated(None)), [alias, Node(FILE)].map(Effect::InvalidateAttributes));
    assert_eq!(file.tell(Forgotten(alias, 1)), [Effect::RecordAlias(alias, None)]);
    assert_eq!(file.record().current_node(), Node(FILE));
}

#[test]
fn aliases_and_inodes_in_snapshots_stay_apart() {
    for alias in (0..2 * MAX_ALIAS).map(|serial| Node::alias(FILE, serial)) {
        assert!(alias.0 > FILE && alias.inode() == FILE && alias != Node::alias(FILE, alias.next_serial()));
    }
    let inside = number(MAX_SNAPSHOTS - 1, FILE);
    assert_eq!(Node(inside).inode(), inside);
}

#[test]
fn a_removed_directory_is_in_the_ledger_until_forget() {
    let mut directory = Script::new();
    let stat = Stat { nlink: 2, ..Stat::default() };
    assert!(directory.tell(NodeShown(Node(FILE), &stat)).is_empty());
    directory.evict();
    assert_eq!(directory.tell(Unlinking), [Effect::RecordRemoved(Node(FILE), Some(stat))]);
    directory.evict();
    assert_eq!(directory.tell(Forgotten(Node(FILE), 1)), [Effect::RecordRemoved(Node(FILE), None)]);
    assert!(directory.table.remnants.nodes.is_empty() && !directory.table.records.contains_key(&FILE));
}

#[test]
fn used_records_stay_and_evicted_ones_are_stale() {
    let mut file = Script::new();
    file.tell(AttrFetched(&attr(9, 0)));
    for _ in 0..8 {
        file.use_others(GENERATION_INODES / 2);
        assert!(file.record().attributes.are_of(9) && file.table.records.len() <= 2 * GENERATION_INODES);
    }
    file.evict();
    assert!(!file.record().attributes.are_of(9));
    file.tell(AttrFetched(&attr(9, 0)));
    assert!(!file.record().attributes.are_of(9), "an earlier reply may still be in flight");
}

#[test]
fn without_a_record_only_an_unchanged_inode_keeps_its_acl() {
    assert!(Table::new(true).get(FILE, Instant::now).may_have_other_acl(&attr(1, 0)));
    let mut file = Script::new();
    assert!(!file.record().may_have_other_acl(&attr(1, 0)), "the kernel has never had it");
    file.tell(AttrFetched(&attr(1, 0)));
    file.evict();
    assert_eq!([1, 2].map(|version| file.record().may_have_other_acl(&attr(version, 0))), [false, true]);
}

#[test]
fn pages_and_size_of_an_unchanged_file_outlast_its_record_until_forget() {
    let reopen = |before_eviction: Event<'_>, after_eviction: Event<'_>, version: u64| {
        let mut file = Script::new();
        file.tell(AttrFetched(&attr(9, 700)));
        file.open(9);
        file.tell(before_eviction);
        file.evict();
        file.tell(after_eviction);
        file.tell(AttrFetched(&attr(version, 700)));
        file.tell(Opening(&attr(version, 700)));
        assert!(file.table.remnants.pages.is_empty());
        (file.record().size.least, file.open(version))
    };
    assert_eq!(reopen(Closed, Closed, 9), (700, true));
    assert_eq!(reopen(Closed, Closed, 10), (0, false));
    assert_eq!(reopen(SizeMayBeLower, Closed, 9), (0, false));
    assert_eq!(reopen(Closed, AttrFetched(&attr(8, 0)), 9), (0, false), "a delayed reply");
    for event in [PagesInvalid, Forgotten(Node(FILE), 1)] {
        assert_eq!(reopen(event.clone(), Closed, 9), (0, false));
        assert_eq!(reopen(Closed, event, 9), (0, false));
    }
}
