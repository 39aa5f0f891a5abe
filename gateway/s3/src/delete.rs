//! Deleting objects.

use std::collections::BTreeMap;

use cairn_proto::ErrorCode;
use cairn_proto::fs::Attr;
use cairn_proto::path::by_inode;
use futures::StreamExt;
use s3s::dto::{
    DeleteObjectInput, DeleteObjectOutput, DeleteObjectsInput, DeleteObjectsOutput, DeletedObject, ETag,
    ObjectIdentifier, Timestamp,
};

use crate::call::Call;
use crate::conditions::{matches, precondition_failed};
use crate::directories;
use crate::error::{MAX_ATTEMPTS, Result, bail, contended, is_missing, unless_missing};
use crate::key_path::ObjectPath;
use crate::lookup::Object;
use crate::shared_prefix;
use crate::understood::check_version;
use crate::wire::{unchanged, unlink};

/// Maximum number of keys in one request, as in AWS.
const MAX_KEYS: usize = 1000;
/// Number of objects of one request that are deleted at the same time.
const CONCURRENT_DELETES: usize = 32;

/// Whether an object is as a request describes it.
fn is_as_named(named: &ObjectIdentifier, object: &Object) -> bool {
    // Clients know the time to the second.
    let seconds = |time: &Timestamp| time::OffsetDateTime::from(time.clone()).unix_timestamp();
    let modified = object.attr.mtime_ns.div_euclid(1_000_000_000);
    named.e_tag.as_ref().is_none_or(|tag| matches(tag.value(), &object.record.etag))
        && named.size.is_none_or(|size| u64::try_from(size) == Ok(object.size()))
        && named.last_modified_time.as_ref().is_none_or(|time| seconds(time) == modified)
}

/// Deletes an object. One that does not exist is no error.
pub async fn delete(call: &Call, input: DeleteObjectInput) -> Result<DeleteObjectOutput> {
    call.bucket(0).await?;
    let named = ObjectIdentifier {
        key: input.key,
        version_id: input.version_id,
        e_tag: call.header("if-match").map(ETag::Strong),
        size: input.if_match_size,
        last_modified_time: input.if_match_last_modified_time,
    };
    if let Some(removed) = remove(call, &named).await? {
        directories::prune(call, &removed).await;
    }
    Ok(DeleteObjectOutput::default())
}

/// Deletes an object, and returns its path if directories above it may be empty now.
async fn remove(call: &Call, named: &ObjectIdentifier) -> Result<Option<ObjectPath>> {
    check_version(named.version_id.as_deref())?;
    // `rclone purge` names the top directory with two slashes. Any other key that is no path leads to nothing.
    let key = named.key.strip_suffix('/').filter(|key| key.ends_with('/')).unwrap_or(&named.key);
    let Ok(path) = call.gateway.buckets.object(&call.bucket, key) else { return Ok(None) };
    call.check_confined(&path).await?;
    shared_prefix::check(call, &path).await?;
    for _ in 0..MAX_ATTEMPTS {
        let mut expected = Vec::new();
        if named.e_tag.is_some() || named.size.is_some() || named.last_modified_time.is_some() {
            let Some(name) = unless_missing(call.files.symlink_metadata(&path.path).await)? else {
                return Ok(None);
            };
            // A client that has not got the answer asks again.
            let Some(object) = call.find_at(&path).await? else { return Ok(None) };
            if !is_as_named(named, &object) {
                return Err(precondition_failed());
            }
            // They differ if the key is a symbolic link.
            expected = vec![
                unchanged(path.node(), &Attr::from(&name)),
                unchanged(by_inode(object.attr.inode), &object.attr),
            ];
        }
        if path.is_directory {
            // It has no content that could have changed since.
            directories::remove(call, &path).await?;
            return Ok(None);
        }
        let done = match expected.is_empty() {
            true => call.files.cluster().unlink(call.files.cred(), path.node()).await,
            false => call.transact(expected, vec![unlink(&path.path)]).await.map(drop),
        };
        match done {
            Ok(()) => return Ok(Some(path)),
            Err(error) if error.code == ErrorCode::Stale => {}
            // A directory is the key with a slash at its end, not this one.
            Err(error) if is_missing(&error) || error.code == ErrorCode::IsDirectory => return Ok(None),
            Err(error) => return Err(error.into()),
        }
    }
    Err(contended())
}

/// Deletes objects, and returns the results in their order.
async fn remove_all(call: &Call, objects: &[ObjectIdentifier]) -> Vec<Result<Option<ObjectPath>>> {
    // Files first, then directories from the deepest up: one that was not put, or is private, is removed only if it is
    // empty by then.
    let mut rounds: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    for (index, named) in objects.iter().enumerate() {
        let depth = if named.key.ends_with('/') { named.key.matches('/').count() } else { usize::MAX };
        rounds.entry(depth).or_default().push(index);
    }

    let mut results = BTreeMap::new();
    while let Some((_, round)) = rounds.pop_last() {
        let removals: Vec<_> = round.iter().map(|index| remove(call, &objects[*index])).collect();
        let removed: Vec<_> = futures::stream::iter(removals).buffered(CONCURRENT_DELETES).collect().await;

        // Each directory once, and the deepest first: they may have been the last entries of others.
        let emptied: BTreeMap<_, _> =
            removed.iter().flatten().flatten().map(|path| (path.directory(), path)).collect();
        for path in emptied.into_values().rev() {
            directories::prune(call, path).await;
        }
        results.extend(round.into_iter().zip(removed));
    }
    results.into_values().collect()
}

/// Deletes up to 1,000 objects. The response has an entry for each.
pub async fn delete_many(call: &Call, input: DeleteObjectsInput) -> Result<DeleteObjectsOutput> {
    let delete = input.delete;
    call.bucket(0).await?;
    if delete.objects.is_empty() || delete.objects.len() > MAX_KEYS {
        bail!(MalformedXML, "A request deletes 1 to {MAX_KEYS} objects.");
    }
    let removed = remove_all(call, &delete.objects).await;
    let (mut deleted, mut errors) = (Vec::new(), Vec::new());
    for (ObjectIdentifier { key, version_id, .. }, result) in delete.objects.into_iter().zip(removed) {
        let key = Some(key);
        match result {
            Ok(_) => deleted.push(DeletedObject { key, version_id, ..DeletedObject::default() }),
            Err(error) => {
                let code = Some(error.code().to_owned());
                let message = error.0.message().map(str::to_owned);
                errors.push(s3s::dto::Error { code, key, message, version_id });
            }
        }
    }
    let deleted = (!delete.quiet.unwrap_or(false)).then_some(deleted);
    let errors = Some(errors).filter(|errors| !errors.is_empty());
    Ok(DeleteObjectsOutput { deleted, errors, ..DeleteObjectsOutput::default() })
}
