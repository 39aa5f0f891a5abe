//! Outcomes of calls that change something only once.
//!
//! A client that loses the connection before the answer repeats the call with the same number. A second `delete` would
//! answer that there was nothing to delete, and a second `rename` would fail, so the first outcome is the answer again.
//!
//! A client that loses its gateway repeats the call at another one, which asks the namenodes whether it has succeeded: the
//! mutation that decides about a call is recorded there with the call's number.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cairn_engine::Cluster;
use cairn_proto::limits::CALL_KEEP_SECONDS;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::OnceCell;

use super::message::Call;
use crate::exception::{At, Result};
use crate::proto::{DeleteResponse, RenameResponse, TruncateResponse};

/// Time for which an outcome is kept here, as in the cluster.
const KEEP_TIME: Duration = Duration::from_secs(CALL_KEEP_SECONDS);
/// Maximum memory of all outcomes in bytes. The oldest go first.
const MAX_BYTES: usize = 64 << 20;
/// Approximate memory of an outcome without its content, in bytes.
const ENTRY_BYTES: usize = 256;
/// Length of the id by which clients that repeat calls are told apart, in bytes.
const CLIENT_ID_BYTES: usize = 16;
/// The methods that HDFS marks as "at most once" and that this gateway has, and `truncate`.
const ONCE: [&str; 14] = [
    "append",
    "concat",
    "create",
    "createSnapshot",
    "createSymlink",
    "delete",
    "deleteSnapshot",
    "removeXAttr",
    "rename",
    "rename2",
    "renameSnapshot",
    "setXAttr",
    "truncate",
    "updatePipeline",
];

/// Returns the number that a call has at every gateway; 0: it may be done again.
pub fn call_number(call: &Call) -> u64 {
    if !ONCE.contains(&call.method.as_str()) {
        return 0;
    }
    let mut hasher = blake3::Hasher::new();
    hasher.update(&call.header.call_id.to_be_bytes());
    hasher.update(&call.header.client_id);
    hasher.update(call.method.as_bytes());
    let hash = hasher.finalize();
    hash.as_bytes().first_chunk().map_or(0, |first| u64::from_be_bytes(*first))
}

/// Returns the answer to a call that has succeeded at another gateway. A call that has failed there is done again.
pub async fn done_elsewhere(cluster: &Cluster, call: &Call, number: u64) -> Result<Option<Bytes>> {
    let is_repeated = number != 0 && call.header.retry_count() > 0;
    let Some(answer) = answer_without_result(&call.method).filter(|_| is_repeated) else { return Ok(None) };
    Ok(cluster.is_done(number).await.at(&call.method)?.then_some(answer))
}

/// Returns the answer of a method that succeeds always in the same way.
fn answer_without_result(method: &str) -> Option<Bytes> {
    match method {
        "delete" => Some(DeleteResponse { result: true }.encode_to_vec().into()),
        "rename" => Some(RenameResponse { result: true }.encode_to_vec().into()),
        "truncate" => Some(TruncateResponse { result: true }.encode_to_vec().into()),
        "concat" | "deleteSnapshot" | "removeXAttr" | "rename2" | "renameSnapshot" | "setXAttr" => {
            Some(Bytes::new())
        }
        _ => None,
    }
}

/// A call's number and the hash of its content: a client that uses a number again for something else gets it done.
type Key = (u64, u64);

/// The outcomes of this gateway.
#[derive(Debug, Default)]
pub struct Retries {
    hasher: RandomState,
    outcomes: Mutex<Outcomes>,
}

#[derive(Debug, Default)]
struct Outcomes {
    /// A cell is empty while its call is under way, and after a failure.
    cells: HashMap<Key, Arc<OnceCell<Bytes>>>,
    /// When each call has taken memory, and how many bytes.
    order: VecDeque<(Instant, Key, usize)>,
    bytes: usize,
}

impl Retries {
    /// Does the work of a call unless it is done already. A repeated call waits for the first one. A call that failed is
    /// done again, as in HDFS. If the cluster did not answer in time, the first one may have had its effect all the same.
    pub async fn once(&self, call: &Call, work: impl Future<Output = Result<Bytes>>) -> Result<Bytes> {
        let number = call_number(call);
        if number == 0 || call.header.client_id.len() != CLIENT_ID_BYTES {
            return work.await;
        }
        let key = (number, self.hasher.hash_one(&call.request));
        let cell = self.outcomes.lock().cell(key, Instant::now());
        let first = async {
            let outcome = work.await?;
            self.outcomes.lock().count(key, outcome.len(), Instant::now());
            Ok(outcome)
        };
        cell.get_or_try_init(|| first).await.cloned()
    }
}

impl Outcomes {
    fn cell(&mut self, key: Key, now: Instant) -> Arc<OnceCell<Bytes>> {
        if !self.cells.contains_key(&key) {
            self.count(key, ENTRY_BYTES, now);
        }
        Arc::clone(self.cells.entry(key).or_default())
    }

