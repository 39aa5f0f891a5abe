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
use std::time::Instant;

use cairn_gateway::content::ContentReader;
use cairn_gateway::http::{HttpService, HttpSettings, discard};
use cairn_gateway::process::UnderWay;
use cairn_gateway::server_certificate::ServerCertificate;
use cairn_host::trace::{self, RequestId};
use cairn_ops::http::AllowedHosts;
use http::{Method, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use tokio::net::TcpListener;

use crate::exception::{Exception, Result};
use crate::gateway::Gateway;
use crate::method::Caller;
use crate::metrics::Port;
use crate::protocol::{Hdfs, inode_paths};
use request::WebRequest;
use response::Body;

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
        let gateway = Arc::clone(&self.gateway);
        let answered = match *request.method() {
            Method::GET | Method::HEAD => self.answer(request, client).await,
            _ => tokio::spawn(self.answer(request, client)).await.unwrap_or_else(|error| {
                tracing::error!(%error, "HTTP request failed");
                Err(Exception::io("internal error; the gateway's log has the cause"))
            }),
        };
        answered.unwrap_or_else(|exception| {
            gateway.metrics.failed(&exception);
            tracing::debug!(%client, class = exception.class, "HTTP request failed: {}", exception.message);
            response::failure(&exception)
        })
    }
}

impl WebServer {
    async fn answer(
        self: Arc<WebServer>,
        request: Request<Incoming>,
        client: IpAddr,
    ) -> Result<Response<Body>> {
        let (head, body) = request.into_parts();
        let mut body = Some(body);
        let response = async {
            rules::check(&head.method, &head.headers, &self.hosts)?;
            if !request::is_webhdfs(head.uri.path()) {
                return pages::respond(&self.gateway, &head.method, &head.uri, client).await;
            }
            let scheme = self.scheme;
            let config = &self.gateway.config;
            let mut request = WebRequest::parse(&head.method, &head.uri, &head.headers, (scheme, config))?;
            request.path = inode_paths::resolve(&self.gateway, &request.path).await?;
            self.operate(&request, &mut body, client).await
        };
        let response = response.await;
        // A client that waits for "100 Continue" sends nothing after another answer.
        if let Some(body) = body.filter(|_| !head.headers.contains_key(header::EXPECT)) {
            discard(body);
        }
        response
    }

    /// Carries out an operation of WebHDFS, and counts it.
    async fn operate(
        &self,
        request: &WebRequest,
        body: &mut Option<Incoming>,
        client: IpAddr,
    ) -> Result<Response<Body>> {
        if self.gateway.process.is_stopping() {
            return Err(Exception::standby("this gateway is stopping"));
        }
        let mut caller = request.caller(&self.gateway.users, client)?;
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
        let result = id.scope(cairn_engine::for_user(caller.cred.uid, operation)).await;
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
        self.redirect(request)
    }

    /// Returns the address of a second step, as clients expect it.
    fn redirect(&self, request: &WebRequest) -> Result<Response<Body>> {
        let location = request.second_step(&self.gateway.config);
        Ok(match request.query.flag("noredirect")? {
            Some(true) => response::result(&serde_json::json!({ "Location": location })),
            _ => response::elsewhere(StatusCode::TEMPORARY_REDIRECT, &location),
        })
    }
}
