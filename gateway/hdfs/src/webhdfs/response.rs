//! Responses as HDFS sends them.

use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use http::{HeaderValue, Response, StatusCode, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Empty, Full, StreamBody};
use hyper::body::Frame;
use serde_json::{Value, json};

use crate::exception::Exception;

/// The body of a response. An error ends the connection, so that the client knows that something is missing.
pub type Body = UnsyncBoxBody<Bytes, cairn_proto::Error>;

/// Media type of content, and of responses without any.
const OCTET_STREAM: &str = "application/octet-stream";
/// Media type of results.
const JSON: &str = "application/json";

fn never(error: !) -> cairn_proto::Error {
    match error {}
}

/// Returns a response with a body that is complete.
pub fn document(status: StatusCode, kind: &'static str, content: impl Into<Bytes>) -> Response<Body> {
    let content = content.into();
    let length = content.len() as u64;
    with_length(length, response(status, kind, Full::new(content).map_err(never).boxed_unsync()))
}

fn with_length(length: u64, mut response: Response<Body>) -> Response<Body> {
    response.headers_mut().insert(header::CONTENT_LENGTH, length.into());
    response
}

/// Returns a result.
pub fn result(value: &Value) -> Response<Body> {
    document(StatusCode::OK, JSON, value.to_string())
}

/// Returns the response of an operation without a result.
pub fn done() -> Response<Body> {
    response(StatusCode::OK, OCTET_STREAM, Empty::new().map_err(never).boxed_unsync())
}

/// Returns a result that is sent piece by piece.
pub fn results(pieces: impl Stream<Item = cairn_proto::Result<Bytes>> + Send + 'static) -> Response<Body> {
    response(StatusCode::OK, JSON, streamed(pieces))
}

/// Returns a text that is sent piece by piece.
pub fn text(pieces: impl Stream<Item = cairn_proto::Result<Bytes>> + Send + 'static) -> Response<Body> {
    response(StatusCode::OK, "text/plain; charset=utf-8", streamed(pieces))
}

/// Returns `length` bytes of a file.
pub fn content(
    length: u64,
    pieces: impl Stream<Item = cairn_proto::Result<Bytes>> + Send + 'static,
) -> Response<Body> {
    with_length(length, response(StatusCode::OK, OCTET_STREAM, streamed(pieces)))
}

/// Returns a response that names another place.
pub fn elsewhere(status: StatusCode, location: &str) -> Response<Body> {
    let mut response = response(status, OCTET_STREAM, Empty::new().map_err(never).boxed_unsync());
    // The location consists of parts of a request that was a valid one. It can have unescaped UTF-8.
    if let Ok(location) = HeaderValue::from_bytes(location.as_bytes()) {
        response.headers_mut().insert(header::LOCATION, location);
    }
    response
}

/// Returns the response for an exception.
pub fn failure(exception: &Exception) -> Response<Body> {
    let Exception { class, message } = exception;
    let short = class.rsplit(['.', '$']).next().unwrap_or(class);
    let value =
        json!({ "RemoteException": { "exception": short, "javaClassName": class, "message": message } });
    document(status_of(class), JSON, value.to_string())
}

/// Returns the status that HDFS has for a Java class and those that it extends.
fn status_of(class: &str) -> StatusCode {
    match class {
        "java.io.FileNotFoundException" => StatusCode::NOT_FOUND,
        "java.lang.IllegalArgumentException"
        | "java.lang.UnsupportedOperationException"
        | "org.apache.hadoop.HadoopIllegalArgumentException"
        | "org.apache.hadoop.fs.InvalidPathException" => StatusCode::BAD_REQUEST,
        _ => StatusCode::FORBIDDEN,
    }
}

fn streamed(pieces: impl Stream<Item = cairn_proto::Result<Bytes>> + Send + 'static) -> Body {
    StreamBody::new(pieces.map_ok(Frame::data)).boxed_unsync()
}

fn response(status: StatusCode, kind: &'static str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let headers = response.headers_mut();
    for (name, value) in [
        (header::CONTENT_TYPE, kind),
        (header::CACHE_CONTROL, "no-cache"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn content_of(response: Response<Body>) -> String {
        String::from_utf8(response.into_body().collect().await.unwrap().to_bytes().into()).unwrap()
    }

    #[tokio::test]
    async fn exceptions_have_hdfs_status_and_form() {
        let missing = failure(&Exception::file_not_found("File does not exist: /w/zz"));
        assert_eq!(missing.status(), 404);
        assert_eq!(
            content_of(missing).await,
            r#"{"RemoteException":{"exception":"FileNotFoundException","javaClassName":"java.io.FileNotFoundException","message":"File does not exist: /w/zz"}}"#
        );
        for (exception, status) in [
            (Exception::unsupported(""), 400),
            (Exception::invalid_path(""), 400),
            (Exception::access_control(""), 403),
            (Exception::already_exists(""), 403),
            (Exception::standby(""), 403),
        ] {
            assert_eq!(failure(&exception).status(), status, "{}", exception.class);
        }
    }

    #[test]
    fn a_location_may_have_unescaped_characters() {
        let response = elsewhere(StatusCode::TEMPORARY_REDIRECT, "/webhdfs/v1/café");
        assert_eq!(response.headers()[header::LOCATION].as_bytes(), "/webhdfs/v1/café".as_bytes());
    }

    #[tokio::test]
    async fn no_response_allows_other_origins() {
        for response in [done(), result(&json!({ "boolean": true })), elsewhere(StatusCode::CREATED, "x")] {
            let headers = response.headers();
            assert!(headers.keys().all(|name| !name.as_str().starts_with("access-control")));
            assert_eq!(headers[header::X_CONTENT_TYPE_OPTIONS], "nosniff");
        }
        assert_eq!(done().headers()[header::CONTENT_TYPE], OCTET_STREAM);
    }
}
