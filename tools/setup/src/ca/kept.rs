//! The commands of `cairn ca` for an authority that the cluster keeps.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use cairn_authority::administration::OWN_MACHINE;
use cairn_authority::token::{id, role_name};
use cairn_authority::{awaited, end_ns, identity};
use cairn_cli::connection::Connection;
use cairn_cli::exit::{self, Usage};
use cairn_cli::output::{self, Table};
use cairn_engine::certificates::calls::{Client, Namenodes};
use cairn_engine::{FileSystem, User, certificates};
use cairn_host::clock::{Clock, RealClock};
use cairn_host::tls::peer::CertificateIdentity;
use cairn_proto::control::authority_request::Action;
use cairn_proto::control::{AuthorityReply, AuthorityRequest, RevokeName, RotateAuthority};
use cairn_proto::fs::{self, Holder};
use clap::Args;
use serde_json::{Value, json};

use super::{plain, show};

/// Time between two looks at a rotation.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A new authority for the cluster.
#[derive(Args)]
pub struct Rotate {
    /// How long to wait for nodes and users to renew
    #[arg(long, value_name = "TIME", default_value = "90s", value_parser = output::parse_span)]
    wait: Duration,
    /// Then retire the old authority, and lock out those who have not renewed
    #[arg(long)]
    force: bool,
}

/// What to list.
#[derive(Args)]
pub struct List {
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Has no arguments.
#[derive(Args)]
pub struct Renew {}

/// A command's way to the cluster's authority.
pub struct Cluster(cairn_engine::Config);

impl Cluster {
    /// Refuses a connection without a certificate.
    pub fn new(connection: &Connection) -> Result<Cluster> {
        let config = cairn_cli::client::settings("ca", connection, None)?;
        if config.machine.tls.is_none() {
            bail!(Usage("this needs a certificate of the cluster (--tls); for an authority that is kept offline, give --ca".into()));
        }
        Ok(Cluster(config))
    }

    /// Returns the authority of a cluster, unless it has none or an offline one.
    pub async fn if_kept(
        connection: &Connection,
        cluster: &cairn_engine::Cluster,
    ) -> Result<Option<Cluster>> {
        is_kept(&cluster.status().await?).then(|| Cluster::new(connection)).transpose()
    }

    /// Returns the identity of this command.
    pub fn own(&self) -> Option<CertificateIdentity> {
        self.0.machine.tls.as_ref().map(|tls| tls.own())
    }

    /// Connects as root, which an administrator may do from any local account.
    pub async fn root_client(&self, verb: &'static str) -> Result<cairn_cli::client::Client> {
        let connected = cairn_cli::client::connect_with(self.0.clone()).await?;
        let mut client = cairn_cli::client::Client::from_cluster(connected, verb);
        client.files = FileSystem::new(client.cluster(), &User::root());
        Ok(client)
    }

    /// Has the leader do this, and returns its result.
    pub async fn act(&self, action: Action) -> Result<String> {
        Ok(self.ask(Some(action)).await?.result)
    }

    async fn refresh(&self, early: bool) -> Result<()> {
        let Some(tls) = &self.0.machine.tls else { return Ok(()) };
        certificates::refresh(tls.dir(), &self.0.namenodes, early.then_some(self.0.operation_timeout))
            .await
            .map(drop)
            .map_err(|error| plain(error.into()))
    }

