//! `cairn user traffic` and `cairn user limit`: who loads the cluster, and how much a user may.

use anyhow::{Result, bail};
use cairn_cli::client::Client;
use cairn_cli::exit::Usage;
use cairn_cli::output::{self, Table};
use cairn_cli::quoting::one_line;
use cairn_engine::fs::{ClientTraffic, SetUserLimit, TrafficCounts, TrafficList, UserLimit, UserTraffic};
use clap::Args;
use serde_json::{Value, json};

use super::List;
use crate::names::Names;

/// Arguments of `cairn user limit`.
#[derive(Args)]
pub struct Limit {
    /// Name or number [default: all users with a limit are listed]
    user: Option<String>,
    /// Requests per second, or `none`
    #[arg(long, value_name = "N", requires = "user", value_parser = requests)]
    requests: Option<u64>,
    /// Bytes per second, reads and writes combined, or `none`
    #[arg(long, value_name = "SIZE", requires = "user", value_parser = bytes)]
    bytes: Option<u64>,
    /// List as a JSON array
    #[arg(long, conflicts_with_all = ["requests", "bytes"])]
    json: bool,
}

fn requests(text: &str) -> Result<u64, String> {
    rate(text, text.parse().map_err(|_| "not a whole number".into()))
}

fn bytes(text: &str) -> Result<u64, String> {
    rate(text, output::parse_size(text).map_err(|Usage(why)| why))
}

/// A 0 is refused, because it could mean "nothing" as well as "no limit".
fn rate(text: &str, parsed: Result<u64, String>) -> Result<u64, String> {
    match parsed {
        _ if text == "none" => Ok(0),
        Ok(0) => Err("a limit only slows a user; `none` ends it".into()),
        parsed => parsed,
    }
}

/// Sets a user's limit, or lists limits.
pub async fn limit(client: Client, args: Limit) -> Result<()> {
    let mut names = Names::load(&client).await;
    let user = match &args.user {
        Some(name) => Some(find(&client, &names, name).await?),
        None => None,
    };
    if let Some(user) = user.filter(|_| args.requests.or(args.bytes).is_some()) {
        let ask = SetUserLimit {
            user,
            requests_per_second: args.requests,
            bytes_per_second: args.bytes,
            uid: None,
        };
        return Ok(client.cluster().set_user_limit(client.cred(), ask).await?);
    }
    let mut limits = client.cluster().user_limits().await?;
    limits.retain(|limit| user.is_none_or(|user| limit.user == user));
    if args.json {
        let object = |limit: &UserLimit| json!({ "uid": limit.user, "name": names.user(limit.user), "limit": limit_json(limit) });
        return output::print_json(&limits.iter().map(object).collect());
    }
    let mut table = Table::new(&["user", ">uid", "limit"]);
    for limit in &limits {
        table.row(vec![one_line(&names.user(limit.user)), limit.user.to_string(), limit_text(Some(*limit))]);
    }
    output::print(table.render(0))
}

/// Returns the number of a user. A certificate's name comes first, as in the lists.
async fn find(client: &Client, names: &Names, name: &str) -> Result<u32> {
    let seen = client.cluster().traffic(0).await?.users;
    let certified = seen.iter().find(|user| !name.is_empty() && user.name == name).map(|user| user.user);
    match name.parse().ok().or(certified).or_else(|| names.id(name, false)) {
        Some(user) => Ok(user),
        None => {
            bail!(Usage(format!("{name}: no such user; give the number, as `cairn user traffic` shows it")))
        }
    }
}

/// Lists the users with their traffic.
pub async fn run(client: Client, args: List) -> Result<()> {
    let list = client.cluster().traffic(0).await?;
    let mut names = Names::load(&client).await;
    if args.json {
        let object = |user: &UserTraffic| {
            json!({
                "uid": user.user, "name": name_of(user, &mut names), "total": counts_json(user.total),
                "per_second": counts_json(user.per_second), "delayed": user.delayed,
                "limit": user.limit.as_ref().map(limit_json),
            })
        };
        return output::print_json(&list.users.iter().map(object).collect());
    }
    let totals = [">requests", ">read", ">written", ">delayed", "limit"];
    let mut table = Table::new(&[&["user", ">uid"][..], &RATES, &totals].concat());
    for user in &list.users {
        let mut row = vec![one_line(&name_of(user, &mut names)), user.user.to_string()];
        row.extend([user.per_second, user.total].into_iter().flat_map(cells));
        row.extend([user.delayed.to_string(), limit_text(user.limit)]);
        table.row(row);
    }
    output::print(table.render(0))
}

/// Headers of the [`cells`] of rates.
pub const RATES: [&str; 3] = [">requests/s", ">read/s", ">written/s"];

/// Returns the name in a user's certificate, else that which the number has here.
pub fn name_of(user: &UserTraffic, names: &mut Names) -> String {
    if user.name.is_empty() { names.user(user.user) } else { user.name.clone() }
}

/// Returns the names of the users for whom a client has worked last.
pub fn users_of(client: &ClientTraffic, list: &TrafficList, names: &mut Names) -> String {
    let name = |uid: &u32| match list.users.iter().find(|user| user.user == *uid) {
        Some(user) => name_of(user, names),
        None => names.user(*uid),
    };
    let shown: Vec<String> = client.users.iter().take(3).map(name).collect();
    one_line(&format!("{}{}", shown.join(","), if client.users.len() > shown.len() { ",..." } else { "" }))
}

/// Formats requests, bytes read and bytes written.
pub fn cells(counts: Option<TrafficCounts>) -> [String; 3] {
    match counts {
        Some(it) => [it.requests.to_string(), output::size(it.bytes_read), output::size(it.bytes_written)],
        None => ["-"; 3].map(String::from),
    }
}

/// Returns counts as a JSON object.
pub fn counts_json(counts: Option<TrafficCounts>) -> Value {
    let object = |it: TrafficCounts| json!({ "requests": it.requests, "bytes_read": it.bytes_read, "bytes_written": it.bytes_written });
    counts.map_or(Value::Null, object)
}

/// Formats a limit.
pub fn limit_text(limit: Option<UserLimit>) -> String {
    match limit.map_or((0, 0), |limit| (limit.requests_per_second, limit.bytes_per_second)) {
        (0, 0) => "-".into(),
        (requests, 0) => format!("{requests} requests/s"),
        (0, bytes) => format!("{}/s", output::size(bytes)),
        (requests, bytes) => format!("{requests} requests/s, {}/s", output::size(bytes)),
    }
}

fn limit_json(limit: &UserLimit) -> Value {
    let rate = |rate: u64| (rate != 0).then_some(rate);
    json!({ "requests_per_second": rate(limit.requests_per_second), "bytes_per_second": rate(limit.bytes_per_second) })
}
