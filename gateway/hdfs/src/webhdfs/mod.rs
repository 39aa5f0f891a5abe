//! WebHDFS: the same file system over HTTP, and the gateway's metrics.
//!
//! Apart from the content of files, all operations call [`crate::protocol`], as the RPC port does. A file is written in two
//! steps: the first request is answered with the address for the content, which is this gateway again.

mod changes;
mod checksum;
mod fsck;
mod jmx;
mod json;
mod listing;
mod locations;
mod login;
mod notations;
mod pages;
mod query;
mod questions;
mod reading;
mod request;
mod response;
mod rules;
mod writing;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_gateway::content::ContentReader;
use cairn_gateway::http::{HttpService, HttpSettings, discard};
use cairn_gateway::process::UnderWay;
use cairn_gateway::server_certificate::ServerCertificate;
use cairn_host::trace::{self, RequestId};
use cairn_ops::http::AllowedHosts;
use http::request::Parts;
use http::{Method, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use tokio::net::TcpListener;

use crate::exception::{Exception, Result};
use crate::gateway::Gateway;
use crate::method::{Caller, Proof};
use crate::metrics::Port;
use crate::protocol::{Hdfs, inode_paths};
use crate::writable::url_string;
use login::Authenticated;
use request::WebRequest;
use response::Body;

pub use login::ticket;
pub use query::Query;

/// Time for a client to begin the second step with the token in its address.
const SECOND_STEP_LIFETIME: Duration = Duration::from_secs(3600);

/// State that the connections of one port share.
struct WebServer {
    gateway: Arc<Gateway>,
    /// `http` or `https`.
    scheme: &'static str,
    hosts: AllowedHosts,
    content: ContentReader,
}

/// Serves connections for as long as the future is polled; with a certificate, they use TLS.
pub async fn serve(listener: TcpListener, gateway: Arc<Gateway>, certificate: Option<ServerCertificate>) {
    let config = &gateway.config;
    let host = config.host();
    let names = config.http_allowed_hosts.iter().map(String::as_str).chain([host.as_str()]);
    let scheme = if certificate.is_some() { "https" } else { "http" };
    let settings =
        HttpSettings { max_connections: config.max_connections, title_case_headers: true, certificate };
    let server = Arc::new(WebServer {
        hosts: AllowedHosts::new(names),
        content: ContentReader::default(),
        gateway: Arc::clone(&gateway),
        scheme,
    });
    cairn_gateway::http::serve(listener, settings, server).await;
}

impl HttpService for WebServer {
    type Body = Body;

    fn open_connections(&self) -> &UnderWay {
        self.gateway.metrics.connections(Port::Http)
    }

    /// Answers a request. A change is finished also if its client has gone.
    async fn respond(self: Arc<WebServer>, request: Request<Incoming>, client: IpAddr) -> Response<Body> {
        let server = Arc::clone(&self);
        let answered = match *request.method() {
            Method::GET | Method::HEAD => self.answer(request, client).await,
            _ => tokio::spawn(self.answer(request, client)).await.unwrap_or_else(|error| {
                tracing::error!(%error, "HTTP request failed");
                Err(Exception::io("internal error; the gateway's log has the cause"))
            }),
        };
        answered.unwrap_or_else(|exception| server.failure(&exception, client))
    }
}

impl WebServer {
    fn failure(&self, exception: &Exception, client: IpAddr) -> Response<Body> {
        self.gateway.metrics.failed(exception);
        tracing::debug!(%client, class = exception.class, "HTTP request failed: {}", exception.message);
        response::failure(exception)
    }

    async fn answer(
        self: Arc<WebServer>,
        request: Request<Incoming>,
        client: IpAddr,
    ) -> Result<Response<Body>> {
        let (head, body) = request.into_parts();
        let mut body = Some(body);
        let response = async {
            rules::check(&head.method, &head.headers, &self.hosts)?;
            let Some(kerberos) =
                self.gateway.kerberos.as_ref().filter(|_| !pages::is_public(head.uri.path()))
            else {
                return self.route(&head, &mut body, client, None).await;
            };
            let Authenticated { caller, reply } = match login::run(&self, kerberos, &head, client).await {
                Ok(authenticated) => authenticated,
                Err(refusal) => return Ok(refusal),
            };
            let answered = match head.method {
                // Hadoop's tools log in with this method first.
                Method::OPTIONS => Ok(response::done()),
                _ => self.route(&head, &mut body, client, Some(caller)).await,
            };
            let mut response = answered.unwrap_or_else(|exception| self.failure(&exception, client));
            response.headers_mut().extend(reply.map(|reply| (header::WWW_AUTHENTICATE, reply)));
            Ok(response)
        };
        let response = response.await;
        // A client that waits for "100 Continue" sends nothing after another answer.
        if let Some(body) = body.filter(|_| !head.headers.contains_key(header::EXPECT)) {
            discard(body);
        }
        response
    }

    async fn route(
        &self,
        head: &Parts,
        body: &mut Option<Incoming>,
        client: IpAddr,
        authenticated: Option<Caller>,
    ) -> Result<Response<Body>> {
        if !request::is_webhdfs(head.uri.path()) {
            return pages::respond(&self.gateway, &head.method, &head.uri, client, authenticated).await;
        }
        let mut request =
            WebRequest::parse(&head.method, &head.uri, &head.headers, (self.scheme, &self.gateway.config))?;
        let caller = authenticated.map_or_else(|| request.caller(&self.gateway.users, client), Ok)?;
        if let Some(permit) = head.extensions.get() {
            self.gateway.users.watch(&caller, permit);
        }
        request.path = inode_paths::resolve(&self.gateway, &caller.cred, &request.path).await?;
        Box::pin(self.operate(&request, body, caller)).await
    }

    /// Carries out an operation of WebHDFS, and counts it.
    async fn operate(
        &self,
        request: &WebRequest,
        body: &mut Option<Incoming>,
        mut caller: Caller,
    ) -> Result<Response<Body>> {
        if self.gateway.process.is_stopping() {
            return Err(Exception::standby("this gateway is stopping"));
        }
        // Any web page can make a browser send a GET, so that changes nothing, not even the table of names.
        if !request.method.is_safe() {
            self.gateway.users.admit(&mut caller).await?;
        }
        let (id, began) = (RequestId::fresh(), Instant::now());
        let operation = async {
            match (&request.method, request.op.as_str()) {
                (&Method::GET | &Method::HEAD, _) => questions::answer(self, &caller, request).await,
                (&Method::PUT, "CREATE") | (&Method::POST, "APPEND") => {
                    self.store(&caller, request, body).await
                }
                _ => changes::apply(Hdfs::new(&self.gateway, &caller), request).await,
            }
        };
        // Boxed: without optimization, each caller would have copies of this large future on the stack, and overflow it.
        let result = id.scope(cairn_engine::for_user(caller.cred.uid, Box::pin(operation))).await;
        let took = began.elapsed();
        // Names that clients make up must not fill the memory.
        let is_known = !matches!(&result, Err(exception) if *exception == request.unknown_operation());
        if is_known {
            let metrics = self.gateway.metrics.method(&format!("webhdfs_{}", request.op));
            metrics.record(result.is_ok(), took);
            // The time of an upload is the client's.
            if body.is_some() {
                trace::finished(id, metrics.name, took, result.is_err());
            }
        }
        result
    }

    /// Writes a file: the first step is answered with the address of the second one, which brings the content.
    async fn store(
        &self,
        caller: &Caller,
        request: &WebRequest,
        body: &mut Option<Incoming>,
    ) -> Result<Response<Body>> {
        let (gateway, creates) = (&self.gateway, request.op == "CREATE");
        let is_second_step = request.is_second_step()?;
        if let Some(content) = body.take_if(|_| is_second_step) {
            return match creates {
                true => writing::create(gateway, caller, request, content).await,
                false => writing::append(gateway, caller, request, content).await,
            };
        }
        if !creates && Hdfs::new(gateway, caller).find(&request.path).await?.is_none() {
            return Err(Exception::file_not_found(format!("File {} not found.", request.path)));
        }
        self.redirect(caller, request).await
    }

    /// Returns the address of a second step, as clients expect it.
    async fn redirect(&self, caller: &Caller, request: &WebRequest) -> Result<Response<Body>> {
        let mut location = request.second_step(&self.gateway.config);
        // Clients send no ticket in the second step, which in HDFS goes to a datanode.
        if matches!(caller.proof, Proof::Ticket { .. })
            && let Some(token) =
                Hdfs::new(&self.gateway, caller).issue_token("", Some(SECOND_STEP_LIFETIME)).await?
        {
            location += &format!("&delegation={}", url_string(&token));
        }
        Ok(match request.query.flag("noredirect")? {
            Some(true) => response::result(&serde_json::json!({ "Location": location })),
            _ => response::elsewhere(StatusCode::TEMPORARY_REDIRECT, &location),
        })
    }
}
