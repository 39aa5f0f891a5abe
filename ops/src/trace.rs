//! Traces: exports the spans of this process to a collector.
//!
//! The format is OTLP over HTTP with JSON bodies, which every collector accepts at port 4318 (the protocol's
//! specification: OpenTelemetry Protocol 1.x, section "OTLP/HTTP"). A request is a trace: the request itself
//! is its root span, and every part of it, in any process, a span below. No request waits for a collector:
//! spans that it does not accept in time are dropped, and counted.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use cairn_host::trace::{self, RequestId, Span, SpanExporter};
use cairn_proto::units;
use http::header::{CONTENT_TYPE, HOST};
use http::{Method, Request, Uri};
use http_body_util::Full;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

/// Maximum number of spans that wait to be sent.
const MAX_QUEUED_SPANS: usize = 8192;
/// Maximum number of spans in one message.
const BATCH_SPANS: usize = 1024;
/// Time for which a span is delayed for batching.
const BATCH_DELAY: Duration = Duration::from_secs(1);
/// Timeout for sending one message to a collector.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for which a command that is done waits for the collector.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(500);
/// Minimum time between two warnings about a collector that does not accept traces.
const WARN_INTERVAL: Duration = Duration::from_secs(60);
/// Path of the collector's API, unless the address has another one.
const DEFAULT_PATH: &str = "/v1/traces";

/// Numbers of the protocol: `SpanKind` INTERNAL and SERVER, `StatusCode` ERROR.
const INTERNAL: u8 = 1;
const SERVER: u8 = 2;
const ERROR: u8 = 2;

/// Settings for logging slow requests and for exporting traces.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tracing {
    /// Duration from which a span is logged. Zero: none is.
    pub slow: Duration,
    /// Address of a collector, `http://HOST:PORT`; empty: there is none.
    pub collector: String,
    /// One in this many requests is exported, the same ones by every process. 0 means the same as 1.
    pub one_of: u64,
}

/// Starts recording spans, as `service` on `instance`. Must be called within a runtime.
pub fn start(tracing: &Tracing, service: &str, instance: &str) -> Result<(), String> {
    if tracing.collector.is_empty() {
        trace::enable(tracing.slow, None);
        return Ok(());
    }
    let collector = OtlpEndpoint::parse(&tracing.collector)?;
    let (queue, queued) = mpsc::channel(MAX_QUEUED_SPANS);
    let left_out = Arc::new(AtomicU64::new(0));
    if OUTGOING.set(queue.clone()).is_err() {
        return Ok(());
    }
    let sink = Queue { queue, one_of: tracing.one_of.max(1), left_out: left_out.clone() };
    let resource = resource(service, instance);
    cairn_host::spawn(send_all(collector, resource, queued, left_out));
    trace::enable(tracing.slow, Some(Box::new(sink)));
    Ok(())
}

/// Checks the address of a collector. The error says why it cannot be used.
pub fn check(collector: &str) -> Result<(), String> {
    OtlpEndpoint::parse(collector).map(drop)
}

/// Waits until all spans so far are sent, but only for a short time.
pub async fn flush() {
    let Some(queue) = OUTGOING.get() else { return };
    let (sent, wait) = oneshot::channel();
    let flushed = async {
        if queue.send(Queued::Flush(sent)).await.is_ok() {
            // An error means that the exporter has ended.
            let _ = wait.await;
        }
    };
    let _ = timeout(FLUSH_TIMEOUT, flushed).await;
}

static OUTGOING: OnceLock<mpsc::Sender<Queued>> = OnceLock::new();

enum Queued {
    Span(Span),
    /// A caller waits until all spans before this entry are sent.
    Flush(oneshot::Sender<()>),
}

/// Address of a collector.
#[derive(Debug, PartialEq, Eq)]
struct OtlpEndpoint {
    /// `HOST:PORT`.
    address: String,
    path: String,
}

impl OtlpEndpoint {
    fn parse(text: &str) -> Result<OtlpEndpoint, String> {
        let refuse = |why: &str| Err(format!("the trace collector {text:?}: {why}"));
        let Ok(uri) = text.parse::<Uri>() else { return refuse("not an address such as http://HOST:4318") };
        let (Some("http"), Some(host)) = (uri.scheme_str(), uri.host()) else {
            return refuse("only http:// is spoken; let a collector on this machine pass traces on by TLS");
        };
        let path = if uri.path() == "/" { DEFAULT_PATH } else { uri.path() };
        Ok(OtlpEndpoint {
            address: format!("{host}:{}", uri.port_u16().unwrap_or(4318)),
            path: path.to_owned(),
        })
    }
}

