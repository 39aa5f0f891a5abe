//! What a signature has to cover, and URLs that are signed by version 2.
//!
//! The protocol library verifies that a signature is right for the parts of a request that it names. Whoever holds a
//! presigned URL could add other parts, and `x-amz-copy-source` makes a copy of an upload. So they are rejected here.

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use hmac::{EagerHash, Hmac, KeyInit, Mac};
use http::{HeaderMap, Method, StatusCode, Uri, header};
use sha1::Sha1;
use sha2::Sha256;

use crate::error::{Error, Result, bail, custom, s3_error};
use crate::headers::{header_text, set_header};
use crate::query;

/// Maximum lifetime of a presigned URL, in seconds, as in AWS.
const MAX_LIFETIME_S: i64 = 7 * 86_400;
/// Time by which the signer's clock may be ahead, in seconds, as for all signatures.
pub const MAX_SKEW_S: i64 = 900;
/// The hash of the body. It is a part of each signature in a header anyway, and with a URL it only has the body verified.
pub const CONTENT_HASH: &str = "x-amz-content-sha256";
/// That hash of no bytes.
const EMPTY_HASH: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
/// The parameters that a signature of version 2 covers in the operations of the gateway, in its order.
const COVERED_BY_VERSION_2: &str = "acl cors delete lifecycle location partNumber response-cache-control \
    response-content-disposition response-content-encoding response-content-language response-content-type response-expires \
    tagging uploadId uploads versionId versioning versions";
/// Those that make up such a signature, and those that choose only the form of a listing.
const FREE_IN_VERSION_2: [&str; 5] = ["AWSAccessKeyId", "Expires", "Signature", "encoding-type", "list-type"];
/// The headers that it covers besides `x-amz-*`.
const STANDARD_HEADERS: [&str; 2] = ["content-md5", "content-type"];

/// Rejects a request with a valid signature unless that covers all that decides what the request does. `now_s`: seconds
/// since 1970.
pub fn check(headers: &HeaderMap, parameters: &[(String, String)], now_s: i64) -> Result<()> {
    // A signature is made of text, so it cannot cover other bytes.
    let mut own = headers.iter().filter(|(name, _)| name.as_str().starts_with("x-amz-"));
    if let Some((name, _)) = own.find(|(_, value)| std::str::from_utf8(value.as_bytes()).is_err()) {
        bail!(InvalidArgument, "The header {name} is not UTF-8.");
    }
    let find = |name| query::find(parameters, name);
    let seconds = |name| find(name).and_then(|text| text.parse::<i64>().ok()).unwrap_or(i64::MAX);
    match (headers.get(header::AUTHORIZATION), find("X-Amz-Signature"), find("Signature")) {
        (Some(value), None, None) => {
            // A request that is signed by version 2 could be repeated at any time. URLs of that version have an end, and
            // boto3 still makes them.
            let Some(signed) = value.to_str().ok().and_then(signed_headers) else {
                bail!(InvalidRequest, "Signature version 2 is not supported. Please use AWS4-HMAC-SHA256.");
            };
            check_headers(headers, signed)?;
            check_content_hash(headers)
        }
        (None, Some(_), None) if seconds("X-Amz-Expires") > MAX_LIFETIME_S => Err(lasts_too_long()),
        (None, Some(_), None) => {
            check_headers(headers, find("X-Amz-SignedHeaders").unwrap_or_default())?;
            check_content_hash(headers)
        }
        (None, None, Some(_)) if seconds("Expires") > now_s + MAX_LIFETIME_S + MAX_SKEW_S => {
            Err(lasts_too_long())
        }
        (None, None, Some(_)) if seconds("Expires") < now_s => bail!(AccessDenied, "Request has expired"),
        (None, None, Some(_)) => check_version_2(headers, parameters),
        _ => Err(s3_error!(InvalidArgument, "A request has one signature: in its URL, or in a header.")),
    }
}

/// Rejects a URL that was signed for no time at all. The library takes it for malformed.
pub fn check_lifetime(query: &str) -> Result<()> {
    let is_over = |(name, value): (&str, &str)| {
        name == "X-Amz-Expires" && value.parse().is_ok_and(|seconds: i64| seconds <= 0)
    };
    match query::pairs(query).any(is_over) {
        true => Err(s3_error!(AccessDenied, "Request has expired")),
        false => Ok(()),
    }
}

