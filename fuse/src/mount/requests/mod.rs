//! The kernel's requests, from their arrival to the reply.
//!
//! `dispatch` begins each request at once, continues it on the runtime if it has to wait, and sends the reply. `execute`
//! passes it to its operation.

pub(crate) mod dispatch;
mod errno;
mod execute;

use crate::callers::interrupts::Interrupts;
use crate::callers::op_metrics::OpMetrics;
use crate::device::readers::Readers;
use crate::device::request_timeout::RequestTimeout;
use crate::operations::append_order::AppendOrder;

/// The requests of one mount: who reads them, their order, and how they end.
#[derive(Default)]
pub(crate) struct Requests {
    pub readers: Readers,
    pub append_order: AppendOrder,
    pub interrupts: Interrupts,
    pub timeout: RequestTimeout,
    pub metrics: OpMetrics,
    /// It is not known whether a predecessor has executed those that the kernel repeats.
    pub is_in_doubt: bool,
}
