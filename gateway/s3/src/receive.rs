//! The content of a request: verified, and either in memory or in a file that no key leads to yet.

use std::ops::Range;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use cairn_engine::File;
use cairn_proto::ErrorCode;
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{Attr, CreateFile, Cred, NodeRef};
use cairn_proto::policy::Policy;
use futures::TryStreamExt;
use http::HeaderMap;
use s3s::TrailingHeaders;
use s3s::dto::StreamingBlob;
use tokio::sync::mpsc;

use crate::body_blocks::BodyBlocks;
use crate::call::Call;
use crate::checksum::Algorithm;
use crate::digests::{Digests, QUEUED_BLOCKS};
use crate::error::{Result, bail};
use crate::headers::{Sent, content_length, header_text};
use crate::hidden::UPLOADS;
use crate::key_path::{ObjectPath, join, node};
use crate::memory::{self, Transfer};
use crate::object_record::ObjectRecord;
use crate::quota::Charge;
use crate::rights::{UMASK, Wanted};
use crate::storage_class;

/// Where content is that has no key yet.
pub enum Content {
    /// In memory: one block at most. It becomes a file in one step.
    Small(Bytes),
    /// In a file.
    Staged(StagedFile),
}

/// A file in the hidden directory. It is removed at the end of its call, unless it has got a key.
pub struct StagedFile {
    /// Its path.
    pub path: String,
    /// Its inode.
    pub inode: u64,
}

/// Content with all that it gets together with its key.
pub struct NewObject {
    /// The content.
    pub content: Content,
    /// What S3 keeps about it.
    pub record: ObjectRecord,
    /// Who may use it.
    pub wanted: Wanted,
    /// A further change of the same step, with the directory that it expects unchanged.
    pub also: Option<(Attr, Op)>,
    /// The policy of the file; by default, that of its directory.
    pub policy: Policy,
}

impl NewObject {
    /// Returns an object of which nothing more is wanted.
    pub fn new(content: Content, record: ObjectRecord) -> NewObject {
        NewObject { content, record, wanted: Wanted::default(), also: None, policy: Policy::default() }
    }

    /// Gives the object this policy if it has a storage class. Other objects get the latest policy of their directory.
    pub fn with_class_policy(self, policy: Policy) -> NewObject {
        if self.record.storage_class.is_some() { NewObject { policy, ..self } } else { self }
    }
}

/// Returns the policy of a new object with this storage class. All files that hold its bytes on the way have that policy,
/// too: their chunks get the strongest one of them.
pub async fn policy_at(call: &Call, object: &ObjectPath, class: Option<&str>) -> Result<Policy> {
    let mut policy = call.gateway.cluster.storage_policy_of_new_file(object.node()).await?;
    if let Some((_, classes)) = storage_class::named(class) {
        policy.tier.classes = classes;
    }
    Ok(policy)
}

/// Refuses a storage class for which the cluster lacks the disks.
pub async fn check_class(call: &Call, object: &ObjectPath, class: Option<&str>) -> Result<()> {
    let Some(name) = class else { return Ok(()) };
    let tier = policy_at(call, object, class).await?.tier;
    match call.gateway.cluster.check_storage_policy(tier.into()).await {
        Err(error) if error.code == ErrorCode::Invalid => {
            bail!(InvalidStorageClass, "{name} is not available: {error}")
        }
        checked => checked.map_err(Into::into),
    }
}

/// Returns the request to create a file of the caller.
pub fn new_file(call: &Call, at: NodeRef, mode: u32, policy: Policy) -> CreateFile {
    let (Cred { uid, gid, .. }, (replication, coding, tiering)) = (&call.caller.cred, policy.to_fields());
    let file = CreateFile { at: Some(at), mode, umask: UMASK, uid: *uid, gid: *gid, ..CreateFile::default() };
    CreateFile { exclusive: true, replication, coding, tiering, ..file }
}

