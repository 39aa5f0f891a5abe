//! Leases that the leader renews for clients that change one directory.

use cairn_engine::{Config, fs};
use futures::FutureExt;
use futures::future::try_join_all;

use super::actor::{Actor, new_file};
use super::{Outcome, pause};
use crate::client::{at, config, root};
use crate::cluster::stage::Stage;

/// More names than a renewal carries.
const MANY: usize = 1_100;
/// More changes than a client makes before it gets hashes.
const WARM_UP: usize = 20;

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

pub async fn creates_in_a_large_directory_need_no_queries(stage: &Stage) -> Outcome {
    create_many(&Actor::new(stage).await?, "old").await?;
    let writers = two_writers(stage).await?;
    create_in_turns(&writers, "first").await?;
    let queries = create_in_turns(&writers, "second").await?;
    ensure!(queries == 0, "{queries} lookups of new names needed a query");
    Ok(())
}

pub async fn hashes_hide_no_name_of_a_large_directory(stage: &Stage) -> Outcome {
    let third = Actor::new(stage).await?;
    create_many(&third, "old").await?;
    let writers = two_writers(stage).await?;
    let [one, two] = &writers;

    // The hashes are read among changes that overlap.
    for round in 0..WARM_UP {
        tokio::try_join!(
            create_and_find(one, two, format!("a{round}")),
            create_and_find(two, one, format!("b{round}")),
            create_and_find(&third, one, format!("c{round}"))
        )?;
    }
    create_in_turns(&writers, "first").await?;
    check_hashes(one, "old", MANY)?;
    check_hashes(two, "c", WARM_UP)?;

    // Names change while the renewals have stopped.
    for number in 0..WARM_UP {
        let (from, to) = (format!("old{number}"), format!("moved{number}"));
        third.rename(&root(), fs::Rename { from: Some(at(&from)), to: Some(at(&to)), mode: 0 }).await?;
        ensure!(one.exists(&to).await? && !one.exists(&from).await?, "stale read: {from} was not renamed");
    }
    create_in_turns(&writers, "second").await?;
    check_hashes(two, "moved", WARM_UP)?;

    // More of them change than a renewal carries.
    create_many(&third, "new").await?;
    create_and_find(one, two, "last".into()).await?;
    ensure!(one.exists("new999").await?, "stale read: hashes have outlasted changes that they lack");
    create_in_turns(&writers, "third").await?;
    check_hashes(one, "new", MANY)
}

pub async fn hashes_are_only_for_those_who_may_list(stage: &Stage) -> Outcome {
    let (owner, writer) = (Actor::new(stage).await?, Actor::new(stage).await?);
    writer.request_lease_renewals();
    let user = fs::Cred { uid: 1000, gid: 1000, ..Default::default() };
    writer.assume_user(user.clone());
    for (path, mode, may_list) in [("open", 0o777, true), ("blind", 0o733, false)] {
        let mkdir = fs::Mkdir { at: Some(at(path)), mode, ..Default::default() };
        let directory = owner.mkdir(&root(), mkdir).await?.inode;
        create_many(&owner, &format!("{path}/old")).await?;
        let node = |name: String| fs::NodeRef { inode: directory, path: name.into() };
        for number in 0..WARM_UP {
            let _ = writer.stat(&root(), node(number.to_string()), false).await;
            let at = Some(node(number.to_string()));
            let request = fs::CreateFile { at, uid: user.uid, gid: user.gid, ..new_file("", 1, 0) };
            writer.create(&root(), request).await?;
        }
        let has_hashes = writer.stat(&root(), node("unused".into()), false).now_or_never().is_some();
        ensure!(has_hashes == may_list, "whether a client has the hashes of {path} is {has_hashes}");
    }
    Ok(())
}

async fn create_many(client: &Actor, prefix: &str) -> Outcome {
    let cred = root();
    let create = |number| client.create(&cred, new_file(&format!("{prefix}{number}"), 1, 0));
    try_join_all((0..MANY).map(create)).await?;
    Ok(())
}

/// Has each writer create [`WARM_UP`] files, each after a lookup. Returns the number of lookups that needed a query.
async fn create_in_turns(writers: &[Actor; 2], prefix: &str) -> Outcome<usize> {
    let mut queries = 0;
    for number in 0..2 * WARM_UP {
        let (writer, name) = (&writers[number % 2], format!("{prefix}{number}"));
        queries += usize::from(leased(writer, &name).is_none());
        ensure!(!writer.exists(&name).await?, "{name} exists before it is created");
        writer.create(&root(), new_file(&name, 1, 0)).await?;
    }
    Ok(queries)
}

/// Checks that a client takes an unused name for free without a query, but none of so many numbered ones.
fn check_hashes(client: &Actor, prefix: &str, count: usize) -> Outcome {
    ensure!(leased(client, &format!("{prefix}-unused")) == Some(false), "a client has no hashes");
    for name in (0..count).map(|number| format!("{prefix}{number}")) {
        ensure!(leased(client, &name) != Some(false), "stale read: {name} was not found");
    }
    Ok(())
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
