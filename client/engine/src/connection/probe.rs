//! Probe of a single namenode, leader or not: whether it answers, its cluster and its clock.

use std::time::Duration;

use cairn_host::Env;
use cairn_proto::control::{GetLeaderReply, GetLeaderRequest};
use cairn_proto::{Cause, Error, ErrorCode, Result};
use futures::future::BoxFuture;
use tokio::time::Instant;

use crate::connection::channel::{Namenodes, transport_error};

/// Number of requests of one probe; the fastest answer is the most exact about the clock.
const SAMPLES: usize = 3;
/// Maximum number of connections that fail without a known cause.
const MAX_ATTEMPTS: usize = 8;

/// The answer of a namenode to a probe.
#[derive(Debug, Clone)]
pub struct Probe {
    /// The leader that the namenode knows, and its cluster.
    pub reply: GetLeaderReply,
    /// Time from the request to the answer.
    pub round_trip: Duration,
    /// Nanoseconds by which its clock is ahead of this machine's; `None` if it does not report the time.
    pub ahead_ns: Option<i64>,
}

impl Probe {
    /// Probes the namenode at `address` from this machine, at most for `timeout`.
    pub fn of<'a>(address: &'a str, machine: &'a Env, timeout: Duration) -> BoxFuture<'a, Result<Probe>> {
        Box::pin(async move {
            let late = || {
                ErrorCode::Timeout
                    .because(format!("namenode {address} does not answer"))
                    .caused_by(Cause::NoAnswer)
            };
            let mut best = None;
            let attempts = async {
                // If the peer's refusal arrives before the first request is sent, the HTTP/2 library only says "connection closed".
                for _ in 1..MAX_ATTEMPTS {
                    match query(address, machine, &mut best).await {
                        Err(error) if error.cause == Some(Cause::Connection) => {}
                        explained => return explained,
                    }
                }
                query(address, machine, &mut best).await
            };
            let ended = tokio::time::timeout(timeout, attempts).await;

            // A distant namenode may have had the time for one answer only.
            if let Ok(Err(error)) = ended {
                return Err(error);
            }
            best.ok_or_else(late)
        })
    }
}

/// Keeps the fastest answer in `best`.
async fn query(address: &str, machine: &Env, best: &mut Option<Probe>) -> Result<()> {
    let Env { network, clock, .. } = machine.clone();
    let mut stub = Namenodes::new(vec![address.to_owned()], network)?.dial(address).await?;
    for _ in 0..SAMPLES {
        let (sent, sent_ns) = (Instant::now(), clock.now_ns());
        let answered = stub.get_leader(GetLeaderRequest {}).await.map_err(|status| Error {
            code: ErrorCode::Unavailable,
            ..transport_error::of_status(address, &status)
        })?;
        let (reply, round_trip) = (answered.into_inner(), sent.elapsed());
        let ahead_ns = ahead(reply.now_ns, sent_ns, round_trip);
        if best.as_ref().is_none_or(|best| round_trip < best.round_trip) {
            *best = Some(Probe { reply, round_trip, ahead_ns });
        }
    }
    Ok(())
}

/// Returns by how much the clock is ahead, if the answer was written half way through the round trip.
fn ahead(server_ns: i64, sent_ns: i64, round_trip: Duration) -> Option<i64> {
    let half = i64::try_from(round_trip.as_nanos() / 2).unwrap_or(0);
    (server_ns != 0).then(|| server_ns.saturating_sub(sent_ns.saturating_add(half)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_is_compared_with_the_middle_of_the_round_trip() {
        let trip = Duration::from_nanos(100);
        assert_eq!(ahead(1_050, 1_000, trip), Some(0));
        assert_eq!(ahead(950, 1_000, trip), Some(-100));
        assert_eq!(ahead(0, 1_000, trip), None);
    }
}