/// Creates a file in the hidden directory: empty, or with the chunks of the whole file `source`.
pub async fn stage(
    call: &Call,
    source: Option<&Attr>,
    policy: Policy,
) -> cairn_proto::Result<(StagedFile, File)> {
    let (cluster, cred) = (&call.gateway.cluster, &call.caller.cred);
    let path = join(UPLOADS, &format!("{:032x}", rand::random::<u128>()));
    let create = new_file(call, node(&path), 0o600, policy);
    let attr = match source {
        Some(source) => Some(cluster.clone_file(cred, source.inode, create, None).await?),
        None => cluster.create(cred, create).await?.attr,
    };
    let attr = attr.ok_or_else(|| ErrorCode::Malformed.because("a file was created without attributes"))?;
    call.staged.lock().push(path.clone());
    Ok((StagedFile { path, inode: attr.inode }, cluster.open(cred, attr)))
}

/// Shares a range of a file with another one, in as many steps as its extents need.
pub async fn share_range(
    call: &Call,
    source: &Attr,
    bytes: Range<u64>,
    to: &File,
    offset: u64,
) -> Result<()> {
    let (from, size) = (call.gateway.cluster.open(&call.caller.cred, *source), bytes.end - bytes.start);
    if from.clone_range(bytes.start, to, offset, size).await? != size {
        bail!(ServiceUnavailable, "The source was changed during the copy; retry.");
    }
    Ok(())
}

/// Receives and verifies a body, and completes its description. `required`: the algorithm that its checksum has to have.
pub async fn receive(
    call: &Call,
    body: Option<StreamingBlob>,
    description: ObjectRecord,
    required: Option<Algorithm>,
    policy: Policy,
    charge: &mut Charge<'_>,
) -> Result<NewObject> {
    let algorithm = Algorithm::of_request(&call.headers)?;
    if let Some(required) = required.filter(|required| algorithm.is_some_and(|sent| sent != *required)) {
        bail!(InvalidRequest, "The parts of this upload have the checksum {}.", required.name());
    }
    let length = content_length(&call.headers);
    charge.cover(length.unwrap_or(0)).await?;
    let allowed = length.unwrap_or(u64::MAX);
    let memory = memory::reserve(&call.gateway.memory, Transfer::Upload, allowed).await?;
    *call.memory.lock() = memory;
    let mut rest = BodyBlocks::new(body, allowed, &call.gateway.metrics);
    let digests = Digests::new(algorithm.or(required).unwrap_or(Algorithm::Crc64Nvme));
    let first = rest.next().await?;
    let (content, digests) = if !rest.has_more().await? {
        charge.cover(first.len() as u64).await?;
        (Content::Small(first.clone()), digests.add_block(first).await?)
    } else {
        let ((staged, file), (queue, blocks)) =
            (stage(call, None, policy).await?, mpsc::channel(QUEUED_BLOCKS));
        // The checksums are computed while the body is stored.
        let (stored, digests) =
            tokio::join!(store(&file, rest, first, queue, charge), digests.add_all(blocks));
        let digests = stored.and(digests).inspect_err(|_| file.abandon(ErrorCode::Interrupted.into()))?;
        (Content::Staged(staged), digests)
    };
    let record = digests.finish(description);
    verify(&call.headers, call.trailers.as_ref(), algorithm, &record)?;
    Ok(NewObject::new(content, record))
}

/// Shares a range of a file with a hidden one, and reads it for its checksums.
pub async fn digested(
    call: &Call,
    source: &Attr,
    bytes: Range<u64>,
    algorithm: Algorithm,
    policy: Policy,
) -> Result<(Content, Digests)> {
    let (staged, to) = stage(call, None, policy).await?;
    share_range(call, source, bytes.clone(), &to, 0).await?;
    let pieces = call.gateway.cluster.read_stream(&to.attr(), 0, bytes.end - bytes.start);
    let digests = pieces.err_into().try_fold(Digests::new(algorithm), Digests::add_block).await?;
    Ok((Content::Staged(staged), digests))
}

