//! Responses, and their conversion for the HTTP library.

use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use http::{HeaderValue, Response, StatusCode, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::Frame;
use tokio::sync::mpsc;

use super::connection_limit::ConnectionInfo;

/// Pages load nothing from other origins, send nothing to them, and cannot be framed.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// The response to a request.
#[derive(Debug)]
pub struct HttpResponse {
    status: StatusCode,
    kind: &'static str,
    content: Content,
}

#[derive(Debug)]
enum Content {
    Whole(Bytes),
    Events(mpsc::Receiver<Bytes>),
}

/// Sends the events of a stream, each as text without line breaks. Fails when the client has disconnected.
pub struct SseSender(mpsc::Sender<Bytes>);

impl SseSender {
    /// Sends an event as soon as the previous one is taken.
    pub async fn send(&self, text: &str) -> Result<(), Disconnected> {
        self.0.send(Bytes::from(format!("data: {text}\n\n"))).await.map_err(|_| Disconnected)
    }
}

/// The client of an event stream has disconnected.
#[derive(Debug, PartialEq, Eq)]
pub struct Disconnected;

impl HttpResponse {
    /// Returns a response with plain text.
    pub fn text(status: StatusCode, text: impl Into<Bytes>) -> HttpResponse {
        HttpResponse { status, kind: "text/plain; charset=utf-8", content: Content::Whole(text.into()) }
    }

    /// Returns a response with a document of this media type.
    pub fn of(kind: &'static str, content: impl Into<Bytes>) -> HttpResponse {
        HttpResponse { status: StatusCode::OK, kind, content: Content::Whole(content.into()) }
    }

    /// Returns a response with JSON.
    pub fn json(status: StatusCode, text: impl Into<Bytes>) -> HttpResponse {
        HttpResponse { status, kind: "application/json", content: Content::Whole(text.into()) }
    }

    /// Returns a stream of events, and its sender. A client that does not read the events is disconnected.
    pub fn events() -> (HttpResponse, SseSender) {
        let (sender, receiver) = mpsc::channel(1);
        let kind = "text/event-stream";
        (HttpResponse { status: StatusCode::OK, kind, content: Content::Events(receiver) }, SseSender(sender))
    }

    pub(super) fn into_response(
        self,
        is_head: bool,
        connection: Arc<ConnectionInfo>,
    ) -> Response<UnsyncBoxBody<Bytes, !>> {
        let body = match self.content {
            Content::Whole(_) if is_head => Full::default().boxed_unsync(),
            Content::Whole(bytes) => Full::new(bytes).boxed_unsync(),
            Content::Events(mut receiver) => {
                let stream = futures::stream::poll_fn(move |context| receiver.poll_recv(context));
                let frames = stream.map(move |bytes| {
                    // The connection requests the next event, so the client has read the previous ones.
                    connection.restart_timeout();
                    Ok(Frame::data(bytes))
                });
                StreamBody::new(frames).boxed_unsync()
            }
        };
        let mut response = Response::new(body);
        *response.status_mut() = self.status;
        let headers = response.headers_mut();
        for (name, value) in [
            (header::CONTENT_TYPE, self.kind),
            (header::CACHE_CONTROL, "no-store"),
            (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (header::REFERRER_POLICY, "no-referrer"),
        ] {
            headers.insert(name, HeaderValue::from_static(value));
        }
        if self.status == StatusCode::METHOD_NOT_ALLOWED {
            headers.insert(header::ALLOW, HeaderValue::from_static("GET, HEAD"));
        }
        response
    }
}
