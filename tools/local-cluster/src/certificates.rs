//! The certificates of a local cluster: its own authority, one for each node, and one for its clients.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use cairn_host::tls::files::CERTIFICATE;
use cairn_host::tls::peer::{CertificateIdentity, Kind, Roles, User};
use cairn_setup::ca::{Authority, CertificateRequest, days};

/// Validity, longer than a test cluster is used.
const LIFE: Duration = days(3650);

/// Directory of the authority, in the cluster's directory.
pub fn dir(cluster: &Path) -> PathBuf {
    cluster.join("ca")
}

/// Directory of a node's certificate.
pub fn of_node(cluster: &Path, name: &str) -> PathBuf {
    dir(cluster).join("nodes").join(name)
}

/// Directory of the clients' certificate.
pub fn of_client(cluster: &Path) -> PathBuf {
    dir(cluster).join("users/client")
}

/// Creates the authority and the clients' certificate.
pub fn make(cluster: &Path) -> Result<()> {
    let authority = Authority::create(&dir(cluster), "local cluster", LIFE, false)?;
    let own = cairn_engine::User::current();
    // The user who starts the cluster has the authority's key, and could act as any user anyway.
    let user =
        User { uid: own.uid, gid: own.gid, groups: Vec::new(), proxy: true, subdir: None, stated: None };
    let peer = CertificateIdentity { name: "client".into(), kind: Kind::User(user) };
    authority.issue(&CertificateRequest { peer, addresses: &[], life: LIFE }, &of_client(cluster), false)
}

/// Creates a node's certificate, unless it exists.
pub fn make_for_node(cluster: &Path, name: &str) -> Result<()> {
    let place = of_node(cluster, name);
    if place.join(CERTIFICATE).exists() {
        return Ok(());
    }
    let roles = Roles { namenode: name.starts_with("nn"), datanode: name.starts_with("dn") };
    let peer = CertificateIdentity { name: name.into(), kind: Kind::Node(roles) };
    let addresses = ["127.0.0.1".to_owned(), "localhost".to_owned()];
    let request = CertificateRequest { peer, addresses: &addresses, life: LIFE };
    Authority::open(&dir(cluster))?.issue(&request, &place, true)
}
