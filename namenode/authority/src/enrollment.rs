//! Gives a machine with a token its certificates.

use std::net::IpAddr;

use bytes::Bytes;
use cairn_host::tls::peer::{CertificateIdentity, Kind, Roles, User, is_name};
use cairn_host::tls::right::Right;
use cairn_metadata::store::View;
use cairn_proto::Result;
use cairn_proto::control::{CertificateReply, EnrollRequest};
use cairn_proto::fs::{Holder, Token, TokenRole};
use rustls_pki_types::ServerName;

use crate::holder::{self, MACHINE_SUFFIX, is_machine_user, is_valid, machine_user, right_of};
use crate::narrowing::raised_for;
use crate::token::{digest, role_name};
use crate::{Decision, authority, change, common_files, current, invalid, records, refused, stored};

/// The words by which a client recognizes the refusal of a revoked key. They are part of the protocol: 0.6.0
/// sends no other sign of it, and looks for no other.
pub const KEY_REVOKED: &str = "was revoked; remove";
/// Maximum number of addresses in a certificate.
const MAX_ADDRESSES: usize = 32;
/// The user of a machine that is no namenode.
const NOBODY: u32 = 65_534;

/// Returns the identities of a machine: its node, unless it is a client, and the user of its commands.
pub fn identities(name: &str, role: TokenRole) -> Result<(Option<CertificateIdentity>, CertificateIdentity)> {
    if !is_name(&machine_user(name)) || !is_name(name) || is_machine_user(name) {
        return Err(invalid(format!(
            "{name:?} is no name of a machine: up to 59 letters, digits, dots, dashes and underscores, without {MACHINE_SUFFIX} at the end"
        )));
    }
    // A namenode has the authority's key and all names anyway.
    let (id, namenode) = if role == TokenRole::Namenode { (0, true) } else { (NOBODY, false) };
    let user = User {
        uid: id,
        gid: id,
        groups: Vec::new(),
        proxy: role == TokenRole::Client,
        subdir: None,
        stated: None,
    };
    let node =
        CertificateIdentity { name: name.into(), kind: Kind::Node(Roles { namenode, datanode: true }) };
    let user = CertificateIdentity { name: machine_user(name), kind: Kind::User(user) };
    Ok(((role != TokenRole::Client).then_some(node), user))
}

/// Returns addresses as certificates have them, each once.
pub fn checked_addresses(addresses: &[String]) -> Result<Vec<String>> {
    let mut checked = Vec::new();
    for address in addresses {
        let address = match address.parse::<IpAddr>() {
            Ok(ip) => ip.to_string(),
            Err(_) if ServerName::try_from(address.as_str()).is_ok() => {
                address.trim_end_matches('.').to_lowercase()
            }
            Err(_) => return Err(invalid(format!("{address:?} is no name or address of a machine"))),
        };
        if !checked.contains(&address) {
            checked.push(address);
        }
    }
    if !(1..=MAX_ADDRESSES).contains(&checked.len()) {
        return Err(invalid(format!("a node has 1 to {MAX_ADDRESSES} addresses")));
    }
    Ok(checked)
}

