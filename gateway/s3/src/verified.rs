//! A request whose signature is right, on its way to its operation.
//!
//! The protocol library sees each request twice: first to verify its signature, then to find its operation and to read it.
//! Only in between can it be changed: what a URL carries in the place of headers becomes headers, and the headers that the
//! library reads more strictly than HTTP and AWS do are carried past it.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use http::{Extensions, HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri, header};
use s3s::route::S3Route;
use s3s::service::S3Service;
use s3s::stream::aws_chunked_stream::AwsChunkedStreamError;
use s3s::{Body, S3Request, S3Response, S3Result, TrailingHeaders};

use crate::body_blocks::{IDLE_TIMEOUT, broken_off};
use crate::caller::Caller;
use crate::error::{Result, bail, s3_error};
use crate::gateway::{Gateway, now_ns};
use crate::headers::{Sent, content_length, set_header};
use crate::library::{self, MAX_DOCUMENT};
use crate::memory::{self, Reservation, Transfer};
use crate::object_record::STORED_HEADERS;
use crate::resource::{locate, resource};
use crate::{document, query, receive, signature, strict_xml};

/// The parameters of signatures of versions 4 and 2.
const SIGNATURE: [&str; 9] = [
    "X-Amz-Algorithm",
    "X-Amz-Credential",
    "X-Amz-Date",
    "X-Amz-Expires",
    "X-Amz-SignedHeaders",
    "X-Amz-Signature",
    "AWSAccessKeyId",
    "Expires",
    "Signature",
];
/// The SDK for JavaScript puts the CRC-32 of no bytes into each URL that it signs for an upload, whatever will be sent.
const EMPTY_CRC: (&str, &str) = ("x-amz-checksum-crc32", "AAAAAA==");

/// Takes all requests from the library's first pass.
#[derive(Clone)]
pub struct Verified {
    /// The gateway.
    pub gateway: Arc<Gateway>,
    /// The second pass, which believes the `Caller` of a request.
    pub operations: S3Service,
}

impl Verified {
    /// Verifies and carries out a request that is signed by version 2. The library would not find the headers in its URL, and
    /// know only one of the two ways in which SDKs sign a bucket: without a slash at its end, and with one.
    pub async fn by_version_2(&self, mut request: Request<Body>) -> Result<Response<Body>> {
        let parameters = query::parameters(request.uri().query().unwrap_or_default());
        signature::add_carried_headers(request.headers_mut(), &parameters)?;
        signature::check(request.headers(), &parameters, now_ns() / 1_000_000_000)?;
        let [id, sent] =
            ["AWSAccessKeyId", "Signature"].map(|name| query::find(&parameters, name).unwrap_or_default());
        let (caller, secret) = self.gateway.key(id).await?;
        let is_right = |resource: &str| {
            let right = signature::version_2(
                request.method(),
                resource,
                request.headers(),
                &parameters,
                secret.expose(),
            );
            signature::is_same(sent, &right)
        };
        let resource = resource(&self.gateway.config.domains, request.uri(), request.headers());
        if !(is_right(&resource) || resource.matches('/').count() == 1 && is_right(&format!("{resource}/"))) {
            bail!(SignatureDoesNotMatch, "The signature is not that of this URL with these headers.");
        }
        request.extensions_mut().insert(caller);
        self.forward(request, None).await
    }

    /// Carries out a request whose signature is right, or that has none.
    async fn forward(
        &self,
        request: Request<Body>,
        trailers: Option<TrailingHeaders>,
    ) -> Result<Response<Body>> {
        let (mut head, mut body) = request.into_parts();
        let mut headers = std::mem::take(&mut head.headers);
        let (rest, overrides) = take_headers(head.uri.query().unwrap_or_default(), &mut headers)?;
        let is_chunked = headers
            .get("x-amz-content-sha256")
            .is_some_and(|hash| hash.as_bytes().starts_with(b"STREAMING-"));
        if let Some(length) = headers.get("x-amz-decoded-content-length").filter(|_| is_chunked).cloned() {
            headers.insert(header::CONTENT_LENGTH, length);
        }
        let sent = Sent { headers, trailers };
        let has = |wanted: &str| query::parameters(&rest).iter().any(|(name, _)| name == wanted);
        let (_, has_key) = locate(&self.gateway.config.domains, &head.uri, &sent.headers);
        let is_document = head.method == Method::POST
            || head.method == Method::PUT && (!has_key || has("tagging") || has("acl"));
        let _memory;
        if is_document && head.extensions.get::<Caller>().is_some() {
            let bytes;
            (bytes, _memory) = self.document(&sent.headers, body).await?;
            // With a list of parts, a checksum is that of the object.
            receive::verify_document(&sent, &bytes, !has("uploadId"))?;
            body = Body::from(strict_xml::normalized(bytes)?);
        }
        let target =
            if rest.is_empty() { head.uri.path().to_owned() } else { format!("{}?{rest}", head.uri.path()) };
        head.uri = target.parse().map_err(|_| s3_error!(InvalidURI))?;
        let (mut head, body) = self.operate(Request::from_parts(head, body), sent).await?.into_parts();
        if head.status.is_success() && has_key && !is_document {
            head.headers.extend(overrides);
        }
        // The library drops the status of a HEAD.
        if head.status == StatusCode::OK && head.headers.contains_key(header::CONTENT_RANGE) {
            head.status = StatusCode::PARTIAL_CONTENT;
        }
        Ok(Response::from_parts(head, body))
    }

