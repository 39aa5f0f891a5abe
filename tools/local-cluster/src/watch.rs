//! Follows the repair after a kill, for the demo and for `cairn cluster kill --watch`.
//!
//! [`Progress`] decides from the leader's views whether the repair goes on, is over, or cannot finish; [`Watch`] asks
//! for them and prints.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use cairn_cli::output;
use cairn_engine::Cluster;
use cairn_engine::fs::{AdminState, ClusterStatus, DatanodeInfo, Liveness};
use cairn_metadata::settings::{DEAD_AFTER_MS, REPAIR_RATE};
use cairn_ops::health::{counted, repair_obstacle, under_replicated};
use cairn_ops::repair::RepairState;
use cairn_ops::summary::Summary;
use cairn_proto::settings::in_force;

use super::console::Console;
use super::local::{LocalCluster, alive};
use super::ready::View;
use super::spec::{ClusterSpec, Node, Role};

/// Time without progress after which the repair has failed, besides the time that the settings explain.
pub const REPAIR_TIMEOUT: Duration = Duration::from_secs(120);
/// Time between two questions to the leader.
pub const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);
/// Why the repair cannot be followed.
pub const NO_LEADER: &str = "the repair cannot finish: no leader answers";
/// Time for which a result has to stay the same, because the planner counts in rounds.
const STEADY_TIME: Duration = Duration::from_secs(2);
/// Number of cells of the bar; a line is printed when another one fills.
const BAR_CELLS: u64 = 8;

/// Times and bytes of a repair.
#[derive(Debug, Default, Clone, Copy, PartialEq)]
pub struct Course {
    /// Time from the kill until the cluster declared the datanodes dead.
    pub noticed: Duration,
    /// Time from then until every chunk had all its replicas.
    pub repaired: Duration,
    /// Bytes copied meanwhile.
    pub bytes: u64,
}

/// Where a repair stands in one view.
#[derive(Debug, Clone, PartialEq)]
enum Stage {
    /// A victim is not dead to the cluster yet, so the counts say nothing about it.
    Unnoticed,
    /// Chunks are counted, copied or about to be.
    Working,
    /// No copy can be made, for this reason.
    Blocked(String),
    /// Every chunk has all its replicas.
    Whole,
}

impl Stage {
    fn of(view: &View, victims: &[Node]) -> Stage {
        let known = |victim: &Node| view.datanode(&victim.address);
        let is_excused =
            |victim: &&Node| known(victim).is_some_and(|it| it.admin() == AdminState::Maintenance);
        if let Some(victim) = victims.iter().find(is_excused) {
            let cause = format!("{} is in maintenance (`cairn node recommission` ends it)", victim.name);
            return Stage::Blocked(missing_first(view, cause));
        }
        if victims.iter().filter_map(known).any(|node| node.liveness() != Liveness::Dead) {
            return Stage::Unnoticed;
        }

        // The replicas of a silent datanode still count, and a new leader knows of no room on it.
        let is_judged = |node: &DatanodeInfo| matches!(node.liveness(), Liveness::Live | Liveness::Dead);
        let Some(repair) = view.status.repair else { return Stage::Working };
        if repair.counting || repair.in_flight > 0 || !view.status.datanodes.iter().all(is_judged) {
            return Stage::Working;
        }
        match under_replicated(&repair) {
            0 if repair.missing == 0 => Stage::Whole,
            0 => Stage::Blocked(missing(repair.missing)),
            left if repair.paused || repair.lack_datanodes + repair.lack_space >= left => {
                let obstacle = repair_obstacle(&view.status);
                obstacle.map_or(Stage::Working, |cause| Stage::Blocked(missing_first(view, cause)))
            }
            _ => Stage::Working,
        }
    }
}

fn missing(chunks: u64) -> String {
    format!("no replica is left of {}", counted(chunks, "chunk"))
}

/// Puts missing chunks before another cause, because they make files unreadable.
fn missing_first(view: &View, cause: String) -> String {
    match view.status.repair.unwrap_or_default().missing {
        0 => cause,
        chunks => format!("{}; {cause}", missing(chunks)),
    }
}

