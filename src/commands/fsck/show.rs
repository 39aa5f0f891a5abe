//! Output of `cairn fsck`.

use std::collections::BTreeSet;

use cairn_cli::output;
use cairn_cli::paths::ClusterPath;
use cairn_engine::Metadata;
use cairn_engine::fs::{ChunkInfo, ClusterStatus, Extent, Liveness};
use cairn_ops::health::repair_obstacle;
use cairn_ops::names;
use cairn_proto::protection::Protection;
use serde_json::{Value, json};

use super::Fsck;
use super::damage::{DamagedRanges, State, bad, good};
use super::findings::{Find, Findings, Found, MAX_NAMED};
use crate::commands::status_text::{counted, liveness_name, present};

/// Formats the name, size and policy of a file, with the state of its `worst` chunk if that is already known.
pub fn file_line(path: &ClusterPath, attr: &Metadata, worst: Option<State>) -> String {
    let policy = attr.storage_policy();
    let stored = match policy.tier.protection {
        _ if policy.aging.is_some() => format!("aging: policy={policy}"),
        Protection::Coded(_) => format!("erasure-coded: policy={policy}"),
        Protection::Default | Protection::Replicas(_) => {
            format!("replicated: replication={}", attr.replication)
        }
    };
    let state = match worst {
        Some(State::Fine | State::Over) => ": OK",
        Some(State::Unconfirmed) => ": UNCONFIRMED",
        Some(State::Under) => ": UNDER-REPLICATED",
        Some(State::Missing | State::Corrupt | State::Unknown) => ": DAMAGED",
        None => "",
    };
    format!("{} {} bytes, {stored}{state}\n", output::path(path), attr.size)
}

/// Formats the ranges of a file that lie in a lost chunk.
pub fn damage_line(path: &str, damaged: &DamagedRanges) -> String {
    let ranges: Vec<String> = damaged.ranges.iter().map(|(from, to)| format!("{from}..{to}")).collect();
    let listed: u64 = damaged.ranges.iter().map(|(from, to)| to - from).sum();
    let more = if listed < damaged.bytes {
        format!(" and more, {} bytes in all", damaged.bytes)
    } else {
        String::new()
    };
    let (path, state, ranges) = (output::text(path.as_bytes()), damaged.state.word(), ranges.join(", "));
    format!("{path}: {state} chunk {}: bytes {ranges}{more}\n", damaged.chunk)
}

/// Formats an extent of a file, with the details of its chunk that `args` asks for.
pub fn extent_line(extent: &Extent, chunk: Option<&ChunkInfo>, state: State, args: &Fsck) -> String {
    let Extent { file_offset, length, chunk: number, chunk_offset, .. } = extent;
    let end = file_offset + length;
    let mut line = format!("  {file_offset}..{end} chunk {number} at {chunk_offset} {}", state.word());
    let Some(chunk) = chunk else { return line + "\n" };
    line += &format!(" len={} repl={}/{}", chunk.length, good(chunk), chunk.replication);
    if bad(chunk) > 0 {
        line += &format!(" bad={}", bad(chunk));
    }
    if args.locations || args.racks {
        let place = |replica: &cairn_engine::fs::ReplicaInfo| {
            let mut place = if args.racks { format!("/{}/", replica.rack) } else { String::new() };
            place += &format!("{}({})", replica.address, replica.node);
            if replica.bad {
                place += " bad";
            } else if replica.liveness() != Liveness::Live {
                place += &format!(" {}", liveness_name(replica.liveness()));
            }
            place
        };
        let places: Vec<String> = chunk.replicas.iter().map(place).collect();
        line += &format!(" [{}]", places.join(", "));
    }
    line + "\n"
}

fn share(part: u64, whole: u64) -> String {
    if whole == 0 { String::new() } else { format!(" ({:.2} %)", part as f64 * 100.0 / whole as f64) }
}

