//! Access keys, which the cluster stores, so that every gateway knows them.
//!
//! A key is an empty file in a hidden directory, and belongs to the user who owns the file. The secret is an attribute of
//! the file that only root can read and set, so nobody makes a key for another user.
//!
//! The limits of a key are in the same attribute, so they are as protected as the secret and never apart from it.

use cairn_engine::FileSystem;
use cairn_engine::filesystem::if_exists;
use cairn_gateway::access_keys::{AccessKey, ISSUER};
use cairn_gateway::config::s3::is_id;
use cairn_proto::Result;
use cairn_proto::credentials::{S3_SECRET, access_key_creation, access_key_file};
use cairn_proto::fs::FileKind;
use rand::RngExt;
use serde::{Deserialize, Serialize};

use crate::key_limits::KeyLimits;
use crate::wire::{set_xattr, with_xattr};

/// Length of a new key's id and of its secret, as those of AWS have.
const ID_LENGTH: usize = 20;
const SECRET_LENGTH: usize = 40;
const CAPITALS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
const LETTERS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";

/// The first byte of the attribute of a key with limits; JSON follows. UTF-8 never has this byte, and gateways that know
/// no limits reject a secret that is not UTF-8.
const LIMITED: u8 = 0xff;

/// The content of a key's protected attribute.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Protected {
    /// The secret.
    pub secret: String,
    /// The limits.
    pub limits: KeyLimits,
}

impl Protected {
    fn encode(&self) -> Vec<u8> {
        if self.limits.is_empty() {
            return self.secret.clone().into_bytes();
        }
        // Texts and numbers always have a form in JSON.
        [vec![LIMITED], serde_json::to_vec(self).unwrap_or_default()].concat()
    }

    fn decode(value: &[u8]) -> Option<Protected> {
        let protected = match value.strip_prefix(&[LIMITED]) {
            Some(json) => serde_json::from_slice(json).ok()?,
            None => {
                Protected { secret: String::from_utf8(value.to_vec()).ok()?, limits: KeyLimits::default() }
            }
        };
        (!protected.secret.is_empty()).then_some(protected)
    }
}

/// Creates a key for a user, and returns its id and its secret. Only root may do this for another user.
pub async fn create(
    files: &FileSystem,
    uid: u32,
    gid: u32,
    issuer: Option<String>,
    limits: KeyLimits,
) -> Result<(String, String)> {
    let (id, secret) = (random(ID_LENGTH, CAPITALS), random(SECRET_LENGTH, LETTERS));
    let protected = Protected { secret: secret.clone(), limits };
    let mut ops = access_key_creation(&id, protected.encode().into(), uid, gid);
    ops.extend(issuer.map(|name| set_xattr(access_key_file(&id), ISSUER, name)));
    files.cluster().transact(files.cred(), Vec::new(), ops).await?;
    Ok((id, secret))
}

/// Returns a key with its secret and its limits. `None`: there is no such key.
pub async fn find(root: &FileSystem, id: &str) -> Result<Option<(AccessKey, Protected)>> {
    if !is_id(id) {
        return Ok(None);
    }
    let found = if_exists(with_xattr(root, access_key_file(id), false, 0, S3_SECRET).await)?;
    let Some((attr, value)) = found else { return Ok(None) };
    let protected =
        value.filter(|_| attr.kind() == FileKind::File).and_then(|value| Protected::decode(&value));
    let key = AccessKey { id: id.to_owned(), uid: attr.uid, gid: attr.gid, created_ns: attr.mtime_ns };
    Ok(protected.map(|protected| (key, protected)))
}

fn random(length: usize, letters: &[u8]) -> String {
    let mut random = rand::rng();
    (0..length).map(|_| char::from(letters[random.random_range(0..letters.len())])).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_rejected_where_its_limits_are_unknown() {
        let encoded = |limits| Protected { secret: "secret".into(), limits }.encode();
        assert_eq!(encoded(KeyLimits::default()), b"secret");

        let limits = KeyLimits { read_only: true, ..KeyLimits::default() };
        let value = encoded(limits.clone());
        assert_eq!(Protected::decode(&value).unwrap().limits, limits);
        assert!(String::from_utf8(value).is_err(), "it could be taken for a plain secret");

        let later = br#"{"secret":"secret","limits":{"read_only":false,"prefix":"a"}}"#;
        assert!(Protected::decode(&[&[LIMITED][..], &later[..]].concat()).is_none());
    }

    #[test]
    fn ids_are_names_without_a_meaning_in_paths() {
        assert!(is_id(&random(ID_LENGTH, CAPITALS)));
        assert_ne!(random(SECRET_LENGTH, LETTERS), random(SECRET_LENGTH, LETTERS));
        for id in ["", "..", "a/b", "a b", "ä", &"A".repeat(65)] {
            assert!(!is_id(id), "{id:?}");
        }
    }
}
