//! `cairn cluster kill`: kills nodes, says what they held, and can follow the repair.

use std::time::Duration;

use anyhow::{Context, Result};
use cairn_cli::output;
use cairn_engine::fs::{DatanodeInfo, Liveness};
use cairn_namenode::Countdown;
use cairn_ops::health::counted;
use nix::sys::signal::Signal;
use tokio::time::{Instant, sleep, timeout_at};

use super::console::Console;
use super::local::LocalCluster;
use super::ready::{self, CHECK_INTERVAL, View};
use super::spec::{Node, Role};
use super::watch::{NO_LEADER, Watch};
use super::{note, repair_rate};

/// Longest time by which the question to the leader delays a kill.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(1);
/// Time without a leader after which `--watch` gives up; many elections long.
const LEADER_TIMEOUT: Duration = Duration::from_secs(20);

/// Kills the nodes. It reports on stderr, because scripts count on an empty stdout.
pub async fn kill(cluster: LocalCluster, names: &[String]) -> Result<()> {
    let view = ask_leader(&cluster, names, Reports::Latest).await;
    end_all(&cluster, names, view, note)
}

/// Kills the nodes, and follows the repair of the datanodes among them, also of those that did not run.
pub async fn kill_and_watch(cluster: LocalCluster, names: &[String]) -> Result<()> {
    let view = ask_leader(&cluster, names, Reports::Fresh).await;
    let watch = Watch::new(&cluster, names, view.as_ref().map(|view| &view.status));
    let mut console = Console::new();
    let was_answered = view.is_some();
    end_all(&cluster, names, view, |line| console.print_line(&line))?;
    if !watch.has_victims() {
        return Ok(());
    }

    // Other commands must be able to start and kill nodes meanwhile.
    let (dir, layout) = (cluster.dir().to_owned(), cluster.layout.clone());
    drop(cluster);
    let client = ready::connect(&dir, &layout, LEADER_TIMEOUT).await.context(NO_LEADER)?;
    if !was_answered {
        let view = View::of(&client).await.context(NO_LEADER)?;
        for name in names {
            if let Some(known) = view.datanode(&layout.node(name)?.address).filter(|known| known.replicas > 0)
            {
                console.print_line(&format!("{name} {}", held(known)));
            }
        }
    }
    watch.follow(&client, &mut console).await.map(drop)
}

/// Which reports of the datanodes the number of their replicas is taken from.
#[derive(Clone, Copy, PartialEq)]
enum Reports {
    /// Those that the leader has. They lack what was written since the last heartbeat.
    Latest,
    /// The next ones, if they arrive in time.
    Fresh,
}

/// Returns the leader's view before the kill, if it matters and comes in time.
async fn ask_leader(cluster: &LocalCluster, names: &[String], reports: Reports) -> Option<View> {
    let victims = running(cluster, names);
    if !victims.iter().any(|node| node.role.has_data()) {
        return None;
    }

    let (began, mut latest) = (Instant::now(), None);
    let asking = async {
        let client = ready::connect(cluster.dir(), &cluster.layout, QUESTION_TIMEOUT).await.ok()?;
        loop {
            let waited_ms = began.elapsed().as_millis() as u64;
            let view = latest.insert(View::of(&client).await.ok()?);
            if reports == Reports::Latest || longest_silence_ms(view, &victims) <= waited_ms {
                return Some(());
            }
            sleep(CHECK_INTERVAL).await;
        }
    };
    let _ = timeout_at(began + QUESTION_TIMEOUT, asking).await;
    latest
}

fn longest_silence_ms(view: &View, nodes: &[&Node]) -> u64 {
    let datanodes = nodes.iter().filter_map(|node| view.datanode(&node.address));
    datanodes.map(|known| known.last_heard_ms).max().unwrap_or(0)
}

fn running<'a>(cluster: &'a LocalCluster, names: &[String]) -> Vec<&'a Node> {
    cluster.layout.nodes.iter().filter(|node| names.contains(&node.name) && cluster.alive(node)).collect()
}

/// Kills all nodes, and only then reports: a reader that is slow must not delay a kill.
fn end_all(
    cluster: &LocalCluster,
    names: &[String],
    view: Option<View>,
    report: impl FnMut(String),
) -> Result<()> {
    let killed = running(cluster, names);
    names.iter().try_for_each(|name| cluster.end(name, Signal::SIGKILL))?;

    let (running, stopped) = cluster.layout.nodes.iter().partition(|node| cluster.alive(node));
    Aftermath { view, killed, running, stopped }.lines(names).into_iter().for_each(report);
    Ok(())
}

fn held(known: &DatanodeInfo) -> String {
    format!("held {}, {}", counted(known.replicas, "replica"), output::size(known.used))
}

/// A cluster right after a kill.
struct Aftermath<'a> {
    /// The leader's view before it; `None` if none has answered.
    view: Option<View>,
    killed: Vec<&'a Node>,
    running: Vec<&'a Node>,
    /// The nodes that do not run, with the killed ones.
    stopped: Vec<&'a Node>,
}