/// Decides on a request to join. One that was granted before is answered again, whatever has become of its token.
pub fn enroll(view: &dyn View, request: &EnrollRequest, now_ns: i64) -> Result<Decision<CertificateReply>> {
    let (authority, digest) = (authority(view)?, digest(&request.secret));
    let token = stored(records::tokens(view))?.into_iter().find(|token| token.digest == digest);
    let mut reply = common_files(&authority);
    if let Some(holders) = joined_before(view, request, token.as_ref(), now_ns)? {
        reply.certificates = holders.iter().map(holder::newest).collect();
        return Ok(Decision { reply, change: None });
    }
    let mut token = usable(token, request.role(), now_ns)?;
    let (all, mut holders) = (stored(records::holders(view))?, wanted(request, &token.user)?);
    let mut is_repeated = true;
    for holder in &mut holders {
        let known =
            all.iter().find(|known| known.name == holder.name && known.public_key == holder.public_key);
        if let Some(known) = known.filter(|known| is_valid(known, now_ns) && adds_proxy(holder, known)) {
            // A datanode's token does not take a machine's mounts and gateways away.
            holder.uri.clone_from(&known.uri);
        }
        check_free(holder, known, &all, !token.user.is_empty(), now_ns)?;
        holder.admitted_by.clone_from(&token.maker);
        if !token.user.is_empty() {
            holder.machine.clone_from(&request.name);
        }
        state_right(holder, known.filter(|known| is_valid(known, now_ns)), &token)?;
        is_repeated &= known.is_some_and(|known| known.token == digest);
        holder.certificates = known.map(|known| known.certificates.clone()).unwrap_or_default();
        (holder.life_ms, holder.token) = (authority.certificate_life_ms, digest.clone());
        holder::issue(holder, current(&authority)?, now_ns)?;
    }
    if !is_repeated {
        let used_up = || refused("the token is used up; `cairn ca token` makes another");
        token.uses_left = token.uses_left.map(|left| left.checked_sub(1).ok_or_else(used_up)).transpose()?;
    }
    reply.certificates = holders.iter().map(holder::newest).collect();
    let raised = holders.last().map_or(Ok(None), |user| raised_for(authority.clone(), user, &all, now_ns))?;
    if request.dry_run {
        reply.certificates.iter_mut().for_each(|certificate| certificate.chain.clear());
        return Ok(Decision { reply, change: None });
    }
    let sentence = format!(
        "{} admitted as a {} by {}",
        holders[0].name,
        role_name(token.role()),
        crate::token::id(&digest)
    );
    let mut change = change(&authority, Some(sentence));
    change.authority = raised;
    (change.holders, change.tokens) = (holders, vec![token]);
    Ok(Decision { reply, change: Some(change) })
}

/// Gives a user the right of its token. `known`: its valid record, which loses no right by joining again.
fn state_right(holder: &mut Holder, known: Option<&Holder>, token: &Token) -> Result<()> {
    let Some(implied) = right_of(holder) else { return Ok(()) };
    let right = match token.role() {
        _ if !token.right.is_empty() => token.right.parse().map_err(refused)?,
        TokenRole::Client if token.user.is_empty() => Right::Proxy,
        TokenRole::Datanode => Right::Observe,
        TokenRole::Client | TokenRole::Namenode => implied,
    };
    holder.right = match known {
        Some(known) if right_of(known) > Some(right) => known.right.clone(),
        _ => right.to_string(),
    };
    Ok(())
}

/// Returns the certificates for a new machine with a restored store, which has no leader to ask. They are recorded at their
/// first use.
pub fn enroll_restored(view: &dyn View, request: &EnrollRequest, now_ns: i64) -> Result<CertificateReply> {
    let authority = authority(view)?;
    let mut reply = common_files(&authority);
    for mut holder in wanted(request, "")? {
        // A revocation takes all keys of a name.
        let is_in_the_way = |other: &Holder| other.revoked || other.public_key != holder.public_key;
        if stored(records::holders_named(view, &holder.name))?.iter().any(is_in_the_way) {
            return Err(refused(format!(
                "the cluster knows an earlier machine as {}; give another --name",
                request.name
            )));
        }
        holder.life_ms = authority.certificate_life_ms;
        holder::issue(&mut holder, current(&authority)?, now_ns)?;
        reply.certificates.push(holder::newest(&holder));
    }
    Ok(reply)
}

/// Returns the holders that the request asks for, without certificates. `user`: the identity that the token names.
fn wanted(request: &EnrollRequest, user: &str) -> Result<Vec<Holder>> {
    let (node, own_user) = identities(&request.name, request.role())?;
    let holder = |identity: CertificateIdentity, key: &Bytes, addresses| Holder {
        name: identity.to_string(),
        public_key: key.clone(),
        uri: identity.uri(),
        addresses,
        ..Holder::default()
    };
    let mut holders = Vec::new();
    if let Some(node) = node {
        holders.push(holder(node, &request.node_key, checked_addresses(&request.addresses)?));
    }
    // The machine's own user may have more rights than the one that a later version has put into the token.
    let user = if user.is_empty() { Some(own_user) } else { CertificateIdentity::parse(user) };
    let user =
        user.ok_or_else(|| refused("the token names rights that this namenode does not know; upgrade it"))?;
    holders.push(holder(user, &request.user_key, Vec::new()));
    Ok(holders)
}

