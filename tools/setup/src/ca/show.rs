//! Reads certificates and prints their contents.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};
use cairn_authority::certificate::{self, Certificate};
use cairn_cli::output::{self, Table};
use cairn_host::clock::{Clock, RealClock};
use cairn_host::tls::files::{CA, CERTIFICATE, REVOKED};
use cairn_host::tls::peer::{CertificateIdentity, Kind};
use cairn_host::tls::right::Right;
use cairn_proto::sort::SharedSort;
use serde_json::{Value, json};

use super::is_authority;

/// Reads the first certificate of a file.
pub fn read(path: &Path) -> Result<Certificate> {
    let text = fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    Certificate::first(&text).map_err(|error| anyhow!("{}: {}", path.display(), error.detail))
}

/// Returns the whole days until a certificate expires; negative after that.
pub fn days_left(certificate: &Certificate) -> i64 {
    certificate.issued.not_after_ns.saturating_sub(RealClock.now_ns()).div_euclid(86_400_000_000_000)
}

fn state(certificate: &Certificate, revoked: &[Vec<u8>]) -> &'static str {
    if revoked.iter().any(|serial| *serial == certificate.issued.serial) {
        "revoked"
    } else if days_left(certificate) < 0 {
        "expired"
    } else {
        "good"
    }
}

/// Describes the rights of an identity; an authority has none.
pub fn rights(identity: Option<&CertificateIdentity>) -> String {
    match identity.map(|peer| &peer.kind) {
        None => "authority".into(),
        Some(Kind::Node(roles)) => {
            let has = [("namenode", roles.namenode), ("datanode", roles.datanode)];
            let roles: Vec<&str> = has.iter().filter(|(_, has)| *has).map(|(name, _)| *name).collect();
            roles.join(", ")
        }
        Some(Kind::User(user)) => {
            let groups: Vec<String> = user.groups.iter().map(u32::to_string).collect();
            let groups =
                if groups.is_empty() { String::new() } else { format!(" groups {}", groups.join(",")) };
            let proxy = if user.proxy && user.is_super() { ", acts for all" } else { "" };
            let subdir = user.subdir.as_ref().map(|path| format!(", only in {path}")).unwrap_or_default();
            format!("uid {} gid {}{groups}{proxy}{subdir}{}", user.uid, user.gid, stated(user.stated))
        }
    }
}

/// Returns the end of a description of rights.
pub fn stated(right: Option<Right>) -> String {
    right.map(|right| format!(", right {right}")).unwrap_or_default()
}

/// Serial numbers of the certificates in a revocation list; none if the file does not exist.
pub fn revoked_serials(list: &Path) -> Result<Vec<Vec<u8>>> {
    match fs::read(list) {
        Ok(text) => certificate::revoked_serials(&text)
            .map_err(|error| anyhow!("{}: {}", list.display(), error.detail)),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", list.display())),
    }
}

/// Prints the certificates in directories, and for an authority's directory those below it.
pub fn show(dirs: &[PathBuf], as_json: bool) -> Result<()> {
    let mut found = Vec::new();
    for dir in dirs {
        for file in files_of(dir)? {
            let beside = revoked_serials(&dir.join(REVOKED))?;
            let certificate = read(&file)?;
            let state = state(&certificate, &beside);
            found.push((file, certificate, state));
        }
    }
    if as_json {
        return output::print_json(&Value::from(found.iter().map(described).collect::<Vec<_>>()));
    }
    let mut table = Table::new(&["holder", "rights", "addresses", "state", ">days left", "file"]);
    for (file, certificate, state) in &found {
        table.row(vec![
            certificate.holder(),
            rights(certificate.identity.as_ref()),
            certificate.addresses.join(", "),
            (*state).into(),
            days_left(certificate).to_string(),
            file.display().to_string(),
        ]);
    }
    output::print(table.render(0))
}

fn described((file, certificate, state): &(PathBuf, Certificate, &str)) -> Value {
    let serial = output::hex(&certificate.issued.serial);
    let digest = blake3::hash(&certificate.der).to_hex();
    json!({
        "file": file.to_string_lossy(), "holder": certificate.holder(), "rights": rights(certificate.identity.as_ref()), "state": state,
        "addresses": certificate.addresses, "not_after_unix": certificate.issued.not_after_ns / 1_000_000_000,
        "days_left": days_left(certificate), "serial": serial, "blake3": digest.as_str(),
    })
}

/// Returns the certificate files of a directory; for an authority, also those of all certificates it issued
/// that still exist.
fn files_of(dir: &Path) -> Result<Vec<PathBuf>> {
    if !is_authority(dir) {
        return Ok([CA, CERTIFICATE].map(|name| dir.join(name)).into());
    }
    let mut found = vec![dir.join(CA)];
    for kind in ["nodes", "users"] {
        let Ok(entries) = fs::read_dir(dir.join(kind)) else { continue };
        let files =
            entries.flatten().map(|entry| entry.path().join(CERTIFICATE)).filter(|path| path.exists());
        let mut files: Vec<PathBuf> = files.collect();
        files.shared_sort();
        found.append(&mut files);
    }
    Ok(found)
}
