//! Delegation tokens, which the cluster stores, so that they hold at every gateway.
//!
//! A token is an empty file that is named after the hash of its identifier, so no identifier from a client is parsed. Its
//! [`Record`] is an attribute of the file that only root can read and set. The root of a confined certificate may have stored
//! one under an earlier release, so a record counts only if its password is the cluster's signature of identifier and owner.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use cairn_engine::Cluster;
use cairn_engine::filesystem::if_exists;
use cairn_gateway::delegation_tokens;
use cairn_proto::credentials::HDFS_TOKEN;
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{Access, CreateFile, Cred, FileKind, Mkdir, NodeRef, SetXattr};
use cairn_proto::{ErrorCode, ROOT_INODE, snapshot};
use prost::Message;
use subtle::ConstantTimeEq;

use crate::exception::{At, Exception, Result};
use crate::paths::{self, TOKENS};
use crate::proto::Token;
use crate::writable::{append_bytes, append_number};

/// The kind by which Java's RPC client finds the token.
const KIND: &str = "HDFS_DELEGATION_TOKEN";
/// What errors of the cluster are about.
const SUBJECT: &str = "delegation token";
/// Time between two removals of expired tokens. They stay for as long after their end, so that a removal meets no renewal.
const SWEEP_INTERVAL: Duration = Duration::from_secs(3600);

/// What the cluster knows about a token. Times are in milliseconds since 1970.
/// [`delegation_tokens::Summary`] reads some of its fields.
#[derive(Clone, Message)]
#[prost(skip_debug)]
pub struct Record {
    /// The user that its holder acts as.
    #[prost(string, tag = "1")]
    pub owner: String,
    /// The user who may renew it; empty: nobody.
    #[prost(string, tag = "2")]
    pub renewer: String,
    /// The proxy user who has fetched it; empty: the owner.
    #[prost(string, tag = "3")]
    pub real_user: String,
    #[prost(bytes = "bytes", tag = "4")]
    pub password: Bytes,
    #[prost(uint64, tag = "5")]
    pub issued_ms: u64,
    #[prost(uint64, tag = "6")]
    pub expires_ms: u64,
    /// The limit of renewals.
    #[prost(uint64, tag = "7")]
    pub max_ms: u64,
    /// When an open connection last reported that it outlives the token; 0: never.
    #[prost(uint64, tag = "8")]
    pub used_ms: u64,
}

impl Record {
    /// Returns a new identifier in Hadoop's format: clients read the names and times in it.
    fn identifier(&self) -> Vec<u8> {
        let mut bytes = vec![0];
        for name in [&self.owner, &self.renewer, &self.real_user] {
            append_bytes(&mut bytes, name.as_bytes());
        }
        // Where Hadoop numbers tokens and keys, random numbers make it unique without a shared counter.
        let random = || u64::from(rand::random::<u32>() >> 1);
        for number in [self.issued_ms, self.max_ms, random(), random()] {
            append_number(&mut bytes, number);
        }
        bytes
    }

    fn signature(&self, key: &[u8; 32], identifier: &[u8]) -> [u8; 32] {
        let mut signed = Vec::new();
        append_bytes(&mut signed, identifier);
        append_bytes(&mut signed, self.owner.as_bytes());
        blake3::keyed_hash(key, &signed).into()
    }

    fn is_signed(&self, key: &[u8; 32], identifier: &[u8]) -> bool {
        self.password[..].ct_eq(&self.signature(key, identifier)[..]).into()
    }

    fn valid_at(self, now_ms: u64) -> Result<Record> {
        match now_ms.checked_sub(self.expires_ms) {
            Some(since) => Err(Exception::invalid_token(format!(
                "the delegation token of {} has expired {} s ago",
                self.owner,
                since / 1000
            ))),
            None => Ok(self),
        }
    }

    /// Returns the time since both the token's end and its last reported use.
    fn idle_time(&self, now_ms: u64) -> Duration {
        Duration::from_millis(now_ms.saturating_sub(self.expires_ms.max(self.used_ms)))
    }

    fn renewed(self, user: &str, now_ms: u64, interval: Duration) -> Result<Record> {
        if self.renewer.is_empty() || user != self.renewer {
            return Err(Exception::access_control(format!(
                "{user} is not the renewer of the delegation token of {}",
                self.owner
            )));
        }
        let expires_ms = (now_ms + milliseconds(interval)).max(self.expires_ms).min(self.max_ms);
        Ok(Record { expires_ms, ..self.valid_at(now_ms)? })
    }

