//! Compares two trees: names, content, rights and links.

use std::collections::HashMap;
use std::sync::Arc;

use cairn_cli::exit::FailureLog;
use cairn_cli::path_error::{Change, PathError};
use cairn_engine::fs::FileKind;
use cairn_proto::path::check_name;
use futures::future::{BoxFuture, try_join};
use futures::{FutureExt, StreamExt, TryStreamExt};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::attempts::uninterrupted;
use super::compare::{OF_GATEWAYS, same_time};
use super::listing::{failure, joined};
use super::pattern::Excluded;
use super::progress::Progress;
use super::source::Source;
use super::{Item, Listing, Side, content};

/// A way in which two entries differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Aspect {
    /// Only the first tree has the name.
    OnlyA,
    /// Only the second one has it.
    OnlyB,
    /// One is a file and the other a directory, for example.
    Type,
    /// The bytes of files, the targets of symbolic links, or the numbers of devices.
    Content,
    /// The user.
    Owner,
    /// The group.
    Group,
    /// The permission bits.
    Mode,
    /// The access control lists.
    Acl,
    /// The other extended attributes.
    Xattrs,
    /// The name shares its file with another one in only one tree.
    Links,
    /// The modification time.
    Time,
}

impl Aspect {
    /// Returns its name in options and output.
    pub fn name(self) -> &'static str {
        match self {
            Aspect::OnlyA => "only-a",
            Aspect::OnlyB => "only-b",
            Aspect::Type => "type",
            Aspect::Content => "content",
            Aspect::Owner => "owner",
            Aspect::Group => "group",
            Aspect::Mode => "mode",
            Aspect::Acl => "acl",
            Aspect::Xattrs => "xattrs",
            Aspect::Links => "links",
            Aspect::Time => "time",
        }
    }
}

/// Takes a path below the trees, and what differs there.
pub type Listener = Box<dyn Fn(&[u8], &[Aspect]) + Send + Sync>;
/// For each file of one tree with several names, the id of its counterpart in the other.
type Counterparts = HashMap<(u64, u64), (u64, u64)>;

/// What is compared.
pub struct Options {
    /// The differences that do not count.
    pub ignored: Vec<Aspect>,
    /// What is left out.
    pub excluded: Excluded,
    /// Leave out pipes, sockets and devices.
    pub no_specials: bool,
    /// Files in flight.
    pub jobs: u16,
    /// Show no progress.
    pub quiet: bool,
}

/// One run of `verify`.
pub struct Verifier {
    tops: [Side; 2],
    options: Options,
    listener: Listener,
    /// What could not be compared.
    pub report: FailureLog,
    /// The names and bytes that were compared.
    pub progress: Progress,
    links: Mutex<[Counterparts; 2]>,
    files: Arc<Semaphore>,
    directories: Arc<Semaphore>,
}

impl Verifier {
    /// Compares the trees, and returns the finished run. Symbolic links that lead to the trees are followed.
    pub async fn run(tops: [Side; 2], options: Options, listener: Listener) -> Arc<Verifier> {
        let verifier = Arc::new(Verifier {
            tops,
            listener,
            report: FailureLog::new("verify"),
            progress: Progress::start("verify", options.quiet),
            links: Mutex::default(),
            files: Arc::new(Semaphore::new(options.jobs.into())),
            directories: Arc::new(Semaphore::new(usize::from(options.jobs - 1).min(16))),
            options,
        });
        verifier.report.attach(verifier.progress.bar());
        if verifier.progress.bar().is_some() {
            let verifier = verifier.clone();
            cairn_host::spawn(
                async move { verifier.progress.expect(verifier.tops[0].clone().bytes().await) },
            );
        }
        let mut items = Vec::new();
        for top in &verifier.tops {
            let found = top.item(true, true).await;
            items.extend(
                verifier
                    .report
                    .ok(found.and_then(|it| it.ok_or_else(|| top.fails(cairn_engine::ErrorCode::NotFound)))),
            );
        }
        if let Ok(items) = items.try_into() {
            verifier.clone().compare(Vec::new(), items).await;
        }
        verifier.report.attach(None);
        verifier.progress.finish();
        verifier
    }

