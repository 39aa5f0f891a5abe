//! A kernel's threads and its queue of FUSE requests. They outlive the processes of the mount.
//!
//! The threads are futures that the current process polls, so that a request takes no time unless the mount waits. They wait
//! only through [`until`], because the timers of a runtime end with its process.

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll, Waker};

use bytes::{Buf, Bytes};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::page_cache::Inode;
use crate::machine::now;

/// The result of a call: a value or an error number.
pub type Sys<T = ()> = Result<T, i32>;

/// Marks a request that is sent again.
const RESENT: u64 = 1 << 63;

/// The capabilities of `linux/fuse.h` that the model follows.
pub const AUTO_INVAL_DATA: u32 = 1 << 12;
pub const EXPLICIT_INVAL_DATA: u32 = 1 << 25;

/// The operations of `linux/fuse.h` that the model sends.
#[derive(Clone, Copy)]
pub enum Opcode {
    Lookup = 1,
    GetAttr = 3,
    SetAttr = 4,
    Symlink = 6,
    Mkdir = 9,
    Unlink = 10,
    Rmdir = 11,
    Rename = 12,
    Link = 13,
    Open = 14,
    Read = 15,
    Write = 16,
    Release = 18,
    Sync = 20,
    SetXattr = 21,
    GetXattr = 22,
    Flush = 25,
    Init = 26,
    OpenDir = 27,
    ReadDir = 28,
    ReleaseDir = 29,
    SetLockWait = 33,
    Create = 35,
    Interrupt = 36,
    Fallocate = 43,
    SyncFs = 50,
}

/// Encodes a structure whose fields of 64 bits come before those of 32.
pub fn fields(long: &[u64], short: &[u32]) -> Vec<u8> {
    long.iter()
        .flat_map(|field| field.to_ne_bytes())
        .chain(short.iter().flat_map(|field| field.to_ne_bytes()))
        .collect()
}

fn has_opcode(message: &[u8], opcode: Opcode) -> bool {
    (&message[4..]).get_u32_ne() == opcode as u32
}

/// Waits until `look` finds something.
pub async fn until<T>(mut look: impl FnMut() -> Option<T>) -> T {
    poll_fn(|_| look().map_or(Poll::Pending, Poll::Ready)).await
}

pub async fn sleep(millis: u64) {
    let end = now() + millis * 1_000_000;
    until(|| (now() >= end).then_some(())).await;
}

#[derive(Default)]
pub struct Linux {
    pub queue: Mutex<Queue>,
    pub inodes: Mutex<BTreeMap<u64, Inode>>,
    /// The user of the thread that runs.
    pub uid: AtomicU32,
    threads: Mutex<Vec<BoxFuture<'static, ()>>>,
    /// Notified when a thread may be able to go on.
    pub changed: Notify,
}

#[derive(Default)]
pub struct Queue {
    last: u64,
    /// The messages by their numbers.
    unanswered: BTreeMap<u64, Vec<u8>>,
    pub unread: VecDeque<u64>,
    answers: BTreeMap<u64, Sys<Bytes>>,
    /// The first word of the capabilities that the mount has asked for.
    pub capabilities: u32,
}

impl Queue {
    pub fn push(&mut self, uid: u32, opcode: Opcode, node: u64, parts: &[&[u8]]) -> u64 {
        self.last += 2;
        let body = parts.concat();
        // The caller is in a namespace that the mount cannot see.
        let header = [
            fields(&[], &[40 + body.len() as u32, opcode as u32]),
            fields(&[self.last, node], &[uid, 0, 0, 0]),
        ];
        self.unanswered.insert(self.last, [header.concat(), body].concat());
        self.unread.push_back(self.last);
        self.last
    }

    /// Applies the reply to the first request.
    pub fn finish_init(&mut self, unique: u64) {
        let reply = self.answers.remove(&unique).and_then(Result::ok).expect("the mount has started");
        self.capabilities = (&reply[12..]).get_u32_ne();
    }

    pub fn read(&mut self) -> Option<Vec<u8>> {
        let unique = self.unread.pop_front()?;
        match &self.unanswered[&unique] {
            // It gets no answer.
            message if has_opcode(message, Opcode::Interrupt) => self.unanswered.remove(&unique),
            message => Some(message.clone()),
        }
    }

    /// Sends a signal to each thread that waits for an answer. None waits for a release.
    pub fn interrupt_all(&mut self) {
        let is_awaited = |(unique, message): &(&u64, &Vec<u8>)| {
            !self.unread.contains(unique) && !has_opcode(message, Opcode::Release)
        };
        for unique in Vec::from_iter(self.unanswered.iter().filter(is_awaited).map(|(unique, _)| *unique)) {
            self.push(0, Opcode::Interrupt, 0, &[&unique.to_ne_bytes()]);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.unanswered.is_empty()
    }

    /// False: no such request waits.
    pub fn answer(&mut self, unique: u64, result: Sys<Bytes>) -> bool {
        let unique = unique & !RESENT;
        self.unanswered.remove(&unique).map(|_| self.answers.insert(unique, result)).is_some()
    }

    /// Puts the requests that were read before the others, the latest first: Linux promises no order.
    pub fn resend(&mut self) {
        for (unique, message) in &mut self.unanswered {
            if !self.unread.contains(unique) {
                message[8..16].copy_from_slice(&(unique | RESENT).to_ne_bytes());
                self.unread.push_front(*unique);
            }
        }
    }
}

impl Linux {
    pub async fn request(&self, opcode: Opcode, node: u64, parts: &[&[u8]]) -> Sys<Bytes> {
        self.request_as(self.uid.load(Ordering::Relaxed), opcode, node, parts).await
    }

    /// Makes calls as another user than root.
    pub async fn as_user<T>(&self, uid: u32, calls: impl Future<Output = T>) -> T {
        let mut calls = pin!(calls);
        poll_fn(|context| {
            let outer = self.uid.swap(uid, Ordering::Relaxed);
            let polled = calls.as_mut().poll(context);
            self.uid.store(outer, Ordering::Relaxed);
            polled
        })
        .await
    }

    pub async fn request_as(&self, uid: u32, opcode: Opcode, node: u64, parts: &[&[u8]]) -> Sys<Bytes> {
        let unique = self.queue.lock().push(uid, opcode, node, parts);
        until(|| self.queue.lock().answers.remove(&unique)).await
    }

    /// Starts a thread, and returns the wait for its result.
    pub fn spawn<F>(self: &Arc<Self>, thread: impl FnOnce(Arc<Linux>) -> F) -> oneshot::Receiver<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let ((done, result), thread) = (oneshot::channel(), thread(self.clone()));
        self.threads.lock().push(Box::pin(async move { drop(done.send(thread.await)) }));
        self.changed.notify_one();
        result
    }

    /// Lets each thread run until it waits.
    pub fn run_threads(&self) {
        self.threads
            .lock()
            .retain_mut(|thread| thread.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    }
}