impl Aftermath<'_> {
    /// Returns a line for each of the named nodes, and what slows their repair.
    fn lines(&self, names: &[String]) -> Vec<String> {
        let named = self.stopped.iter().filter(|node| names.contains(&node.name));
        let mut lines = Vec::from_iter(named.map(|node| format!("{} {}", node.name, self.effect(node))));
        if self.killed.iter().any(|node| node.role == Role::Datanode) {
            lines.extend(self.view.as_ref().and_then(|view| repair_rate::slow_motion(&view.settings)));
        }
        lines
    }

    fn effect(&self, node: &Node) -> String {
        let start = format!("`cairn cluster start {}` starts it", node.name);
        if !self.killed.iter().any(|killed| killed.name == node.name) {
            return format!("was not running; {start}");
        }
        match (node.role, &self.view) {
            (Role::Mount, _) => format!("is killed, with any writes that it had not committed; {start}"),
            (Role::Hdfs | Role::S3, _) => format!("was a gateway, and held no replicas; {start}"),
            (_, None) => "is killed; no leader answered within a second, so its effect is not known".into(),
            (Role::Namenode, Some(view)) => self.effect_of_namenode(view, node),
            (Role::Datanode, Some(view)) => match view.datanode(&node.address) {
                Some(known) => self.effect_of_datanode(view, known),
                None => "had not joined the cluster; there is nothing to repair".into(),
            },
        }
    }

    fn effect_of_namenode(&self, view: &View, node: &Node) -> String {
        let leads = view.status.namenodes.iter().any(|known| known.leader && known.address == node.address);
        let role = if leads { "the leader" } else { "not the leader" };
        let outlook = match (self.has_majority(view), leads) {
            (false, _) => "the cluster stands still until a majority of the namenodes runs",
            (true, true) => "the others elect a new one",
            (true, false) => "a majority of the namenodes still runs",
        };
        format!("was {role}; {outlook}")
    }

    fn effect_of_datanode(&self, view: &View, known: &DatanodeInfo) -> String {
        if known.replicas == 0 {
            return "held no replicas at its last heartbeat".into();
        }
        let held = held(known);
        if !self.has_majority(view) {
            return format!("{held}; repair waits for a majority of the namenodes");
        }

        // The leader still counts on datanodes that were killed a moment ago.
        let mut status = view.status.clone();
        for other in status.datanodes.iter_mut().filter(|other| other.node != known.node) {
            if self.stopped.iter().any(|node| node.address == other.address) {
                other.set_liveness(Liveness::Dead);
            }
        }
        match Countdown::of(&status, &view.settings, known) {
            Some(countdown) => format!("{held}; {countdown}"),
            None => format!("{held}; `cairn status` shows the repair"),
        }
    }

    fn has_majority(&self, view: &View) -> bool {
        let voters = || view.status.namenodes.iter().filter(|known| known.voter);
        let runs = |address: &str| self.running.iter().any(|node| node.address == address);
        2 * voters().filter(|known| runs(&known.address)).count() > voters().count()
    }
}

#[cfg(test)]
mod tests {
    use cairn_engine::fs::{ClusterStatus, FsStats, NamenodeInfo, SettingInfo};

    use super::*;

    /// Each node has its name as its address. nn1 leads, and dn4 is empty.
    fn view() -> View {
        let namenode = |id| NamenodeInfo {
            address: format!("nn{id}"),
            leader: id == 1,
            voter: true,
            ..NamenodeInfo::default()
        };
        let datanode = |node| DatanodeInfo {
            node,
            address: format!("dn{node}"),
            liveness: Liveness::Live.into(),
            replicas: if node == 4 { 0 } else { 7 },
            used: 7 << 20,
            ..DatanodeInfo::default()
        };
        let status = ClusterStatus {
            fs: Some(FsStats { default_replication: 3, ..FsStats::default() }),
            namenodes: (1..=3).map(namenode).collect(),
            datanodes: (1..=4).map(datanode).collect(),
            ..ClusterStatus::default()
        };
        let setting = |name: &str, value| SettingInfo { name: name.into(), value, ..SettingInfo::default() };
        View { status, settings: vec![setting("dead_after_ms", 10_000), setting("suspect_after_ms", 3_000)] }
    }

    /// Returns the report of a kill in a cluster whose gateway s3-2 was stopped before.
    fn report(view: Option<View>, names: &[&str]) -> String {
        let roles = [(Role::Namenode, "nn", 3), (Role::Datanode, "dn", 4), (Role::S3, "s3-", 2)];
        let nodes = Vec::from_iter(roles.into_iter().flat_map(|(role, prefix, count)| {
            (1..=count)
                .map(move |id| format!("{prefix}{id}"))
                .map(move |name| Node::new(&name, role, &name, ""))
        }));
        let names = Vec::from_iter(names.iter().map(|name| name.to_string()));
        let (stopped, running): (Vec<&Node>, _) =
            nodes.iter().partition(|node| names.contains(&node.name) || node.name == "s3-2");
        let killed = stopped.iter().copied().filter(|node| node.name != "s3-2").collect();
        Aftermath { view, killed, running, stopped }.lines(&names).join("\n")
    }

    #[test]
    fn each_kind_of_node_gets_its_own_report() {
        for (name, expected) in [
            ("dn2", "dn2 held 7 replicas, 7.0 MiB; repair begins in 10 s"),
            ("dn4", "dn4 held no replicas at its last heartbeat"),
            ("nn1", "nn1 was the leader; the others elect a new one"),
            ("nn2", "nn2 was not the leader; a majority of the namenodes still runs"),
            ("s3-1", "s3-1 was a gateway, and held no replicas; `cairn cluster start s3-1` starts it"),
            ("s3-2", "s3-2 was not running; `cairn cluster start s3-2` starts it"),
        ] {
            assert_eq!(report(Some(view()), &[name]), expected);
        }
        assert!(report(None, &["dn2"]).starts_with("dn2 is killed; no leader answered"));
    }

    #[test]
    fn nothing_is_promised_that_the_other_victims_prevent() {
        let printed = report(Some(view()), &["dn1", "dn2"]);
        assert_eq!(printed.matches("too few datanodes").count(), 2, "{printed}");

        let printed = report(Some(view()), &["nn1", "nn2", "dn1"]);
        assert!(printed.contains("nn1 was the leader; the cluster stands still"), "{printed}");
        assert!(printed.ends_with("repair waits for a majority of the namenodes"), "{printed}");
    }
}
