//! The methods of the types that 0.6.0 takes from other crates. `cargo semver-checks` does not see them.

use std::collections::BTreeMap;
use std::path::Path;

use cairn_client::filesystem::{AclEntries, AclScope, AclTag};
use cairn_client::{Coding, Config, Env, Error, ErrorCode, Tls};

fn acl(scope: AclScope, map: BTreeMap<(AclScope, AclTag), u32>) -> Result<AclEntries, String> {
    let spec = AclEntries(map);
    let _: (Vec<u8>, bool, bool) = (spec.encode(scope), spec.has(scope), spec.is_extended(scope));
    let _: bool = spec.of(scope).any(|(tag, _)| tag.names_somebody() || tag.is_masked());
    let _: [(AclScope, &[u8]); 2] = AclScope::ATTRIBUTES;
    AclEntries::of_mode(0o644).minimal().without_default().modify(&spec)?.remove(&spec)?.replace(&spec)
}

fn coding(it: Coding) -> [Option<Coding>; 3] {
    let _: (usize, usize, usize, u32) = (it.data(), it.parity(), it.parts(), it.replicas_before());
    [Coding::new(4, 2), Coding::from_number(it.number()), it.to_string().parse().ok()]
}

fn secured(directory: &Path) -> Config {
    Config { machine: Env::secured(Tls::load(directory).ok()), ..Config::default() }
}

fn errors(code: ErrorCode) -> [Error; 3] {
    let _: (i32, bool, &str, &str) = (code.errno(), code.is_final(), code.text(), code.remedy());
    let _: (&[ErrorCode], Option<ErrorCode>) = (ErrorCode::ALL, ErrorCode::from_number(2));
    let _: (std::io::ErrorKind, cairn_proto::error::RetryAction) = (code.io_kind(), code.reaction());
    [code.into(), code.because(""), Error::new(code, "")]
}

fn at_their_own_paths(env: Env, tls: Tls, coding: Coding) {
    let _: (cairn_host::Env, cairn_host::tls::Tls, cairn_proto::coding::Coding) = (env, tls, coding);
}