fn count(findings: &Findings, find: Find) -> u64 {
    findings.counts.get(&find).copied().unwrap_or(0)
}

fn average(findings: &Findings) -> f64 {
    let tally = &findings.tally;
    if tally.chunks == 0 { 0.0 } else { tally.replicas as f64 / tally.chunks as f64 }
}

fn racks(status: &ClusterStatus) -> usize {
    present(status).map(|node| &node.rack).collect::<BTreeSet<_>>().len()
}

/// Renders the summary as text.
pub fn render(path: &ClusterPath, findings: &Findings, status: &ClusterStatus) -> String {
    let tally = &findings.tally;
    let mut text = String::new();
    for found in &findings.found {
        text += &found_line(found, status);
    }
    let mut line = |name: &str, value: String| text += &format!("{:<32}{value}\n", format!(" {name}:"));
    let chunks = tally.chunks;
    let mean = tally.chunk_bytes.checked_div(chunks).unwrap_or(0);
    line("Total size", format!("{} B", tally.size));
    line("Total dirs", tally.directories.to_string());
    line("Total files", tally.files.to_string());
    line("Total symlinks", tally.symlinks.to_string());
    if tally.others > 0 {
        line("Total devices and pipes", tally.others.to_string());
    }
    line("Total chunks", format!("{chunks} (avg. size {mean} B, {} open)", tally.open_chunks));
    line("Minimally replicated chunks", format!("{}{}", tally.minimally, share(tally.minimally, chunks)));
    line("Over-replicated chunks", format!("{}{}", tally.over, share(tally.over, chunks)));
    line("Under-replicated chunks", format!("{}{}", tally.under, share(tally.under, chunks)));
    if tally.misplaced > 0 {
        line("Misplaced chunks", format!("{}{}", tally.misplaced, share(tally.misplaced, chunks)));
    }
    line("Missing chunks", tally.missing.to_string());
    line("Corrupt chunks", tally.corrupt.to_string());
    line("Corrupt replicas", tally.bad_replicas.to_string());
    line("Damaged files", tally.damaged_files.to_string());
    let default = status.fs.as_ref().map_or(0, |fs| fs.default_replication);
    line("Default replication factor", default.to_string());
    line("Average chunk replication", format!("{:.2}", average(findings)));
    if let Some(garbage) = findings.garbage {
        let dead = counted(garbage.dead_chunks, "dead chunk");
        line("Garbage in chunks", format!("{} B, {dead}", garbage.bytes));
        line("Replicas without a record", count(findings, Find::StrayReplica).to_string());
        line("Records without a replica", count(findings, Find::AbsentReplica).to_string());
        line("Wrong records", count(findings, Find::Record).to_string());
    }
    if tally.unreadable > 0 {
        line("Could not be looked at", tally.unreadable.to_string());
    }
    let live = present(status).count();
    line("Number of datanodes", format!("{live} ({} dead)", status.datanodes.len() - live));
    line("Number of racks", racks(status).to_string());
    text += &format!("\nThe filesystem under path '{}' is {}\n", path.text(), findings.verdict().name());
    for hint in hints(findings, status) {
        text += &format!("  {hint}\n");
    }
    text
}

fn found_line(found: &Found, status: &ClusterStatus) -> String {
    match (found.chunk, found.node) {
        (0, _) => format!("{}\n", found.what),
        (chunk, 0) => format!("chunk {chunk}: {}\n", found.what),
        (chunk, node) => {
            format!("chunk {chunk} on datanode {}: {}\n", names::datanode(status, node), found.what)
        }
    }
}

