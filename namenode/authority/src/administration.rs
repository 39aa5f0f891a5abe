//! What an administrator does with the authority: makes tokens, revokes, rotates and lists.

use std::time::Duration;

use cairn_host::tls::peer::{CertificateIdentity, Kind};
use cairn_host::tls::right::Right;
use cairn_metadata::store::View;
use cairn_proto::control::authority_request::Action;
use cairn_proto::control::{AuthorityReply, CreateToken};
use cairn_proto::fs::{Authority, ChangeAuthority, Holder, NamenodeInfo, Signer, Token, TokenRole};
use cairn_proto::{ErrorCode, Result};

use crate::certificate::Certificate;
use crate::holder::{
    MACHINE_SUFFIX, awaited, is_machine_user, is_valid, machine_of, machine_user, needs_signer,
};
use crate::narrowing::narrow;
use crate::signer::{self, SIGNER_LIFE};
use crate::token::{self, JoinToken, role_name};
use crate::{Decision, authority, change, current, invalid, nanoseconds, records, refused, renewal, stored};

/// Maximum number of tokens that have not expired.
const MAX_TOKENS: usize = 1000;
/// Longest life of a token.
const MAX_TOKEN_LIFE: Duration = Duration::from_secs(366 * 86_400);
/// Time for which an expired token is remembered, to say that it has expired.
const REMEMBERED: Duration = Duration::from_secs(30 * 86_400);

/// The name by which a machine that leaves revokes itself. No holder can have it.
pub const OWN_MACHINE: &str = "@self";

/// Whether the action only revokes the caller's own machine, which needs no administrator.
pub fn is_leaving(action: &Action) -> bool {
    matches!(action, Action::Revoke(request) if request.name == OWN_MACHINE)
}

/// Who asks, and the state of the cluster.
#[derive(Debug, Clone, Copy)]
pub struct Context<'a> {
    /// The administrator.
    pub caller: &'a CertificateIdentity,
    /// The members of the group.
    pub namenodes: &'a [NamenodeInfo],
    /// The leader's clock.
    pub now_ns: i64,
}

/// Decides on an administrator's request; without an action, lists the records.
pub fn administer(
    view: &dyn View,
    action: Option<&Action>,
    context: Context<'_>,
) -> Result<Decision<AuthorityReply>> {
    let authority = authority(view)?;
    // Connections learn of a revocation only seconds later.
    let own = stored(records::holders_named(view, &context.caller.to_string()))?;
    if !own.is_empty() && own.iter().all(|holder| holder.revoked) {
        return Err(refused(format!("{} was revoked", context.caller)));
    }
    let (result, change) = match action {
        None => return Ok(Decision { reply: list(view, authority, context.now_ns)?, change: None }),
        Some(Action::CreateToken(request)) => create_token(view, &authority, request, None, context)?,
        Some(Action::CreateTokenWithRight(request)) => {
            let right = Some(request.right.parse().map_err(invalid)?);
            create_token(view, &authority, &request.token.clone().unwrap_or_default(), right, context)?
        }
        Some(Action::Narrow(request)) => reply_with_change(narrow(view, authority, request, context)?),
        Some(Action::Revoke(request)) => revoke(view, authority, &request.name, context)?,
        Some(Action::Rotate(request)) => rotate(view, authority, request.retire, context)?,
    };
    Ok(Decision { reply: AuthorityReply { result, ..AuthorityReply::default() }, change })
}

/// What the caller is told, and the change.
type Done = (String, Option<ChangeAuthority>);

fn reply_with_change(change: ChangeAuthority) -> Done {
    (change.event.as_ref().map(|event| event.name.clone()).unwrap_or_default(), Some(change))
}

fn list(view: &dyn View, authority: Authority, now_ns: i64) -> Result<AuthorityReply> {
    let public = |signer: Signer| Signer {
        key: String::new(),
        revoked: Vec::new(),
        revocation_list: String::new(),
        ..signer
    };
    let short = |holder: Holder| Holder { newest: String::new(), ..holder };
    Ok(AuthorityReply {
        signers: authority.signers.into_iter().map(public).collect(),
        holders: stored(records::holders(view))?.into_iter().map(short).collect(),
        tokens: stored(records::tokens(view))?
            .into_iter()
            .filter(|token| now_ns < token.not_after_ns)
            .collect(),
        ..AuthorityReply::default()
    })
}

