//! Who sends the requests, and what becomes of a request while it is under way.
//!
//! A request names a thread, a user and a group. [`credentials`] and [`groups`] give it rights, and [`programs`] finds its process
//! in [`proc`]. [`interrupts`] ends the requests that wait, and [`activity`] counts them for a process that has to end.

pub(crate) mod activity;
pub(crate) mod credentials;
pub(crate) mod groups;
pub(crate) mod interrupts;
pub(crate) mod op_metrics;
pub(crate) mod proc;
pub(crate) mod programs;

use crate::callers::interrupts::Interrupts;
use crate::callers::op_metrics::OpMetrics;
use crate::device::readers::Readers;
use crate::device::request_timeout::RequestTimeout;

/// The requests of one mount: who reads them, and how they end.
#[derive(Default)]
pub(crate) struct Requests {
    pub readers: Readers,
    pub interrupts: Interrupts,
    pub timeout: RequestTimeout,
    pub metrics: OpMetrics,
    /// It is not known whether a predecessor has executed those that the kernel repeats.
    pub is_in_doubt: bool,
}
