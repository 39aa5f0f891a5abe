//! Crashes in the middle of any write to the replay log, against the real state machine.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};

use bytes::Bytes;
use cairn_proto::limits::MIN_FEATURE_LEVEL;
use cairn_proto::{ErrorCode, ROOT_INODE, Result, fs};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::Replay;
use crate::fake::{Datanode, FaultMode, Group, Memory, at};
use crate::write_back::request::Purpose;
use crate::write_back::{Cause, ReplayLog, Request};
use crate::{Cluster, Config, File};

/// A call of a program, on a path.
#[derive(Clone, Debug)]
enum Step {
    Mkdir,
    Create,
    Write(usize, Bytes),
    /// With the offset that it has to return.
    Append(usize, Bytes),
    Truncate(usize),
    /// An open with `O_TRUNC`.
    Rewrite,
    Allocate(u64),
    Rename(String),
    Unlink,
    Close,
    Sync,
    /// Another client needs the directory.
    Recall,
}

type Program = Vec<(String, Step)>;
type Files = BTreeMap<String, Vec<u8>>;

/// Returns a random program, and the files that it leaves.
fn program(random: &mut StdRng) -> (Program, Files) {
    let (mut steps, mut files, mut directory) = (Program::new(), Files::new(), String::new());
    for number in 0..120 {
        // A new directory is delegated; those from before a crash are not.
        if number % 20 == 0 {
            directory = format!("d{number}");
            steps.push((directory.clone(), Step::Mkdir));
        }
        let [path, other] = [(); 2].map(|()| format!("{directory}/f{}", random.random_range(0..3)));
        let data = Bytes::from(vec![number + 1; random.random_range(1..6000)]);
        let Some(content) = files.get_mut(&path) else {
            files.insert(path.clone(), Vec::new());
            steps.push((path, Step::Create));
            continue;
        };
        let offset = random.random_range(0..content.len() + 100);
        let step = match random.random_range(0..24) {
            0..6 => {
                content.resize(content.len().max(offset + data.len()), 0);
                content[offset..offset + data.len()].copy_from_slice(&data);
                Step::Write(offset, data)
            }
            6..12 => {
                content.extend(&data);
                Step::Append(content.len() - data.len(), data)
            }
            kind @ 12..15 => {
                content.resize(if kind == 12 { offset } else { 0 }, 0);
                Step::Truncate(content.len())
            }
            15 | 16 if other != path => {
                let content = files.remove(&path).unwrap();
                files.insert(other.clone(), content);
                Step::Rename(other)
            }
            17 => files.remove(&path).map(|_| Step::Unlink).unwrap(),
            18 => Step::Recall,
            19..22 => Step::Sync,
            _ => Step::Close,
        };
        steps.push((path, step));
    }
    (steps, files)
}

async fn name(cluster: &Cluster, path: &str) -> Result<fs::NodeRef> {
    let Some((directory, name)) = path.split_once('/') else { return Ok(at(ROOT_INODE, path)) };
    // A query by name would wait for the delegated operations.
    let stat = fs::query::Op::Stat(fs::Stat {
        at: Some(at(ROOT_INODE, directory)),
        follow: false,
        skips_buffered: false,
    });
    let fs::answer::Result::Attr(attr) = cluster.client.channel.query(&fs::Cred::root(), stat).await? else {
        panic!("no attributes")
    };
    Ok(at(attr.inode, name))
}

async fn open(cluster: &Cluster, path: &str) -> Result<File> {
    Ok(cluster
        .open(&fs::Cred::root(), cluster.stat(&fs::Cred::root(), name(cluster, path).await?, false).await?))
}

async fn execute(cluster: &Cluster, path: &str, step: Step) -> Result<()> {
    let (place, file) = (name(cluster, path).await?, open(cluster, path));
    let at = Some(place.clone());
    match step {
        Step::Mkdir => cluster
            .mkdir(&fs::Cred::root(), fs::Mkdir { at, mode: 0o755, ..Default::default() })
            .await
            .map(drop),
        Step::Create => cluster
            .create(&fs::Cred::root(), fs::CreateFile { at, exclusive: true, ..Default::default() })
            .await
            .map(drop),
        Step::Write(offset, data) => file.await?.write_at(offset as u64, data).await,
        Step::Append(offset, data) => match file.await?.append(data).await? {
            landed if landed == offset as u64 => Ok(()),
            landed => Err(ErrorCode::Invalid.because(format!("appended at {landed} instead of {offset}"))),
        },
        Step::Truncate(size) => file.await?.truncate(size as u64).await.map(drop),
        Step::Rewrite => {
            let file = file.await?;
            file.prepare_rewrite().await?;
            file.truncate(0).await.map(drop)
        }
        Step::Allocate(size) => file.await?.allocate(Some(size)).await.map(drop),
        Step::Rename(to) => {
            cluster
                .rename(
                    &fs::Cred::root(),
                    fs::Rename { from: at, to: Some(name(cluster, &to).await?), mode: 0 },
                )
                .await
        }
        Step::Unlink => cluster.unlink(&fs::Cred::root(), place).await,
        Step::Close => file.await?.close().await,
        Step::Sync => file.await?.sync().await.map(drop),
        Step::Recall => cluster.client.namespace.return_delegations(vec![place.inode]).await,
    }
}