fn create_token(
    view: &dyn View,
    authority: &Authority,
    request: &CreateToken,
    right: Option<Right>,
    context: Context<'_>,
) -> Result<Done> {
    let (life, role, now_ns) = (Duration::from_millis(request.life_ms), request.role(), context.now_ns);
    if life.is_zero() || life > MAX_TOKEN_LIFE || request.uses == Some(0) {
        return Err(invalid("a token lives for up to 366 days, and has at least one use"));
    }
    let person = CertificateIdentity::parse(&request.user).filter(|user| {
        matches!(user.kind, Kind::User(_)) && !is_machine_user(&user.name) && role == TokenRole::Client
    });
    if person.is_none() && !request.user.is_empty() {
        return Err(invalid(format!(
            "only a client's token names a user, with up to 256 groups, and not as NAME{MACHINE_SUFFIX}"
        )));
    }
    if right.is_some() && role != TokenRole::Client {
        return Err(invalid("only a client's token states a right"));
    }
    let all = stored(records::tokens(view))?;
    if all.iter().filter(|token| now_ns < token.not_after_ns).count() >= MAX_TOKENS {
        return Err(refused(format!(
            "the cluster has {MAX_TOKENS} tokens; revoke some that `cairn ca ls` lists"
        )));
    }
    // Namenodes that have not renewed yet have no chain to a new signer; those that have, have one to the old.
    let oldest = authority.signers.first().ok_or_else(|| invalid("the authority has no signer"))?;
    let fingerprint = Certificate::first(oldest.certificate.as_bytes())?.fingerprint();
    let made = JoinToken::new(
        role,
        context.namenodes.iter().map(|node| node.address.clone()).collect(),
        fingerprint,
    );
    let (digest, user) = (token::digest(&made.secret), request.user.clone());
    let whom = person.map_or_else(|| format!("a {}", role_name(role)), |person| person.to_string());
    let stated = right.map(|right| format!(" with the right `{right}`")).unwrap_or_default();
    let mut change = change(authority, Some(format!("{} made for {whom}{stated}", token::id(&digest))));
    change.tokens.push(Token {
        digest,
        role: role.into(),
        not_after_ns: now_ns + nanoseconds(life),
        uses_left: request.uses,
        user,
        right: right.map_or("", Right::name).into(),
        maker: context.caller.to_string(),
    });
    let old = all.into_iter().filter(|token| token.not_after_ns < now_ns - nanoseconds(REMEMBERED));
    change.removed_tokens = old.map(|token| token.digest).collect();
    Ok((made.to_string(), Some(change)))
}

