//! Writing an object.

use http::HeaderMap;
use s3s::dto::{Metadata, PutObjectInput, PutObjectOutput};

use crate::call::Call;
use crate::checksum::set_checksum;
use crate::error::{Result, bail, content_for_directory};
use crate::headers::header_text;
use crate::object_record::{ObjectRecord, STORED_HEADERS};
use crate::place::place;
use crate::quota::Charge;
use crate::receive::{check_class, policy_at, receive};
use crate::rights::Canned;
use crate::{directories, storage_class, tags};

/// Maximum size of the metadata of an object, names and values together, in bytes.
const MAX_METADATA: usize = 2 << 10;
/// Maximum size of a standard header that an object keeps, in bytes.
const MAX_HEADER: usize = 8 << 10;

/// Returns a record with what a client says about a new object: its standard headers, metadata, tags and class.
pub fn description(headers: &HeaderMap, metadata: Option<Metadata>) -> Result<ObjectRecord> {
    let mut record =
        ObjectRecord { metadata: metadata.into_iter().flatten().collect(), ..ObjectRecord::default() };
    if record.metadata.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > MAX_METADATA {
        bail!(MetadataTooLarge, "Your metadata headers exceed the maximum allowed metadata size.");
    }
    for name in STORED_HEADERS {
        let value = header_text(headers, name);
        let is_wrong =
            |value: &String| value.contains(char::REPLACEMENT_CHARACTER) || value.len() > MAX_HEADER;
        if value.as_ref().is_some_and(is_wrong) {
            bail!(InvalidArgument, "The header {name} is not UTF-8 of at most {MAX_HEADER} bytes.");
        }
        let value =
            if name == "content-encoding" { value.as_deref().and_then(without_chunks) } else { value };
        record.headers.extend(value.map(|value| (name.to_owned(), value)));
    }
    record.tags = tags::parse_header(&header_text(headers, "x-amz-tagging").unwrap_or_default())?;
    let class = storage_class::named(header_text(headers, storage_class::HEADER).as_deref());
    record.storage_class = class.map(|(name, _)| name.to_owned());
    Ok(record)
}

/// Removes `aws-chunked`, which is about the request and not about the object.
fn without_chunks(encoding: &str) -> Option<String> {
    let rest: Vec<&str> =
        encoding.split(',').filter(|part| !matches!(part.trim(), "" | "aws-chunked")).collect();
    (!rest.is_empty()).then(|| rest.join(",").trim().to_owned())
}

/// Writes an object.
pub async fn put(call: &Call, input: PutObjectInput) -> Result<PutObjectOutput> {
    let (to, description) = (call.path()?, description(&call.headers, input.metadata)?);
    if !to.is_directory || input.content_length != Some(0) {
        call.check_new_content(&to).await?;
    }
    let canned = Canned::of(call, Some(&to)).await?;
    let class = description.storage_class.as_deref();
    check_class(call, &to, class).await?;
    let policy = policy_at(call, &to, class).await?;
    let mut charge = Charge::for_object(call, &to);
    let mut new = receive(call, input.body, description, None, policy, &mut charge).await?;
    new.wanted.canned = canned;
    let record = &new.record;
    let mut output =
        PutObjectOutput { e_tag: record.tag(), checksum_type: record.checksum_type(), ..Default::default() };
    set_checksum!(output, &record.checksum);
    match to.is_directory {
        true if record.size > 0 => return Err(content_for_directory()),
        true => directories::create(call, &to, new.record, canned).await?,
        false => _ = place(call, new.with_class_policy(policy), &to).await?,
    }
    Ok(output)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_of_the_request_is_not_that_of_the_object() {
        assert_eq!(without_chunks("aws-chunked"), None);
        assert_eq!(without_chunks("aws-chunked,gzip").as_deref(), Some("gzip"));
        assert_eq!(without_chunks("deflate, gzip").as_deref(), Some("deflate, gzip"));
    }

    #[test]
    fn metadata_has_a_limit() {
        let describe = |length: usize| {
            let metadata = [("k".to_owned(), "x".repeat(length))].into_iter().collect();
            description(&HeaderMap::new(), Some(metadata))
        };
        assert!(describe(MAX_METADATA - 1).is_ok());
        assert_eq!(describe(MAX_METADATA).unwrap_err().code(), "MetadataTooLarge");
    }
}
