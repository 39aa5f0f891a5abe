//! Mounts that return from an outage, judged by a [model] of the rule that they follow.
//!
//! Order, losses and errors belong to a session, so each case has a mount and a directory of its own. To share the cost of the
//! cluster, many of them are silent at the same time, and one other mount works in all their directories.

mod link;
mod model;
mod programs;
mod recorder;
mod shell;
mod sleeper;
mod witness;

use std::collections::BTreeSet;
use std::fmt::Write;

use cairn_host::clock::Clock;
use futures::future::{join_all, try_join_all};

use self::model::Violation;
use self::model::history::{History, Phase, Trouble};
use self::programs::{Case, SHORT_PROGRAMS};
use self::sleeper::Sleeper;
use super::must;
use super::process::Process;
use crate::clock::SimulatedClock;
use crate::cluster::stage::Stage;
use crate::event;
use crate::nodes::namenode::LEASE_MS;
use crate::random::Random;
use crate::scenarios::actor::Actor;
use crate::scenarios::{Outcome, pause, trash};

/// Number of seeds that run all short programs. The recipe `returns` of the justfile has it, too.
const SHORT_SEEDS: usize = 200;
/// Has no factor in common with the number of short programs, so that those of one seed differ in all operations.
const STRIDE: usize = 2_203;
/// Number of long programs of one seed.
const LONG_PROGRAMS: usize = 40;

pub async fn short_programs_keep_the_rule_of_a_return(stage: &Stage) -> Outcome {
    let count = SHORT_PROGRAMS / SHORT_SEEDS;
    let first = stage.seed as usize % SHORT_SEEDS * count;
    let cases = (first..first + count).map(|index| Case::short(index * STRIDE % SHORT_PROGRAMS));
    outage(stage, cases.collect(), Trouble::None).await
}

pub async fn long_programs_keep_the_rule_of_a_return(stage: &Stage) -> Outcome {
    long_programs(stage, Trouble::None).await
}

pub async fn killed_calls_have_no_effect_after_a_return(stage: &Stage) -> Outcome {
    long_programs(stage, Trouble::Kills).await
}

pub async fn failed_calls_have_no_effect_after_a_return(stage: &Stage) -> Outcome {
    long_programs(stage, Trouble::Timeouts).await
}

pub async fn nobody_builds_on_what_a_session_has_lost(stage: &Stage) -> Outcome {
    long_programs(stage, Trouble::SessionEnd).await
}

async fn long_programs(stage: &Stage, trouble: Trouble) -> Outcome {
    let mut random = Random::new(stage.seed, &format!("long programs with {trouble:?}"));
    let cases = (0..LONG_PROGRAMS).map(|_| Case::long(&mut random, trouble));
    outage(stage, cases.chain([Case::emptied_log(), Case::waiting_open()]).collect(), trouble).await
}

async fn outage(stage: &Stage, cases: Vec<Case>, trouble: Trouble) -> Outcome {
    let mut random = Random::new(stage.seed, "returns");
    let observer = Actor::new(stage).await?;
    stage.end_audits().await;
    if random.chance(50) {
        trash::keep_new_files(&observer).await?;
    }

    let other = Process::mount(stage, "b").await;
    let mounts =
        cases.into_iter().enumerate().map(|(number, case)| Sleeper::mount(stage, number, case, trouble));
    let sleepers = join_all(mounts).await;
    let shells = try_join_all(sleepers.iter().map(|sleeper| sleeper.set_up(&other))).await?;
    let programs = Vec::from_iter(sleepers.iter().zip(shells).map(|(sleeper, shell)| sleeper.start(shell)));

    join_all(sleepers.iter().map(|sleeper| sleeper.fall_silent(stage))).await;
    pause(LEASE_MS).await;
    while observer.all_sessions().await?.iter().filter(|it| it.is_revocable).count() < sleepers.len() {
        pause(100).await;
    }
    event!("all leases have lapsed");

    try_join_all(sleepers.iter().map(|sleeper| sleeper.suffer(stage, trouble))).await?;
    let intrusions = try_join_all(sleepers.iter().map(|sleeper| sleeper.intrude(&other, &observer))).await?;
    if random.chance(50) {
        // Otherwise the other mount may have unsent changes itself.
        must(&other, async |linux| linux.syncfs().await).await?;
    }

    if trouble == Trouble::None && random.chance(25) {
        observer.transfer_leadership(&observer.group().await?).await?;
    }

    pause(20).await;
    event!("the mounts return");
    let returned_ns = SimulatedClock::default().now_ns();
    for sleeper in &sleepers {
        // A call may take effect if its message arrives.
        if matches!(trouble, Trouble::Kills | Trouble::Timeouts) || random.chance(50) {
            sleeper.link.reset();
        }
        sleeper.link.heal();
    }

    join_all(sleepers.iter().filter_map(|it| Some(it.link.relapse(it.case.relapse_ms?)))).await;

    let calls = try_join_all(programs.into_iter().map(sleeper::finish)).await?;
    let histories =
        calls.into_iter().zip(intrusions).map(|(own, other)| History { own, other, trouble, returned_ns });
    judge(stage, &sleepers, histories.collect()).await
}

async fn judge(stage: &Stage, sleepers: &[Sleeper], histories: Vec<History>) -> Outcome {
    let witness = Actor::new(stage).await?;
    let trees =
        try_join_all(sleepers.iter().map(|sleeper| witness::read_tree(&witness, sleeper.mount.name))).await?;

    let mut report = String::new();
    for ((sleeper, history), found) in sleepers.iter().zip(&histories).zip(&trees) {
        describe(&mut report, sleeper, &model::judge(history, found))?;
    }
    ensure!(report.is_empty(), "{}", report.trim());

    // Without unsent changes, a mount would pass whatever it does with them.
    let has_unsent = |history: &&History| {
        history
            .own
            .iter()
            .any(|it| it.ended == Phase::Silent && it.result.is_ok() && it.call.needs_acceptance())
    };
    let tested = histories.iter().filter(has_unsent).count();
    ensure!(
        tested * 3 >= histories.len(),
        "only {tested} mounts have acknowledged a change during the outage"
    );
    Ok(())
}

/// Writes a line for a case that has failed, and one for each of its violations.
fn describe(report: &mut String, sleeper: &Sleeper, violations: &[Violation]) -> std::fmt::Result {
    let invariants = BTreeSet::from_iter(violations.iter().map(|violation| violation.invariant));
    if !invariants.is_empty() {
        writeln!(report, "  {} violates {invariants:?}: {}", sleeper.mount.name, sleeper.case)?;
    }
    violations
        .iter()
        .try_for_each(|Violation { invariant, what }| writeln!(report, "    {invariant:?}: {what}"))
}
