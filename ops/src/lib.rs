//! Observability of every role: health, metrics, traces, and the HTTP server that serves them.
//!
//! [`http`] is a small server that works within fixed limits. [`metrics`] has lock-free
//! metrics for hot paths, and writes them for Prometheus; [`trace`] exports spans to a trace collector.
//! [`summary`] is what every view of a cluster prints: its [`health`], with a [`health_code`] for each reason,
//! a [`warning`] for each failure, the progress of [`repair`], and the [`names`] of its nodes. [`status`] is the
//! whole status as JSON, and [`upgrade`] says how far an upgrade is. A [`notice`] tells what does not change the health.

pub mod backups;
pub mod certificates;
pub mod classes;
pub mod config_key;
pub mod config_value;
pub mod disks;
pub mod encryption;
pub mod events;
pub mod health;
pub mod health_code;
pub mod http;
mod listener;
pub mod metrics;
pub mod names;
pub mod notice;
pub mod owner_quota;
mod remedy;
pub mod repair;
pub mod status;
pub mod summary;
pub mod trace;
pub mod upgrade;
pub mod warning;

pub use listener::accept;
