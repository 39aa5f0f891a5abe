//! Makes keys, certificates and revocation lists.

use std::time::Duration;

use cairn_host::tls::peer::{CertificateIdentity, Kind};
use cairn_host::tls::pem_text::private_key;
use cairn_proto::Result;
use cairn_proto::fs::{Issued, Signer};
use cairn_proto::sort::SharedSort;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, PublicKeyData,
    RevokedCertParams, SanType, SerialNumber, SubjectPublicKeyInfo,
};
use time::OffsetDateTime;

use crate::certificate::{Certificate, list_number};
use crate::{invalid, nanoseconds};

/// Time by which certificates are valid before their creation, because clocks differ.
pub(crate) const CLOCK_TOLERANCE: Duration = Duration::from_secs(3600);
/// Further time by which a signer is valid before its creation. Unlike the certificates that it signs, it cannot be
/// replaced after the correction of a clock that was ahead.
const SIGNER_BACKDATING: Duration = Duration::from_secs(366 * 86_400);
/// Life of a signer that the cluster makes for itself.
pub const SIGNER_LIFE: Duration = Duration::from_secs(3650 * 86_400);

/// What a certificate is to say.
#[derive(Debug, Clone, Copy)]
pub struct Request<'a> {
    /// The holder and its rights.
    pub identity: &'a CertificateIdentity,
    /// Names and addresses of the holder's machine.
    pub addresses: &'a [String],
    /// SubjectPublicKeyInfo in DER.
    pub public_key: &'a [u8],
    /// Validity from now on.
    pub life: Duration,
    /// Whether an authority outside the cluster signs.
    pub is_offline: bool,
}

/// Returns a new private key in PEM format.
pub fn new_key() -> Result<String> {
    Ok(generate_key()?.serialize_pem())
}

/// Returns the public part of a private key in PEM format.
pub fn public_key(key: &str) -> Result<Vec<u8>> {
    let explain =
        |error: rcgen::Error| private_key(key.as_bytes()).err().map_or_else(|| invalid(error), invalid);
    Ok(KeyPair::from_pem(key).map_err(explain)?.subject_public_key_info())
}

/// Makes a signer. Its certificates are also accepted by who trusts only `predecessor`.
pub fn create(name: &str, life: Duration, predecessor: Option<&Signer>, now_ns: i64) -> Result<Signer> {
    let key = generate_key()?;
    let mut params = CertificateParams::default();
    // OpenSSL counts the cross-certificate of the successor as an intermediate.
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let serial = serial();
    // The serial number tells two authorities of the same name apart.
    params.distinguished_name = named(&format!("{name} authority {}", &serial.to_string()[..11]));
    params.serial_number = Some(serial);
    (params.not_before, params.not_after) = term(life, now_ns)?;
    params.not_before -= SIGNER_BACKDATING;
    let mut signer = load(params.self_signed(&key).map_err(invalid)?.pem(), key.serialize_pem())?;
    if let Some(predecessor) = predecessor {
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.use_authority_key_identifier_extension = true;
        signer.cross_certificate = params.signed_by(&key, &issuer(predecessor)?).map_err(invalid)?.pem();
    }
    Ok(signer)
}

/// Returns the signer with this certificate and this key, both in PEM format.
pub fn load(certificate: String, key: String) -> Result<Signer> {
    let own = Certificate::first(certificate.as_bytes())?;
    if own.public_key != public_key(&key)? {
        return Err(invalid("the key is not that of the first certificate"));
    }
    // It is joined with others to one file.
    let certificate = format!("{}\n", certificate.trim_end());
    Ok(Signer {
        certificate,
        key,
        subject: own.subject,
        not_after_ns: own.issued.not_after_ns,
        ..Signer::default()
    })
}

/// Returns a new certificate with its chain, in PEM format.
pub fn issue(signer: &Signer, request: Request<'_>, now_ns: i64) -> Result<String> {
    let key = SubjectPublicKeyInfo::from_der(request.public_key)
        .map_err(|error| invalid(format!("the key: {error}")))?;
    let mut params =
        CertificateParams::new(request.addresses).map_err(|_| invalid("an address is not one"))?;
    for uri in request.identity.uris(request.is_offline) {
        params.subject_alt_names.push(SanType::URI(uri.try_into().map_err(invalid)?));
    }
    params.distinguished_name = named(&request.identity.to_string());
    params.serial_number = Some(serial());
    (params.not_before, params.not_after) = term(request.life, now_ns)?;
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    // Without this, a user's certificate cannot pass for a server's, whatever else is checked.
    if matches!(request.identity.kind, Kind::Node(_)) {
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
    }
    Ok(params.signed_by(&key, &issuer(signer)?).map_err(invalid)?.pem() + &signer.cross_certificate)
}

/// Adds certificates to the signer's revocation list, which loses those that expired a day ago.
pub fn revoke(
    signer: &mut Signer,
    certificates: impl IntoIterator<Item = Issued>,
    now_ns: i64,
) -> Result<()> {
    signer.revoked.extend(certificates);
    signer.revoked.retain(|issued| now_ns - 24 * nanoseconds(CLOCK_TOLERANCE) < issued.not_after_ns);
    signer.revoked.shared_sort_by(|one, other| one.serial.cmp(&other.serial));
    signer.revoked.dedup_by(|one, other| one.serial == other.serial);
    let (this_update, next_update) = term(10 * SIGNER_LIFE, now_ns)?;
    let entry = |issued: &Issued| RevokedCertParams {
        serial_number: SerialNumber::from_slice(&issued.serial),
        revocation_time: this_update,
        reason_code: None,
        invalidity_date: None,
    };
    // The list with the highest number counts, also after the clock was set back.
    let next_number = list_number(&signer.revocation_list).map_or(0, |number| number.saturating_add(1));
    let params = CertificateRevocationListParams {
        this_update,
        next_update,
        crl_number: SerialNumber::from(next_number.max(now_ns.max(0) as u64)),
        issuing_distribution_point: None,
        revoked_certs: signer.revoked.iter().map(entry).collect(),
        key_identifier_method: KeyIdMethod::Sha256,
    };
    signer.revocation_list =
        params.signed_by(&issuer(signer)?).and_then(|list| list.pem()).map_err(invalid)?;
    Ok(())
}

/// Every handshake signs and verifies with these keys. The library's default, P-384, is much slower.
fn generate_key() -> Result<KeyPair> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(invalid)
}

fn issuer(signer: &Signer) -> Result<Issuer<'static, KeyPair>> {
    Issuer::from_ca_cert_pem(&signer.certificate, KeyPair::from_pem(&signer.key).map_err(invalid)?)
        .map_err(invalid)
}

fn named(name: &str) -> DistinguishedName {
    let mut full = DistinguishedName::new();
    full.push(DnType::OrganizationName, "CairnFS");
    full.push(DnType::CommonName, name);
    full
}

/// Returns a unique serial number, positive in DER.
fn serial() -> SerialNumber {
    let mut bytes: [u8; 16] = rand::random();
    bytes[0] = (bytes[0] & 0x7f) | 0x40;
    SerialNumber::from_slice(&bytes)
}

fn term(life: Duration, now_ns: i64) -> Result<(OffsetDateTime, OffsetDateTime)> {
    let at = |ns: i64| OffsetDateTime::from_unix_timestamp(ns / 1_000_000_000).map_err(invalid);
    Ok((at(now_ns - nanoseconds(CLOCK_TOLERANCE))?, at(now_ns.saturating_add(nanoseconds(life)))?))
}