/// Returns the holders of the request's keys, if its token has given them all that it asks for.
fn joined_before(
    view: &dyn View,
    request: &EnrollRequest,
    token: Option<&Token>,
    now_ns: i64,
) -> Result<Option<Vec<Holder>>> {
    let mut found = Vec::new();
    for wanted in wanted(request, token.map_or("", |token| &token.user))? {
        let is_same = |known: &Holder| {
            (&known.public_key, &known.uri, &known.addresses)
                == (&wanted.public_key, &wanted.uri, &wanted.addresses)
                && known.token == digest(&request.secret)
                && is_valid(known, now_ns)
        };
        let Some(known) = stored(records::holders_named(view, &wanted.name))?.into_iter().find(is_same)
        else {
            return Ok(None);
        };
        found.push(known);
    }
    Ok(Some(found))
}

fn usable(token: Option<Token>, role: TokenRole, now_ns: i64) -> Result<Token> {
    let why = match token {
        None => "the cluster does not know the token: it was revoked, is from before a rotation, or expired long ago".into(),
        Some(token) if token.role() != role => format!("the token is for a {}", role_name(token.role())),
        Some(token) if token.not_after_ns <= now_ns => "the token has expired".into(),
        Some(token) => return Ok(token),
    };
    Err(refused(format!("{why}; `cairn ca token` makes another")))
}

/// Refuses a holder that could pass for another one. `known` has its name and its key. A person may have several keys.
fn check_free(
    holder: &Holder,
    known: Option<&Holder>,
    all: &[Holder],
    is_person: bool,
    now_ns: i64,
) -> Result<()> {
    let machine = |holder: &Holder| {
        let name = holder.name.split_once(' ').map_or("", |(_, name)| name);
        name.strip_suffix(MACHINE_SUFFIX).unwrap_or(name).to_owned()
    };
    if all.iter().any(|other| other.revoked && other.public_key == holder.public_key) {
        return Err(refused(format!(
            "the key of {} {KEY_REVOKED} its directory (`node` or `user`, by default in /var/lib/cairn or \
             ~/.local/share/cairn/machine), and join again",
            holder.name
        )));
    }
    if known.is_some_and(|known| {
        known.uri != holder.uri && is_valid(known, now_ns) && !is_promotion(known, holder)
    }) {
        let (name, machine) = (&holder.name, machine(holder));
        let place = known
            .filter(|known| !known.machine.is_empty())
            .map(|known| format!("@{}", known.machine))
            .unwrap_or_default();
        return Err(refused(format!(
            "{name} has joined with other rights; use a token of its role, or `cairn ca revoke {machine}{place}`"
        )));
    }
    let is_other = |other: &&Holder| {
        is_valid(other, now_ns) && (&other.name, &other.public_key) != (&holder.name, &holder.public_key)
    };
    for other in all.iter().filter(is_other) {
        let shared = holder
            .addresses
            .iter()
            .find(|own| other.addresses.iter().any(|its| its.eq_ignore_ascii_case(own)));
        let what = match shared {
            _ if other.name == holder.name && !is_person => {
                format!("another machine has joined as {}", machine(other))
            }
            Some(address) => format!("{} has the address {address}", other.name),
            None => continue,
        };
        return Err(refused(format!(
            "{what}; if that machine is gone, run `cairn ca revoke {}`, and otherwise give this one its own --name and --address",
            machine(other)
        )));
    }
    Ok(())
}

/// Whether both are users, and differ only in that `wider` may act for all users.
fn adds_proxy(narrower: &Holder, wider: &Holder) -> bool {
    match CertificateIdentity::parse(&narrower.uri) {
        Some(CertificateIdentity { name, kind: Kind::User(user) })
            if user.subdir.is_none() && !user.proxy =>
        {
            CertificateIdentity { name, kind: Kind::User(User { proxy: true, ..user }) }.uri() == wider.uri
        }
        _ => false,
    }
}

/// Whether a machine gains the role of a namenode or a client, which loses it no right.
fn is_promotion(known: &Holder, holder: &Holder) -> bool {
    let has_all =
        |holder: &Holder| match CertificateIdentity::parse(&holder.uri).map(|identity| identity.kind) {
            Some(Kind::Node(roles)) => roles.namenode && roles.datanode,
            Some(Kind::User(user)) => user.uid == 0 && user.subdir.is_none(),
            None => false,
        };
    (has_all(holder) && !has_all(known)) || adds_proxy(known, holder)
}
