//! The settings of the protocol library, and the refusals in which the gateway does not follow it.

use std::sync::Arc;

use http::{Request, Response};
use s3s::Body;
use s3s::config::{S3Config, StaticConfigProvider};
use s3s::service::S3Service;

use crate::error::{Error, Result, bail, s3_error};
use crate::request_body::MAX_CHUNK;
use crate::signature::MAX_SKEW_S;

/// Maximum size of a document in a request, in bytes: the list of 10,000 parts with their checksums.
pub const MAX_DOCUMENT: usize = 8 << 20;

/// Returns the settings for both passes.
pub fn settings() -> Arc<StaticConfigProvider> {
    let mut config = S3Config::default();
    config.xml_max_body_size = MAX_DOCUMENT;
    config.aws_chunked_stream_max_chunk_size = MAX_CHUNK as usize;
    // Every request takes a custom route in the first pass. Content is streamed, and `verified` limits documents.
    config.custom_route_max_body_size = None;
    // An object or a part may be as large as a file.
    config.put_object_max_size = None;
    // The operations get the length that the client has announced, and no other.
    config.normalize_content_length = false;
    // `x-id` is only a label. `verified` tells documents from content by the subresources, so these have to decide.
    config.operation_id_routing = false;
    // `a//b` is refused, and not taken for another key.
    config.normalize_forward_slash_path = false;
    // Clients sign for whichever region they were set up with.
    config.expected_region = None;
    config.presigned_url_max_skew_time_secs = MAX_SKEW_S as u32;
    // `signature` refuses a URL that lasts too long, with a message that names the limit.
    config.presigned_url_max_expires_secs = u32::MAX;
    // The gateway verifies these two itself, with more checks.
    config.enable_sig_v2 = false;
    config.allow_post_signature = false;
    Arc::new(StaticConfigProvider::new(Arc::new(config)))
}

/// Has the library answer a request.
pub async fn call(service: &S3Service, request: Request<Body>) -> Result<Response<Body>> {
    service.call(request).await.map_err(|error| match error.to_string() {
        // It cannot write its own refusal of a parameter, because that repeats the value.
        cause if cause.contains("control character") => {
            s3_error!(InvalidArgument, "A parameter has a control character.")
        }
        cause => s3_error!(InternalError, "{cause}"),
    })
}

/// Returns the answer of the first pass, with the gateway's errors for signatures of the wrong form. `fault`: what
/// `signature::check` has against the request; unlike the library, it names the headers that are not signed.
pub fn with_own_refusals(response: Response<Body>, fault: Option<Error>) -> Result<Response<Body>> {
    let Some(document) = response.body().bytes().filter(|_| !response.status().is_success()) else {
        return Ok(response);
    };
    let document = String::from_utf8_lossy(&document);
    let says = |start: &str| document.contains(&format!("<Message>{start}"));
    if says("The authorization query parameters") {
        bail!(InvalidRequest, "A parameter of the URL's signature is missing or malformed.");
    }
    match fault {
        Some(fault) if says("There were headers") || says("Authorization algorithm") => Err(fault),
        _ => Ok(response),
    }
}

#[cfg(test)]
mod tests {
    use async_trait::async_trait;
    use http::{Extensions, HeaderMap, Method, Uri};
    use s3s::auth::SimpleAuth;
    use s3s::dto::{PutObjectInput, PutObjectOutput};
    use s3s::route::S3Route;
    use s3s::service::S3ServiceBuilder;
    use s3s::{S3, S3Request, S3Response, S3Result};

    use super::*;
    use crate::{query, signature};

    /// Accepts every object, and every request on its route.
    struct Accepting;

    #[async_trait]
    impl S3 for Accepting {
        async fn put_object(
            &self,
            request: S3Request<PutObjectInput>,
        ) -> S3Result<S3Response<PutObjectOutput>> {
            Ok(S3Response::new(PutObjectOutput { size: request.input.content_length, ..Default::default() }))
        }
    }

