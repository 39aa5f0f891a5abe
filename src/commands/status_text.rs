//! Renders the status of a cluster as text.

use cairn_cli::output::{self, Table};
use cairn_cli::times::now_ns;
use cairn_engine::fs::{self, Liveness};
use cairn_ops::classes;
use cairn_ops::health::{namenode_failures_tolerated, replaced, under_replicated, was_dead};
use cairn_ops::notice::Notice;
use cairn_ops::repair::Repair;
use cairn_ops::status::apply_backlog_ms;
use cairn_ops::summary::{Problem, Summary};
use cairn_ops::upgrade::{Upgrade, namenode_version};
use cairn_proto::limits::MIN_FEATURE_LEVEL;
use cairn_proto::version::{MIN_VERSION, VERSION};

pub use cairn_cli::status::{present, printable};
pub use cairn_ops::health::{counted, judge, liveness_name, usable_datanodes as usable};
pub use cairn_ops::status::as_json;

/// Renders the health in one line, and below it each warning: its cause, its effects, and the commands that help.
pub fn headline(subject: &str, summary: &Summary) -> String {
    let mut text = format!("{subject}: {}\n", summary.health.name());
    for warning in summary.warnings() {
        text += &reason_lines(warning.cause, "  ");
        for effect in &warning.effects {
            text += &reason_lines(effect, "    ");
        }

        for command in warning.commands() {
            text += &format!("    try: {command}\n");
        }
    }
    text
}

/// Renders a reason with its code, and below it each obstacle or detail.
fn reason_lines(reason: &Problem, indent: &str) -> String {
    let mut lines = reason.lines.iter().map(String::as_str);
    let mut text = format!("{indent}{} ({})\n", lines.next().unwrap_or_default(), reason.code.name());
    for line in lines {
        text += &format!("{indent}  {line}\n");
    }
    text
}

/// Renders the headline of a printable status, and its notices.
pub fn warnings(status: &fs::ClusterStatus, summary: &Summary, notices: &[Notice]) -> String {
    let cluster_id = status.fs.as_ref().map_or("", |fs| fs.cluster_id.as_str());
    let mut text = headline(&format!("cluster {cluster_id}"), summary);
    for notice in notices {
        text += &format!("  notice: {} ({})\n", notice.text, notice.code);
    }
    text
}

/// Renders the whole status.
pub fn render(status: &fs::ClusterStatus) -> String {
    let status = &printable(status);
    let summary = &Summary::of(status);
    let fs = status.fs.clone().unwrap_or_default();
    let mut text = warnings(status, summary, &Notice::all(status, now_ns()));
    text.push_str("\nnamenodes\n");
    text += &namenodes(status, summary);
    if namenode_failures_tolerated(status) == 0 {
        text.push_str("  if a namenode failed now, the cluster would stop\n");
    }
    if status.change_delay_ms > 0 {
        let delay = output::span(status.change_delay_ms.into());
        text += &format!("  changes are slowed by {delay} each, until a follower has caught up\n");
    }
    text.push_str("\ndatanodes\n");
    text += &datanodes(status, summary);
    text += &storage_classes(&fs);
    text += &failed_directories(status, summary);
    text += &draining_directories(status, summary);
    let fs::ClusterStatus { files, directories, sessions, .. } = status;
    let data = output::size(fs.live_bytes);
    text += &format!("\nfiles {files}   directories {directories}   data {data}   sessions {sessions}\n");
    text += &format!("space {}\n", summary.space_text());
    if fs.snapshots > 0 {
        let kept = output::size(fs.kept_bytes);
        text += &format!("snapshots {}   kept for them alone {kept} at most\n", fs.snapshots);
    }
    if fs.trash_bytes + fs.removed_bytes > 0 {
        let in_trash = output::size(fs.trash_bytes + fs.removed_bytes);
        text += &format!("trash {in_trash} of the data; it gives way when its space is needed\n");
    }
    let repair = status.repair.unwrap_or_default();
    text += &format!(
        "chunks {} open, {} sealed   under-replicated {}   missing {}   surplus {}\n",
        status.open_chunks,
        status.sealed_chunks,
        under_replicated(&repair),
        repair.missing,
        repair.surplus
    );
    text += &format!("repair {}\n", summary.repair_text());
    if let Some(risk) = &summary.risk {
        text += &format!("{risk}\n");
    }
    for copy in &status.copies {
        let (from, to) = (summary.name_of(copy.from), summary.name_of(copy.to));
        let (chunks, bytes) = (counted(copy.chunks, "chunk"), output::size(copy.bytes));
        text += &format!("  copying {chunks} ({bytes}) from {from} to {to}\n");
    }
    if let Some(moves) = classes::moves_text(status) {
        text += &format!("class moves {moves}\n");
    }
    text += &stripes_line(&status.stripes.unwrap_or_default());
    text += &format!("garbage {}\n", compaction_line(&status.compaction.clone().unwrap_or_default()));
    text += &format!("scrub {}\n", scrub_line(status));
    text += &format!("feature level {}{}\n", fs.feature_level, upgrade_note(status));
    text
}

