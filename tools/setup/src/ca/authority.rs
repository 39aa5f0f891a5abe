//! An authority that is kept offline, in a directory: issues and revokes certificates.

use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use cairn_authority::adoption::{CA_KEY, ISSUED, TAKEN_OVER, read_issued, read_signer};
use cairn_authority::certificate::Certificate;
use cairn_authority::signer::{self, Request};
use cairn_cli::local_file::write_whole;
use cairn_cli::output;
use cairn_host::clock::{Clock, RealClock};
use cairn_host::tls::files::{CA, CERTIFICATE, KEY, REVOKED};
use cairn_host::tls::peer::CertificateIdentity;
use cairn_proto::fs::Signer;

use super::plain;

/// Mode of files that every user may read.
pub(super) const PUBLIC: u32 = 0o644;
/// Mode of files that only their owner may read.
pub(super) const SECRET: u32 = 0o600;

/// A certificate authority.
pub struct Authority {
    dir: PathBuf,
    signer: Signer,
}

/// Parameters of a certificate to be issued.
pub struct CertificateRequest<'a> {
    /// Identity of the holder.
    pub peer: CertificateIdentity,
    /// Names and addresses of the holder's machine.
    pub addresses: &'a [String],
    /// Validity from now on.
    pub life: Duration,
}

/// Returns the length of so many days.
pub const fn days(count: u32) -> Duration {
    Duration::from_secs(count as u64 * 86_400)
}

impl Authority {
    /// Creates a new authority in `dir`.
    pub fn create(dir: &Path, name: &str, life: Duration, force: bool) -> Result<Authority> {
        prepare(dir, &[CA_KEY, CA], force)?;
        let signer = signer::create(name, life, None, RealClock.now_ns()).map_err(plain)?;
        // These belong to the authority that is replaced.
        drop([REVOKED, TAKEN_OVER].map(|name| fs::remove_file(dir.join(name))));
        write_whole(&dir.join(CA_KEY), SECRET, &signer.key)?;
        write_whole(&dir.join(CA), PUBLIC, &signer.certificate)?;
        Ok(Authority { dir: dir.to_owned(), signer })
    }

    /// Opens the authority in `dir`.
    pub fn open(dir: &Path) -> Result<Authority> {
        let shown = dir.display();
        if !super::is_authority(dir) {
            bail!(
                "there is no authority in {shown}; name its directory with --ca, or make one: cairn ca init DIR"
            );
        }
        if dir.join(TAKEN_OVER).exists() {
            bail!(
                "a cluster has taken over the authority in {shown}; use `cairn ca token`, and `cairn ca revoke NAME` without --ca"
            );
        }
        Ok(Authority { dir: dir.to_owned(), signer: read_signer(dir).map_err(plain)? })
    }

    /// The authority's directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Creates a key and a certificate, and writes them to `out` with the authority's own certificate.
    pub fn issue(&self, order: &CertificateRequest<'_>, out: &Path, force: bool) -> Result<()> {
        prepare(out, &[KEY, CERTIFICATE], force)?;
        // One that version 0.1.0 has issued is in no record yet, and is about to be replaced.
        if let Ok(pem) = fs::read(out.join(CERTIFICATE)) {
            drop(Certificate::first(&pem).map(|earlier| self.record(&earlier, &pem)));
        }
        self.issue_for(order, &signer::new_key().map_err(plain)?, out)
    }

    /// As [`Authority::issue`], for this key and into a directory that exists.
    pub fn issue_for(&self, order: &CertificateRequest<'_>, key: &str, out: &Path) -> Result<()> {
        let public_key = &signer::public_key(key).map_err(plain)?;
        let request = Request {
            identity: &order.peer,
            addresses: order.addresses,
            public_key,
            life: order.life,
            is_offline: true,
        };
        let certificate = signer::issue(&self.signer, request, RealClock.now_ns()).map_err(plain)?;
        self.record(&Certificate::first(certificate.as_bytes()).map_err(plain)?, certificate.as_bytes())?;
        write_whole(&out.join(KEY), SECRET, key)?;
        write_whole(&out.join(CA), PUBLIC, &self.signer.certificate)?;
        if !self.signer.revocation_list.is_empty() {
            write_whole(&out.join(REVOKED), PUBLIC, &self.signer.revocation_list)?;
        }
        // The certificate is written last: a directory without it is rejected as incomplete.
        write_whole(&out.join(CERTIFICATE), PUBLIC, certificate)
    }

    /// Keeps a copy of a certificate, unless there is one.
    fn record(&self, certificate: &Certificate, pem: &[u8]) -> Result<()> {
        let (dir, end) = (self.dir.join(ISSUED), format!("-{}.pem", output::hex(&certificate.issued.serial)));
        prepare(&dir, &[], true)?;
        let names: Vec<_> = fs::read_dir(&dir)?.flatten().map(|entry| entry.file_name()).collect();
        if names.iter().any(|name| name.to_string_lossy().ends_with(&end)) {
            return Ok(());
        }
        write_whole(&dir.join(format!("{:08}{end}", names.len() + 1)), PUBLIC, pem)
    }

    /// Revokes all certificates of a name, or the one at a path and the earlier ones of its holder. Returns the path of the
    /// list of all revoked ones.
    pub fn revoke(mut self, targets: &[PathBuf]) -> Result<PathBuf> {
        let (issued, mut revoked) = (read_issued(&self.dir, &self.signer).map_err(plain)?, Vec::new());
        for target in targets {
            let file = if target.is_dir() { target.join(CERTIFICATE) } else { target.clone() };
            let is_named =
                |one: &&Certificate| one.identity.as_ref().is_some_and(|own| Path::new(&own.name) == target);
            if !file.exists() && issued.iter().any(|one| is_named(&one)) {
                revoked.extend(issued.iter().filter(is_named).map(|one| one.issued.clone()));
                continue;
            }
            let found = super::show::read(&file)
                .context("it is neither a name that the authority knows, nor a certificate")?;
            if found.issued.signer != self.signer.subject {
                bail!("{} is not of this authority", file.display());
            }
            let earlier = issued
                .iter()
                .take_while(|one| one.der != found.der && one.issued.issued_ns <= found.issued.issued_ns);
            revoked.extend(
                earlier
                    .filter(|one| one.holder() == found.holder())
                    .chain([&found])
                    .map(|one| one.issued.clone()),
            );
        }
        // `cairn ca show` goes by the list, so it also keeps those that have expired.
        let for_ever =
            revoked.into_iter().map(|issued| cairn_proto::fs::Issued { not_after_ns: i64::MAX, ..issued });
        signer::revoke(&mut self.signer, for_ever, RealClock.now_ns()).map_err(plain)?;
        let list = self.dir.join(REVOKED);
        write_whole(&list, PUBLIC, &self.signer.revocation_list)?;
        Ok(list)
    }
}

/// Creates a directory and its missing parents, for the owner alone. Fails if it has any of these files, unless `force`.
pub(super) fn prepare(dir: &Path, names: &[&str], force: bool) -> Result<()> {
    let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
    made.with_context(|| format!("cannot make {}", dir.display()))?;
    match names.iter().map(|name| dir.join(name)).find(|path| path.symlink_metadata().is_ok()) {
        Some(path) if !force => bail!("{} is there already; --force replaces it", path.display()),
        _ => Ok(()),
    }
}
