//! Listing the keys of a bucket.

mod directory;
mod walk;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use cairn_proto::fs::Attr;
use s3s::dto::{
    CommonPrefix, EncodingType, ListObjectVersionsInput, ListObjectVersionsOutput, ListObjectsInput,
    ListObjectsOutput, ListObjectsV2Input, ListObjectsV2Output, Object, ObjectStorageClass, ObjectVersion,
    ObjectVersionStorageClass,
};

use crate::call::Call;
use crate::caller::{Scope, owner};
use crate::error::{Result, bail, needs_key, s3_error};
use crate::lookup::READ;
use crate::object_record::{ObjectRecord, timestamp};
use crate::understood::check_version;
use crate::wire::Entry;
use directory::ClusterReader;
use walk::Walk;

/// Maximum number of keys and prefixes in a response, as in AWS.
const MAX_KEYS: usize = 1000;
/// Maximum length of a key in a request, in bytes, as in AWS. A longer path could be listed, and not read.
const MAX_KEY_BYTES: usize = 1024;
/// The only version of an object.
const VERSION: &str = "null";
/// The delimiter that directories have anyway.
const SLASH: &str = "/";

/// A part of a listing, with what it takes to go on.
struct KeyPage {
    objects: Vec<(String, Entry)>,
    prefixes: Vec<String>,
    /// The last key or prefix, if there are more.
    next: Option<String>,
}

/// What a client wants to see.
struct KeyQuery<'a> {
    prefix: &'a str,
    delimiter: Option<&'a str>,
    after: Option<&'a str>,
    limit: usize,
}

