//! Sets the administrative state of datanodes on an operator's request, and forgets those that are gone.

use std::collections::BTreeSet;
use std::sync::Arc;

use cairn_metadata::forgetting::FORGOTTEN_AT_ONCE;
use cairn_metadata::{records, settings};
use cairn_planner::Node;
use cairn_planner::chunk_health::is_beyond_repair;
use cairn_planner::what_if::{self, Absence, Objection, WhatIf, WritePolicy};
use cairn_proto::control::{ForgetDatanodeRequest, SetDatanodeRequest};
use cairn_proto::fs::{
    AdminState, DatanodeForgotten, ForgetDatanode, Liveness, SetDatanodeState, mutation, outcome,
};
use cairn_proto::store::{Chunk, Meta};
use cairn_proto::{Error, ErrorCode};

use super::shared::{Shared, not_leading, unreadable};
use crate::propose::own;
use crate::replication::round::leader_state::LeaderState;
use crate::replication::scans::reading::{self, Request};
use crate::replication::scans::{Purpose, Slice, Source};
use crate::replication::settings::chunk_size;

/// Maximum maintenance, in milliseconds: 30 days. After that, replicas should be re-created elsewhere.
const MAX_MAINTENANCE_MS: u64 = 30 * 24 * 3_600_000;
/// Maximum number of datanodes in one request.
const MAX_DATANODES: usize = 10_000;
/// Number of chunk records that a check reads before other tasks run.
const CHECKED_AT_ONCE: usize = 128;

/// Sets the administrative state of datanodes, and returns them. Fails before it has changed any if the cluster could
/// not do without them, unless `force` is set.
pub async fn set_state(shared: &Arc<Shared>, request: &SetDatanodeRequest) -> Result<Vec<u32>, Error> {
    let state = AdminState::try_from(request.state)
        .map_err(|_| ErrorCode::Invalid.because(format!("a datanode's state of {}", request.state)))?;
    if state == AdminState::Maintenance && !(1..=MAX_MAINTENANCE_MS).contains(&request.maintenance_ms) {
        return Err(
            ErrorCode::Invalid.because("the duration of maintenance must be positive and at most 30 days")
        );
    }
    if request.others.len() >= MAX_DATANODES {
        return Err(ErrorCode::TooLarge.because(format!("{} datanodes at once", request.others.len() + 1)));
    }
    let nodes: BTreeSet<u32> = request.others.iter().copied().chain([request.node]).collect();
    let unknown = shared.with(None, |leader, _| {
        nodes.iter().copied().find(|node| !leader.replicas.registry.nodes.contains_key(node))
    });
    if let Some(unknown) = unknown.ok_or_else(not_leading)? {
        return Err(ErrorCode::NotFound.because(format!("datanode {unknown}; `cairn status` lists them")));
    }

    // The end of a maintenance would put the datanode back into service.
    let is_leaving = |leader: &LeaderState, node: &u32| {
        leader.replicas.registry.nodes.get(node).is_some_and(Node::is_leaving)
    };
    if state == AdminState::Maintenance
        && shared.with(None, |leader, _| nodes.iter().any(|node| is_leaving(leader, node))) == Some(true)
    {
        return Err(ErrorCode::NotPermitted.because("a datanode that is being decommissioned needs no maintenance; to keep it, use `cairn node recommission` first"));
    }

    // Two requests must not each rely on the datanodes of the other.
    let _one_at_a_time = if request.force || state == AdminState::Normal {
        None
    } else {
        let turn = shared.departures.lock().await;
        let absence = if state == AdminState::Maintenance { Absence::Stop } else { Absence::Removal };
        check(shared, &nodes, absence).await?;
        Some(turn)
    };

    let until_ns = shared
        .clock
        .now_ns()
        .saturating_add(i64::try_from(request.maintenance_ms).unwrap_or(0).saturating_mul(1_000_000));
    for &node in &nodes {
        set_one(shared, SetDatanodeState { node, state: request.state, until_ns, uid: request.uid }).await?;
    }
    Ok(nodes.into_iter().collect())
}