struct Queue {
    queue: mpsc::Sender<Queued>,
    one_of: u64,
    left_out: Arc<AtomicU64>,
}

impl SpanExporter for Queue {
    fn export(&self, span: Span) {
        let wanted = span.request.0.is_multiple_of(self.one_of);
        if wanted && self.queue.try_send(Queued::Span(span)).is_err() {
            self.left_out.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// Sends queued spans until the queue is closed.
async fn send_all(
    collector: OtlpEndpoint,
    resource: Value,
    mut queued: mpsc::Receiver<Queued>,
    left_out: Arc<AtomicU64>,
) {
    let mut warned_at: Option<Instant> = None;
    while let Some(first) = queued.recv().await {
        // Dropping the sender ends the wait of a flush.
        let (batch, _waiting) = gather(first, &mut queued).await;
        if batch.is_empty() {
            continue;
        }
        let body = message(&resource, &batch);
        let sent = timeout(EXPORT_TIMEOUT, post(&collector, body)).await;
        let silent =
            |_| Err(format!("no answer within {}", units::span(EXPORT_TIMEOUT.as_millis() as u64)).into());
        if let Err(why) = sent.unwrap_or_else(silent) {
            left_out.fetch_add(batch.len() as u64, Ordering::Relaxed);
            if warned_at.is_none_or(|at| at.elapsed() >= WARN_INTERVAL) {
                warned_at = Some(Instant::now());
                let (address, left_out) = (&collector.address, left_out.load(Ordering::Relaxed));
                tracing::warn!(address, left_out, "traces rejected by the collector: {why}");
            }
        }
    }
}

/// Gathers the spans of one message: those that arrive within [`BATCH_DELAY`], or before a flush.
async fn gather(
    first: Queued,
    queued: &mut mpsc::Receiver<Queued>,
) -> (Vec<Span>, Option<oneshot::Sender<()>>) {
    let until = Instant::now() + BATCH_DELAY;
    let mut batch = Vec::new();
    let mut next = Some(first);
    while let Some(one) = next {
        match one {
            Queued::Span(span) => batch.push(span),
            Queued::Flush(waiting) => return (batch, Some(waiting)),
        }
        if batch.len() >= BATCH_SPANS {
            break;
        }
        next = tokio::time::timeout_at(until, queued.recv()).await.ok().flatten();
    }
    (batch, None)
}

async fn post(
    collector: &OtlpEndpoint,
    body: Vec<u8>,
) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let stream = cairn_host::net::dial(&collector.address).await?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    let connection = cairn_host::spawn(connection);
    let request = Request::builder()
        .method(Method::POST)
        .uri(&collector.path)
        .header(HOST, &collector.address)
        .header(CONTENT_TYPE, "application/json")
        .body(Full::new(Bytes::from(body)))?;
    let answer = sender.send_request(request).await;
    connection.abort();
    match answer?.status() {
        status if status.is_success() => Ok(()),
        status => Err(format!("it answers {status}").into()),
    }
}

/// Returns the attributes of this process.
fn resource(service: &str, instance: &str) -> Value {
    let attribute = |key: &str, value: &str| json!({"key": key, "value": {"stringValue": value}});
    json!({"attributes": [
        attribute("service.namespace", "cairn"),
        attribute("service.name", service),
        attribute("service.instance.id", instance),
        attribute("service.version", env!("CARGO_PKG_VERSION")),
    ]})
}

/// Returns the body of an `ExportTraceServiceRequest`.
fn message(resource: &Value, spans: &[Span]) -> Vec<u8> {
    let spans: Vec<Value> = spans.iter().map(span_json).collect();
    let scope = json!({"name": "cairn"});
    json!({"resourceSpans": [{"resource": resource, "scopeSpans": [{"scope": scope, "spans": spans}]}]})
        .to_string()
        .into_bytes()
}

/// Converts a span. The request's number is the ID of the trace and of its root span; 64-bit numbers go to
/// the lower half of a trace ID, as in other tracers.
fn span_json(span: &Span) -> Value {
    let began = span.began.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
    let mut value = json!({
        "traceId": format!("{:032x}", span.request.0),
        "spanId": if span.is_root { span.request } else { RequestId::fresh() }.to_string(),
        "name": span.what,
        "kind": if span.is_root { INTERNAL } else { SERVER },
        "startTimeUnixNano": began.to_string(),
        "endTimeUnixNano": (began + span.took.as_nanos()).to_string(),
    });
    if !span.is_root {
        value["parentSpanId"] = span.request.to_string().into();
    }
    if span.failed {
        value["status"] = json!({"code": ERROR});
    }
    value
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    fn span(request: u64, is_root: bool, began: SystemTime) -> Span {
        Span {
            request: RequestId(request),
            what: "create",
            is_root,
            began,
            took: Duration::from_micros(5),
            failed: !is_root,
        }
    }

    #[test]
    fn a_collector_is_an_address() {
        let parsed = OtlpEndpoint::parse("http://localhost:4318").unwrap();
        assert_eq!(parsed, OtlpEndpoint { address: "localhost:4318".into(), path: "/v1/traces".into() });
        let parsed = OtlpEndpoint::parse("http://[::1]/otlp/v1/traces").unwrap();
        assert_eq!(parsed, OtlpEndpoint { address: "[::1]:4318".into(), path: "/otlp/v1/traces".into() });
        for bad in ["", "localhost:4318", "https://collector:4318", "http://"] {
            assert!(OtlpEndpoint::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn parts_of_a_request_are_spans_below_it() {
        let began = UNIX_EPOCH + Duration::from_secs(1);
        let (root, below) = (span_json(&span(0xab, true, began)), span_json(&span(0xab, false, began)));
        assert_eq!(root["traceId"], "000000000000000000000000000000ab");
        assert_eq!(root["spanId"], "00000000000000ab");
        assert_eq!(root["startTimeUnixNano"], "1000000000");
        assert_eq!(root["endTimeUnixNano"], "1000005000");
        assert_eq!(root.get("parentSpanId"), None);
        assert_eq!(below["traceId"], root["traceId"]);
        assert_eq!(below["parentSpanId"], root["spanId"]);
        assert_ne!(below["spanId"], root["spanId"]);
        assert_eq!(below["status"]["code"], ERROR);
    }

    #[tokio::test]
    async fn an_export_is_a_valid_otlp_request() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let collector = OtlpEndpoint::parse(&format!("http://{}", listener.local_addr().unwrap())).unwrap();
        let received = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut received = Vec::new();
            while !received.ends_with(b"]}]}]}") {
                assert_ne!(stream.read_buf(&mut received).await.unwrap(), 0);
            }
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}").await.unwrap();
            String::from_utf8(received).unwrap()
        });
        let spans = [span(1, true, UNIX_EPOCH), span(1, false, UNIX_EPOCH)];
        post(&collector, message(&resource("namenode", "a:1"), &spans)).await.unwrap();
        let received = received.await.unwrap();
        assert!(received.starts_with("POST /v1/traces HTTP/1.1\r\n"), "{received}");
        let body: Value = serde_json::from_str(received.split("\r\n\r\n").nth(1).unwrap()).unwrap();
        let exported = &body["resourceSpans"][0];
        assert_eq!(exported["scopeSpans"][0]["spans"].as_array().unwrap().len(), 2);
        assert_eq!(exported["resource"]["attributes"][1]["value"]["stringValue"], "namenode");
    }

    #[tokio::test]
    async fn spans_are_batched_until_a_flush() {
        let (send, mut queued) = mpsc::channel(16);
        let one = || Queued::Span(span(1, true, UNIX_EPOCH));
        let (sent, _wait) = oneshot::channel();
        for each in [one(), one(), Queued::Flush(sent), one()] {
            send.try_send(each).ok().unwrap();
        }
        let first = queued.recv().await.unwrap();
        let (batch, waiting) = gather(first, &mut queued).await;
        assert_eq!((batch.len(), waiting.is_some()), (2, true));
        drop(send);
        let first = queued.recv().await.unwrap();
        let (batch, waiting) = gather(first, &mut queued).await;
        assert_eq!((batch.len(), waiting.is_some()), (1, false));
    }

    #[tokio::test]
    async fn spans_are_dropped_when_the_queue_is_full() {
        let (queue, mut queued) = mpsc::channel(1);
        let queue = Queue { queue, one_of: 2, left_out: Arc::default() };
        for request in 1..=4 {
            queue.export(span(request, true, UNIX_EPOCH));
        }
        assert!(matches!(queued.recv().await, Some(Queued::Span(span)) if span.request == RequestId(2)));
        assert_eq!(queue.left_out.load(Ordering::Relaxed), 1);
    }
}
