//! The text with which a machine joins a cluster.

use std::fmt;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use cairn_proto::fs::TokenRole;

use crate::certificate::Fingerprint;

const SECRET_BYTES: usize = 16;
/// Length of the checksum that tells a mistyped token from a foreign one.
const CHECK_BYTES: usize = 2;
/// Number of bytes of its digest that name a token.
const ID_BYTES: usize = 4;
const ROLES: [TokenRole; 3] = [TokenRole::Namenode, TokenRole::Datanode, TokenRole::Client];

/// A token as its bearer has it: `cairn-ROLE-` and the rest in Base64, so that no shell needs quotes.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    /// What the machine becomes.
    pub role: TokenRole,
    /// Where it asks.
    pub namenodes: Vec<String>,
    /// Of the authority, by which it knows that they are the right ones.
    pub fingerprint: Fingerprint,
    /// What it shows them.
    pub secret: [u8; SECRET_BYTES],
}

impl JoinToken {
    /// Makes a token with a new secret.
    pub fn new(role: TokenRole, namenodes: Vec<String>, fingerprint: Fingerprint) -> JoinToken {
        JoinToken { role, namenodes, fingerprint, secret: rand::random() }
    }
}

/// Returns what the cluster stores of a secret.
pub fn digest(secret: &[u8]) -> Bytes {
    blake3::hash(secret).as_bytes().to_vec().into()
}

/// Returns the name under which a token is listed and revoked.
pub fn id(digest: &[u8]) -> String {
    let start = digest.get(..ID_BYTES).unwrap_or(digest);
    format!("token-{}", hex_simd::encode_to_string(start, hex_simd::AsciiCase::Lower))
}

/// Returns the name of a role.
pub fn role_name(role: TokenRole) -> &'static str {
    match role {
        TokenRole::Namenode => "namenode",
        TokenRole::Datanode => "datanode",
        TokenRole::Client => "client",
    }
}

impl fmt::Display for JoinToken {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bytes = [&self.fingerprint[..], &self.secret, self.namenodes.join(",").as_bytes()].concat();
        bytes.extend_from_slice(&digest(&bytes)[..CHECK_BYTES]);
        write!(out, "cairn-{}-{}", role_name(self.role), URL_SAFE_NO_PAD.encode(bytes))
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&id(&digest(&self.secret)))
    }
}

impl FromStr for JoinToken {
    type Err = String;

    fn from_str(text: &str) -> Result<JoinToken, String> {
        let text = text.trim_matches(|letter: char| letter.is_whitespace() || letter == '\u{feff}');
        let of_role = |role| Some((role, text.strip_prefix(&format!("cairn-{}-", role_name(role)))?));
        let Some((role, rest)) = ROLES.into_iter().find_map(of_role) else {
            return Err(
                "not a token: one begins with `cairn-` and its role; `cairn ca token` makes one".into()
            );
        };
        let parse = || {
            let bytes = URL_SAFE_NO_PAD.decode(rest).ok()?;
            let (bytes, check) = bytes.split_last_chunk::<CHECK_BYTES>()?;
            let (fingerprint, rest) =
                bytes.split_first_chunk().filter(|_| digest(bytes).starts_with(check))?;
            let (secret, namenodes) = rest.split_first_chunk()?;
            let namenodes = str::from_utf8(namenodes).ok().filter(|text| !text.contains(char::is_control))?;
            let namenodes = namenodes.split(',').map(String::from).collect();
            Some(JoinToken { role, namenodes, fingerprint: *fingerprint, secret: *secret })
        };
        parse().ok_or_else(|| "the token is cut off or mistyped; copy all of it".into())
    }
}
