//! A cluster's status as JSON: what `cairn status --json` prints and the dashboard shows.

use cairn_proto::fs;
use serde_json::{Value, json};

use crate::health::{is_drained, liveness_name, namenode_failures_tolerated, repair_obstacle};
use crate::repair::RepairState;
use crate::summary::Summary;
use crate::upgrade::{Upgrade, namenode_version};
use crate::{classes, events};

/// Returns what stands for the status of a cluster of which no leader answers.
pub fn unreachable_json(cause: &str) -> Value {
    let summary = Summary::unreachable(cause);
    json!({
        "health": summary.health.name(), "reasons": summary.texts(), "codes": summary.codes(),
        "summary": summary.as_json(),
    })
}

/// Returns the time that a namenode needs to apply the committed entries, unless it does not answer or is too old to tell.
pub fn apply_backlog_ms(node: &fs::NamenodeInfo) -> Option<u64> {
    node.progress.filter(|_| node.reachable).map(|progress| progress.backlog_ms)
}

/// Returns the whole status, for programs.
pub fn as_json(status: &fs::ClusterStatus) -> Value {
    let summary = Summary::of(status);
    let fs = status.fs.clone().unwrap_or_default();
    let repair = status.repair.unwrap_or_default();
    let stripes = status.stripes.unwrap_or_default();
    let compaction = status.compaction.clone().unwrap_or_default();
    let namenodes: Vec<Value> = status
        .namenodes
        .iter()
        .map(|node| {
            json!({
                "id": node.id, "address": node.address, "leader": node.leader, "voter": node.voter,
                "matched": node.matched, "reachable": node.reachable, "version": namenode_version(node),
                "applied": node.progress.map(|progress| progress.applied), "backlog_ms": apply_backlog_ms(node),
                "disk": node.disk.map(crate::disks::as_json),
                "certificate_ends_ns": node.certificate.map(|ends| ends.own_ns),
            })
        })
        .collect();
    let datanodes: Vec<Value> = status
        .datanodes
        .iter()
        .map(|node| {
            json!({
                "node": node.node, "uuid": node.uuid, "address": node.address, "host": node.host,
                "rack": node.rack, "liveness": liveness_name(node.liveness()),
                "decommissioning": node.admin() == fs::AdminState::Decommissioning,
                "drained": node.admin() == fs::AdminState::Decommissioning && is_drained(node, &repair),
                "maintenance_until_ns": Some(node.until_ns).filter(|until| *until != 0),
                "capacity": node.capacity, "available": node.available, "used": node.used,
                "replicas": node.replicas, "last_heard_ms": node.last_heard_ms, "failed_dirs": node.failed_dirs,
                "draining": node.draining.iter()
                    .map(|one| json!({"path": one.path, "replicas": one.replicas, "bytes": one.bytes}))
                    .collect::<Vec<_>>(),
                "failed": node.failed.iter().map(|one| json!({"path": one.path, "cause": one.cause})).collect::<Vec<_>>(),
                "traffic": node.traffic.map(|all| json!({"read": all.bytes_read, "written": all.bytes_written})),
                "scrub": node.scrub.as_ref().map(scrub_json),
                "awaited_ms": node.awaited_ms,
                "disks": node.disks.iter().map(disk_json).collect::<Vec<_>>(),
                "certificate_ends_ns": node.certificate.map(|ends| ends.own_ns),
                "unreachable": Some(&node.unreachable).filter(|cause| !cause.is_empty()),
                "rival": Some(&node.rival).filter(|rival| !rival.is_empty()),
                "version": Some(&node.version).filter(|version| !version.is_empty()),
            })
        })
        .collect();
    let mut whole = json!({
        "health": summary.health.name(), "reasons": summary.texts(), "codes": summary.codes(),
        "cluster_id": fs.cluster_id,
        "feature_level": fs.feature_level, "finalize_due": Upgrade::of(status).is_due(),
        "term": status.term, "applied": status.applied, "namenodes": namenodes, "datanodes": datanodes,
        "files": status.files, "directories": status.directories, "sessions": status.sessions,
        "capacity": fs.capacity, "available": fs.available, "used": fs.used, "live_bytes": fs.live_bytes,
        "snapshots": fs.snapshots, "kept_bytes": fs.kept_bytes,
        "default_replication": fs.default_replication, "chunk_size": fs.chunk_size,
        "open_chunks": status.open_chunks, "sealed_chunks": status.sealed_chunks,
        "repair": repair_json(status, &summary),
        "copies": status.copies.iter().map(|copy| json!({
            "from": copy.from, "to": copy.to, "chunks": copy.chunks, "bytes": copy.bytes,
        })).collect::<Vec<_>>(),
        "waits": status.waits.iter().map(|wait| json!({
            "session": wait.session, "client": wait.client, "reason": wait.reason().as_str_name().to_lowercase(),
            "waited_ms": wait.waited_ms, "left_ms": wait.left_ms, "nodes": wait.nodes, "chunks": wait.chunks,
        })).collect::<Vec<_>>(),
        "events": status.events.iter().map(events::as_json).collect::<Vec<_>>(),
        "restore": crate::backups::restore_json(status), "backups": crate::backups::backups_json(status),
        "safe_mode": fs.safe_mode, "certificates": crate::certificates::as_json(status),
        "namenode_failures_tolerated": namenode_failures_tolerated(status),
        "stripes": {
            "stripes": stripes.stripes, "candidates": stripes.candidates, "forming": stripes.forming,
            "restoring": stripes.restoring, "lack_datanodes": stripes.lack_datanodes,
        },
        "compaction": {
            "enabled": compaction.enabled, "garbage_bytes": compaction.garbage_bytes,
            "dead_chunks": compaction.dead_chunks, "candidates": compaction.candidates,
            "in_flight": compaction.in_flight, "bytes_copied": compaction.bytes_copied,
            "chunks_emptied": compaction.chunks_emptied,
        },
    });
    whole["change_delay_ms"] = status.change_delay_ms.into();
    whole["classes"] = classes::as_json(&fs);
    whole["encryption"] = crate::encryption::as_json(status);
    whole["summary"] = summary.as_json();
    whole
}

