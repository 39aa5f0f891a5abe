//! Keeps `--delete` from losing a file that is moved into a directory which was already copied.
//!
//! A run that has removed or replaced anything ends by copying those directories again that have changed since their listing.
//! Once none has, all listings are of one moment, and each file is in one of them.
//! These passes leave removals to the next run, whose guards see the source as it is then.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use cairn_cli::path_error::Change;
use cairn_engine::ErrorCode;
use cairn_proto::snapshot::is_inside;
use futures::{FutureExt, StreamExt, stream};

use super::attempts::uninterrupted;
use super::copier::FirstName;
use super::source::rest_of_tick;
use super::{Copier, Item, Job, Mode, Side};

/// Number of times that changed directories are copied again before they are reported.
const REVISITS: usize = 2;
/// Number of directories that are looked up at once.
const LOOKUPS: usize = 64;

/// The id, change time and version of a directory.
type Stamp = ((u64, u64), i64, u64);

fn stamp(item: &Item) -> Stamp {
    (item.id(), item.attr.ctime_ns, item.attr.version)
}

/// The source's directories as they were before their listing, by their paths below the tree.
#[derive(Default)]
pub(super) struct Visited(BTreeMap<Vec<u8>, Stamp>);

impl Copier {
    /// Records a directory that is about to be listed.
    pub(super) async fn note_visit(&self, Job { from, path, item, .. }: &Job) {
        if self.options.mode != Mode::Sync || !self.options.delete || self.options.dry_run {
            return;
        }
        match (from, rest_of_tick(item.attr.ctime_ns)) {
            (Side::Cluster(..), _) if is_inside(item.attr.inode) => return,
            _ if item.is_outside(self.options.source_device) => return,
            (Side::Local(_), wait) if !wait.is_zero() => tokio::time::sleep(wait).await,
            _ => {}
        }
        self.visited.lock().0.insert(path.clone(), stamp(item));
    }

    /// Whether this run has copied the directory at `path` as it is now.
    pub(super) fn has_visited(&self, path: &[u8], item: &Item) -> bool {
        self.visited.lock().0.get(path) == Some(&stamp(item))
    }

    /// Completes the copy of the tree `from`.
    pub(super) async fn revisit(self: &Arc<Self>, from: &Side, to: &Side) {
        let [_, removed, ..] = self.progress.counts();
        if removed == 0 && !self.has_replaced.load(Relaxed) {
            return;
        }
        self.progress.begin_revisits();
        for round in 0..=REVISITS {
            let changed = self.take_changed(from).await;
            if changed.is_empty() {
                return;
            }
            self.forget_links();
            for (path, item) in changed {
                if round == REVISITS {
                    self.client.report.failed_at(from.below(&path).changed(Change::Entries));
                } else if self.awaits_revisit(&path) {
                    let job = Job::new(from.below(&path), item, to.below(&path));
                    self.all(vec![Job { path, ..job }]).await;
                }
            }
            // The other names of a file that was copied just now may be anywhere.
            let is_copied = |first: &FirstName| first.get().is_some_and(|(_, kept)| kept.is_none());
            let has_copied_links = self.links.lock().values().any(is_copied);
            if has_copied_links {
                self.visit_all(from, to).await;
            }
        }
    }

    /// Their first names may have been replaced or removed by now.
    fn forget_links(&self) {
        self.links.lock().clear();
        self.kept.lock().clear();
    }

    async fn visit_all(self: &Arc<Self>, from: &Side, to: &Side) {
        let top = self.client.report.ok(from.item(true, true).await).flatten();
        let id = self.visited.lock().0.get(&b""[..]).map(|then| then.0);
        // The next round reports a tree that is gone.
        let Some(top) = top.filter(|top| Some(top.id()) == id) else { return };
        self.forget_links();
        self.visited.lock().0.clear();
        self.all(vec![Job::new(from.clone(), top, to.clone())]).await;
    }

    /// Whether a changed directory was not copied with its parent, and all above it still are directories of the tree.
    fn awaits_revisit(&self, path: &[u8]) -> bool {
        let Visited(visited) = &*self.visited.lock();
        let mut above = (0..path.len()).filter(|at| *at == 0 || path[*at] == b'/');
        !visited.contains_key(path) && above.all(|at| visited.contains_key(&path[..at]))
    }

    /// Forgets the directories that have changed, and returns those that still exist, each before the ones in it.
    async fn take_changed(&self, from: &Side) -> Vec<(Vec<u8>, Item)> {
        let Visited(visited) = std::mem::take(&mut *self.visited.lock());
        let top = from.clone();
        let look = move |(path, then): (Vec<u8>, Stamp)| {
            let side = top.below(&path);
            async move {
                let now = uninterrupted(&[&side], || side.item(path.is_empty(), true)).await;
                (path, then, now)
            }
            .boxed()
        };
        let (mut found, mut changed) =
            (stream::iter(visited).map(look).buffered(LOOKUPS).boxed(), Vec::new());
        while let Some((path, then, now)) = found.next().await {
            match now {
                Ok(Some(now)) if stamp(&now) == then => _ = self.visited.lock().0.insert(path, then),
                Ok(Some(now)) if now.id() == then.0 => changed.push((path, now)),
                Ok(_) if path.is_empty() => {
                    self.client.report.failed_at(from.changed(Change::Vanished));
                    break;
                }
                // Its parent has changed, too.
                Ok(_) => {}
                Err(error)
                    if error.is(ErrorCode::NotDirectory) || error.is_local(ErrorKind::NotADirectory) => {}
                Err(error) => self.client.report.failed_at(error),
            }
        }
        changed
    }
}
