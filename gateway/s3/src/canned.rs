//! S3's own access control lists. Modes decide here, so only those of its canned lists are taken that a mode can express.

use cairn_engine::filesystem::Access;
use cairn_engine::{FileSystem, User};
use cairn_proto::acl;
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{Attr, SetAttr};
use cairn_proto::path::by_inode;
use futures::TryStreamExt;
use s3s::dto::{
    AccessControlPolicy, GetBucketAclInput, GetBucketAclOutput, GetObjectAclInput, GetObjectAclOutput, Grant,
    Grantee, Permission, PutBucketAclInput, PutBucketAclOutput, PutObjectAclInput, PutObjectAclOutput, Type,
};

use crate::arrival;
use crate::call::Call;
use crate::caller::{Caller, owner};
use crate::error::{Result, bail, unless_missing};
use crate::key_path::{ObjectPath, node};
use crate::lookup::{Object, READ};
use crate::rights::Canned;
use crate::wire::{self, Entry, may, set_xattr};

/// The other canned lists of S3.
const UNSUPPORTED: &str = "public-read public-read-write aws-exec-read log-delivery-write";

impl Canned {
    /// Returns the list that a request wants for the key at `to`, or for a bucket. Refuses one that would not hold.
    pub async fn of(call: &Call, to: Option<&ObjectPath>) -> Result<Option<Canned>> {
        let canned = match call.header("x-amz-acl").as_deref() {
            None => return Ok(None),
            Some("private") => return Ok(Some(Canned::Private)),
            Some("bucket-owner-read" | "bucket-owner-full-control") => {
                return check_bucket_owner(call, to).await.map(|()| None);
            }
            Some("authenticated-read") => Canned::Authenticated,
            Some("public-read") if call.gateway.config.public_acls => Canned::Public,
            Some(other) if UNSUPPORTED.split(' ').any(|name| name == other) => bail!(
                NotImplemented,
                "The ACL {other} is not supported; public-read needs the setting public_acls."
            ),
            Some(other) => bail!(InvalidArgument, "S3 has no ACL {other:?}."),
        };
        if call.caller.limits().is_some() {
            bail!(AccessDenied, "An access key with limits may not grant access; use one without limits.");
        }

        // The directory of the key, and with it those above; or as many of them as exist.
        let directory = to.map_or(&*call.gateway.buckets.0, ObjectPath::directory);
        if unless_missing(everybody_may(call, directory, Access::EXECUTE).await)? == Some(false) {
            bail!(NotImplemented, "Nothing can be opened to others in a private bucket or directory.");
        }
        Ok(Some(canned))
    }

    /// Refuses this list for an existing directory unless it holds already: another mode would count for all keys in it.
    /// Returns the change that keeps it private if a directory above is opened later.
    pub async fn on_directory(self, call: &Call, key: &ObjectPath, attr: &Attr) -> Result<Vec<Op>> {
        let mut is_private = attr.mode & 0o077 == 0;
        // A symbolic link may lead out of a private directory.
        let real = call.gateway.root.canonicalize(&key.path).await?;
        for above in real.ancestors().skip(1) {
            is_private = is_private || call.gateway.root.metadata(above).await?.mode & 0o077 == 0;
        }
        if !(if self == Canned::Private { is_private } else { attr.mode & 0o005 == 0o005 }) {
            bail!(NotImplemented, "This directory exists with another mode; `cairn chmod` changes it.");
        }
        let close =
            SetAttr { at: Some(by_inode(attr.inode)), mode: Some(attr.mode & !0o077), ..Default::default() };
        Ok(Vec::from_iter((self == Canned::Private && attr.mode & 0o077 != 0).then_some(Op::SetAttr(close))))
    }
}

/// Refuses a grant to the owner of the bucket, unless that user is root or will own the object.
async fn check_bucket_owner(call: &Call, to: Option<&ObjectPath>) -> Result<()> {
    let Some(to) = to else { return Ok(()) };
    let kept = call.replaced(to).await?.and_then(|(_, rights)| rights);
    let owner = kept.map_or(call.caller.cred.uid, |rights| rights.uid);
    if ![0, owner].contains(&call.bucket(0).await?.attr.uid) {
        bail!(
            NotImplemented,
            "The bucket's owner cannot be granted another user's object; use a default POSIX ACL."
        );
    }
    Ok(())
}

/// Whether a user without any rights of its own has this access to a path.
pub async fn everybody_may(call: &Call, path: &str, wanted: Access) -> cairn_proto::Result<bool> {
    let nobody = FileSystem::new(&call.gateway.cluster, &User::from(&Caller::nobody().cred));
    may(&nobody, node(path), wanted).await
}

/// Returns the rights of the owner, and that of everybody to read, so that such a file does not look private. S3 cannot
/// express the rights of groups.
async fn grants(call: &Call, path: &str, object: &Object) -> Result<Option<Vec<Grant>>> {
    let grant = |kind, id: Option<String>, uri, permission| {
        let type_ = Type::from_static(kind);
        let grantee = Grantee { id: id.clone(), display_name: id, email_address: None, type_, uri };
        Grant { grantee: Some(grantee), permission: Some(Permission::from_static(permission)) }
    };
    let (config, mut grants) = (&call.gateway.config, Vec::new());
    if everybody_may(call, path, Access::READ).await? {
        let is_public =
            config.public_acls && object.record.public || config.anonymous_buckets.contains(&call.bucket);
        let group = if is_public { "AllUsers" } else { "AuthenticatedUsers" };
        let uri = format!("http://acs.amazonaws.com/groups/global/{group}");
        grants.push(grant(Type::GROUP, None, Some(uri), Permission::READ));
    }
    grants.push(grant(Type::CANONICAL_USER, owner(object.attr.uid).id, None, Permission::FULL_CONTROL));
    Ok(Some(grants))
}

