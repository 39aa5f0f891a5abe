//! A namenode's metrics.
//!
//! Every namenode reports the namespace, its own Raft state and its own operations; only the leader reports
//! its soft state.

use std::collections::BTreeSet;

use cairn_metadata::store::StoreError;
use cairn_ops::health::{failed_directories, is_removed, judge, liveness_name, namenode_failures_tolerated};
use cairn_ops::http::StatusSource;
use cairn_ops::metrics::{Labels, MetricsSource, MetricsWriter};
use cairn_ops::status::apply_backlog_ms;
use cairn_ops::upgrade::Upgrade;
use cairn_proto::fs::{self, Cred, Liveness, Query, answer, query};

use super::HttpStatus;
use crate::api::redaction::unnamed;
use crate::membership::member::Member;

impl MetricsSource for HttpStatus {
    fn metrics(&self, page: &mut MetricsWriter<'_>) {
        page.gauge(
            "cairn_namenode_ready",
            "Whether it is a member and knows a leader",
            flag(self.ready().is_ok()),
        );
        page.gauge("cairn_namenode_connections", "Open connections", self.connections.open() as f64);
        let (store, log) = self.bytes_on_disk();
        page.gauge("cairn_namenode_store_bytes", "Size of the store's file", store as f64);
        page.gauge("cairn_namenode_log_bytes", "Size of the log's files", log as f64);
        let Some(member) = self.context.node_state.member() else { return };
        work(&member, page);
        group(&member, page);
        let Some(status) = status(&member) else { return };
        namespace(&status, page);
        mirrors(&status, self.clock.now_ns(), page);
        if member.refusal().is_none() {
            health(&status, page);
            versions(&status, page);
            cairn_ops::backups::write_metrics(&status, page);
            cairn_ops::certificates::write_metrics(&status, page);
            cairn_ops::classes::write_metrics(&status, page);
            cairn_ops::disks::write_metrics(&status, page);
            cairn_ops::encryption::write_metrics(&status, page);
            datanodes(&status, page);
            repair(&status, page);
            member.users.write_metrics(page);
            owners(&member, page);
        }
    }
}

fn flag(set: bool) -> f64 {
    if set { 1.0 } else { 0.0 }
}

/// Returns the cluster's status as this namenode knows it; only the leader's is complete.
pub fn status(member: &Member) -> Option<fs::ClusterStatus> {
    let query = Query { op: Some(query::Op::Status(fs::GetStatus {})) };
    let answered = member.view(|view| {
        let answer = cairn_metadata::answer(view, &Cred::root(), &query)?;
        Ok::<_, StoreError>(Some(answer))
    });
    let mut answer = answered.ok().flatten()?;
    member.complete_answer(&mut answer);
    match answer.result {
        Some(answer::Result::Status(status)) => Some(status),
        _ => None,
    }
}

fn work(member: &Member, page: &mut MetricsWriter<'_>) {
    let counters = &member.counters;
    counters.mutations.write(
        page,
        "cairn_namenode_mutation_duration_seconds",
        "From receiving a change to its outcome, at the leader",
    );
    counters.queries.write(
        page,
        "cairn_namenode_query_duration_seconds",
        "To answer a question from the namespace, at the leader",
    );
    page.histogram(
        "cairn_raft_commit_duration_seconds",
        "From handing an entry to the log until it was applied, at the leader",
        &counters.commits,
    );
    page.counter("cairn_raft_commands", "Commands handed to the log in entries", counters.commands());
}

fn group(member: &Member, page: &mut MetricsWriter<'_>) {
    let leadership = member.group.leadership();
    page.gauge("cairn_raft_term", "Term", leadership.term as f64);
    page.gauge("cairn_raft_leader", "Whether this namenode leads", flag(leadership.leads));
    page.gauge("cairn_raft_leader_known", "Whether it knows a leader", flag(leadership.leader.is_some()));
    let last = member.group.last_log();
    page.gauge("cairn_raft_last_log_index", "Last entry of its log", last as f64);
    let own = member.group.progress();
    page.gauge("cairn_raft_applied_index", "Last entry its store has", own.applied as f64);
    page.gauge(
        "cairn_raft_apply_backlog_seconds",
        "Time that it needs to apply the committed entries, at its recent pace",
        own.backlog_ms as f64 / 1e3,
    );
    if !leadership.leads {
        return;
    }
    let peers: Vec<fs::NamenodeInfo> =
        member.group.namenodes().into_iter().filter(|peer| peer.id != member.group.id()).collect();
    let labels =
        |peer: &fs::NamenodeInfo| vec![("peer", peer.id.to_string()), ("address", peer.address.clone())];
    page.gauges(
        "cairn_raft_peer_lag_entries",
        "Entries of the leader's log that the peer is not known to have",
        peers.iter().map(|peer| (labels(peer), last.saturating_sub(peer.matched) as f64)),
    );
    page.gauges(
        "cairn_raft_peer_reachable",
        "Whether the peer responded within the last second",
        peers.iter().map(|peer| (labels(peer), flag(peer.reachable))),
    );
    page.gauges(
        "cairn_raft_peer_applied_index",
        "Last entry that the peer's store has, as it last reported",
        peers.iter().filter_map(|peer| Some((labels(peer), peer.progress?.applied as f64))),
    );
    page.gauges(
        "cairn_raft_peer_apply_backlog_seconds",
        "Time that a reachable peer needs to apply the committed entries",
        peers.iter().filter_map(|peer| Some((labels(peer), apply_backlog_ms(peer)? as f64 / 1e3))),
    );
    page.gauge(
        "cairn_namenode_change_delay_seconds",
        "Time for which replies to changes wait, because all followers have a backlog",
        member.change_delay().as_secs_f64(),
    );
}