    /// Compares what both trees have at a path, and all below it.
    fn compare(self: Arc<Self>, path: Vec<u8>, items: [Item; 2]) -> BoxFuture<'static, ()> {
        async move {
            let (sides, [a, b]) = (self.tops.each_ref().map(|top| top.below(&path)), &items);
            if a.attr.kind != b.attr.kind {
                return self.tell(&path, vec![Aspect::Type]);
            }
            let mut aspects = differences(a, b);
            if !a.is_directory() && !are_linked_alike(&mut self.links.lock(), a, b) {
                aspects.push(Aspect::Links);
            }
            for (side, item) in sides.iter().zip(&items) {
                if item.rights.extended.values().any(Option::is_none)
                    && !self.options.ignored.contains(&Aspect::Xattrs)
                {
                    self.report.failed(side.says("cannot read its extended attributes: permission denied"));
                }
            }
            if a.is_file() && !aspects.contains(&Aspect::Content) {
                let compared =
                    uninterrupted(&sides.each_ref(), || self.are_equal(&sides, &items).boxed()).await;
                if self.report.ok(compared) == Some(false) {
                    aspects.insert(0, Aspect::Content);
                }
            }
            self.tell(&path, aspects);
            if a.is_directory() {
                let mut running = JoinSet::new();
                self.report.ok(self.start_entries(&path, &sides, &items, &mut running).boxed().await);
                while let Some(done) = running.join_next().await {
                    self.report.ok(done);
                }
            }
        }
        .boxed()
    }

    async fn start_entries(
        self: &Arc<Self>,
        path: &[u8],
        sides: &[Side; 2],
        items: &[Item; 2],
        running: &mut JoinSet<()>,
    ) -> Result<(), PathError> {
        let [mut one, mut other] =
            [0, 1].map(|side| Listing::new(&sides[side], &items[side], true).for_reading());
        while let Some(mut entries) = one.next_with(&mut other).await? {
            let below = entries.iter().flatten().next().map_or(Vec::new(), |item| joined(path, &item.name));
            if let Some(error) = failure(sides.each_ref(), entries.each_ref()) {
                if !self.options.excluded.has(&below, true) {
                    self.report.failed(error);
                }
                continue;
            }
            for (side, entry) in sides.iter().zip(&mut entries) {
                let Some(item) = entry else { continue };
                if item.is_draft()
                    || item.is_special() && self.options.no_specials
                    || self.options.excluded.has(&below, item.is_directory())
                    || self.report.ok(check_name(&item.name).map_err(|it| side.fails(it))).is_none()
                    || side.reserves(&item.name).await?
                {
                    *entry = None;
                }
            }
            match entries {
                [None, None] => {}
                [Some(_), None] => self.tell(&below, vec![Aspect::OnlyA]),
                [None, Some(_)] => self.tell(&below, vec![Aspect::OnlyB]),
                [Some(a), Some(b)] => {
                    let permit = match a.is_directory() {
                        true => self.directories.clone().try_acquire_owned().ok(),
                        false => self.files.clone().acquire_owned().await.ok(),
                    };
                    let compare = self.clone().compare(below, [a, b]);
                    match permit {
                        Some(permit) => drop(running.spawn(compare.map(move |()| drop(permit)))),
                        // The directories above may hold all permits, and a tree may be deeper than a stack.
                        None => _ = self.report.ok(cairn_host::spawn(compare).await),
                    }
                }
            }
            while let Some(done) = running.try_join_next() {
                self.report.ok(done);
            }
        }
        Ok(())
    }

    async fn are_equal(self: &Arc<Self>, sides: &[Side; 2], [a, b]: &[Item; 2]) -> Result<bool, PathError> {
        let (a, b) = try_join(Source::open(&sides[0], a, false), Source::open(&sides[1], b, false)).await?;
        let verifier = self.clone();
        let counted =
            a.content(0, false).inspect_ok(move |(_, bytes)| verifier.progress.moved(bytes.len() as u64));
        let is_equal = content::are_equal(counted.boxed(), b.content(0, false)).await?;
        match [a, b].iter().position(|source| source.has_grown()) {
            Some(side) => Err(sides[side].changed(Change::Modified)),
            None => Ok(is_equal),
        }
    }

    fn tell(&self, path: &[u8], mut aspects: Vec<Aspect>) {
        self.progress.file_done();
        aspects.retain(|aspect| !self.options.ignored.contains(aspect));
        if !aspects.is_empty() {
            self.progress.above(|| (self.listener)(if path.is_empty() { b"." } else { path }, &aspects));
        }
    }
}

/// Returns the differences that the attributes of two entries of one type show.
fn differences(a: &Item, b: &Item) -> Vec<Aspect> {
    let [ours, theirs] =
        [a, b].map(|it| it.rights.extended.iter().filter(|(name, _)| !name.starts_with(OF_GATEWAYS)));
    let has_other_content = match a.attr.kind() {
        FileKind::File => a.attr.size != b.attr.size,
        FileKind::CharDevice | FileKind::BlockDevice => a.attr.rdev != b.attr.rdev,
        _ => a.link != b.link,
    };
    let found = [
        (Aspect::Content, has_other_content),
        (Aspect::Owner, a.attr.uid != b.attr.uid),
        (Aspect::Group, a.attr.gid != b.attr.gid),
        (Aspect::Mode, a.attr.kind() != FileKind::Symlink && a.rights.mode != b.rights.mode),
        (Aspect::Acl, a.rights.lists != b.rights.lists || a.nfs4_acl != b.nfs4_acl),
        (Aspect::Xattrs, !ours.eq(theirs)),
        (Aspect::Time, !same_time(a.attr.mtime_ns, b.attr.mtime_ns)),
    ];
    found.into_iter().filter_map(|(aspect, differs)| differs.then_some(aspect)).collect()
}

/// Whether both files were paired with no others under their earlier names. Names outside the trees do not count.
fn are_linked_alike([of_a, of_b]: &mut [Counterparts; 2], a: &Item, b: &Item) -> bool {
    let agrees = |known: &mut Counterparts, one: &Item, other: &Item| {
        one.attr.nlink <= 1 || *known.entry(one.id()).or_insert(other.id()) == other.id()
    };
    agrees(of_a, a, b) & agrees(of_b, b, a)
}
