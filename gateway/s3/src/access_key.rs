//! Access keys, which the cluster stores, so that every gateway knows them.
//!
//! A key is an empty file in a hidden directory, and belongs to the user who owns the file. The secret is an attribute of
//! the file that only root can read and set, so nobody makes a key for another user.

use cairn_engine::FileSystem;
use cairn_engine::filesystem::if_exists;
use cairn_gateway::access_keys::{AccessKey, ISSUER};
use cairn_gateway::config::s3::is_id;
use cairn_proto::credentials::{S3_SECRET, access_key_creation, access_key_file};
use cairn_proto::fs::FileKind;
use cairn_proto::{ErrorCode, Result};
use rand::Rng;

use crate::wire::{set_xattr, with_xattr};

/// Length of a new key's id and of its secret, as those of AWS have.
const ID_LENGTH: usize = 20;
const SECRET_LENGTH: usize = 40;
const CAPITALS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
const LETTERS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";

/// Creates a key for a user, and returns its id and its secret. Only root may do this for another user.
pub async fn create(
    files: &FileSystem,
    uid: u32,
    gid: u32,
    issuer: Option<String>,
) -> Result<(String, String)> {
    if !files.cluster().supports_transactions().await {
        return Err(ErrorCode::NotSupported
            .because("upgrade all namenodes first, then run `cairn admin finalize-upgrade`"));
    }
    let (id, secret) = (random(ID_LENGTH, CAPITALS), random(SECRET_LENGTH, LETTERS));
    let mut ops = access_key_creation(&id, secret.clone().into(), uid, gid);
    ops.extend(issuer.map(|name| set_xattr(access_key_file(&id), ISSUER, name)));
    files.cluster().transact(files.cred(), Vec::new(), ops).await?;
    Ok((id, secret))
}

/// Returns a key and its secret. `None`: there is no such key.
pub async fn find(root: &FileSystem, id: &str) -> Result<Option<(AccessKey, String)>> {
    if !is_id(id) {
        return Ok(None);
    }
    let found = if_exists(with_xattr(root, access_key_file(id), false, 0, S3_SECRET).await)?;
    let Some((attr, secret)) = found else { return Ok(None) };
    let secret = secret.and_then(|secret| String::from_utf8(secret.to_vec()).ok());
    let secret = secret.filter(|secret| !secret.is_empty() && attr.kind() == FileKind::File);
    let key = AccessKey { id: id.to_owned(), uid: attr.uid, gid: attr.gid, created_ns: attr.mtime_ns };
    Ok(secret.map(|secret| (key, secret)))
}

fn random(length: usize, letters: &[u8]) -> String {
    let mut random = rand::rng();
    (0..length).map(|_| char::from(letters[random.random_range(0..letters.len())])).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_names_without_a_meaning_in_paths() {
        assert!(is_id(&random(ID_LENGTH, CAPITALS)));
        assert_ne!(random(SECRET_LENGTH, LETTERS), random(SECRET_LENGTH, LETTERS));
        for id in ["", "..", "a/b", "a b", "ä", &"A".repeat(65)] {
            assert!(!is_id(id), "{id:?}");
        }
    }
}
