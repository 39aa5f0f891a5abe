//! Reads certificates and revocation lists.

use std::net::IpAddr;

use cairn_host::tls::peer::CertificateIdentity;
use cairn_host::tls::pem_text::without_bom;
use cairn_proto::Result;
use cairn_proto::fs::Issued;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};
use x509_parser::revocation_list::CertificateRevocationList;

use crate::signer::CLOCK_TOLERANCE;
use crate::{invalid, nanoseconds};

/// Identifies the certificate of an authority.
pub type Fingerprint = [u8; 20];

/// The fields of a certificate.
#[derive(Debug, Clone)]
pub struct Certificate {
    /// All of it.
    pub der: Vec<u8>,
    /// Its serial number, issuer and term.
    pub issued: Issued,
    /// The name under which it signs, if it is an authority's.
    pub subject: String,
    /// Host names and IP addresses.
    pub addresses: Vec<String>,
    /// SubjectPublicKeyInfo in DER.
    pub public_key: Vec<u8>,
    /// None for an authority.
    pub identity: Option<CertificateIdentity>,
}

impl Certificate {
    /// Reads all certificates of a text in PEM format.
    pub fn all(pem: &[u8]) -> Result<Vec<Certificate>> {
        let parse = |der: std::result::Result<_, _>| {
            Certificate::parse(&der.map_err(|error| invalid(format!("not in PEM format: {error}")))?)
        };
        CertificateDer::pem_slice_iter(without_bom(pem).as_bytes()).map(parse).collect()
    }

    /// Reads the first one.
    pub fn first(pem: &[u8]) -> Result<Certificate> {
        Certificate::all(pem)?.into_iter().next().ok_or_else(|| invalid("no certificate in PEM format"))
    }

    fn parse(der: &CertificateDer<'_>) -> Result<Certificate> {
        let (_, parsed) =
            X509Certificate::from_der(der).map_err(|error| invalid(format!("not a certificate: {error}")))?;
        let names = parsed.subject_alternative_name().ok().flatten();
        let names = names.map(|names| names.value.general_names.as_slice()).unwrap_or_default();
        let [begin, end] = [parsed.validity().not_before, parsed.validity().not_after]
            .map(|time| time.timestamp().saturating_mul(1_000_000_000));
        let issued = Issued {
            serial: parsed.raw_serial().to_vec().into(),
            signer: parsed.issuer().to_string(),
            issued_ns: begin.saturating_add(nanoseconds(CLOCK_TOLERANCE)),
            not_after_ns: end,
            in_use: false,
        };
        Ok(Certificate {
            der: der.to_vec(),
            issued,
            subject: parsed.subject().to_string(),
            addresses: names.iter().filter_map(address).collect(),
            public_key: parsed.public_key().raw.to_vec(),
            identity: CertificateIdentity::of(der),
        })
    }

    /// Returns the holder's identity, or the subject if there is none.
    pub fn holder(&self) -> String {
        self.identity.as_ref().map_or_else(|| self.subject.clone(), ToString::to_string)
    }

    /// Whether it has the signature of `authority`.
    pub fn is_signed_by(&self, authority: &Certificate) -> bool {
        match (X509Certificate::from_der(&self.der), X509Certificate::from_der(&authority.der)) {
            (Ok((_, own)), Ok((_, signer))) => own.verify_signature(Some(signer.public_key())).is_ok(),
            _ => false,
        }
    }

    /// Returns the beginning of its BLAKE3 digest.
    pub fn fingerprint(&self) -> Fingerprint {
        let digest = blake3::hash(&self.der);
        std::array::from_fn(|at| digest.as_bytes()[at])
    }

    /// Returns the time from its issue to its end, in milliseconds.
    pub fn life_ms(&self) -> u64 {
        u64::try_from(self.issued.not_after_ns.saturating_sub(self.issued.issued_ns) / 1_000_000).unwrap_or(0)
    }
}

/// Whether a clock that shows `now_ns` has reached the beginning of a certificate.
pub fn has_begun(issued: &Issued, now_ns: i64) -> bool {
    now_ns >= issued.issued_ns.saturating_sub(nanoseconds(CLOCK_TOLERANCE))
}

/// Whether a machine whose clock shows `now_ns` accepts a certificate.
pub fn is_current(issued: &Issued, now_ns: i64) -> bool {
    has_begun(issued, now_ns) && now_ns < issued.not_after_ns
}

/// Whether half of a certificate's life is over. The other half is the time for which its holder may be switched off.
pub fn is_due(issued: &Issued, now_ns: i64) -> bool {
    now_ns >= issued.issued_ns.midpoint(issued.not_after_ns)
}

fn address(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => {
            let short = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            Some(short.or(<[u8; 16]>::try_from(*bytes).map(IpAddr::from)).ok()?.to_string())
        }
        _ => None,
    }
}

/// Returns the serial numbers in all revocation lists of a text in PEM format.
pub fn revoked_serials(pem: &[u8]) -> Result<Vec<Vec<u8>>> {
    let mut serials = Vec::new();
    for der in CertificateRevocationListDer::pem_slice_iter(without_bom(pem).as_bytes()) {
        let der = der.map_err(invalid)?;
        let (_, list) = CertificateRevocationList::from_der(&der).map_err(invalid)?;
        serials.extend(list.iter_revoked_certificates().map(|entry| entry.raw_serial().to_vec()));
    }
    Ok(serials)
}

/// Returns the number of the first revocation list of a text in PEM format.
pub(crate) fn list_number(pem: &str) -> Option<u64> {
    let der = CertificateRevocationListDer::from_pem_slice(pem.as_bytes()).ok()?;
    let (_, list) = CertificateRevocationList::from_der(&der).ok()?;
    u64::try_from(list.crl_number()?).ok()
}