/// Formats what an upgrade waits for; nothing without one.
fn upgrade_note(status: &fs::ClusterStatus) -> String {
    let is_served = status.fs.as_ref().is_none_or(|fs| fs.feature_level >= MIN_FEATURE_LEVEL);
    match Upgrade::of(status) {
        Upgrade::None | Upgrade::UnderWay { .. } if !is_served => format!(
            "; version {VERSION} opens no session below level {MIN_FEATURE_LEVEL}: run `cairn admin finalize-upgrade` if all \
             namenodes have {MIN_VERSION} or later, and otherwise stop the cluster and upgrade it"
        ),
        Upgrade::None => String::new(),
        Upgrade::UnderWay { level, waiting_for } => {
            let noun = if waiting_for.len() == 1 { "namenode" } else { "namenodes" };
            let ids: Vec<String> = waiting_for.iter().map(u64::to_string).collect();
            format!("; the upgrade to level {level} waits for {noun} {}", ids.join(", "))
        }
        Upgrade::Due(level) => format!(
            "; all namenodes support {level}: run `cairn admin finalize-upgrade`, after which you cannot downgrade"
        ),
    }
}

/// Formats erasure coding in one line: its progress, and nothing without coded files.
fn stripes_line(info: &fs::StripesInfo) -> String {
    if *info == fs::StripesInfo::default() {
        return String::new();
    }
    let mut line = format!("erasure coding {}", counted(info.stripes, "stripe"));
    if info.candidates > 0 {
        line += &format!("   {} to code, {} being formed", counted(info.candidates, "chunk"), info.forming);
    }
    if info.restoring > 0 {
        line += &format!("   restoring {}", counted(info.restoring, "lost chunk"));
    }
    line + "\n"
}

/// Formats garbage in one line: its amount, and the progress of compaction.
fn compaction_line(compaction: &fs::CompactionInfo) -> String {
    let mut line = format!(
        "{} in chunks ({} dead)   compaction ",
        output::size(compaction.garbage_bytes),
        compaction.dead_chunks
    );
    line += match (compaction.enabled, compaction.in_flight) {
        (false, _) => "off",
        (true, 0) => "idle",
        (true, _) => "running",
    };
    if compaction.candidates > 0 {
        line += &format!(", {}", counted(compaction.candidates, "candidate chunk"));
    }
    if compaction.chunks_emptied > 0 {
        let (emptied, copied) = (compaction.chunks_emptied, output::size(compaction.bytes_copied));
        line += &format!("; {} emptied, {copied} copied", counted(emptied, "chunk"));
    }
    line
}

/// Formats repair in one line: its progress, or what it waits for.
pub fn repair_status(status: &fs::ClusterStatus) -> String {
    Repair::of(status).text
}

/// Formats scrubbing in one line: its progress, the time since which all data is known to be good, the damage.
fn scrub_line(status: &fs::ClusterStatus) -> String {
    let scrubs: Vec<fs::ScrubInfo> = present(status).filter_map(|node| node.scrub).collect();
    if scrubs.is_empty() {
        return "not known yet".into();
    }
    let sum = |count: fn(&fs::ScrubInfo) -> u64| scrubs.iter().map(count).sum::<u64>();
    let (left, verified) =
        (sum(|scrub| scrub.left), sum(|scrub| if scrub.left > 0 { scrub.verified } else { 0 }));
    let mut line = if left > 0 {
        format!("{verified} of {} verified", counted(left + verified, "replica"))
    } else if scrubs.iter().all(|scrub| !scrub.enabled) {
        "only when ordered".into()
    } else {
        "idle".to_string()
    };
    let oldest = scrubs.iter().map(|scrub| scrub.full_pass_ns).min().unwrap_or(0);
    if oldest == 0 || scrubs.len() < present(status).count() {
        line.push_str("; not every datanode has done a full pass");
    } else {
        line += &format!("; last full pass {}", output::local_time(oldest, false));
    }
    let found = sum(|scrub| scrub.found);
    if found > 0 {
        line += &format!("; {} found, {} repaired", counted(found, "bad replica"), sum(|scrub| scrub.mended));
    }
    line
}

