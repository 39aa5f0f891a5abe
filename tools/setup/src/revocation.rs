//! Revokes a user or machine at every door, and admits a user again.
//!
//! Certificates end in the authority. A Kerberos ticket, or a key in a gateway's configuration, cannot be deleted, so the
//! table of users marks the user, and the gateways refuse it.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail};
use cairn_authority::token::id;
use cairn_authority::{identity, is_machine_user, is_valid, machine_user};
use cairn_cli::client::Client;
use cairn_cli::connection::Connection;
use cairn_cli::exit::{self, Usage};
use cairn_cli::output;
use cairn_gateway::access_keys;
use cairn_gateway::delegation_tokens;
use cairn_gateway::user_table::{NOBODY, Table, check_name};
use cairn_host::clock::{Clock, RealClock};
use cairn_host::tls::peer::CertificateIdentity;
use cairn_host::tls::right::Right;
use cairn_ops::health::counted;
use cairn_proto::ROOT_INODE;
use cairn_proto::control::authority_request::Action;
use cairn_proto::control::{AuthorityReply, RevokeName};
use cairn_proto::credentials::HDFS_KEY;
use cairn_proto::fs::NodeRef;

use crate::ca::kept::Cluster;
use crate::{accounts, user_keys};

/// Revokes nodes, users or tokens of the cluster's authority.
pub async fn revoke_certificates(connection: &Connection, names: &[String]) -> Result<()> {
    let cluster = Cluster::new(connection)?;
    let listed = cluster.ask(None).await?;
    let (mut revoked, mut result) = (Vec::new(), Ok(()));
    for name in names {
        result = revoke_name(&cluster, &listed, name).await;
        if result.is_err() {
            break;
        }
        revoked.push(name.clone());
    }
    let is_user = |name: &&String| !is_machine_user(name) && identities(&listed, name).next().is_some();
    let users = Vec::from_iter(revoked.iter().filter(is_user).cloned());
    let locked = async {
        let client = cluster.root_client("ca revoke").await?;
        let locked =
            lock_out(&client, &users, &listed).await.and(report_secrets(&client, &revoked, &listed).await);
        client.close(false).await;
        locked
    };
    locked.await.context("S3 access keys and Hadoop logins may stay valid; run the command again")?;
    result
}

/// Revokes users, whether they have certificates or not. `force`: also names that the cluster has never seen.
pub async fn revoke_users(connection: &Connection, names: &[String], force: bool) -> Result<()> {
    names.iter().try_for_each(|name| check_name(name)).map_err(|error| Usage(error.detail))?;
    let client = Client::connect("user revoke", connection).await?;
    let authority = Cluster::if_kept(connection, client.cluster()).await?;
    let (client, listed) = match &authority {
        Some(cluster) => (cluster.root_client("user revoke").await?, cluster.ask(None).await?),
        None => (client, AuthorityReply::default()),
    };
    let table = Table::load(client.cluster(), client.cred()).await?;
    let is_certified = |name: &&String| identities(&listed, name).next().is_some();
    for name in names {
        if is_machine_user(name)
            || listed.holders.iter().any(|holder| holder.name == format!("user {}", machine_user(name)))
        {
            bail!(
                "{name} is the name of a machine; `cairn ca revoke {name}` revokes it, and a user of that name"
            );
        }
        let is_known = is_certified(&name)
            || table.users.contains_key(name)
            || table.revoked.contains_key(name)
            || accounts::completed(name, None, None).is_some()
            || !delegation_tokens::find(client.cluster(), client.cred(), |token| token.is_of(name))
                .await?
                .is_empty();
        if !is_known && name.contains('@') {
            bail!(
                "{name} is no user; give the name that a principal maps to, or use `cairn ca revoke` for USER@MACHINE"
            );
        } else if !is_known && !force {
            bail!(
                "neither the cluster nor this machine knows a user {name}; add --force if only Kerberos or a gateway does"
            );
        }
    }
    if let Some(cluster) = &authority {
        for name in names.iter().filter(is_certified) {
            revoke_name(cluster, &listed, name).await?;
        }
    } else if Cluster::new(connection).is_ok() {
        client
            .report
            .note("certificates stay valid: the authority is offline; run `cairn ca revoke NAME --ca DIR`");
    }
    let locked = lock_out(&client, names, &listed).await.and(report_secrets(&client, names, &listed).await);
    client.close(false).await;
    locked
}

/// Lets a revoked user, and whoever gets a revoked user ID, through the gateways again. Credentials that were created
/// while the revocation was spreading are deleted first.
pub async fn readmit(client: &Client, name: &str, uid: u32) -> Result<()> {
    let table = Table::load(client.cluster(), client.cred()).await?;
    if !table.is_revoked(name, uid) {
        return Ok(());
    }
    let is_freed = |(other, uids): (&String, &Vec<u32>)| {
        Vec::from_iter(uids.iter().copied().filter(|it| other == name || *it == uid))
    };
    for uid in table.revoked.iter().flat_map(is_freed) {
        user_keys::remove(client, uid, None).await?;
    }
    if table.revoked.contains_key(name) {
        cancel_tokens(client, name).await?;
    }
    Table::change(client.cluster(), client.cred(), |table| {
        table.revoked.remove(name);
        table.revoked.values_mut().for_each(|uids| uids.retain(|other| *other != uid));
        Ok(())
    })
    .await?;
    client.report.note(format!("{name} is no longer revoked at the gateways"));
    Ok(())
}

