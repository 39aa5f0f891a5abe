//! The port of the clients: what happens to a request before and after the part that knows the protocol.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use cairn_gateway::http::{HttpService, HttpSettings, guarded};
use cairn_gateway::process::UnderWay;
use cairn_gateway::server_certificate::ServerCertificate;
use cairn_host::trace::{self, RequestId};
use http::{HeaderValue, Method, Request, Response, header};
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::{Body as _, Incoming};
use s3s::host::{S3Host, VirtualHost};
use s3s::service::{S3Service, S3ServiceBuilder};
use s3s::validation::NameValidation;
use s3s::{Body, S3Error, S3Result, StdError};
use tokio::net::TcpListener;

use crate::api::Api;
use crate::error::{Result, bail, s3_error};
use crate::gateway::{Gateway, now_ns};
use crate::key_path::is_bucket_name;
use crate::metrics::RequestOperation;
use crate::region::RegionalSignature;
use crate::request_body::RequestBody;
use crate::resource::{locate, split_host};
use crate::verified::Verified;
use crate::{cors, document, encryption, form, library, query, signature};

struct Server {
    gateway: Arc<Gateway>,
    /// Verifies signatures, and passes requests on to `verified`.
    signatures: S3Service,
    verified: Verified,
}

/// Serves connections for as long as the future is polled.
pub async fn serve(listener: TcpListener, https: Option<ServerCertificate>, gateway: Arc<Gateway>) {
    let settings = HttpSettings {
        max_connections: gateway.config.max_connections,
        certificate: https,
        ..HttpSettings::default()
    };
    let api = Api(Arc::clone(&gateway));
    let builder = || {
        let mut builder = S3ServiceBuilder::new(api.clone());
        builder.set_config(library::settings());
        builder.set_auth(api.clone());
        builder.set_access(api.clone());
        builder.set_validation(api.clone());
        builder.set_host(Domains(gateway.config.domains.clone()));
        builder
    };
    let verified = Verified { gateway: Arc::clone(&gateway), operations: builder().build() };
    let mut signatures = builder();
    signatures.set_route(verified.clone());
    let server = Server { signatures: signatures.build(), verified, gateway };
    cairn_gateway::http::serve(listener, settings, Arc::new(server)).await;
}

impl HttpService for Server {
    type Body = UnsyncBoxBody<Bytes, StdError>;

    fn open_connections(&self) -> &UnderWay {
        &self.gateway.metrics.connections
    }