/// What is known of a repair so far. Its times count from the kill.
#[derive(Debug)]
struct Progress {
    course: Course,
    stage: Stage,
    stage_since: Duration,
    /// The repair can begin right after this, long before the next view shows it.
    last_unnoticed: Duration,
    last_advance: Duration,
    /// The leader's count of copied bytes in the last view.
    counter: Option<u64>,
    /// The address of the leader in the last view.
    leader: Option<String>,
    /// The chunks that lacked a replica or a part in the last view.
    chunks_left: u64,
    /// The most that did in any view.
    most_chunks_left: u64,
}

impl Progress {
    fn new(before: Option<&ClusterStatus>) -> Progress {
        Progress {
            course: Course::default(),
            stage: Stage::Unnoticed,
            stage_since: Duration::ZERO,
            last_unnoticed: Duration::ZERO,
            last_advance: Duration::ZERO,
            counter: before.and_then(|status| status.repair).map(|repair| repair.bytes_copied),
            leader: before.and_then(leader_address).map(String::from),
            chunks_left: 0,
            most_chunks_left: 0,
        }
    }

    /// Takes in a view. Returns the course once the repair is over, and fails once it cannot finish.
    fn step(&mut self, view: &View, victims: &[Node], now: Duration) -> Result<Option<Course>> {
        self.count_bytes(view, now);
        self.count_chunks(view, now);
        self.enter(Stage::of(view, victims), now);

        let is_steady = now - self.stage_since >= STEADY_TIME;
        match &self.stage {
            Stage::Whole if is_steady => {
                Ok(Some(Course { repaired: self.stage_since - self.last_unnoticed, ..self.course }))
            }
            Stage::Blocked(cause) if is_steady => {
                bail!("the repair cannot finish: {cause}; see `cairn status`")
            }
            _ if now - self.last_advance > patience(view) => {
                let cause = format!("nothing was copied for {}", output::duration(now - self.last_advance));
                bail!("the repair stands still: {}; see `cairn status`", missing_first(view, cause))
            }
            _ => Ok(None),
        }
    }

    fn count_bytes(&mut self, view: &View, now: Duration) {
        let counter = view.status.repair.unwrap_or_default().bytes_copied;
        // A new leader counts from 0.
        let copied =
            self.counter.replace(counter).map_or(0, |last| counter.checked_sub(last).unwrap_or(counter));
        self.course.bytes += copied;

        // The wait for a datanode with much data ends by itself.
        if copied > 0 || view.status.datanodes.iter().any(|node| node.awaited_ms > 0) {
            self.last_advance = now;
        }
    }

    /// The leader counts no bytes for the rebuild of a stripe, so only the number of chunks shows its progress.
    fn count_chunks(&mut self, view: &View, now: Duration) {
        let Some(repair) = view.status.repair.filter(|repair| !repair.counting) else { return };
        let left = under_replicated(&repair);
        if left < self.chunks_left {
            self.last_advance = now;
        }
        self.chunks_left = left;
        self.most_chunks_left = self.most_chunks_left.max(left);
    }

    /// Returns the number of full cells of the bar.
    fn cells(&self, bytes_left: u64) -> u64 {
        let (done, left) = match bytes_left {
            0 => (self.most_chunks_left - self.chunks_left, self.chunks_left),
            _ => (self.course.bytes, bytes_left),
        };
        done * BAR_CELLS / (done + left).max(1)
    }

    fn enter(&mut self, stage: Stage, now: Duration) {
        // A new leader judges the victims again, which is not their first death.
        if self.course.noticed.is_zero() {
            match stage {
                Stage::Unnoticed => self.last_unnoticed = now,
                _ => self.course.noticed = now,
            }
        }
        if stage != self.stage {
            (self.stage, self.stage_since) = (stage, now);
        }
    }

    /// Notes who leads. Returns its address if another namenode led before.
    fn note_leader<'a>(&mut self, status: &'a ClusterStatus) -> Option<&'a str> {
        let address = leader_address(status)?;
        self.leader.replace(address.into()).is_some_and(|last| last != address).then_some(address)
    }

    /// Says when the victims died, if a view has shown them alive.
    fn death(&self) -> String {
        match self.last_unnoticed {
            Duration::ZERO => "dead to the cluster already".into(),
            _ => {
                format!("dead to the cluster after {}; repair begins", output::duration(self.course.noticed))
            }
        }
    }
}

fn leader_address(status: &ClusterStatus) -> Option<&str> {
    status.namenodes.iter().find(|node| node.leader).map(|node| node.address.as_str())
}

