//! The invariant of full disks and quotas: what was acknowledged is stored, with all replicas that live datanodes can have.

use cairn_engine::{ErrorCode, File, fs};
use cairn_host::disk::Disk;
use futures::future::try_join_all;

use super::actor::{Actor, content, new_file};
use super::{Outcome, pause};
use crate::client::{at, root};
use crate::cluster::stage::Stage;

const FILE_BYTES: u64 = 10_000;
/// Size of a disk that has room for a few chunks beside its reserve and the leader's margin.
const SMALL_DISK: u64 = 9600 << 10;

pub async fn acknowledged_writes_fit_on_unequal_disks(stage: &Stage) -> Outcome {
    for (factor, (_, disk)) in (1..).zip(&stage.disks) {
        disk.limit("/data", SMALL_DISK * factor);
    }
    fill_and_check(stage, begin(stage).await?, ErrorCode::NoSpace, 3).await.map(drop)
}

pub async fn acknowledged_writes_keep_their_space_from_another_program(stage: &Stage) -> Outcome {
    let writers = begin(stage).await?;
    leave_free(stage, 0)?;
    fill_and_check(stage, writers, ErrorCode::NoSpace, 3).await.map(drop)
}

pub async fn acknowledged_writes_outlive_their_chain_on_full_disks(stage: &Stage) -> Outcome {
    let writers = begin(stage).await?;
    leave_free(stage, 2 << 20)?;
    pause(1_500).await;
    stage.kill(&stage.datanodes[..1]).await;
    fill_and_check(stage, writers, ErrorCode::NoSpace, 2).await.map(drop)
}

pub async fn acknowledged_writes_wait_for_space_and_readers_for_them(stage: &Stage) -> Outcome {
    let (writers, reader) = (begin(stage).await?, Actor::new(stage).await?);
    // Also the space that the broken chains give back is gone.
    stage.disks.iter().for_each(|(_, disk)| disk.limit("/data", 0));
    stage.kill(&stage.datanodes[..1]).await;
    let free_space = async {
        pause(12_000).await;
        leave_free(stage, 1 << 30)
    };
    let (read, freed) = futures::join!(reader.verify(&writers[0].files[0].0, FILE_BYTES), free_space);
    freed.and(read.map(drop))
}

pub async fn claims_keep_their_space_from_another_program(stage: &Stage) -> Outcome {
    let client = Actor::new(stage).await?;
    let (allocated, _) = client.create_handle(&root(), new_file("allocated", 3, 0)).await?;
    let (rewritten, _) = client.create_handle(&root(), new_file("rewritten", 3, 0)).await?;
    allocated.check_room_for(0, 30 * FILE_BYTES).await?;
    rewritten.write_at(0, content(1..30 * FILE_BYTES + 1)).await?;
    rewritten.prepare_rewrite().await?;
    rewritten.truncate(0).await?;
    // All other grants end meanwhile.
    pause(35_000).await;
    leave_free(stage, 0)?;
    pause(2_000).await;
    let refused =
        client.put_small(&root(), new_file("other", 3, 0), content(0..FILE_BYTES), None, false).await;
    ensure!(refused.is_err_and(|error| error.code == ErrorCode::NoSpace), "the disks are not full");
    for (name, file) in [("allocated", allocated), ("rewritten", rewritten)] {
        for at in (0..30).map(|part| part * FILE_BYTES) {
            file.write_at(at, content(at..at + FILE_BYTES)).await?;
        }
        file.close().await?;
        client.verify(name, 30 * FILE_BYTES).await?;
    }
    Ok(())
}

pub async fn acknowledged_writes_keep_their_room_below_a_quota(stage: &Stage) -> Outcome {
    let other = limited(stage, 40).await?;
    let writers = begin(stage).await?;
    let greedy =
        other.put_small(&root(), new_file("greedy", 3, 0), content(0..39 * FILE_BYTES), None, false).await;
    ensure!(greedy.is_err(), "another client has taken the room of acknowledged bytes");
    let files = fill_and_check(stage, writers, ErrorCode::QuotaExceeded, 3).await?;
    ensure!(files == 40, "{files} files fill a quota of 40");
    Ok(())
}

