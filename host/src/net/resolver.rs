//! Name resolution that outlives its callers, and serves the last good addresses while name servers are slow or silent.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use dns_lookup::{AddrInfoHints, LookupError, LookupErrorKind, getaddrinfo};
use futures::channel::oneshot;
use futures::future::{BoxFuture, Shared};
use futures::{FutureExt, TryFutureExt};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

/// Minimum time between the starts of two lookups of a name.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(1);
/// Age of a lookup at which the last good addresses are used instead. A healthy name server answers sooner, so a changed
/// address takes effect at once.
const STALE_AFTER: Duration = Duration::from_millis(100);
/// Maximum number of names remembered; all are forgotten when there are more.
const MAX_NAMES: usize = 16 << 10;

/// A lookup under way, which goes on without being polled. `NotFound`: the name does not exist.
pub type Lookup = BoxFuture<'static, io::Result<Vec<SocketAddr>>>;

type Answer = Result<Vec<SocketAddr>, Arc<io::Error>>;

/// Resolves `host:port`, with one lookup at a time for each.
#[derive(Debug)]
pub struct Resolver {
    start_lookup: fn(String) -> Lookup,
    names: Mutex<BTreeMap<String, Name>>,
}

/// The latest lookup of a name, and the result of those before it.
#[derive(Debug, Clone)]
struct Name {
    lookup: Shared<BoxFuture<'static, Answer>>,
    started: Instant,
    last_good: Option<Vec<SocketAddr>>,
}

impl Name {
    /// Falls back to the last good addresses, unless the name is gone: another machine may have them by now.
    fn addresses(&self, answer: Answer) -> Answer {
        match answer {
            Err(error) if error.kind() != ErrorKind::NotFound => self.last_good.clone().ok_or(error),
            definite => definite,
        }
    }
}

impl Resolver {
    /// Creates a resolver that knows no name yet.
    pub const fn new(start_lookup: fn(String) -> Lookup) -> Resolver {
        Resolver { start_lookup, names: Mutex::new(BTreeMap::new()) }
    }

    /// Returns the addresses of `address`. If the caller gives up, the next one gets the result.
    pub async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        let name = self.refresh(address);
        let lookup = name.lookup.clone();
        let answer = match name.last_good.clone() {
            Some(last_good) => timeout_at(name.started + STALE_AFTER, lookup).await.unwrap_or(Ok(last_good)),
            None => lookup.await,
        };
        name.addresses(answer).map_err(|error| io::Error::other(error.to_string()))
    }

    /// Starts a lookup, unless one is under way or recent.
    fn refresh(&self, address: &str) -> Name {
        let mut names = self.names.lock();
        let last_good = match names.get(address) {
            Some(name) => match name.lookup.clone().now_or_never() {
                Some(answer) if name.started.elapsed() >= LOOKUP_INTERVAL => name.addresses(answer).ok(),
                _ => return name.clone(),
            },
            None => None,
        };

        if names.len() >= MAX_NAMES {
            names.clear();
        }
        let lookup = (self.start_lookup)(address.to_owned()).map_err(Arc::new).boxed().shared();
        let name = Name { lookup, started: Instant::now(), last_good };
        names.insert(address.to_owned(), name.clone());
        name
    }
}

/// Asks the C library, in a thread of its own: a runtime would wait for its blocking threads when the program exits.
pub(super) fn system_lookup(address: String) -> Lookup {
    let (done, answer) = oneshot::channel::<io::Result<Vec<SocketAddr>>>();
    let thread = std::thread::Builder::new().name("resolver".into()).spawn(move || {
        let _ = done.send(look_up(&address));
    });
    match thread {
        Ok(_) => answer.map(|sent| sent.unwrap_or_else(|lost| Err(io::Error::other(lost)))).boxed(),
        Err(error) => std::future::ready(Err(error)).boxed(),
    }
}

/// Blocks. The standard library's lookup would hide the code of the error.
fn look_up(address: &str) -> io::Result<Vec<SocketAddr>> {
    let Some((host, port)) = address.rsplit_once(':') else {
        return Err(io::Error::new(ErrorKind::InvalidInput, "invalid socket address"));
    };
    if port.parse::<u16>().is_err() {
        return Err(io::Error::new(ErrorKind::InvalidInput, "invalid port value"));
    }

    let hints = AddrInfoHints { socktype: libc::SOCK_STREAM, ..AddrInfoHints::default() };
    let found = getaddrinfo(Some(host), Some(port), Some(hints)).map_err(classify)?;
    found.map(|info| Ok(info?.sockaddr)).collect()
}

fn classify(error: LookupError) -> io::Error {
    match error.kind() {
        LookupErrorKind::NoName | LookupErrorKind::NoData => {
            io::Error::new(ErrorKind::NotFound, io::Error::from(error))
        }
        _ => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(port: u16) -> Vec<SocketAddr> {
        vec![SocketAddr::from(([127, 0, 0, 1], port))]
    }

    /// Resolves a name that had port 1 a while ago.
    async fn resolve_again(start_lookup: fn(String) -> Lookup) -> Option<Vec<SocketAddr>> {
        let mut resolver = Resolver::new(|_| std::future::ready(Ok(at(1))).boxed());
        assert_eq!(resolver.resolve("name").await.unwrap(), at(1));
        resolver.names.get_mut().get_mut("name").unwrap().started -= LOOKUP_INTERVAL;
        resolver.start_lookup = start_lookup;
        resolver.resolve("name").await.ok()
    }

    fn failing(kind: ErrorKind) -> Lookup {
        std::future::ready(Err(io::Error::from(kind))).boxed()
    }

    #[test]
    fn only_a_name_without_addresses_is_gone() {
        let is_gone = |code| classify(LookupError::new(code)).kind() == ErrorKind::NotFound;
        assert!(is_gone(libc::EAI_NONAME) && is_gone(libc::EAI_NODATA));
        assert!(!is_gone(libc::EAI_AGAIN) && !is_gone(libc::EAI_FAIL));
    }

    #[test]
    fn an_address_needs_a_port() {
        assert_eq!(look_up("127.0.0.1:7").unwrap(), at(7));
        for address in ["localhost", "localhost:", "localhost:http", "localhost:65536"] {
            assert_eq!(look_up(address).unwrap_err().kind(), ErrorKind::InvalidInput, "{address}");
        }
    }

    #[tokio::test]
    async fn only_a_definite_answer_replaces_the_last_good_addresses() {
        assert_eq!(resolve_again(|_| std::future::pending().boxed()).await, Some(at(1)));
        assert_eq!(resolve_again(|_| failing(ErrorKind::TimedOut)).await, Some(at(1)));
        assert_eq!(resolve_again(|_| failing(ErrorKind::NotFound)).await, None);
        assert_eq!(resolve_again(|_| std::future::ready(Ok(at(2))).boxed()).await, Some(at(2)));
    }

    #[tokio::test]
    async fn a_lookup_outlives_a_caller_that_gives_up() {
        let mut resolver = Resolver::new(|_| tokio::time::sleep(STALE_AFTER).map(|()| Ok(at(1))).boxed());
        assert!(resolver.resolve("name").now_or_never().is_none());
        resolver.start_lookup = |_| failing(ErrorKind::TimedOut);
        assert_eq!(resolver.resolve("name").await.unwrap(), at(1));
    }
}