/// Returns who may list a bucket.
pub async fn get_of_bucket(call: &Call, _: GetBucketAclInput) -> Result<GetBucketAclOutput> {
    let bucket = call.bucket(0).await?;
    if !call.acts_for(bucket.attr.uid) {
        call.bucket(READ).await?;
    }
    let grants = grants(call, &call.bucket_path(), &bucket).await?;
    Ok(GetBucketAclOutput { grants, owner: Some(owner(bucket.attr.uid)) })
}

/// Returns who may read an object.
pub async fn get_of_object(call: &Call, _: GetObjectAclInput) -> Result<GetObjectAclOutput> {
    let object = call.object().await?;
    let grants = grants(call, &call.path()?.path, &object).await?;
    Ok(GetObjectAclOutput { grants, owner: Some(owner(object.attr.uid)), request_charged: None })
}

/// Closes or opens a bucket.
pub async fn put_on_bucket(call: &Call, input: PutBucketAclInput) -> Result<PutBucketAclOutput> {
    set(call, None, input.access_control_policy).await
}

/// Closes or opens an object.
pub async fn put_on_object(call: &Call, input: PutObjectAclInput) -> Result<PutObjectAclOutput> {
    set(call, Some(&call.path()?), input.access_control_policy).await
}

/// Returns the object at a key, or else the bucket, if the caller owns it.
async fn owned(call: &Call, key: Option<&ObjectPath>) -> Result<Object> {
    let object = if key.is_some() { call.object().await? } else { call.bucket(0).await? };
    if !call.acts_for(object.attr.uid) {
        bail!(AccessDenied, "Only the owner may set an ACL.");
    }
    Ok(object)
}

/// Refuses grants other than those that reading the list returns.
async fn check_unchanged(call: &Call, key: Option<&ObjectPath>, policy: AccessControlPolicy) -> Result<()> {
    let (object, path) =
        (owned(call, key).await?, key.map_or_else(|| call.bucket_path(), |key| key.path.clone()));
    let [wanted, present] = [policy.grants, grants(call, &path, &object).await?].map(|grants| {
        let mut grants = grants.unwrap_or_default();
        grants
            .iter_mut()
            .flat_map(|grant| &mut grant.grantee)
            .for_each(|grantee| grantee.display_name = None);
        grants
    });
    let is_same = policy.owner.and_then(|owner| owner.id).is_none_or(|id| id == object.attr.uid.to_string())
        && wanted.iter().all(|grant| present.contains(grant))
        && present.iter().all(|grant| wanted.contains(grant));
    if !is_same {
        bail!(NotImplemented, "Grants cannot be changed; send the header x-amz-acl.");
    }
    Ok(())
}

/// Refuses to make a bucket read-only for others while they could still write below its prefixes on a mount.
async fn check_unshared(call: &Call) -> Result<()> {
    // Only subdirectories add links.
    if owned(call, None).await?.attr.nlink <= 2 {
        return Ok(());
    }
    let path = call.bucket_path();
    let mut entries = wire::entries(&call.gateway.root, &path, String::new(), arrival::ATTRIBUTE);
    while let Some(Entry { name, attr, value }) = entries.try_next().await? {
        if !value.is_empty() && attr.mode & 0o022 != 0 {
            bail!(
                NotImplemented,
                "Others could still write below {name}/; run `cairn chmod -R go-w` on the bucket first."
            );
        }
    }
    Ok(())
}

async fn set<O: Default>(
    call: &Call,
    key: Option<&ObjectPath>,
    policy: Option<AccessControlPolicy>,
) -> Result<O> {
    let canned = match (call.header("x-amz-acl"), policy) {
        // A list for the bucket's owner replaces all other grants, too.
        (Some(_), None) => Canned::of(call, key).await?.unwrap_or(Canned::Private),
        (None, Some(policy)) => return check_unchanged(call, key, policy).await.map(|()| O::default()),
        _ => bail!(InvalidRequest, "An ACL is either in the header x-amz-acl or in the body."),
    };
    let of_directory = match key.filter(|key| key.is_directory) {
        Some(key) => canned.on_directory(call, key, &owned(call, Some(key)).await?.attr).await?,
        None => Vec::new(),
    };
    if key.is_none() && canned != Canned::Private {
        check_unshared(call).await?;
    }
    let change = |Object { attr, record }: &mut Object| {
        record.public = canned == Canned::Public;
        let mode = match key {
            Some(key) if key.is_directory => return Ok(of_directory.clone()),
            Some(_) => canned.mode() & 0o666 | attr.mode & 0o100,
            // A directory keeps its sticky bit, and goes on handing its group down.
            None => canned.mode() | attr.mode & 0o7000,
        };
        let mode = SetAttr { at: Some(by_inode(attr.inode)), mode: Some(mode), ..Default::default() };
        Ok(vec![set_xattr(by_inode(attr.inode), acl::ACCESS, ""), Op::SetAttr(mode)])
    };
    call.update(change).await
}
