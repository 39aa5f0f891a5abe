//! The identity that a certificate gives its holder.
//!
//! A certificate names a node or a user in an alternative name that is a URI, which no other authority uses:
//! `cairn:node:dn1?roles=datanode` or `cairn:user:anna?uid=1000&gid=1000&groups=100,27`. A user's may end with
//! `&subdir=/teams/a`, which versions that cannot enforce it reject.
//!
//! A second URI, such as `cairn-right:proxy`, states a user's right. Earlier versions ignore it, so their programs can use
//! such a certificate.

use std::fmt;
use std::sync::{Arc, OnceLock};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use rustls_pki_types::CertificateDer;
use webpki::EndEntityCert;

use super::right::Right;

/// Prefix of the URI with the holder.
const SCHEME: &str = "cairn:";
/// Prefix of the URI with a user's right.
const RIGHT_SCHEME: &str = "cairn-right:";
/// A URI that versions before 0.3.0 take for a second holder, so that they reject the certificate.
const NEEDS_RIGHTS: &str = "cairn:needs-rights";
/// Maximum length of the name of a node or user, in bytes.
const MAX_NAME: usize = 64;
/// Maximum number of groups of a user: a certificate is sent with every connection.
const MAX_GROUPS: usize = 256;
/// Maximum length of the directory that a user is confined to, in bytes.
const MAX_SUBDIR: usize = 1024;
/// Characters of that directory which the URI has in percent-encoding.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.');

/// The holder of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateIdentity {
    /// Name of the node or user.
    pub name: String,
    /// Type of the holder, with its rights.
    pub kind: Kind,
}

/// Type of a certificate's holder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Kind {
    /// A node of the cluster.
    Node(Roles),
    /// A user of the cluster.
    User(User),
}

/// The roles that a node may have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Roles {
    /// The node may be a member of the namenodes' Raft group.
    pub namenode: bool,
    /// The node may store chunks.
    pub datanode: bool,
}

/// The user whose rights a certificate gives.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct User {
    /// User id.
    pub uid: u32,
    /// Id of the primary group.
    pub gid: u32,
    /// Ids of the other groups.
    pub groups: Vec<u32>,
    /// Implies all rights, unless one is stated. Programs of earlier versions need it to act for other users.
    pub proxy: bool,
    /// The directory outside of which the holder has no rights, as [`checked_subdir`] returns it.
    pub subdir: Option<String>,
    /// The right that the certificate states; see [`User::right`].
    pub stated: Option<Right>,
}

/// Identity of the peer of an accepted connection.
#[derive(Debug, Clone, Default)]
pub enum PeerIdentity {
    /// TLS is off: the peer's identity is not verified, and its claims are trusted.
    #[default]
    Unchecked,
    /// Set once the peer's certificate is verified, which is before its first byte is read.
    Checked(Arc<OnceLock<CertificateIdentity>>),
}

impl PeerIdentity {
    /// Returns the identity of a peer that is not verified yet.
    pub fn unknown() -> PeerIdentity {
        PeerIdentity::Checked(Arc::default())
    }

    /// Whether the peer may act as a namenode.
    pub fn may_be_namenode(&self) -> bool {
        self.allows(|peer| matches!(&peer.kind, Kind::Node(roles) if roles.namenode))
    }

    /// Whether the peer may act as a datanode.
    pub fn may_be_datanode(&self) -> bool {
        self.allows(|peer| matches!(&peer.kind, Kind::Node(roles) if roles.datanode))
    }

    /// Whether the peer may administer the cluster, and see all of it.
    pub fn may_administer(&self) -> bool {
        self.may_be_namenode() || self.has(Right::Admin)
    }

    /// Whether the peer may see the metrics and the dashboard, which are about all directories.
    pub fn may_observe_all(&self) -> bool {
        self.is_known() && self.subdir().is_none()
    }

    /// Whether the peer may know every file and chunk.
    pub fn may_see_all_files(&self) -> bool {
        self.may_be_namenode() || (self.has(Right::Proxy) && self.subdir().is_none())
    }

