//! Who makes a request: the user of its access key.

use std::sync::Arc;

use async_trait::async_trait;
use cairn_gateway::permit::Permit;
use cairn_gateway::user_table::{Table, number};
use s3s::S3Result;
use s3s::access::{S3Access, S3AccessContext};
use s3s::auth::{S3Auth, SecretKey};

use crate::access_key::{self, Protected};
use crate::api::Api;
use crate::call::Call;
use crate::caller::{Caller, Scope};
use crate::config::GivenKey;
use crate::error::{Result, bail, needs_key, not_configured, s3_error};
use crate::gateway::{Gateway, now_ns};
use crate::headers::Sent;
use crate::key_cache::Key;
use crate::metrics::RequestOperation;
use crate::understood::check_version;
use crate::{bucket_policy, query, understood};

/// Operations that a client without a key may call on a bucket that is open to everybody.
const ANONYMOUS_OPERATIONS: [&str; 7] = [
    "ListObjectVersions",
    "GetBucketLocation",
    "GetObject",
    "HeadBucket",
    "HeadObject",
    "ListObjects",
    "ListObjectsV2",
];

/// What a client without a key asks for.
struct Unsigned<'a> {
    operation: &'a str,
    bucket: &'a str,
    key: &'a str,
    /// The prefix of a listing.
    prefix: &'a str,
}

fn has_expired(key: &Key) -> bool {
    key.0.limits().is_some_and(|limits| limits.has_expired(now_ns()))
}

impl Gateway {
    /// Returns the user and the secret of a key.
    pub async fn key(&self, id: &str) -> Result<Key> {
        let key = self.cached_key(id).await?.ok_or_else(|| {
            s3_error!(InvalidAccessKeyId, "The cluster has no such access key; `cairn s3 key ls` lists them.")
        })?;
        if has_expired(&key) {
            bail!(InvalidAccessKeyId, "This access key has expired; `cairn s3 key create` makes a new one.");
        }
        Ok(key)
    }

    async fn cached_key(&self, id: &str) -> cairn_proto::Result<Option<Key>> {
        if let Some(found) = self.keys.get(id) {
            return Ok(found);
        }
        let found = self
            .find_key(id)
            .await?
            .map(|(caller, secret)| (Caller { key: Some(id.into()), ..caller }, secret));
        self.keys.insert(id, found.clone());
        Ok(found)
    }

    async fn find_key(&self, id: &str) -> cairn_proto::Result<Option<Key>> {
        let table = || Table::load(&self.cluster, self.root.cred());
        let mut given = self.config.access_keys.iter().filter_map(|key| GivenKey::parse(key));
        if let Some(GivenKey { user, secret, .. }) = given.find(|key| key.id == id) {
            let table = table().await?;
            let uid =
                table.users.get(user).map(|user| user.uid).or(number(user)).or((user == "root").then_some(0));
            if uid.is_none() {
                tracing::warn!(
                    id,
                    user,
                    "access key refused: the cluster has no such user; add it with `cairn user set`"
                );
            }
            let uid = uid.filter(|uid| !table.is_revoked(user, *uid));
            return Ok(uid.map(|uid| (Caller::in_table(&table, uid, uid), secret.into())));
        }
        let Some((key, Protected { secret, limits })) = access_key::find(&self.root, id).await? else {
            return Ok(None);
        };
        let table = table().await?;
        let scope = if limits.is_empty() { Scope::Unlimited } else { Scope::Limited(limits) };
        let caller = Caller { scope, ..Caller::in_table(&table, key.uid, key.gid) };
        Ok((!table.is_revoked_id(key.uid)).then(|| (caller, secret.into())))
    }

    /// Whether a transfer with this key may go on. It may while the cluster does not answer.
    async fn admits(self: Arc<Self>, id: String) -> bool {
        self.cached_key(&id).await.ok().is_none_or(|key| key.is_some_and(|key| !has_expired(&key)))
    }

    /// Returns the user of a request without a key.
    async fn anonymous(self: &Arc<Self>, request: &Unsigned<'_>) -> Result<Caller> {
        let &Unsigned { operation, bucket, key, prefix } = request;
        let is_open = self.config.anonymous_buckets.iter().any(|open| open == bucket);
        if self.config.public_acls && !bucket.is_empty() && operation != "CreateBucket" {
            Call::new(self, Caller::root(), bucket).bucket(0).await?;
        }
        if !((is_open || self.config.public_acls) && ANONYMOUS_OPERATIONS.contains(&operation)) {
            return Err(needs_key());
        }
        if is_open {
            return Ok(Caller::nobody());
        }

        let scope = match bucket_policy::find(self, bucket).await?.map(|policy| policy.publication) {
            Some(publication) if publication.allows(operation, key, prefix) => {
                Scope::Published(publication.into())
            }
            _ => Scope::PublicAcl,
        };
        Ok(Caller { scope, ..Caller::nobody() })
    }
}

/// Verifies signatures with the cluster's keys.
#[async_trait]
impl S3Auth for Api {
    async fn get_secret_key(&self, access_key: &str) -> S3Result<SecretKey> {
        Ok(self.0.key(access_key).await?.1)
    }
}

/// Admits a request to its operation, and makes a [`Call`] of it.
#[async_trait]
impl S3Access for Api {
    async fn check(&self, context: &mut S3AccessContext<'_>) -> S3Result<()> {
        let (gateway, path) = (&self.0, context.s3_path());
        let bucket = &path.get_bucket_name().unwrap_or_default().to_owned();
        let key = path.get_object_key().unwrap_or_default().to_owned();
        let parameters = query::parameters(context.uri().query().unwrap_or_default());
        let operation = understood::operation(context.s3_op().name(), &parameters)?;
        let operation = gateway.metrics.operations.named(operation).name;
        let extensions = context.extensions_mut();
        if let Some(request) = extensions.get::<RequestOperation>() {
            _ = request.set(operation);
        }
        let caller = match extensions.remove::<Caller>() {
            Some(caller) => caller,
            None => {
                let prefix = query::find(&parameters, "prefix").unwrap_or_default();
                gateway.anonymous(&Unsigned { operation, bucket, key: &key, prefix }).await?
            }
        };
        caller.limits().map_or(Ok(()), |limits| limits.check(operation, bucket))?;
        if let Some((permit, id)) = extensions.get::<Permit>().zip(caller.key.clone()) {
            let gateway = Arc::clone(gateway);
            permit.holds_while(move || Arc::clone(&gateway).admits(id.clone()));
        }
        let Sent { headers, trailers } = extensions.remove().ok_or_else(needs_key)?;
        let call = Call { key, headers, trailers, ..Call::new(gateway, caller, bucket) };
        gateway.check_owner(bucket, call.header("x-amz-expected-bucket-owner")).await?;
        if let Some(code) = understood::never_configured(operation) {
            call.bucket(0).await?;
            return Err(not_configured(code).into());
        }
        understood::check(operation, &call.headers, &parameters)?;
        check_version(query::find(&parameters, "versionId"))?;
        gateway.check_encryption(&call).await?;
        extensions.insert(Arc::new(call));
        Ok(())
    }
}
