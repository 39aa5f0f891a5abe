//! `cairn top`: shows the activity of the cluster in a terminal.
//!
//! The status is requested once a period ([`sample`]), keys change the selection ([`keys`]), and both are
//! drawn ([`draw`]). Only [`terminal`] touches the terminal.

mod busiest;
mod draw;
mod keys;
mod sample;
mod terminal;
#[cfg(test)]
mod tests;

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail};
use cairn_cli::client::{self, Client};
use cairn_cli::connection::Connection;
use cairn_cli::exit::Usage;
use cairn_cli::output;
use cairn_cli::quoting::one_line;
use cairn_cli::signals::Signals;
use cairn_cli::times;
use cairn_engine::Cluster;
use cairn_engine::fs::ClusterStatus;
use cairn_ops::health::judge;
use clap::Args;
use jiff::tz::TimeZone;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use tokio::sync::mpsc;

use self::busiest::Busiest;
use self::draw::{HEAD, View, busiest_lines, paint};
use self::keys::{Action, Selection};
use self::sample::Sample;
use self::terminal::{Input, Screen};
use crate::commands::status_text::printable;
use crate::names::Names;

/// Time without an answer after which the cluster is shown as unreachable.
const STALE_AFTER: Duration = Duration::from_secs(5);
/// Width of printed output without a terminal.
const WIDTH: u16 = 128;
/// Number of users, and of clients, that are requested.
const BUSIEST: u32 = 50;

/// Arguments of `cairn top`.
#[derive(Args)]
pub struct Top {
    /// Seconds between two looks
    #[arg(short, long, value_name = "SECONDS", default_value = "1", value_parser = cairn_cli::timeouts::seconds)]
    delay: Duration,
    /// Print what it would draw, one look after the other, for scripts
    #[arg(short, long)]
    batch: bool,
    /// End after so many looks
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    iterations: Option<u64>,
    /// Print one look and end: -b -n 1
    #[arg(long, conflicts_with = "iterations")]
    once: bool,
}

/// Runs until the user quits. With printed output, the exit code tells the last health, as in `cairn status`.
pub async fn run(connection: Connection, args: Top) -> Result<u8> {
    let batch = args.batch || args.once;
    let terminal = std::io::stdout().is_terminal() && std::io::stdin().is_terminal();
    if !(batch || terminal) {
        bail!(Usage("this is not a terminal; -b prints instead of drawing, --once does so once".into()));
    }
    let cluster = client::connect("top", &connection, Some(STALE_AFTER)).await?;
    if batch {
        let count = if args.once { Some(1) } else { args.iterations };
        return print(&cluster, args.delay, count).await;
    }
    live(cluster, args.delay, args.iterations).await
}

/// Requests the status, and keeps the previous one to compute rates.
struct StatusPoller {
    cluster: Cluster,
    before: Option<(ClusterStatus, Instant)>,
    /// Loaded once the cluster answers.
    names: Option<Names>,
}

impl StatusPoller {
    async fn poll(&mut self) -> Result<Sample> {
        let status = self.cluster.status().await.map_err(|error| anyhow!(one_line(&error.to_string())))?;
        let status = printable(&status);
        let now = Instant::now();
        let before = self.before.as_ref().map(|(status, at)| (status, now.duration_since(*at)));
        let sample = Sample::of(status.clone(), before);
        self.before = Some((status, now));
        let list =
            self.cluster.traffic(BUSIEST).await.map_err(|error| anyhow!(one_line(&error.to_string())))?;
        let names = match self.names.take() {
            Some(names) => names,
            None => Names::load(&Client::from_cluster(self.cluster.clone(), "top")).await,
        };
        Ok(Sample { busiest: Busiest::of(&list, self.names.insert(names)), ..sample })
    }
}

async fn print(cluster: &Cluster, delay: Duration, count: Option<u64>) -> Result<u8> {
    let mut poller = StatusPoller { cluster: cluster.clone(), before: None, names: None };
    // Rates need two samples, so the first one is not printed.
    poller.poll().await?;
    let mut code = 0;
    for round in 0..count.unwrap_or(u64::MAX) {
        tokio::time::sleep(delay).await;
        let sample = poller.poll().await?;
        code = judge(&sample.status).health.exit_code();
        let gap = if round > 0 { "\n" } else { "" };
        output::print(format!("{gap}{}", text(&sample, width(), &time_of_day())))?;
    }
    Ok(code)
}

