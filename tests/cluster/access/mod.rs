//! Who may do what: certificates, rights, encrypted disks, and unknown clients.

mod confinement;
mod encryption;
mod hostile_clients;
mod renewal;
mod rights;
pub mod security;