impl<'a> KeyQuery<'a> {
    /// Takes the parameters of a request. An empty one is none.
    fn new([prefix, delimiter, after]: [&'a Option<String>; 3], wanted: Option<i32>) -> Result<KeyQuery<'a>> {
        let given = |text: &'a Option<String>| text.as_deref().filter(|text| !text.is_empty());
        Ok(KeyQuery {
            prefix: given(prefix).unwrap_or_default(),
            delimiter: given(delimiter),
            after: given(after),
            limit: limit(wanted)?,
        })
    }
}

/// Returns the first keys that a query wants.
async fn keys(call: &Call, query: &KeyQuery<'_>) -> Result<KeyPage> {
    // The prefix that counts is the one that is listed, however the request has spelled it.
    if matches!(&call.caller.scope, Scope::Published(publication) if !publication.lists(query.prefix)) {
        return Err(needs_key());
    }
    call.bucket(READ).await?;

    let top = &query.prefix[..query.prefix.rfind('/').map_or(0, |slash| slash + 1)];
    // One more key tells whether there are more.
    let reader = ClusterReader { call, top, page_size: query.limit as u32 + 1 };
    let mut page = KeyPage { objects: Vec::new(), prefixes: Vec::new(), next: None };
    // No key begins with what is no path.
    if query.limit == 0 || !top.is_empty() && call.gateway.buckets.object(&call.bucket, top).is_err() {
        return Ok(page);
    }
    let enters = query.delimiter != Some(SLASH);
    let mut walk = Walk::new(&reader, query.prefix, query.after, enters);
    let mut last = query.after.map(str::to_owned);
    while let Some(item) = walk.next().await? {
        let delimiter = query.delimiter.filter(|_| enters);
        let group = delimiter.and_then(|delimiter| group(&item.key, query.prefix, delimiter));
        let key = group.clone().unwrap_or_else(|| item.key.clone());
        let past = group.as_ref().map(|group| format!("{group}{}", char::MAX));
        if let Some(past) = past.filter(|past| *past > item.key) {
            // The other keys with this prefix are passed over, and not read.
            walk = Walk::new(&reader, query.prefix, Some(&past), enters);
        }
        if item.key.len() > MAX_KEY_BYTES {
            call.gateway.metrics.omitted(1);
            continue;
        }
        // The last page may have ended with this prefix; the start may lie in this directory, behind all its keys.
        let has_start = item.entry.is_none() && query.after.is_some_and(|after| after.starts_with(&key));
        if last.as_ref() == Some(&key)
            || has_start && Walk::new(&reader, &key, query.after, true).next().await?.is_none()
        {
            continue;
        }
        if page.objects.len() + page.prefixes.len() == query.limit {
            page.next = last;
            break;
        }
        last = Some(key.clone());
        match (group, item.entry) {
            (None, Some(entry)) => page.objects.push((key, entry)),
            _ => page.prefixes.push(key),
        }
    }
    Ok(page)
}

/// Returns the common prefix that a key belongs to: up to the first delimiter after the prefix of the query.
pub fn group(key: &str, prefix: &str, delimiter: &str) -> Option<String> {
    let end = key[prefix.len()..].find(delimiter)?;
    Some(key[..prefix.len() + end + delimiter.len()].to_owned())
}

/// Returns a text as the client wants it encoded.
pub fn encoded(text: String, encoding: Option<&EncodingType>) -> String {
    if encoding.is_some_and(|encoding| !encoding.as_str().is_empty()) {
        crate::query::encoded(&text)
    } else {
        text
    }
}

fn shown(objects: Vec<(String, Entry)>, encoding: Option<&EncodingType>, with_owner: bool) -> Vec<Object> {
    let object = |(key, entry): (String, Entry)| {
        let is_file = !key.ends_with('/');
        let attr = Attr { size: if is_file { entry.attr.size } else { 0 }, ..entry.attr };
        let record = ObjectRecord::of(&attr, Some(&entry.value));
        Object {
            key: Some(encoded(key, encoding)),
            size: i64::try_from(attr.size).ok(),
            e_tag: record.tag(),
            last_modified: Some(timestamp(attr.mtime_ns)),
            owner: with_owner.then(|| owner(attr.uid)),
            storage_class: Some(ObjectStorageClass::from_static(record.class(&attr))),
            ..Object::default()
        }
    };
    objects.into_iter().map(object).collect()
}

/// Returns prefixes as a response has them.
pub fn common(prefixes: Vec<String>, encoding: Option<&EncodingType>) -> Vec<CommonPrefix> {
    prefixes.into_iter().map(|prefix| CommonPrefix { prefix: Some(encoded(prefix, encoding)) }).collect()
}

/// Returns the number of entries of a response.
pub fn limit(wanted: Option<i32>) -> Result<usize> {
    let Ok(wanted) = wanted.map_or(Ok(MAX_KEYS), usize::try_from) else {
        bail!(InvalidArgument, "The number of entries cannot be negative.");
    };
    Ok(wanted.min(MAX_KEYS))
}

/// Lists keys, version 1 of the operation.
pub async fn list(call: &Call, input: ListObjectsInput) -> Result<ListObjectsOutput> {
    let encoding = input.encoding_type.as_ref();
    let query = KeyQuery::new([&input.prefix, &input.delimiter, &input.marker], input.max_keys)?;
    let page = keys(call, &query).await?;
    let encode = |text: String| encoded(text, encoding);
    // Some SDKs decode the prefix and others do not, so it is encoded only where it has to be.
    let needs_encoding =
        query.prefix.contains(|letter| matches!(letter, '%' | '+' | '\0'..='\x08' | '\x0b'..='\x1f'));
    Ok(ListObjectsOutput {
        is_truncated: Some(page.next.is_some()),
        next_marker: page.next.map(encode),
        max_keys: i32::try_from(query.limit).ok(),
        contents: Some(shown(page.objects, encoding, true)),
        common_prefixes: Some(common(page.prefixes, encoding)),
        prefix: Some(if needs_encoding { encode(query.prefix.into()) } else { query.prefix.into() }),
        marker: Some(encode(input.marker.clone().unwrap_or_default())),
        delimiter: query.delimiter.map(String::from).map(encode),
        encoding_type: input.encoding_type.clone(),
        name: Some(input.bucket),
        request_charged: None,
    })
}

/// Lists keys, version 2 of the operation.
pub async fn list_v2(call: &Call, input: ListObjectsV2Input) -> Result<ListObjectsV2Output> {
    let encoding = input.encoding_type.as_ref();
    let token = input.continuation_token.as_deref().map(from_token).transpose()?;
    let after = token.filter(|token| !token.is_empty()).or(input.start_after.clone());
    let query = KeyQuery::new([&input.prefix, &input.delimiter, &after], input.max_keys)?;
    let page = keys(call, &query).await?;
    let encode = |text: String| encoded(text, encoding);
    Ok(ListObjectsV2Output {
        is_truncated: Some(page.next.is_some()),
        next_continuation_token: page.next.as_deref().map(to_token),
        continuation_token: input.continuation_token.clone(),
        max_keys: i32::try_from(query.limit).ok(),
        key_count: i32::try_from(page.objects.len() + page.prefixes.len()).ok(),
        contents: Some(shown(page.objects, encoding, input.fetch_owner.unwrap_or(false))),
        common_prefixes: Some(common(page.prefixes, encoding)),
        prefix: Some(encode(input.prefix.clone().unwrap_or_default())),
        start_after: input.start_after.clone().map(encode),
        delimiter: query.delimiter.map(String::from).map(encode),
        encoding_type: input.encoding_type.clone(),
        name: Some(input.bucket),
        request_charged: None,
    })
}

/// Lists keys as versions: each has one.
pub async fn list_versions(call: &Call, input: ListObjectVersionsInput) -> Result<ListObjectVersionsOutput> {
    check_version(input.version_id_marker.as_deref())?;
    let encoding = input.encoding_type.as_ref();
    let query = KeyQuery::new([&input.prefix, &input.delimiter, &input.key_marker], input.max_keys)?;
    let page = keys(call, &query).await?;
    let encode = |text: &str| encoded(text.into(), encoding);
    let version = |Object { key, size, e_tag, last_modified, owner, storage_class, .. }| ObjectVersion {
        key,
        size,
        e_tag,
        last_modified,
        owner,
        version_id: Some(VERSION.into()),
        is_latest: Some(true),
        storage_class: storage_class.map(|class| ObjectVersionStorageClass::from(class.as_str().to_owned())),
        ..ObjectVersion::default()
    };
    Ok(ListObjectVersionsOutput {
        is_truncated: Some(page.next.is_some()),
        next_key_marker: page.next.as_deref().map(encode),
        next_version_id_marker: page.next.map(|_| VERSION.into()),
        max_keys: i32::try_from(query.limit).ok(),
        versions: Some(shown(page.objects, encoding, true).into_iter().map(version).collect()),
        common_prefixes: Some(common(page.prefixes, encoding)),
        prefix: Some(encode(query.prefix)),
        key_marker: Some(encode(query.after.unwrap_or_default())),
        version_id_marker: Some(input.version_id_marker.clone().unwrap_or_default()),
        delimiter: query.delimiter.map(encode),
        encoding_type: input.encoding_type.clone(),
        name: Some(input.bucket.clone()),
        ..ListObjectVersionsOutput::default()
    })
}

/// Returns the token with which a client goes on: the last key, which any gateway understands.
fn to_token(last: &str) -> String {
    BASE64.encode(last)
}

fn from_token(token: &str) -> Result<String> {
    let key = BASE64.decode(token).ok().and_then(|key| String::from_utf8(key).ok());
    key.ok_or_else(|| s3_error!(InvalidArgument, "The continuation token provided is incorrect"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_and_encodings_are_taken_back() {
        assert_eq!(from_token(&to_token("a/ä b")).unwrap(), "a/ä b");
        assert_eq!(from_token("?").unwrap_err().code(), "InvalidArgument");
        let url = EncodingType::from_static(EncodingType::URL);
        assert_eq!(encoded("a/b c+ä%".into(), Some(&url)), "a/b%20c%2B%C3%A4%25");
        assert_eq!(encoded("a b".into(), None), "a b");
    }

    #[test]
    fn keys_are_put_together_at_any_delimiter() {
        let of = group;
        assert_eq!(of("a-b-c", "", "-").as_deref(), Some("a-"));
        assert_eq!(of("a-b-c", "a-", "-").as_deref(), Some("a-b-"));
        assert_eq!(of("x/yz", "", "yz").as_deref(), Some("x/yz"));
        assert_eq!(of("abc", "", "-"), None);
    }
}
