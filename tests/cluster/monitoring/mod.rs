//! What a cluster says about itself: status, checks, metrics, traces and notifications.

pub mod dashboard;
mod doctor;
mod events;
mod fsck;
mod http;
pub mod notify;
mod notify_examples;
mod status;
mod status_lines;
mod top;
mod tracing;
pub mod users;
