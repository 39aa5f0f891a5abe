//! Settings of a bucket: each is S3's document in an attribute of its directory.
//!
//! Only root can set these attributes, and the gateway does so for the bucket's owner. Others who may write into the bucket
//! could otherwise have the owner's objects expire.

use cairn_proto::ErrorCode;
use cairn_proto::fs::{Attr, NodeRef};
use cairn_proto::path::by_inode;
use s3s::dto::{BucketLifecycleConfiguration, CORSConfiguration, Tagging, VersioningConfiguration};
use s3s::xml;

use crate::call::Call;
use crate::error::{Result, bail, not_configured, s3_error, unless_missing};
use crate::gateway::Gateway;
use crate::key_path::{is_bucket_name, node};
use crate::wire::with_xattr;

/// A document that a bucket may have.
pub trait Setting: xml::Serialize + for<'xml> xml::Deserialize<'xml> {
    /// Its attribute, and the code for a bucket without it.
    const NAMES: (&str, &str);
}

impl Setting for CORSConfiguration {
    const NAMES: (&str, &str) = ("trusted.cairn.s3.cors", "NoSuchCORSConfiguration");
}

impl Setting for BucketLifecycleConfiguration {
    const NAMES: (&str, &str) = ("trusted.cairn.s3.lifecycle", "NoSuchLifecycleConfiguration");
}

impl Setting for Tagging {
    const NAMES: (&str, &str) = ("trusted.cairn.s3.tags", "NoSuchTagSet");
}

impl Setting for VersioningConfiguration {
    const NAMES: (&str, &str) = ("trusted.cairn.s3.versioning", "NoSuchConfiguration");
}

/// Reads a document that the gateway has stored, or that `strict_xml` has returned.
pub fn parse<S: Setting>(document: &[u8]) -> Option<S> {
    S::deserialize(&mut xml::Deserializer::new(document)).ok()
}

/// Returns the attributes of a bucket and one of its settings, both of one moment. `None`: either is missing.
pub async fn find<S: Setting>(gateway: &Gateway, bucket: &str) -> cairn_proto::Result<Option<(Attr, S)>> {
    if !is_bucket_name(bucket) {
        return Ok(None);
    }
    let at = node(&gateway.buckets.bucket(bucket));
    let found = unless_missing(with_xattr(&gateway.root, at, true, 0, S::NAMES.0.as_bytes()).await)?;
    Ok(found.and_then(|(attr, value)| Some((attr, parse(&value?)?))))
}

/// Returns the directory of a call's bucket, if the call is of its owner.
pub async fn owned(call: &Call) -> Result<NodeRef> {
    let attr = call.bucket(0).await?.attr;
    if !call.acts_for(attr.uid) {
        bail!(AccessDenied, "Only the owner of a bucket may use its configuration.");
    }
    Ok(by_inode(attr.inode))
}

/// Returns a setting to the bucket's owner.
pub async fn get<S: Setting>(call: &Call) -> Result<S> {
    owned(call).await?;
    Ok(find(&call.gateway, &call.bucket).await?.ok_or_else(|| not_configured(S::NAMES.1))?.1)
}

/// Stores a setting for the bucket's owner.
pub async fn put<S: Setting, O: Default>(call: &Call, setting: &S) -> Result<O> {
    let (directory, mut value) = (owned(call).await?, Vec::new());
    setting
        .serialize(&mut xml::Serializer::new(&mut value))
        .map_err(|error| s3_error!(error, InternalError))?;
    match call.gateway.root.set_xattr(directory, S::NAMES.0, value).await {
        Err(error) if error.code == ErrorCode::TooLarge => {
            bail!(InvalidRequest, "The document is too large: {error}")
        }
        done => Ok(done.map(|()| O::default())?),
    }
}

/// Removes a setting for the bucket's owner.
pub async fn delete<S: Setting, I, O: Default>(call: &Call, _: I) -> Result<O> {
    remove(call, S::NAMES.0).await
}

/// Removes the attribute with a setting for the bucket's owner.
pub async fn remove<O: Default>(call: &Call, attribute: &'static str) -> Result<O> {
    match call.gateway.root.remove_xattr(owned(call).await?, attribute).await {
        Err(error) if error.code != ErrorCode::NoAttribute => Err(error.into()),
        _ => Ok(O::default()),
    }
}

/// Answers with the empty document that stands for a feature which is turned off.
pub async fn turned_off<I, O: Default>(call: &Call, _: I) -> Result<O> {
    call.bucket(0).await.map(|_| O::default())
}

/// Removes a setting that no bucket has.
pub async fn delete_absent<I, O: Default>(call: &Call, _: I) -> Result<O> {
    owned(call).await.map(|_| O::default())
}