fn repair_json(status: &fs::ClusterStatus, summary: &Summary) -> Value {
    let repair = status.repair.unwrap_or_default();
    let unfinished = summary.repair.as_ref().filter(|shown| shown.state != RepairState::Idle);
    let seconds_left = unfinished.map_or(repair.seconds_left, |shown| shown.seconds_left);
    json!({
        "under_replicated": repair.under_replicated, "missing": repair.missing, "surplus": repair.surplus,
        "in_flight": repair.in_flight, "bytes_left": repair.bytes_left, "bytes_copied": repair.bytes_copied,
        "bytes_per_second": repair.bytes_per_second, "chunks_repaired": repair.chunks_repaired,
        "seconds_left": seconds_left, "counting": repair.counting,
        "decommissioning": repair.decommissioning, "lack_datanodes": repair.lack_datanodes,
        "lack_space": repair.lack_space, "misplaced": repair.misplaced, "obstacle": repair_obstacle(status),
        "needed_node": Some(repair.needed_node).filter(|node| *node != 0),
        "at_risk_chunks": repair.at_risk_chunks, "at_risk_bytes": repair.at_risk_bytes,
        "auditing": repair.auditing, "waiting": repair.waiting,
        "off_class": repair.off_class, "off_class_blocked": repair.off_class_blocked,
    })
}

/// Returns a data directory that works.
pub fn disk_json(disk: &fs::DiskInfo) -> Value {
    json!({
        "path": disk.path, "capacity": disk.capacity, "available": disk.available, "used": disk.used,
        "replicas": disk.replicas, "step": disk.step().name(), "lacks_inodes": disk.lacks_inodes,
        "class": classes::name(disk.storage_class), "encryption": crate::encryption::name(disk.encryption()),
    })
}

fn scrub_json(scrub: &fs::ScrubInfo) -> Value {
    json!({
        "enabled": scrub.enabled, "verified": scrub.verified, "left": scrub.left,
        "pass_began_ns": scrub.pass_began_ns, "full_pass_ns": scrub.full_pass_ns,
        "next_pass_ns": scrub.next_pass_ns, "found": scrub.found, "mended": scrub.mended,
        "found_ns": scrub.found_ns,
    })
}