    #[async_trait]
    impl S3Route for Accepting {
        fn is_match(&self, _: &Method, _: &Uri, _: &HeaderMap, _: &mut Extensions) -> bool {
            true
        }

        async fn check_access(&self, _: &mut S3Request<Body>) -> S3Result<()> {
            Ok(())
        }

        async fn call(&self, _: S3Request<Body>) -> S3Result<S3Response<Body>> {
            Ok(S3Response::new(Body::empty()))
        }
    }

    fn builder() -> S3ServiceBuilder {
        let mut builder = S3ServiceBuilder::new(Accepting);
        builder.set_config(settings());
        builder
    }

    fn put(target: &str, headers: &[(&str, &str)]) -> Request<Body> {
        let request = Request::put(target).header("host", "localhost");
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        request.body(Body::empty()).unwrap()
    }

    async fn first_pass(request: Request<Body>) -> Result<Response<Body>> {
        let mut builder = builder();
        builder.set_auth(SimpleAuth::from_single("ID", "secret"));
        builder.set_route(Accepting);
        let parameters = query::parameters(request.uri().query().unwrap_or_default());
        let fault = signature::check(request.headers(), &parameters, 0).err();
        with_own_refusals(call(&builder.build(), request).await?, fault)
    }

    async fn second_pass(request: Request<Body>) -> Result<Response<Body>> {
        call(&builder().build(), request).await
    }

    #[tokio::test]
    async fn content_has_the_announced_length_however_large() {
        let length = (6_u64 << 30).to_string();
        let large = || put("/data/k", &[("content-length", &length)]);
        assert_eq!(first_pass(large()).await.unwrap().status(), 200);
        assert_eq!(second_pass(large()).await.unwrap().headers()["x-amz-object-size"], length);
        assert_eq!(second_pass(put("/data/k", &[])).await.unwrap().headers().get("x-amz-object-size"), None);
    }

    #[tokio::test]
    async fn a_label_does_not_choose_the_operation() {
        for (query, status) in [("x-id=Other", 200), ("x-id=CopyObject", 200), ("acl&x-id=PutObject", 501)] {
            let response = second_pass(put(&format!("/data/k?{query}"), &[])).await.unwrap();
            assert_eq!(response.status(), status, "{query}");
        }
    }

    #[tokio::test]
    async fn a_control_character_in_a_number_is_the_mistake_of_the_client() {
        let refused = second_pass(put("/data/k?partNumber=%01&uploadId=a", &[])).await;
        assert_eq!(refused.unwrap_err().code(), "InvalidArgument");
    }

    #[tokio::test]
    async fn signatures_of_the_wrong_form_get_the_errors_of_the_gateway() {
        let malformed = first_pass(put("/data/k?X-Amz-Signature=0", &[])).await;
        assert_eq!(malformed.unwrap_err().code(), "InvalidRequest");

        let now = time::OffsetDateTime::now_utc();
        let date = now.date().to_string().replace('-', "");
        let time = format!("{date}T{:02}{:02}00Z", now.hour(), now.minute());
        for (algorithm, code, cause) in [
            ("AWS4-HMAC-SHA256", "AccessDenied", "x-amz-date"),
            ("OTHER", "InvalidRequest", "AWS4-HMAC-SHA256"),
        ] {
            let authorization = format!(
                "{algorithm} Credential=ID/{date}/r/s3/aws4_request, SignedHeaders=host, Signature={:064}",
                0
            );
            let headers = [
                ("authorization", authorization.as_str()),
                ("x-amz-date", &time),
                (signature::CONTENT_HASH, "UNSIGNED-PAYLOAD"),
            ];
            let error = first_pass(put("/data/k", &headers)).await.unwrap_err();
            assert!(error.code() == code && error.0.message().unwrap().contains(cause), "{error:?}");
        }
    }
}