/// Returns the longest time without a finished copy: a death has to be noticed, and a datanode shares its rate between
/// a few chunks.
fn patience(view: &View) -> Duration {
    let dead_after = Duration::from_millis(in_force(&view.settings, DEAD_AFTER_MS).unwrap_or(0));
    let chunk_bytes = view.status.fs.as_ref().map_or(0, |stats| stats.chunk_size);
    let copying = in_force(&view.settings, REPAIR_RATE).and_then(|rate| (4 * chunk_bytes).checked_div(rate));
    REPAIR_TIMEOUT + dead_after + Duration::from_secs(copying.unwrap_or(0))
}

/// The repair of the datanodes that were just killed.
pub struct Watch {
    dir: PathBuf,
    victims: Vec<Node>,
    namenodes: Vec<Node>,
    progress: Progress,
    has_shown_death: bool,
    cells_shown: Option<u64>,
}

impl Watch {
    /// Prepares to follow the datanodes among these nodes. `before`: the status before the kill, if there is one.
    pub fn new(cluster: &LocalCluster, names: &[String], before: Option<&ClusterStatus>) -> Watch {
        let victims = cluster.layout.of_role(Role::Datanode).filter(|node| names.contains(&node.name));
        Watch {
            dir: cluster.dir().to_owned(),
            victims: victims.cloned().collect(),
            namenodes: cluster.layout.of_role(Role::Namenode).cloned().collect(),
            progress: Progress::new(before),
            has_shown_death: false,
            cells_shown: None,
        }
    }

    /// Whether there is a datanode to follow.
    pub fn has_victims(&self) -> bool {
        !self.victims.is_empty()
    }

    /// Shows the repair until every chunk has all its replicas again. Fails once that cannot happen.
    pub async fn follow(mut self, client: &Cluster, console: &mut Console) -> Result<Course> {
        let course = self.poll(client, console).await.inspect_err(|_| console.end_progress())?;
        console.print_line(&match course.bytes {
            // A rebuild of stripes can begin and end between two views.
            0 if self.progress.most_chunks_left == 0 => "healed: every chunk has all its replicas".into(),
            0 => format!(
                "healed: every chunk has all its replicas again, after {}",
                output::duration(course.repaired)
            ),
            bytes => format!(
                "healed: every chunk has all its replicas again, {} copied in {} ({}/s)",
                output::size(bytes),
                output::duration(course.repaired),
                output::size(rate(bytes, course.repaired))
            ),
        });
        Ok(course)
    }

    async fn poll(&mut self, client: &Cluster, console: &mut Console) -> Result<Course> {
        let killed = Instant::now();
        loop {
            // With the settings each time: `patience` depends on a rate that a user may change meanwhile.
            let view = View::of(client).await.context(NO_LEADER)?;
            self.check_victims_stopped()?;
            self.show_new_leader(&view.status, console);
            if let Some(course) = self.progress.step(&view, &self.victims, killed.elapsed())? {
                return Ok(course);
            }
            self.show(&view, console);
            tokio::time::sleep(PROGRESS_INTERVAL).await;
        }
    }

    fn check_victims_stopped(&self) -> Result<()> {
        let layout = ClusterSpec::read(&self.dir)?;
        for Node { name, .. } in &self.victims {
            if alive(&self.dir, layout.node(name)?) {
                bail!("the repair cannot finish: {name} was started again; see `cairn status`");
            }
        }
        Ok(())
    }

    fn show(&mut self, view: &View, console: &mut Console) {
        match &self.progress.stage {
            Stage::Unnoticed => {
                let known = self.victims.iter().filter_map(|victim| view.datanode(&victim.address));
                let silence = output::span(known.map(|node| node.last_heard_ms).min().unwrap_or(0));
                console.progress(&format!("waiting for the cluster to notice: it was heard {silence} ago"));
            }
            Stage::Blocked(cause) => console.progress(cause),
            Stage::Working | Stage::Whole => {
                self.show_death(console);
                self.show_repair(&view.status, console);
            }
        }
    }

    fn show_new_leader(&mut self, status: &ClusterStatus, console: &mut Console) {
        let Some(address) = self.progress.note_leader(status) else { return };
        let node = self.namenodes.iter().find(|node| node.address == address);
        let name = node.map_or(address, |node| &node.name);
        console.print_line(&format!("{name} is the new leader; it counts the chunks again"));
    }