/// Rejects what a client without a key may not ask of an object that it may read: a link could have a browser run any
/// object as a page of this host.
pub fn check_anonymous(parameters: &[(String, String)]) -> Result<()> {
    match parameters.iter().find(|(name, _)| name.starts_with("response-")) {
        Some((name, _)) => Err(s3_error!(InvalidRequest, "The parameter {name:?} needs a signature.")),
        None => Ok(()),
    }
}

/// Returns the list of headers in an `Authorization` of version 4.
fn signed_headers(authorization: &str) -> Option<&str> {
    let parts: Vec<&str> = authorization.strip_prefix("AWS4-HMAC-SHA256 ")?.split(',').collect();
    let [_credential, signed, _signature] = parts[..] else { return None };
    signed.trim_start().strip_prefix("SignedHeaders=")
}

/// Sorts the list of headers in an `Authorization`, and removes those that the request lacks. A signature is that of the
/// canonical list, however the client has written it, and the library takes the list as it stands.
pub fn order_signed_headers(headers: &mut HeaderMap) -> Result<()> {
    let Some(authorization) = header_text(headers, "authorization") else { return Ok(()) };
    let Some(signed) = signed_headers(&authorization) else { return Ok(()) };
    // The host may be a part of the target instead.
    let is_sent =
        |name: &&str| *name == "host" || !name.contains(char::is_uppercase) && headers.contains_key(*name);
    let mut names: Vec<&str> = signed.split(';').filter(is_sent).collect();
    names.sort_unstable();
    let [sent, ordered] = [signed, &names.join(";")].map(|list| format!("SignedHeaders={list},"));
    if sent == ordered {
        return Ok(());
    }
    set_header(headers, "authorization", &authorization.replacen(&sent, &ordered, 1))
}

/// Rejects two uses of the hash of a body that the library lets pass: in Base64, and without the length of an empty body.
fn check_content_hash(headers: &HeaderMap) -> Result<()> {
    let Some(hash) = headers.get(CONTENT_HASH) else { return Ok(()) };
    if hash.as_bytes().ends_with(b"=") {
        bail!(SignatureDoesNotMatch, "The header {CONTENT_HASH} has to be hexadecimal.");
    }
    if hash == EMPTY_HASH
        && headers.contains_key(header::TRANSFER_ENCODING)
        && !headers.contains_key(header::CONTENT_LENGTH)
    {
        bail!(MissingContentLength, "A body with a hash needs the header content-length.");
    }
    Ok(())
}

fn check_headers(headers: &HeaderMap, signed: &str) -> Result<()> {
    // Compared exactly: a name with capitals or blanks is not canonical, and must not pass for a signed one.
    let is_signed = |name: &str| signed.split(';').any(|other| other == name);
    let own = headers.keys().map(|name| name.as_str()).filter(|name| name.starts_with("x-amz-"));
    // The host may name the bucket.
    let needed = own.filter(|name| *name != CONTENT_HASH).chain(["host"]);
    let unsigned: Vec<&str> = needed.filter(|name| !is_signed(name)).collect();
    if unsigned.is_empty() {
        return Ok(());
    }
    Err(s3_error!(AccessDenied, "The signature does not cover these headers: {}.", unsigned.join(", ")))
}

/// Version 2 covers all headers `x-amz-*`, but only some parameters, and nothing that is repeated.
fn check_version_2(headers: &HeaderMap, parameters: &[(String, String)]) -> Result<()> {
    let unsigned = |name: &str| {
        s3_error!(AccessDenied, "A signature of version 2 does not cover {name:?}; presign with version 4.")
    };
    if let Some(name) = STANDARD_HEADERS.iter().find(|name| headers.get_all(**name).iter().count() > 1) {
        return Err(unsigned(name));
    }
    for (at, (name, value)) in parameters.iter().enumerate() {
        // boto3 repeats the signed headers in the query.
        let lower = name.to_ascii_lowercase();
        let repeats_header = is_signed_header(&lower)
            && headers.get(&lower).map_or(&b""[..], |header| header.as_bytes()) == value.trim().as_bytes();
        let is_covered = repeats_header
            || COVERED_BY_VERSION_2.split(' ').chain(FREE_IN_VERSION_2).any(|known| known == name);
        if !is_covered || parameters[..at].iter().any(|(earlier, _)| earlier == name) {
            return Err(unsigned(name));
        }
    }
    Ok(())
}

