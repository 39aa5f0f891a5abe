//! Tasks that run in the background for as long as a mount exists.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_engine::File;
use cairn_host::timer::next_tick;
use cairn_proto::snapshot::is_inside;
use cairn_proto::units;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

use crate::callers::interrupts::Contact;
use crate::kernel_cache::dentries::TICK;
use crate::kernel_cache::{Decision, Event, Inode};
use crate::mount::state::MountState;

/// Interval between two reports of access times.
const ATIME_REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// Interval between two checks for overdue requests, and for deferred ones.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between two checks of the open files for changes: under leases, and without, where each is a query.
pub(crate) const FOLLOW_INTERVAL: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(2));
/// Time after which the checks of a round no longer wait for each other: a dead client may have the directory of many files.
const PROMPT_CHECK: Duration = Duration::from_millis(250);
/// Interval between two checks for requests of programs that are ending.
const ENDING_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Interval between two updates of the ledger.
const LEDGER_INTERVAL: Duration = Duration::from_millis(250);

/// Updates the entries of the ledger that may lag behind.
pub(crate) async fn update_ledger(mount: Weak<MountState>) {
    while mount.upgrade().map(|mount| mount.update_ledger()).is_some() {
        next_tick(LEDGER_INTERVAL).await;
    }
}

/// Releases the locks that have waited for room, or for the cluster.
pub(crate) async fn release_deferred_locks(mount: Weak<MountState>) {
    loop {
        next_tick(CHECK_INTERVAL).await;
        let Some(mount) = mount.upgrade() else { return };
        mount.parts.locking.release_deferred().await;
    }
}

/// Forgets the users of files that have ended, before other processes get their ids.
pub(crate) async fn forget_ended_processes(mount: Weak<MountState>) {
    let has_ended = |process| !crate::callers::proc::has_thread(process, process);
    while mount.upgrade().map(|mount| mount.parts.files.programs.lock().forget_ended(has_ended)).is_some() {
        next_tick(CHECK_INTERVAL).await;
    }
}

/// Lets the record of the kernel's names age.
pub(crate) async fn age_dentries(mount: Weak<MountState>) {
    while mount.upgrade().map(|mount| mount.parts.cache.dentries.tick()).is_some() {
        tokio::time::sleep(TICK).await;
    }
}

/// Brings the kernel's pages of open files up to date: a program that reads cached pages causes no request. Under
/// leases, one message brings the leader's invalidations, and only the files that they name are asked for.
pub(crate) async fn follow_open_files(mount: Weak<MountState>, has_leases: bool) {
    let mut refreshing: HashMap<u64, JoinHandle<()>> = HashMap::new();
    loop {
        next_tick(if has_leases { FOLLOW_INTERVAL.0 } else { FOLLOW_INTERVAL.1 }).await;
        let Some(mount) = mount.upgrade() else { return };
        refreshing.retain(|_, task| !task.is_finished());
        let handles = mount.parts.files.open.all().into_iter().filter(|handle| handle.readable);
        let mut inodes: Vec<u64> = handles.map(|handle| handle.file.inode()).collect();
        inodes.sort_unstable();
        inodes.dedup();
        inodes.retain(|inode| !is_inside(*inode) && !refreshing.contains_key(inode));
        let deadline = Instant::now() + PROMPT_CHECK;
        for inode in inodes {
            let Some(open) = mount.parts.cluster.opened(inode) else { continue };
            let mut check = Box::pin(check_open_file(mount.clone(), open));
            let checked = match timeout_at(deadline, &mut check).await {
                Ok(None) => continue,
                checked => checked.ok(),
            };
            // In a task of its own: it may wait for a datanode.
            let mount = mount.clone();
            let refresh = async move {
                match if let Some(outdated) = checked { outdated } else { check.await } {
                    Some(Outdated::Holes(range)) => drop_holes(&mount, inode, range).await,
                    Some(Outdated::Pages) => mount.parts.pages.refresh_changed_pages(inode).await,
                    None => {}
                }
            };
            refreshing.insert(inode, cairn_host::spawn(refresh));
        }
    }
}

/// What the kernel must not keep of an open file.
enum Outdated {
    Holes(Range<u64>),
    Pages,
}

/// Takes back the holes that the kernel got before the quota was overdrawn. Changed pages are stored.
async fn drop_holes(mount: &MountState, inode: u64, range: Range<u64>) {
    if let Err(error) = mount.parts.pages.invalidate_pages(inode, range).await {
        tracing::warn!(inode, %error, "cached holes not dropped; mappings can exceed the quota by their size");
    }
}

async fn check_open_file(mount: Arc<MountState>, open: File) -> Option<Outdated> {
    let inode = open.inode();
    if !mount.parts.cluster.is_own(inode)
        && let Err(error) = mount.parts.cluster.learn_committed(&open).await
    {
        tracing::debug!(inode, %error, "cannot check an open file for changes");
    }

    if mount.parts.cache.get(inode, Inode::is_mappable) {
        let are_refused = open.has_refused_holes(mount.parts.cache.get(inode, Inode::is_mapped)).await;
        if let Decision::DropPages(range) =
            mount.parts.cache.decide(inode, Event::HolesChecked { are_refused })
        {
            return Some(Outdated::Holes(range));
        }
    }
    mount.parts.pages.has_changed_pages(inode).then_some(Outdated::Pages)
}

/// Reports access times.
pub(crate) async fn report_atimes(mount: Weak<MountState>) {
    loop {
        tokio::time::sleep(ATIME_REPORT_INTERVAL).await;
        let Some(mount) = mount.upgrade() else { return };
        mount.parts.attrs.report_atimes().await;
    }
}

/// Answers the requests that keep a program from ending. Their operations continue.
pub(crate) async fn release_ending_programs(mount: Weak<MountState>) {
    loop {
        next_tick(ENDING_CHECK_INTERVAL).await;
        let Some(mount) = mount.upgrade() else { return };

        let cluster = &mount.parts.cluster;
        let contact = Contact {
            silence: cluster.silent_for(),
            lease: cluster.session_lease(),
            recovery: cluster.recovery(),
        };
        for (unique, errno) in mount.parts.requests.interrupts.abort_for_ending(contact) {
            tracing::info!(unique, "request aborted: its program is ending, or may be");
            mount.parts.device.answer(unique, Err(errno));
        }
    }
}

/// Answers requests for which the kernel would soon end the mount. Their operations continue.
pub(crate) async fn abort_overdue_requests(mount: Weak<MountState>, within: Duration) {
    loop {
        next_tick(CHECK_INTERVAL).await;
        let Some(mount) = mount.upgrade() else { return };
        for unique in mount.parts.requests.interrupts.abort_overdue(within) {
            tracing::warn!(
                unique,
                "request aborted after {}, before the kernel ends the mount; raise fs.fuse.max_request_timeout",
                units::span(within.as_secs() * 1000)
            );
            mount.parts.device.answer(unique, Err(libc::ETIMEDOUT));
        }
    }
}
