//! Which web pages of other origins a browser lets use a bucket. The rules give no rights: requests still need their keys.

use http::{HeaderMap, Method, Response};
use s3s::Body;
use s3s::dto::{
    CORSConfiguration, CORSRule, GetBucketCorsInput, GetBucketCorsOutput, PutBucketCorsInput,
    PutBucketCorsOutput,
};

use crate::bucket_settings;
use crate::call::Call;
use crate::error::{Result, bail, custom};
use crate::gateway::Gateway;
use crate::headers::{header_text, set_header};

/// Maximum number of rules, as in AWS.
const MAX_RULES: usize = 100;
const METHODS: [&str; 5] = ["GET", "HEAD", "PUT", "POST", "DELETE"];
const WANTED_METHOD: &str = "access-control-request-method";

/// Returns the rules of a bucket.
pub async fn get(call: &Call, _: GetBucketCorsInput) -> Result<GetBucketCorsOutput> {
    let CORSConfiguration { cors_rules } = bucket_settings::get(call).await?;
    Ok(GetBucketCorsOutput { cors_rules: Some(cors_rules) })
}

/// Replaces the rules of a bucket.
pub async fn put(call: &Call, input: PutBucketCorsInput) -> Result<PutBucketCorsOutput> {
    let rules = &input.cors_configuration.cors_rules;
    let is_valid = |rule: &CORSRule| {
        let mut patterns = rule.allowed_origins.iter().chain(rule.allowed_headers.iter().flatten());
        patterns.all(|pattern| pattern.matches('*').count() <= 1)
            && rule.allowed_methods.iter().all(|method| METHODS.contains(&method.as_str()))
            && rule.expose_headers.iter().flatten().all(|name| name.parse::<http::HeaderName>().is_ok())
    };
    if !(1..=MAX_RULES).contains(&rules.len()) || !rules.iter().all(is_valid) {
        bail!(
            InvalidRequest,
            "There can be 1 to {MAX_RULES} rules, with the methods {METHODS:?}, and one * in an origin or a header."
        );
    }
    bucket_settings::put(call, &input.cors_configuration).await
}

/// Returns the headers that let a page see the answer to a request. `None`: no page has sent it, or no rule allows it.
pub async fn allowed(
    gateway: &Gateway,
    bucket: &str,
    method: &Method,
    headers: &HeaderMap,
) -> Result<Option<HeaderMap>> {
    let Some(origin) = header_text(headers, "origin") else { return Ok(None) };
    let found = bucket_settings::find(gateway, bucket).await?;
    let Some((_, CORSConfiguration { cors_rules })) = found else { return Ok(None) };
    let method = header_text(headers, WANTED_METHOD).unwrap_or_else(|| method.to_string());
    let names =
        header_text(headers, "access-control-request-headers").unwrap_or_default().to_ascii_lowercase();
    let Some(rule) = cors_rules.iter().find(|rule| applies(rule, &origin, &method, &names)) else {
        return Ok(None);
    };
    let is_for_all = rule.allowed_origins.iter().any(|pattern| pattern == "*");
    let mut answer = HeaderMap::new();
    for (name, value) in [
        ("allow-origin", if is_for_all { "*".into() } else { origin }),
        ("allow-credentials", if is_for_all { String::new() } else { "true".into() }),
        ("allow-methods", rule.allowed_methods.join(", ")),
        ("allow-headers", names),
        ("expose-headers", rule.expose_headers.as_deref().unwrap_or_default().join(", ")),
        ("max-age", rule.max_age_seconds.map(|seconds| seconds.to_string()).unwrap_or_default()),
    ] {
        if !value.is_empty() {
            set_header(&mut answer, &format!("access-control-{name}"), &value)?;
        }
    }
    Ok(Some(answer))
}

/// Answers a browser that asks before it sends a request.
pub fn preflight(headers: &HeaderMap, is_allowed: bool) -> Result<Response<Body>> {
    if !headers.contains_key("origin") || !headers.contains_key(WANTED_METHOD) {
        bail!(InvalidRequest, "A preflight has the headers Origin and Access-Control-Request-Method.");
    }
    let message = "No CORS rule of the bucket allows this origin with this method and these headers.";
    is_allowed
        .then(|| Response::new(Body::empty()))
        .ok_or_else(|| custom("AccessForbidden", http::StatusCode::FORBIDDEN, message))
}

/// Whether a rule allows a request. `names`: its headers in lower case, with commas.
fn applies(rule: &CORSRule, origin: &str, method: &str, names: &str) -> bool {
    let is_allowed = |name: &str| {
        rule.allowed_headers.iter().flatten().any(|pattern| matches(&pattern.to_ascii_lowercase(), name))
    };
    rule.allowed_origins.iter().any(|pattern| matches(pattern, origin))
        && rule.allowed_methods.iter().any(|allowed| allowed == method)
        && names.split(',').map(str::trim).filter(|name| !name.is_empty()).all(is_allowed)
}

fn matches(pattern: &str, text: &str) -> bool {
    match pattern.split_once('*') {
        Some((start, end)) => text.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)),
        None => pattern == text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_has_to_allow_the_origin_the_method_and_each_header() {
        let rule = CORSRule {
            allowed_origins: vec!["https://*.example".into()],
            allowed_methods: vec!["PUT".into()],
            allowed_headers: Some(vec!["Content-Type".into(), "x-amz-meta-*".into()]),
            ..CORSRule::default()
        };
        assert!(applies(&rule, "https://a.example", "PUT", "content-type, x-amz-meta-by"));
        assert!(!applies(&rule, "https://a.example.test", "PUT", ""));
        assert!(!applies(&rule, "https://a.example", "DELETE", ""));
        assert!(!applies(&rule, "https://a.example", "PUT", "content-type,x-amz-acl"));
        assert!(!matches("ab*ba", "aba"));
    }
}
