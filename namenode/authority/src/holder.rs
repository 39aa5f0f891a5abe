//! The record of a key and of the certificates for it.

use std::collections::BTreeSet;
use std::time::Duration;

use cairn_host::tls::peer::{CertificateIdentity, Kind};
use cairn_host::tls::right::Right;
use cairn_metadata::store::View;
use cairn_proto::Result;
use cairn_proto::control::HolderCertificate;
use cairn_proto::fs::{CertificateEnds, Holder, Signer};

use crate::certificate::Certificate;
use crate::signer::{self, Request};
use crate::{authority, invalid, records};

/// End of the name of a machine's own user, which no person's name may have.
pub(crate) const MACHINE_SUFFIX: &str = ".host";

/// Returns the name of the user as which commands on a machine act.
pub fn machine_user(machine: &str) -> String {
    format!("{machine}{MACHINE_SUFFIX}")
}

/// Whether this is the name of a machine's own user.
pub fn is_machine_user(name: &str) -> bool {
    name.ends_with(MACHINE_SUFFIX)
}

/// Returns the machine whose own user this is.
pub fn machine_of(identity: &CertificateIdentity) -> Option<&str> {
    let is_user = matches!(&identity.kind, Kind::User(user) if user.subdir.is_none());
    identity.name.strip_suffix(MACHINE_SUFFIX).filter(|_| is_user)
}

/// Returns the identity that the holder's next certificate gets.
pub fn identity(holder: &Holder) -> Option<CertificateIdentity> {
    let stated = if holder.right.is_empty() { None } else { Some(holder.right.parse().ok()?) };
    Some(CertificateIdentity::parse(&holder.uri)?.stating(stated))
}

/// Returns the right of a holder that is a user.
pub(crate) fn right_of(holder: &Holder) -> Option<Right> {
    Some(identity(holder)?.user()?.right())
}

/// Whether the holder has a certificate that is accepted now.
pub fn is_valid(holder: &Holder, now_ns: i64) -> bool {
    !holder.revoked && holder.certificates.iter().any(|issued| now_ns < issued.not_after_ns)
}

/// Returns the end of the latest certificate that the holder is known to have; before its first question, of the latest one.
pub fn end_ns(holder: &Holder) -> i64 {
    let latest = holder.certificates.iter().map(|issued| (issued.in_use, issued.not_after_ns)).max();
    latest.map_or(0, |(_, end_ns)| end_ns)
}

/// Returns the ends that the records have for the node `name`, which may be too late to report them itself.
pub fn recorded_ends(view: &dyn View, name: &str) -> Option<CertificateEnds> {
    let holders = records::holders_named(view, &format!("node {name}")).ok()?;
    let counts = |holder: &&Holder| !holder.revoked && !holder.certificates.is_empty();
    let own_ns = holders.iter().filter(counts).map(end_ns).max()?;
    Some(CertificateEnds { own_ns, authority_ns: authority(view).ok()?.signers.last()?.not_after_ns })
}

/// Whether the holder would be locked out if only `signer` were trusted.
pub(crate) fn needs_signer(holder: &Holder, signer: &str, now_ns: i64) -> bool {
    is_valid(holder, now_ns)
        && !holder.certificates.iter().any(|issued| issued.in_use && issued.signer == signer)
}

/// Returns the holders for which a rotation to `signer` waits.
pub fn awaited<'a>(all: &'a [Holder], signer: &str, now_ns: i64) -> Vec<&'a Holder> {
    let is_used = |holder: &Holder| holder.certificates.iter().any(|issued| issued.in_use);
    let used: BTreeSet<&str> = all
        .iter()
        .filter(|holder| is_valid(holder, now_ns) && is_used(holder))
        .map(|holder| holder.name.as_str())
        .collect();
    // An offline authority renews with a new key. A node has one key, so its earlier ones will never ask.
    let is_superseded = |holder: &Holder| {
        holder.name.starts_with("node ") && !is_used(holder) && used.contains(&*holder.name)
    };
    all.iter().filter(|holder| needs_signer(holder, signer, now_ns) && !is_superseded(holder)).collect()
}

/// Returns the record of a certificate that the cluster has not issued itself. It has no certificates yet.
pub(crate) fn of(certificate: &Certificate) -> Result<Holder> {
    let identity =
        certificate.identity.as_ref().ok_or_else(|| invalid("the certificate names no node or user"))?;
    Ok(Holder {
        name: identity.to_string(),
        public_key: certificate.public_key.clone().into(),
        uri: identity.uri(),
        right: identity.user().and_then(|user| user.stated).map_or("", Right::name).into(),
        addresses: certificate.addresses.clone(),
        life_ms: certificate.life_ms(),
        ..Holder::default()
    })
}

/// Gives the holder another certificate, with the rights of its record.
pub(crate) fn issue(holder: &mut Holder, signer: &Signer, now_ns: i64) -> Result<()> {
    let identity = &identity(holder).ok_or_else(|| invalid(format!("no identity: {:?}", holder.uri)))?;
    let life = Duration::from_millis(holder.life_ms);
    let request = Request {
        identity,
        addresses: &holder.addresses,
        public_key: &holder.public_key,
        life,
        is_offline: false,
    };
    holder.newest = signer::issue(signer, request, now_ns)?;
    holder.certificates.retain(|issued| now_ns < issued.not_after_ns);
    holder.certificates.push(Certificate::first(holder.newest.as_bytes())?.issued);
    Ok(())
}

/// Returns the holder's newest certificate for a reply.
pub(crate) fn newest(holder: &Holder) -> HolderCertificate {
    HolderCertificate { holder: holder.name.clone(), chain: holder.newest.clone() }
}
