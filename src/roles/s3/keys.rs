//! `cairn s3 key`: access keys for the gateways' clients.

use std::collections::BTreeMap;
use std::io::Write;
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use cairn_cli::client::{self, Client};
use cairn_cli::config::File;
use cairn_cli::connection::{Connection, WithConnection};
use cairn_cli::output::{self, Table};
use cairn_cli::quoting::shell_word;
use cairn_engine::{ErrorCode, FileSystem, User};
use cairn_gateway::access_keys::{self, AccessKey};
use cairn_gateway::user_table;
use cairn_host::clock::{Clock as _, RealClock};
use cairn_local_cluster::local_config;
use cairn_s3::key_limits::{self, KeyLimits};
use cairn_s3::{Config, access_key};
use cairn_setup::accounts;
use clap::{Args, Subcommand};
use serde_json::json;

use crate::commands::List;
use crate::names::Names;
use crate::roles::gateways;

/// Commands of `cairn s3 key`.
#[derive(Subcommand)]
pub enum Key {
    /// Create an access key, and print it as commands that set a shell's environment
    Create(WithConnection<Create>),
    /// List the access keys with their users and limits
    Ls(WithConnection<List>),
    /// Remove access keys; gateways reject them within 30 s
    Rm(WithConnection<Remove>),
}

/// Arguments of `cairn s3 key create`.
#[derive(Args)]
pub struct Create {
    /// User of the key: a name of the cluster (`cairn user ls`) or of this machine [default: yourself]
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Limit the key to this bucket
    #[arg(long, value_name = "BUCKET", value_parser = key_limits::bucket_name)]
    bucket: Option<String>,
    /// Limit the key to reading and listing
    #[arg(long)]
    read_only: bool,
    /// End the key after this time, such as 90m, 12h or 30d
    #[arg(long, value_name = "TIME", value_parser = lifetime)]
    expires: Option<Duration>,
    /// Address for the clients, such as a load balancer's [default: that of section `[s3]`, or of a running gateway]
    #[arg(long, value_name = "URL", value_parser = url)]
    endpoint: Option<String>,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
}

/// Arguments of `cairn s3 key rm`.
#[derive(Args)]
pub struct Remove {
    /// Ids of the keys
    #[arg(value_name = "ID", required = true)]
    ids: Vec<String>,
}

/// Runs a command about keys.
pub async fn run(before: &Connection, command: Key) -> Result<()> {
    let (Key::Create(WithConnection { connection, .. })
    | Key::Ls(WithConnection { connection, .. })
    | Key::Rm(WithConnection { connection, .. })) = &command;
    let connection = connection.clone().merged(before);
    let config = client::settings("s3", &connection, None)?;
    // Whoever has started a local cluster administers it, root or not: its processes and files are this user's.
    // HOME alone does not show that: it can be inherited from another user.
    let is_owned = |path: &PathBuf| path.metadata().is_ok_and(|file| file.uid() == User::current().uid);
    let local = local_config().filter(is_owned).and_then(|path| File::read(&path).ok());
    let is_own =
        local.is_some_and(|file| file.client.namenodes == config.namenodes && file.client.tls.is_none());
    let holder = config.machine.tls.as_ref().map(|tls| tls.own());
    // Such a certificate acts as its user, from any local account.
    let certified = holder.as_ref().and_then(|holder| holder.user()).filter(|user| !user.is_super()).cloned();
    let own = certified.as_ref().map_or_else(User::current, |user| User {
        uid: user.uid,
        gid: user.gid,
        ..User::root()
    });
    let issuer = holder.filter(|_| certified.is_none()).map(|holder| holder.name);
    let mut client = Client::from_cluster(client::connect_with(config).await?, "s3");
    if is_own {
        client.files = FileSystem::new(client.cluster(), &User::root());
    } else if certified.is_some() {
        client.files = FileSystem::new(client.cluster(), &own);
    }
    let result = match command {
        Key::Create(on) => create(&client, &connection, &own, issuer, on.args).await,
        Key::Ls(on) => list(&client, on.args).await,
        Key::Rm(on) => remove(&client, on.args).await,
    };
    client.close(false).await;
    result
}