    /// Whether the peer is a user with at least this right.
    pub fn has(&self, right: Right) -> bool {
        self.allows(|peer| peer.user().is_some_and(|user| user.right() >= right))
    }

    /// Returns the same peer with at most this right.
    pub fn limited_to(&self, limit: Right) -> PeerIdentity {
        match (self.peer(), self.user()) {
            (Some(peer), Some(user)) if user.right() > limit => {
                PeerIdentity::Checked(Arc::new(peer.clone().stating(Some(limit)).into()))
            }
            _ => self.clone(),
        }
    }

    /// Returns the user of the peer's certificate.
    pub fn user(&self) -> Option<&User> {
        self.peer()?.user()
    }

    /// Whether the peer has any certificate of the cluster.
    pub fn is_known(&self) -> bool {
        self.allows(|_| true)
    }

    /// Returns the directory that the peer is confined to.
    pub fn subdir(&self) -> Option<&str> {
        self.peer()?.subdir()
    }

    /// Returns the peer's identity, if it was verified.
    pub fn peer(&self) -> Option<&CertificateIdentity> {
        match self {
            PeerIdentity::Unchecked => None,
            PeerIdentity::Checked(peer) => peer.get(),
        }
    }

    fn allows(&self, rule: impl FnOnce(&CertificateIdentity) -> bool) -> bool {
        match self {
            PeerIdentity::Unchecked => true,
            PeerIdentity::Checked(peer) => peer.get().is_some_and(rule),
        }
    }
}

impl fmt::Display for PeerIdentity {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.peer() {
            Some(peer) => peer.fmt(out),
            None => out.write_str("an unidentified peer"),
        }
    }
}

impl User {
    /// Whether the holder may act as any user. One with a `subdir` may only there, and is no administrator.
    pub fn is_super(&self) -> bool {
        self.right() >= Right::Proxy
    }

    /// Returns the stated right, or else the one that earlier versions derive.
    pub fn right(&self) -> Right {
        let implied = if self.uid == 0 || self.proxy { Right::Admin } else { Right::Files };
        let right = self.stated.unwrap_or(implied);
        if self.subdir.is_some() { right.min(Right::Proxy) } else { right }
    }
}

impl CertificateIdentity {
    /// Returns the identity in a verified certificate, or `None` unless it names exactly one node or user.
    pub fn of(certificate: &CertificateDer<'_>) -> Option<CertificateIdentity> {
        let certificate = EndEntityCert::try_from(certificate).ok()?;
        let mut names =
            certificate.valid_uri_names().filter(|name| name.starts_with(SCHEME) && *name != NEEDS_RIGHTS);
        let name = names.next()?;
        let mut rights = certificate.valid_uri_names().filter_map(|name| name.strip_prefix(RIGHT_SCHEME));
        let right = rights.next().map(str::parse).transpose().ok()?;
        let identity = CertificateIdentity::parse(name)?.stating(right);
        (names.next().is_none() && rights.next().is_none()).then_some(identity)
    }

    /// Returns a user's identity with this stated right, and a node's unchanged.
    pub fn stating(mut self, right: Option<Right>) -> CertificateIdentity {
        if let Kind::User(user) = &mut self.kind {
            user.stated = right;
        }
        self
    }

    /// Returns the user, unless the holder is a node.
    pub fn user(&self) -> Option<&User> {
        match &self.kind {
            Kind::User(user) => Some(user),
            Kind::Node(_) => None,
        }
    }

    /// Returns the directory that the holder is confined to.
    pub fn subdir(&self) -> Option<&str> {
        self.user()?.subdir.as_deref()
    }