async fn set_one(shared: &Arc<Shared>, change: SetDatanodeState) -> Result<(), Error> {
    let (node, state, until_ns) = (change.node, change.state(), change.until_ns);
    let answer = (shared.propose)(own(mutation::Op::SetDatanodeState(change))).await?;
    if let Some(outcome::Result::Error(error)) = answer.result {
        return Err(error.into());
    }
    tracing::info!(node, ?state, "administrative state of a datanode changed");
    // At once, so that new chunks are not placed on a datanode that is leaving.
    shared.with(None, |leader, _| {
        // The replicas of one that died in maintenance have not been counted as lost.
        let was_excused = leader.replicas.registry.nodes.get(&node).is_some_and(Node::is_excused);
        leader.replicas.registry.set_admin_state(node, state, until_ns);
        leader.scans.node_changed(was_excused);
    });
    shared.wake.notify_one();
    Ok(())
}

/// Takes one step to forget a dead datanode.
pub async fn forget(
    shared: &Arc<Shared>,
    request: &ForgetDatanodeRequest,
) -> Result<DatanodeForgotten, Error> {
    let ForgetDatanodeRequest { node, uid } = *request;
    let doubtful = shared.with(None, |leader, _| doubtful_with(leader, node)).ok_or_else(not_leading)??;
    let lost = lost_in_next_step(shared, node)?;
    let command = ForgetDatanode { node, doubtful, uid, lost };

    match (shared.propose)(own(mutation::Op::ForgetDatanode(command))).await?.result {
        Some(outcome::Result::DatanodeForgotten(step)) => Ok(step),
        Some(outcome::Result::Error(error)) => Err(error.into()),
        _ => Err(ErrorCode::Io.because("unexpected outcome of forgetting a datanode")),
    }
}

/// Returns the next chunks of a dead datanode that are lost with it, ascending.
fn lost_in_next_step(shared: &Arc<Shared>, node: u32) -> Result<Vec<u64>, Error> {
    let (mut lost, mut from, mut left) = (Vec::new(), 0, FORGOTTEN_AT_ONCE);
    loop {
        let (limit, sources) = (left.min(CHECKED_AT_ONCE), vec![Source::Node(node)]);
        let slices = vec![Slice { purpose: Purpose::Audit, from, limit, sources }];
        let read = reading::read(shared.store.as_ref(), &Request { slices, ..Request::default() });
        let read = read.map_err(unreadable)?;
        let (_, range) = &read.ranges[0];

        let judged = shared.with(None, |LeaderState { replicas, .. }, _| {
            for (id, record) in range.chunks(&read.records) {
                if !replicas.uncommitted.contains(id, record)
                    && let Some(view) = replicas.view(id, record, &read.records)
                    && is_beyond_repair(&view, &replicas.registry.nodes, node)
                {
                    lost.push(id);
                }
            }
        });
        judged.ok_or_else(not_leading)?;

        (from, left) = (range.next, left - range.ids.len());
        if from == 0 || left == 0 {
            return Ok(lost);
        }
    }
}

/// Returns the datanodes whose replicas may be gone or bad, if `node` may be forgotten.
fn doubtful_with(leader: &LeaderState, node: u32) -> Result<Vec<u32>, Error> {
    let registry = &leader.replicas.registry;
    let Some(state) = registry.nodes.get(&node) else {
        return Err(ErrorCode::NotFound.because(format!("datanode {node}; `cairn status` lists them")));
    };
    let refusal = match state.admin {
        _ if state.is_given_up() => {
            let with_bad: BTreeSet<u32> = leader.replicas.bad.keys().map(|(_, holder)| *holder).collect();
            let is_sound = |id: &u32| {
                registry.liveness(*id) == Liveness::Live
                    && registry.datanodes[id].inventory.is_whole()
                    && !with_bad.contains(id)
            };
            return Ok(registry.datanodes.keys().filter(|id| !is_sound(id)).copied().collect());
        }
        AdminState::Maintenance => "it is expected back; end its maintenance with `cairn node recommission`",
        _ if state.liveness == Liveness::Unknown => {
            "the new leader still waits for its report; try again when `cairn status` shows it as dead"
        }
        _ => "it is not dead; decommission it, stop it, and wait until `cairn status` shows it as dead",
    };
    Err(ErrorCode::NotPermitted.because(refusal))
}