fn namenodes(status: &fs::ClusterStatus, summary: &Summary) -> String {
    // New columns go last, since scripts count the words of a row.
    let mut table =
        Table::new(&[">id", "address", "role", ">log", "state", "version", ">applied", ">backlog"]);
    for (node, shown) in status.namenodes.iter().zip(&summary.namenodes) {
        table.row(vec![
            node.id.to_string(),
            shown.name.clone(),
            shown.role.into(),
            node.matched.to_string(),
            shown.state.clone(),
            namenode_version(node).unwrap_or("-").into(),
            node.progress.map_or("-".into(), |progress| progress.applied.to_string()),
            apply_backlog_ms(node).map_or("-".into(), output::span),
        ]);
    }
    table.render(2)
}

/// Lists the raw space of each storage class, if there are several.
fn storage_classes(stats: &fs::FsStats) -> String {
    let listed = classes::listed(stats);
    if listed.is_empty() {
        return String::new();
    }

    let mut table = Table::new(&["class", ">datanodes", ">used", ">available", ">capacity"]);
    for space in listed {
        let mut row = vec![classes::label(space.storage_class), space.datanodes.to_string()];
        row.extend([space.used, space.available, space.capacity].map(output::size));
        table.row(row);
    }
    format!("\nstorage classes\n{}", table.render(2))
}

/// Lists the failed directories, with the cause and the remedy.
pub fn failed_directories(status: &fs::ClusterStatus, summary: &Summary) -> String {
    let mut text = String::new();
    for node in status.datanodes.iter().filter(|node| !replaced(status, node)) {
        for failed in &node.failed {
            text += &format!(
                "  datanode {}: {} failed: {}\n",
                summary.name_of(node.node),
                failed.path,
                failed.cause
            );
        }
    }
    if text.is_empty() {
        return text;
    }
    let remedy = "  What they held is copied from other datanodes. Repair or replace the disk, and run \
                  `cairn join --disks DIR`\n  on its machine. Or take it out of the configuration, and restart the datanode.\n";
    format!("\nfailed data directories\n{text}{remedy}")
}

/// Lists the directories that are drained into others of their datanodes, with the progress.
fn draining_directories(status: &fs::ClusterStatus, summary: &Summary) -> String {
    let mut text = String::new();
    for node in &status.datanodes {
        for one in &node.draining {
            let left = match one.replicas {
                0 => {
                    "empty; take it out of the datanode's `dirs` and `drain`, and start it again".to_string()
                }
                replicas => format!("{replicas} replicas with {} are left", output::size(one.bytes)),
            };
            text += &format!("  datanode {}: {}: {left}\n", summary.name_of(node.node), one.path);
        }
    }
    if text.is_empty() { text } else { format!("\ndirectories being drained\n{text}") }
}