/// Stores a body, beginning with its first block, and passes it on to `queue`.
async fn store(
    file: &File,
    mut rest: BodyBlocks<'_>,
    first: Bytes,
    queue: mpsc::Sender<Bytes>,
    charge: &mut Charge<'_>,
) -> Result<()> {
    let (mut block, mut offset) = (first, 0);
    while !block.is_empty() {
        let length = block.len() as u64;
        charge.cover(offset + length).await?;
        // An error there ends the upload, too.
        if queue.send(block.clone()).await.is_err() {
            return Ok(());
        }
        // The next bytes arrive while these are stored.
        let (written, next) = tokio::join!(file.write_at(offset, block), rest.next());
        written?;
        offset += length;
        block = next?;
    }
    drop(queue);
    file.flush().await?;
    Ok(())
}

/// Compares a document with what the client has said about it. `has_checksum`: a checksum besides MD5 is about it, too.
pub fn verify_document(sent: &Sent, document: &Bytes, has_checksum: bool) -> Result<()> {
    let algorithm = Algorithm::of_request(&sent.headers)?.filter(|_| has_checksum);
    let digests = Digests::new(algorithm.unwrap_or(Algorithm::Crc32)).add(document);
    verify(&sent.headers, sent.trailers.as_ref(), algorithm, &digests.finish(ObjectRecord::default()))
}

/// Compares the content with what the client has said about it.
fn verify(
    headers: &HeaderMap,
    trailers: Option<&TrailingHeaders>,
    algorithm: Option<Algorithm>,
    ObjectRecord { size, etag, checksum, .. }: &ObjectRecord,
) -> Result<()> {
    if header_text(headers, "content-length").is_some_and(|length| length.parse() != Ok(*size)) {
        bail!(IncompleteBody, "The body has {size} bytes, and its headers say otherwise.");
    }
    for md5 in headers.get_all("content-md5") {
        let sent = BASE64.decode(md5).ok().and_then(|sent| sent.try_into().ok()).map(u128::from_be_bytes);
        let Some(sent) = sent else { bail!(InvalidDigest, "The Content-MD5 you specified is not valid.") };
        if format!("{sent:032x}") != *etag {
            bail!(BadDigest, "The Content-MD5 you specified did not match what we received.");
        }
    }
    let Some((algorithm, checksum)) = algorithm.zip(checksum.as_ref()) else { return Ok(()) };
    let trailer =
        trailers.and_then(|trailers| trailers.read(|headers| algorithm.value_in(headers))).flatten();
    if trailer.is_none() && header_text(headers, "x-amz-trailer").is_some() {
        bail!(InvalidRequest, "The trailer that x-amz-trailer announces is missing.");
    }
    match trailer.into_iter().chain(algorithm.value_in(headers)).all(|sent| sent == checksum.value) {
        true => Ok(()),
        false => Err(algorithm.mismatch()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code(pairs: &[(&str, &str)]) -> Option<String> {
        let headers =
            pairs.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect();
        let verified = verify_document(&Sent { headers, trailers: None }, &"123456789".into(), true);
        verified.err().map(|error| error.code().to_owned())
    }

    #[test]
    fn content_has_to_be_what_the_client_says() {
        let crc = ("x-amz-checksum-crc32", "y/Q5Jg==");
        assert_eq!(code(&[("content-length", "9"), ("content-md5", "JfnnlDI7RTiF9RgfG2JNCw=="), crc]), None);
        for (wrong, expected) in [
            (("content-length", "10"), "IncompleteBody"),
            (("content-md5", "AAAAAAAAAAAAAAAAAAAAAA=="), "BadDigest"),
            (("content-md5", "AAAA"), "InvalidDigest"),
            (("content-md5", "?"), "InvalidDigest"),
            (("x-amz-checksum-crc32", "AAAAAA=="), "BadDigest"),
            (("x-amz-checksum-sha1", "AAAA"), "InvalidRequest"),
            (("x-amz-trailer", "x-amz-checksum-crc32"), "InvalidRequest"),
        ] {
            assert_eq!(code(&[crc, wrong]).as_deref(), Some(expected), "{wrong:?}");
        }
    }
}
