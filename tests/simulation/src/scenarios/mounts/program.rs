//! What all programs have: a kernel, random numbers, and the knowledge whether errors are allowed.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::kernel::{Linux, Sys, sleep, until};
use crate::event;
use crate::random::Random;
use crate::scenarios::Outcome;

/// What the script tells the programs of one mount.
#[derive(Default)]
pub struct Flags {
    /// A session may have expired, or room may have run out. Until then, no call may fail.
    pub may_fail: AtomicBool,
    /// Nothing happens for a while, so calls would only cost time.
    pub is_idle: AtomicBool,
    pub is_over: AtomicBool,
}

pub struct Program {
    pub linux: Arc<Linux>,
    pub flags: Arc<Flags>,
    pub random: Random,
}

impl Program {
    /// Pauses now and then. False: the program is to end.
    pub async fn goes_on(&mut self) -> bool {
        sleep(*self.random.pick(&[0, 0, 10, 30, 120])).await;
        until(|| (!self.flags.is_idle.load(Ordering::Relaxed)).then_some(())).await;
        !self.flags.is_over.load(Ordering::Relaxed)
    }

    pub fn may_fail(&self) -> bool {
        self.flags.may_fail.load(Ordering::Relaxed)
    }

    /// Returns the value of a call, or `None` after an error that the promise allows. `ENOENT` never is one.
    pub fn judge<T>(&self, call: impl Display, result: Sys<T>) -> Outcome<Option<T>> {
        event!("{call}: {:?}", result.as_ref().map(drop));
        if let Err(errno) = result {
            let is_loud = matches!(errno, libc::EIO | libc::ESTALE | libc::EDQUOT | libc::ENOSPC);
            ensure!(is_loud && self.may_fail(), "{call} fails: {}", std::io::Error::from_raw_os_error(errno));
        }
        Ok(result.ok())
    }
}
