//! Makes the TCP connections of a process.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::resolver::{Resolver, system_lookup};

/// Time after which the next address is tried beside those that have not answered, as in RFC 8305.
const ATTEMPT_DELAY: Duration = Duration::from_millis(100);

static RESOLVER: Resolver = Resolver::new(system_lookup);

/// Returns the addresses that [`dial`] tries for `host:port`.
pub async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    match address.parse::<SocketAddr>() {
        Ok(literal) => Ok(vec![literal]),
        Err(_) => RESOLVER.resolve(address).await,
    }
}

/// Connects to `host:port`, at the first of its addresses that answers.
pub async fn dial(address: &str) -> io::Result<TcpStream> {
    let addresses = resolve(address).await?;
    first_success(Vec::from_iter(addresses.into_iter().map(TcpStream::connect))).await
}

/// As [`dial`], within `limit`, for a thread that runs no tasks. The socket blocks.
pub fn dial_blocking(address: &str, limit: Duration) -> io::Result<std::net::TcpStream> {
    if let Ok(literal) = address.parse::<SocketAddr>() {
        return std::net::TcpStream::connect_timeout(&literal, limit);
    }

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let stream = runtime.block_on(async { timeout(limit, dial(address)).await })??.into_std()?;
    stream.set_nonblocking(false)?;
    Ok(stream)
}

/// Starts one attempt after the other, until one succeeds. Returns the last error if all fail.
async fn first_success<T, F: Future<Output = io::Result<T>>>(attempts: Vec<F>) -> io::Result<T> {
    let mut waiting = attempts.into_iter();
    let mut running = FuturesUnordered::<F>::new();
    let mut failure = io::Error::from(ErrorKind::AddrNotAvailable);
    loop {
        running.extend(waiting.next());
        match timeout(ATTEMPT_DELAY, running.next()).await {
            Ok(Some(Ok(connection))) => return Ok(connection),
            Ok(Some(Err(error))) => failure = error,
            Ok(None) => return Err(failure),
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn silent_and_refusing_addresses_do_not_hide_a_good_one() {
        let refused = || ready(Err::<u32, io::Error>(ErrorKind::ConnectionRefused.into())).boxed();
        assert_eq!(first_success(vec![pending().boxed(), refused(), ready(Ok(7)).boxed()]).await.unwrap(), 7);
        let failure = first_success(vec![refused(), refused()]).await.unwrap_err();
        assert_eq!(failure.kind(), ErrorKind::ConnectionRefused);
    }

    #[test]
    fn a_thread_gets_a_blocking_socket_by_name() {
        let listener = std::net::TcpListener::bind("localhost:0").unwrap();
        let address = listener.local_addr().unwrap();
        let stream =
            dial_blocking(&format!("localhost:{}", address.port()), Duration::from_secs(60)).unwrap();
        assert_eq!(stream.peer_addr().unwrap(), address);
        assert!(!socket2::SockRef::from(&stream).nonblocking().unwrap());
    }
}