    /// Returns all URIs for the certificate. An offline authority does not know the version of the namenodes, and earlier ones
    /// must not accept a certificate with more than its stated right.
    pub fn uris(&self, is_offline: bool) -> Vec<String> {
        let right = self.user().and_then(|user| user.stated).map(|right| format!("{RIGHT_SCHEME}{right}"));
        let is_reduced =
            self.user().is_some_and(|user| user.right() < User { stated: None, ..user.clone() }.right());
        [self.uri()]
            .into_iter()
            .chain(right)
            .chain((is_offline && is_reduced).then(|| NEEDS_RIGHTS.into()))
            .collect()
    }

    /// Returns the URI that names the holder, without a stated right.
    pub fn uri(&self) -> String {
        match &self.kind {
            Kind::Node(roles) => {
                let named = [("namenode", roles.namenode), ("datanode", roles.datanode)];
                let roles: Vec<&str> = named.iter().filter(|(_, has)| *has).map(|(name, _)| *name).collect();
                format!("{SCHEME}node:{}?roles={}", self.name, roles.join(","))
            }
            Kind::User(user) => {
                let groups: Vec<String> = user.groups.iter().map(u32::to_string).collect();
                let proxy = if user.proxy { "&proxy=1" } else { "" };
                let (uid, gid, groups) = (user.uid, user.gid, groups.join(","));
                let subdir =
                    self.subdir().map(|path| format!("&subdir={}", utf8_percent_encode(path, ESCAPED)));
                let subdir = subdir.unwrap_or_default();
                format!("{SCHEME}user:{}?uid={uid}&gid={gid}&groups={groups}{proxy}{subdir}", self.name)
            }
        }
    }

    /// Parses a URI that [`CertificateIdentity::uri`] returned.
    pub fn parse(uri: &str) -> Option<CertificateIdentity> {
        let (head, query) = uri.strip_prefix(SCHEME)?.split_once('?')?;
        let (kind, name) = head.split_once(':')?;
        if !is_name(name) {
            return None;
        }
        let kind = match kind {
            "node" => Kind::Node(Roles::parse(query)?),
            "user" => Kind::User(User::parse(query)?),
            _ => return None,
        };
        Some(CertificateIdentity { name: name.to_owned(), kind })
    }
}

impl fmt::Display for CertificateIdentity {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if matches!(self.kind, Kind::Node(_)) { "node" } else { "user" };
        write!(out, "{kind} {}", self.name)
    }
}

/// Whether `name` is valid for a node or user: it is also used as a file name, and never needs quoting.
pub fn is_name(name: &str) -> bool {
    let good = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    (1..=MAX_NAME).contains(&name.len()) && !name.starts_with(['.', '-']) && name.bytes().all(good)
}

/// Returns the path of a directory as certificates have it, without repeated and trailing slashes, or what is wrong with it.
pub fn checked_subdir(path: &str) -> Result<String, &'static str> {
    let names: Vec<&str> = path.split('/').filter(|name| !name.is_empty()).collect();
    if !path.starts_with('/') {
        Err("it is a path in the cluster, which begins with /")
    } else if names.is_empty() {
        Err("that is the whole cluster; leave the option out")
    } else if names.iter().any(|name| matches!(*name, "." | ".." | ".snapshot")) {
        Err("the path has no `.`, `..` or `.snapshot`")
    } else if path.len() > MAX_SUBDIR || names.iter().any(|name| name.len() > 255) {
        Err("the path has at most 1024 bytes, a name 255")
    } else if path.contains(char::is_control) {
        Err("the path has no control characters")
    } else {
        Ok(format!("/{}", names.join("/")))
    }
}

impl Roles {
    fn parse(query: &str) -> Option<Roles> {
        let mut roles = Roles { namenode: false, datanode: false };
        for role in query.strip_prefix("roles=")?.split(',') {
            match role {
                "namenode" => roles.namenode = true,
                "datanode" => roles.datanode = true,
                _ => return None,
            }
        }
        Some(roles)
    }
}