pub async fn a_removed_file_counts_while_it_is_open(stage: &Stage) -> Outcome {
    let client = limited(stage, 2).await?;
    let mut handles = Vec::new();
    for name in ["written", "idle"] {
        let (handle, _) = client.create_handle(&root(), new_file(name, 3, 0)).await?;
        handle.write_at(0, content(0..FILE_BYTES)).await?;
        handle.flush().await?;
        client.unlink(&root(), at(name)).await?;
        handles.push(handle);
    }
    let grown = handles[0].write_at(FILE_BYTES, content(0..FILE_BYTES + 1)).await;
    ensure!(
        grown.is_err_and(|error| error.code == ErrorCode::QuotaExceeded),
        "a removed file outgrows its quota"
    );
    for files in [2, 1, 0] {
        while client.fs_stats_at(cairn_proto::ROOT_INODE).await?.limits[0].bytes != files * FILE_BYTES {
            pause(500).await;
        }
        handles.pop();
    }
    Ok(())
}

/// Returns a client that has limited the root directory to the bytes of so many files.
async fn limited(stage: &Stage, files: u64) -> Outcome<Actor> {
    let client = Actor::new(stage).await?;
    let quota = fs::SetQuota { at: Some(at("")), max_bytes: Some(files * FILE_BYTES), ..Default::default() };
    client.set_quota(&root(), quota).await?;
    Ok(client)
}

/// Has another program take all but so many bytes of each disk.
fn leave_free(stage: &Stage, bytes: u64) -> Outcome {
    for (_, disk) in &stage.disks {
        disk.limit("/data", 1 << 40);
        let space = disk.mount().space("/data/a".as_ref())?;
        disk.limit("/data", space.total - space.available + bytes);
    }
    Ok(())
}

/// A client with the files whose writes it has acknowledged.
struct Writer {
    client: Actor,
    directory: u64,
    files: Vec<(String, File)>,
}

impl Writer {
    async fn write(&mut self) -> cairn_engine::Result<()> {
        let name = self.files.len().to_string();
        let place = fs::NodeRef { inode: self.directory, path: name.clone().into() };
        let created =
            self.client.create(&root(), fs::CreateFile { at: Some(place), ..new_file("", 3, 0) }).await?;
        let file = self.client.open(&root(), created.attr.expect("a created file has attributes"));
        file.write_at(0, content(0..FILE_BYTES)).await?;
        self.files.push((format!("{}/{name}", self.client.place), file));
        Ok(())
    }

    /// Writes until a write is refused, and closes each file only after the write to the next.
    async fn fill(&mut self, refusal: ErrorCode) -> Outcome {
        loop {
            let last = self.files.len() - 1;
            let written = self.write().await;
            let (path, file) = &self.files[last];
            let closed = file.close().await;
            ensure!(closed.is_ok(), "the acknowledged bytes of {path} are not stored: {closed:?}");
            match written {
                Err(error) if error.code == refusal => return Ok(()),
                written => written?,
            }
            pause(100).await;
        }
    }
}

/// Returns two writers with delegations and one without, each with a file that is not closed.
async fn begin(stage: &Stage) -> Outcome<Vec<Writer>> {
    let mut writers = Vec::new();
    for client in [Actor::delegating(stage).await?, Actor::delegating(stage).await?, Actor::new(stage).await?]
    {
        let directory = client.make_directory(&client.place.to_string()).await?.inode;
        let mut writer = Writer { client, directory, files: Vec::new() };
        writer.write().await?;
        writers.push(writer);
    }
    Ok(writers)
}

/// Has all writers write until they get `refusal`, and checks the invariant. Returns the number of files.
async fn fill_and_check(
    stage: &Stage,
    mut writers: Vec<Writer>,
    refusal: ErrorCode,
    replicas: usize,
) -> Outcome<usize> {
    try_join_all(writers.iter_mut().map(|writer| writer.fill(refusal))).await?;
    let reader = Actor::new(stage).await?;
    for writer in &writers {
        for (path, _) in &writer.files {
            reader.verify(path, FILE_BYTES).await?;
            let chunks = reader.layout(&root(), at(path), false, 0, FILE_BYTES).await?.chunks;
            ensure!(chunks.iter().all(|chunk| chunk.replicas.len() >= replicas), "{path} lacks replicas");
        }
    }
    Ok(writers.iter().map(|writer| writer.files.len()).sum())
}
