//! `cairn kubernetes repair`: replaces outdated pods that do not serve. It runs in a pod of its own and talks only to
//! Kubernetes, so corrected values take effect without a leader.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use clap::Args;

use super::News;
use super::api::Api;
use super::rollout::{self, Pod};

/// Time between two rounds.
const INTERVAL: Duration = Duration::from_secs(5);
/// Rounds for which a running pod may be unready, as during an election.
const PATIENCE: u32 = 12;

/// Arguments of `cairn kubernetes repair`.
#[derive(Args)]
pub struct Repair {
    /// The StatefulSets, that of the namenodes first
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', required = true)]
    stateful_sets: Vec<String>,
}

/// Returns only if it cannot begin.
pub async fn run(args: Repair) -> Result<()> {
    let (api, mut news, mut unready) = (Api::of_pod()?, News::default(), Unready::default());
    loop {
        let round = async {
            let pods = rollout::pods_of(&api, &args.stateful_sets).await?;
            for pod in unready.choose(&pods) {
                api.delete(&pod.name, &pod.uid).await?;
                tracing::info!(pod = pod.name, "outdated pod deleted: it does not serve");
            }
            Ok(())
        };
        news.tell("pods not repaired", &round.await);
        tokio::time::sleep(INTERVAL).await;
    }
}

/// The number of consecutive rounds in which each outdated pod was not ready, by its uid.
#[derive(Default)]
struct Unready(BTreeMap<String, u32>);

impl Unready {
    /// Counts a round, and returns the pods to delete.
    fn choose<'a>(&mut self, pods: &'a [Pod]) -> Vec<&'a Pod> {
        let broken = pods.iter().filter(|pod| pod.is_outdated && !pod.is_ready);
        let (running, mut chosen): (Vec<&Pod>, Vec<&Pod>) = broken.partition(|pod| pod.runs);
        self.0 =
            running.iter().map(|pod| (pod.uid.clone(), self.0.get(&pod.uid).unwrap_or(&0) + 1)).collect();
        if let Some(pod) = running.into_iter().find(|pod| self.0[&pod.uid] > PATIENCE) {
            // The others may only be waiting for this one.
            self.0.clear();
            chosen.push(pod);
        }
        chosen
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `states`: a word for each pod, with `o` if it is outdated, `u` if it runs, and `r` if it is ready.
    fn round(unready: &mut Unready, states: &str) -> String {
        let pod = |(number, state): (usize, &str)| Pod {
            name: number.to_string(),
            uid: number.to_string(),
            is_outdated: state.contains('o'),
            runs: state.contains('u'),
            is_ready: state.contains('r'),
        };
        let pods = Vec::from_iter(states.split(' ').enumerate().map(pod));
        unready.choose(&pods).iter().map(|pod| pod.name.as_str()).collect()
    }

    #[test]
    fn only_outdated_pods_that_do_not_run_are_replaced_at_once() {
        assert_eq!(round(&mut Unready::default(), "o our - ou o"), "04");
    }

    #[test]
    fn running_pods_are_replaced_one_at_a_time_if_they_stay_unready() {
        let mut unready = Unready::default();
        for (waiting, then, chosen) in
            [("ou ou", "our our", ""), ("ou ou", "ou ou", "0"), ("u ou", "u ou", "1")]
        {
            (0..PATIENCE).for_each(|_| assert_eq!(round(&mut unready, waiting), ""));
            assert_eq!(round(&mut unready, then), chosen);
        }
    }
}
