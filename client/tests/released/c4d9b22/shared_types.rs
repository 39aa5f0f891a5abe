//! The methods of the types that c4d9b22 took from other crates. `cargo semver-checks` does not see them.

use std::collections::BTreeMap;
use std::path::Path;

use cairn_client::filesystem::{AclEntries, AclScope, AclTag};
use cairn_client::{Config, Error, ErrorCode, fs};
use cairn_host::Env;
use cairn_host::tls::Tls;
use cairn_proto::coding::Coding;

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
    [code.into(), code.because(""), fs::Error::from(Error::new(code, "")).into()]
}

fn messages(mut extent: fs::Extent, mut counts: fs::TrafficCounts) -> Vec<u8> {
    counts += fs::TrafficCounts::default();
    let _: (bool, u64) = (extent.absorb(&fs::Extent::default()), counts.bytes());
    let conflict = fs::DelegationConflict::with_portion(1, 2);
    let _: (Error, Option<u64>) = (conflict.error(), fs::DelegationConflict::recalled_portion(2));
    prost::Message::encode_to_vec(&fs::Error::from(conflict))
}