async fn create(
    client: &Client,
    connection: &Connection,
    own: &User,
    issuer: Option<String>,
    args: Create,
) -> Result<()> {
    let (uid, gid) = numbers(client, own, args.user.as_deref()).await?;
    let (found, region) = gateway(client, connection).await?;
    let endpoint = args.endpoint.or(found).unwrap_or_default();
    // Without an address, programs would send their data to Amazon.
    if endpoint.is_empty() {
        bail!(
            "no key created: no S3 gateway runs that this machine can reach; start one (`cairn s3`, or `cairn cluster add s3`), or give --endpoint URL"
        );
    }

    let expires_ns =
        args.expires.map(|time| RealClock.now_ns().saturating_add_unsigned(time.as_nanos() as u64));
    let limits = KeyLimits { bucket: args.bucket, read_only: args.read_only, expires_ns };
    let created = access_key::create(&client.files, uid, gid, issuer, limits).await;
    let (id, secret) = created.map_err(|error| match error.code {
        ErrorCode::NotFound => {
            anyhow!("no S3 gateway has run in this cluster yet, or /.s3 was removed: start or restart one, then create keys")
        }
        ErrorCode::PermissionDenied | ErrorCode::NotPermitted => {
            anyhow!("no key created: {error}; keys for other users need root, and an own key a certificate with the right `files`")
        }
        _ => anyhow!("{error}"),
    })?;
    if args.json {
        let key = json!({ "access_key_id": id, "secret_access_key": secret, "endpoint_url": endpoint, "region": region });
        return output::print_json(&key);
    }
    let mut out = output::stdout();
    for (name, value) in [
        ("AWS_ACCESS_KEY_ID", id.as_str()),
        ("AWS_SECRET_ACCESS_KEY", &secret),
        ("AWS_ENDPOINT_URL", &endpoint),
        ("AWS_REGION", &region),
        ("AWS_DEFAULT_REGION", &region),
    ] {
        writeln!(out, "export {name}={}", shell_word(value))?;
    }
    Ok(out.flush()?)
}

/// Returns the address of a gateway, if there is one, and the region.
async fn gateway(client: &Client, connection: &Connection) -> Result<(Option<String>, String)> {
    if let Some(config) = gateways::configured(connection, |file| file.s3)? {
        return Ok((Some(endpoint(&config)), config.region));
    }
    let running = gateways::announced(client.cluster(), "s3").await?;
    Ok(match running.iter().find_map(|announcement| announcement.split_once(' ')) {
        Some((endpoint, region)) => (Some(endpoint.into()), region.into()),
        None => (None, Config::default().region),
    })
}

fn url(text: &str) -> Result<String, &'static str> {
    match text.split_once("://") {
        Some(("http" | "https", host)) if !host.is_empty() => Ok(text.into()),
        _ => Err("http://HOST:PORT or https://HOST:PORT is expected"),
    }
}

/// Reads the time for which a key is valid.
fn lifetime(text: &str) -> Result<Duration, String> {
    const LONGEST: Duration = Duration::from_hours(36_500 * 24);

    let span = output::parse_span(text)?;
    if span > LONGEST { Err(format!("{text}: a key lasts at most 36500d")) } else { Ok(span) }
}

/// Returns the numbers of a user and its group.
async fn numbers(client: &Client, own: &User, name: Option<&str>) -> Result<(u32, u32)> {
    let table = user_table::Table::load(client.cluster(), client.cred()).await?;
    let (uid, gid) = match name {
        None => (own.uid, own.gid),
        Some(name) => {
            match table.users.get(name).cloned().or_else(|| accounts::completed(name, None, None)) {
                Some(user) if user.uid == own.uid && own.uid != 0 => (own.uid, own.gid),
                Some(user) => (user.uid, user.gid),
                None => bail!(
                    "neither the cluster nor this machine knows a user {name}; add the user with `cairn user set NAME --uid UID --gid GID`"
                ),
            }
        }
    };
    if table.is_revoked(name.unwrap_or_default(), uid) {
        bail!("no key created: the user was revoked; `cairn user set --readmit` admits it again");
    }
    Ok((uid, gid))
}