/// Returns the cluster's settings for new chunks.
pub fn write_policy(meta: &Meta) -> WritePolicy {
    WritePolicy {
        replicas: meta.default_replication.max(1) as usize,
        min_replicas: settings::min_replicas(meta) as usize,
    }
}

/// Fails if the cluster could not do without these datanodes. Reads and places their chunks without the leader's lock.
async fn check(shared: &Arc<Shared>, gone: &BTreeSet<u32>, absence: Absence) -> Result<(), Error> {
    // The leader's copy lags by a round, and an administrator may have changed a setting just before.
    let policy = write_policy(&shared.read(records::meta)?.unwrap_or_default());
    let stats = shared.read_stats()?;
    let known = shared.with(None, |leader, _| {
        let registry = &leader.replicas.registry;
        let mut nodes =
            leader.space.reclaim.reclaimed(&registry.nodes_with_own_space(), &leader.replicas, &stats);
        if absence == Absence::Removal {
            // Repair expects no replica on a datanode that was replaced.
            for id in registry.replaced() {
                nodes.entry(id).and_modify(|node| node.admin = AdminState::Decommissioning);
            }
        }
        (leader.generation, nodes)
    });
    let (generation, nodes) = known.ok_or_else(not_leading)?;
    if absence == Absence::Stop && nodes.len() == 1 {
        // There is no better time for the maintenance of the only datanode.
        return Ok(());
    }

    let mut trial = WhatIf::new(nodes, gone, absence, policy);
    let mut from = add_slice(shared, generation, &mut trial, 0)?;
    while from != 0 {
        tokio::task::yield_now().await;
        from = add_slice(shared, generation, &mut trial, from)?;
    }

    trial.verdict().map(drop).map_err(|objection| {
        let code = match objection {
            Objection::NoRoom(_) | Objection::WritesFail => ErrorCode::NoSpace,
            _ => ErrorCode::NotPermitted,
        };
        code.because(format!("{objection}, or use --force"))
    })
}

/// Adds some chunks to a trial, from the id `from` on. Returns the id at which to go on; 0 is the end.
fn add_slice(shared: &Arc<Shared>, generation: u64, trial: &mut WhatIf, from: u64) -> Result<u64, Error> {
    let sources = trial.sources().iter().copied().map(Source::Node).collect();
    let slice = Slice { purpose: Purpose::Audit, from, limit: CHECKED_AT_ONCE, sources };
    let request = Request { slices: vec![slice], ..Request::default() };
    let read = reading::read(shared.store.as_ref(), &request).map_err(unreadable)?;
    let (_, range) = &read.ranges[0];

    // Only the leader's state knows which replicas are bad.
    let views = shared.with(Some(generation), |leader, _| {
        let view = |(id, record): (u64, &Chunk)| {
            let mut view = leader.replicas.view_of_any(id, record, &read.records);
            if view.length == 0 {
                // An open chunk has no length yet.
                view.length = record.live_bytes.min(chunk_size(&leader.meta));
            }
            (id, view)
        };
        Vec::from_iter(range.chunks(&read.records).map(view))
    });
    for (id, view) in views.ok_or_else(not_leading)? {
        trial.add(id, view);
    }
    Ok(range.next)
}

/// Whether the replicas of a dead datanode are all replaced; `None` if the queue of repair may lack some of its chunks.
pub fn is_unneeded(leader: &LeaderState, node: u32) -> Option<bool> {
    let queue = &leader.repair.queue;
    let is_known = queue.is_complete()
        && !leader.scans.may_find_losses()
        && !leader.replicas.registry.doubts_a_death()
        && leader.repair.short_chains.under_replicated() + leader.repair.short_chains.missing() == 0;
    let mut problems = queue.ids(0).filter_map(|id| queue.get(id));
    is_known.then(|| {
        !problems.any(|problem| what_if::needs(&problem.chunk, &leader.replicas.registry.nodes, node))
    })
}