/// Returns hints on how to repair the problems.
fn hints(findings: &Findings, status: &ClusterStatus) -> Vec<String> {
    let tally = &findings.tally;
    let mut hints: Vec<&str> = Vec::new();
    let obstacle = repair_obstacle(status).map(|why| format!("some replicas cannot be repaired now: {why}"));
    let silent = format!(
        "datanodes with replicas of these files are silent ({}), so more may be unreadable: start them, or check again once they count as dead",
        names::datanodes(status, findings.silent_holders.iter().copied())
    );
    if !findings.silent_holders.is_empty() {
        hints.push(&silent);
    }
    if tally.missing > 0 || findings.damage.iter().any(|(_, damaged)| damaged.state == State::Missing) {
        hints.push(
            "missing chunks come back with a datanode that holds them: start the dead ones (`cairn status`)",
        );
    }
    if tally.corrupt > 0 {
        hints.push("every replica of a corrupt chunk is damaged: restore the damaged files from a copy");
    }
    if findings.damage.iter().any(|(_, damaged)| damaged.state == State::Unknown) {
        hints.push("extents name chunks that do not exist: restore those files, and report it as an error of the namenode");
    }
    if tally.under > 0 || tally.bad_replicas > 0 {
        hints.push("lost and damaged replicas are repaired automatically; `cairn status` shows the progress");
        hints.extend(obstacle.as_deref());
    }
    if findings.under_replicated_files > MAX_NAMED {
        hints.push("`cairn fsck --files` names all under-replicated files");
    }
    if tally.misplaced > 0 {
        hints.push(
            "misplaced chunks depend on one rack or host; they move automatically if the others have space",
        );
    }
    if count(findings, Find::StrayReplica) > 0 {
        hints.push("replicas without a record are deleted by themselves within ten minutes");
    }
    if count(findings, Find::AbsentReplica) > 0 {
        hints.push("replicas that are gone are noticed with the datanode's next inventory, within ten minutes, and repaired");
    }
    if count(findings, Find::Record) > 0 {
        hints.push(
            "records that contradict each other are an error of the namenode: keep its log and report it",
        );
    }
    hints.into_iter().map(str::to_owned).collect()
}

/// Returns the whole result as JSON.
pub fn as_json(path: &ClusterPath, findings: &Findings, status: &ClusterStatus) -> Value {
    let tally = &findings.tally;
    let damaged: Vec<Value> = findings
        .damage
        .iter()
        .map(|(path, damaged)| {
            json!({
                "path": path, "chunk": damaged.chunk, "state": damaged.state.word().to_lowercase(),
                "bytes": damaged.bytes, "ranges": damaged.ranges,
            })
        })
        .collect();
    let found = |find: Find| -> Vec<Value> {
        let of = findings.found.iter().filter(|found| found.find == find);
        of.map(|found| json!({ "chunk": found.chunk, "node": found.node, "what": found.what })).collect()
    };
    json!({
        "path": path.text(), "verdict": findings.verdict().name().to_lowercase(),
        "hints": hints(findings, status), "size": tally.size, "directories": tally.directories, "files": tally.files,
        "symlinks": tally.symlinks, "others": tally.others, "chunks": tally.chunks,
        "chunk_bytes": tally.chunk_bytes, "open_chunks": tally.open_chunks,
        "minimally_replicated": tally.minimally, "over_replicated": tally.over,
        "under_replicated": tally.under, "missing": tally.missing, "corrupt": tally.corrupt,
        "corrupt_replicas": tally.bad_replicas, "damaged_files": tally.damaged_files,
        "unreadable": tally.unreadable, "average_replication": average(findings),
        "datanodes": present(status).count(), "dead_datanodes": status.datanodes.len() - present(status).count(),
        "racks": racks(status), "damaged": damaged, "misplaced": tally.misplaced,
        "stray_replicas": count(findings, Find::StrayReplica),
        "absent_replicas": count(findings, Find::AbsentReplica),
        "wrong_records": count(findings, Find::Record),
        "strays": found(Find::StrayReplica), "absent": found(Find::AbsentReplica),
        "records": found(Find::Record),
        "garbage_bytes": findings.garbage.map(|garbage| garbage.bytes),
        "dead_chunks": findings.garbage.map(|garbage| garbage.dead_chunks),
    })
}