fn revoke(view: &dyn View, mut authority: Authority, name: &str, context: Context<'_>) -> Result<Done> {
    let tokens = stored(records::tokens(view))?;
    let is_own = name == OWN_MACHINE;
    let name = if is_own { machine_of(context.caller) } else { Some(name) };
    let name = name.ok_or_else(|| refused("only a machine can revoke itself"))?;
    if let Some(token) = tokens.iter().find(|token| !is_own && token::id(&token.digest) == name) {
        let change = change(&authority, Some(format!("{name} revoked")));
        return Ok(reply_with_change(ChangeAuthority {
            removed_tokens: vec![token.digest.clone()],
            ..change
        }));
    }
    let (name, machine) = name.split_once('@').map_or((name, None), |(name, machine)| (name, Some(machine)));
    let (mut holders, mut names) = (Vec::new(), Vec::new());
    // A machine chooses its name, which may be that of a person.
    let person = (!is_own).then(|| format!("user {name}"));
    for name in
        [format!("node {name}")].into_iter().chain(person).chain([format!("user {}", machine_user(name))])
    {
        let mut named = stored(records::holders_named(view, &name))?;
        named.retain(|holder| machine.is_none_or(|machine| !machine.is_empty() && holder.machine == machine));
        names.extend(
            (!named.is_empty())
                .then(|| machine.map_or(name.clone(), |machine| format!("{name} on {machine}"))),
        );
        holders.extend(named);
    }
    if let Some(machine) = machine.filter(|_| holders.is_empty()) {
        return Err(ErrorCode::NotFound
            .because(format!("no user {name:?} has joined on {machine:?}; `cairn ca ls` lists them")));
    }
    // They must not come back with a token that they know.
    let is_theirs = |token: &Token| {
        holders.iter().any(|holder| holder.token == token.digest || holder.name == token.maker)
            || CertificateIdentity::parse(&token.user).is_some_and(|user| user.name == name)
    };
    // One that leaves by itself is not distrusted, and others may still need its token.
    let tokens = tokens.into_iter().filter(|token| !is_own && is_theirs(token));
    let removed_tokens: Vec<_> = tokens.map(|token| token.digest).collect();
    if names.is_empty() && removed_tokens.is_empty() {
        return Err(ErrorCode::NotFound
            .because(format!("no node, user or token is called {name:?}; `cairn ca ls` lists them")));
    }
    holders.retain(|holder| !holder.revoked);
    if holders.is_empty() && removed_tokens.is_empty() {
        return Ok((format!("{name} was revoked before"), None));
    }
    // After a restore, a new machine has the address of a lost one.
    let mut staying = stored(records::holders(view))?;
    staying.retain(|other| is_valid(other, context.now_ns) && !holders.contains(other));
    let would_stop = |member: &&NamenodeInfo| {
        member.reachable && !staying.iter().any(|other| belongs_to_namenode(other, member))
    };
    let members: Vec<_> = context.namenodes.iter().filter(would_stop).collect();
    for holder in &mut holders {
        if let Some(member) = members.iter().find(|member| belongs_to_namenode(holder, member)) {
            let (name, id) = (&holder.name, member.id);
            return Err(refused(format!(
                "{name} runs namenode {id}; stop it, or run `cairn admin remove-namenode {id}`"
            )));
        }
        if holder.name == context.caller.to_string() && !is_own && machine.is_none() {
            return Err(refused(format!(
                "this command runs as {}; revoke it with another certificate",
                holder.name
            )));
        }
        holder.revoked = true;
    }
    for signer in &mut authority.signers {
        let all = holders.iter().flat_map(|holder| &holder.certificates);
        let its: Vec<_> = all.filter(|issued| issued.signer == signer.subject).cloned().collect();
        signer::revoke(signer, its, context.now_ns)?;
    }
    let what = if names.is_empty() {
        format!("tokens of user {name}")
    } else {
        format!("certificates of {}", names.join(" and "))
    };
    let change = change(&authority, Some(format!("{what} revoked")));
    let advice = if holders.iter().any(is_namenode) {
        "; its disk has the authority's key, so run `cairn ca rotate` unless that is erased"
    } else {
        ""
    };
    let (said, change) =
        reply_with_change(ChangeAuthority { authority: Some(authority), holders, removed_tokens, ..change });
    Ok((said + advice, change))
}

/// Whether a holder is that of a namenode.
fn belongs_to_namenode(holder: &Holder, member: &NamenodeInfo) -> bool {
    let host = member.address.rsplit_once(':').map_or("", |(host, _)| host).trim_matches(['[', ']']);
    is_namenode(holder) && holder.addresses.iter().any(|address| address.eq_ignore_ascii_case(host))
}

fn is_namenode(holder: &Holder) -> bool {
    matches!(CertificateIdentity::parse(&holder.uri), Some(CertificateIdentity { kind: Kind::Node(roles), .. }) if roles.namenode)
}

fn rotate(view: &dyn View, mut authority: Authority, retire: bool, context: Context<'_>) -> Result<Done> {
    let (signer, now_ns) = (current(&authority)?.clone(), context.now_ns);
    if authority.signers.len() == 1 {
        if retire {
            return Ok(("no rotation is under way".into(), None));
        }
        authority.signers.push(signer::create("CairnFS", SIGNER_LIFE, Some(&signer), now_ns)?);
        let change = change(&authority, Some("rotation of the authority begun".into()));
        return Ok(reply_with_change(ChangeAuthority { authority: Some(authority), ..change }));
    }
    let (all, waits) =
        (stored(records::holders(view))?, |holder: &Holder| needs_signer(holder, &signer.subject, now_ns));
    if !retire && !awaited(&all, &signer.subject, now_ns).is_empty() {
        return Ok(("a rotation of the authority is under way".into(), None));
    }
    let has_renewed = |member| {
        all.iter()
            .any(|holder| belongs_to_namenode(holder, member) && is_valid(holder, now_ns) && !waits(holder))
    };
    if let Some(member) = context.namenodes.iter().find(|member| !has_renewed(member)) {
        return Err(refused(format!(
            "namenode {} has not renewed; start it, or remove it from the group",
            member.address
        )));
    }
    if all.iter().any(|holder| renewal::is_loading(holder, &signer, now_ns)) {
        return Err(ErrorCode::Unavailable.because("new certificates are being loaded"));
    }
    Ok(reply_with_change(renewal::retire(view, &mut authority, now_ns)?))
}
