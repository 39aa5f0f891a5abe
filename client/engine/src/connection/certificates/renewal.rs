//! One renewal: asks the leader what a directory of certificates is to contain, and writes that.

use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;
use std::time::{Duration, SystemTime};

use cairn_host::Env;
use cairn_host::tls::Tls;
use cairn_host::tls::files::{CA, CERTIFICATE, NAMENODES, REVOKED};
use cairn_proto::control::{CertificateReply, RenewRequest};
use cairn_proto::{Error, ErrorCode};
use futures::future::BoxFuture;
use tokio::time::Instant;
use tonic::transport::Uri;
use x509_parser::certificate::Validity;
use x509_parser::pem::parse_x509_pem;

use super::calls::{Client, Namenodes};
use crate::connection::replacement::Replacement;

/// Time for which a renewal waits for that of another process.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a directory was not refreshed.
#[derive(Debug)]
pub enum RefreshError {
    /// The leader was not asked, has not answered, or has refused.
    Unanswered(Error),
    /// The leader's answer was not written.
    NotInstalled(Error),
}

impl From<RefreshError> for Error {
    fn from(error: RefreshError) -> Error {
        match error {
            RefreshError::Unanswered(error) => error,
            RefreshError::NotInstalled(error) => {
                error.code.because(format!("certificates not installed: {}", error.detail))
            }
        }
    }
}

fn local_error(cause: impl ToString) -> Error {
    ErrorCode::Io.because(cause.to_string())
}

fn not_asked(cause: impl ToString) -> RefreshError {
    RefreshError::Unanswered(local_error(cause))
}

/// Returns the namenodes that the cluster has last named to the holder of `dir`; none if it does not keep it.
pub fn known_namenodes(dir: &Path) -> Vec<String> {
    let text = fs::read_to_string(dir.join(NAMENODES)).unwrap_or_default();
    let is_address = |uri: Uri| {
        uri.host().is_some_and(|host| !host.is_empty()) && uri.port_u16().is_some_and(|port| port != 0)
    };
    text.split_whitespace()
        .filter(|word| !word.contains(['/', '@']) && word.parse().is_ok_and(is_address))
        .map(String::from)
        .collect()
}

/// Whether the cluster keeps the certificate in `dir`.
pub fn is_kept(dir: &Path) -> bool {
    dir.join(NAMENODES).exists()
}

/// Asks the leader what `dir` is to contain, and writes that. With `early`, the certificate is renewed in any case, and
/// the leader is looked for that long.
pub fn refresh<'a>(
    dir: &'a Path,
    configured: &'a [String],
    early: Option<Duration>,
) -> BoxFuture<'a, Result<CertificateReply, RefreshError>> {
    Box::pin(async move {
        let reply = ask_once(dir, configured, early).await?;
        if !reply.certificates.is_empty() {
            // A rotation waits until the leader has seen the new certificate, and a command may be the holder's last for weeks.
            drop(ask_once(dir, configured, None).await);
        }
        Ok(reply)
    })
}

async fn ask_once(
    dir: &Path,
    configured: &[String],
    early: Option<Duration>,
) -> Result<CertificateReply, RefreshError> {
    let lock = lock(dir).await.map_err(not_asked)?;
    let before = contents(dir);
    let request = RenewRequest {
        certificate: fs::read_to_string(dir.join(CERTIFICATE)).map_err(not_asked)?,
        early: early.is_some(),
    };
    let namenodes = Namenodes {
        has_certificate: true,
        network: Env::secured(Some(Tls::load(dir).map_err(not_asked)?)).network,
        addresses: [&known_namenodes(dir), configured].concat(),
        patience: early.unwrap_or_default(),
    };
    let ask = |mut client: Client| {
        let request = request.clone();
        async move { client.renew(request).await }
    };
    let (reply, _) = namenodes.call(ask).await.map_err(RefreshError::Unanswered)?;
    let (target, news) = (dir.to_owned(), reply.clone());
    // The disk may be slow, and the runtime serves others.
    tokio::task::spawn_blocking(move || {
        let _lock = lock;
        // An older answer must not replace a newer one.
        if contents(&target) != before {
            return Err(local_error("another process has changed them meanwhile"));
        }
        install(&target, &news, news.certificates.first().map(|own| own.chain.as_str()))
    })
    .await
    .unwrap_or_else(|panic| Err(local_error(panic)))
    .map_err(RefreshError::NotInstalled)?;
    Ok(reply)
}

