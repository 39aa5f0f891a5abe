//! Keeps a token for each role in a Secret, so that a pod can join at any time.

use std::time::Duration;

use anyhow::Result;
use cairn_authority::nanoseconds;
use cairn_authority::token::{JoinToken, digest};
use cairn_host::clock::{Clock, RealClock};
use cairn_host::tls::right::Right;
use cairn_proto::control::authority_request::Action;
use cairn_proto::control::{CreateToken, CreateTokenWithRight};
use cairn_proto::fs::{Token, TokenRole};

use super::api::Api;
use crate::ca::kept::Cluster;

/// Life of a token. It is replaced after half of it.
const LIFE: Duration = Duration::from_secs(2 * 86_400);
/// The user of drivers and gateways. Unlike a machine, a user may have a key in each of many pods; and a mount's
/// successor must be the same holder as its predecessor.
pub const CLIENTS: &str = "kubernetes";
/// The end of each Secret's name, with the role of its token, and for a client its user and right.
const SECRETS: [(&str, TokenRole, Option<User>); 4] = [
    ("namenode", TokenRole::Namenode, None),
    ("datanode", TokenRole::Datanode, None),
    ("client", TokenRole::Client, Some((CLIENTS, Right::Gateway))),
    ("admin", TokenRole::Client, Some(("kubernetes-admin", Right::Admin))),
];

type User = (&'static str, Right);

fn identity(name: &str) -> String {
    format!("cairn:user:{name}?uid=0&gid=0&groups=&proxy=1")
}

/// Replaces the tokens in the Secrets `PREFIX-*` that will not do for long.
pub async fn keep(api: &Api, cluster: &Cluster, prefix: &str) -> Result<()> {
    let known = cluster.ask(None).await?.tokens;
    for (suffix, role, user) in SECRETS {
        let secret = format!("{prefix}-{suffix}");
        let right = user.map_or("", |(_, right)| right.name());
        let held = api.token(&secret).await?;
        if held.as_deref().is_some_and(|held| is_fresh(held, (role, right), &known, RealClock.now_ns())) {
            continue;
        }
        // A cluster has room for few tokens: make none unless the Secret can be written.
        api.set_token(&secret, held.as_deref().unwrap_or_default()).await?;
        let user = user.map(|(name, _)| identity(name)).unwrap_or_default();
        let token = CreateToken { role: role.into(), life_ms: LIFE.as_millis() as u64, uses: None, user };
        let action = match right {
            "" => Action::CreateToken(token),
            _ => {
                Action::CreateTokenWithRight(CreateTokenWithRight { token: Some(token), right: right.into() })
            }
        };
        api.set_token(&secret, &cluster.ask(Some(action)).await?.result).await?;
        tracing::info!(secret, "new token stored");
    }
    Ok(())
}

/// Whether a token has half of its life left, and is among the `known` ones: a revocation or a rotation ends it early.
fn is_fresh(text: &str, (role, right): (TokenRole, &str), known: &[Token], now_ns: i64) -> bool {
    let Ok(token) = text.parse::<JoinToken>() else { return false };
    let record = known.iter().find(|record| record.digest == digest(&token.secret));
    record.is_some_and(|record| {
        record.role() == role && record.right == right && record.not_after_ns - now_ns > nanoseconds(LIFE / 2)
    })
}

#[cfg(test)]
mod tests {
    use cairn_host::tls::peer::{CertificateIdentity, Kind};

    use super::*;

    #[test]
    fn a_token_is_replaced_when_it_is_old_unknown_or_none() {
        let role = TokenRole::Datanode;
        let token = JoinToken::new(role, vec!["a:1".into()], Default::default());
        let (text, life_ns) = (token.to_string(), nanoseconds(LIFE));
        let known = [Token {
            digest: digest(&token.secret),
            role: role.into(),
            not_after_ns: life_ns,
            ..Token::default()
        }];
        assert!(!is_fresh(&text, (role, "gateway"), &known, 0), "it was stored without its right");
        let role = (role, "");
        assert!(is_fresh(&text, role, &known, life_ns / 2 - 1));
        assert!(!is_fresh(&text, role, &known, life_ns / 2));
        assert!(!is_fresh(&text, role, &[], 0));
        assert!(!is_fresh(&text, (TokenRole::Client, ""), &known, 0));
        assert!(!is_fresh("", role, &known, 0));
    }

    #[test]
    fn drivers_and_gateways_may_act_for_all_users() {
        assert!(
            matches!(CertificateIdentity::parse(&identity(CLIENTS)).unwrap().kind, Kind::User(user) if user.is_super())
        );
    }
}
