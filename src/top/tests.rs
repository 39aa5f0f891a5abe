//! Compares the screens of samples with those in `screens/`. `CAIRN_WRITE_SCREENS=1` writes them anew.

use std::path::Path;
use std::time::Duration;

use cairn_engine::fs::{
    AdminState, ClientTraffic, ClusterStatus, CopyInfo, DatanodeInfo, FsStats, IoCounters, LeaderStats,
    Liveness, NamenodeInfo, RepairInfo, TrafficCounts, TrafficList, UserLimit, UserTraffic,
};
use ratatui::Terminal;
use ratatui::backend::TestBackend;
use ratatui::style::{Color, Modifier};

use super::busiest::Busiest;
use super::draw::{View, draw};
use super::keys::{Order, Selection};
use super::sample::Sample;
use super::{lines, text};
use crate::names::Names;

fn status(turn: u64) -> ClusterStatus {
    let node = |node: u32, liveness: Liveness| DatanodeInfo {
        node,
        address: format!("10.0.0.{node}:7500"),
        host: format!("dn{node}"),
        rack: "/row1".into(),
        liveness: liveness.into(),
        capacity: 4 << 40,
        used: u64::from(node) << 38,
        available: (3 << 40) - (u64::from(node) << 38),
        replicas: 1000 * u64::from(node),
        last_heard_ms: 300,
        traffic: Some(IoCounters {
            bytes_read: turn * (u64::from(node) << 20),
            bytes_written: turn * (5 << 20),
        }),
        ..DatanodeInfo::default()
    };
    let mut datanodes: Vec<DatanodeInfo> = (1..=4).map(|number| node(number, Liveness::Live)).collect();
    datanodes.push(DatanodeInfo { last_heard_ms: 95_000, ..node(5, Liveness::Dead) });
    datanodes.push(DatanodeInfo { admin: AdminState::Decommissioning.into(), ..node(6, Liveness::Live) });
    let namenode = |id: u64| NamenodeInfo {
        id,
        address: format!("nn{id}:7400"),
        leader: id == 2,
        voter: true,
        matched: 100,
        reachable: true,
        ..NamenodeInfo::default()
    };
    let repair = RepairInfo {
        under_replicated: 12,
        in_flight: 4,
        bytes_left: 700 << 20,
        bytes_per_second: 50 << 20,
        seconds_left: Some(14),
        ..RepairInfo::default()
    };
    ClusterStatus {
        fs: Some(FsStats {
            capacity: 20 << 40,
            available: 12 << 40,
            live_bytes: 1 << 40,
            default_replication: 3,
            cluster_id: "3f2c9a52-7f1e-4a7e-9a52-0d6a4c1b2e77".into(),
            ..FsStats::default()
        }),
        datanodes,
        namenodes: (1..=3).map(namenode).collect(),
        repair: Some(repair),
        copies: [(2, 4), (1, 3)].map(|(from, to)| CopyInfo { from, to, chunks: 2, bytes: 1 << 27 }).into(),
        open_chunks: 6,
        sealed_chunks: 16_384,
        sessions: 9,
        term: 7,
        files: 120_000,
        directories: 3_400,
        work: Some(Box::new(LeaderStats {
            mutations: turn * 840,
            mutation_ns: turn * 840 * 2_100_000,
            queries: turn * 5_200,
            query_ns: turn * 5_200 * 40_000,
            commits: turn * 90,
            commit_ns: turn * 90 * 1_700_000,
        })),
        ..ClusterStatus::default()
    }
}

fn sample() -> Sample {
    let rates = |requests, bytes_read| Some(TrafficCounts { requests, bytes_read, bytes_written: 0 });
    let user = |user, name: &str, per_second| UserTraffic {
        user,
        name: name.into(),
        per_second,
        ..Default::default()
    };
    let limit = Some(UserLimit { user: 7, requests_per_second: 5000, bytes_per_second: 0 });
    let users = vec![
        UserTraffic { limit, ..user(7, "anna", rates(4980, 0)) },
        user(8, "bob\n", rates(3, 21 << 20)),
        user(9, "idle", None),
    ];
    let client = "cairn-s3@gw1:4711 0.2.0".into();
    let clients = vec![ClientTraffic {
        client,
        users: vec![7, 8],
        per_second: rates(4983, 21 << 20),
        ..Default::default()
    }];
    let busiest = Busiest::of(&TrafficList { users, clients, ..Default::default() }, &mut Names::default());
    Sample { busiest, ..Sample::of(status(3), Some((&status(2), Duration::from_secs(1)))) }
}

