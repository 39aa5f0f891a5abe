//! Room below quotas. A session has one *reservation* for each quota, and acknowledges only what that covers: buffered writes,
//! delegated operations, and the *claims* of open files. A recall takes away all of it but the claims.
//!
//! [`balance`] decides, without I/O. [`reservation`] shares that between tasks, and [`table`] finds the reservation of a file.
//! The renewal has to wait for files and delegated operations, so it is in the layer above: `delegation/quota_renewal.rs`.
//!
//! The quotas of users and groups have no reservations. [`truncations`] has the files that may pass them.

mod balance;
mod overdraft;
mod reservation;
mod table;
mod truncations;

pub(crate) use balance::{Need, Renewal, Share};
pub(crate) use reservation::{QuotaClaim, Reservation};
pub(crate) use table::{Report, Reservations, stats_at};
pub(crate) use truncations::{Holder, Truncations, max_size_after};
