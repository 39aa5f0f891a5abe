//! `cairn snapshot schedule` and `cairn metadata schedule`: snapshots and backups at regular times.

use std::io::Write;
use std::time::Duration;

use anyhow::{Result, bail};
use cairn_cli::client::Client;
use cairn_cli::exit::Usage;
use cairn_cli::output::{self, Table};
use cairn_cli::path_error::At;
use cairn_cli::paths::ClusterPath;
use cairn_cli::timeouts::millis;
use cairn_engine::fs;
use cairn_proto::limits::MAX_SCHEDULE_KEEP;
use clap::Args;
use serde_json::{Value, json};

/// Arguments of `cairn snapshot schedule`.
#[derive(Args)]
pub struct SnapshotSchedule {
    /// The directory; it has a schedule for each interval [default: all that one owns are listed; for root, all]
    #[arg(value_name = "DIR")]
    directory: Option<ClusterPath>,
    #[command(flatten)]
    change: Change,
    /// Keep everybody from removing each snapshot for this time, as 2d (administrators only)
    #[arg(long, value_name = "TIME", requires = "keep", value_parser = output::parse_span)]
    lock: Option<Duration>,
    /// Change or end a schedule that locks, so that it locks no further snapshots (administrators only)
    #[arg(long, conflicts_with_all = ["lock", "json"])]
    break_lock: bool,
}

/// Arguments of `cairn metadata schedule`.
#[derive(Args)]
pub struct BackupSchedule {
    #[command(flatten)]
    change: Change,
}

/// A change of a schedule; without any, schedules are listed.
#[derive(Args)]
struct Change {
    /// Interval, as 15m, 1h or 1d; the first run is at once
    #[arg(long, value_name = "TIME", value_parser = output::parse_span)]
    every: Option<Duration>,
    /// Number of the most recent ones to keep
    #[arg(long, value_name = "N", requires = "every", value_parser = clap::value_parser!(u32).range(1..=i64::from(MAX_SCHEDULE_KEEP)))]
    keep: Option<u32>,
    /// Remove the schedule (with --every: only that interval), and keep what it has created
    #[arg(long, conflicts_with = "keep")]
    off: bool,
    /// List as a JSON array
    #[arg(long, conflicts_with_all = ["every", "off"])]
    json: bool,
}

impl Change {
    /// Returns the request without its directory; `None`: nothing is to be changed.
    fn request(&self) -> Result<Option<fs::SetSchedule>, Usage> {
        let every_ms = self.every.map_or(0, millis);
        match (self.every, self.keep) {
            (None, _) if !self.off => Ok(None),
            (Some(_), None) if !self.off => Err(Usage("--every needs --keep N, or --off".into())),
            // 0 would mean all intervals.
            (Some(_), _) if every_ms == 0 => Err(Usage("--every: at least a second".into())),
            (_, keep) => {
                Ok(Some(fs::SetSchedule { every_ms, keep: keep.unwrap_or(0), ..Default::default() }))
            }
        }
    }
}

/// Changes or lists schedules of snapshots.
pub async fn snapshots(client: Client, args: SnapshotSchedule) -> Result<()> {
    let request = args.change.request()?;
    let lock_ms = args.lock.map(millis).or(args.break_lock.then_some(0));

    match (request, &args.directory) {
        (None, _) if args.break_lock => {
            bail!(Usage("--break-lock needs --off, or --every and --keep".into()))
        }
        (Some(_), None) => bail!(Usage("name the directory".into())),
        (Some(request), Some(directory)) => {
            let request = fs::SetSchedule { at: Some(directory.node()), lock_ms, ..request };
            client
                .cluster()
                .mutate(client.cred(), fs::mutation::Op::SetSchedule(request))
                .await
                .at(directory)?;
            Ok(())
        }
        (None, directory) => {
            let only = match directory {
                Some(directory) => Some(client.stat(directory, true).await?.number),
                None => None,
            };
            let mut found = fetch(&client).await?;
            found.retain(|info| info.directory != 0 && only.is_none_or(|only| only == info.directory));
            list(&client, &found, args.change.json, "cairn snapshot schedule DIR --every 1h --keep 24")
        }
    }
}

/// Changes or shows the schedule of the metadata's backups.
pub async fn backups(client: Client, args: BackupSchedule) -> Result<()> {
    let request = args.change.request()?;
    if let Some(request) = request {
        client.cluster().mutate(client.cred(), fs::mutation::Op::SetSchedule(request)).await?;
        return Ok(());
    }
    let mut found = fetch(&client).await?;
    found.retain(|info| info.directory == 0);
    list(&client, &found, args.change.json, "cairn metadata schedule --every 1h --keep 24")
}

async fn fetch(client: &Client) -> Result<Vec<fs::ScheduleInfo>> {
    let answer =
        client.cluster().query(client.cred(), fs::query::Op::ListSchedules(fs::ListSchedules {})).await;
    match answer? {
        fs::answer::Result::Schedules(list) => Ok(list.schedules),
        _ => bail!("the leader has not answered with schedules"),
    }
}

fn list(client: &Client, found: &[fs::ScheduleInfo], as_json: bool, example: &str) -> Result<()> {
    if as_json {
        return output::print_json(&found.iter().map(value).collect());
    }
    if found.is_empty() {
        client.report.note(format!("there is no schedule (make one with `{example}`)"));
        return Ok(());
    }
    let time = |ns: i64| if ns == 0 { "never".into() } else { output::local_time(ns, false) };
    let has_locks = found.iter().any(|info| info.lock_ms != 0);
    let mut table = match has_locks {
        true => Table::new(&[">Every", ">Keep", "Last", "Next", "Of", ">Lock"]),
        false => Table::new(&[">Every", ">Keep", "Last", "Next", "Of"]),
    };
    for info in found {
        let next = if info.overdue { "overdue".into() } else { time(info.next_ns) };
        let of = if info.directory == 0 {
            "the metadata".into()
        } else {
            output::path(&ClusterPath::new(&info.path))
        };
        let mut row = vec![output::span(info.every_ms), info.keep.to_string(), time(info.done_ns), next, of];
        row.extend(
            has_locks.then(|| if info.lock_ms == 0 { "-".into() } else { output::span(info.lock_ms) }),
        );
        table.row(row);
    }
    let mut out = output::stdout();
    write!(out, "{}", table.render(0))?;
    for last in found.iter().flat_map(|info| &info.backups) {
        let result = if last.failure.is_empty() {
            "written".into()
        } else {
            format!("failed: {}", last.failure.escape_debug())
        };
        writeln!(out, "namenode {}: backup due {} {result}", last.namenode, time(last.due_ns))?;
    }
    Ok(out.flush()?)
}

fn value(info: &fs::ScheduleInfo) -> Value {
    let backup = |last: &fs::ScheduledBackup| {
        let failure = Some(&last.failure).filter(|failure| !failure.is_empty());
        json!({"namenode": last.namenode, "due_ns": last.due_ns, "failure": failure})
    };
    json!({
        "directory": (info.directory != 0).then(|| String::from_utf8_lossy(&info.path)),
        "every_ms": info.every_ms, "keep": info.keep, "last_ns": Some(info.done_ns).filter(|ns| *ns != 0),
        "lock_ms": Some(info.lock_ms).filter(|ms| *ms != 0),
        "next_ns": info.next_ns, "overdue": info.overdue, "backups": info.backups.iter().map(backup).collect::<Vec<_>>(),
    })
}