    fn store(&self, at: NodeRef) -> SetXattr {
        SetXattr {
            at: Some(at),
            name: HDFS_TOKEN.into(),
            value: self.encode_to_vec().into(),
            ..SetXattr::default()
        }
    }
}

/// The tokens of a cluster.
pub struct Tokens {
    cluster: Cluster,
    root: Cred,
    /// Signs records.
    key: [u8; 32],
}

impl Tokens {
    pub fn new(cluster: &Cluster, key: [u8; 32]) -> Tokens {
        Tokens { cluster: cluster.clone(), root: Cred::root(), key }
    }

    /// Issues a token for the users in `names`, valid for `interval` and renewable within `lifetime`.
    pub async fn issue(&self, names: Record, interval: Duration, lifetime: Duration) -> Result<Token> {
        let issued_ms = now_ms();
        let mut record = Record {
            issued_ms,
            expires_ms: issued_ms + milliseconds(interval),
            max_ms: issued_ms + milliseconds(lifetime),
            ..names
        };
        let identifier = record.identifier();
        record.password = Bytes::copy_from_slice(&record.signature(&self.key, &identifier));
        let at = NodeRef { inode: self.directory().await.at(SUBJECT)?, path: file_name(&identifier).into() };
        let create = CreateFile { at: Some(at.clone()), exclusive: true, ..CreateFile::default() };
        let ops = vec![Op::Create(create), Op::SetXattr(record.store(at))];
        self.cluster.transact(&self.root, Vec::new(), ops).await.at(SUBJECT)?;
        Ok(Token {
            identifier: identifier.into(),
            password: record.password,
            kind: KIND.into(),
            service: String::new(),
        })
    }

    /// Returns the record of a valid token, whose password the caller has to check.
    pub async fn find(&self, identifier: &[u8]) -> Result<Record> {
        self.load(identifier).await?.valid_at(now_ms())
    }

    /// Fails if the token of an open connection was cancelled. Keeps the record of an expired one from the sweep,
    /// because its removal is what cancels a token, also when the user is revoked.
    pub async fn keep_in_use(&self, identifier: &[u8]) -> Result<()> {
        let record = self.load(identifier).await?;
        let used_ms = now_ms();
        if record.idle_time(used_ms) > SWEEP_INTERVAL / 2 {
            let used = Record { used_ms, ..record };
            // After an error, as in safe mode, the next check tries again.
            let _ = self.cluster.set_xattr(&self.root, used.store(place(identifier))).await;
        }
        Ok(())
    }

    /// Returns the record of a valid token that came with its password.
    pub async fn verify(&self, token: &Token) -> Result<Record> {
        self.load_genuine(token).await?.valid_at(now_ms())
    }

    /// Renews a token for its renewer, and returns its new end.
    pub async fn renew(&self, token: &Token, user: &str, interval: Duration) -> Result<u64> {
        let record = self.load_genuine(token).await?.renewed(user, now_ms(), interval)?;
        let stored = self.cluster.set_xattr(&self.root, record.store(place(&token.identifier))).await;
        if_exists(stored).at(SUBJECT)?.map(|()| record.expires_ms).ok_or_else(unknown)
    }

    /// Cancels a token for its owner or its renewer.
    pub async fn cancel(&self, token: &Token, user: &str) -> Result<()> {
        let Record { owner, renewer, .. } = self.load_genuine(token).await?;
        if user != owner && user != renewer {
            return Err(Exception::access_control(format!(
                "{user} may not cancel the delegation token of {owner}"
            )));
        }
        if_exists(self.cluster.unlink_for_good(&self.root, place(&token.identifier)).await)
            .map(drop)
            .at(SUBJECT)
    }

    /// Removes expired tokens for as long as the future is polled.
    pub async fn sweep(&self) {
        loop {
            if let Err(error) = self.remove_idle(now_ms()).await {
                tracing::warn!(%error, "expired delegation tokens not removed; retrying in an hour");
            }
            tokio::time::sleep(SWEEP_INTERVAL).await;
        }
    }

    async fn remove_idle(&self, now_ms: u64) -> cairn_proto::Result<()> {
        let limit_ms = now_ms.saturating_sub(milliseconds(SWEEP_INTERVAL));
        let expired =
            delegation_tokens::find(&self.cluster, &self.root, |token| token.expires_ms < limit_ms).await?;
        for file in expired {
            let ask = Access { at: Some(file.clone()), follow: false, mask: 0 };
            let found = if_exists(self.cluster.access_with_xattr(&self.root, ask, HDFS_TOKEN.into()).await)?;
            let record = found.and_then(|(_, value)| Record::decode(value?).ok());
            if record.is_none_or(|record| record.idle_time(now_ms) > SWEEP_INTERVAL) {
                if_exists(self.cluster.unlink_for_good(&self.root, file).await)?;
            }
        }
        Ok(())
    }