    /// Has the leader do this; without an action, list its records.
    pub async fn ask(&self, action: Option<Action>) -> Result<AuthorityReply> {
        let (network, addresses) = (self.0.machine.network.clone(), self.0.namenodes.clone());
        let call = |mut client: Client| {
            let request = AuthorityRequest { action: action.clone() };
            async move { client.administer(request).await }
        };
        Ok(Namenodes { has_certificate: true, network, addresses, patience: self.0.operation_timeout }
            .call(call)
            .await
            .map_err(plain)?
            .0)
    }
}

/// Whether the cluster keeps its authority.
pub fn is_kept(status: &fs::ClusterStatus) -> bool {
    status.certificates.is_some_and(|info| info.life_ms != 0)
}

/// Revokes the caller's own machine, which needs no administrator.
pub async fn revoke_own_machine(connection: &Connection) -> Result<()> {
    let request = Action::Revoke(RevokeName { name: OWN_MACHINE.into() });
    output::print_line(Cluster::new(connection)?.ask(Some(request)).await?.result)
}

/// Renews the command's own certificate now.
pub async fn renew(connection: Connection, _: Renew) -> Result<u8> {
    Cluster::new(&connection)?.refresh(true).await?;
    Ok(0)
}

/// Replaces the authority; continues if that has begun.
pub async fn rotate(connection: Connection, args: Rotate) -> Result<u8> {
    let (cluster, began) = (Cluster::new(&connection)?, Instant::now());
    let rotate = |retire| cluster.ask(Some(Action::Rotate(RotateAuthority { retire })));
    exit::print_stderr(rotate(false).await?.result);
    let left = loop {
        // If the own directory cannot be written, it is among those that are named below.
        drop(cluster.refresh(false).await);
        let listed = cluster.ask(None).await?;
        let [_, new] = &listed.signers[..] else { break Vec::new() };
        let left = awaited(&listed.holders, &new.subject, RealClock.now_ns());
        let left: Vec<String> = left.into_iter().map(|holder| holder.name.clone()).collect();
        if left.is_empty() || began.elapsed() >= args.wait {
            break left;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    if !left.is_empty() && !args.force {
        output::print_line(format!(
            "the new authority signs; the old one is retired when these have renewed, or by --force: {}",
            left.join(", ")
        ))?;
        return Ok(u8::from(left.iter().any(|name| name.starts_with("node "))));
    }
    rotate(true).await?;
    drop(cluster.refresh(false).await);
    let locked_out = if left.is_empty() {
        String::new()
    } else {
        format!("; these have to join again: {}", left.join(", "))
    };
    output::print_line(format!("the authority is rotated, and the old one retired{locked_out}"))?;
    Ok(0)
}

/// Lists the authority, its holders and its tokens.
pub async fn list(connection: Connection, args: List) -> Result<u8> {
    let (listed, now_ns) = (Cluster::new(&connection)?.ask(None).await?, RealClock.now_ns());
    let current = listed.signers.last().map_or("", |signer| &signer.subject);
    let signer = |signer: &fs::Signer| Row {
        holder: "authority".into(),
        rights: signer.subject.clone(),
        state: if signer.subject == current { "good" } else { "retiring" }.into(),
        not_after_ns: signer.not_after_ns,
        ..Row::default()
    };
    let left = if listed.signers.len() > 1 { awaited(&listed.holders, current, now_ns) } else { Vec::new() };
    let left: BTreeSet<_> = left.into_iter().map(|holder| (&holder.name, &holder.public_key)).collect();
    let holder = |holder: &Holder| Row {
        holder: holder.name.clone(),
        rights: show::rights(identity(holder).as_ref()),
        addresses: holder.addresses.clone(),
        machine: Some(holder.machine.clone()).filter(|machine| !machine.is_empty()),
        state: match () {
            () if holder.revoked => "revoked",
            () if holder.certificates.is_empty() => "locked out",
            () if end_ns(holder) <= now_ns => "expired",
            () if left.contains(&(&holder.name, &holder.public_key)) => "not rotated",
            () => "good",
        }
        .into(),
        not_after_ns: end_ns(holder),
    };
    let token = |token: &fs::Token| Row {
        holder: id(&token.digest),
        rights: CertificateIdentity::parse(&token.user)
            .map_or(role_name(token.role()).into(), |user| user.to_string())
            + &show::stated(token.right.parse().ok()),
        state: match token.uses_left {
            None => "good".into(),
            Some(0) => "used up".into(),
            Some(left) => format!("good for {left}"),
        },
        not_after_ns: token.not_after_ns,
        ..Row::default()
    };
    let rows = listed
        .signers
        .iter()
        .map(signer)
        .chain(listed.holders.iter().map(holder))
        .chain(listed.tokens.iter().map(token));
    if args.json {
        output::print_json(&rows.map(Row::into_json).collect())?;
        return Ok(0);
    }
    let mut table = Table::new(&["holder", "rights", "addresses", "state", "until"]);
    for row in rows {
        let cells = [
            row.holder,
            row.rights,
            row.machine.unwrap_or_else(|| row.addresses.join(", ")),
            row.state,
            if row.not_after_ns == 0 { "-".into() } else { output::local_time(row.not_after_ns, false) },
        ];
        table.row(cells.iter().map(|cell| output::text(cell.as_bytes())).collect());
    }
    output::print(table.render(0))?;
    Ok(0)
}

/// A line of the listing.
#[derive(Default)]
struct Row {
    holder: String,
    rights: String,
    addresses: Vec<String>,
    machine: Option<String>,
    state: String,
    not_after_ns: i64,
}

impl Row {
    fn into_json(self) -> Value {
        json!({
            "holder": self.holder, "rights": self.rights, "addresses": self.addresses, "state": self.state,
            "not_after_unix": self.not_after_ns / 1_000_000_000, "machine": self.machine,
        })
    }
}
