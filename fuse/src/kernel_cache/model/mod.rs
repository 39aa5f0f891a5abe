//! What the kernel has of one inode, as a state machine without I/O, clock or locks.
//!
//! [`Inode::apply`] has the rule for each event. They follow from four facts about the kernel:
//!
//! 1. Of two replies in flight, it applies the first, whichever is newer. After a notification it applies neither.
//! 2. It drops pages for another client's change only when an open or a notification says so.
//! 3. It fills the last page with zeros, which show if its size is above the end that the page was read with.
//! 4. It writes a changed page back whole, at any time, through any handle.

mod attributes;
pub(super) mod events;
mod mapping;
mod nodes;
pub(super) mod pages;
mod refresh;
mod size;
pub(super) mod table;
#[cfg(test)]
mod tests;

use cairn_engine::ContentMark;
use cairn_proto::fs::Attr;

use self::attributes::Attributes;
use self::events::{Decision, Effect, Event};
use self::mapping::Mapping;
use self::nodes::Nodes;
use self::pages::Pages;
use self::refresh::Refresh;
use self::size::Size;
use crate::device::Node;
use crate::device::reply::Stat;

/// The record of one inode. Only events change it.
#[derive(Default)]
pub(crate) struct Inode {
    number: u64,
    pub nodes: Nodes,
    pub attributes: Attributes,
    pub size: Size,
    pub pages: Pages,
    /// While a handle is open that can be mapped for writing.
    mapping: Option<Box<Mapping>>,
    handles: u32,
    reads: Vec<Read>,
    refresh: Refresh,
    /// The kernel has evicted the inode since its last open. A hint only: the message may be late.
    is_forgotten: bool,
}

/// A read that is not answered. Its pages are locked.
struct Read {
    number: u64,
    end: Option<u64>,
}