fn view<'a>(sample: Option<&'a Sample>, choice: &'a Selection) -> View<'a> {
    View { sample, choice, poll_error: None, time: "12:34:56", color: true, keys: true }
}

fn shown(width: u16, height: u16, view: &View<'_>) -> Terminal<TestBackend> {
    let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
    terminal.draw(|frame| draw(frame, view)).unwrap();
    terminal
}

#[track_caller]
fn check(name: &str, picture: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("top/screens").join(format!("{name}.txt"));
    if std::env::var_os("CAIRN_WRITE_SCREENS").is_some() {
        std::fs::write(&path, picture).unwrap();
    }
    let kept = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(kept == picture, "{}, which was\n{kept}\nis\n{picture}", path.display());
}

#[test]
fn pictures_are_as_they_were() {
    let sample = sample();
    let usual = Selection::default();
    let picture = |width, height, view: &View<'_>| lines(shown(width, height, view).backend().buffer());
    check("usual", &picture(80, 24, &view(Some(&sample), &usual)));
    check("wide", &picture(140, 20, &view(Some(&sample), &usual)));
    let help = Selection { help: true, ..Selection::default() };
    check("help", &picture(80, 24, &view(Some(&sample), &help)));
    let by_reads = Selection { order: Order::Read, row: 1, paused: true, ..Selection::default() };
    let old = View { poll_error: Some("the namenodes do not answer"), ..view(Some(&sample), &by_reads) };
    check("old", &picture(80, 24, &old));
    let clients = Selection { clients: true, ..Selection::default() };
    check("clients", &picture(80, 18, &view(Some(&sample), &clients)));
    check("first", &picture(80, 24, &view(None, &usual)));
    check("printed", &text(&sample, 120, "12:34:56"));
}

#[test]
fn any_size_will_do() {
    let sample = sample();
    let choice = Selection { help: true, row: 99, ..Selection::default() };
    for (width, height) in [(1, 1), (2, 40), (20, 5), (79, 10), (300, 100), (40, 1)] {
        shown(width, height, &view(Some(&sample), &choice));
        shown(width, height, &view(None, &choice));
        shown(width, height, &View { poll_error: Some("no leader"), ..view(Some(&sample), &choice) });
    }
}

#[test]
fn the_last_column_is_whole_at_every_width() {
    let sample = sample();
    for width in 80..=140 {
        let picture = text(&sample, width, "12:34:56");
        assert!(picture.contains(" HEARD\n") && picture.contains(" 300 ms\n"), "{picture}");
    }
}

#[test]
fn the_marked_row_is_in_sight() {
    let sample = sample();
    let choice = Selection { row: 5, ..Selection::default() };
    // The list has room for two of six datanodes.
    let terminal = shown(80, 12, &view(Some(&sample), &choice));
    let picture = lines(terminal.backend().buffer());
    assert!(picture.contains(" dn6 ") && !picture.contains(" dn1 "), "{picture}");
}

#[test]
fn without_colors_there_are_none() {
    let sample = sample();
    let choice = Selection::default();
    let colors = |color| {
        let view = View { color, ..view(Some(&sample), &choice) };
        let terminal = shown(80, 24, &view);
        let cells = &terminal.backend().buffer().content;
        let marked = cells.iter().filter(|cell| cell.modifier.contains(Modifier::REVERSED)).count();
        (cells.iter().filter(|cell| cell.fg != Color::Reset || cell.bg != Color::Reset).count(), marked)
    };
    assert!(colors(true).0 > 0);
    let (colored, marked) = colors(false);
    assert!(colored == 0 && marked > 0, "{colored} {marked}");
}
