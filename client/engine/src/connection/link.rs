//! Measures how long connections take, so that timeouts follow the link.
//!
//! A dead peer and a full queue look the same at first. So an attempt that times out fails for its caller, who tries
//! again or elsewhere, but keeps running. Only its success proves the timeout too short: dead peers extend nothing.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cairn_host::net::{CONNECT_TIMEOUT, Listener, MAX_ROUND_TRIP, Network, Stream, congestion_silence};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout, timeout_at};

/// A network, and its delay. Clones share the measurement.
#[derive(Debug, Clone)]
pub(crate) struct Link {
    network: Arc<dyn Network>,
    /// When the last measured connection was established, and how long that took.
    sample: Arc<Mutex<Option<(Instant, Duration)>>>,
}

impl Link {
    pub(crate) fn new(network: Arc<dyn Network>) -> Link {
        Link { network, sample: Arc::default() }
    }

    /// Returns the time to add to a timeout that is made for a LAN.
    pub(crate) fn margin(&self) -> Duration {
        self.sample.lock().map_or(Duration::ZERO, |(_, took)| congestion_silence(took))
    }

    /// Connects to `address`. Returns `None` after `limit` and the margin.
    pub(crate) async fn connect_within(&self, address: &str, limit: Duration) -> Option<io::Result<Stream>> {
        let begun = Instant::now();
        let link = self.clone();
        let mut attempt = self.network.connect(address).inspect(move |result| {
            if result.is_ok() {
                link.record(begun);
            }
        });

        // An earlier attempt may raise the margin meanwhile.
        loop {
            match timeout_at(begun + limit + self.margin(), &mut attempt).await {
                Ok(result) => return Some(result),
                Err(_) if begun.elapsed() >= limit + self.margin() => break,
                Err(_) => {}
            }
        }

        // No margin would cover an attempt that takes even longer.
        cairn_host::spawn(timeout(congestion_silence(MAX_ROUND_TRIP), attempt));
        None
    }

    fn record(&self, begun: Instant) {
        // If another attempt has succeeded meanwhile, this one may have waited for its peer and not for the link.
        let mut sample = self.sample.lock();
        if sample.is_none_or(|(at, _)| at <= begun) {
            *sample = Some((Instant::now(), begun.elapsed()));
        }
    }
}

/// Connects with the timeout for namenodes.
impl Network for Link {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Stream>> {
        let link = self.clone();
        let address = address.to_owned();
        Box::pin(async move {
            let connected = link.connect_within(&address, CONNECT_TIMEOUT).await;
            connected.ok_or_else(|| io::Error::new(ErrorKind::TimedOut, "no connection in time"))?
        })
    }

    fn bind(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        self.network.bind(address)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    /// An address is the number of milliseconds that a connection takes.
    #[derive(Debug)]
    struct Delays;

    impl Network for Delays {
        fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Stream>> {
            let delay = Duration::from_millis(address.parse().unwrap());
            sleep(delay).map(|()| Ok(Box::new(tokio::io::duplex(1).0) as Stream)).boxed()
        }

        fn bind(&self, _: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
            unreachable!("a client does not listen")
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_connection_extends_the_timeout_until_a_prompt_one() {
        let link = Link::new(Arc::new(Delays));
        assert_eq!(link.connect("2600").await.unwrap_err().kind(), ErrorKind::TimedOut);
        link.connect("2600").await.unwrap();
        link.connect("1").await.unwrap();
        link.connect("2600").await.unwrap_err();
    }

    #[tokio::test(start_paused = true)]
    async fn a_dead_or_overtaken_peer_extends_no_timeout() {
        let link = Link::new(Arc::new(Delays));
        for _ in 0..10 {
            link.connect("3600000").await.unwrap_err();
        }
        link.connect("2600").await.unwrap_err();

        link.connect("1").await.unwrap();
        sleep(Duration::from_secs(10)).await;
        link.connect("2600").await.unwrap_err();
    }
}
