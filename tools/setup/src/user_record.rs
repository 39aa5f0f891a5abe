//! `cairn user show`: all that the cluster has of one user or machine.

use std::collections::BTreeSet;

use anyhow::{Result, bail};
use cairn_authority::{end_ns, identity, is_valid, machine_user, token};
use cairn_cli::client::Client;
use cairn_cli::connection::Connection;
use cairn_cli::output;
use cairn_gateway::delegation_tokens;
use cairn_gateway::user_table::{Table, User};
use cairn_host::clock::{Clock, RealClock};
use cairn_host::tls::peer::CertificateIdentity;
use cairn_proto::control::AuthorityReply;
use cairn_proto::fs::{Holder, UserLimit};
use clap::Args;
use serde_json::{Value, json};

use crate::ca::kept::Cluster;
use crate::ca::show::rights;
use crate::{accounts, user_keys};

/// Arguments of `cairn user show`.
#[derive(Args)]
pub struct Show {
    /// Name of a user or machine
    name: String,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
}

struct Record {
    name: String,
    numbers: Option<User>,
    is_revoked: bool,
    /// The valid ones.
    certificates: Vec<Holder>,
    join_tokens: Vec<String>,
    access_keys: Vec<String>,
    delegation_tokens: usize,
    limit: UserLimit,
}

/// Prints the record.
pub async fn show(connection: Connection, args: Show) -> Result<u8> {
    let client = Client::connect("user show", &connection).await?;
    let record = match Cluster::if_kept(&connection, client.cluster()).await? {
        Some(cluster) => {
            Record::load(&cluster.root_client("user show").await?, cluster.ask(None).await?, args.name)
                .await?
        }
        None => Record::load(&client, AuthorityReply::default(), args.name).await?,
    };
    if args.json { output::print_json(&record.json()) } else { output::print(record.text()) }?;
    Ok(0)
}

impl Record {
    async fn load(client: &Client, listed: AuthorityReply, name: String) -> Result<Record> {
        let (cluster, cred, now_ns) = (client.cluster(), client.cred(), RealClock.now_ns());
        let (table, mut certificates) = (Table::load(cluster, cred).await?, listed.holders);
        certificates.retain(|holder| {
            identity(holder).is_some_and(|it| it.name == name || it.name == machine_user(&name))
        });
        let tokens = listed.tokens.iter().filter(|token| {
            token.uses_left != Some(0)
                && CertificateIdentity::parse(&token.user).is_some_and(|it| it.name == name)
        });
        let join_tokens = Vec::from_iter(tokens.map(|it| token::id(&it.digest)));
        let certified =
            certificates.iter().filter_map(identity).filter(|it| it.name == name).filter_map(|it| {
                it.user().map(|user| User { uid: user.uid, gid: user.gid, groups: user.groups.clone() })
            });
        let local = accounts::completed(&name, None, None).filter(|_| !table.users.contains_key(&name));
        let numbers =
            Vec::from_iter(table.users.get(&name).cloned().into_iter().chain(certified).chain(local));
        let now_ms = now_ns.unsigned_abs() / 1_000_000;
        let delegation_tokens =
            delegation_tokens::find(cluster, cred, |it| it.owner == name && now_ms < it.expires_ms)
                .await?
                .len();
        let is_marked = table.revoked.contains_key(&name);
        if numbers.is_empty()
            && certificates.is_empty()
            && join_tokens.is_empty()
            && !is_marked
            && delegation_tokens == 0
        {
            bail!("no user or machine is called {name:?}; `cairn user ls` and `cairn ca ls` list them");
        }
        let is_revoked = is_marked
            || numbers.is_empty() && !certificates.is_empty() && certificates.iter().all(|it| it.revoked);
        certificates.retain(|holder| is_valid(holder, now_ns));
        let mut access_keys = Vec::new();
        for uid in BTreeSet::from_iter(numbers.iter().map(|user| user.uid)) {
            access_keys.extend(user_keys::of(client, uid).await?);
        }
        let numbers = numbers.into_iter().next();
        let is_own = |limit: &UserLimit| numbers.as_ref().is_some_and(|user| user.uid == limit.user);
        let limit = cluster.user_limits().await?.into_iter().find(is_own).unwrap_or_default();
        Ok(Record {
            name,
            numbers,
            is_revoked,
            certificates,
            join_tokens,
            access_keys,
            delegation_tokens,
            limit,
        })
    }

    fn json(&self) -> Value {
        let certificate = |holder: &Holder| {
            json!({
                "holder": holder.name, "machine": Some(&holder.machine).filter(|name| !name.is_empty()),
                "rights": rights(identity(holder).as_ref()), "not_after_unix": end_ns(holder) / 1_000_000_000,
            })
        };
        let (user, limit) = (self.numbers.as_ref(), |rate: u64| Some(rate).filter(|rate| *rate != 0));
        json!({
            "name": self.name, "revoked": self.is_revoked, "uid": user.map(|it| it.uid), "gid": user.map(|it| it.gid),
            "groups": user.map(|it| &it.groups), "certificates": Vec::from_iter(self.certificates.iter().map(certificate)),
            "join_tokens": self.join_tokens, "access_keys": self.access_keys, "delegation_tokens": self.delegation_tokens,
            "requests_per_second": limit(self.limit.requests_per_second), "bytes_per_second": limit(self.limit.bytes_per_second),
        })
    }

    fn text(&self) -> String {
        let state = if self.is_revoked { "revoked" } else { "active" };
        let mut lines = vec![("name", self.name.clone()), ("state", state.into())];
        if let Some(User { uid, gid, groups }) = &self.numbers {
            let groups = Vec::from_iter([gid].into_iter().chain(groups).map(u32::to_string));
            lines.extend([("user ID", uid.to_string()), ("group IDs", groups.join(", "))]);
        }
        lines.extend(self.certificates.iter().map(|holder| {
            let place =
                if holder.machine.is_empty() { String::new() } else { format!("on {}; ", holder.machine) };
            (
                "certificate",
                format!(
                    "{place}{}; until {}",
                    rights(identity(holder).as_ref()),
                    output::local_time(end_ns(holder), false)
                ),
            )
        }));
        lines.extend(self.join_tokens.iter().map(|id| ("join token", id.clone())));
        lines.extend(self.access_keys.iter().map(|id| ("S3 access key", id.clone())));
        let counts = [
            ("delegation tokens", self.delegation_tokens as u64),
            ("limit, requests/s", self.limit.requests_per_second),
            ("limit, bytes/s", self.limit.bytes_per_second),
        ];
        lines.extend(
            counts.iter().filter(|(_, count)| *count != 0).map(|(label, count)| (*label, count.to_string())),
        );
        lines
            .iter()
            .map(|(label, value)| format!("{label:<19}{}\n", output::text(value.as_bytes())))
            .collect()
    }
}