    /// Counts memory of a call. Forgets outcomes that are old, and the oldest if there are too many.
    fn count(&mut self, key: Key, bytes: usize, now: Instant) {
        self.bytes += bytes;
        while let Some((since, oldest, bytes)) = self.order.front().copied()
            && (now.duration_since(since) >= KEEP_TIME || self.bytes > MAX_BYTES)
        {
            self.order.pop_front();
            self.cells.remove(&oldest);
            self.bytes -= bytes;
        }
        self.order.push_back((now, key, bytes));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;
    use crate::exception::Exception;
    use crate::proto::RpcRequestHeader;

    fn call(method: &str, call_id: i32, request: &'static str) -> Call {
        let client_id = Bytes::from_static(&[1; 16]);
        let header = RpcRequestHeader { call_id, client_id, ..RpcRequestHeader::default() };
        Call { header, protocol: String::new(), method: method.into(), request: request.into() }
    }

    /// Does the call, and returns how often the work of this counter was done.
    async fn counted(retries: &Retries, call: &Call, count: &AtomicU32) -> Result<Bytes> {
        let work = async { Ok(Bytes::from(vec![count.fetch_add(1, Ordering::Relaxed) as u8])) };
        retries.once(call, work).await
    }

    #[tokio::test]
    async fn a_repeated_call_gets_the_first_outcome() {
        let (retries, count) = (Retries::default(), AtomicU32::new(0));
        let outcome = async |call: Call| counted(&retries, &call, &count).await.unwrap()[0];
        assert_eq!(outcome(call("delete", 1, "/a")).await, 0);
        assert_eq!(outcome(call("delete", 1, "/a")).await, 0);
        assert_eq!(outcome(call("delete", 2, "/a")).await, 1);
        assert_eq!(outcome(call("delete", 1, "/b")).await, 2, "the same number for something else");
        assert_eq!(outcome(call("mkdirs", 1, "/a")).await, 3, "may be repeated");
        assert_eq!(outcome(call("mkdirs", 1, "/a")).await, 4);
    }

    #[test]
    fn a_call_has_the_same_number_at_every_gateway() {
        let number = |method, id| call_number(&call(method, id, "x"));
        assert_eq!(number("delete", 1), 0xbe60_1741_cfc9_41a3);
        assert_ne!(number("delete", 1), number("delete", 2));
        assert_ne!(number("delete", 1), number("rename", 1));
        assert_eq!(number("mkdirs", 1), 0, "may be repeated");
    }

    #[tokio::test]
    async fn a_call_that_failed_is_done_again() {
        let (retries, count) = (Retries::default(), AtomicU32::new(0));
        let rename = call("rename", 1, "");
        retries.once(&rename, async { Err(Exception::io("no leader")) }).await.unwrap_err();
        assert_eq!(counted(&retries, &rename, &count).await.unwrap(), [0][..]);
    }

    #[tokio::test]
    async fn a_call_that_is_repeated_while_it_runs_waits_for_its_end() {
        let (retries, count) = (Arc::new(Retries::default()), Arc::new(AtomicU32::new(0)));
        let (end, ended) = tokio::sync::oneshot::channel::<()>();
        let first = {
            let retries = Arc::clone(&retries);
            tokio::spawn(async move {
                let work = async {
                    let _ = ended.await;
                    Ok(Bytes::from_static(b"first"))
                };
                retries.once(&call("create", 1, ""), work).await
            })
        };
        tokio::task::yield_now().await;
        let repeated = {
            let (retries, count) = (Arc::clone(&retries), Arc::clone(&count));
            tokio::spawn(async move { counted(&retries, &call("create", 1, ""), &count).await })
        };
        tokio::task::yield_now().await;
        assert!(!repeated.is_finished());
        end.send(()).unwrap();
        assert_eq!(first.await.unwrap().unwrap(), "first");
        assert_eq!(repeated.await.unwrap().unwrap(), "first");
        assert_eq!(count.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn outcomes_are_forgotten_after_a_time_and_when_there_are_too_many() {
        let mut outcomes = Outcomes::default();
        let start = Instant::now();
        for (call, age) in [(1, Duration::ZERO), (2, KEEP_TIME / 2), (3, KEEP_TIME)] {
            outcomes.cell((call, 0), start + age);
        }
        assert!(!outcomes.cells.contains_key(&(1, 0)) && outcomes.cells.contains_key(&(2, 0)));
        for call in 4..20 {
            outcomes.cell((call, 0), start + KEEP_TIME);
            outcomes.count((call, 0), MAX_BYTES / 4, start + KEEP_TIME);
        }
        assert!(outcomes.bytes <= MAX_BYTES && outcomes.cells.len() == 3, "{}", outcomes.cells.len());
        assert!(outcomes.cells.contains_key(&(19, 0)));
    }
}