    fn show_death(&mut self, console: &mut Console) {
        if std::mem::replace(&mut self.has_shown_death, true) {
            return;
        }
        let names = Vec::from_iter(self.victims.iter().map(|victim| victim.name.as_str()));
        let verb = if names.len() == 1 { "is" } else { "are" };
        console.print_line(&format!("{} {verb} {}", names.join(", "), self.progress.death()));
    }

    /// Shows the copies in flight, and a bar whenever it has more cells than before.
    fn show_repair(&mut self, status: &ClusterStatus, console: &mut Console) {
        let summary = Summary::of(status);
        let Some(repair) = summary.repair.as_ref().filter(|repair| repair.state == RepairState::Copying)
        else {
            console.progress(&format!("repair {}", summary.repair_text()));
            return;
        };

        let cells = self.progress.cells(repair.bytes_left);
        if self.cells_shown < Some(cells) {
            self.cells_shown = Some(cells);
            let bar = String::from_iter((0..BAR_CELLS).map(|cell| if cell < cells { '#' } else { '.' }));
            console.print_line(&format!("{bar} {}", repair.text));
        }

        let routes = Vec::from_iter(status.copies.iter().map(|copy| summary.route(copy)));
        // Under a low limit, most views fall between two copies.
        console.progress(&match routes.is_empty() {
            true => repair.text.clone(),
            false => format!("copying {}", routes.join(" ")),
        });
    }
}

/// Returns bytes per second.
pub fn rate(bytes: u64, span: Duration) -> u64 {
    let seconds = span.as_secs_f64();
    if seconds > 0.0 { (bytes as f64 / seconds) as u64 } else { 0 }
}

#[cfg(test)]
mod tests {
    use cairn_engine::fs::{FsStats, NamenodeInfo, RepairInfo, SettingInfo};

    use super::*;

    /// Returns a view in which dn1, the victim, is dead and dn2 is live.
    fn view(repair: RepairInfo) -> View {
        let datanode = |node, liveness: Liveness| DatanodeInfo {
            node,
            address: format!("dn{node}"),
            liveness: liveness.into(),
            ..DatanodeInfo::default()
        };
        let datanodes = vec![datanode(1, Liveness::Dead), datanode(2, Liveness::Live)];
        let status = ClusterStatus { datanodes, repair: Some(repair), ..ClusterStatus::default() };
        View { status, settings: Vec::new() }
    }

    fn whole() -> RepairInfo {
        RepairInfo::default()
    }

    fn lacking() -> RepairInfo {
        RepairInfo { under_replicated: 3, ..whole() }
    }

    fn with_datanode(index: usize, change: impl FnOnce(&mut DatanodeInfo)) -> View {
        let mut view = view(whole());
        change(&mut view.status.datanodes[index]);
        view
    }