/// What outlives the processes of a mount.
struct World {
    group: Group,
    datanode: Datanode,
    program: Program,
    /// Number of steps that are answered. The next one is sent to each process until it is.
    answered: AtomicUsize,
    /// The session that the last process has served in.
    session: Mutex<Option<u64>>,
    /// Killed processes are threads that block until these are dropped.
    killed: Mutex<Vec<mpsc::Sender<()>>>,
}

impl World {
    async fn new(program: Program) -> Arc<World> {
        let datanode = Datanode::start(FaultMode::Well).await;
        datanode.sealed.store(true, Ordering::Relaxed);
        let group = Group::start(1, std::slice::from_ref(&datanode)).await;
        Arc::new(World {
            group,
            datanode,
            program,
            answered: 0.into(),
            session: Mutex::default(),
            killed: Mutex::default(),
        })
    }

    async fn connect(&self) -> Result<Cluster> {
        let cluster = Cluster::connect(Config {
            namenodes: self.group.addresses.clone(),
            delegate: true,
            ..Config::default()
        })
        .await?;
        cluster.keep_losses(());
        cluster.client.channel.stats().await?;
        Ok(cluster)
    }

    fn end_session(&self) {
        if let Some(session) = self.session.lock().take() {
            self.group.expire(session, std::mem::take(&mut self.datanode.commits.lock()));
        }
    }

    async fn serve(&self, memory: Arc<Memory>) -> Result<Cluster> {
        let (cluster, log) = (self.connect().await?, ReplayLog::open(memory));
        let succession = cluster.succession(Vec::new());
        let session = succession.session().await?;
        match succession.replay(&log).await? {
            Replay::Complete if !cluster.has_losses() => self.end_session(),
            other => return Err(ErrorCode::Io.because(format!("{other:?}"))),
        }
        *self.session.lock() = Some(session);
        cluster.log_to(log);
        for (number, (path, step)) in (1..).zip(&self.program).skip(self.answered.load(Ordering::SeqCst)) {
            let _request = cluster.begin_request(number);
            Request::scope(Some(number), Box::pin(execute(&cluster, path, step.clone()))).await?;
            self.answered.fetch_add(1, Ordering::SeqCst);
        }
        Ok(cluster)
    }

    /// Runs a process until it has made so many writes to its memory, or the program has ended. Returns the memory.
    async fn run(self: &Arc<World>, bytes: Vec<u8>, writes: usize) -> Result<Vec<u8>> {
        let (memory, (ended, mut end)) = (Memory::with(bytes), tokio::sync::mpsc::unbounded_channel());
        let ((hold, held), (stop, stopped)) = (mpsc::channel(), tokio::sync::oneshot::channel::<()>());
        self.killed.lock().push(hold);
        let (world, killed) = (Arc::clone(self), ended.clone());
        memory.kill_after(writes, move |bytes| drop((killed.send(Ok(bytes)), held.recv(), stop)));
        std::thread::spawn(move || {
            // One thread, so that nothing of the process runs after the kill.
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async {
                tokio::select! {
                    biased;
                    _ = stopped => {}
                    served = Box::pin(world.serve(Arc::clone(&memory))) => drop(ended.send(served.map(|_| memory.bytes()))),
                }
            });
        });
        end.recv().await.expect("the process has not panicked")
    }

    async fn files(&self) -> Files {
        let (cluster, mut files) = (self.group.client().await, Files::new());
        for (directory, _) in self.program.iter().filter(|(_, step)| matches!(step, Step::Mkdir)) {
            for entry in cluster
                .list(&fs::Cred::root(), at(ROOT_INODE, directory), Bytes::new(), 100)
                .await
                .unwrap()
                .entries
            {
                let content =
                    cluster.open(&fs::Cred::root(), entry.attr.unwrap()).read_at(0, 8 << 20).await.unwrap();
                files.insert(
                    format!("{directory}/{}", String::from_utf8_lossy(&entry.name)),
                    content.to_vec(),
                );
            }
        }
        files
    }
}

fn new_memory() -> Vec<u8> {
    vec![0; ReplayLog::MIN_BYTES]
}

