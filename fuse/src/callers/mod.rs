//! Who sends the requests.

pub(crate) mod credentials;
pub(crate) mod groups;
pub(crate) mod interrupts;
pub(crate) mod op_metrics;
pub(crate) mod proc;
pub(crate) mod programs;
