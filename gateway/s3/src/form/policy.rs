//! The policy of a form: what its signer allows.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use s3s::dto::{Timestamp, TimestampFormat};
use serde::Deserialize;
use serde_json::Value;
use sha1::Sha1;
use time::OffsetDateTime;

use super::fields::Fields;
use crate::error::{Error, Result, bail, needs_key, s3_error};
use crate::signature::{hmac, is_same, version_4};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Policy {
    expiration: String,
    conditions: Vec<Value>,
}

fn field<'a>(fields: &'a Fields, name: &str) -> Result<&'a str> {
    fields
        .get(name)
        .map(String::as_str)
        .ok_or_else(|| s3_error!(InvalidArgument, "The form lacks the field {name}."))
}

fn invalid(cause: impl std::fmt::Display) -> Error {
    s3_error!(InvalidPolicyDocument, "The policy of the form is invalid: {cause}")
}

/// Returns the id of the key with which a form claims to be signed, by version 4 or 2.
pub fn signer(fields: &Fields) -> Result<&str> {
    let credential = fields.get("x-amz-credential").and_then(|credential| credential.split('/').next());
    credential.or(fields.get("awsaccesskeyid").map(String::as_str)).ok_or_else(needs_key)
}

/// Rejects a form unless its policy is signed with this secret and allows all its fields. Returns the sizes that the file
/// may have.
pub fn check(fields: &Fields, secret: &str, now: OffsetDateTime) -> Result<RangeInclusive<u64>> {
    let policy = field(fields, "policy")?;
    let (sent, right) = match fields.get("x-amz-credential") {
        Some(credential) => {
            let scope: Vec<&str> = credential.split('/').skip(1).collect();
            if field(fields, "x-amz-algorithm")? != "AWS4-HMAC-SHA256"
                || !matches!(scope[..], [_, _, "s3", "aws4_request"])
            {
                bail!(InvalidArgument, "A form is signed by AWS4-HMAC-SHA256, for the service s3.");
            }
            (field(fields, "x-amz-signature")?, version_4(secret, &scope.join("/"), policy))
        }
        None => (field(fields, "signature")?, BASE64.encode(hmac::<Sha1>(secret.as_bytes(), policy))),
    };
    if !is_same(sent, &right) {
        bail!(SignatureDoesNotMatch, "The signature is not that of the form's policy.");
    }
    let policy: Policy = serde_json::from_slice(&BASE64.decode(policy).map_err(invalid)?).map_err(invalid)?;
    if !policy.expiration.contains('T') {
        return Err(invalid("the expiration is no time of ISO 8601"));
    }
    if OffsetDateTime::from(Timestamp::parse(TimestampFormat::DateTime, &policy.expiration).map_err(invalid)?)
        <= now
    {
        bail!(AccessDenied, "The policy of the form has expired.");
    }
    check_conditions(&policy.conditions, fields)
}

fn check_conditions(conditions: &[Value], fields: &Fields) -> Result<RangeInclusive<u64>> {
    let (mut least, mut most, mut comparisons) = (0, u64::MAX, Vec::new());
    for condition in conditions {
        let wrong = || invalid(condition);
        match (condition.as_object(), condition.as_array().map(Vec::as_slice)) {
            (Some(pairs), _) if !pairs.is_empty() => {
                comparisons.extend(pairs.iter().map(|(name, value)| (true, name.as_str(), value)))
            }
            (_, Some([Value::String(kind), first, second])) => match kind.to_ascii_lowercase().as_str() {
                "content-length-range" => {
                    let number = |value: &Value| {
                        value.as_u64().or_else(|| value.as_str()?.parse().ok()).ok_or_else(wrong)
                    };
                    (least, most) = (least.max(number(first)?), most.min(number(second)?));
                }
                kind @ ("eq" | "starts-with") => {
                    let name = first.as_str().and_then(|name| name.strip_prefix('$')).ok_or_else(wrong)?;
                    comparisons.push((kind == "eq", name, second));
                }
                _ => return Err(wrong()),
            },
            _ => return Err(wrong()),
        }
    }
    let mut named = BTreeSet::new();
    for (is_exact, name, wanted) in comparisons {
        let (name, wanted) = (name.to_ascii_lowercase(), wanted.as_str().ok_or_else(|| invalid(wanted))?);
        let value = fields.get(&name).map_or("", String::as_str);
        let holds = match is_exact {
            true => value == wanted,
            // Of several types, a browser takes the last.
            false if name == "content-type" => value.split(',').all(|kind| kind.trim().starts_with(wanted)),
            false => value.starts_with(wanted),
        };
        if !holds {
            bail!(AccessDenied, "The policy of the form does not allow this value of {name}.");
        }
        named.insert(name);
    }
    // A checksum can only have an upload refused.
    let is_free = |name: &str| {
        matches!(name, "policy" | "signature" | "awsaccesskeyid" | "x-amz-signature")
            || name.starts_with("x-ignore-")
            || name.starts_with("x-amz-checksum-")
    };
    match fields.keys().find(|name| !is_free(name) && !named.contains(*name)) {
        Some(name) => Err(s3_error!(AccessDenied, "The policy of the form has no condition for {name}.")),
        None => Ok(least..=most),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_form_is_what_its_signed_policy_allows() {
        let policy = BASE64.encode(
            r#"{"expiration": "1970-01-01T00:01:00Z", "conditions": [{"bucket": "b"}, ["starts-with", "$key", "in/"],
                ["starts-with", "$Content-Type", "image/"], ["content-length-range", 1, 9]]}"#,
        );
        let signature = BASE64.encode(hmac::<Sha1>(b"secret", &policy));
        let with = |change: (&str, &str), seconds| {
            let usual = [
                ("bucket", "b"),
                ("key", "in/k"),
                ("content-type", "image/png"),
                ("policy", &policy),
                ("signature", &signature),
            ];
            let fields =
                usual.into_iter().chain([change]).map(|(name, value)| (name.into(), value.into())).collect();
            let now = OffsetDateTime::from_unix_timestamp(seconds).unwrap();
            check(&fields, "secret", now).map_err(|error| error.code().to_owned())
        };
        assert_eq!(with(("x-ignore-me", ""), 59), Ok(1..=9));
        assert_eq!(with(("x-ignore-me", ""), 60), Err("AccessDenied".into()));
        assert_eq!(with(("signature", ""), 0), Err("SignatureDoesNotMatch".into()));
        for change in [
            ("bucket", "c"),
            ("key", "out/k"),
            ("content-type", "image/png,text/html"),
            ("acl", "public-read"),
        ] {
            assert_eq!(with(change, 0), Err("AccessDenied".into()), "{change:?}");
        }
    }
}