/// Whether a request claims to be signed by version 2.
pub fn is_version_2(uri: &Uri, headers: &HeaderMap) -> bool {
    headers.get(header::AUTHORIZATION).is_some_and(|value| value.as_bytes().starts_with(b"AWS "))
        || query::find(&query::parameters(uri.query().unwrap_or_default()), "Signature").is_some()
}

fn is_signed_header(name: &str) -> bool {
    name.starts_with("x-amz-") || STANDARD_HEADERS.contains(&name)
}

/// Adds the headers that a URL of version 2 carries, unless the client has sent them: the signature covers them as headers.
pub fn add_carried_headers(headers: &mut HeaderMap, parameters: &[(String, String)]) -> Result<()> {
    for (name, value) in parameters {
        if is_signed_header(&name.to_ascii_lowercase()) && !headers.contains_key(name) {
            set_header(headers, name, value.trim())?;
        }
    }
    Ok(())
}

/// Returns the signature of version 2 of a URL. `resource`: its bucket and key, as a path.
pub fn version_2(
    method: &Method,
    resource: &str,
    headers: &HeaderMap,
    parameters: &[(String, String)],
    secret: &str,
) -> String {
    let header = |name: &str| header_text(headers, name).unwrap_or_default();
    let mut lines = vec![method.to_string()];
    lines.extend(STANDARD_HEADERS.map(header));
    lines.push(query::find(parameters, "Expires").unwrap_or_default().into());
    let own: BTreeSet<_> =
        headers.keys().map(|name| name.as_str()).filter(|name| name.starts_with("x-amz-")).collect();
    lines.extend(own.into_iter().map(|name| format!("{name}:{}", header(name))));
    let pair = |name: &str| match query::find(parameters, name)? {
        "" => Some(name.to_owned()),
        value => Some(format!("{name}={value}")),
    };
    let covered: Vec<_> = COVERED_BY_VERSION_2.split(' ').filter_map(pair).collect();
    lines.push(if covered.is_empty() {
        resource.into()
    } else {
        format!("{resource}?{}", covered.join("&"))
    });
    BASE64.encode(hmac::<Sha1>(secret.as_bytes(), &lines.join("\n")))
}

/// Returns the signature of version 4 of a text. `scope`: `DATE/REGION/SERVICE/aws4_request`.
pub fn version_4(secret: &str, scope: &str, text: &str) -> String {
    let first = format!("AWS4{secret}").into_bytes();
    let signature = scope.split('/').chain([text]).fold(first, |key, text| hmac::<Sha256>(&key, text));
    hex_simd::encode_to_string(signature, hex_simd::AsciiCase::Lower)
}

/// Compares two signatures. Their hashes are compared in constant time.
pub fn is_same(sent: &str, right: &str) -> bool {
    blake3::hash(sent.as_bytes()) == blake3::hash(right.as_bytes())
}

/// Returns the HMAC of a text.
pub fn hmac<H: EagerHash>(key: &[u8], text: &str) -> Vec<u8> {
    let mac = Hmac::<H>::new_from_slice(key).expect("HMAC takes keys of any length");
    mac.chain_update(text).finalize().into_bytes().to_vec()
}

fn lasts_too_long() -> Error {
    let message = format!("A presigned URL lasts at most seven days ({MAX_LIFETIME_S} seconds).");
    custom("AuthorizationQueryParametersError", StatusCode::BAD_REQUEST, message)
}

#[cfg(test)]
mod tests {
    use http::{HeaderName, HeaderValue};

    use super::*;
    use crate::query::parameters;

    const DENIED: &str = "AccessDenied";
    const COPY: (&str, &[u8]) = ("x-amz-copy-source", b"vault/k");

