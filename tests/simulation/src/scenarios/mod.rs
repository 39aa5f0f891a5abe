//! Scripted scenarios: each brings about one order of faults that seeds reach seldom or never, and checks one safeguard.
//!
//! A script runs on three namenodes and three datanodes, with no other clients or faults. A seed still decides latencies,
//! elections and what a power failure spares, and every change of the code shifts its choices. So a script has to pass
//! with any seed, and to fail with any seed once its safeguard is removed (`tests/simulation/mutations/`).

use std::panic::Location;
use std::time::Duration;

use futures::future::BoxFuture;

use crate::cluster::stage::Stage;

/// Ends a script with a violation unless the condition holds. Further arguments are those of `format!`.
macro_rules! ensure {
    ($condition:expr, $($what:tt)*) => {
        let holds: bool = $condition;
        if !holds {
            return Err($crate::scenarios::Failure(format!($($what)*)));
        }
    };
}

mod actor;
mod appends;
mod chunks;
mod classes;
mod clocks;
mod delegations;
mod grants;
mod leaders;
mod links;
mod mounts;
mod power;
mod reclaim;
mod renewals;
mod sessions;
mod tails;
mod topology;
mod trash;

/// A script with its name.
#[derive(Debug)]
pub struct Scenario {
    /// The name of the script's function, which states the behaviour.
    pub name: &'static str,
    /// The script.
    pub script: fn(Stage) -> BoxFuture<'static, Outcome>,
}

macro_rules! scenarios {
    ($($module:ident::$script:ident,)*) => {
        &[$(Scenario {
            name: stringify!($script),
            script: |stage| Box::pin(async move {
                actor::await_servers(&stage).await?;
                trash::keep_no_names(&stage).await?;
                $module::$script(&stage).await
            }),
        }),*]
    };
}

