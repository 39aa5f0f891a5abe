//! Draws the screen from a sample and the user's selection.

use cairn_cli::output::{local_time, size, span};
use cairn_engine::fs::{DatanodeInfo, Event, Liveness};
use cairn_ops::events::describe;
use cairn_ops::health::{Health, counted};
use cairn_ops::names;
use cairn_ops::summary::Summary;
use ratatui::Frame;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Block, Clear, Paragraph, Widget};

use super::keys::{Order, Selection, share};
use super::sample::{Flow, Rate, Sample};

/// Number of lines above the list of datanodes, including its header.
pub const HEAD: u16 = 9;
/// Width from which on hosts, racks and replicas are shown, too: that of all columns.
const WIDE: u16 = 125;
/// Maximum number of pairs of datanodes whose copies are shown.
const COPIES_SHOWN: usize = 6;
/// Maximum number of users, and of clients, below the datanodes.
const BUSIEST_SHOWN: usize = 5;
const HELP: &[&str] = &[
    "q F10 Esc     quit               F1 h ?   this help",
    "arrows j k    move               PgUp PgDn Home End",
    "n             sort by number",
    "s             sort by state, the dead first",
    "u             sort by space used, the fullest first",
    "r  w          sort by bytes read, written",
    "t             sort by time since the last heartbeat",
    "< >           sort by the column before, after",
    "I             the other way round (or the same key again)",
    "c             users and clients in place of the datanodes",
    "space         look again now     p        pause",
];

/// Contents of the screen.
pub struct View<'a> {
    /// The cluster; None before the first answer.
    pub sample: Option<&'a Sample>,
    /// The user's selection.
    pub choice: &'a Selection,
    /// Why the cluster is unreachable. The sample is old then.
    pub poll_error: Option<&'a str>,
    /// The time of day.
    pub time: &'a str,
    /// Whether to use colours.
    pub color: bool,
    /// Whether to show the keys and mark a row.
    pub keys: bool,
}

/// Draws to a terminal.
pub fn draw(frame: &mut Frame<'_>, view: &View<'_>) {
    let area = frame.area();
    paint(frame.buffer_mut(), area, view);
}

/// Draws to a buffer.
pub fn paint(buffer: &mut Buffer, area: Rect, view: &View<'_>) {
    let known = view.sample.map(|sample| (sample, Summary::of(&sample.status)));
    let mut lines = match (view.poll_error, &known) {
        (Some(cause), _) => outage(area.width, &Summary::unreachable(cause), view),
        (None, Some((sample, summary))) => heading(area.width, sample, summary, view),
        (None, None) => {
            vec![Line::from("CairnFS"), Line::styled("asking the namenodes", view.bold(Color::Yellow))]
        }
    };
    let below = area.height.saturating_sub(HEAD + u16::from(view.keys));
    if let Some((sample, summary)) = &known {
        let free = |lines: &[Line<'_>]| {
            usize::from(area.height).saturating_sub(lines.len() + usize::from(view.keys))
        };
        if view.choice.clients {
            lines.truncate(usize::from(HEAD) - 1);
        } else {
            lines.extend(datanodes(area.width, below, sample, summary, view));
        }
        let most = if view.choice.clients { usize::MAX } else { BUSIEST_SHOWN };
        lines.extend(busiest(area.width, sample, most, free(&lines), view));
        lines.extend(events(sample, free(&lines), view));
    }
    if view.poll_error.is_some() {
        for line in lines.iter_mut().skip(usize::from(HEAD)) {
            line.style = line.style.add_modifier(Modifier::DIM);
        }
    }
    Paragraph::new(lines).render(area, buffer);
    if view.keys && area.height > 0 {
        let bar = Rect { y: area.bottom() - 1, height: 1, ..area };
        key_bar(view).render(bar, buffer);
    }
    if view.choice.help {
        help(area, buffer);
    }
}

impl View<'_> {
    fn style(&self, color: Color) -> Style {
        if self.color { Style::new().fg(color) } else { Style::new() }
    }

    fn bold(&self, color: Color) -> Style {
        self.style(color).add_modifier(Modifier::BOLD)
    }

    fn bar(&self, color: Color) -> Style {
        if self.color {
            Style::new().fg(Color::Black).bg(color)
        } else {
            Style::new().add_modifier(Modifier::REVERSED)
        }
    }

    /// Formats the name of a value.
    fn label(&self, text: &str) -> Span<'static> {
        Span::styled(format!("{text:<8}"), self.style(Color::Cyan))
    }
}

