//! A user who changes files through one mount, and checks them through the other.
//!
//! Content is compared just before it is overwritten or removed, when it has lived through the most kills,
//! conversions and compactions.

use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;

use super::content::Content;
use super::model::{Group, Slot};
use super::mount::{Attempt, Mount};
use super::programs::{Program, Programs};
use super::progress::Progress;

/// Share of the slots that are removed before they are written again.
const REMOVAL_CHANCE: f64 = 0.25;
/// One in so many groups is overwritten under a snapshot, which is then compared.
const SNAPSHOT_EVERY: usize = 8;

/// One pass over all groups.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Phase {
    Fill,
    Overwrite,
    Empty,
}

pub struct Worker {
    pub groups: Vec<Group>,
    pub writing: Mount,
    pub reading: Mount,
    pub programs: Programs,
    pub progress: Arc<Progress>,
    pub random: SmallRng,
}

impl Worker {
    /// Does a phase's work. After `deadline`, it begins no further group.
    pub fn run(&mut self, phase: Phase, deadline: Option<Instant>) -> Result<()> {
        // In another order each time, so that chunks become garbage in parts and need compaction.
        let mut groups = std::mem::take(&mut self.groups);
        groups.shuffle(&mut self.random);

        let in_time = groups.iter_mut().take_while(|_| deadline.is_none_or(|end| Instant::now() < end));
        let outcome = in_time.enumerate().try_for_each(|(index, group)| {
            let done = match phase {
                Phase::Fill => group.slots.iter_mut().try_for_each(|slot| self.write(slot)),
                Phase::Overwrite if index.is_multiple_of(SNAPSHOT_EVERY) => {
                    self.overwrite_under_snapshot(group)
                }
                Phase::Overwrite => self.overwrite(group),
                Phase::Empty => self.empty(group),
            };
            done.with_context(|| format!("{phase:?} of /{} failed", group.path))
        });

        self.groups = groups;
        outcome
    }

    fn overwrite(&mut self, group: &mut Group) -> Result<()> {
        for slot in &mut group.slots {
            self.compare(slot)?;
            if self.random.random_bool(REMOVAL_CHANCE) {
                self.remove(slot)?;
            }
            self.write(slot)?;
        }
        Ok(())
    }

    fn overwrite_under_snapshot(&mut self, group: &mut Group) -> Result<()> {
        let directory = format!("/{}", group.path);
        let name = format!("s{}", self.random.random::<u32>());
        let before: Vec<Option<Content>> = group.slots.iter().map(|slot| slot.synced).collect();
        self.programs.launcher.cairn(&["snapshot", "create", &directory, &name])?;

        self.overwrite(group)?;

        let snapshot = self.reading.root.join(&group.path).join(".snapshot").join(&name);
        for (slot, content) in group.slots.iter().zip(before) {
            let content = content.expect("only a filled cluster is overwritten");
            let copy = snapshot.join(slot.path.rsplit('/').next().expect("a name"));
            self.reading.complete(|_| self.programs.compare(&copy, slot.program, content))?;
            self.progress.compared_bytes.add(content.total_bytes());
        }

        self.programs.launcher.cairn(&["snapshot", "rm", &directory, &name]).map(drop)
    }

    fn empty(&self, group: &mut Group) -> Result<()> {
        for slot in &mut group.slots {
            self.compare(slot)?;
            self.remove(slot)?;
        }
        Ok(())
    }

    fn write(&mut self, slot: &mut Slot) -> Result<()> {
        if slot.synced.is_none() {
            // What was removed must not have come back since.
            self.compare(slot)?;
        }

        let content = Content { seed: self.random.random(), files: slot.files, mean_bytes: slot.mean_bytes };
        self.writing.change(|attempt| {
            if attempt == Attempt::Repeated {
                self.programs.recover(&self.writing.root, slot)?;
            }
            self.programs.write(&self.writing.root, slot, content)
        })?;

        let bytes = content.total_bytes();
        self.progress.files_made.add(files_made_by_write(slot));
        self.progress.written_bytes.add(bytes);
        self.progress.live_bytes.add(bytes);
        if let Some(old) = slot.synced.replace(content) {
            self.progress.live_bytes.subtract(old.total_bytes());
        }
        Ok(())
    }

    fn remove(&self, slot: &mut Slot) -> Result<()> {
        let content = slot.synced.expect("only a filled slot is removed");
        self.writing.change(|_| self.programs.remove(&self.writing.root, slot, content))?;

        slot.synced = None;
        self.progress.live_bytes.subtract(content.total_bytes());
        self.compare(slot)
    }

    /// Fails unless the other mount shows the slot as it was last synced.
    fn compare(&self, slot: &Slot) -> Result<()> {
        let directory = self.reading.root.join(&slot.path);
        let Some(content) = slot.synced else {
            return self.reading.complete(|_| {
                ensure!(!directory.try_exists()?, "{} exists, although it was removed", directory.display());
                Ok(())
            });
        };

        self.reading.complete(|_| self.programs.compare(&directory, slot.program, content))?;
        if slot.program == Program::S3 {
            self.programs.compare_objects(slot, content)?;
        }
        self.progress.compared_bytes.add(content.total_bytes());
        Ok(())
    }
}

/// Returns how many files of the model the next write of a slot creates.
fn files_made_by_write(slot: &Slot) -> u64 {
    match slot.program {
        Program::RsyncInPlace | Program::Sqlite if slot.synced.is_some() => 0,
        Program::Sqlite => 1,
        _ => slot.files,
    }
}
