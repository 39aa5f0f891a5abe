//! What the gateways share: processes that serve the clients of other systems.
//!
//! A gateway is a client of the cluster. It takes its ports before it connects ([`port`]), knows whether it is
//! ready ([`process`]), serves HTTP with limits ([`http`]), with a certificate of any authority ([`server_certificate`]),
//! streams files ([`content`]), and knows the cluster's users by name ([`user_table`]).
//! Its requests share a [`budget`] of memory. `cairn dfs` follows the same [`rules`] as the HDFS gateway.

pub mod access_keys;
pub mod budget;
pub mod config;
pub mod content;
pub mod delegation_tokens;
pub mod http;
pub mod kerberos;
pub mod permit;
pub mod port;
pub mod process;
pub mod rules;
pub mod server_certificate;
pub mod user_table;
