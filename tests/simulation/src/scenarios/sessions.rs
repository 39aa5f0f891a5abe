//! What the leader keeps for a client that it cannot reach: leases, open files and outcomes.

use cairn_engine::fs;
use futures::FutureExt;

use super::actor::{Actor, new_file};
use super::{Outcome, pause};
use crate::client::{at, root};
use crate::cluster::stage::Stage;
use crate::event;
use crate::invariants::one_leader::{channel, is_answered};
use crate::network::LinkSpeed;
use crate::nodes::namenode::LEASE_MS;

pub async fn the_delegation_of_a_tree_ends_the_leases_on_its_files(stage: &Stage) -> Outcome {
    let (owner, holder) = (Actor::new(stage).await?, Actor::new(stage).await?);
    let tree = owner.make_directory("tree").await?;
    let file = owner.create(&root(), new_file("tree/file", 1, 0)).await?.attr.unwrap_or_default();
    let (cred, by_number) = (root(), fs::NodeRef { inode: file.inode, ..Default::default() });
    let stat = || holder.stat(&cred, by_number.clone(), false);
    stat().await?;
    ensure!(stat().now_or_never().is_some(), "the client has got no lease");

    let request = fs::DelegateTree { inodes: vec![tree.inode], ..Default::default() };
    owner.mutate(&cred, fs::mutation::Op::DelegateTree(request)).await?;
    ensure!(stat().now_or_never().is_none(), "a client has a lease in another one's delegation");
    Ok(())
}

pub async fn a_client_that_is_cut_off_stops_using_its_leases(stage: &Stage) -> Outcome {
    let writer = Actor::new(stage).await?;
    let holder = lease_name(stage, &writer).await?;
    stage.separate(holder.place, &stage.namenodes);
    remove_leased_name(&writer, &holder).await
}

pub async fn a_leader_that_steps_down_waits_for_its_leases(stage: &Stage) -> Outcome {
    let (writer, admin) = (Actor::new(stage).await?, Actor::new(stage).await?);
    let group = admin.group().await?;
    let holder = lease_name(stage, &writer).await?;
    stage.separate(holder.place, &stage.namenodes);
    let transfer = async {
        // By then the removal is in the log, and its answer has to wait for the holder.
        pause(30).await;
        admin.transfer_leadership(&group).await
    };
    tokio::try_join!(remove_leased_name(&writer, &holder), transfer).map(drop)
}

pub async fn a_new_leader_waits_for_the_leases_of_the_old_one(stage: &Stage) -> Outcome {
    let writer = Actor::new(stage).await?;
    let group = writer.group().await?;
    // The election and the removal have to fit into one lease: links are fast, and the lease is renewed until the transfer.
    stage.net.set_default_speed(LinkSpeed { max_latency_ns: 0, ..LinkSpeed::default() });
    let holder = lease_name(stage, &writer).await?;
    tokio::select! {
        transferred = writer.transfer_leadership(&group) => transferred?,
        () = async { while holder.status().await.is_ok() {} } => {}
    }
    stage.separate(holder.place, &stage.namenodes);
    // A writer that came too early would back off.
    let successor = channel(&group.successor.address, stage.new_place().1.network);
    while !is_answered(successor.clone()).await {}
    remove_leased_name(&writer, &holder).await
}

/// Returns a client that has just got a lease on a name.
async fn lease_name(stage: &Stage, writer: &Actor) -> Outcome<Actor> {
    writer.make_directory("leased").await?;
    let holder = Actor::new(stage).await?;
    holder.exists("leased").await?;
    ensure!(uses_lease(&holder), "the client has got no lease");
    Ok(holder)
}

async fn remove_leased_name(writer: &Actor, holder: &Actor) -> Outcome {
    writer.rmdir(&root(), at("leased")).await?;
    event!("the name is removed");
    ensure!(!uses_lease(holder), "a client sees a name whose removal is acknowledged");
    Ok(())
}

fn uses_lease(holder: &Actor) -> bool {
    matches!(holder.exists("leased").now_or_never(), Some(Ok(true)))
}

pub async fn a_new_leader_keeps_the_open_files_of_a_silent_client(stage: &Stage) -> Outcome {
    let (holder, other) = (Actor::new(stage).await?, Actor::new(stage).await?);
    let inode = other.write(new_file("open", 3, 0), 100).await?.inode();
    ensure!(holder.open_file(inode).await?.is_some(), "the file cannot be opened by a query");
    other.unlink(&root(), at("open")).await?;
    let group = other.group().await?;
    stage.separate(holder.place, &stage.namenodes);
    other.transfer_leadership(&group).await?;
    while other.group().await?.term == group.term {}
    // The new leader looks for files without names, while the holder's session still lasts.
    pause(LEASE_MS / 2).await;
    let by_number = cairn_engine::fs::NodeRef { inode, ..Default::default() };
    let found = other.stat(&root(), by_number, false).await;
    ensure!(found.is_ok(), "a file was deleted while it was open: {found:?}");
    Ok(())
}

pub async fn a_mutation_whose_answer_is_lost_runs_once(stage: &Stage) -> Outcome {
    let (client, observer) = (Actor::new(stage).await?, Actor::new(stage).await?);
    let leader = client.group().await?.leader;
    stage.net.cut(leader, client.place);
    let lose_answer = async {
        while !observer.exists("once").await? {
            pause(20).await;
        }
        stage.net.reset(leader, client.place, 100);
        stage.net.heal_all();
        Ok(())
    };
    let (made, lost) = tokio::join!(client.make_directory("once"), lose_answer);
    ensure!(made.is_ok(), "the repeated mutation is rejected: {made:?}");
    lost
}

pub async fn a_mutation_that_arrives_after_its_session_is_rejected(stage: &Stage) -> Outcome {
    let client = Actor::new(stage).await?;
    stage.separate(client.place, &stage.namenodes);
    let reconnect = async {
        pause(2 * LEASE_MS).await;
        stage.net.heal_all();
    };
    let (made, ()) = tokio::join!(client.make_directory("late"), reconnect);
    let exists = Actor::new(stage).await?.exists("late").await?;
    ensure!(made.is_err() && !exists, "an expired session has made a directory");
    Ok(())
}