/// Returns the gateway's address for clients.
pub(super) fn endpoint(config: &Config) -> String {
    let scheme = if config.https.is_some() { "https" } else { "http" };
    let host = match config.listen.ip() {
        _ if !config.advertise.is_empty() => config.advertise.clone(),
        ip if ip.is_unspecified() => client::host_name(),
        IpAddr::V6(ip) => format!("[{ip}]"),
        ip => ip.to_string(),
    };
    format!("{scheme}://{host}:{}", config.listen.port())
}

async fn list(client: &Client, args: List) -> Result<()> {
    let keys = access_keys::list(&client.files).await?;
    let limits = readable_limits(client, &keys).await?;
    let mut names = Names::load(client).await;

    if args.json {
        let keys: Vec<_> = keys
            .iter()
            .map(|key| json!({ "access_key_id": key.id, "user": names.user(key.uid), "uid": key.uid, "created_ns": key.created_ns, "limits": limits.get(&key.id) }))
            .collect();
        return output::print_json(&json!(keys));
    }
    let mut table = Table::new(&["Access key", "User", "Created", "Limits"]);
    for key in keys {
        let shown =
            limits.get(&key.id).map_or("?".to_owned(), |limits| described(limits, RealClock.now_ns()));
        table.row(vec![
            key.id.clone(),
            names.user(key.uid),
            output::local_time(key.created_ns, false),
            shown,
        ]);
    }
    output::print(table.render(0))
}

/// Returns the limits by the ids of their keys. They are stored with the secrets, which few clients may read.
async fn readable_limits(client: &Client, keys: &[AccessKey]) -> Result<BTreeMap<String, KeyLimits>> {
    let mut limits = BTreeMap::new();
    for key in keys {
        match access_key::find(&client.files, &key.id).await {
            Err(error) if matches!(error.code, ErrorCode::PermissionDenied | ErrorCode::NotPermitted) => {
                break;
            }
            found => limits.extend(found?.map(|(key, protected)| (key.id, protected.limits))),
        }
    }
    Ok(limits)
}

fn described(limits: &KeyLimits, now_ns: i64) -> String {
    if limits.is_empty() {
        return "none".into();
    }

    let verb = if limits.has_expired(now_ns) { "expired" } else { "expires" };
    let parts = [
        limits.bucket.as_ref().map(|bucket| format!("bucket {bucket}")),
        limits.read_only.then(|| "read-only".to_owned()),
        limits.expires_ns.map(|end| format!("{verb} {}", output::local_time(end, false))),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

async fn remove(client: &Client, args: Remove) -> Result<()> {
    let mut missing = Vec::new();
    for id in args.ids {
        match access_keys::remove(&client.files, &id).await {
            Err(error) if error.code == ErrorCode::NotFound => missing.push(id),
            removed => removed.map_err(|error| anyhow!("{id}: {error}"))?,
        }
    }
    if !missing.is_empty() {
        bail!("the cluster has no access key {}", missing.join(", "));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lifetime_has_a_unit() {
        assert_eq!(lifetime("90m"), Ok(Duration::from_secs(5400)));
        for text in ["", "30", "0d", "-1d", "1.5s", "1M", "36501d", "18446744073709551615d"] {
            assert!(lifetime(text).is_err(), "{text}");
        }
    }

    #[test]
    fn clients_get_an_address_that_they_can_reach() {
        let of = |listen: &str| endpoint(&Config { listen: listen.parse().unwrap(), ..Config::default() });
        assert_eq!(of("127.0.0.1:9000"), "http://127.0.0.1:9000");
        assert_eq!(of("[::1]:9000"), "http://[::1]:9000");
        assert_eq!(of("0.0.0.0:9000"), format!("http://{}:9000", client::host_name()));
        let advertised = Config { advertise: "s3.example".into(), ..Config::default() };
        assert_eq!(endpoint(&advertised), "http://s3.example:9000");
    }
}
