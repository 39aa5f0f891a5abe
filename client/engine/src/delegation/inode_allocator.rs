//! Numbers for inodes that this client creates.

use std::collections::VecDeque;
use std::sync::Arc;

use cairn_proto::fs::{mutation, outcome};
use cairn_proto::{Result, fs};

use super::{Delegations, Namespace};
use crate::connection::session::Session;
use crate::types::messages::extract;

/// Number of inode numbers reserved at once.
const RESERVED_INODES: u32 = 4096;
/// Number of unused inode numbers below which more are reserved.
const REFILL_THRESHOLD: u64 = 1024;

/// Reserved inode numbers, in ascending order.
#[derive(Default)]
pub(super) struct InodeAllocator {
    ranges: VecDeque<std::ops::Range<u64>>,
    /// A task reserves more numbers.
    refilling: bool,
    /// The cluster's default replication factor.
    pub(super) replication: u32,
}

impl InodeAllocator {
    pub(super) fn remaining(&self) -> u64 {
        self.ranges.iter().map(|range| range.end - range.start).sum()
    }

    pub(super) fn next(&mut self) -> Option<u64> {
        while let Some(range) = self.ranges.front_mut() {
            if let Some(number) = range.next() {
                return Some(number);
            }
            self.ranges.pop_front();
        }
        None
    }
}

impl Namespace {
    /// Reserves more inode numbers.
    pub(super) async fn reserve_inodes(&self) -> Result<()> {
        let Some(session) = self.delegations.start_refill() else {
            return self.delegations.wait_for_numbers().await;
        };
        let reserve = async {
            let stats = self.channel.stats().await?;
            let op = mutation::Op::ReserveInodes(fs::ReserveInodes { count: RESERVED_INODES });
            let done = self.channel.mutate_in(&session, &fs::Cred::root(), op).await?;
            Ok((extract!(done, outcome::Result::Reserved, "reserving inodes")?, stats))
        };
        let reserved = reserve.await;
        self.delegations.finish_refill(&session, reserved)
    }
}

impl Delegations {
    pub(super) fn needs_refill(&self) -> bool {
        let state = self.lock();
        !state.numbers.refilling && state.numbers.remaining() < REFILL_THRESHOLD
    }

    /// Waits while another task reserves numbers.
    async fn wait_for_numbers(&self) -> Result<()> {
        self.wait_while(&self.done, "no inode numbers are reserved", |state| {
            state.numbers.refilling && state.numbers.remaining() == 0
        })
        .await
    }

    /// Returns the session to reserve numbers for, unless another task does so or enough are left.
    fn start_refill(&self) -> Option<Arc<Session>> {
        let mut state = self.lock();
        if state.numbers.refilling || state.numbers.remaining() >= REFILL_THRESHOLD {
            return None;
        }
        let session = state.session.clone()?;
        state.numbers.refilling = true;
        Some(session)
    }

    fn finish_refill(
        &self,
        session: &Arc<Session>,
        reserved: Result<(fs::InodesReserved, fs::FsStats)>,
    ) -> Result<()> {
        let mut state = self.lock();
        if state.session.as_ref().is_some_and(|own| own.id() == session.id()) {
            state.numbers.refilling = false;
            self.done.notify_waiters();
            let (range, stats) = reserved?;
            state.numbers.ranges.push_back(range.first..range.first + u64::from(range.count));
            state.numbers.replication = stats.default_replication;
        }
        Ok(())
    }
}
