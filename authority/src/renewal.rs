//! Tells a holder what its directory is to contain, and renews its certificate.
//!
//! The key stays, so a renewal replaces one file, and a certificate that reaches the wrong hands is of no use to them.

use std::time::Duration;

use cairn_host::tls::peer::{CertificateIdentity, Kind};
use cairn_metadata::store::View;
use cairn_proto::Result;
use cairn_proto::control::{CertificateReply, RenewRequest};
use cairn_proto::fs::{Authority, ChangeAuthority, Holder, Signer};

use crate::certificate::{Certificate, is_due};
use crate::holder::{self, needs_signer};
use crate::{Decision, authority, change, common_files, current, nanoseconds, records, refused, stored};

/// Time after its issue by which all processes of a holder use a certificate: they load their files again within 5 s.
const LOADED_AFTER: Duration = Duration::from_secs(8);
/// Shortest and longest time between two questions of a holder, in milliseconds.
const INTERVAL_MS: (u64, u64) = (2_000, 60_000);
/// Time between the questions of any two nodes, in milliseconds: each costs the leader a handshake.
const NODE_GAP_MS: u64 = 30;
/// Maximum number of a holder's certificates that early renewals may lead to.
const MAX_CERTIFICATES: usize = 16;

/// Decides on the question of `caller`, whose connection has shown that it has a valid certificate.
pub fn renew(
    view: &dyn View,
    caller: &CertificateIdentity,
    request: &RenewRequest,
    now_ns: i64,
) -> Result<Decision<CertificateReply>> {
    let (mut authority, own) = (authority(view)?, Certificate::first(request.certificate.as_bytes())?);
    if own.identity.as_ref() != Some(caller) {
        return Err(refused("the certificate is not the caller's"));
    }
    let known = recorded(view, &authority, &own)?;
    let (mut holder, signer) = (known.clone(), current(&authority)?.clone());
    let at = holder.certificates.iter().position(|issued| issued.serial == own.issued.serial).unwrap_or_else(
        || {
            holder.certificates.push(own.issued.clone());
            holder.certificates.len() - 1
        },
    );
    holder.certificates[at].in_use = true;
    // The holder may have missed a reply, or have two copies of its directory.
    let newest = Certificate::first(holder.newest.as_bytes())
        .ok()
        .filter(|newest| newest.issued.issued_ns >= own.issued.issued_ns);
    let newest = newest.map_or_else(|| own.issued.clone(), |newest| newest.issued);
    let is_early = request.early && holder.certificates.len() < MAX_CERTIFICATES;
    let mut reply = CertificateReply::default();
    if is_early || newest.signer != signer.subject || is_due(&newest, now_ns) {
        holder::issue(&mut holder, &signer, now_ns)?;
        reply.certificates.push(holder::newest(&holder));
    } else if newest.serial != own.issued.serial {
        reply.certificates.push(holder::newest(&holder));
    }
    let nodes = stored(cairn_metadata::meta(view))?.map_or(0, |meta| u64::from(meta.next_node));
    let wanted_ms = match caller.kind {
        Kind::User(_) if authority.signers.len() == 1 => (holder.life_ms / 12).min(INTERVAL_MS.1),
        _ => (nodes * NODE_GAP_MS).min(holder.life_ms / 12),
    };
    // Namenodes ask all the time, and are few.
    let looks = authority.signers.len() > 1 && matches!(caller.kind, Kind::Node(roles) if roles.namenode);
    let changed = if holder != known {
        Some(ChangeAuthority { holders: vec![holder], ..change(&authority, None) })
    } else if looks && is_rotated(&stored(records::holders(view))?, &signer, now_ns) {
        Some(retire(&mut authority))
    } else {
        None
    };
    let next_ms = wanted_ms.clamp(INTERVAL_MS.0, INTERVAL_MS.1);
    Ok(Decision {
        reply: CertificateReply { certificates: reply.certificates, next_ms, ..common_files(&authority) },
        change: changed,
    })
}

/// Returns a new certificate for a namenode's own, which has expired while no leader ran. It is recorded at its first use.
pub fn reissue(view: &dyn View, own: &Certificate, now_ns: i64) -> Result<String> {
    let authority = authority(view)?;
    let mut holder = recorded(view, &authority, own)?;
    holder::issue(&mut holder, current(&authority)?, now_ns)?;
    Ok(holder.newest)
}

/// Returns the record of a certificate's key; a new one if the certificate was issued offline.
fn recorded(view: &dyn View, authority: &Authority, own: &Certificate) -> Result<Holder> {
    let has_signed = |signer: &&Signer| {
        Certificate::first(signer.certificate.as_bytes()).is_ok_and(|its| own.is_signed_by(&its))
    };
    let signer = authority.signers.iter().find(has_signed);
    let signer =
        signer.ok_or_else(|| refused("the certificate is not of the authority that the cluster keeps"))?;
    let new = holder::of(own)?;
    let named = stored(records::holders_named(view, &new.name))?;
    let known = named.iter().find(|holder| holder.public_key == new.public_key);
    let is_revoked = known.map_or_else(|| named.iter().any(|holder| holder.revoked), |holder| holder.revoked);
    if is_revoked || signer.revoked.iter().any(|issued| issued.serial == own.issued.serial) {
        return Err(refused(format!("{} was revoked", new.name)));
    }
    Ok(known.cloned().unwrap_or(new))
}

/// Whether all holders use a certificate of `signer`.
fn is_rotated(holders: &[Holder], signer: &Signer, now_ns: i64) -> bool {
    holders
        .iter()
        .all(|holder| !needs_signer(holder, &signer.subject, now_ns) && !is_loading(holder, signer, now_ns))
}

/// Whether a holder has its first certificate of `signer` only just now, so that some of its processes still show the old one.
pub(crate) fn is_loading(holder: &Holder, signer: &Signer, now_ns: i64) -> bool {
    let first = holder.certificates.iter().position(|issued| issued.signer == signer.subject);
    first.is_some_and(|at| at > 0 && now_ns < holder.certificates[at].issued_ns + nanoseconds(LOADED_AFTER))
}

/// Ends a rotation: only the last signer is trusted.
pub(crate) fn retire(authority: &mut Authority) -> ChangeAuthority {
    authority.signers.drain(..authority.signers.len().saturating_sub(1));
    authority.signers.iter_mut().for_each(|signer| signer.cross_certificate.clear());
    let mut change =
        change(authority, Some("rotation of the authority ended: the old one is retired".into()));
    change.authority = Some(authority.clone());
    change
}