    /// Answers a request. A change is finished also if its client has gone, and cleans up after itself.
    async fn respond(self: Arc<Server>, request: Request<Incoming>, client: IpAddr) -> Response<Self::Body> {
        let (id, began) = (RequestId::fresh(), Instant::now());
        let active = self.gateway.metrics.requests.begin();
        let operation = RequestOperation::default();
        let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
        // No "100 Continue" is sent for an empty body. Some versions of botocore then misread the next answer.
        let closes = request.headers().contains_key(header::EXPECT) && request.body().is_end_stream();
        let answer = id.scope(self.clone().answer(request, operation.clone()));
        let mut response = match is_read {
            true => answer.await,
            false => tokio::spawn(answer).await.unwrap_or_else(|error| {
                tracing::error!(%error, "S3 request failed");
                or_error(Err(s3_error!(InternalError, "Internal error; the gateway's log has the cause.")))
            }),
        };
        // A request may be rejected before its operation is known.
        let operation = operation.get().copied().unwrap_or("None");
        document::finish(&mut response, operation, &id.to_string());
        if closes {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        let status = response.status();
        if let Ok(value) = HeaderValue::from_str(&id.to_string()) {
            response.headers_mut().insert("x-amz-request-id", value);
        }
        let took = began.elapsed();
        self.gateway.metrics.answered(operation, status.as_u16(), took);
        trace::finished(id, operation, took, status.is_server_error());
        tracing::debug!(%client, request = %id, operation, %status, "S3 request");
        response.map(|body| guarded(body, active))
    }
}

impl Server {
    async fn answer(
        self: Arc<Server>,
        request: Request<Incoming>,
        operation: RequestOperation,
    ) -> Response<Body> {
        let (mut head, body) = request.into_parts();
        let body = Body::http_body_unsync(RequestBody::new(body, &head.headers, self.gateway.memory.clone()));
        let gateway = &self.gateway;
        if gateway.process.is_stopping() {
            return or_error(Err(s3_error!(ServiceUnavailable, "This gateway is stopping; retry.")));
        }
        let (bucket, has_key) = locate(&gateway.config.domains, &head.uri, &head.headers);
        let mut allowed = None;
        let encryption = head.headers.get(encryption::HEADER).filter(|value| !value.is_empty()).cloned();
        head.extensions.insert(operation.clone());
        let request = Request::from_parts(head, body);
        let answered = async {
            allowed = cors::allowed(gateway, &bucket, request.method(), request.headers()).await?;
            if request.method() == Method::OPTIONS {
                _ = operation.set("Preflight");
                cors::preflight(request.headers(), allowed.is_some())
            } else if request.method() == Method::POST && form::is_form(request.headers()) {
                if has_key {
                    bail!(MethodNotAllowed, "A form goes to its bucket.");
                }
                _ = operation.set("PostObject");
                form::post(&self.verified, &bucket, request).await
            } else if signature::is_version_2(request.uri(), request.headers()) {
                self.verified.by_version_2(request).await
            } else {
                signature::check_lifetime(request.uri().query().unwrap_or_default())?;
                self.by_version_4(request).await
            }
        };
        let mut response = or_error(answered.await);
        response.headers_mut().extend(allowed.unwrap_or_default());
        if let Some(algorithm) = encryption.filter(|_| response.status().is_success()) {
            response.headers_mut().insert(encryption::HEADER, algorithm);
        }
        // A cache must not give the answer for one page, or for none, to another.
        response.headers_mut().insert(header::VARY, HeaderValue::from_static("Origin"));
        response
    }

    /// Verifies and carries out a request that is signed by version 4, or not at all.
    async fn by_version_4(&self, request: Request<Body>) -> Result<Response<Body>> {
        let (mut head, body) = request.into_parts();
        if let Some(signature) = RegionalSignature::of(&head) {
            let (_, secret) = self.gateway.key(&signature.access_key).await?;
            signature.translate(&mut head, secret.expose())?;
        }
        signature::order_signed_headers(&mut head.headers)?;
        let parameters = query::parameters(head.uri.query().unwrap_or_default());
        let fault = signature::check(&head.headers, &parameters, now_ns() / 1_000_000_000).err();
        let response = library::call(&self.signatures, Request::from_parts(head, body)).await?;
        library::with_own_refusals(response, fault)
    }
}

fn or_error(answered: Result<Response<Body>>) -> Response<Body> {
    answered.or_else(|error| S3Error::from(error).to_http_response()).unwrap_or_else(|error| {
        tracing::error!(%error, "no response for an S3 request");
        let mut response = Response::new(Body::empty());
        *response.status_mut() = http::StatusCode::INTERNAL_SERVER_ERROR;
        response
    })
}

/// Names of buckets are those of directories, so more are allowed than in AWS.
impl NameValidation for Api {
    fn validate_bucket_name(&self, name: &str) -> bool {
        is_bucket_name(name)
    }
}

/// The names of hosts that clients put a bucket before. All other names stand for the gateway itself.
struct Domains(Vec<String>);

impl S3Host for Domains {
    fn parse_host_header<'a>(&'a self, host: &'a str) -> S3Result<VirtualHost<'a>> {
        let (name, bucket) = split_host(&self.0, host);
        let host = VirtualHost::new(name);
        Ok(match bucket {
            Some(bucket) => host.with_bucket(bucket),
            None => host,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_may_stand_before_the_hosts_name() {
        let domains = Domains(vec!["s3.example".into()]);
        let bucket =
            |host: &'static str| domains.parse_host_header(host).unwrap().bucket().map(str::to_owned);
        assert_eq!(bucket("data.s3.example:9000").as_deref(), Some("data"));
        assert_eq!(bucket("my.data.s3.example").as_deref(), Some("my.data"));
        for host in ["s3.example", "gw1:9000", "localhost", ".s3.example", "xs3.example"] {
            assert_eq!(bucket(host), None, "{host}");
        }
    }
}
