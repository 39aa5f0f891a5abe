//! `cairn ca narrow`: takes from certificates the rights that they do not need.

use std::collections::BTreeMap;

use anyhow::{Result, bail};
use cairn_authority::{identity, is_machine_user, is_valid, machine_user};
use cairn_cli::connection::Connection;
use cairn_cli::{exit, output};
use cairn_host::clock::{Clock, RealClock};
use cairn_host::tls::peer::CertificateIdentity;
use cairn_host::tls::right::Right;
use cairn_proto::control::authority_request::Action;
use cairn_proto::fs::{RightLimit, SessionInfo};
use clap::Args;

use super::kept::Cluster;
use crate::kubernetes::tokens::CLIENTS;
use crate::revocation::report_secrets;

/// Arguments of `cairn ca narrow`.
#[derive(Args)]
pub struct Narrow {
    /// Users or machines [default: all that `cairn doctor` reports]
    #[arg(value_name = "NAME", requires = "right")]
    names: Vec<String>,
    /// The highest right that they keep: observe, files, proxy, gateway or admin
    #[arg(long, value_name = "RIGHT", requires = "names")]
    right: Option<Right>,
    /// Print the changes without making them
    #[arg(short = 'n', long)]
    dry_run: bool,
}

/// Narrows the certificates, unless a running client needs more.
pub async fn run(connection: Connection, args: Narrow) -> Result<u8> {
    let authority = Cluster::new(&connection)?;
    let client = authority.root_client("ca narrow").await?;
    let cluster = client.cluster();
    let mut wanted = BTreeMap::new();
    if let Some(right) = args.right {
        let (users, sessions) = (valid_users(&authority).await?, cluster.all_sessions().await?);
        for name in &args.names {
            let find = |name: &str| users.iter().find(|user| user.name == name);
            let Some(user) = find(name).or_else(|| find(&machine_user(name))) else {
                bail!("no user or machine {name:?} has a valid certificate; `cairn ca ls` lists them");
            };
            let needed = users.iter().filter(|it| it.name == user.name).map(|it| in_use(it, &sessions)).max();
            if let Some(needed) = needed.filter(|needed| *needed > right) {
                bail!(
                    "{user} has a running client that needs the right `{needed}`; stop it first, see `cairn sessions`"
                );
            }
            wanted.insert(user.name.clone(), right);
        }
    } else {
        wanted = excessive(&authority, cluster).await?;
    }
    if wanted.is_empty() {
        exit::print_stderr("no certificate has more rights than it needs");
    }
    let before = authority.ask(None).await?;
    for (name, right) in wanted.clone() {
        output::print_line(match args.dry_run {
            true => format!("would narrow user {name} to the right `{right}`"),
            false => authority.act(Action::Narrow(RightLimit { name, right: right.to_string() })).await?,
        })?;
    }
    for (name, _) in wanted.iter().filter(|(name, right)| **right == Right::Observe && !is_machine_user(name))
    {
        exit::print_stderr(format_args!(
            "{name} keeps S3 access keys and Hadoop logins; `cairn user revoke` ends them"
        ));
    }
    wanted.retain(|_, right| *right < Right::Gateway);
    report_secrets(&client, &Vec::from_iter(wanted.into_keys()), &before).await?;
    Ok(0)
}

/// Returns the users whose certificates imply more than they need, each with the right that it needs.
pub async fn excessive(
    authority: &Cluster,
    cluster: &cairn_engine::Cluster,
) -> Result<BTreeMap<String, Right>> {
    let (users, sessions) = (valid_users(authority).await?, cluster.all_sessions().await?);
    let mut found = excess(&users, &sessions);
    found.retain(|name, _| authority.own().is_none_or(|own| own.name != *name));
    Ok(found)
}

async fn valid_users(authority: &Cluster) -> Result<Vec<CertificateIdentity>> {
    let holders = authority.ask(None).await?.holders;
    let valid = holders.iter().filter(|holder| is_valid(holder, RealClock.now_ns())).filter_map(identity);
    Ok(valid.filter(|identity| identity.user().is_some()).collect())
}

fn excess(users: &[CertificateIdentity], sessions: &[SessionInfo]) -> BTreeMap<String, Right> {
    let mut rights = BTreeMap::new();
    for (identity, user) in users.iter().filter_map(|identity| Some((identity, identity.user()?))) {
        let of_role = match () {
            () if user.stated.is_none() && user.uid == 0 && identity.name == CLIENTS => Right::Gateway,
            // An administrator has chosen these.
            () if user.stated.is_some() || user.uid == 0 => user.right(),
            () if user.proxy => Right::Proxy,
            () if is_machine_user(&identity.name) => Right::Observe,
            () => Right::Files,
        };
        let (has, needs) = rights.entry(identity.name.clone()).or_insert((Right::Observe, Right::Observe));
        (*has, *needs) = (user.right().max(*has), of_role.max(in_use(identity, sessions)).max(*needs));
    }
    rights
        .into_iter()
        .filter(|(_, (has, needs))| needs < has)
        .map(|(name, (_, needs))| (name, needs))
        .collect()
}

/// Returns the right that the user's running clients need, also to store the writes that they have acknowledged.
fn in_use(identity: &CertificateIdentity, sessions: &[SessionInfo]) -> Right {
    let owners = [identity.to_string(), identity.uri()];
    let needed = sessions.iter().filter(|session| owners.contains(&session.owner)).map(|session| {
        let is_gateway =
            ["cairn-hdfs@", "cairn-s3@", "cairn-csi"].iter().any(|it| session.client.starts_with(it));
        if is_gateway { Right::Gateway } else { Right::Proxy }
    });
    needed.max().min(identity.user().map(|user| user.right())).unwrap_or(Right::Observe)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_keeps_what_its_role_and_its_clients_need() {
        let user = |name: &str, uid: u32, rest: &str| {
            CertificateIdentity::parse(&format!("cairn:user:{name}?uid={uid}&gid=1{rest}")).unwrap()
        };
        let users = [
            user("client.host", 65534, "&proxy=1"),
            user("datanode.host", 65534, ""),
            user("gateway.host", 65534, "&proxy=1"),
            user("mounted.host", 65534, ""),
            user("namenode.host", 0, ""),
            user(CLIENTS, 0, "&proxy=1"),
            user("anna", 5, ""),
            user("tenant", 5, "&proxy=1&subdir=/a"),
            user("chosen", 5, "&proxy=1").stating(Some(Right::Admin)),
        ];
        let sessions =
            [("gateway", "s3"), ("mounted", "mount"), ("client", "mount")].map(|(owner, program)| {
                SessionInfo {
                    owner: format!("user {owner}.host"),
                    client: format!("cairn-{program}@a:1"),
                    ..Default::default()
                }
            });
        let expected = [
            ("client.host", Right::Proxy),
            ("datanode.host", Right::Observe),
            ("gateway.host", Right::Gateway),
            (CLIENTS, Right::Gateway),
        ];
        assert_eq!(excess(&users, &sessions), expected.map(|(name, right)| (name.to_owned(), right)).into());
    }
}