fn namespace(status: &fs::ClusterStatus, page: &mut MetricsWriter<'_>) {
    let fs = status.fs.clone().unwrap_or_default();
    page.gauge("cairn_feature_level", "Feature level of the cluster", f64::from(fs.feature_level));
    page.gauge("cairn_files", "Files, and all else that is no directory", status.files as f64);
    page.gauge("cairn_directories", "Directories", status.directories as f64);
    page.gauge("cairn_sessions", "Sessions of clients", status.sessions as f64);
    page.gauges(
        "cairn_chunks",
        "Chunks by state",
        [labelled("state", "open", status.open_chunks), labelled("state", "sealed", status.sealed_chunks)],
    );
    page.gauge("cairn_live_bytes", "Bytes that files have, each counted once", fs.live_bytes as f64);
    page.gauge("cairn_snapshots", "Snapshots of directories", fs.snapshots as f64);
    page.gauge(
        "cairn_snapshot_bytes",
        "Bytes of earlier states that snapshots name, some of them several times",
        fs.kept_bytes as f64,
    );
}

fn owners(member: &Member, page: &mut MetricsWriter<'_>) {
    if let Some(over) = member.owner_quotas.over() {
        page.gauge(
            "cairn_owners_over_quota",
            "Users and groups that are over their quotas",
            over.owners.len() as f64,
        );
    }
}

fn mirrors(status: &fs::ClusterStatus, now_ns: i64, page: &mut MetricsWriter<'_>) {
    let shows_paths = page.shows_paths;
    let age = |mirror: &fs::Mirror| {
        let age_ns = now_ns.saturating_sub(mirror.copy_of.as_ref().map_or(0, |copy_of| copy_of.time_ns));
        let directory = if shows_paths {
            String::from_utf8_lossy(&mirror.path).into_owned()
        } else {
            unnamed(mirror.directory)
        };
        (vec![("directory", directory)], age_ns.max(0) as f64 / 1e9)
    };
    page.gauges(
        "cairn_mirror_age_seconds",
        "Age of the source's snapshot that a mirror shows; until its first round ends, of the mirror",
        status.mirrors.iter().map(age),
    );
}

fn labelled(name: &'static str, value: &str, number: u64) -> (Labels, f64) {
    (vec![(name, value.to_owned())], number as f64)
}

fn health(status: &fs::ClusterStatus, page: &mut MetricsWriter<'_>) {
    let report = judge(status);
    let health = f64::from(report.health.exit_code());
    page.gauge("cairn_health", "0 healthy, 1 degraded, 2 data missing; as `cairn status` judges", health);
    let codes: BTreeSet<&str> = report.reasons.iter().map(|reason| reason.code.name()).collect();
    page.gauges(
        "cairn_health_reason",
        "1 for each health code that `cairn status` reports now",
        codes.into_iter().map(|code| labelled("code", code, 1)),
    );
    page.gauge(
        "cairn_namenode_failures_tolerated",
        "Namenodes that can fail now without stopping the cluster",
        namenode_failures_tolerated(status) as f64,
    );
}