/// All scenarios.
pub const ALL: &[Scenario] = scenarios![
    mounts::programs_notice_no_crash_of_their_mount,
    mounts::programs_get_no_other_bytes_after_an_expiry,
    mounts::programs_get_no_other_bytes_without_room,
    mounts::pages_outlast_the_empty_session_of_a_successor,
    mounts::pages_under_a_lock_outlast_an_outage,
    mounts::an_idle_reader_recalls_a_file_only_at_a_lock,
    mounts::direct_writes_to_a_delegated_file_reach_the_next_open,
    mounts::appends_to_a_delegated_file_are_stored_once,
    mounts::appends_of_an_expired_session_overwrite_nothing,
    mounts::a_mount_loses_nothing_in_a_long_outage,
    mounts::a_chunk_that_is_sealed_before_its_chain_opens_takes_no_bytes,
    mounts::a_mount_gets_errors_after_the_end_of_its_session,
    mounts::a_cut_off_mount_loses_only_the_names_from_its_first_conflict_on,
    mounts::a_cut_off_mount_loses_only_what_a_taken_lock_covers,
    mounts::a_file_server_truncates_nothing_under_a_lock_that_is_taken_meanwhile,
    mounts::the_first_mount_back_takes_no_lock_from_the_others,
    mounts::a_commit_that_has_timed_out_is_applied_once,
    mounts::short_programs_keep_the_rule_of_a_return,
    mounts::long_programs_keep_the_rule_of_a_return,
    mounts::killed_calls_have_no_effect_after_a_return,
    mounts::failed_calls_have_no_effect_after_a_return,
    mounts::nobody_builds_on_what_a_session_has_lost,
    appends::an_entry_does_not_wait_for_the_answer_to_another,
    appends::appends_in_flight_are_sent_again_after_a_reset,
    appends::an_answer_acknowledges_no_later_append,
    leaders::a_leader_answers_no_read_after_its_lease,
    leaders::late_answers_do_not_extend_a_lease,
    leaders::a_leader_keeps_its_lease_over_slow_links,
    leaders::a_restarted_leader_needs_an_election,
    leaders::namenodes_that_are_busy_for_a_second_keep_their_leader,
    leaders::writes_resume_within_two_seconds_of_a_leaders_death,
    links::a_slow_distant_link_carries_each_byte_once,
    links::a_client_works_with_slow_name_resolution,
    sessions::the_delegation_of_a_tree_ends_the_leases_on_its_files,
    sessions::a_client_that_is_cut_off_stops_using_its_leases,
    sessions::a_leader_that_steps_down_waits_for_its_leases,
    sessions::a_new_leader_waits_for_the_leases_of_the_old_one,
    sessions::a_new_leader_keeps_the_open_files_of_a_silent_client,
    sessions::a_mutation_whose_answer_is_lost_runs_once,
    sessions::a_mutation_that_arrives_after_its_session_is_rejected,
    renewals::a_directory_is_delegated_only_when_the_other_writer_has_stopped,
    renewals::two_writers_know_their_directory_without_queries,
    renewals::creates_in_a_large_directory_need_no_queries,
    renewals::hashes_hide_no_name_of_a_large_directory,
    renewals::hashes_are_only_for_those_who_may_list,
    renewals::a_renewal_shows_no_change_that_a_reader_may_not_know,
    tails::a_reader_finds_the_tail,
    tails::the_next_writer_starts_after_the_tail,
    tails::a_snapshot_has_the_tail,
    tails::a_tail_takes_no_bytes_of_another_file,
    delegations::a_snapshot_has_the_commit_records_of_a_lost_client,
    delegations::an_unfinished_rewrite_leaves_the_old_content,
    delegations::synced_names_outlive_their_client,
    delegations::no_change_overtakes_a_closed_file,
    delegations::uncommitted_writes_end_with_their_session,
    grants::acknowledged_writes_fit_on_unequal_disks,
    grants::acknowledged_writes_keep_their_space_from_another_program,
    grants::acknowledged_writes_outlive_their_chain_on_full_disks,
    grants::acknowledged_writes_keep_their_room_below_a_quota,
    grants::acknowledged_writes_wait_for_space_and_readers_for_them,
    grants::claims_keep_their_space_from_another_program,
    grants::a_removed_file_counts_while_it_is_open,
    power::committed_bytes_survive_a_power_failure,
    power::synced_tails_survive_a_power_failure,
    power::sealed_replicas_survive_a_power_failure,
    power::a_tail_ends_before_a_torn_append,
    reclaim::scattered_removals_free_their_space,
    reclaim::removed_names_give_way_to_writes,
    reclaim::items_of_the_trash_give_way_to_writes,
    reclaim::a_repair_takes_the_space_of_removed_files,
    reclaim::a_repair_takes_the_space_of_the_trash,
    reclaim::a_snapshot_pins_no_foreign_garbage,
    reclaim::removals_free_space_beside_a_dead_datanode,
    reclaim::removals_free_the_space_of_stripes,
    reclaim::removals_free_stripes_beside_a_dead_datanode,
    topology::replicas_move_to_a_rack_that_was_away,
    topology::a_tail_waits_for_a_holder_whose_address_is_taken,
    chunks::a_snapshot_keeps_the_chunks_of_a_removed_file,
    chunks::a_dead_chunk_stays_for_the_grace_period,
    chunks::a_backup_holds_the_chunks_that_it_names,
    chunks::a_coded_clone_leaves_a_snapshot_its_replicas,
    chunks::a_stripe_has_its_parity_from_the_start,
    chunks::a_sync_of_a_coded_file_waits_for_no_datanode,
    trash::a_removed_tree_is_restored_after_a_power_failure,
    trash::a_file_that_is_restored_while_open_shows_later_writes,
    trash::expired_names_free_their_chunks,
    trash::the_trash_holds_up_no_decommissioning,
    trash::the_loss_of_a_removed_file_raises_no_alarm,
    clocks::clock_steps_change_dates_and_no_ages,
    clocks::a_start_with_wrong_clocks_keeps_the_trash,
    clocks::one_wrong_clock_is_outvoted,
    classes::interrupted_moves_keep_protection_and_end,
    classes::replicas_leave_relabelled_disks,
    classes::data_returns_to_a_class_that_was_full_or_dead,
    classes::files_and_snapshots_age_into_stripes,
    classes::a_cold_file_ages_beside_a_busy_log,
];

/// Why a script has failed.
#[derive(Debug)]
pub struct Failure(pub String);

/// The result of a script, or of one of its steps.
pub type Outcome<T = ()> = Result<T, Failure>;

impl<E: std::error::Error> From<E> for Failure {
    #[track_caller]
    fn from(error: E) -> Failure {
        Failure(format!("the call at {} failed: {error}", Location::caller()))
    }
}

/// Lets virtual time pass.
async fn pause(millis: u64) {
    tokio::time::sleep(Duration::from_millis(millis)).await;
}
