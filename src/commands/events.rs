//! `cairn events`: what has happened to the cluster.

use std::io::Write;
use std::time::Duration;

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::output;
use cairn_cli::quoting::one_line;
use cairn_cli::times;
use cairn_engine::fs::Event;
use cairn_ops::events::{as_json, describe};
use clap::Args;
use jiff::tz::TimeZone;

use crate::names::Names;

/// Interval at which new events are requested.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Arguments of `cairn events`.
#[derive(Args)]
pub struct Events {
    /// Keep printing new events
    #[arg(short, long)]
    follow: bool,
    /// Only events of this last time, as 30m, 2h or 7d, or from a date on, as 2026-03-31 or "2026-03-31 14:56"
    #[arg(long, value_name = "TIME", value_parser = parse_since)]
    since: Option<i64>,
    /// Only the last N events
    #[arg(short = 'n', long = "lines", value_name = "N")]
    lines: Option<usize>,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
}

/// Parses a duration or a date into the time that it goes back to, in nanoseconds since 1970.
fn parse_since(text: &str) -> Result<i64, String> {
    let ago = |span: Duration| times::now_ns().saturating_sub(span.as_nanos().try_into().unwrap_or(i64::MAX));
    let parsed = output::parse_span(text).map(ago).or_else(|_| times::parse_time_ns(text));
    parsed.map_err(|_| format!("{text}: not a time (as in 30m, 2h, 7d, 2026-03-31 or \"2026-03-31 14:56\")"))
}

/// Prints the events, the oldest first.
pub async fn run(client: Client, args: Events) -> Result<()> {
    let mut names = Names::default();
    let mut events = client.cluster().events(0).await?;
    let mut last = events.last().map_or(0, |event| event.number);
    let is_wanted = |event: &Event| args.since.is_none_or(|since_ns| event.time_ns >= since_ns);
    events.retain(is_wanted);
    let surplus = args.lines.map_or(0, |lines| events.len().saturating_sub(lines));
    print(&events[surplus..], args.json, &mut names)?;
    if !args.follow {
        return Ok(());
    }
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if output::is_reader_gone() {
            return Err(std::io::Error::from(std::io::ErrorKind::BrokenPipe).into());
        }
        let mut events = client.cluster().events(last).await?;
        last = events.last().map_or(last, |event| event.number);
        events.retain(is_wanted);
        print(&events, args.json, &mut names)?;
    }
}

fn print(events: &[Event], as_lines: bool, names: &mut Names) -> Result<()> {
    let mut out = output::stdout();
    for event in events {
        if as_lines {
            writeln!(out, "{}", as_json(event))?;
            continue;
        }
        let time = times::formatted(event.time_ns, TimeZone::system(), "%Y-%m-%d %H:%M:%S");
        writeln!(out, "{time}  {}", one_line(&describe(event, |uid| names.user(uid))))?;
    }
    Ok(out.flush()?)
}
