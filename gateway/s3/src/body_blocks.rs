//! The body of a request, in blocks of the size that the cluster stores at a time.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use cairn_proto::limits::MAX_PAYLOAD;
use futures::StreamExt;
use http::StatusCode;
use s3s::dto::StreamingBlob;
use tokio::time::timeout;

use crate::error::{Error, Result, custom, s3_error};
use crate::metrics::Metrics;

/// Time without a byte after which a client is gone.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The rest of a body.
pub struct BodyBlocks<'a> {
    stream: Option<StreamingBlob>,
    /// Bytes that have arrived and are in no block yet.
    arrived: Bytes,
    /// Length of the last block. Memory for a whole block is reserved only for a client that has sent one.
    last_bytes: usize,
    /// Number of bytes that may still come.
    allowed: u64,
    metrics: &'a Metrics,
}

impl BodyBlocks<'_> {
    /// Begins to read a body of at most `allowed` bytes.
    pub fn new(stream: Option<StreamingBlob>, allowed: u64, metrics: &Metrics) -> BodyBlocks<'_> {
        BodyBlocks { stream, arrived: Bytes::new(), last_bytes: 0, allowed, metrics }
    }

    /// Returns the next [`MAX_PAYLOAD`] bytes; fewer at the end of the body, and none after it.
    pub async fn next(&mut self) -> Result<Bytes> {
        let mut block = BytesMut::with_capacity(self.last_bytes);
        while block.len() < MAX_PAYLOAD && self.has_more().await? {
            let length = self.arrived.len().min(MAX_PAYLOAD - block.len());
            block.extend_from_slice(&self.arrived.split_to(length));
        }
        self.last_bytes = block.len();
        Ok(block.freeze())
    }

    /// Waits for another byte. False: the body has ended, and its signatures are verified.
    pub async fn has_more(&mut self) -> Result<bool> {
        while self.arrived.is_empty() {
            let Some(stream) = &mut self.stream else { return Ok(false) };
            let piece = timeout(IDLE_TIMEOUT, stream.next()).await;
            match piece.map_err(|_| s3_error!(RequestTimeout, "The client has sent nothing for too long."))? {
                Some(piece) => self.arrived = piece.map_err(|error| broken_off(error.as_ref()))?,
                None => self.stream = None,
            }
            let too_long = || s3_error!(IncompleteBody, "The body is longer than its headers say.");
            self.allowed = self.allowed.checked_sub(self.arrived.len() as u64).ok_or_else(too_long)?;
            self.metrics.written(self.arrived.len());
        }
        Ok(true)
    }
}

/// Returns the error for a body that ended with one. Its cause may lie below several streams, whose texts repeat it.
pub fn broken_off(error: &(dyn std::error::Error + Send + Sync)) -> Error {
    let cause = error.to_string();
    if cause.contains("Sha256Mismatch") {
        let message = "The provided 'x-amz-content-sha256' header does not match what was computed.";
        custom("XAmzContentSHA256Mismatch", StatusCode::BAD_REQUEST, message)
    } else if cause.contains("EntityTooLarge") {
        s3_error!(EntityTooLarge, "The file is larger than the policy of the form allows.")
    } else if cause.contains("EntityTooSmall") {
        s3_error!(EntityTooSmall, "The file is smaller than the policy of the form allows.")
    } else if cause.contains("SlowDown") {
        crate::memory::exhausted()
    } else if cause.contains("length limit exceeded")
        || cause.contains("exceeds limit") && cause.contains("body size")
    {
        s3_error!(MaxMessageLengthExceeded, "The document is too large: {cause}")
    } else if cause.contains("SignatureMismatch") {
        s3_error!(SignatureDoesNotMatch, "The signature of a chunk does not match its content.")
    } else if cause.contains("FormatError") || cause.contains("TooLarge") || cause.contains("TooMany") {
        s3_error!(
            InvalidRequest,
            "The body is not in the format aws-chunked, or a chunk is too large: {cause}"
        )
    } else {
        s3_error!(IncompleteBody, "The request ended before its body was complete: {cause}")
    }
}

#[cfg(test)]
mod tests {
    use s3s::stream::aws_chunked_stream::AwsChunkedStreamError;
    use s3s::stream::upload_stream::UploadStreamError;

    use super::*;

    #[tokio::test]
    async fn pieces_of_any_size_become_whole_blocks() {
        let pieces = [7, 0, 2 * MAX_PAYLOAD, 3].map(|length| Bytes::from(vec![length as u8; length]));
        let stream = StreamingBlob::wrap(futures::stream::iter(pieces.clone().map(Ok::<_, std::io::Error>)));
        let metrics = Metrics::default();
        let mut body = BodyBlocks::new(Some(stream), u64::MAX, &metrics);
        for expected in pieces.concat().chunks(MAX_PAYLOAD) {
            assert!(body.has_more().await.unwrap());
            assert!(body.next().await.unwrap() == expected);
        }
        assert!(!body.has_more().await.unwrap() && body.next().await.unwrap().is_empty());
    }

    #[test]
    fn a_body_that_breaks_off_has_the_code_of_its_cause() {
        let code = |cause: &str| broken_off(&std::io::Error::other(cause.to_owned())).code().to_owned();
        assert_eq!(code("UploadStreamError: Sha256Mismatch"), "XAmzContentSHA256Mismatch");
        assert_eq!(code("AwsChunkedStreamError: SignatureMismatch"), "SignatureDoesNotMatch");
        assert_eq!(code("AwsChunkedStreamError: FormatError"), "InvalidRequest");
        assert_eq!(code("connection closed before message completed"), "IncompleteBody");
    }

    #[test]
    fn the_errors_of_the_library_have_the_texts_that_are_matched() {
        assert_eq!(broken_off(&UploadStreamError::Sha256Mismatch).code(), "XAmzContentSHA256Mismatch");
        assert_eq!(broken_off(&UploadStreamError::Incomplete).code(), "IncompleteBody");
        assert_eq!(
            broken_off(&s3s::BodySizeLimitExceeded { size: 2, limit: 1 }).code(),
            "MaxMessageLengthExceeded"
        );
        for (error, code) in [
            (AwsChunkedStreamError::SignatureMismatch, "SignatureDoesNotMatch"),
            (AwsChunkedStreamError::FormatError, "InvalidRequest"),
            (AwsChunkedStreamError::ChunkDataTooLarge(2, 1), "InvalidRequest"),
            (AwsChunkedStreamError::TrailersTooLarge(2, 1), "InvalidRequest"),
            (AwsChunkedStreamError::TooManyTrailerHeaders(2, 1), "InvalidRequest"),
            (AwsChunkedStreamError::Incomplete, "IncompleteBody"),
            (AwsChunkedStreamError::LengthMismatch, "IncompleteBody"),
            (AwsChunkedStreamError::Underlying("SlowDown".into()), "SlowDown"),
        ] {
            assert_eq!(broken_off(&error).code(), code, "{error}");
        }
    }
}
