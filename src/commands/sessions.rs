//! `cairn sessions`: who is connected; and `cairn sessions end`.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, bail};
use cairn_cli::client::Client;
use cairn_cli::connection::WithConnection;
use cairn_cli::output::{self, Table};
use cairn_cli::quoting::one_line;
use cairn_engine::fs::session_wait::Reason;
use cairn_engine::fs::{ClientTraffic, SessionInfo, TrafficList};
use cairn_ops::health::describe_wait;
use cairn_proto::control::EndSessionRequest;
use cairn_proto::sort::SharedSort;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::List;
use super::traffic::{RATES, cells, counts_json, users_of};
use crate::names::Names;

/// Interval at which `cairn sessions end` asks whether the session is over.
const END_INTERVAL: Duration = Duration::from_millis(200);

/// `cairn sessions` with the commands below it.
#[derive(Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct SessionsCommand {
    #[command(flatten)]
    pub list: WithConnection<List>,
    #[command(subcommand)]
    pub action: Option<Action>,
}

/// The commands below `cairn sessions`.
#[derive(Subcommand)]
pub enum Action {
    /// End a session, so that other clients get its directories and locks; writes that it has not synced are lost
    End(WithConnection<End>),
}

/// Arguments of `cairn sessions end`.
#[derive(Args)]
pub struct End {
    /// Its number, as `cairn sessions` and `cairn status` show it
    #[arg(value_name = "ID")]
    session: u64,
    /// Do not wait for datanodes that do not answer; the last synced writes that only they have are lost
    #[arg(long)]
    force: bool,
}

/// What a client says of itself: `cairn-mount@host:4711 0.2.0 /mnt/cairn`.
#[derive(Debug, PartialEq, Eq)]
pub struct Description<'a> {
    /// The command or role.
    pub program: &'a str,
    /// Name of its machine.
    pub host: &'a str,
    /// Its process there.
    pub pid: &'a str,
    /// Its version; empty if it names none.
    pub version: &'a str,
    /// Directory of a mount.
    place: &'a str,
}

impl Description<'_> {
    /// Takes a description apart; what it lacks is empty.
    pub fn parse(client: &str) -> Description<'_> {
        let (name, rest) = client.split_once(' ').unwrap_or((client, ""));
        let (version, place) = rest.split_once(' ').unwrap_or((rest, ""));
        let (program, address) = name.split_once('@').unwrap_or((name, ""));
        let (host, pid) = address.rsplit_once(':').unwrap_or((address, ""));
        Description { program: program.strip_prefix("cairn-").unwrap_or(program), host, pid, version, place }
    }
}

/// A client with a session, or with a stream to the leader, or with both.
type Row<'a> = (SessionInfo, Option<&'a ClientTraffic>);

/// Lists the clients: those with a session, and then those without one, except this command.
pub async fn run(client: Client, args: List) -> Result<()> {
    let sessions = client.cluster().all_sessions().await?;
    let list = client.cluster().traffic(0).await?;
    let own = format!("cairn-sessions@{}:{} ", cairn_cli::client::host_name(), std::process::id());
    let rows = rows(sessions, &list, &own);
    if args.json {
        return output::print_json(&rows.iter().map(as_json).collect());
    }
    output::print(table(&rows, &list, &mut Names::load(&client).await))
}

fn rows<'a>(sessions: Vec<SessionInfo>, list: &'a TrafficList, own: &str) -> Vec<Row<'a>> {
    // A client that has reconnected may have two streams for a while: the later one counts.
    let mut clients: Vec<&ClientTraffic> = list.clients.iter().collect();
    clients.shared_sort_by_key(|client| client.connected_ns);
    let streams: BTreeMap<u64, &ClientTraffic> = clients.iter().map(|&it| (it.session, it)).collect();
    let mut rows: Vec<Row<'_>> = Vec::new();
    for session in sessions {
        let stream = streams.get(&session.session).copied();
        rows.push((session, stream));
    }
    let has_session =
        |client: &ClientTraffic| rows.binary_search_by_key(&client.session, |(it, _)| it.session).is_ok();
    clients.retain(|client| !has_session(client) && !client.client.starts_with(own));
    rows.extend(clients.into_iter().map(|stream| {
        let (client, owner) = (stream.client.clone(), stream.owner.clone());
        (
            SessionInfo { client, owner, opened_ns: stream.connected_ns, ..SessionInfo::default() },
            Some(stream),
        )
    }));
    rows
}