/// Returns the first line: the cluster, its health, and the time.
fn headline(width: u16, health: Health, view: &View<'_>) -> Line<'static> {
    let fs = view.sample.and_then(|sample| sample.status.fs.as_ref());
    let left = vec![
        Span::styled("CairnFS ", Style::new().add_modifier(Modifier::BOLD)),
        Span::raw(fs.map(|fs| format!("{}  ", fs.cluster_id)).unwrap_or_default()),
        Span::styled(health.name().to_uppercase(), view.bold(color_of(health))),
    ];
    let paused = if view.choice.paused { "paused  " } else { "" };
    apart(left, format!("{paused}{}", view.time), width)
}

fn color_of(health: Health) -> Color {
    match health {
        Health::Healthy => Color::Green,
        Health::Degraded => Color::Yellow,
        Health::Missing | Health::Unreachable => Color::Red,
    }
}

/// Returns the heading while no leader answers. The cause takes the place of the figures, which no longer hold.
fn outage(width: u16, summary: &Summary, view: &View<'_>) -> Vec<Line<'static>> {
    let mut lines = vec![headline(width, summary.health, view)];
    for reason in &summary.reasons {
        let letters = Vec::from_iter(reason.text.chars());
        let rows = letters.chunks(usize::from(width).max(1));
        lines.extend(rows.map(|row| Line::styled(String::from_iter(row), view.bold(Color::Red))));
        lines.push(labelled(view, "try", reason.command.clone()));
    }
    if view.sample.is_some() {
        lines.resize(usize::from(HEAD) - 2, Line::default());
        lines.extend([Line::from("at the last answer:"), columns(width, view)]);
    }
    lines
}

fn heading(width: u16, sample: &Sample, summary: &Summary, view: &View<'_>) -> Vec<Line<'static>> {
    let (status, fs) = (&sample.status, sample.status.fs.clone().unwrap_or_default());
    let reasons = match summary.health {
        Health::Healthy => Line::from("everything is as it should be"),
        health => Line::styled(summary.warnings_text(), view.style(color_of(health))),
    };
    vec![
        headline(width, summary.health, view),
        reasons,
        leader(sample, view),
        space(summary, width, view),
        labelled(
            view,
            "data",
            format!(
                "{} in {}; {} open, {} sealed; {}",
                size(fs.live_bytes),
                counted(status.files, "file"),
                counted(status.open_chunks, "chunk"),
                status.sealed_chunks,
                counted(status.sessions, "session"),
            ),
        ),
        labelled(view, "repair", summary.repair_text().to_owned()),
        work(sample, view),
        traffic(sample, summary, view),
        columns(width, view),
    ]
}

fn labelled(view: &View<'_>, label: &str, text: String) -> Line<'static> {
    Line::from(vec![view.label(label), Span::raw(text)])
}

/// Puts text on the left and on the right of a line.
fn apart(mut left: Vec<Span<'static>>, right: String, width: u16) -> Line<'static> {
    let taken: usize = left.iter().map(Span::width).sum::<usize>() + right.chars().count();
    left.push(Span::raw(" ".repeat(usize::from(width).saturating_sub(taken).max(1))));
    left.push(Span::raw(right));
    Line::from(left)
}

fn leader(sample: &Sample, view: &View<'_>) -> Line<'static> {
    let nodes = &sample.status.namenodes;
    let up = nodes.iter().filter(|node| node.reachable || node.leader).count();
    let text = match nodes.iter().find(|node| node.leader) {
        Some(leader) => format!(
            "{} (id {}), term {}",
            names::namenode(&sample.status, leader),
            leader.id,
            sample.status.term
        ),
        None => "none".into(),
    };
    let color = if up < nodes.len() { Color::Yellow } else { Color::Reset };
    Line::from(vec![
        view.label("leader"),
        Span::raw(format!("{text}; ")),
        Span::styled(format!("{up} of {} up", counted(nodes.len() as u64, "namenode")), view.style(color)),
    ])
}

fn space(summary: &Summary, width: u16, view: &View<'_>) -> Line<'static> {
    let Some(space) = &summary.space else { return labelled(view, "space", summary.space_text().to_owned()) };
    let part = space.used_share;
    let color = match part {
        0.9.. => Color::Red,
        0.75.. => Color::Yellow,
        _ => Color::Green,
    };
    let cells = usize::from(width.clamp(60, 120)) - 48;
    // Rounded up, so that any used space is visible.
    let full = ((part * cells as f64).ceil() as usize).min(cells);
    Line::from(vec![
        view.label("space"),
        Span::raw("["),
        Span::styled("|".repeat(full), view.style(color)),
        Span::raw(" ".repeat(cells - full)),
        Span::raw(format!("] {:.1}%, {} free for files", part * 100.0, size(space.available))),
    ])
}

fn work(sample: &Sample, view: &View<'_>) -> Line<'static> {
    let Some(work) = sample.work else { return labelled(view, "work", "-".into()) };
    let one = |name: &str, rate: Rate| {
        let took = rate.ms.map(|ms| format!(" {ms:.2} ms")).unwrap_or_default();
        format!("{name} {:.0}/s{took}", rate.per_second)
    };
    let all = [one("queries", work.queries), one("changes", work.mutations), one("commits", work.commits)];
    labelled(view, "work", all.join("   "))
}

fn traffic(sample: &Sample, summary: &Summary, view: &View<'_>) -> Line<'static> {
    let mut text = match sample.flow() {
        Some(Flow { read, written }) => format!("read {}/s   written {}/s", bytes(read), bytes(written)),
        None => "-".into(),
    };
    let copies =
        Vec::from_iter(sample.status.copies.iter().take(COPIES_SHOWN).map(|copy| summary.route(copy)));
    if !copies.is_empty() {
        text += &format!("   copies {}", copies.join(" "));
    }
    labelled(view, "traffic", text)
}

fn bytes(per_second: f64) -> String {
    size(per_second.round() as u64)
}

/// Returns the header of the list, with the sort column marked.
fn columns(width: u16, view: &View<'_>) -> Line<'static> {
    let titles =
        row(width, &Order::ALL.map(title), ["NAME", "ADDRESS", "HOST", "RACK", "REPLICAS", "CAPACITY"]);
    let style = view.bar(Color::Green);
    let mark = title(view.choice.order);
    let at = titles.find(mark).unwrap_or(0);
    let (before, rest) = titles.split_at(at);
    let (marked, after) = rest.split_at(mark.len().min(rest.len()));
    let sorted = style.add_modifier(Modifier::BOLD | Modifier::UNDERLINED);
    Line::from(vec![
        Span::styled(before.to_owned(), style),
        Span::styled(marked.to_owned(), sorted),
        Span::styled(after.to_owned(), style),
    ])
}

fn title(order: Order) -> &'static str {
    match order {
        Order::Node => "NODE",
        Order::State => "STATE",
        Order::Used => "USED%",
        Order::Read => "READ/s",
        Order::Written => "WRITE/s",
        Order::Heard => "HEARD",
    }
}

/// Formats a line of the list as wide as the terminal: the columns to sort by, and the rest. A narrow terminal has room
/// for one name only.
fn row(width: u16, cells: &[&str; 6], rest: [&str; 6]) -> String {
    let [node, state, used, read, written, heard] = cells;
    let [name, address, host, rack, replicas, capacity] = rest;
    let width = usize::from(width);
    let line = if width >= usize::from(WIDE) {
        format!(
            "{node:>5} {address:<22.22} {host:<12.12} {rack:<10.10} {state:<13.13} {used:>6} {capacity:>10} \
             {replicas:>8} {read:>10} {written:>10} {heard:>9}"
        )
    } else {
        format!("{node:>5} {name:<21.21} {state:<13.13} {used:>6} {read:>10} {written:>10} {heard:>8}")
    };
    format!("{line:<width$.width$}")
}

fn datanodes(
    width: u16,
    height: u16,
    sample: &Sample,
    summary: &Summary,
    view: &View<'_>,
) -> Vec<Line<'static>> {
    let nodes = view.choice.sorted(sample);
    let height = usize::from(height).max(1);
    let marked = view.choice.row.min(nodes.len().saturating_sub(1));
    // Scrolls only as far as needed to show the marked row.
    let from = if view.keys { (marked + 1).saturating_sub(height) } else { 0 };
    let line = |(index, node): (usize, &&DatanodeInfo)| {
        let color = match node.liveness() {
            Liveness::Dead => Color::Red,
            Liveness::Suspect => Color::Yellow,
            _ if node.failed_dirs > 0 => Color::Yellow,
            _ => Color::Reset,
        };
        let mut style = view.style(color);
        if view.keys && index == marked {
            style = style.add_modifier(Modifier::REVERSED);
        }
        Line::styled(datanode(width, node, sample, summary), style)
    };
    nodes.iter().enumerate().skip(from).take(height).map(line).collect()
}

/// Returns the number of lines that the busiest users and clients take below the datanodes, if there is room.
pub fn busiest_lines(sample: &Sample) -> u16 {
    let lines =
        |(_, rows): &(String, &[String])| if rows.is_empty() { 0 } else { 2 + rows.len().min(BUSIEST_SHOWN) };
    sample.busiest.lists().iter().map(lines).sum::<usize>() as u16
}

/// Returns the busiest users and clients, `most` of each, as far as there are `free` lines. Each list is below an empty one.
fn busiest(width: u16, sample: &Sample, most: usize, free: usize, view: &View<'_>) -> Vec<Line<'static>> {
    let mut lines = Vec::new();
    let [users, clients] = sample.busiest.lists();
    // The users leave the clients what these need, up to half of the room.
    let for_users = free - (free / 2).min(2 + clients.1.len().min(most));
    for ((header, rows), room) in [(users, for_users), (clients, free)] {
        let shown = room.saturating_sub(lines.len() + 2).min(most).min(rows.len());
        if shown > 0 {
            let header = format!("{header:<0$.0$}", usize::from(width));
            lines.extend([Line::default(), Line::styled(header, view.bar(Color::Green))]);
            lines.extend(rows[..shown].iter().cloned().map(Line::from));
        }
    }
    lines
}

/// Returns the last events as far as there are `free` lines, below an empty one.
fn events(sample: &Sample, free: usize, view: &View<'_>) -> Vec<Line<'static>> {
    let shown = free.saturating_sub(1).min(sample.status.events.len());
    let last = &sample.status.events[sample.status.events.len() - shown..];
    let line = |event: &Event| {
        let time = local_time(event.time_ns, false);
        Line::styled(
            format!("{time}  {}", describe(event, |uid| format!("uid {uid}"))),
            view.style(Color::Cyan),
        )
    };
    let gap = (shown > 0).then(Line::default);
    gap.into_iter().chain(last.iter().map(line)).collect()
}

fn datanode(width: u16, node: &DatanodeInfo, sample: &Sample, summary: &Summary) -> String {
    let Some(shown) = summary.datanode(node.node) else { return String::new() };
    let used = format!("{:.1}%", share(node) * 100.0);
    let flow = sample.flows.get(&node.node).filter(|_| node.liveness() != Liveness::Dead);
    let (read, written) = match flow {
        Some(flow) => (bytes(flow.read), bytes(flow.written)),
        None => ("-".into(), "-".into()),
    };
    let heard = match node.liveness() {
        Liveness::Unknown => "-".into(),
        _ => short_span(node.last_heard_ms),
    };
    let (number, replicas, capacity) =
        (node.node.to_string(), node.replicas.to_string(), size(node.capacity));
    row(
        width,
        &[&number, &shown.short_state, &used, &read, &written, &heard],
        [&shown.name, &node.address, &node.host, &node.rack, &replicas, &capacity],
    )
}

/// Returns the first number of a duration with its unit: the column has no room for the second.
fn short_span(ms: u64) -> String {
    Vec::from_iter(span(ms).split(' ').take(2)).join(" ")
}

fn key_bar(view: &View<'_>) -> Line<'static> {
    let bar = view.bar(Color::Cyan);
    let keys = [
        ("F1", "Help"),
        ("n s u r w t", "Sort"),
        ("I", "Invert"),
        ("c", "Clients"),
        ("p", "Pause"),
        ("F10", "Quit"),
    ];
    let spans = keys.iter().flat_map(|(key, what)| {
        [Span::raw(format!("{key} ")), Span::styled(format!("{what} "), bar), Span::raw(" ")]
    });
    Line::from(spans.collect::<Vec<_>>())
}

fn help(area: Rect, buffer: &mut Buffer) {
    let width = (HELP.iter().map(|line| line.len()).max().unwrap_or(0) as u16 + 4).min(area.width);
    let height = (HELP.len() as u16 + 2).min(area.height);
    let x = area.x + (area.width - width) / 2;
    let y = area.y + (area.height - height) / 2;
    let place = Rect { x, y, width, height };
    Clear.render(place, buffer);
    let lines: Vec<Line<'static>> = HELP.iter().map(|line| Line::from(format!(" {line}"))).collect();
    Paragraph::new(lines).block(Block::bordered().title(" keys ")).render(place, buffer);
}
