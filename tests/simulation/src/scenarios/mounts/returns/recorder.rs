//! Makes the calls of a program, and records them for the model.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::link::Link;
use super::model::history::{Call, Phase, Record, Slot, User};
use super::programs::Cut;
use crate::event;
use crate::scenarios::mounts::calls::{Attribute, Fd, ROOT, XATTR};
use crate::scenarios::mounts::kernel::{Linux, Sys, sleep};

/// Both have the same effect.
const ACCEPT_LOSS: [&[u8]; 2] = [b"user.cairn.accept_loss\0", b"system.cairn.accept_loss\0"];

pub struct Recorder {
    pub linux: Arc<Linux>,
    pub link: Arc<Link>,
    pub records: Vec<Record>,
    /// The caller of the next calls, and their slot.
    pub user: User,
    pub slot: Slot,
    /// A cut that is still to come.
    pub cut: Option<Cut>,
    /// The directory of the case, in the root of the mount.
    directory: &'static str,
    nodes: BTreeMap<Slot, u64>,
    descriptors: BTreeMap<Slot, Fd>,
}

impl Recorder {
    pub fn new(linux: Arc<Linux>, link: Arc<Link>, directory: &'static str) -> Recorder {
        let (records, nodes, descriptors) = Default::default();
        Recorder { linux, link, records, user: 0, slot: 0, cut: None, directory, nodes, descriptors }
    }

    pub async fn call(&mut self, call: Call) -> Sys {
        match &mut self.cut {
            Some(Cut { calls: calls @ 1.., .. }) => *calls -= 1,
            _ => self.cut_now().await,
        }

        let (linux, began) = (self.linux.clone(), self.link.phase());
        let result = linux.as_user(self.user, self.execute(&call)).await;

        let record =
            Record { user: self.user, slot: self.slot, call, result, began, ended: self.link.phase() };
        event!("{}: {record}", self.directory);
        self.records.push(record);
        result
    }

    pub async fn cut_now(&mut self) {
        if let Some(cut) = self.cut.take() {
            sleep(cut.pause_ms).await;
            self.link.cut();
        }
    }

    /// Whether a call has been killed, or has timed out.
    pub fn has_given_up(&self) -> bool {
        let is_outage = |errno| matches!(errno, libc::EINTR | libc::ETIMEDOUT | libc::EIO);
        self.records.iter().any(|record| record.ended == Phase::Silent && record.result.is_err_and(is_outage))
    }

    pub fn is_open(&self) -> bool {
        self.descriptors.contains_key(&self.slot)
    }

    pub fn full_path(&self, path: &str) -> String {
        format!("{}/{path}", self.directory)
    }

    async fn execute(&mut self, call: &Call) -> Sys {
        let (linux, slot) = (self.linux.clone(), self.slot);
        match *call {
            Call::Find(path) => _ = self.nodes.insert(slot, linux.find(&self.full_path(path)).await?),
            Call::Create(path, flags) => {
                let fd = linux.open(&self.full_path(path), flags | libc::O_CREAT).await?;
                self.nodes.insert(slot, fd.node);
                self.descriptors.insert(slot, fd);
            }
            Call::Open(flags) => {
                self.descriptors.insert(slot, linux.open_node(self.user, self.nodes[&slot], flags).await?);
            }
            Call::Read => {
                let fd = linux.open_node(self.user, self.nodes[&slot], libc::O_RDONLY).await?;
                fd.read().await.and(fd.close().await)?;
            }
            Call::List(path) => linux.list(&self.full_path(path)).await?,

            Call::Write { offset, ref data } => {
                self.descriptors[&slot].write(offset as u64, data.as_bytes()).await?
            }
            Call::Append(ref data) => self.descriptors[&slot].append(data.as_bytes()).await?,
            Call::Sync => self.descriptors[&slot].sync().await?,
            Call::Lock(kind) => self.descriptors[&slot].lock(kind).await?,
            Call::Close => self.descriptors.remove(&slot).expect("an open file").close_at_once().await?,

            Call::Truncate(size) => linux.set_attr(self.nodes[&slot], Attribute::Size(size as u64)).await?,
            Call::Chmod(mode) => linux.set_attr(self.nodes[&slot], Attribute::Mode(mode)).await?,
            Call::Touch => linux.set_attr(self.nodes[&slot], Attribute::TimesNow).await?,
            Call::SetTime(time_ns) => linux.set_attr(self.nodes[&slot], Attribute::Times(time_ns)).await?,
            Call::SetTag(tag) => linux.set_xattr(self.nodes[&slot], XATTR, &[tag]).await?,

            Call::Link(path) => linux.link(self.nodes[&slot], &self.full_path(path)).await?,
            Call::Symlink(path) => linux.symlink(&self.full_path(path), "target").await?,
            Call::Mkdir(path) => linux.mkdir(&self.full_path(path)).await?,
            Call::Unlink(path) => linux.unlink(&self.full_path(path)).await?,
            Call::Rmdir(path) => linux.rmdir(&self.full_path(path)).await?,
            Call::Rename(from, to) => linux.rename(&self.full_path(from), &self.full_path(to)).await?,

            Call::SyncFs => linux.syncfs().await?,
            Call::AcceptLoss => linux.set_xattr(ROOT, ACCEPT_LOSS[self.records.len() % 2], &[]).await?,
        }
        Ok(())
    }
}
