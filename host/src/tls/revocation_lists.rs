//! Chooses the revocation lists in force. webpki consults only the first list of an issuer, and accepts every
//! certificate of an issuer without one.

use std::cmp::Reverse;

use rustls::pki_types::{CertificateDer, CertificateRevocationListDer};
use x509_parser::prelude::{FromDer, X509Certificate};
use x509_parser::revocation_list::CertificateRevocationList;

/// Returns the lists that were `found`, the newest first. One of the `trusted` issuers that has none among them keeps
/// its `earlier` ones: refusing the files instead would also refuse new revocations and a renewed certificate.
pub(super) fn in_force(
    mut found: Vec<CertificateRevocationListDer<'static>>,
    earlier: &[CertificateRevocationListDer<'static>],
    trusted: &[CertificateDer<'static>],
) -> Vec<CertificateRevocationListDer<'static>> {
    let listed: Vec<String> = found.iter().filter_map(issuer).collect();
    let trusted: Vec<String> = trusted.iter().filter_map(subject).collect();
    for list in earlier {
        if let Some(authority) = issuer(list).filter(|name| trusted.contains(name) && !listed.contains(name))
        {
            tracing::warn!(%authority, "revocation list missing: the last one holds only until a restart; append it to crl.pem");
            found.push(list.clone());
        }
    }

    found.sort_by_cached_key(|der| {
        Reverse(parse(der).map(|list| (list.crl_number().cloned(), list.last_update().timestamp())))
    });
    found
}

fn parse(der: &[u8]) -> Option<CertificateRevocationList<'_>> {
    Some(CertificateRevocationList::from_der(der).ok()?.1)
}

fn issuer(der: &CertificateRevocationListDer<'_>) -> Option<String> {
    Some(parse(der)?.issuer().to_string())
}

fn subject(der: &CertificateDer<'_>) -> Option<String> {
    Some(X509Certificate::from_der(der).ok()?.1.subject().to_string())
}
