//! Who makes a request: the user of its access key.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use cairn_gateway::user_table::{Table, number};
use cairn_proto::fs::Cred;
use http::StatusCode;
use parking_lot::Mutex;
use s3s::S3Result;
use s3s::access::{S3Access, S3AccessContext};
use s3s::auth::{S3Auth, SecretKey};

use crate::access_key;
use crate::api::Api;
use crate::call::Call;
use crate::config::GivenKey;
use crate::error::{Error, Result, bail, custom, s3_error};
use crate::gateway::Gateway;
use crate::metrics::RequestOperation;
use crate::read::check_version;
use crate::verified::Sent;
use crate::{query, understood};

/// Time for which a key is used without asking the cluster, and after which one that was removed counts no longer.
const CACHE_TIME: Duration = Duration::from_secs(30);
/// Time for which an unknown key is remembered as such. A new one should work at once.
const UNKNOWN_CACHE_TIME: Duration = Duration::from_secs(1);
/// Maximum number of keys in memory: clients choose the ids.
const MAX_CACHED: usize = 10_000;
/// Number of the user and the group that stand for a client without a key.
const NOBODY: u32 = 65_534;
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

/// The user of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caller {
    /// Its numbers.
    pub cred: Cred,
    /// Its name; the number, if it has none.
    pub name: String,
    /// Whether it may use only what was made public: it has no key, and the bucket is not open to everybody.
    pub public_only: bool,
}

impl Caller {
    /// Returns a user without a name and further groups.
    pub fn numbered(uid: u32, gid: u32) -> Caller {
        Caller { cred: Cred { uid, gid, groups: Vec::new() }, name: uid.to_string(), public_only: false }
    }

    /// Returns the gateway itself.
    pub fn root() -> Caller {
        Caller::numbered(0, 0)
    }

    /// Returns a user who has only the rights that everybody has.
    pub fn nobody() -> Caller {
        Caller::numbered(NOBODY, NOBODY)
    }

    /// Returns a user with the name and the groups that the cluster's table has. Without an entry, it has the group `gid`.
    pub fn in_table(table: &Table, uid: u32, gid: u32) -> Caller {
        let Some((name, user)) = table.users.iter().find(|(_, user)| user.uid == uid) else {
            return Caller::numbered(uid, gid);
        };
        let cred = Cred { uid, gid: user.gid, groups: user.groups.clone() };
        Caller { cred, name: name.clone(), public_only: false }
    }
}

/// The keys that were used lately, each with the time until which it counts.
#[derive(Default)]
pub struct KeyCache(Mutex<HashMap<String, (Instant, Option<Key>)>>);

/// The user and the secret of a key.
type Key = (Caller, SecretKey);

impl Gateway {
    /// Returns the user and the secret of a key.
    pub async fn key(&self, id: &str) -> Result<Key> {
        let cached = self.keys.0.lock().get(id).cloned();
        let found = match cached.filter(|(until, _)| Instant::now() < *until) {
            Some((_, found)) => found,
            None => {
                let found = self.find_key(id).await?;
                self.keys.insert(id, found.clone());
                found
            }
        };
        found.ok_or_else(|| {
            s3_error!(InvalidAccessKeyId, "The cluster has no such access key; `cairn s3 key ls` lists them.")
        })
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
            return Ok(uid.map(|uid| (Caller::in_table(&table, uid, uid), secret.into())));
        }
        let Some((key, secret)) = access_key::find(&self.root, id).await? else { return Ok(None) };
        Ok(Some((Caller::in_table(&table().await?, key.uid, key.gid), secret.into())))
    }

    /// Rejects a request that expects another owner of a bucket.
    pub async fn check_owner(self: &Arc<Self>, bucket: &str, expected: Option<String>) -> Result<()> {
        let Some(expected) = expected else { return Ok(()) };
        if Call::new(self, Caller::root(), bucket).bucket(0).await?.attr.uid.to_string() != expected {
            bail!(AccessDenied, "The owner of the bucket is not the expected one.");
        }
        Ok(())
    }

    /// Returns the user of a request without a key.
    async fn anonymous(self: &Arc<Self>, operation: &str, bucket: &str) -> Result<Caller> {
        let is_open = self.config.anonymous_buckets.iter().any(|open| open == bucket);
        if self.config.public_acls && !bucket.is_empty() && operation != "CreateBucket" {
            Call::new(self, Caller::root(), bucket).bucket(0).await?;
        }
        match (is_open || self.config.public_acls) && ANONYMOUS_OPERATIONS.contains(&operation) {
            true => Ok(Caller { public_only: !is_open, ..Caller::nobody() }),
            false => Err(needs_key()),
        }
    }
}

/// Returns the error for a client without a key.
pub fn needs_key() -> Error {
    s3_error!(AccessDenied, "This needs an access key (`cairn s3 key create`).")
}

impl KeyCache {
    fn insert(&self, id: &str, found: Option<Key>) {
        let now = Instant::now();
        let until = now + if found.is_some() { CACHE_TIME } else { UNKNOWN_CACHE_TIME };
        let mut keys = self.0.lock();
        if keys.len() >= MAX_CACHED {
            keys.retain(|_, (until, _)| now < *until);
        }
        if keys.len() >= MAX_CACHED {
            keys.clear();
        }
        keys.insert(id.to_owned(), (until, found));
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
        let operation = gateway.metrics.operations.named(context.s3_op().name()).name;
        let parameters = query::parameters(context.uri().query().unwrap_or_default());
        let extensions = context.extensions_mut();
        if let Some(request) = extensions.get::<RequestOperation>() {
            _ = request.set(operation);
        }
        let caller = match extensions.remove::<Caller>() {
            Some(caller) => caller,
            None => gateway.anonymous(operation, bucket).await?,
        };
        let Sent { headers, trailers } = extensions.remove().ok_or_else(needs_key)?;
        let call = Call { key, headers, trailers, ..Call::new(gateway, caller, bucket) };
        gateway.check_owner(bucket, call.header("x-amz-expected-bucket-owner")).await?;
        if let Some(code) = understood::never_configured(operation) {
            call.bucket(0).await?;
            return Err(not_configured(code).into());
        }
        understood::check(operation, &call.headers, &parameters)?;
        check_version(query::find(&parameters, "versionId"))?;
        extensions.insert(Arc::new(call));
        Ok(())
    }
}

/// Returns the error for a setting that a bucket does not have.
pub fn not_configured(code: &'static str) -> Error {
    custom(code, StatusCode::NOT_FOUND, "The bucket has no such configuration.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clusters_table_decides_about_groups() {
        let table = Table::parse("user anna 7000 7001 7002\n").unwrap();
        let anna = Caller::in_table(&table, 7000, 5);
        assert_eq!(
            (anna.name.as_str(), anna.cred),
            ("anna", Cred { uid: 7000, gid: 7001, groups: vec![7002] })
        );
        let other = Caller::in_table(&table, 7, 5);
        assert_eq!((other.name.as_str(), other.cred), ("7", Cred { uid: 7, gid: 5, groups: vec![] }));
    }

    #[test]
    fn memory_is_bounded_whatever_ids_clients_send() {
        let cache = KeyCache::default();
        for number in 0..MAX_CACHED + 10 {
            cache.insert(&number.to_string(), None);
        }
        assert!(cache.0.lock().len() <= MAX_CACHED);
    }
}
