//! Mutual TLS: both ends of every connection identify themselves by a certificate of the cluster's authority.
//!
//! One directory turns it on ([`files`]). Its files are checked for changes while the process runs, so that
//! certificates are renewed or revoked without a restart. Connections with a certificate that is no longer
//! valid are closed.

mod bulk_reader;
mod failure;
pub mod files;
mod network;
pub mod peer;
pub mod pem_text;
pub mod reloaded;
mod revalidate;
mod revocation_lists;
pub mod right;
mod session;
mod stranger;
mod verify;

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustls::{ClientConfig, ServerConfig};

pub use failure::TlsFailure;
use files::Loaded;
pub use files::{TlsError, default_provider};
pub use network::{TlsNetwork, accept_http};
use peer::CertificateIdentity;
use reloaded::Reloaded;
pub use session::Session;
pub use stranger::StrangerNetwork;

/// The certificate of this process, and the verification of other certificates. Clones share it.
#[derive(Debug, Clone)]
pub struct Tls(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    files: Reloaded<Loaded, TlsError>,
    admits_strangers: AtomicBool,
}

impl Tls {
    /// Reads the directory, and checks that peers will accept its certificate.
    pub fn load(dir: &Path) -> Result<Tls, TlsError> {
        let files = Reloaded::load(dir, files::paths, |dir| files::load(dir, None))?;
        let files = files.with_reload(|dir, earlier| files::load(dir, Some(earlier)));
        Ok(Tls(Arc::new(Shared { files, admits_strangers: AtomicBool::new(false) })))
    }

    /// Keeps a copy of the revocation lists in `state_dir`, so that one which is dropped from the directory while its
    /// authority is trusted also holds after a restart. A directory that the cluster keeps fresh has all lists.
    pub fn keep_revocations(&self, state_dir: &Path) -> Result<(), TlsError> {
        if !self.dir().join(files::NAMENODES).exists() {
            self.0.files.set(files::load_with_copy(self.dir(), &state_dir.join(files::REVOKED_COPY))?);
        }
        Ok(())
    }

    /// Returns the directory.
    pub fn dir(&self) -> &Path {
        self.0.files.dir()
    }

    /// Returns the end of the own certificate, in nanoseconds since the epoch.
    pub fn not_after_ns(&self) -> i64 {
        self.current().ends_ns.0
    }

    /// Returns the end of the authority that has signed the own certificate, in nanoseconds since the epoch.
    pub fn authority_not_after_ns(&self) -> i64 {
        self.current().ends_ns.1
    }

    /// From now on, accepts connections without a certificate, too. Their peers have no identity, and so no rights.
    pub fn admit_strangers(&self) {
        self.0.admits_strangers.store(true, Ordering::Relaxed);
    }

    /// Returns the identity of this process.
    pub fn own(&self) -> CertificateIdentity {
        self.current().peer.clone()
    }

    /// Returns the configuration for connections that this process makes.
    pub fn client(&self) -> Arc<ClientConfig> {
        self.current().client.clone()
    }

    /// Returns the configuration for connections that this process accepts.
    pub fn server(&self) -> Arc<ServerConfig> {
        let loaded = self.current();
        if self.0.admits_strangers.load(Ordering::Relaxed) {
            loaded.open.clone()
        } else {
            loaded.server.clone()
        }
    }

    /// Returns the configuration for HTTP: clients without a certificate are accepted, but have no identity.
    pub fn http(&self) -> Arc<ServerConfig> {
        self.current().http()
    }

    fn current(&self) -> Arc<Loaded> {
        self.0.files.current()
    }
}

/// Fails if the process would listen on an address other than loopback without TLS, unless `insecure` is set.
/// Each address comes with the name of its setting.
pub fn check_exposure(
    tls: Option<&Path>,
    insecure: bool,
    listening: &[(&str, Option<SocketAddr>)],
) -> Result<(), String> {
    if tls.is_some() || insecure {
        return Ok(());
    }
    let exposed = listening.iter().filter_map(|(name, address)| Some((name, (*address)?)));
    match exposed.into_iter().find(|(_, address)| !address.ip().to_canonical().is_loopback()) {
        None => Ok(()),
        Some((name, address)) => Err(format!(
            "{name}: without TLS, anyone who can reach {address} can read and change everything; give the directory of a \
             certificate (tls, see `cairn ca`), or say `insecure = true` (--insecure) if nobody else can reach it"
        )),
    }
}

/// Logs a warning that the identity of clients is not verified.
pub fn warn_insecure() {
    tracing::warn!(
        "INSECURE: TLS is off: the identity of clients is not verified; see `cairn ca` and the \
         setting tls"
    );
}