impl User {
    /// Rejects unknown keys, since they may restrict the user's rights.
    fn parse(query: &str) -> Option<User> {
        let (mut uid, mut gid, mut groups, mut proxy) = (None, None, Vec::new(), false);
        let mut subdir = None;
        for (key, value) in query.split('&').map(|pair| pair.split_once('=')).collect::<Option<Vec<_>>>()? {
            match key {
                "uid" => uid = Some(value.parse().ok()?),
                "gid" => gid = Some(value.parse().ok()?),
                "groups" if value.is_empty() => {}
                "groups" => {
                    groups = value.split(',').map(|group| group.parse().ok()).collect::<Option<_>>()?
                }
                "proxy" if value == "1" => proxy = true,
                "subdir" if subdir.is_none() => {
                    subdir = Some(checked_subdir(&percent_decode_str(value).decode_utf8().ok()?).ok()?)
                }
                _ => return None,
            }
        }
        (groups.len() <= MAX_GROUPS).then_some(User {
            uid: uid?,
            gid: gid?,
            groups,
            proxy,
            subdir,
            stated: None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_survives_its_encoding_and_other_uris_are_rejected() {
        let user = User { uid: 1000, gid: 100, groups: vec![7, 8], proxy: true, subdir: None, stated: None };
        let confined = User { subdir: Some("/teams/ä b&proxy=1%2f".into()), proxy: false, ..user.clone() };
        let plain = User { groups: vec![], proxy: false, ..user.clone() };
        for kind in [
            Kind::Node(Roles { namenode: true, datanode: true }),
            Kind::Node(Roles { namenode: false, datanode: true }),
            Kind::User(user),
            Kind::User(plain),
            Kind::User(confined),
        ] {
            let peer = CertificateIdentity { name: "a-1.b".into(), kind };
            assert_eq!(CertificateIdentity::parse(&peer.uri()), Some(peer));
        }
        for bad in [
            "",
            "cairn:node:x",
            "cairn:node:x?roles=",
            "cairn:node:x?roles=leader",
            "cairn:node:?roles=datanode",
            "cairn:user:x?uid=1",
            "cairn:user:x?uid=-1&gid=1",
            "cairn:user:x?uid=1&gid=1&super=1",
            "cairn:user:x?uid=4294967296&gid=1",
            "cairn:user:../x?uid=1&gid=1",
            "cairn:user:x?uid=1&gid=1&subdir=",
            "cairn:user:x?uid=1&gid=1&subdir=/",
            "cairn:user:x?uid=1&gid=1&subdir=a",
            "cairn:user:x?uid=1&gid=1&subdir=/a/%2e%2e",
            "cairn:user:x?uid=1&gid=1&subdir=/a/.snapshot/s",
            "cairn:user:x?uid=1&gid=1&subdir=/a%00",
            "cairn:user:x?uid=1&gid=1&subdir=/a%ff",
            "cairn:user:x?uid=1&gid=1&subdir=/a&subdir=/b",
            "http:user:x?uid=1&gid=1",
            "cairn:root:x?uid=1&gid=1",
        ] {
            assert_eq!(CertificateIdentity::parse(bad), None, "{bad}");
        }
    }

    #[test]
    fn a_confined_root_is_no_administrator() {
        let peer = |uri: &str| {
            PeerIdentity::Checked(Arc::new(OnceLock::from(CertificateIdentity::parse(uri).unwrap())))
        };
        for root in ["cairn:user:x?uid=0&gid=0", "cairn:user:x?uid=5&gid=5&proxy=1"] {
            let confined = peer(&format!("{root}&subdir=//teams//a/"));
            assert!(peer(root).may_administer() && !confined.may_administer());
            assert_eq!(confined.subdir(), Some("/teams/a"));
        }
    }

    #[test]
    fn an_unknown_peer_has_no_rights_and_an_unchecked_one_has_all() {
        let unknown = PeerIdentity::unknown();
        assert!(!unknown.is_known() && !unknown.may_be_namenode() && !unknown.may_administer());
        let open = PeerIdentity::Unchecked;
        assert!(open.is_known() && open.may_be_datanode() && open.may_administer());
    }
}
