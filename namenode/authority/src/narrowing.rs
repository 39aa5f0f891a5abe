//! Reduces the right of a user whose certificates are in use.
//!
//! The holders get new certificates at their next poll. The old ones are not revoked, since a machine may be switched off;
//! instead the authority records a limit for the name, which the namenodes apply to every connection.

use cairn_host::tls::peer::CertificateIdentity;
use cairn_host::tls::right::Right;
use cairn_metadata::store::View;
use cairn_proto::fs::{Authority, ChangeAuthority, Holder, RightLimit, Token};
use cairn_proto::{ErrorCode, Result};

use crate::administration::Context;
use crate::certificate::Certificate;
use crate::holder::{identity, is_machine_user, is_valid, right_of};
use crate::{change, invalid, records, refused, stored};

/// Limits all certificates and tokens of a user to a right.
pub(crate) fn narrow(
    view: &dyn View,
    mut authority: Authority,
    request: &RightLimit,
    context: Context<'_>,
) -> Result<ChangeAuthority> {
    let (name, right) = (format!("user {}", request.name), request.right.parse::<Right>().map_err(invalid)?);
    let mut holders = stored(records::holders_named(view, &name))?;
    holders.retain(|holder| is_valid(holder, context.now_ns));
    let Some(highest) = holders.iter().filter_map(right_of).max() else {
        return Err(
            ErrorCode::NotFound.because(format!("{name} has no valid certificate; `cairn ca ls` lists them"))
        );
    };
    let is_root =
        |holder: &Holder| identity(holder).is_some_and(|it| it.user().is_some_and(|user| user.uid == 0));
    if highest < right {
        return Err(refused(format!("{name} has only the right `{highest}`; a new token gives it more")));
    } else if name == context.caller.to_string() {
        return Err(refused(format!("this command runs as {name}; narrow it with another certificate")));
    } else if is_machine_user(&request.name) && holders.iter().any(is_root) {
        return Err(refused(format!(
            "{name} belongs to a namenode, whose disk has the authority's key anyway"
        )));
    }
    for holder in &mut holders {
        holder.right = right_of(holder).map_or(right, |own| own.min(right)).to_string();
    }
    // Or the user could join again, and regain the right.
    let is_theirs = |token: &Token| {
        token.maker == name
            || CertificateIdentity::parse(&token.user).is_some_and(|it| it.name == request.name)
    };
    let tokens =
        stored(records::tokens(view))?.into_iter().filter(|token| right < highest && is_theirs(token));
    let removed_tokens = Vec::from_iter(tokens.map(|token| token.digest));
    let ended = if removed_tokens.is_empty() { "" } else { ", and its tokens revoked" };
    authority.narrowed.retain(|limit| limit.name != request.name);
    authority.narrowed.push(request.clone());
    let change = change(&authority, Some(format!("{name} narrowed to the right `{right}`{ended}")));
    Ok(ChangeAuthority { authority: Some(authority), holders, removed_tokens, ..change })
}

/// Returns the authority with a raised limit, if a narrowed user has joined with a token for more. The user's other keys
/// would regain their right, so their earlier certificates are revoked.
pub(crate) fn raised_for(
    mut authority: Authority,
    holder: &Holder,
    all: &[Holder],
    now_ns: i64,
) -> Result<Option<Authority>> {
    let Some((user, right)) = identity(holder).zip(right_of(holder)) else { return Ok(None) };
    let is_lower =
        |limit: &&mut RightLimit| limit.name == user.name && limit.right.parse().ok() < Some(right);
    let Some(limit) = authority.narrowed.iter_mut().find(is_lower) else { return Ok(None) };
    limit.right = right.to_string();
    let is_other = |other: &&Holder| {
        other.name == holder.name && other.public_key != holder.public_key && is_valid(other, now_ns)
    };
    for other in all.iter().filter(is_other) {
        let newest = Certificate::first(other.newest.as_bytes())
            .ok()
            .filter(|newest| newest.identity == identity(other));
        let (current, earlier): (Vec<_>, Vec<_>) =
            other.certificates.iter().cloned().partition(|issued| {
                newest.as_ref().is_some_and(|newest| newest.issued.serial == issued.serial)
            });
        if !earlier.is_empty() && !current.iter().any(|issued| issued.in_use) {
            return Err(refused(format!(
                "{user} has a narrowed certificate on another machine that is not renewed yet; run `cairn ca renew` there, revoke it, or use another name"
            )));
        }
        for signer in &mut authority.signers {
            let its =
                Vec::from_iter(earlier.iter().filter(|issued| issued.signer == signer.subject).cloned());
            crate::signer::revoke(signer, its, now_ns)?;
        }
    }
    Ok(Some(authority))
}
