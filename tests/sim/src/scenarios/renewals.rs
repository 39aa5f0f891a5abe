//! Leases that the leader renews for clients that change one directory.

use cairn_engine::{Config, fs};
use futures::FutureExt;

use super::actor::{Actor, new_file};
use super::{Outcome, pause};
use crate::client::{at, config, root};
use crate::cluster::stage::Stage;

pub async fn two_writers_know_their_directory_without_queries(stage: &Stage) -> Outcome {
    let [one, two] = two_writers(stage).await?;
    let rename = fs::Rename { from: Some(at("0")), to: Some(at("moved")), mode: 0 };
    one.rename(&root(), rename).await?;
    for client in [&one, &two] {
        ensure!(leased(client, "") == Some(true), "the lease on the directory was not renewed");
        ensure!(leased(client, "unused") == Some(false), "a client does not know all names");
        ensure!(leased(client, "0") == Some(false), "a client does not know that a name is gone");
        ensure!(client.exists("moved").await?, "stale read: a new name was not found");
    }

    // Changes that overlap.
    for round in 0..20 {
        tokio::try_join!(
            create_and_find(&one, &two, format!("a{round}")),
            create_and_find(&two, &one, format!("b{round}"))
        )?;
    }
    Ok(())
}

pub async fn a_directory_is_delegated_only_when_the_other_writer_has_stopped(stage: &Stage) -> Outcome {
    let other = Actor::new(stage).await?;
    let directory = other.make_directory("d").await?.inode;
    let (place, env) = stage.new_place();
    let usual = config("eager", &stage.addresses, env);
    let eager =
        Actor::with_config(place, Config { delegate: true, delegate_existing: true, ..usual }).await?;
    eager.request_lease_renewals();

    let (cred, node) = (root(), |name: String| fs::NodeRef { inode: directory, path: name.into() });
    let create = async |name: String| {
        let _ = eager.stat(&cred, node(name.clone()), false).await;
        eager.create(&cred, fs::CreateFile { at: Some(node(name)), ..new_file("", 1, 0) }).await
    };
    for number in 0..10 {
        create(format!("shared{number}")).await?;
        ensure!(!eager.is_own(directory), "a directory that another client changes is delegated");
        other.create(&cred, new_file(&format!("d/other{number}"), 1, 0)).await?;
    }

    pause(1_100).await;
    for number in 0..5 {
        create(format!("alone{number}")).await?;
    }
    ensure!(eager.is_own(directory), "the directory is not delegated to its only writer");
    Ok(())
}

pub async fn a_renewal_shows_no_change_that_a_reader_may_not_know(stage: &Stage) -> Outcome {
    let reader = Actor::new(stage).await?;
    let [one, two] = two_writers(stage).await?;
    reader.exists("0").await?;
    stage.separate(reader.place, &stage.namenodes);

    let cred = root();
    let watch = async {
        for _ in 0..100 {
            pause(5).await;
            if leased(&two, "0") == Some(false) && leased(&reader, "0") == Some(true) {
                return true;
            }
        }
        false
    };
    let (removed, has_returned) = tokio::join!(one.unlink(&cred, at("0")), watch);
    ensure!(!has_returned, "stale read: a client has a name after another one has seen its removal");
    Ok(removed?)
}

/// Returns two clients that have created the files `0` to `11` in turns, each after a lookup.
async fn two_writers(stage: &Stage) -> Outcome<[Actor; 2]> {
    let writers = [Actor::new(stage).await?, Actor::new(stage).await?];
    for writer in &writers {
        writer.request_lease_renewals();
    }
    for number in 0..12_usize {
        let writer = &writers[number % 2];
        let name = number.to_string();
        writer.exists(&name).await?;
        writer.create(&root(), new_file(&name, 1, 0)).await?;
    }
    Ok(writers)
}

async fn create_and_find(writer: &Actor, reader: &Actor, name: String) -> Outcome {
    writer.create(&root(), new_file(&name, 1, 0)).await?;
    ensure!(reader.exists(&name).await?, "stale read: {name} was not found");
    Ok(())
}

/// Returns whether a name exists, if the client knows that without a query.
fn leased(client: &Actor, name: &str) -> Option<bool> {
    client.exists(name).now_or_never()?.ok()
}
