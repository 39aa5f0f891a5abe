//! Ends transfers whose user is revoked while they are under way. One that writes a log can last for days.

use std::io;
use std::net::Shutdown;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use socket2::SockRef;
use tokio::net::TcpStream;

/// Time between two checks of a connection.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

type Check = Box<dyn Fn() -> BoxFuture<'static, bool> + Send>;

/// The condition on which a connection stays open. Clones share it.
#[derive(Clone, Default)]
pub struct Permit(Arc<Mutex<Option<Check>>>);

impl Permit {
    /// Sets the condition for the present request.
    pub fn holds_while<F: Future<Output = bool> + Send + 'static>(
        &self,
        check: impl Fn() -> F + Send + 'static,
    ) {
        *self.0.lock() = Some(Box::new(move || Box::pin(check())));
    }

    /// Removes the condition.
    pub fn clear(&self) {
        *self.0.lock() = None;
    }

    /// Returns a future that shuts the socket down once the condition fails. The request then ends as if its client had
    /// gone, so an incomplete upload is not taken for a whole one.
    pub fn enforce(&self, stream: &TcpStream) -> io::Result<impl Future<Output = !> + Send + use<>> {
        let (permit, socket, client) =
            (self.clone(), SockRef::from(stream).try_clone()?, stream.peer_addr()?);
        Ok(async move {
            loop {
                tokio::time::sleep(CHECK_INTERVAL).await;
                let check = permit.0.lock().as_ref().map(|check| check());
                if let Some(check) = check
                    && !check.await
                {
                    tracing::info!(%client, "transfer ended: its user or key was revoked");
                    // Or a slow reader would still get the megabytes in the socket's buffer.
                    _ = socket.set_linger(Some(Duration::ZERO));
                    _ = socket.shutdown(Shutdown::Both);
                    return std::future::pending().await;
                }
            }
        })
    }
}