    fn code(query: &str, headers: &[(&'static str, &[u8])]) -> String {
        let pair = |(name, value): &(&'static str, &[u8])| {
            (HeaderName::from_static(name), HeaderValue::from_bytes(value).unwrap())
        };
        let checked = check(&headers.iter().map(pair).collect(), &parameters(query), 1000);
        checked.err().map_or("ok".into(), |error| error.code().to_owned())
    }

    fn url(seconds: i64, signed: &str) -> String {
        format!("X-Amz-Expires={seconds}&X-Amz-SignedHeaders={signed}&X-Amz-Signature=0")
    }

    #[test]
    fn a_url_covers_the_headers_of_s3_and_the_host() {
        assert_eq!(code(&url(60, "host%3Bx-amz-copy-source"), &[COPY]), "ok");
        assert_eq!(code(&url(60, "host"), &[COPY]), DENIED);
        assert_eq!(code(&url(60, "x-amz-copy-source"), &[COPY]), DENIED);
        let usual: [(&str, &[u8]); 3] =
            [(CONTENT_HASH, b"0"), ("x-amzn-trace-id", b"1"), ("content-type", b"a/b")];
        assert_eq!(code(&url(60, "host"), &usual), "ok");
        let second = ("x-amz-copy-source", &b"\xff"[..]);
        assert_eq!(code(&url(60, "host%3Bx-amz-copy-source"), &[COPY, second]), "InvalidArgument");
    }

    #[test]
    fn only_names_that_the_library_signs_count_as_signed() {
        let with = |signed: &str| {
            let value = format!(
                "AWS4-HMAC-SHA256 Credential=A/1/r/s3/aws4_request, SignedHeaders={signed}, Signature=0"
            );
            code("", &[("authorization", value.as_bytes()), COPY])
        };
        assert_eq!(with("host;x-amz-copy-source"), "ok");
        for signed in [
            "host",
            "host;X-Amz-Copy-Source",
            "host; x-amz-copy-source",
            "host;SignedHeaders=x-amz-copy-source",
        ] {
            assert_eq!(with(signed), DENIED, "{signed}");
        }
        assert_eq!(code("", &[("authorization", b"AWS A:0")]), "InvalidRequest");
    }

    #[test]
    fn a_second_signature_vouches_for_nothing() {
        let header = b"AWS4-HMAC-SHA256 Credential=A, SignedHeaders=host;x-amz-copy-source, Signature=0";
        assert_eq!(code(&url(60, "host"), &[("authorization", header), COPY]), "InvalidArgument");
        assert_eq!(code(&format!("%53ignature=0&Expires=1&{}", url(60, "host")), &[]), "InvalidArgument");
    }

    #[test]
    fn urls_last_at_most_seven_days() {
        let too_long = "AuthorizationQueryParametersError";
        assert_eq!(code(&url(604_800, "host"), &[]), "ok");
        assert_eq!(code(&url(604_801, "host"), &[]), too_long);
        assert_eq!(code("Signature=0&Expires=605800", &[]), "ok");
        assert_eq!(code("Signature=0&Expires=700000", &[]), too_long);
    }

    #[test]
    fn version_2_takes_only_the_parameters_that_it_covers() {
        let with =
            |more: &str, headers| code(&format!("AWSAccessKeyId=A&Signature=0&Expires=1060&{more}"), headers);
        let kind = ("content-type", &b"text/plain"[..]);
        let (once, twice) = ([kind], [kind, kind]);
        assert_eq!(with("partNumber=1&uploadId=a&content-type=text%2Fplain", &once[..]), "ok");
        for more in ["attributes", "prefix=other", "tagging&tagging", "acl&%61cl", "x-amz-acl=private"] {
            assert_eq!(with(more, &[]), DENIED, "{more}");
        }
        assert_eq!(with("", &twice[..]), DENIED);
    }

    #[test]
    fn the_list_of_signed_headers_becomes_canonical() {
        let with = |list: &str| format!("AWS4-HMAC-SHA256 Credential=A, SignedHeaders={list}, Signature=0");
        let mut headers = HeaderMap::new();
        for name in ["range", "x-amz-date", "x-amz-acl"] {
            set_header(&mut headers, name, "1").unwrap();
        }
        set_header(&mut headers, "authorization", &with("x-amz-date;expect;X-Amz-Acl;range;host")).unwrap();
        order_signed_headers(&mut headers).unwrap();
        assert_eq!(headers["authorization"], with("host;range;x-amz-date"));
    }

    #[test]
    fn the_hash_of_a_body_is_hexadecimal_and_comes_with_a_length() {
        let (url, empty) = (url(60, "host"), (CONTENT_HASH, EMPTY_HASH.as_bytes()));
        let base64 = BASE64.encode([7; 32]);
        assert_eq!(code(&url, &[empty]), "ok");
        assert_eq!(code(&url, &[empty, ("transfer-encoding", b"chunked")]), "MissingContentLength");
        assert_eq!(code(&url, &[(CONTENT_HASH, base64.as_bytes())]), "SignatureDoesNotMatch");
    }
}
