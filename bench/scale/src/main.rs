//! Measures real namenodes at the size of a large cluster, on one machine.
//!
//! The datanodes are thin ([`thin`]): they run the real session with the leader in this process, keep the lengths of their
//! replicas and no bytes, and take as long for an order as its limit of bytes a second asks. The chunks that a cluster
//! begins with are written straight into the store ([`filler`]). `bench/README.md` has the commands.

mod filler;
mod lab;
mod measurements;
mod namenodes;
mod thin;
mod wire;

use std::path::PathBuf;

use clap::{Parser, Subcommand};

/// Measures real namenodes with many datanodes that keep no bytes
#[derive(Parser)]
struct Arguments {
    /// The program whose namenodes are measured
    #[arg(long, default_value = "target/measure/cairn")]
    cairn: PathBuf,
    /// Number of datanodes
    #[arg(long, global = true, default_value_t = 100, value_parser = clap::value_parser!(u32).range(7..=4000))]
    datanodes: u32,
    /// Disks of each
    #[arg(long, global = true, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=256))]
    disks: u32,
    /// Replicas that each begins with
    #[arg(long, global = true, default_value_t = 10_000)]
    replicas: u64,
    /// Whether those are parts of stripes of ec-4+2, and not three to a chunk
    #[arg(long, global = true)]
    coded: bool,
    #[command(subcommand)]
    measurement: Measurement,
}

#[derive(Subcommand)]
enum Measurement {
    /// An idle leader of three, the space of a deleted file, and a change of leader while a datanode is lost
    Failover,
    /// The rate at which the replicas of a lost datanode are copied, or with --coded restored
    Repair,
    /// The rate at which stripes are formed
    Coding,
    /// The rate at which chunks that are mostly garbage are compacted
    Compaction,
}

fn main() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    cairn_host::rlimit::raise_limit();
    // One thread, so that the namenodes have the other cores.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let measuring = async {
        match arguments.measurement {
            Measurement::Failover => measurements::failover(&arguments).await,
            Measurement::Repair => measurements::repair(&arguments).await,
            Measurement::Coding => measurements::coding(&arguments).await,
            Measurement::Compaction => measurements::compaction(&arguments).await,
        }
    };
    runtime.block_on(measuring)
}