/// Ends a session, and waits until it is over.
pub async fn end(client: Client, End { session, force }: End) -> Result<()> {
    let request = EndSessionRequest { session, force, uid: Some(client.cred().uid) };
    let ask = || client.cluster().end_session(request);
    let Some(mut wait) = ask().await? else { bail!("no session {session}; `cairn sessions` lists them") };
    if wait.reason() == Reason::Lease && wait.left_ms > 0 {
        let left = output::span(wait.left_ms);
        cairn_cli::exit::print_stderr(format_args!("session {session} ends with its lease, in {left}"));
    }
    loop {
        if wait.reason() == Reason::CommitRecords && !force {
            bail!("{}; start them, or give these writes up with --force", one_line(&describe_wait(&wait)));
        }
        tokio::time::sleep(END_INTERVAL).await;
        let Some(next) = ask().await? else { return Ok(()) };
        wait = next;
    }
}

fn table(rows: &[Row<'_>], list: &TrafficList, names: &mut Names) -> String {
    let headers =
        [">session", "host", ">pid", "what", "version", "since", ">files", ">locks", ">chunks", ">heard"];
    let mut table = Table::new(&[&headers[..], &RATES, &["users", "state"]].concat());
    for (session, stream) in rows {
        let client = one_line(&session.client);
        let client = Description::parse(&client);
        let what = format!("{} {}", client.program, client.place);
        let mut row = vec![
            if session.session == 0 { "-".into() } else { session.session.to_string() },
            client.host.into(),
            client.pid.into(),
            what.trim_end().into(),
            client.version.into(),
            output::local_time(session.opened_ns, false),
            session.open_files.to_string(),
            session.locks.to_string(),
            session.open_chunks.to_string(),
            session.last_heard_ms.map_or("-".into(), |ms| format!("{} ago", output::span(ms))),
        ];
        row.extend(cells(stream.and_then(|stream| stream.per_second)));
        row.push(stream.map_or("-".into(), |stream| users_of(stream, list, names)));
        row.push(state_of(session).unwrap_or("-").into());
        table.row(row);
    }
    table.render(0)
}

fn state_of(session: &SessionInfo) -> Option<&'static str> {
    (session.session != 0).then_some(if session.is_revocable { "revocable" } else { "active" })
}

fn as_json((session, stream): &Row<'_>) -> Value {
    let client = Description::parse(&session.client);
    let text = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
    json!({
        "session": session.session, "client": session.client, "program": text(client.program),
        "host": text(client.host), "pid": client.pid.parse::<u32>().ok(), "version": text(client.version),
        "place": text(client.place), "owner": text(&session.owner), "opened_ns": session.opened_ns,
        "open_files": session.open_files, "locks": session.locks, "open_chunks": session.open_chunks,
        "last_heard_ms": session.last_heard_ms, "uids": stream.map(|stream| &stream.users),
        "state": state_of(session),
        "total": counts_json(stream.and_then(|stream| stream.total)),
        "per_second": counts_json(stream.and_then(|stream| stream.per_second)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_cannot_add_a_line() {
        let client = "cairn-mount@a\rb:1 0.2\x1b[2J /mnt\n  7 forged".into();
        let rows = [(SessionInfo { client, ..SessionInfo::default() }, None)];
        let text = table(&rows, &TrafficList::default(), &mut Names::default());
        assert_eq!(text.matches(char::is_control).collect::<String>(), "\n\n", "{text}");
        assert!(text.contains(r"mount /mnt\n  7 forged"), "{text}");
    }

    #[test]
    fn clients_without_a_session_follow_the_others() {
        let stream = |client: &str, session, connected_ns| ClientTraffic {
            client: client.into(),
            session,
            connected_ns,
            ..ClientTraffic::default()
        };
        let clients = vec![
            stream("cat", 0, 1),
            stream("mount", 5, 3),
            stream("mount", 5, 2),
            stream("own 1", 0, 4),
            stream("ended", 4, 5),
        ];
        let list = TrafficList { clients, ..TrafficList::default() };
        let sessions = [5, 6].map(|session| SessionInfo { session, ..SessionInfo::default() });
        let rows = rows(sessions.into(), &list, "own ");
        let seen: Vec<_> =
            rows.iter().map(|(it, stream)| (it.session, stream.map(|it| it.connected_ns))).collect();
        assert_eq!(seen, [(5, Some(3)), (6, None), (0, Some(1)), (0, Some(5))]);
    }

    #[test]
    fn a_description_is_taken_apart_as_far_as_it_goes() {
        let mount = Description::parse("cairn-mount@web1:4711 0.2.0 /mnt/with blank");
        assert_eq!((mount.program, mount.host, mount.pid), ("mount", "web1", "4711"));
        assert_eq!((mount.version, mount.place), ("0.2.0", "/mnt/with blank"));
        let short = Description::parse("cairn-put@web1:4711");
        assert_eq!((short.program, short.pid, short.version), ("put", "4711", ""));
        assert_eq!(Description::parse("anything").program, "anything");
    }
}