    async fn load(&self, identifier: &[u8]) -> Result<Record> {
        let ask = Access { at: Some(place(identifier)), follow: false, mask: 0 };
        match if_exists(self.cluster.access_with_xattr(&self.root, ask, HDFS_TOKEN.into()).await)
            .at(SUBJECT)?
        {
            // Whoever may write the root directory could link to a snapshot, which keeps cancelled tokens.
            Some((file, Some(value))) if !snapshot::is_inside(file.inode) => {
                let record = Record::decode(value).ok();
                record.filter(|record| record.is_signed(&self.key, identifier)).ok_or_else(unknown)
            }
            _ => Err(unknown()),
        }
    }

    async fn load_genuine(&self, token: &Token) -> Result<Record> {
        let record = self.load(&token.identifier).await?;
        let is_genuine = bool::from(record.password.ct_eq(&token.password));
        is_genuine
            .then_some(record)
            .ok_or_else(|| Exception::invalid_token("the delegation token's password is wrong"))
    }

    /// Returns the inode of the tokens' directory, and creates it if it is missing.
    async fn directory(&self) -> cairn_proto::Result<u64> {
        let found = match if_exists(self.cluster.stat(&self.root, top(), false).await)? {
            Some(found) => found,
            // With `parents`, another gateway may come first.
            None => {
                self.cluster
                    .mkdir(
                        &self.root,
                        Mkdir { at: Some(top()), mode: 0o700, parents: true, ..Mkdir::default() },
                    )
                    .await?
            }
        };
        if found.kind() != FileKind::Directory || found.uid != 0 || found.mode & 0o022 != 0 {
            return Err(ErrorCode::NotPermitted
                .because(format!("/{TOKENS} is not a directory that only root may change; remove it")));
        }
        Ok(found.inode)
    }
}

fn top() -> NodeRef {
    NodeRef { inode: ROOT_INODE, path: TOKENS.into() }
}

fn file_name(identifier: &[u8]) -> String {
    blake3::hash(identifier).to_string()
}

fn place(identifier: &[u8]) -> NodeRef {
    NodeRef { inode: ROOT_INODE, path: paths::join(TOKENS, &file_name(identifier)).into() }
}

fn unknown() -> Exception {
    Exception::invalid_token(
        "the delegation token is unknown: it was cancelled, has expired, or is of another cluster",
    )
}

fn milliseconds(time: Duration) -> u64 {
    time.as_millis() as u64
}

fn now_ms() -> u64 {
    milliseconds(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_holds_only_for_its_cluster_identifier_and_owner() {
        let mut record = Record { owner: "etl".into(), ..Record::default() };
        assert!(!record.is_signed(&[1; 32], b"a"));
        record.password = Bytes::copy_from_slice(&record.signature(&[1; 32], b"a"));
        assert!(record.is_signed(&[1; 32], b"a"));
        assert!(!record.is_signed(&[2; 32], b"a") && !record.is_signed(&[1; 32], b"b"));
        record.owner = "hdfs".into();
        assert!(!record.is_signed(&[1; 32], b"a"));
    }

    #[test]
    fn the_use_of_an_expired_token_delays_its_removal_and_allows_no_login() {
        let record = Record { expires_ms: 100, ..Record::default() };
        assert_eq!([50, 900].map(|now_ms| record.idle_time(now_ms).as_millis()), [0, 800]);
        let used = Record { used_ms: 900, ..record };
        assert_eq!(used.idle_time(950).as_millis(), 50);
        assert!(used.valid_at(900).is_err());
    }

    #[test]
    fn only_the_renewer_extends_a_token_before_its_end_and_up_to_its_limit() {
        let record = Record {
            owner: "etl".into(),
            renewer: "yarn".into(),
            expires_ms: 100,
            max_ms: 150,
            ..Record::default()
        };
        let renew = |user, now_ms| {
            let renewed = record.clone().renewed(user, now_ms, Duration::from_millis(80));
            renewed.map(|record| record.expires_ms).map_err(|exception| exception.class)
        };
        assert_eq!([renew("yarn", 0), renew("yarn", 40), renew("yarn", 99)], [Ok(100), Ok(120), Ok(150)]);
        assert_eq!(renew("yarn", 100), Err(unknown().class));
        assert_eq!(renew("etl", 40), Err(Exception::access_control("").class));
        assert!(record.identifier().starts_with(b"\0\x03etl\x04yarn\0\0\x8f\x96"));
        assert_ne!(record.identifier(), record.identifier());
    }
}
