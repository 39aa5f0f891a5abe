//! The directory of an authority that is kept offline, and its way into a cluster.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use cairn_host::tls::files::{CA, CERTIFICATE, REVOKED};
use cairn_host::tls::pem_text::without_bom;
use cairn_proto::fs::{Authority, ChangeAuthority, Holder, Issued, Signer, Token};
use cairn_proto::sort::SharedSort;
use cairn_proto::{Error, ErrorCode, Result};

use crate::certificate::{Certificate, revoked_serials};
use crate::token::{self, JoinToken};
use crate::{change, holder, invalid, signer};

/// File with the authority's private key.
pub const CA_KEY: &str = "ca.key";
/// Directory with a copy of each certificate that was issued, in the order of their names.
pub const ISSUED: &str = "issued";
/// File with the first tokens of a cluster, as lines of [`FirstToken`].
pub const TOKENS: &str = "tokens";
/// File that says that a cluster keeps this authority now.
pub const TAKEN_OVER: &str = "taken-over";

/// A token that is made before the cluster runs.
#[derive(Debug, Clone)]
pub struct FirstToken {
    /// What its bearer gets.
    pub token: JoinToken,
    /// Its end.
    pub not_after_ns: i64,
    /// None: any number.
    pub uses: Option<u32>,
}

impl FirstToken {
    /// Returns its line in [`TOKENS`].
    pub fn line(&self) -> String {
        format!("{} {} {}\n", self.token, self.not_after_ns, self.uses.unwrap_or(0))
    }

    /// Reads those of an authority's directory.
    pub fn read(dir: &Path) -> Result<Vec<FirstToken>> {
        let parse = |line: &str| {
            let [token, end, uses] = line.split(' ').collect::<Vec<_>>().try_into().ok()?;
            let uses = Some(uses.parse().ok()?).filter(|uses| *uses > 0);
            Some(FirstToken { token: token.parse().ok()?, not_after_ns: end.parse().ok()?, uses })
        };
        let path = dir.join(TOKENS);
        optional(&path)?
            .lines()
            .map(|line| parse(line).ok_or_else(|| in_file(&path)(invalid("not a token"))))
            .collect()
    }
}

fn in_file(path: &Path) -> impl Fn(Error) -> Error {
    move |error| error.code.because(format!("{}: {}", path.display(), error.detail))
}

fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).map(|text| without_bom(text.as_bytes())).map_err(|error| {
        let code = if error.kind() == io::ErrorKind::NotFound { ErrorCode::NotFound } else { ErrorCode::Io };
        code.because(format!("cannot read {}: {error}", path.display()))
    })
}

fn optional(path: &Path) -> Result<String> {
    read(path).or_else(|error| if error.code == ErrorCode::NotFound { Ok(String::new()) } else { Err(error) })
}

/// Reads the signer in `dir`, with what it has revoked.
pub fn read_signer(dir: &Path) -> Result<Signer> {
    let mut signer =
        signer::load(read(&dir.join(CA))?, read(&dir.join(CA_KEY))?).map_err(in_file(&dir.join(CA_KEY)))?;
    signer.revocation_list = optional(&dir.join(REVOKED))?;
    let serials = revoked_serials(signer.revocation_list.as_bytes()).map_err(in_file(&dir.join(REVOKED)))?;
    // The list does not say when they end.
    let revoked =
        |serial: Vec<u8>| Issued { serial: serial.into(), not_after_ns: i64::MAX, ..Issued::default() };
    signer.revoked = serials.into_iter().map(revoked).collect();
    Ok(signer)
}

/// Reads the certificates that `signer` is known to have issued from `dir`, oldest first.
pub fn read_issued(dir: &Path, signer: &Signer) -> Result<Vec<Certificate>> {
    let entries = |name: &str| {
        let mut paths: Vec<PathBuf> =
            fs::read_dir(dir.join(name)).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
        paths.shared_sort();
        paths
    };
    let recorded =
        entries(ISSUED).into_iter().filter(|path| path.extension().is_some_and(|end| end == "pem"));
    // Version 0.1.0 has kept no record.
    let placed = ["nodes", "users"]
        .into_iter()
        .flat_map(entries)
        .map(|path| path.join(CERTIFICATE))
        .filter(|path| path.exists());
    let mut found: Vec<Certificate> = Vec::new();
    for path in recorded.chain(placed) {
        let certificate = Certificate::first(read(&path)?.as_bytes()).map_err(in_file(&path))?;
        if certificate.issued.signer == signer.subject
            && found.iter().all(|other| other.der != certificate.der)
        {
            found.push(certificate);
        }
    }
    found.shared_sort_by_key(|certificate| certificate.issued.issued_ns);
    Ok(found)
}

/// Returns the change that gives a cluster without an authority the one in `dir`. `own` is the leader's certificate: it has
/// to be of that authority, and new ones live as long as it.
pub fn adopt(dir: &Path, own: &Certificate, now_ns: i64) -> Result<ChangeAuthority> {
    let signer = read_signer(dir)?;
    if !own.is_signed_by(&Certificate::first(signer.certificate.as_bytes())?) {
        return Err(invalid(format!(
            "the authority in {} has not signed this namenode's certificate",
            dir.display()
        )));
    }
    let mut holders: BTreeMap<(String, Vec<u8>), Holder> = BTreeMap::new();
    for certificate in read_issued(dir, &signer)?.into_iter().filter(|one| now_ns < one.issued.not_after_ns) {
        let new = holder::of(&certificate)?;
        let holder = holders.entry((new.name.clone(), certificate.public_key)).or_insert(new);
        holder.revoked |= signer.revoked.iter().any(|issued| issued.serial == certificate.issued.serial);
        holder.certificates.push(certificate.issued);
    }
    let token = |first: FirstToken| Token {
        digest: token::digest(&first.token.secret),
        role: first.token.role.into(),
        not_after_ns: first.not_after_ns,
        uses_left: first.uses,
        user: String::new(),
        right: String::new(),
        maker: own.identity.iter().map(ToString::to_string).collect(),
    };
    let authority =
        Authority { signers: vec![signer], certificate_life_ms: own.life_ms(), ..Authority::default() };
    let change = change(&authority, Some("the cluster has taken over its certificate authority".into()));
    let tokens = FirstToken::read(dir)?.into_iter().map(token).collect();
    Ok(ChangeAuthority {
        authority: Some(authority),
        holders: holders.into_values().collect(),
        tokens,
        ..change
    })
}
