//! Keeps a directory of certificates as the cluster's authority wants it.

use std::fs::{self, File, Permissions, TryLockError};
use std::io::Write;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, bail};
use cairn_authority::certificate::{Certificate, is_current};
use cairn_host::Env;
use cairn_host::clock::{Clock, RealClock};
use cairn_host::tls::Tls;
use cairn_host::tls::files::{CA, CERTIFICATE, NAMENODES, REVOKED};
use cairn_proto::control::{CertificateReply, RenewRequest};

use super::calls::{Client, Namenodes, plain};
use crate::transfer::local::Replacement;

/// Time after a failure until the next question.
const RETRY_AFTER: Duration = Duration::from_secs(2);
/// Longest time for which commands rely on the last answer; a failure of a renewal is logged as seldom.
const FRESH_FOR: Duration = Duration::from_secs(60);
/// Time by which the question may delay a command.
const COMMAND_PATIENCE: Duration = Duration::from_secs(3);

/// Marks a failure that follows the leader's answer.
#[derive(Debug, thiserror::Error)]
#[error("certificates not installed")]
struct NotInstalled;

/// Returns the namenodes that the cluster has last named to the holder of `dir`; none if it does not keep it.
pub fn known_namenodes(dir: &Path) -> Vec<String> {
    let text = fs::read_to_string(dir.join(NAMENODES)).unwrap_or_default();
    text.split_whitespace()
        .filter(|address| crate::addresses::check_address(address).is_ok())
        .map(String::from)
        .collect()
}

/// Whether the cluster keeps the certificate in `dir`.
pub fn is_kept(dir: &Path) -> bool {
    dir.join(NAMENODES).exists()
}

/// Keeps `dir` fresh while this process runs.
pub fn keep(dir: PathBuf, configured: Vec<String>) {
    tokio::spawn(keep_after(Duration::ZERO, dir, configured));
}

/// As [`keep`], for a process that may end soon: waits for the first answer, if the last one is old.
pub async fn keep_for_command(dir: PathBuf, configured: Vec<String>) {
    let own = fs::read(dir.join(CERTIFICATE)).ok().and_then(|pem| Certificate::first(&pem).ok());
    let fresh_for = own.map_or(FRESH_FOR, |own| FRESH_FOR.min(Duration::from_millis(own.life_ms() / 12)));
    let age = fs::metadata(dir.join(NAMENODES)).and_then(|file| file.modified()).map(|at| at.elapsed());
    if age.is_ok_and(|age| !age.is_ok_and(|age| age < fresh_for))
        && rustix::fs::access(&dir, rustix::fs::Access::WRITE_OK).is_ok()
        && let Ok(Err(error)) = tokio::time::timeout(COMMAND_PATIENCE, refresh(&dir, &configured, None)).await
    {
        tracing::debug!("certificates not refreshed: {error:#}");
    }
    tokio::spawn(keep_after(fresh_for.max(RETRY_AFTER), dir, configured));
}

async fn keep_after(mut pause: Duration, dir: PathBuf, configured: Vec<String>) {
    let mut failures = 0u32;
    loop {
        tokio::time::sleep(pause).await;
        (pause, failures) = match refresh(&dir, &configured, None).await {
            Ok(reply) => (Duration::from_millis(reply.next_ms).clamp(RETRY_AFTER, FRESH_FOR), 0),
            Err(error) if error.is::<NotInstalled>() => {
                if failures.is_multiple_of(10) {
                    tracing::warn!(dir = %dir.display(), "{error:#}; no renewal or revocation arrives until that is mended");
                }
                ((2 * pause).clamp(RETRY_AFTER, FRESH_FOR), failures.wrapping_add(1))
            }
            Err(error) if is_kept(&dir) => {
                // An election or a restart is no news.
                if failures % 300 == 30 {
                    tracing::warn!(dir = %dir.display(), "certificates not refreshed: {error:#}; retrying");
                }
                (RETRY_AFTER, failures.wrapping_add(1))
            }
            // The authority is kept offline, until the cluster takes it over.
            Err(_) => ((2 * pause).clamp(RETRY_AFTER, FRESH_FOR), 0),
        };
    }
}