/// Returns the identities that certificates and tokens give to the user of this name.
fn identities(listed: &AuthorityReply, name: &str) -> impl Iterator<Item = CertificateIdentity> {
    let of_tokens = listed.tokens.iter().filter_map(|token| CertificateIdentity::parse(&token.user));
    listed
        .holders
        .iter()
        .filter_map(identity)
        .chain(of_tokens)
        .filter(move |it| it.name == name && it.user().is_some())
}

/// Returns the user ID of a person. That of a tenant or an observer may well be somebody else's.
pub(crate) fn personal_uid(identity: &CertificateIdentity) -> Option<u32> {
    identity.user().filter(|user| user.subdir.is_none() && user.uid != NOBODY).map(|user| user.uid)
}

/// Names the secrets that these holders have created or could read. They stay valid, because others use them.
pub(crate) async fn report_secrets(client: &Client, names: &[String], listed: &AuthorityReply) -> Result<()> {
    let holders = listed.holders.iter().filter_map(|holder| {
        let own = identity(holder)
            .filter(|own| own.user().is_some_and(|user| user.right() >= Right::Gateway))?
            .name;
        let is_meant = |name: &String| {
            own == *name || own == machine_user(name) || format!("{own}@{}", holder.machine) == *name
        };
        names.iter().any(is_meant).then_some(own)
    });
    let holders = BTreeSet::from_iter(holders);
    if holders.is_empty() {
        return Ok(());
    }
    let keys = access_keys::list(&client.files).await?;
    for key in &keys {
        if let Some(issuer) =
            access_keys::issuer(&client.files, &key.id).await?.filter(|name| holders.contains(name))
        {
            let (id, uid) = (&key.id, key.uid);
            client.report.note(format!("S3 access key {id} of user ID {uid} stays valid: {issuer} has created it; see `cairn s3 key rm`"));
        }
    }
    let attributes = client
        .cluster()
        .list_xattr(client.cred(), NodeRef { inode: ROOT_INODE, ..NodeRef::default() })
        .await?;
    if !keys.is_empty() || attributes.iter().any(|name| name == HDFS_KEY) {
        client.report.note(format!(
            "{} could read all S3 access keys and the key of Hadoop's tokens; after a compromise, replace them (docs/security.md)",
            Vec::from_iter(holders).join(", ")
        ));
    }
    Ok(())
}

async fn revoke_name(cluster: &Cluster, listed: &AuthorityReply, name: &str) -> Result<()> {
    output::print_line(cluster.ask(Some(Action::Revoke(RevokeName { name: name.into() }))).await?.result)?;
    if let Some((user, _)) = name.split_once('@') {
        exit::print_stderr(format_args!(
            "the S3 access keys of {user} stay valid; `cairn user show {user}` lists them"
        ));
    }
    let own = [format!("node {name}"), format!("user {name}"), format!("user {}", machine_user(name))];
    let tokens = Vec::from_iter(listed.tokens.iter().filter(|token| own.contains(&token.maker)));
    for token in &tokens {
        exit::print_stderr(format_args!("{}, which {name} has created, is revoked too", id(&token.digest)));
    }
    let admitted = listed.holders.iter().filter(|holder| {
        (own.contains(&holder.admitted_by) || tokens.iter().any(|token| token.digest == holder.token))
            && !own.contains(&holder.name)
            && is_valid(holder, RealClock.now_ns())
    });
    for holder in BTreeSet::from_iter(admitted.map(|holder| &holder.name)) {
        exit::print_stderr(format_args!(
            "{holder} stays valid: it has joined with a token of {name}; revoke it unless you know it"
        ));
    }
    Ok(())
}

async fn lock_out(client: &Client, names: &[String], listed: &AuthorityReply) -> Result<()> {
    let table = Table::load(client.cluster(), client.cred()).await?;
    let staying =
        listed.holders.iter().filter(|holder| is_valid(holder, RealClock.now_ns())).filter_map(identity);
    let staying = Vec::from_iter(staying.filter(|other| !names.contains(&other.name)));
    let other_name = |uid: u32| {
        let certified = staying.iter().find(|other| personal_uid(other) == Some(uid));
        user_keys::other_name(&table, uid, names).or(certified.map(|other| other.name.clone()))
    };
    for name in names {
        let named = table.users.get(name).cloned().or_else(|| accounts::completed(name, None, None));
        let certified = identities(listed, name).filter_map(|identity| personal_uid(&identity));
        let uids = BTreeSet::from_iter(certified.chain(named.map(|user| user.uid)));
        Table::change(client.cluster(), client.cred(), |table| {
            let marked = table.revoked.entry(name.clone()).or_default();
            marked.retain(|uid| !uids.contains(uid));
            marked.extend(uids.iter().filter(|uid| other_name(**uid).is_none()));
            Ok(())
        })
        .await?;
        for uid in uids {
            user_keys::remove(client, uid, other_name(uid)).await?;
        }
        // In safe mode they stay, and are of no use.
        if let Err(error) = cancel_tokens(client, name).await {
            client.report.note(format!("delegation tokens of {name} not deleted: {error:#}"));
        }
        client.report.note(format!("the gateways refuse {name} within 30 s"));
    }
    Ok(())
}

async fn cancel_tokens(client: &Client, name: &str) -> Result<()> {
    let count = delegation_tokens::remove(client.cluster(), client.cred(), |token| token.is_of(name)).await?;
    if count > 0 {
        client.report.note(format!("{} of {name} cancelled", counted(count as u64, "delegation token")));
    }
    Ok(())
}
