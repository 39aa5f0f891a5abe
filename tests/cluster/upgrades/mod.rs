//! Rolling restarts, and the programs and stored clusters of earlier releases.

mod mixed_namenodes;
pub mod released;
mod rolling;
mod unserved;
pub mod upgrade;