/// Returns a program that makes the file `d/f` and takes these steps on it.
fn on_one_file(steps: impl IntoIterator<Item = Step>) -> Program {
    let steps = [Step::Create].into_iter().chain(steps).map(|step| ("d/f".into(), step));
    [("d".into(), Step::Mkdir)].into_iter().chain(steps).collect()
}

#[tokio::test]
async fn programs_notice_no_crash_and_no_crash_of_a_replay() {
    let seeds = std::env::var("CAIRN_REPLAY_SEEDS").unwrap_or("0..4".into());
    let (from, to) = seeds.split_once("..").expect("FROM..TO");
    for seed in from.parse::<u64>().unwrap()..to.parse().unwrap() {
        let mut random = StdRng::seed_from_u64(seed);
        let (program, expected) = program(&mut random);
        let (world, mut memory) = (World::new(program).await, new_memory());
        let failed = |error| panic!("seed {seed}, step {:?}: {error}", world.answered);
        while world.answered.load(Ordering::SeqCst) < world.program.len() {
            let most = if random.random() { 40 } else { 300 };
            memory = world.run(memory, random.random_range(0..most)).await.unwrap_or_else(failed);
        }
        memory = world.run(memory, usize::MAX).await.unwrap_or_else(failed);
        assert!(ReplayLog::open(Memory::with(memory)).backlog().records.is_empty(), "seed {seed}");
        assert!(world.files().await == expected, "seed {seed}");
        world.group.purge_and_check();
        world.killed.lock().clear();
    }
}

#[tokio::test]
async fn a_committed_write_is_not_replayed_over_that_of_another_client() {
    let program = on_one_file([Step::Recall, Step::Write(0, "first".into()), Step::Close]);
    let mut overwritten = 0;
    for writes in (0..).step_by(2) {
        let world = World::new(program.clone()).await;
        let memory = world.run(new_memory(), writes).await.unwrap();
        let answered = world.answered.load(Ordering::SeqCst);
        if answered == program.len() - 1 && world.files().await["d/f"] == b"first" {
            let other = open(&world.group.client().await, "d/f").await.unwrap();
            other.write_at(0, "later".into()).await.and(other.close().await).unwrap();
            world.run(memory, usize::MAX).await.unwrap();
            assert_eq!(world.files().await["d/f"], b"later", "{writes}");
            overwritten += 1;
        }
        world.killed.lock().clear();
        if answered == program.len() {
            break;
        }
    }
    assert!(overwritten > 1);
}

#[tokio::test]
async fn a_repeated_request_does_not_undo_the_write_of_another_client() {
    for step in [Step::Rewrite, Step::Truncate(0), Step::Truncate(2), Step::Write(0, "first".into())] {
        let world = World::new(on_one_file([Step::Recall])).await;
        let memory = Memory::with(new_memory());
        let first = Box::pin(world.serve(Arc::clone(&memory))).await.unwrap();
        let _unanswered = first.begin_request(9);
        Request::scope(Some(9), Box::pin(execute(&first, "d/f", step.clone()))).await.unwrap();
        open(&first, "d/f").await.unwrap().flush().await.unwrap();
        let other = open(&world.group.client().await, "d/f").await.unwrap();
        other.write_at(0, "later".into()).await.and(other.close().await).unwrap();

        let second = Box::pin(world.serve(Memory::with(memory.bytes()))).await.unwrap();
        let _repeated = second.begin_request(9);
        Request::scope(Some(9), Box::pin(execute(&second, "d/f", step.clone()))).await.unwrap();
        open(&second, "d/f").await.unwrap().flush().await.unwrap();
        assert_eq!(world.files().await["d/f"], b"later", "{step:?}");
    }
}

#[tokio::test]
async fn a_repeated_request_does_not_grow_a_delegated_file_again() {
    let program = on_one_file([Step::Allocate(9)]);
    let mut truncated = 0;
    // Only a few of these crashes fall between the allocation and its answer.
    for writes in 0.. {
        let world = World::new(program.clone()).await;
        let memory = world.run(new_memory(), writes).await.unwrap();
        let answered = world.answered.swap(program.len(), Ordering::SeqCst);
        let successor = Box::pin(world.serve(Memory::with(memory))).await.unwrap();
        if answered == 2 && world.files().await["d/f"].len() == 9 {
            open(&world.group.client().await, "d/f").await.unwrap().truncate(1).await.unwrap();
            let _repeated = successor.begin_request(3);
            Request::scope(Some(3), Box::pin(execute(&successor, "d/f", Step::Allocate(9)))).await.unwrap();
            assert_eq!(world.files().await["d/f"].len(), 1, "{writes}");
            truncated += 1;
        }
        world.killed.lock().clear();
        if answered == program.len() {
            break;
        }
    }
    assert!(truncated > 0);
}