fn datanodes(status: &fs::ClusterStatus, summary: &Summary) -> String {
    let headers =
        [">node", "address", "host", "rack", "state", ">used", ">capacity", ">replicas", ">heard", "version"];
    let mut table = Table::new(&headers);
    for (node, shown) in status.datanodes.iter().zip(&summary.datanodes) {
        let mut state = shown.state.clone();
        if node.admin() == fs::AdminState::Maintenance {
            state += &format!(" until {}", output::local_time(node.until_ns, false));
        }
        let heard = match node.liveness() {
            Liveness::Unknown if !was_dead(node) => "-".into(),
            _ => format!("{} ago", output::span(node.last_heard_ms)),
        };
        table.row(vec![
            node.node.to_string(),
            node.address.clone(),
            node.host.clone(),
            node.rack.clone(),
            state,
            output::size(node.used),
            output::size(node.capacity),
            node.replicas.to_string(),
            heard,
            if node.version.is_empty() { "-".into() } else { node.version.clone() },
        ]);
    }
    table.render(2)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster() -> fs::ClusterStatus {
        let node = |number: u32| fs::DatanodeInfo {
            node: number,
            address: format!("dn{number}:1"),
            liveness: Liveness::Live as i32,
            ..Default::default()
        };
        fs::ClusterStatus {
            fs: Some(fs::FsStats {
                capacity: 100,
                available: 50,
                default_replication: 3,
                ..Default::default()
            }),
            datanodes: vec![node(1), node(2), node(3)],
            namenodes: vec![fs::NamenodeInfo { leader: true, reachable: true, ..Default::default() }],
            repair: Some(fs::RepairInfo::default()),
            ..Default::default()
        }
    }

    #[test]
    fn a_healthy_cluster_is_called_so() {
        assert!(render(&cluster()).contains("healthy"));
    }

    #[test]
    fn a_backlog_is_shown_while_its_namenode_answers() {
        let mut status = cluster();
        let progress = Some(fs::ApplyProgress { applied: 40, backlog_ms: 2300 });
        let follower = |id, reachable| fs::NamenodeInfo { id, reachable, progress, ..Default::default() };
        status.namenodes.extend([follower(2, true), follower(3, false)]);
        assert!(!render(&status).contains("slowed"));

        status.change_delay_ms = 300;
        let text = render(&status).split_whitespace().collect::<Vec<_>>().join(" ");
        for part in ["up - 40 2.3 s", "unreachable - 40 -", "changes are slowed by 300 ms each"] {
            assert!(text.contains(part), "{part}: {text}");
        }

        let json = as_json(&status);
        let values = |key| [0, 1, 2].map(|at| json["namenodes"][at][key].as_u64());
        assert_eq!(values("applied"), [None, Some(40), Some(40)]);
        assert_eq!(values("backlog_ms"), [None, Some(2300), None]);
        assert_eq!(json["change_delay_ms"], 300);
    }

    #[test]
    fn one_failure_gives_one_warning_below_a_short_first_line() {
        let mut status = cluster();
        status.datanodes[0].host = "h1".into();
        status.datanodes[0].set_liveness(Liveness::Dead);
        status.repair =
            Some(fs::RepairInfo { missing: 1, under_replicated: 3, paused: true, ..Default::default() });

        let text = headline("cluster 2d91e711-23cc-4285-9721-3d35e0d77809", &Summary::of(&status));
        let expected = [
            "cluster 2d91e711-23cc-4285-9721-3d35e0d77809: data missing",
            "  1 datanode dead: h1 (DATANODES_DEAD)",
            "    1 chunk missing (CHUNKS_MISSING)",
            "    2 chunks under-replicated (CHUNKS_UNDER_REPLICATED)",
            "      repair is paused (`cairn config unset repair_bytes_per_second` resumes it)",
            "    2 datanodes for 3 replicas (DATANODES_TOO_FEW)",
            "    try: systemctl start cairn-datanode  # on h1",
            "    try: cairn fsck /",
        ];
        assert_eq!(Vec::from_iter(text.lines()), expected);
    }

    #[test]
    fn storage_classes_are_shown_only_if_there_are_several() {
        use cairn_proto::storage_class::StorageClass;

        let mut status = cluster();
        let mut add = |class: StorageClass| {
            let space = fs::ClassSpace { storage_class: class.number(), ..Default::default() };
            status.fs.as_mut().unwrap().classes.push(space);
            render(&status)
        };
        assert_eq!(add(StorageClass::HDD), render(&cluster()));
        let text = add(StorageClass::SSD);
        assert!(text.contains("\nstorage classes\n") && text.contains("\n  ssd "), "{text}");
    }

    #[test]
    fn an_upgrade_is_shown_and_leaves_the_cluster_healthy() {
        let mut status = cluster();
        status.fs.as_mut().unwrap().feature_level = 14;
        status.namenodes[0].version = "0.7.0".into();
        status.namenodes[0].feature_level = 15;
        let text = render(&status);
        assert!(text.contains("healthy") && text.contains("up     0.7.0 "), "{text}");
        assert!(text.contains("feature level 14; all namenodes support 15: run `cairn admin fin"), "{text}");
        status.namenodes.push(fs::NamenodeInfo { id: 2, ..Default::default() });
        assert!(render(&status).ends_with("the upgrade to level 15 waits for namenode 2\n"));
        status.fs.as_mut().unwrap().feature_level = 15;
        assert!(render(&status).ends_with("feature level 15\n"));
    }

    #[test]
    fn text_from_nodes_stays_in_its_line() {
        let with = |text: &str| {
            let mut status = cluster();
            let text = || text.to_owned();
            status.fs.as_mut().unwrap().cluster_id = text();
            (status.namenodes[0].address, status.namenodes[0].version) = (text(), text());
            let node = &mut status.datanodes[0];
            (node.address, node.host, node.rack) = (text(), text(), text());
            (node.rival, node.version) = (text(), text());
            node.failed = vec![fs::FailedDirectory { path: text(), cause: text() }];
            node.draining = vec![fs::DrainingDirectory { path: text(), ..Default::default() }];
            status.copies = vec![fs::CopyInfo { from: 1, to: 2, chunks: 1, bytes: 1 }];
            render(&status)
        };
        let hostile = with("a\nb\r\t\x1b[2J\u{85}\u{2028}");
        assert_eq!(hostile, with(r"a\nb\015\t\033[2J\u0085\u2028"));
        assert_eq!(hostile.lines().count(), with("a").lines().count());
    }

    #[test]
    fn repair_shows_what_it_copies_or_waits_for() {
        let mut status = cluster();
        status.datanodes[0].host = "a".into();
        status.copies = vec![fs::CopyInfo { from: 1, to: 2, chunks: 3, bytes: 3 << 20 }];
        status.repair = Some(fs::RepairInfo {
            decommissioning: 9,
            in_flight: 3,
            bytes_left: 9 << 20,
            ..Default::default()
        });
        let text = render(&status);
        assert!(text.contains("repair 9 chunks left (9.0 MiB), 3 in flight"), "{text}");
        assert!(text.contains("copying 3 chunks (3.0 MiB) from a to dn2:1"), "{text}");
        status.repair = Some(fs::RepairInfo {
            under_replicated: 1,
            lack_datanodes: 1,
            most_wanted: 5,
            bytes_per_second: 90_000,
            ..Default::default()
        });
        let text = render(&status);
        assert!(text.contains("repair waiting: 1 chunk wants 5 replicas, but only 3 datanodes"), "{text}");
        assert!(text.contains("one more failed datanode would cost no data"), "{text}");
        status.repair = Some(fs::RepairInfo { missing: 9, seconds_left: Some(0), ..Default::default() });
        let text = render(&status);
        assert!(!text.contains("cost no data") && !text.contains("to go"), "{text}");
        status.repair = Some(fs::RepairInfo {
            needed_node: 1,
            at_risk_chunks: 2,
            at_risk_bytes: 3 << 20,
            ..Default::default()
        });
        let text = render(&status);
        assert!(text.contains("if datanode a failed now, 2 chunks (3.0 MiB) could not be read"), "{text}");
    }

    #[test]
    fn scrubbing_is_summed_over_the_datanodes() {
        let mut status = cluster();
        assert!(render(&status).contains("scrub not known yet"));
        let done = fs::ScrubInfo { enabled: true, full_pass_ns: 1, verified: 9, ..Default::default() };
        status.datanodes.iter_mut().for_each(|node| node.scrub = Some(done));
        assert!(render(&status).contains("scrub idle; last full pass"));
        let scrub = status.datanodes[0].scrub.as_mut().unwrap();
        (scrub.verified, scrub.left, scrub.found, scrub.full_pass_ns) = (3, 4, 1, 0);
        let text = render(&status);
        assert!(text.contains("3 of 7 replicas verified"), "{text}");
        assert!(
            text.contains("not every datanode") && text.contains("1 bad replica found, 0 repaired"),
            "{text}"
        );
    }

    #[test]
    fn a_dead_datanode_whose_address_is_served_again_is_history() {
        let mut status = cluster();
        let mut old = status.datanodes[0].clone();
        (old.node, old.liveness) = (9, Liveness::Dead as i32);
        status.datanodes.push(old);
        assert!(render(&status).contains("dead, replaced"));
    }
}
