//! What the gateways share: processes that serve the clients of other systems.
//!
//! A gateway is a client of the cluster. It takes its ports before it connects ([`port`]), knows whether it is
//! ready ([`process`]), serves HTTP with limits ([`http`]), with a certificate of any authority ([`server_certificate`]),
//! streams files ([`content`]), and knows the cluster's users by name ([`user_table`]).

pub mod config;
pub mod content;
pub mod http;
pub mod port;
pub mod process;
pub mod server_certificate;
pub mod user_table;
