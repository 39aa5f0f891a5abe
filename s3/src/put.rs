//! Writing an object.

use std::collections::BTreeMap;

use cairn_proto::protection::Protection;
use s3s::dto::{ETag, PutObjectInput, PutObjectOutput, Timestamp, TimestampFormat};
use s3s::{S3Request, S3Response, S3Result, s3_error};

use crate::auth::Caller;
use crate::checksum::{set_checksum, type_of};
use crate::directories;
use crate::error::of_key;
use crate::gateway::Gateway;
use crate::object_record::{EMPTY_ETAG, ObjectRecord};
use crate::place::{Condition, Rules, place};
use crate::receive::{Body, Received, policy_at, receive};
use crate::rights::Wanted;
use crate::rights::canned::Private;
use crate::tags;

/// Maximum size of the metadata of an object, names and values together, in bytes.
const MAX_METADATA: usize = 2 << 10;

/// What a client says about a new object.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Description {
    /// Standard headers by their names in lower case.
    pub headers: BTreeMap<String, String>,
    /// Metadata of the user.
    pub metadata: BTreeMap<String, String>,
    /// Tags.
    pub tags: BTreeMap<String, String>,
}

/// Takes the description out of an input.
macro_rules! description {
    ($input:expr) => {
        $crate::put::Description::new(
            [
                ("cache-control", $input.cache_control.take()),
                ("content-disposition", $input.content_disposition.take()),
                ("content-encoding", $input.content_encoding.take()),
                ("content-language", $input.content_language.take()),
                ("content-type", $input.content_type.take()),
                ("expires", $input.expires.take().as_ref().and_then($crate::put::http_date)),
            ],
            $input.metadata.take(),
            $input.tagging.take().as_deref(),
        )
    };
}
pub(crate) use description;

/// Returns a time as a header has it.
pub fn http_date(time: &Timestamp) -> Option<String> {
    let mut text = Vec::new();
    time.format(TimestampFormat::HttpDate, &mut text).ok()?;
    String::from_utf8(text).ok()
}

impl Description {
    /// Checks a description.
    pub fn new(
        headers: [(&str, Option<String>); 6],
        metadata: Option<s3s::dto::Metadata>,
        tagging: Option<&str>,
    ) -> S3Result<Description> {
        let metadata: BTreeMap<String, String> = metadata.unwrap_or_default().into_iter().collect();
        if metadata.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > MAX_METADATA {
            return Err(s3_error!(
                MetadataTooLarge,
                "Your metadata headers exceed the maximum allowed metadata size."
            ));
        }
        let present = headers.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
        // The library has taken the signatures from between the bytes.
        let present = present.filter_map(|(name, value)| match name.as_str() {
            "content-encoding" => without_chunks(&value).map(|value| (name, value)),
            _ => Some((name, value)),
        });
        let tags = tagging.map(tags::parse_header).transpose()?.unwrap_or_default();
        Ok(Description { headers: present.collect(), metadata, tags })
    }

    /// Returns the record of an object with this description.
    pub fn record(self) -> ObjectRecord {
        let Description { headers, metadata, tags } = self;
        ObjectRecord { headers, metadata, tags, ..ObjectRecord::default() }
    }
}

/// Removes `aws-chunked`, which is about the request and not about the object.
fn without_chunks(encoding: &str) -> Option<String> {
    let rest: Vec<&str> =
        encoding.split(',').map(str::trim).filter(|part| !matches!(*part, "" | "aws-chunked")).collect();
    (!rest.is_empty()).then(|| rest.join(","))
}

/// Rejects what the cluster cannot do and the client would rely on.
macro_rules! reject_unsupported {
    ($input:expr) => {
        if $input.sse_customer_algorithm.is_some()
            || $input.server_side_encryption.is_some()
            || $input.object_lock_mode.is_some()
            || $input.object_lock_legal_hold_status.is_some()
            || $input.website_redirect_location.is_some()
        {
            return Err(s3s::s3_error!(
                NotImplemented,
                "Encryption by the server, object locks and redirects are not supported."
            ));
        }
    };
}
pub(crate) use reject_unsupported;

/// Returns the record of received content with this description.
pub fn record_of(description: Description, received: &Received) -> ObjectRecord {
    let etag = format!("{:032x}", u128::from_be_bytes(received.md5));
    let checksum = Some(received.checksum.clone());
    ObjectRecord { size: received.size, etag, checksum, ..description.record() }
}

/// Writes an object.
pub async fn put(
    gateway: &Gateway,
    mut request: S3Request<PutObjectInput>,
) -> S3Result<S3Response<PutObjectOutput>> {
    let caller = Caller::of(&request)?;
    let private = Private::is_in(&request);
    let input = &mut request.input;
    reject_unsupported!(input);
    if input.write_offset_bytes.is_some() {
        return Err(s3_error!(NotImplemented, "Nothing can be appended to an object."));
    }
    let to = gateway.buckets.object(&input.bucket, &input.key).map_err(of_key)?;
    let condition = Condition::of(input.if_match.take(), input.if_none_match.take())?;
    let description = description!(input)?;
    if !to.is_directory || input.content_length != Some(0) {
        gateway.check_writable(&caller, &to).await?;
    }
    let body = Body {
        stream: input.body.take(),
        length: input.content_length,
        md5: input.content_md5.take(),
        headers: &request.headers,
        trailers: request.trailing_headers.take(),
    };
    let received = receive(gateway, &caller, body, None, policy_at(gateway, &to).await?).await?;
    if to.is_directory {
        let size = received.size;
        received.content.discard(gateway, &caller).await;
        if size > 0 {
            return Err(s3_error!(
                InvalidArgument,
                "A key with a slash at its end is a directory, and has no content."
            ));
        }
        directories::create(gateway, &caller, &to, private).await?;
        let e_tag = Some(ETag::Strong(EMPTY_ETAG.into()));
        return Ok(S3Response::new(PutObjectOutput { e_tag, ..PutObjectOutput::default() }));
    }
    let record = record_of(description, &received);
    let wanted = Wanted { private, sources: Vec::new() };
    let rules = Rules { condition: &condition, wanted: &wanted, also: &[], policy: Protection::Default };
    let record = place(gateway, &caller, received.content, record, &to, rules).await?;
    let mut output = PutObjectOutput { e_tag: Some(ETag::Strong(record.etag)), ..PutObjectOutput::default() };
    set_checksum!(output, Some(&received.checksum));
    output.checksum_type = Some(type_of(&received.checksum));
    Ok(S3Response::new(output))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_of_the_request_is_not_that_of_the_object() {
        assert_eq!(without_chunks("aws-chunked"), None);
        assert_eq!(without_chunks("aws-chunked,gzip").as_deref(), Some("gzip"));
        assert_eq!(without_chunks("gzip").as_deref(), Some("gzip"));
    }

    #[test]
    fn metadata_has_a_limit() {
        let describe = |length: usize| {
            let metadata = [("k".to_owned(), "x".repeat(length))].into_iter().collect();
            Description::new(Default::default(), Some(metadata), None)
        };
        assert!(describe(MAX_METADATA - 1).is_ok());
        assert_eq!(describe(MAX_METADATA).unwrap_err().code().as_str(), "MetadataTooLarge");
    }
}
