//! The invariants that hold after every run, one per file.

pub mod classes;
pub mod durability;
pub mod exactly_once;
pub mod exclusive_create;
pub mod garbage;
pub mod healing;
pub mod moves;
pub mod namespace;
pub mod one_leader;
pub mod protection;
pub mod registers;
pub mod replicas;
pub mod silence;
pub mod streams;
pub mod tails;
pub mod turns;

/// Retries a request that a healthy cluster cannot serve at the moment: the leader may change at any time.
macro_rules! retry {
    ($request:expr) => {{
        let mut retries = 5;
        loop {
            match $request.await {
                Err(error)
                    if retries > 0 && error.code.reaction() != cairn_proto::error::RetryAction::Fail =>
                {
                    retries -= 1;
                    tokio::time::sleep(std::time::Duration::from_millis(300)).await;
                }
                result => break result,
            }
        }
    }};
}

pub(crate) use retry;
