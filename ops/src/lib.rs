//! Observability of every role: health, metrics, traces, and the HTTP server that serves them.
//!
//! [`http`] is a server that answers GET and HEAD only, within fixed limits. [`metrics`] has lock-free
//! metrics for hot paths, and writes them for Prometheus; [`trace`] exports spans to a trace collector.
//! [`health`] derives the health of a cluster from its status, for `cairn status` and for the dashboard
//! alike, with a [`health_code`] for each reason; [`status`] is the status as JSON, and [`upgrade`] says how
//! far an upgrade is.

pub mod backups;
pub mod certificates;
pub mod config_key;
pub mod disks;
pub mod events;
pub mod health;
pub mod health_code;
pub mod http;
mod listener;
pub mod metrics;
pub mod status;
pub mod trace;
pub mod upgrade;

pub use listener::accept;