#[tokio::test]
async fn the_result_of_a_range_counts_all_its_steps() {
    let memory = Memory::with(new_memory());
    let (log, op) = (ReplayLog::open(memory.clone()), fs::mutation::Op::ClearRange(Default::default()));
    let _unanswered = log.begin_request(9);
    let done = fs::outcome::Result::Range(fs::RangeDone { attr: None, length: 5 });
    Request::step(Some(9), 0, async { log.sending(1, Purpose::of(&op).unwrap()) }).await;
    log.finish(0, 1, Some(&done));
    Request::step(Some(9), 5, async { log.sending(2, Purpose::of(&op).unwrap()) }).await;
    for (outcome, length) in [(None, 5), (Some(&done), 10)] {
        let inherited = ReplayLog::open(Memory::with(memory.bytes()));
        inherited.finish(0, 2, outcome);
        assert_eq!(inherited.take_result(9), Some(length));
    }
}

#[tokio::test]
async fn a_replay_on_full_disks_waits_for_space() {
    let write = |data: &'static str| Step::Write(0, data.into());
    let steps = [Step::Sync, write("synced"), Step::Sync, write("latest"), Step::Rename("d/g".into())];
    let world = World::new(on_one_file(steps)).await;
    let log = ReplayLog::open(Memory::with(world.run(new_memory(), usize::MAX).await.unwrap()));
    world.group.fill(true);
    let cluster = world.connect().await.unwrap();
    let succession = cluster.succession(Vec::new());
    let mut replay = std::pin::pin!(succession.replay(&log));
    tokio::time::timeout(std::time::Duration::from_secs(2), &mut replay)
        .await
        .expect_err("there is no space");
    world.group.fill(false);
    assert_eq!(replay.await, Ok(Replay::Complete));
    world.end_session();
    assert_eq!(world.files().await["d/g"], b"latest");
    assert!(cluster.inodes_with_losses().is_empty());
}

#[tokio::test]
async fn commit_records_do_not_undo_replayed_writes() {
    let write = |data: &'static str| Step::Write(0, data.into());
    let world = World::new(on_one_file([Step::Sync, write("synced"), Step::Sync, write("latest")])).await;
    let memory = world.run(new_memory(), usize::MAX).await.unwrap();
    world.run(memory, usize::MAX).await.unwrap();
    assert_eq!(world.files().await["d/f"], b"latest");
}

#[tokio::test]
async fn a_successor_stores_acknowledged_writes_in_a_cluster_that_is_too_old() {
    let world = World::new(on_one_file([Step::Write(0, "unsynced".into())])).await;
    let memory = world.run(new_memory(), usize::MAX).await.unwrap();
    world.group.report_levels(&[MIN_FEATURE_LEVEL - 1]);

    world.run(memory, usize::MAX).await.unwrap();
    assert_eq!(world.files().await["d/f"], b"unsynced");
}

#[tokio::test]
async fn writers_wait_for_commits_when_the_log_is_full() {
    let data: Bytes = (0..4 * ReplayLog::MIN_BYTES).map(|at| (at % 251) as u8).collect();
    let world = World::new(on_one_file([Step::Write(0, data.clone())])).await;
    let memory = world.run(new_memory(), usize::MAX).await.unwrap();
    world.run(memory, usize::MAX).await.unwrap();
    assert!(world.files().await["d/f"] == data);
}

#[tokio::test]
async fn changes_that_cannot_be_replayed_become_losses() {
    for fault in ["expiry", "damage"] {
        let steps = [
            Step::Write(0, "old".into()),
            Step::Recall,
            Step::Write(0, "new".into()),
            Step::Write(3, "MORE".into()),
        ];
        let world = World::new(on_one_file(steps)).await;
        let mut memory = world.run(new_memory(), usize::MAX).await.unwrap();
        match (fault, memory.windows(4).position(|bytes| bytes == b"MORE").unwrap()) {
            ("expiry", _) => world.end_session(),
            (_, at) => memory[at] = b'S',
        }
        let cluster = world.connect().await.unwrap();
        let replay = cluster.succession(Vec::new()).replay(&ReplayLog::open(Memory::with(memory))).await;
        assert!(matches!(replay, Ok(Replay::Failed(_))), "{fault}: {replay:?}");
        let loss = cluster.loss_of(open(&cluster, "d/f").await.unwrap().inode());
        assert_eq!(loss.map(|loss| loss.cause), Some(Cause::Crash), "{fault}");
        assert_eq!(world.files().await["d/f"], b"old", "{fault}");
    }
}