    /// Reads a document, once there is memory for it.
    async fn document(&self, headers: &HeaderMap, mut body: Body) -> Result<(Bytes, Reservation)> {
        let unknown = if headers.contains_key(header::TRANSFER_ENCODING) { MAX_DOCUMENT as u64 } else { 0 };
        let length = content_length(headers).unwrap_or(unknown);
        if length > MAX_DOCUMENT as u64 {
            bail!(MaxMessageLengthExceeded, "The document has {length} bytes; the limit is {MAX_DOCUMENT}.");
        }
        let memory = memory::reserve(&self.gateway.memory, Transfer::Document, length).await?;
        let read = tokio::time::timeout(IDLE_TIMEOUT, body.store_all_limited(length as usize)).await;
        let read = read.map_err(|_| s3_error!(RequestTimeout, "The document takes too long to arrive."))?;
        match read {
            Ok(bytes) => Ok((bytes, memory)),
            Err(error) if matches!(error.downcast_ref(), Some(AwsChunkedStreamError::LengthMismatch)) => {
                bail!(MaxMessageLengthExceeded, "The document is longer than its headers say.")
            }
            Err(error) => Err(broken_off(&*error)),
        }
    }

    /// Carries out a request without a signature. Its extensions have its user, if it has one.
    pub async fn operate(&self, mut request: Request<Body>, sent: Sent) -> Result<Response<Body>> {
        for (name, value) in &sent.headers {
            let text = name.as_str();
            let is_condition = text.starts_with("if-") || text.starts_with("x-amz-copy-source-if-");
            if text == "x-amz-copy-source" {
                // It decides which operation this is, and the library refuses some names of buckets.
                request.headers_mut().insert(name, HeaderValue::from_static("bucket/key"));
            } else if !is_condition
                && !STORED_HEADERS.contains(&text)
                && !matches!(text, "range" | "authorization")
            {
                request.headers_mut().append(name, value.clone());
            }
        }
        request.extensions_mut().insert(sent);
        library::call(&self.operations, request).await.map(document::restore)
    }
}

#[async_trait]
impl S3Route for Verified {
    fn is_match(&self, _: &Method, _: &Uri, _: &HeaderMap, _: &mut Extensions) -> bool {
        true
    }

    async fn check_access(&self, request: &mut S3Request<Body>) -> S3Result<()> {
        let parameters = query::parameters(request.uri.query().unwrap_or_default());
        let Some(credentials) = &request.credentials else {
            return Ok(signature::check_anonymous(&parameters)?);
        };
        signature::check(&request.headers, &parameters, now_ns() / 1_000_000_000)?;
        let (caller, _) = self.gateway.key(&credentials.access_key).await?;
        request.extensions.insert(caller);
        Ok(())
    }

    async fn call(&self, request: S3Request<Body>) -> S3Result<S3Response<Body>> {
        let mut next = Request::new(request.input);
        (*next.method_mut(), *next.uri_mut()) = (request.method, request.uri);
        (*next.headers_mut(), *next.extensions_mut()) = (request.headers, request.extensions);
        let (head, output) = self.forward(next, request.trailing_headers).await?.into_parts();
        Ok(S3Response { status: Some(head.status), ..S3Response::with_headers(output, head.headers) })
    }
}

/// Moves the parameters that stand for headers of the request there. Returns the query without them and the signature, and
/// the headers that it wants in the response.
fn take_headers(query: &str, headers: &mut HeaderMap) -> Result<(String, HeaderMap)> {
    let (mut rest, mut overrides) = (Vec::new(), HeaderMap::new());
    for ((name, value), (raw_name, raw_value)) in
        query::parameters(query).into_iter().zip(query::pairs(query))
    {
        let lower = name.to_ascii_lowercase();
        if SIGNATURE.contains(&&*name) || lower == "x-amz-content-sha256" || (&*lower, &*value) == EMPTY_CRC {
            continue;
        }
        if let Some(name) = name.strip_prefix("response-").filter(|name| STORED_HEADERS.contains(name)) {
            set_header(&mut overrides, name, &value)?;
        } else if !lower.starts_with("x-amz-") && lower != "content-md5" && !STORED_HEADERS.contains(&&*lower)
        {
            rest.push(format!("{raw_name}={raw_value}"));
        } else if !value.is_empty() || lower.starts_with("x-amz-meta-") {
            set_header(headers, &lower, &value)?;
        }
    }
    Ok((rest.join("&"), overrides))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::headers::header_text;

    #[test]
    fn a_url_carries_headers() {
        let mut headers = HeaderMap::new();
        let query = "X-Amz-Signature=0&x-amz-meta-a=%C3%A4&x-amz-checksum-crc32=AAAAAA%3D%3D&uploads&response-expires=0";
        let (rest, overrides) = take_headers(query, &mut headers).unwrap();
        assert_eq!((rest.as_str(), headers.len()), ("uploads=", 1));
        assert_eq!(header_text(&headers, "x-amz-meta-a").as_deref(), Some("ä"));
        assert_eq!(overrides["expires"], "0");
        assert!(take_headers("x-amz-meta-a=%0D%0A", &mut headers).is_err());
    }
}