impl Inode {
    fn apply(&mut self, event: Event<'_>, effects: &mut Vec<Effect>) -> Decision {
        match event {
            // Nodes.
            Event::Referenced(node, count) => self.nodes.reference(node, count, effects),
            Event::Forgotten(node, count) => self.forget(node, count, effects),
            Event::NodeShown(node, stat) => self.nodes.show(node, stat, effects),
            Event::Unlinking => self.nodes.unlink(effects),

            // Attributes.
            Event::AttrFetched(attr) if self.attributes.is_overtaken(attr) => {}
            Event::AttrFetched(attr) | Event::AttrListed(attr) => self.send(attr),
            // A larger size must not arrive before the old last page has gone. The kernel asks again, and that can wait.
            Event::EntryReady { has_changed_pages, .. } if has_changed_pages || self.size.is_growing() => {
                self.invalidate_attributes(None, effects);
                self.size.least = 0;
                return Decision::Overtaken;
            }
            // The reply to the growth brings the size.
            Event::AttrReady { stat, by_handle }
                if self.size.is_growing() && (by_handle || self.can_ignore(stat)) =>
            {
                self.invalidate_attributes(None, effects);
                return Decision::Overtaken;
            }
            Event::EntryReady { stat, .. } | Event::AttrReady { stat, .. } | Event::AttrShown(stat) => {
                self.attributes.show_rights(stat)
            }
            Event::AttrCorrected(stat) => {
                self.size.may_be(stat.size);
                self.attributes.show_rights(stat);
            }
            Event::AttrForced(stat) => {
                self.size.set(stat.size);
                self.attributes.force_rights(stat);
            }
            Event::AttrOutdated(version) => self.invalidate_attributes(version, effects),

            // Opens and closes. An unchanged file still has its size; raising an unknown one would drop the pages.
            Event::Opening(attr) if self.pages.recalled() == Some(attr.version) => self.size.reach(attr.size),
            Event::Opening(_) => {}
            Event::Opened { version, content, keep } => {
                self.is_forgotten = false;
                return self.pages.open(version, content, keep);
            }
            Event::DropConfirmed(drop) => self.pages.confirm(drop),
            Event::HandleAdded { mappable_in } => self.add_handle(mappable_in),
            Event::DescriptorClosed => self.if_mappable(|it| it.was_closed = true),
            Event::HandleReleased { is_mappable, is_unconfirmed } => {
                self.release(is_mappable, is_unconfirmed)
            }
            // It has been opened again meanwhile.
            Event::Closed if self.handles > 0 => {}
            Event::Closed => {
                self.size.close();
                self.reads.shrink_to_fit();
            }

            // Reads.
            Event::ReadBegan { number, end } => self.reads.push(Read { number, end }),
            Event::ReadEnded { number } => {
                debug_assert!(self.reads.iter().any(|read| read.number == number), "a read ends once");
                self.reads.retain(|read| read.number != number);
            }
            Event::ReadShort { end } => return self.size.pad(end),
            Event::SizeChecked { end, size } => return self.refresh.check_size(end, size),
            Event::HolesChecked { are_refused } => {
                return self.mapping.as_mut().map_or(Decision::Proceed, |it| it.check_holes(are_refused));
            }

            // Own changes.
            Event::Extended { end } => self.size.extend(end),
            Event::GrowthBegan => self.size.begin_growth(),
            Event::Grown { end } => return self.size.grow(end),
            Event::GrowthEnded => self.size.end_growth(),
            // The kernel applies the lower size some time later.
            Event::Truncating { size } => self.size.may_be_higher |= size < self.size.most,
            Event::Emptied => {
                self.size.set(0);
                self.outdate_aliases();
            }
            Event::ContentChanged => self.outdate_aliases(),
            Event::Bypassed => {
                self.if_mappable(|it| it.is_bypassed = true);
                self.pages.end_retention();
            }
            Event::PagesInDoubt => self.pages.end_retention(),
            Event::PagesInvalid => self.distrust_pages(),
            Event::SizeMayBeHigher => self.size.may_be_higher = true,
            Event::SizeMayBeLower => self.size.least = 0,

            // Mappings.
            Event::WriteBackBegan => self.if_mappable(|it| it.is_mapped = true),
            Event::WriteBackRefused(range) => self.if_mappable(|it| it.refuse(range)),
            Event::CommitDue => return self.mapping.as_deref_mut().map_or(Decision::Commit, Mapping::commit),
            Event::InvalidationBegan => self.if_mappable(Mapping::begin_invalidation),
            Event::InvalidationEnded => {
                return self.mapping.as_deref_mut().map_or(Decision::Proceed, Mapping::end_invalidation);
            }
            Event::ExpiredPagesDropped { session } => {
                self.if_mappable(|it| it.session = it.session.max(Some(session)))
            }

            // A refresh.
            Event::RefreshRequested => return self.refresh.request(),
            Event::RefreshBegan { size, content, has_loss } => {
                self.invalidate_attributes(None, effects);
                return self.begin_refresh(size, content, has_loss);
            }
            Event::RaiseBegan => return self.refresh.begin_raise(),
            Event::RaiseEnded => self.refresh.end_raise(),
            Event::Refreshed(attr, content) => self.complete_refresh(attr, content),
            Event::RefreshEnded => self.refresh.end(),

            // A takeover. After a notification, the kernel would ignore the sizes in the replies to repeated requests.
            Event::Inherited { size } => {
                self.size.extend(size);
                self.size.may_be_higher = true;
                self.distrust_pages();
            }
            Event::PagesInherited(attr) => self.pages.advance_to(attr.version),
            Event::InheritedSessionExpired => self.if_mappable(|it| it.session = None),
        }
        Decision::Proceed
    }

    fn forget(&mut self, node: Node, count: u64, effects: &mut Vec<Effect>) {
        self.is_forgotten = true;
        self.nodes.forget(node, count, effects);
        self.attributes.forget_recalled();
        self.pages.forget_recalled();
        self.pages.end_retention();
    }

