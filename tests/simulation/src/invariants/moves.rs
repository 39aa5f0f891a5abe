//! A move never lowers protection: a chunk survives as many failures as a moment ago, or as many as it asks for.
//!
//! A replica counts if it is both in the log and sealed on its disk, whether or not its datanode runs. So this holds after
//! every step of a run in which no disk loses what it has synced.

use std::collections::BTreeMap;
use std::sync::Arc;

use cairn_metadata::records;
use cairn_metadata::store::View;
use cairn_metadata::stripe::wanted_replicas;
use cairn_proto::coding::Coding;
use cairn_proto::fs::ChunkState;
use cairn_proto::store::Chunk;
use cairn_simulated_disk::SimulatedDisk;
use parking_lot::Mutex;

use crate::cluster::faults::replicas;

/// More chunks than a scenario has.
const MAX_CHUNKS: usize = 4_096;

/// Checks the invariant, once it is started. Clones share their state.
#[derive(Clone, Default)]
pub struct Monitor(Arc<Mutex<Option<State>>>);

#[derive(Default)]
struct State {
    /// As of the last log entry that a namenode has applied.
    chunks: BTreeMap<u64, Chunk>,
    /// The numbers of the datanodes, by address.
    nodes: BTreeMap<String, u32>,
    /// The sum of the disks' operations at the last check; `None`: the log has grown since.
    checked_operations: Option<u64>,
    /// How many datanodes had to fail at the last check to lose each chunk, up to what it asked for.
    reached: BTreeMap<u64, u32>,
}

/// The datanodes with a replica of each chunk, one bit for each.
type Holders = BTreeMap<u64, u32>;

impl Monitor {
    /// Begins the checks, unless they have begun.
    pub fn start(&self) {
        self.0.lock().get_or_insert_default();
    }

    /// Reads the records after a log entry.
    pub fn observe(&self, view: &dyn View) {
        let mut state = self.0.lock();
        let Some(state) = state.as_mut() else { return };
        let (chunks, _) = records::chunks_from(view, 0, MAX_CHUNKS).expect("an undamaged store");
        let nodes = records::datanodes(view).expect("an undamaged store");

        state.chunks = chunks.into_iter().collect();
        state.nodes = nodes.into_iter().map(|(node, record)| (record.address, node)).collect();
        state.checked_operations = None;
    }

    /// Describes a chunk that has lost protection since the last call.
    pub fn check(&self, datanodes: impl FnOnce() -> Vec<(String, SimulatedDisk)>) -> Option<String> {
        self.0.lock().as_mut()?.check(&datanodes())
    }
}

impl State {
    fn check(&mut self, datanodes: &[(String, SimulatedDisk)]) -> Option<String> {
        // Most steps change nothing.
        let operations: u64 = datanodes.iter().map(|(_, disk)| disk.operations()).sum();
        if self.checked_operations.replace(operations) == Some(operations) {
            return None;
        }

        let holders = self.holders(datanodes);
        let reached = std::mem::take(&mut self.reached);
        for (&id, chunk) in &self.chunks {
            if chunk.state() != ChunkState::Sealed || chunk.live_bytes + chunk.kept_bytes == 0 {
                continue;
            }
            let wanted = wanted_fatal_failures(chunk);
            let before = reached.get(&id).copied().unwrap_or(0).min(wanted);
            let now = fatal_failures(id, chunk, &holders, datanodes.len()).min(wanted);
            if now < before {
                return Some(format!(
                    "chunk {id} would be lost with {now} datanodes, and a moment ago with {before}"
                ));
            }
            self.reached.insert(id, now);
        }
        None
    }

    fn holders(&self, datanodes: &[(String, SimulatedDisk)]) -> Holders {
        let mut holders = Holders::new();
        for (index, (address, disk)) in datanodes.iter().enumerate() {
            let Some(node) = self.nodes.get(address) else { continue };
            for (id, replica) in replicas(disk) {
                let is_recorded =
                    |chunk: &Chunk| chunk.replicas.contains(node) && replica.length >= chunk.length;
                if replica.is_sealed && self.chunks.get(&id).is_some_and(is_recorded) {
                    *holders.entry(id).or_default() |= 1 << index;
                }
            }
        }
        holders
    }
}

/// Returns the coding and the parts of a chunk's stripe.
fn stripe_of(chunk: &Chunk) -> Option<(Coding, &[u64])> {
    let stripe = chunk.stripe.as_ref()?;
    Some((Coding::from_number(stripe.coding)?, stripe.chunks.as_slice()))
}

/// Returns the [`fatal_failures`] that a chunk's policy asks for.
fn wanted_fatal_failures(chunk: &Chunk) -> u32 {
    match (wanted_replicas(chunk), stripe_of(chunk)) {
        (1, Some((coding, _))) => coding.parity() as u32 + 1,
        (replicas, _) => replicas,
    }
}

/// Returns the fewest datanodes whose failure loses a chunk. It tries every set, to share no logic with the leader.
fn fatal_failures(id: u64, chunk: &Chunk, holders: &Holders, datanodes: usize) -> u32 {
    let is_readable = |failed: u32| {
        let is_left = |part: u64| holders.get(&part).is_some_and(|nodes| nodes & !failed != 0);
        let is_computable = |(coding, parts): (Coding, &[u64])| {
            parts.iter().filter(|part| is_left(**part)).count() >= coding.data()
        };
        is_left(id) || stripe_of(chunk).is_some_and(is_computable)
    };
    let fatal = (0..1_u32 << datanodes).filter(|failed| !is_readable(*failed));
    fatal.map(u32::count_ones).min().expect("no chunk survives all datanodes")
}
