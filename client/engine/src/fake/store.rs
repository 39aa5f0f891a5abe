//! The namenodes' state machine, one call at a time.

use cairn_metadata::memory::MemoryStore;
use cairn_metadata::store::{Durability, Store};
use cairn_proto::fs;

/// Applies a command as an entry of the log with this time.
pub(crate) fn apply(store: &MemoryStore, time_ns: i64, command: fs::Command) -> fs::Outcome {
    let batch = fs::CommandBatch { time_ns, log_time_ns: None, commands: vec![command] };
    let mut outcomes = Vec::new();
    let applied = store.write(Durability::Applied, &mut |txn| {
        outcomes = cairn_metadata::apply(txn, &batch)?;
        Ok(())
    });
    applied.unwrap();
    outcomes.remove(0)
}

/// Answers a query of a session.
pub(crate) fn answer(store: &MemoryStore, session: u64, cred: &fs::Cred, query: &fs::Query) -> fs::Answer {
    let mut answer = fs::Answer::default();
    let read = store.read(&mut |view| {
        answer = cairn_metadata::answer_to(view, session, cred, query)?;
        Ok(())
    });
    read.unwrap();
    answer
}
