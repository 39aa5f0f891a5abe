//! All that goes into the record of an inode, and all that comes out.

use std::ops::Range;

use cairn_engine::ContentMark;
use cairn_proto::fs::Attr;

use crate::device::Node;
use crate::device::reply::Stat;
use crate::handles::PageDrop;

/// What happens to an inode. An event that names no decision always gets [`Decision::Proceed`].
#[derive(Clone, Debug)]
pub(crate) enum Event<'a> {
    // Nodes.
    /// The kernel gets so many references to a node.
    Referenced(Node, u64),
    /// `FORGET`: it has dropped so many, and the node's pages.
    Forgotten(Node, u64),
    /// A reply has the attributes of a node that is no regular file.
    NodeShown(Node, &'a Stat),
    /// A name is about to be removed or replaced. The process may crash right after that.
    Unlinking,

    // Attributes.
    /// Attributes for a reply, which were requested after the kernel's request arrived.
    AttrFetched(&'a Attr),
    /// Attributes for a reply, which were known before.
    AttrListed(&'a Attr),
    /// A reply with a name of a regular file is ready. May get [`Decision::Overtaken`].
    EntryReady {
        stat: &'a Stat,
        has_changed_pages: bool,
    },
    /// A reply to `GETATTR` is ready, and the pages are current. May get [`Decision::Overtaken`].
    AttrReady {
        stat: &'a Stat,
        by_handle: bool,
    },
    /// A reply to `GETATTR` is sent although the pages are old.
    AttrShown(&'a Stat),
    /// A reply to the mount's own `statx` lowers the size or changes the rights.
    AttrCorrected(&'a Stat),
    /// A reply that the kernel applies in any case, as that to `SETATTR`.
    AttrForced(&'a Stat),
    /// The kernel must use neither its attributes nor the replies in flight. The inode has at least this version.
    AttrOutdated(Option<u64>),

    // Opens and closes.
    /// An open has got the current attributes.
    Opening(&'a Attr),
    /// An open is about to return. May get [`Decision::DropAtOpen`].
    Opened {
        version: u64,
        content: Option<ContentMark>,
        keep: Keep,
    },
    /// The kernel has dropped all pages since this drop was asked for.
    DropConfirmed(PageDrop),
    /// A new handle. If it can be mapped for writing, the present session.
    HandleAdded {
        mappable_in: Option<u64>,
    },
    /// A descriptor of such a handle is closed, so that a mapping may be all that is left of it.
    DescriptorClosed,
    /// `RELEASE`. `is_unconfirmed`: its open has asked for a drop, and no request has come through it.
    HandleReleased {
        is_mappable: bool,
        is_unconfirmed: bool,
    },
    /// The engine no longer has the file open.
    Closed,

    // Reads.
    /// A read has arrived. If it fills pages, their end.
    ReadBegan {
        number: u64,
        end: Option<u64>,
    },
    /// The kernel has got its reply.
    ReadEnded {
        number: u64,
    },
    /// A read of pages has met the end of the file. May get [`Decision::CheckSize`].
    ReadShort {
        end: u64,
    },
    /// That check has found the file's present size. May get [`Decision::Wait`] or [`Decision::ReadAgain`].
    SizeChecked {
        end: u64,
        size: u64,
    },
    /// Whether a quota refuses the file's holes has been checked. May get [`Decision::DropPages`].
    HolesChecked {
        are_refused: bool,
    },

    // Own changes.
    /// The kernel raises its size to this end by itself.
    Extended {
        end: u64,
    },
    /// A change begins that extends the file and bypasses its pages.
    GrowthBegan,
    /// It has succeeded. May get [`Decision::DropPages`].
    Grown {
        end: u64,
    },
    GrowthEnded,
    /// A file that is open for reading is about to be truncated.
    Truncating {
        size: u64,
    },
    /// An open has truncated the file.
    Emptied,
    /// The content has changed through one node.
    ContentChanged,
    /// A change goes around the pages.
    Bypassed,
    /// The pages may have bytes that the file lacks, so they must not outlast its next change.
    PagesInDoubt,
    /// They have such bytes, or a drop has failed. The next open or refresh keeps neither them nor the size.
    PagesInvalid,
    /// The kernel's size may be above the recorded one.
    SizeMayBeHigher,
    /// It may be below. The next open raises it.
    SizeMayBeLower,

    // Mappings.
    /// The kernel writes changed pages back.
    WriteBackBegan,
    WriteBackRefused(Range<u64>),
    /// A write-back needs a commit. Gets [`Decision::Commit`], unless an invalidation commits all pages at its end.
    CommitDue,
    InvalidationBegan,
    /// May get [`Decision::Commit`].
    InvalidationEnded,
    /// The pages of all sessions before this one are dropped.
    ExpiredPagesDropped {
        session: u64,
    },

    // The steps of a refresh, in their order.
    /// Gets [`Decision::Wait`] during another one.
    RefreshRequested,
    /// Gets [`Decision::DropPages`].
    RefreshBegan {
        size: u64,
        content: Option<ContentMark>,
        has_loss: bool,
    },
    /// The size of a node is about to be raised. May get [`Decision::Skip`].
    RaiseBegan,
    RaiseEnded,
    /// The kernel has this size, and no page from before this version.
    Refreshed(&'a Attr, Option<ContentMark>),
    /// Also after an error, or without any step.
    RefreshEnded,

    // A takeover.
    /// A predecessor had the file open, and the kernel's size was not below this one.
    Inherited {
        size: u64,
    },
    /// The file is still as the predecessor has recorded it.
    PagesInherited(&'a Attr),
    /// The pages are of a predecessor's session that has expired.
    InheritedSessionExpired,
}

/// Whether an open may keep the pages, by what the engine knows.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Keep {
    Never,
    /// A file has not changed between two opens at one version.
    IfSameVersion,
    Always,
}

/// What the sender of an event has to do next.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    Proceed,
    /// Try again later.
    Wait,
    /// Leave this step out.
    Skip,
    /// An invalidation has overtaken the reply, so the kernel ignores its attributes. Give them no time in the cache.
    Overtaken,
    /// Reply without `KEEP_CACHE`, and confirm this drop at the handle's first request.
    DropAtOpen(PageDrop),
    /// Have the kernel drop these pages, and wait for that.
    DropPages(Range<u64>),
    /// The kernel's size may be above the end of the read, and has to be lowered before the reply.
    CheckSize,
    /// The file has grown since the read.
    ReadAgain,
    /// Commit the pages that were written back.
    Commit,
}

/// What the shell does before it admits the next event. None of them waits.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    InvalidateAttributes(Node),
    /// Puts the number of references to an alias into the ledger, or removes it.
    RecordAlias(Node, Option<u64>),
    /// The same for the attributes of a removed node.
    RecordRemoved(Node, Option<Stat>),
}