fn versions(status: &fs::ClusterStatus, page: &mut MetricsWriter<'_>) {
    let namenodes = status.namenodes.iter().map(|node| ("namenode", node.id, &node.address, &node.version));
    let datanodes =
        status.datanodes.iter().map(|node| ("datanode", u64::from(node.node), &node.address, &node.version));
    let known = namenodes.chain(datanodes).filter(|(.., version)| !version.is_empty());
    page.gauges(
        "cairn_node_version",
        "1 for each node that this leader has heard from, with the version of its program",
        known.map(|(role, id, address, version)| {
            let (role, node) = (("role", role.to_owned()), ("node", id.to_string()));
            (vec![role, node, ("address", address.clone()), ("version", version.clone())], 1.0)
        }),
    );
    page.gauge(
        "cairn_upgrade_finalize_due",
        "Whether all namenodes support a higher feature level than the cluster has",
        flag(Upgrade::of(status).is_due()),
    );
}

fn datanodes(status: &fs::ClusterStatus, page: &mut MetricsWriter<'_>) {
    let all = [Liveness::Live, Liveness::Suspect, Liveness::Dead, Liveness::Unknown].map(liveness_name);
    let state = |node: &fs::DatanodeInfo| match node.liveness() {
        _ if is_removed(status, node) => "removed",
        // A planned stop must not fire the alerts on dead datanodes.
        Liveness::Dead if node.admin() == fs::AdminState::Maintenance => "suspect",
        liveness => liveness_name(liveness),
    };
    let count = |name| status.datanodes.iter().filter(|node| state(node) == name).count() as u64;
    page.gauges(
        "cairn_datanodes",
        "Datanodes by liveness; dead ones that were drained or replaced count as removed",
        all.into_iter().chain(["removed"]).map(|name| labelled("liveness", name, count(name))),
    );
    let fs = status.fs.clone().unwrap_or_default();
    page.gauge("cairn_capacity_bytes", "Raw space of datanodes that are not dead", fs.capacity as f64);
    page.gauge("cairn_available_bytes", "Raw space left on them", fs.available as f64);
    page.gauge(
        "cairn_failed_directories",
        "Failed data directories of all datanodes that were not replaced",
        failed_directories(status) as f64,
    );
}

fn repair(status: &fs::ClusterStatus, page: &mut MetricsWriter<'_>) {
    let repair = status.repair.unwrap_or_default();
    let mut gauge = |name: &str, help: &str, value: u64| page.gauge(name, help, value as f64);
    gauge("cairn_chunks_under_replicated", "Chunks with too few good replicas", repair.under_replicated);
    gauge(
        "cairn_chunks_decommissioning",
        "Chunks with all their replicas, some of them on datanodes being decommissioned",
        repair.decommissioning,
    );
    gauge(
        "cairn_chunks_unrepairable",
        "Chunks that lack replicas, and that no datanode can take one of now",
        repair.lack_datanodes + repair.lack_space,
    );
    gauge(
        "cairn_chunks_waiting",
        "Chunks not in danger whose repair waits for the return of datanodes",
        repair.waiting,
    );
    gauge("cairn_chunks_missing", "Chunks without any good replica in reach", repair.missing);
    gauge("cairn_chunks_misplaced", "Chunks that depend on one rack or host", repair.misplaced);
    gauge("cairn_chunks_over_replicated", "Chunks with too many replicas", repair.surplus);
    gauge(
        "cairn_repair_scan_incomplete",
        "1 while the counts of chunks may be too small",
        u64::from(repair.counting),
    );
    gauge("cairn_repair_copies_in_flight", "Copies under way", repair.in_flight);
    gauge("cairn_repair_remaining_bytes", "Bytes still to copy", repair.bytes_left);
    page.counter("cairn_repair_copied_bytes", "Bytes copied by this leader's orders", repair.bytes_copied);
    page.counter("cairn_repair_chunks", "Replicas made by this leader's orders", repair.chunks_repaired);
    let stripes = status.stripes.unwrap_or_default();
    page.gauge("cairn_stripes", "Stripes of erasure-coded chunks", stripes.stripes as f64);
    page.gauge(
        "cairn_stripe_candidate_chunks",
        "Chunks of coded files that are in no stripe yet",
        stripes.candidates as f64,
    );
    page.gauge(
        "cairn_stripe_restores_in_flight",
        "Lost chunks that are being computed from their stripes",
        stripes.restoring as f64,
    );
    let compaction = status.compaction.clone().unwrap_or_default();
    page.gauge(
        "cairn_garbage_bytes",
        "Bytes of sealed chunks that no file has",
        compaction.garbage_bytes as f64,
    );
    page.counter("cairn_compaction_copied_bytes", "Bytes moved to new chunks", compaction.bytes_copied);
    page.counter("cairn_compaction_source_chunks", "Chunks emptied by compaction", compaction.chunks_emptied);
    page.counter(
        "cairn_compaction_rewritten_bytes",
        "Bytes of fragmented files that were moved to new chunks in file order",
        compaction.bytes_rewritten,
    );
}
