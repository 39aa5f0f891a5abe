//! Keeps `--delete` from losing a file that is moved into a directory which was already copied.
//!
//! A run that has removed or replaced anything ends by copying those directories again that have changed since their listing.
//! Once none has, all listings are of one moment, and each file is in one of them.
//! These passes leave removals to the next run, whose guards see the source as it is then.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use cairn_cli::path_error::{Change, PathError};
use cairn_engine::ErrorCode;
use cairn_proto::snapshot::is_inside;
use futures::{FutureExt, StreamExt, stream};

use super::attempts::uninterrupted;
use super::copier::FirstName;
use super::layers::{Layer, Origin, Stack};
use super::source::rest_of_tick;
use super::{Copier, Item, Job, Mode};

/// Number of times that changed directories are copied again before they are reported.
const REVISITS: usize = 2;
/// Number of directories that are looked up at once.
const LOOKUPS: usize = 64;

/// What one source had at a path.
#[derive(Clone)]
struct Stamp {
    origin: Arc<Origin>,
    id: (u64, u64),
    /// Change time and version.
    state: (i64, u64),
}

impl Stamp {
    fn of(origin: &Arc<Origin>, item: &Item) -> Stamp {
        Stamp { origin: origin.clone(), id: item.id(), state: (item.attr.ctime_ns, item.attr.version) }
    }

    /// Whether `now` gives the directory at `path` the same entries.
    fn fits(&self, now: &Layer, path: &[u8]) -> bool {
        let is_unchanged = self.state == (now.item.attr.ctime_ns, now.item.attr.version);
        self.id == now.item.id() && (is_unchanged || self.origin.is_entry_of(path))
    }
}

/// The sources' directories as they were before their listing, by their paths below the tree.
#[derive(Default)]
pub(super) struct Visited(BTreeMap<Vec<u8>, Vec<Stamp>>);

/// What has become of a directory since its listing.
enum Since {
    Unchanged(Vec<Layer>),
    Changed(Vec<Layer>),
    /// One of the sources does not have it any more.
    Gone(Arc<Origin>),
}

impl Since {
    async fn of(path: &[u8], stamps: &[Stamp]) -> Result<Since, PathError> {
        let (mut layers, mut is_unchanged) = (Vec::new(), true);
        for stamp in stamps {
            let (origin, side) = (stamp.origin.clone(), stamp.origin.source(path));
            let follows = path.is_empty() && origin.path.is_empty();
            let now = match uninterrupted(&[&side], || side.item(follows, true)).await {
                Err(error)
                    if error.is(ErrorCode::NotDirectory) || error.is_local(ErrorKind::NotADirectory) =>
                {
                    None
                }
                now => now?,
            };
            let Some(item) = now.filter(|now| now.id() == stamp.id) else { return Ok(Since::Gone(origin)) };

            let layer = Layer { origin, item };
            is_unchanged &= stamp.fits(&layer, path);
            layers.push(layer);
        }
        Ok(if is_unchanged { Since::Unchanged(layers) } else { Since::Changed(layers) })
    }
}

impl Copier {
    /// Records a directory that is about to be listed.
    pub(super) async fn note_visit(&self, Job { from, path, item, origin, others, .. }: &Job) {
        if self.options.mode != Mode::Sync || !self.options.delete || self.options.dry_run {
            return;
        }
        let is_in_snapshot = from.client().is_some() && is_inside(item.attr.inode);
        if is_in_snapshot && others.is_empty() || item.is_outside(origin.device) {
            return;
        }

        let latest = others.iter().map(|it| it.item.attr.ctime_ns).fold(item.attr.ctime_ns, i64::max);
        let wait = rest_of_tick(latest);
        if from.client().is_none() && !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }

        let mut stamps = vec![Stamp::of(origin, item)];
        stamps.extend(others.iter().map(|it| Stamp::of(&it.origin, &it.item)));
        self.visited.lock().0.insert(path.clone(), stamps);
    }

    /// Whether this run has copied the directory at `path` as it is now.
    pub(super) fn has_visited(&self, path: &[u8], Stack { top, others }: &Stack) -> bool {
        self.visited.lock().0.get(path).is_some_and(|stamps| {
            stamps.len() == others.len() + 1
                && others.iter().chain([top]).all(|now| stamps.iter().any(|then| then.fits(now, path)))
        })
    }

    /// Completes the copy of the trees at the paths `tops`.
    pub(super) async fn revisit(self: &Arc<Self>, tops: &[Vec<u8>]) {
        let [_, removed, ..] = self.progress.counts();
        if removed == 0 && !self.has_replaced.load(Relaxed) {
            return;
        }
        self.progress.begin_revisits();
        for round in 0..=REVISITS {
            let changed = self.take_changed().await;
            if changed.is_empty() {
                return;
            }
            self.forget_links();
            for job in changed {
                if round == REVISITS {
                    self.client.report.failed_at(job.from.changed(Change::Entries));
                } else if self.awaits_revisit(&job) {
                    self.all(vec![job]).await;
                }
            }
            // The other names of a file that was copied just now may be anywhere.
            let is_copied = |first: &FirstName| first.get().is_some_and(|(_, kept)| kept.is_none());
            let has_copied_links = self.links.lock().values().any(is_copied);
            if has_copied_links {
                self.visit_all(tops).await;
            }
        }
    }

    /// Their first names may have been replaced or removed by now.
    fn forget_links(&self) {
        self.links.lock().clear();
        self.kept.lock().clear();
    }

    async fn visit_all(self: &Arc<Self>, tops: &[Vec<u8>]) {
        let mut jobs = Vec::new();
        for path in tops {
            let Some(stamps) = self.visited.lock().0.get(path).cloned() else { continue };
            match self.client.report.ok(Since::of(path, &stamps).boxed().await) {
                Some(Since::Unchanged(layers) | Since::Changed(layers)) => {
                    jobs.extend(Stack::of(layers, path).map(|stack| Job::of(stack, path.clone())))
                }
                // The next round reports a tree that is gone.
                Some(Since::Gone(_)) | None => return,
            }
        }

        self.forget_links();
        self.visited.lock().0.clear();
        self.all(jobs).await;
    }

    /// Whether a changed directory was not copied with its parent, and all above it still are directories of its tree.
    fn awaits_revisit(&self, Job { path, origin, .. }: &Job) -> bool {
        let Visited(visited) = &*self.visited.lock();
        let mut above = (origin.path.len()..path.len()).filter(|at| *at == 0 || path[*at] == b'/');
        !visited.contains_key(path) && above.all(|at| visited.contains_key(&path[..at]))
    }

    /// Forgets the directories that have changed, and returns jobs for those that still exist, each before the ones in it.
    async fn take_changed(&self) -> Vec<Job> {
        let Visited(visited) = std::mem::take(&mut *self.visited.lock());
        let look = |(path, stamps): (Vec<u8>, Vec<Stamp>)| {
            async move {
                let since = Since::of(&path, &stamps).await;
                (path, stamps, since)
            }
            .boxed()
        };

        let (mut found, mut changed) =
            (stream::iter(visited).map(look).buffered(LOOKUPS).boxed(), Vec::new());
        while let Some((path, stamps, since)) = found.next().await {
            match since {
                Ok(Since::Unchanged(_)) => _ = self.visited.lock().0.insert(path, stamps),
                Ok(Since::Changed(layers)) => {
                    changed.extend(Stack::of(layers, &path).map(|stack| Job::of(stack, path)))
                }
                Ok(Since::Gone(origin)) if path.len() <= origin.path.len() => {
                    self.client.report.failed_at(origin.from.changed(Change::Vanished))
                }
                // Its parent has changed, too.
                Ok(Since::Gone(_)) => {}
                Err(error) => self.client.report.failed_at(error),
            }
        }
        changed
    }
}