    fn send(&mut self, attr: &Attr) {
        if self.pages.recalled() != Some(attr.version) {
            // The kernel may get another size.
            self.pages.forget_recalled();
        }
        let is_applied = self.attributes.send(attr);
        if is_applied { self.size.reach(attr.size) } else { self.size.may_be(attr.size) }
    }

    fn invalidate_attributes(&mut self, version: Option<u64>, effects: &mut Vec<Effect>) {
        self.attributes.invalidate(version);
        effects.extend(self.all_nodes().into_iter().map(Effect::InvalidateAttributes));
    }

    fn add_handle(&mut self, mappable_in: Option<u64>) {
        self.handles += 1;
        if let Some(session) = mappable_in {
            self.mapping.get_or_insert_with(|| Box::new(Mapping::new(session))).handles += 1;
        }
    }

    fn release(&mut self, is_mappable: bool, is_unconfirmed: bool) {
        debug_assert!(self.handles > 0, "each handle is counted, also an inherited one");
        self.handles = self.handles.saturating_sub(1);

        // Not even a flush has come, so the open was aborted before the kernel dropped the pages.
        if is_unconfirmed && self.pages.pending_drop.is_some() {
            self.distrust_pages();
        }

        // The kernel has written its pages back before it releases the last such handle.
        if is_mappable {
            self.if_mappable(|it| it.handles -= 1);
            self.mapping.take_if(|it| it.handles == 0);
        }
    }

    /// The kernel applies an own change to one node only.
    fn outdate_aliases(&mut self) {
        if self.has_aliases() {
            self.distrust_pages();
            self.size.least = 0;
        }
    }

    fn distrust_pages(&mut self) {
        self.pages.distrust();
        self.attributes.distrust();
    }

    fn if_mappable(&mut self, change: impl FnOnce(&mut Mapping)) {
        if let Some(mapping) = self.mapping.as_deref_mut() {
            change(mapping);
        }
    }

    fn check_invariants(&self) {
        debug_assert!(self.size.least <= self.size.most, "inode {}", self.number);
        debug_assert!(self.mapping.as_ref().is_none_or(|it| (1..=self.handles).contains(&it.handles)));
    }

    /// Whether an event is still to come for something that has begun.
    fn is_in_use(&self) -> bool {
        self.handles > 0 || !self.reads.is_empty() || self.size.is_growing() || self.refresh != Refresh::Idle
    }

    /// Whether the kernel needs this reply neither to check permissions nor to lower its size.
    pub(crate) fn can_ignore(&self, stat: &Stat) -> bool {
        self.size.most <= stat.size && self.attributes.has_rights_of(stat)
    }

    /// Whether the kernel may have an access control list of an earlier version, or the lack of one. It keeps that when
    /// it gets attributes with a name that is new to it.
    pub(crate) fn may_have_other_acl(&self, attr: &Attr) -> bool {
        self.attributes.may_have_other_acl(attr) && self.pages.recalled() != Some(attr.version)
    }

    /// Whether an open needs a refresh, because its reply cannot do what is due.
    pub(crate) fn needs_refresh_at_open(
        &self,
        attr: &Attr,
        content: Option<ContentMark>,
        has_changed_pages: bool,
    ) -> bool {
        // The reply has no size.
        let was_sent = self.attributes.latest == Some(attr.version);
        let is_short = (!was_sent || self.size.least == 0) && attr.size > self.size.least;

        // It drops all pages or none, and only those of its own node.
        let is_appended = (1..attr.size).contains(&self.pages.first_changed(content));
        is_short || (has_changed_pages && (is_appended || self.has_aliases()))
    }

    /// Whether a read is under way that fills pages beyond this size.
    pub(crate) fn has_read_beyond(&self, size: u64) -> bool {
        self.reads.iter().any(|read| read.end > Some(size))
    }

    /// Whether a read with a lower number is under way.
    pub(crate) fn has_read_before(&self, number: u64) -> bool {
        self.reads.iter().any(|read| read.number < number)
    }
}