    /// Shows one view a second, and returns the first result.
    fn result<'a>(views: impl IntoIterator<Item = &'a View>) -> Option<Result<Course, String>> {
        let (mut progress, victims) = (Progress::new(None), [Node::new("dn1", Role::Datanode, "dn1", "")]);
        views.into_iter().zip(1..).find_map(|(view, second)| {
            let step = progress.step(view, &victims, Duration::from_secs(second));
            step.map_err(|error| error.to_string()).transpose()
        })
    }

    fn failure(view: &View) -> String {
        result(vec![view; 1000]).expect("an end").expect_err("no success")
    }

    #[test]
    fn counts_that_may_be_too_low_are_no_success_and_no_endless_wait() {
        for view in [
            with_datanode(0, |victim| victim.set_liveness(Liveness::Live)),
            with_datanode(0, |victim| victim.set_liveness(Liveness::Unknown)),
            with_datanode(1, |other| other.set_liveness(Liveness::Suspect)),
            view(RepairInfo { counting: true, ..whole() }),
            view(RepairInfo { in_flight: 1, ..lacking() }),
            view(RepairInfo { lack_space: 2, ..lacking() }),
        ] {
            assert!(failure(&view).contains("stands still"), "{view:?}");
        }
    }

    #[test]
    fn a_repair_that_cannot_finish_names_its_obstacle() {
        for (view, cause) in [
            (view(RepairInfo { lack_datanodes: 3, ..lacking() }), "only 1 datanode"),
            (view(RepairInfo { lack_space: 3, ..lacking() }), "no datanode has space"),
            (view(RepairInfo { missing: 3, ..lacking() }), "no replica is left of 3 chunks"),
            (view(RepairInfo { paused: true, ..lacking() }), "paused"),
            (with_datanode(0, |victim| victim.set_admin(AdminState::Maintenance)), "dn1 is in maintenance"),
        ] {
            let printed = failure(&view);
            assert!(printed.contains("cannot finish") && printed.contains(cause), "{printed}");
        }
    }

    #[test]
    fn missing_chunks_come_before_any_other_cause() {
        let lost = RepairInfo { under_replicated: 5, missing: 2, ..whole() };
        let mut excused = view(lost);
        excused.status.datanodes[0].set_admin(AdminState::Maintenance);
        for (view, cause) in [
            (view(RepairInfo { lack_datanodes: 3, ..lost }), "3 chunks want"),
            (view(lost), "nothing was copied"),
            (excused, "dn1 is in maintenance"),
        ] {
            let printed = failure(&view);
            assert!(printed.contains(&format!(": no replica is left of 2 chunks; {cause}")), "{printed}");
        }
    }

    #[test]
    fn only_a_death_that_was_watched_has_a_time() {
        let death = |stages: &[Stage]| {
            let mut progress = Progress::new(None);
            for (stage, second) in stages.iter().zip(1..) {
                progress.enter(stage.clone(), Duration::from_secs(second));
            }
            progress.death()
        };
        assert_eq!(death(&[Stage::Working]), "dead to the cluster already");
        assert!(death(&[Stage::Unnoticed, Stage::Working]).starts_with("dead to the cluster after 2"));
    }

    #[test]
    fn each_change_of_the_leader_is_news_once() {
        let statuses = ["nn1", "nn1", "nn2", "nn2"].map(|address| ClusterStatus {
            namenodes: vec![NamenodeInfo { address: address.into(), leader: true, ..Default::default() }],
            ..ClusterStatus::default()
        });
        let mut progress = Progress::new(None);
        let news = statuses.each_ref().map(|status| progress.note_leader(status));
        assert_eq!(news, [None, None, Some("nn2"), None]);
        assert_eq!(Progress::new(Some(&statuses[0])).note_leader(&statuses[2]), Some("nn2"));
    }

    #[test]
    fn a_result_of_one_moment_does_not_count_and_bytes_add_up_over_leaders() {
        let alive = with_datanode(0, |victim| victim.set_liveness(Liveness::Suspect));
        let (early, blocked) = (view(whole()), view(RepairInfo { lack_space: 3, ..lacking() }));
        let copying = view(RepairInfo { bytes_copied: 50, ..lacking() });
        let new_leader = view(RepairInfo { bytes_copied: 20, ..whole() });

        let course = result([&alive, &early, &blocked, &copying, &new_leader, &new_leader, &new_leader]);
        let [noticed, repaired] = [2, 4].map(Duration::from_secs);
        assert_eq!(course, Some(Ok(Course { noticed, repaired, bytes: 70 })));
    }

    #[test]
    fn a_rebuild_that_counts_no_bytes_is_progress() {
        let views = Vec::from_iter(
            (1..=400).rev().map(|left| view(RepairInfo { under_replicated: left, ..whole() })),
        );
        assert_eq!(result(&views), None);

        let mut progress = Progress::new(None);
        views[..=200].iter().for_each(|view| progress.count_chunks(view, Duration::ZERO));
        assert_eq!(progress.cells(0), BAR_CELLS / 2);
    }

    #[test]
    fn a_wait_that_the_settings_explain_is_no_standstill() {
        let mut slow = view(RepairInfo { in_flight: 1, ..lacking() });
        slow.status.fs = Some(FsStats { chunk_size: 64 << 20, ..FsStats::default() });
        slow.settings =
            vec![SettingInfo { name: REPAIR_RATE.into(), value: 512 << 10, ..Default::default() }];
        assert_eq!(result(vec![&slow; 300]), None);

        let mut awaited = view(RepairInfo { waiting: 3, ..lacking() });
        awaited.status.datanodes[0].awaited_ms = 1;
        assert_eq!(result(vec![&awaited; 300]), None);
    }
}