/// Lets the processes that share a directory take turns. One that is stopped in its turn must not let the certificate of
/// all expire, so the wait is limited.
async fn lock(dir: &Path) -> io::Result<File> {
    let (lock, began) = (File::open(dir)?, Instant::now());
    while matches!(lock.try_lock(), Err(TryLockError::WouldBlock)) && began.elapsed() < LOCK_TIMEOUT {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(lock)
}

fn contents(dir: &Path) -> [Option<Vec<u8>>; 3] {
    [CA, REVOKED, CERTIFICATE].map(|name| fs::read(dir.join(name)).ok())
}

/// Whether less than half of the certificate's lifetime is left.
pub(super) fn is_past_half_life(dir: &Path, now_s: i64) -> bool {
    let term = fs::read_to_string(dir.join(CERTIFICATE)).ok().and_then(|pem| validity(&pem));
    term.is_some_and(|term| now_s > term.not_before.timestamp().midpoint(term.not_after.timestamp()))
}

/// Writes the files of a reply, in an order in which each state between them can be loaded.
pub fn install(dir: &Path, reply: &CertificateReply, certificate: Option<&str>) -> Result<(), Error> {
    validity(&reply.authorities)
        .ok_or_else(|| ErrorCode::Invalid.because("the namenode has sent no authority"))?;
    replace(dir, CA, &reply.authorities)?;
    replace(dir, REVOKED, &reply.revocation_lists)?;
    if let Some(certificate) = certificate {
        // It would not load, and then this holder could not even ask for another one.
        let term = validity(certificate)
            .ok_or_else(|| ErrorCode::Invalid.because("the namenode has sent no certificate"))?;
        if !term.is_valid() {
            return Err(ErrorCode::Invalid.because(
                "the new certificate is not valid by this machine's clock, which differs from the leader's",
            ));
        }
        replace(dir, CERTIFICATE, certificate)?;
        tracing::info!(dir = %dir.display(), "new certificate written");
    }
    replace(
        dir,
        NAMENODES,
        &reply.namenodes.iter().map(|address| format!("{address}\n")).collect::<String>(),
    )?;
    // Its time tells commands how old the last answer is; without it, they only ask more often.
    drop(File::open(dir.join(NAMENODES)).and_then(|file| file.set_modified(SystemTime::now())));
    Ok(())
}

/// Returns the term of the first certificate in a text in PEM format.
fn validity(pem: &str) -> Option<Validity> {
    let (_, first) = parse_x509_pem(pem.as_bytes()).ok()?;
    Some(first.parse_x509().ok()?.validity().clone())
}

/// Replaces a file that is no secret, unless it has this content. It belongs to the owner of `dir`, also if root writes it.
fn replace(dir: &Path, name: &str, content: &str) -> Result<(), Error> {
    let path = dir.join(name);
    let write = || {
        if fs::read(&path).unwrap_or_default() == content.as_bytes() {
            return Ok(());
        }
        let (replacement, mut file) = Replacement::begin(&path, "new")?;
        file.write_all(content.as_bytes())?;
        file.set_permissions(Permissions::from_mode(0o644))?;
        let owner = fs::metadata(dir)?;
        // Others may not give files away, and need not: all can read it.
        drop(fchown(&file, Some(owner.uid()), Some(owner.gid())));
        file.sync_all()?;
        replacement.publish_durably(&path)
    };
    write().map_err(|error| local_error(format!("cannot write {}: {error}", path.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stopped_process_does_not_block_the_renewal() {
        let dir = tempfile::tempdir().unwrap();
        let _stopped = lock(dir.path()).await.unwrap();
        let other = tokio::time::timeout(2 * LOCK_TIMEOUT, lock(dir.path())).await.unwrap().unwrap();
        assert!(other.try_lock().is_err(), "the first still has the lock");
    }
}