/// Asks the leader what `dir` is to contain, and writes that. With `early`, the certificate is renewed in any case, and
/// the leader is looked for that long.
pub async fn refresh(dir: &Path, configured: &[String], early: Option<Duration>) -> Result<CertificateReply> {
    let reply = ask_once(dir, configured, early).await?;
    if !reply.certificates.is_empty() {
        // A rotation waits until the leader has seen the new certificate, and a command may be the holder's last for weeks.
        drop(ask_once(dir, configured, None).await);
    }
    Ok(reply)
}

async fn ask_once(dir: &Path, configured: &[String], early: Option<Duration>) -> Result<CertificateReply> {
    // Several processes share a directory, and an older answer must not replace a newer one.
    let lock = File::open(dir)?;
    while let Err(TryLockError::WouldBlock) = lock.try_lock() {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let request =
        RenewRequest { certificate: fs::read_to_string(dir.join(CERTIFICATE))?, early: early.is_some() };
    let namenodes = Namenodes {
        network: Env::secured(Some(Tls::load(dir)?)).network,
        addresses: [&known_namenodes(dir), configured].concat(),
        patience: early.unwrap_or_default(),
    };
    let ask = |mut client: Client| {
        let request = request.clone();
        async move { client.renew(request).await }
    };
    let (reply, _) = namenodes.call(ask).await.map_err(plain)?;
    let (target, news) = (dir.to_owned(), reply.clone());
    // The disk may be slow, and the runtime serves others.
    tokio::task::spawn_blocking(move || {
        let _lock = lock;
        install(&target, &news, news.certificates.first().map(|own| own.chain.as_str()))
    })
    .await?
    .context(NotInstalled)?;
    Ok(reply)
}

/// Writes the files of a reply, in an order in which each state between them can be loaded.
pub fn install(dir: &Path, reply: &CertificateReply, certificate: Option<&str>) -> Result<()> {
    Certificate::first(reply.authorities.as_bytes())
        .map_err(plain)
        .context("the namenode has sent no authority")?;
    replace(dir, CA, &reply.authorities)?;
    replace(dir, REVOKED, &reply.revocation_lists)?;
    if let Some(certificate) = certificate {
        // It would not load, and then this holder could not even ask for another one.
        if !is_current(&Certificate::first(certificate.as_bytes()).map_err(plain)?.issued, RealClock.now_ns())
        {
            bail!(
                "the new certificate is not valid by this machine's clock, which differs from the leader's"
            );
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

/// Replaces a file that is no secret, unless it has this content. It belongs to the owner of `dir`, also if root writes it.
fn replace(dir: &Path, name: &str, content: &str) -> Result<()> {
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
    write().with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use cairn_authority::signer;
    use cairn_host::tls::peer::CertificateIdentity;

    use super::*;

    #[test]
    fn a_certificate_from_a_leader_whose_clock_is_off_replaces_none() {
        let (dir, now_ns, day_ns) = (tempfile::tempdir().unwrap(), RealClock.now_ns(), 86_400_000_000_000);
        let signer = signer::create("test", signer::SIGNER_LIFE, None, now_ns).unwrap();
        let reply = CertificateReply { authorities: signer.certificate.clone(), ..Default::default() };
        let identity = &CertificateIdentity::parse("cairn:node:h?roles=datanode").unwrap();
        let public_key = &signer::public_key(&signer::new_key().unwrap()).unwrap();
        let request =
            signer::Request { identity, addresses: &[], public_key, life: Duration::from_secs(3600) };
        let [good, early, late] =
            [0, day_ns, -day_ns].map(|off_ns| signer::issue(&signer, request, now_ns + off_ns).unwrap());
        install(dir.path(), &reply, Some(&good)).unwrap();
        for bad in [early, late] {
            assert!(install(dir.path(), &reply, Some(&bad)).unwrap_err().to_string().contains("clock"));
        }
        assert_eq!(fs::read_to_string(dir.path().join(CERTIFICATE)).unwrap(), good);
    }
}
