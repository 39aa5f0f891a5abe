//! Several append requests that are in flight to each follower.

use tokio::time::Instant;

use super::actor::{Actor, Group};
use super::{Outcome, pause};
use crate::cluster::stage::Stage;

/// Time for which the followers' answers are on their way.
const ANSWER_MS: u64 = 300;
/// Time between the changes of the two clients.
const GAP_MS: u64 = 100;

struct Writers {
    first: Actor,
    second: Actor,
    group: Group,
}

impl Writers {
    /// Connects two clients with sessions, and delays the followers' answers.
    async fn new(stage: &Stage) -> Outcome<Writers> {
        let (first, second) = (Actor::new(stage).await?, Actor::new(stage).await?);
        first.make_directory("a").await?;
        second.make_directory("b").await?;

        let group = first.group().await?;
        stage.delay(&group.followers, &[group.leader], ANSWER_MS);
        Ok(Writers { first, second, group })
    }

    /// Makes two changes that overlap, beside `faults`. Both must be there afterwards.
    async fn change_during(&self, faults: impl Future<Output = ()>) -> Outcome {
        let later = async {
            pause(GAP_MS).await;
            self.second.make_directory("b/new").await
        };
        let (first, second, ()) = tokio::join!(self.first.make_directory("a/new"), later, faults);
        first?;
        second?;

        for path in ["a/new", "b/new"] {
            ensure!(self.first.exists(path).await?, "the acknowledged directory {path} is missing");
        }
        Ok(())
    }
}

pub async fn an_entry_does_not_wait_for_the_answer_to_another(stage: &Stage) -> Outcome {
    let writers = Writers::new(stage).await?;

    let began = Instant::now();
    writers.change_during(async {}).await?;

    let took_ms = began.elapsed().as_millis();
    ensure!(took_ms < u128::from(2 * ANSWER_MS), "two changes take {took_ms} ms, as if in turn");
    Ok(())
}

pub async fn appends_in_flight_are_sent_again_after_a_reset(stage: &Stage) -> Outcome {
    let writers = Writers::new(stage).await?;
    let Group { leader, followers, .. } = &writers.group;

    let reset = async {
        pause(2 * GAP_MS).await;
        followers.iter().for_each(|&follower| stage.net.reset(*leader, follower, 100));
    };
    writers.change_during(reset).await
}

/// The second entry reaches no follower, and the leader dies after the answers to the first.
pub async fn an_answer_acknowledges_no_later_append(stage: &Stage) -> Outcome {
    let writers = Writers::new(stage).await?;
    let Group { leader, followers, .. } = &writers.group;

    let faults = async {
        pause(GAP_MS / 2).await;
        followers.iter().for_each(|&follower| stage.net.cut(*leader, follower));
        pause(2 * ANSWER_MS).await;
        stage.kill(&[*leader]).await;
    };
    writers.change_during(faults).await
}
