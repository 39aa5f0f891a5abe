//! Calls about one thing take turns, and go on when their caller has given up.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tonic::Status;

use crate::Result;

/// The things that calls are working on, by a key.
#[derive(Default)]
pub struct Turns(Mutex<HashMap<String, Weak<tokio::sync::Mutex<()>>>>);

impl Turns {
    /// Does `work` after the earlier work with this key. If this future is dropped, work that has begun goes on to its end;
    /// so the repetition of a long call waits for it, and finds it done.
    pub async fn take<T: Send + 'static>(
        &self,
        key: &str,
        work: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        let (turn, key) = (self.lock_of(key).lock_owned().await, key.to_owned());
        let work = async move {
            let _turn = turn;
            work.await.inspect_err(|status| {
                tracing::warn!(about = key, code = ?status.code(), error = status.message(), "call failed");
            })
        };
        cairn_host::spawn(work).await.map_err(|error| Status::internal(error.to_string()))?
    }

    fn lock_of(&self, key: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut locks = self.0.lock();
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = locks.get(key).and_then(Weak::upgrade).unwrap_or_default();
        locks.insert(key.into(), Arc::downgrade(&lock));
        lock
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn work_goes_on_without_its_caller_and_its_repetition_waits() {
        let (turns, (finish, finished), (done, mut is_done)) =
            (Turns::default(), oneshot::channel(), oneshot::channel());
        let long = async move {
            finished.await.unwrap();
            done.send(()).unwrap();
            Ok(())
        };
        assert!(turns.take("a", long).now_or_never().is_none());
        let mut repeated = Box::pin(turns.take("a", async move { Ok(is_done.try_recv().is_ok()) }));
        assert!((&mut repeated).now_or_never().is_none());
        turns.take("b", async { Ok(()) }).await.unwrap();
        finish.send(()).unwrap();
        assert!(repeated.await.unwrap());
    }
}
