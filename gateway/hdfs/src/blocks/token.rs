//! Block tokens: signed statements of what their holder may do on the data port.
//!
//! Clients get them with the locations of a block, and hand them back without looking inside. So the data port needs no
//! other data about its callers, and any gateway accepts the tokens of all.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use prost::Message;

use crate::proto::Token;

/// Time for which a token is valid, as in HDFS. Readers fetch a new one; a writer gets one with each block.
const LIFETIME: Duration = Duration::from_secs(10 * 3600);
/// The kind that Hadoop's clients expect of block tokens.
const KIND: &str = "HDFS_BLOCK_TOKEN";
/// Before a login on the data port, Java decodes the identifier as one of HDFS. It reads these zeros as an empty one, and
/// ignores the rest.
const EMPTY_HDFS_IDENTIFIER: &[u8] = &[0; 15];
/// Length of a signature, in bytes.
const SIGNATURE_BYTES: usize = 32;

/// What a token allows.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Claims {
    /// Number of the block.
    #[prost(uint64, tag = "1")]
    pub block: u64,
    /// The file.
    #[prost(uint64, tag = "2")]
    pub inode: u64,
    /// Offset in the file at which the block begins.
    #[prost(uint64, tag = "3")]
    pub start: u64,
    /// Maximum length of the block.
    #[prost(uint64, tag = "4")]
    pub length: u64,
    /// The user that the client acts for.
    #[prost(string, tag = "5")]
    pub user: String,
    /// Whether the holder may write the block, and not only read it.
    #[prost(bool, tag = "6")]
    pub may_write: bool,
    /// Of a writer: the number of the file's writers before it.
    #[prost(uint64, tag = "7")]
    pub epoch: u64,
    /// End of the token's life, in seconds since 1970. Set by [`TokenKey::sign`].
    #[prost(uint64, tag = "8")]
    pub expires: u64,
    /// Of a writer: the name under which its client holds the lease. On the data port, some clients give another one.
    #[prost(string, tag = "9")]
    pub client: String,
    /// Of a reader: the file's version when it was opened. No gateway serves an earlier one.
    #[prost(uint64, tag = "10")]
    pub version: u64,
    /// Of a writer: the name of the gateway that has given out the block, and so has the lease.
    #[prost(string, tag = "11")]
    pub gateway: String,
    /// Of a reader: the file's number of overwrites when it was opened. No gateway serves other bytes.
    #[prost(uint64, optional, tag = "20")]
    pub overwrites: Option<u64>,
}

/// Signs and verifies tokens.
pub struct TokenKey {
    key: [u8; 32],
    /// What identifiers have before their claims.
    prefix: &'static [u8],
}

/// Why a token is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenError {
    /// It is too old.
    Expired,
    /// It was never valid for this use, for this reason.
    Invalid(&'static str),
}

impl TokenKey {
    /// Creates a signer with this secret.
    pub fn new(key: [u8; 32]) -> TokenKey {
        TokenKey { key, prefix: &[] }
    }

    /// Creates a signer for a gateway with Kerberos. Tokens that anybody could fetch before do not hold there.
    pub fn for_kerberos(key: [u8; 32]) -> TokenKey {
        TokenKey {
            key: blake3::derive_key("CairnFS block tokens with Kerberos", &key),
            prefix: EMPTY_HDFS_IDENTIFIER,
        }
    }

    /// Returns the key for delegation tokens, which all gateways with this signer share.
    pub fn delegation_key(&self) -> [u8; 32] {
        blake3::derive_key("CairnFS delegation tokens", &self.key)
    }

    /// Returns the password of the token with this identifier.
    pub fn password(&self, identifier: &[u8]) -> blake3::Hash {
        blake3::keyed_hash(&self.key, identifier)
    }

    /// Returns a token that is valid from now on.
    pub fn sign(&self, claims: &Claims) -> Token {
        self.sign_until(claims, now() + LIFETIME.as_secs())
    }

    fn sign_until(&self, claims: &Claims, expires: u64) -> Token {
        let identifier = [self.prefix, &Claims { expires, ..claims.clone() }.encode_to_vec()].concat();
        let password = self.password(&identifier).as_bytes().to_vec();
        Token {
            identifier: identifier.into(),
            password: password.into(),
            kind: KIND.into(),
            service: String::new(),
        }
    }

    /// Returns what a token allows; an error, if it was not signed with this key or is too old.
    pub fn verify(&self, token: &Token) -> Result<Claims, TokenError> {
        let signature: [u8; SIGNATURE_BYTES] = token
            .password
            .as_ref()
            .try_into()
            .map_err(|_| TokenError::Invalid("the token is missing or malformed"))?;
        // The comparison takes the same time wherever the two differ.
        if self.password(&token.identifier) != signature {
            return Err(TokenError::Invalid("the token was not issued by this cluster"));
        }
        let claims = token.identifier.strip_prefix(self.prefix).and_then(|rest| Claims::decode(rest).ok());
        let claims = claims.ok_or(TokenError::Invalid("the token is malformed"))?;
        if claims.expires < now() {
            return Err(TokenError::Expired);
        }
        Ok(claims)
    }
}

fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claims() -> Claims {
        Claims { block: 5, inode: 7, length: 1 << 20, user: "anna".into(), ..Claims::default() }
    }

    #[test]
    fn a_token_is_valid_at_every_gateway_that_has_the_key() {
        let token = TokenKey::new([1; 32]).sign(&claims());
        let verified = TokenKey::new([1; 32]).verify(&token).unwrap();
        assert_eq!(Claims { expires: 0, ..verified }, claims());
        assert!(TokenKey::new([2; 32]).verify(&token).is_err());
        let secured = TokenKey::for_kerberos([1; 32]);
        assert!(secured.verify(&token).is_err() && secured.verify(&secured.sign(&claims())).is_ok());
    }

    #[test]
    fn changed_old_and_missing_tokens_are_rejected() {
        let key = TokenKey::new([1; 32]);
        let token = key.sign(&claims());
        let more = Claims { may_write: true, expires: u64::MAX, ..claims() };
        let forged = Token { identifier: more.encode_to_vec().into(), ..token.clone() };
        assert_eq!(key.verify(&forged), Err(TokenError::Invalid("the token was not issued by this cluster")));
        let short = Token { password: token.password.slice(..31), ..token };
        assert_eq!(key.verify(&short), Err(TokenError::Invalid("the token is missing or malformed")));
        assert_eq!(
            key.verify(&Token::default()),
            Err(TokenError::Invalid("the token is missing or malformed"))
        );
        assert_eq!(key.verify(&key.sign_until(&claims(), now() - 1)), Err(TokenError::Expired));
    }
}
