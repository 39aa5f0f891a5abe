//! Reading and setting the headers of requests and responses.

use http::{HeaderMap, HeaderName, HeaderValue};
use s3s::TrailingHeaders;

use crate::error::{Result, s3_error};

/// All headers of a request, and its trailers.
#[derive(Clone)]
pub struct Sent {
    /// The headers.
    pub headers: HeaderMap,
    /// The trailers, once the body was read.
    pub trailers: Option<TrailingHeaders>,
}

/// Sets a header to a text of a client.
pub fn set_header(headers: &mut HeaderMap, name: &str, value: &str) -> Result<()> {
    let pair = name.parse::<HeaderName>().ok().zip(HeaderValue::from_bytes(value.as_bytes()).ok());
    let (name, value) =
        pair.ok_or_else(|| s3_error!(InvalidArgument, "No header can be made of {name:?}."))?;
    headers
        .try_insert(name, value)
        .map(drop)
        .map_err(|_| s3_error!(InvalidArgument, "There are too many headers."))
}

/// Returns the text of a header, with commas between its lines. `None`: it is missing or empty.
pub fn header_text(headers: &HeaderMap, name: &str) -> Option<String> {
    let lines: Vec<_> =
        headers.get_all(name).iter().map(|line| String::from_utf8_lossy(line.as_bytes())).collect();
    Some(lines.join(",")).filter(|text| !text.is_empty())
}

/// Returns the length of the content that a request announces.
pub fn content_length(headers: &HeaderMap) -> Option<u64> {
    header_text(headers, "content-length")?.parse().ok()
}
