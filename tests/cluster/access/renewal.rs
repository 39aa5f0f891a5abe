//! The library renews its certificate.

use std::fs;
use std::net::TcpListener;
use std::process::Command;
use std::time::Duration;

use cairn_client::{Config, FileSystem, User};
use cairn_host::Env;
use cairn_host::tls::Tls;
use cairn_host::tls::peer::{self, CertificateIdentity, Kind, Roles};
use cairn_setup::ca::{Authority, CertificateRequest, days};

use crate::support::two_mounts::wait_until;
use crate::support::{Killed, keep_checking, text};

/// The renewal has the second half of it, which must outlast a stall of a loaded machine.
const LIFE: Duration = Duration::from_secs(40);

#[test]
fn a_program_that_only_connects_outlives_its_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let [ca, state, file] = ["ca", "state", "cairn.toml"].map(|name| dir.path().join(name));
    let authority = Authority::create(&ca, "test", days(10), false).unwrap();
    let issue = |name: &str, kind, addresses: &[String], life| {
        let (peer, out) = (CertificateIdentity { name: name.into(), kind }, dir.path().join(name));
        authority.issue(&CertificateRequest { peer, addresses, life }, &out, false).unwrap();
        out
    };
    let root = || {
        Kind::User(peer::User {
            uid: 0,
            gid: 0,
            groups: Vec::new(),
            proxy: false,
            subdir: None,
            stated: None,
        })
    };
    let node =
        issue("nn", Kind::Node(Roles { namenode: true, datanode: false }), &["127.0.0.1".into()], days(1));
    let admin = issue("admin", root(), &[], days(1));
    let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let settings = format!(
        "[client]\nnamenodes = [{address:?}]\ntls = {admin:?}\n\
         [namenode]\ndir = {state:?}\nlisten = {address:?}\ntls = {node:?}\nauthority = {ca:?}\n"
    );
    fs::write(&file, settings).unwrap();
    let cairn = |args: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_cairn"));
        command.env_clear().args(["--config", text(&file)]).args(args);
        command
    };
    let _namenode = Killed(cairn(&["namenode"]).spawn().unwrap());
    wait_until("the takeover of the authority", || cairn(&["ca", "ls"]).output().unwrap().status.success());

    let tls = Tls::load(&issue("service", root(), &[], LIFE)).unwrap();
    let first_end_ns = tls.not_after_ns();
    let config =
        Config { namenodes: vec![address], machine: Env::secured(Some(tls.clone())), ..Config::default() };
    let (runtime, user) = (tokio::runtime::Runtime::new().unwrap(), User::current());
    let files = runtime.block_on(FileSystem::connect(config.clone(), &user)).unwrap();
    keep_checking(LIFE + Duration::from_secs(2), || {
        assert!(runtime.block_on(files.metadata("/")).unwrap().is_dir())
    });

    // An open connection is verified only now and then; a new one needs the new certificate.
    let later = runtime.block_on(FileSystem::connect(config, &user)).unwrap();
    runtime.block_on(later.create_dir("/renewed")).unwrap();
    assert!(tls.not_after_ns() > first_end_ns);
}
