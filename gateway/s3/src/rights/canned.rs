//! S3's own access control lists. Modes decide here, so only those of its canned lists are taken that a mode can express.

use cairn_engine::filesystem::Access;
use cairn_engine::{FileSystem, User};
use cairn_proto::acl;
use cairn_proto::fs::SetAttr;
use cairn_proto::fs::mutation::Op;
use cairn_proto::path::by_inode;
use s3s::dto::{
    GetBucketAclInput, GetBucketAclOutput, GetObjectAclInput, GetObjectAclOutput, Grant, Grantee, Permission,
    PutBucketAclInput, PutBucketAclOutput, PutObjectAclInput, PutObjectAclOutput, Type,
};
use serde::{Deserialize, Serialize};

use crate::call::Call;
use crate::caller::{Caller, owner};
use crate::error::{Result, bail, unless_missing};
use crate::key_path::{ObjectPath, node};
use crate::lookup::Object;
use crate::rights::lookup::may;
use crate::wire::set_xattr;

/// The other canned lists of S3.
const UNSUPPORTED: &str = "public-read public-read-write aws-exec-read bucket-owner-read bucket-owner-full-control log-delivery-write";

/// Who may read something besides its owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Canned {
    /// Nobody.
    Private,
    /// Every user.
    Authenticated,
    /// Clients without a key, too.
    Public,
}

impl Canned {
    /// Returns the mode of a directory with this list.
    pub fn mode(self) -> u32 {
        if self == Canned::Private { 0o700 } else { 0o755 }
    }

    /// Returns the list that a request wants for the key at `to`, or for a bucket. Refuses one that would not hold.
    pub async fn of(call: &Call, to: Option<&ObjectPath>) -> Result<Option<Canned>> {
        let canned = match call.header("x-amz-acl").as_deref() {
            None => return Ok(None),
            Some("private") => return Ok(Some(Canned::Private)),
            Some("authenticated-read") => Canned::Authenticated,
            Some("public-read") if call.gateway.config.public_acls => Canned::Public,
            Some(other) if UNSUPPORTED.split(' ').any(|name| name == other) => bail!(
                NotImplemented,
                "The ACL {other} is not supported; public-read needs the setting public_acls."
            ),
            Some(other) => bail!(InvalidArgument, "S3 has no ACL {other:?}."),
        };
        // The directory of the key, and with it those above; or as many of them as exist.
        let directory = to.map_or(&*call.gateway.buckets.0, ObjectPath::directory);
        if unless_missing(everybody_may(call, directory, Access::EXECUTE).await)? == Some(false) {
            bail!(NotImplemented, "Nothing can be opened to others in a private bucket or directory.");
        }
        Ok(Some(canned))
    }
}

async fn everybody_may(call: &Call, path: &str, wanted: Access) -> cairn_proto::Result<bool> {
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
    set(call, None, input.access_control_policy.is_some()).await
}

/// Closes or opens an object.
pub async fn put_on_object(call: &Call, input: PutObjectAclInput) -> Result<PutObjectAclOutput> {
    set(call, Some(&call.path()?), input.access_control_policy.is_some()).await
}

async fn set<O: Default>(call: &Call, key: Option<&ObjectPath>, has_grants: bool) -> Result<O> {
    let Some(canned) = Canned::of(call, key).await?.filter(|_| !has_grants) else {
        bail!(NotImplemented, "Grants are not supported; send the header x-amz-acl.");
    };
    let change = |Object { attr, record }: &mut Object| {
        let mode = match key {
            Some(key) if key.is_directory => bail!(
                NotImplemented,
                "The mode of a directory counts for all keys in it; `cairn chmod` sets it."
            ),
            Some(_) => canned.mode() & 0o666 | attr.mode & 0o100,
            // A directory keeps its sticky bit, and goes on handing its group down.
            None => canned.mode() | attr.mode & 0o7000,
        };
        record.public = canned == Canned::Public;
        let mode = SetAttr { at: Some(by_inode(attr.inode)), mode: Some(mode), ..Default::default() };
        Ok(vec![set_xattr(by_inode(attr.inode), acl::ACCESS, ""), Op::SetAttr(mode)])
    };
    call.update(change).await
}
