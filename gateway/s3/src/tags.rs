//! Tags of objects and buckets.

use std::collections::BTreeMap;

use s3s::dto::{
    DeleteObjectTaggingInput, DeleteObjectTaggingOutput, GetBucketTaggingInput, GetBucketTaggingOutput,
    GetObjectTaggingInput, GetObjectTaggingOutput, PutBucketTaggingInput, PutBucketTaggingOutput,
    PutObjectTaggingInput, PutObjectTaggingOutput, Tag, Tagging,
};

use crate::bucket_settings;
use crate::call::Call;
use crate::error::{Result, bail};
use crate::lookup::Object;
use crate::query::{decoded, pairs};

/// Maximum number of tags, and lengths of their names and values in characters, as in AWS.
const MAX_TAGS: usize = 10;
const MAX_NAME: usize = 128;
const MAX_VALUE: usize = 256;
/// Maximum number of tags of a bucket, as in AWS.
const MAX_BUCKET_TAGS: usize = 50;

type Tags = BTreeMap<String, String>;

/// Reads the header `x-amz-tagging`: pairs as in the query of a URL.
pub fn parse_header(text: &str) -> Result<Tags> {
    let pairs = pairs(text).map(|(name, value)| Some((decoded(name)?, decoded(value)?)));
    let Some(pairs) = pairs.collect() else {
        bail!(InvalidArgument, "The header x-amz-tagging is not UTF-8, encoded as the query of a URL.");
    };
    check(pairs, MAX_TAGS)
}

/// Returns the names and values of a document.
pub fn pairs_of(tagging: &Tagging) -> Vec<(String, String)> {
    let pair = |tag: &Tag| (tag.key.clone().unwrap_or_default(), tag.value.clone().unwrap_or_default());
    tagging.tag_set.iter().map(pair).collect()
}

fn check(pairs: Vec<(String, String)>, most: usize) -> Result<Tags> {
    if pairs.len() > most {
        bail!(InvalidTag, "There can be at most {most} tags.");
    }
    let mut tags = Tags::new();
    for (name, value) in pairs {
        if name.is_empty() || name.chars().count() > MAX_NAME || value.chars().count() > MAX_VALUE {
            bail!(InvalidTag, "The name or the value of a tag is empty or too long.");
        }
        if tags.insert(name, value).is_some() {
            bail!(InvalidTag, "Cannot provide multiple Tags with the same key");
        }
    }
    Ok(tags)
}

/// Returns the tags of an object.
pub async fn get(call: &Call, _: GetObjectTaggingInput) -> Result<GetObjectTaggingOutput> {
    let object = call.object().await?;
    let tag = |(key, value)| Tag { key: Some(key), value: Some(value) };
    let tag_set = object.record.tags.into_iter().map(tag).collect();
    Ok(GetObjectTaggingOutput { tag_set, version_id: None })
}

/// Replaces the tags of an object.
pub async fn put(call: &Call, input: PutObjectTaggingInput) -> Result<PutObjectTaggingOutput> {
    set(call, check(pairs_of(&input.tagging), MAX_TAGS)?).await
}

/// Removes the tags of an object.
pub async fn delete(call: &Call, _: DeleteObjectTaggingInput) -> Result<DeleteObjectTaggingOutput> {
    set(call, Tags::new()).await
}

async fn set<O: Default>(call: &Call, tags: Tags) -> Result<O> {
    let change = |object: &mut Object| {
        object.record.tags.clone_from(&tags);
        Ok(Vec::new())
    };
    call.update(change).await
}

/// Returns the tags of a bucket.
pub async fn get_of_bucket(call: &Call, _: GetBucketTaggingInput) -> Result<GetBucketTaggingOutput> {
    let Tagging { tag_set } = bucket_settings::get(call).await?;
    Ok(GetBucketTaggingOutput { tag_set })
}

/// Replaces the tags of a bucket.
pub async fn put_on_bucket(call: &Call, input: PutBucketTaggingInput) -> Result<PutBucketTaggingOutput> {
    check(pairs_of(&input.tagging), MAX_BUCKET_TAGS)?;
    bucket_settings::put(call, &input.tagging).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_come_as_a_query() {
        let tags = parse_header("a=1&b%20c=%C3%A4+x&d").unwrap();
        let pairs: Vec<_> = tags.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        assert_eq!(pairs, [("a", "1"), ("b c", "ä x"), ("d", "")]);
        for bad in ["a=%f", "a=%zz", "a=%+f", "a=%ff", "=x", "a=1&a=2", &"x=1&".repeat(11)] {
            assert!(parse_header(bad).is_err(), "{bad}");
        }
    }
}