/// Returns the width of the terminal; without one the value of `COLUMNS`, or enough for everything.
fn width() -> u16 {
    let terminal = std::io::stdout().is_terminal().then(|| crossterm::terminal::size().ok()).flatten();
    let columns = || std::env::var("COLUMNS").ok()?.parse().ok();
    terminal.map(|(width, _)| width).or_else(columns).unwrap_or(WIDTH).clamp(40, 400)
}

/// Renders the screen as text, with a line for each datanode, and the busiest users and clients.
fn text(sample: &Sample, width: u16, time: &str) -> String {
    let nodes = u16::try_from(sample.status.datanodes.len()).unwrap_or(u16::MAX - HEAD);
    let area = Rect::new(0, 0, width, HEAD.saturating_add(nodes).saturating_add(busiest_lines(sample)));
    let choice = Selection::default();
    let view =
        View { sample: Some(sample), choice: &choice, poll_error: None, time, color: false, keys: false };
    let mut buffer = Buffer::empty(area);
    paint(&mut buffer, area, &view);
    lines(&buffer)
}

/// Returns the text of a buffer, without blanks at the ends of lines.
fn lines(buffer: &Buffer) -> String {
    let area = buffer.area;
    let line = |y| {
        let line: String = (area.left()..area.right()).map(|x| buffer[(x, y)].symbol()).collect();
        format!("{}\n", line.trim_end())
    };
    (area.top()..area.bottom()).map(line).collect()
}

async fn live(cluster: Cluster, delay: Duration, count: Option<u64>) -> Result<u8> {
    let color = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    let mut signals = Signals::listen()?;
    let (refresh, refreshes) = mpsc::channel(1);
    let mut samples = spawn_poller(cluster, delay, refreshes);
    let mut screen = Screen::open()?;
    let mut input = terminal::input();
    let mut choice = Selection::default();
    let (mut sample, mut poll_error): (Option<Sample>, Option<String>) = (None, None);
    let mut seen = 0;
    loop {
        let (time, old) = (&time_of_day(), poll_error.as_deref());
        screen.show(&View {
            sample: sample.as_ref(),
            choice: &choice,
            poll_error: old,
            time,
            color,
            keys: true,
        })?;
        if count.is_some_and(|count| seen >= count) {
            return Ok(0);
        }
        tokio::select! {
            code = signals.recv() => return Ok(code),
            result = samples.recv() => match result {
                _ if choice.paused => {}
                Some(Ok(new)) => {
                    (sample, poll_error) = (Some(new), None);
                    seen += 1;
                }
                Some(Err(error)) => poll_error = Some(format!("{error:#}")),
                None => bail!("the task that polls the cluster has ended"),
            },
            pressed = input.recv() => {
                let rows = sample.as_ref().map_or(0, |sample| sample.status.datanodes.len());
                match pressed {
                    Some(Input::Key(key)) => match choice.handle_key(key, rows) {
                        Action::Draw => {}
                        // One pending request is enough.
                        Action::Refresh => drop(refresh.try_send(())),
                        Action::Suspend => screen.suspend()?,
                        Action::Quit => return Ok(0),
                    },
                    Some(Input::Resized) => {}
                    None => return Ok(0),
                }
            }
        }
    }
}

/// Polls the status in a task of its own, so that keys work while the cluster does not answer.
fn spawn_poller(
    cluster: Cluster,
    delay: Duration,
    mut refreshes: mpsc::Receiver<()>,
) -> mpsc::Receiver<Result<Sample>> {
    let (send, receive) = mpsc::channel(1);
    cairn_host::spawn(async move {
        let mut poller = StatusPoller { cluster, before: None, names: None };
        loop {
            let sample = poller.poll().await;
            if send.send(sample).await.is_err() {
                return;
            }
            tokio::select! {
                () = tokio::time::sleep(delay) => {}
                more = refreshes.recv() => if more.is_none() { return },
            }
        }
    });
    receive
}

fn time_of_day() -> String {
    times::formatted(times::now_ns(), TimeZone::system(), "%H:%M:%S")
}
