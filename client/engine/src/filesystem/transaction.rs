//! Changes that are applied together, or not at all.

use bytes::Bytes;
use cairn_proto::fs::mutation::Op;
use cairn_proto::{Result, fs};
use futures::future::try_join_all;

use super::{FileSystem, Location, Metadata};

/// What a transaction depends on.
#[derive(Clone, Debug)]
pub struct Expectation {
    /// The place. A final symbolic link is not followed.
    pub at: Location,
    /// The inode that has to be there, in this version; `None`: nothing may be there.
    pub found: Option<Metadata>,
}

/// A change in a transaction, with the effect of the function of [`FileSystem`] that has its name.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "those functions describe them")]
pub enum Step {
    Write { at: Location, content: Bytes },
    CreateDir(Location),
    HardLink { original: Location, link: Location },
    Rename { from: Location, to: Location },
    RemoveFile(Location),
    RemoveDir(Location),
    SetXattr { at: Location, name: Bytes, value: Bytes },
}

impl Expectation {
    fn message(&self) -> Result<fs::ExpectedInode> {
        Ok(fs::ExpectedInode {
            at: Some(self.at.node()?),
            inode: self.found.map_or(0, |found| found.number),
            version: self.found.map_or(0, |found| found.version),
        })
    }
}

impl FileSystem {
    /// Takes the steps in order if every expectation holds before the first: all of them, or none.
    pub async fn transact(&self, expected: &[Expectation], steps: Vec<Step>) -> Result<()> {
        let expected = expected.iter().map(Expectation::message).collect::<Result<_>>()?;
        let ops = try_join_all(steps.into_iter().map(|step| self.prepare(step))).await?;
        self.cluster.transact(&self.cred, expected, ops).await.map(drop)
    }

    /// Returns the mutation of a step, once the datanodes have the content that it names.
    async fn prepare(&self, step: Step) -> Result<Op> {
        Ok(match step {
            Step::Write { at, content } => {
                let ask = fs::CreateFile { truncate: true, ..self.new_file(&at.of_file()?, 0o666)? };
                self.cluster.store_small(ask, content, None).await?
            }
            Step::CreateDir(at) => Op::Mkdir(self.new_directory(&at, 0o777)?),
            Step::HardLink { original, link } => {
                Op::Link(fs::Link { from: Some(original.node()?), at: Some(link.of_file()?.node()?) })
            }
            Step::Rename { from, to } => {
                Op::Rename(self.rename_request(&from, &to, fs::RenameMode::Replace).await?)
            }
            Step::RemoveFile(at) => {
                let at = Some(at.of_file()?.node()?);
                Op::Unlink(fs::Unlink { at, skip_trash: true, ..Default::default() })
            }
            Step::RemoveDir(at) => Op::Rmdir(fs::Rmdir { at: Some(at.node()?), ..Default::default() }),
            Step::SetXattr { at, name, value } => {
                Op::SetXattr(fs::SetXattr { at: Some(at.node()?), name, value, ..Default::default() })
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::ErrorCode;

    use super::*;
    use crate::filesystem::tests::Servers;
    use crate::{Config, User};

    fn write(path: &str, content: &'static str) -> Step {
        Step::Write { at: path.into(), content: content.into() }
    }

    #[tokio::test]
    async fn each_step_builds_on_those_before_it_also_with_delegations_and_leases() {
        for caches in [false, true] {
            let servers = Servers::start().await;
            let namenodes = servers.group.addresses.clone();
            let config = Config { namenodes, delegate: caches, leases: caches, ..Config::default() };
            let files = FileSystem::connect(config, &User::root()).await.unwrap();
            files.create_dir("d").await.unwrap();
            files.create_dir("d/old").await.unwrap();
            files.write("d/old/f", "").await.unwrap();
            files.write("d/index", "a long index").await.unwrap();
            files.write("d/draft", "data").await.unwrap();

            let steps = vec![
                Step::CreateDir("d/new".into()),
                Step::Rename { from: "d/draft".into(), to: "d/new/data".into() },
                Step::HardLink { original: "d/new/data".into(), link: "d/twin".into() },
                write("d/new/empty", ""),
                Step::SetXattr { at: "d/new/empty".into(), name: "user.a".into(), value: "b".into() },
                write("d/index", "new"),
                Step::RemoveFile("d/old/f".into()),
                Step::RemoveDir("d/old".into()),
            ];
            files.transact(&[], steps).await.unwrap();

            for reader in [&files, &servers.connect(0).await] {
                assert_eq!(reader.read("d/twin").await.unwrap(), b"data");
                assert_eq!(reader.read("d/index").await.unwrap(), b"new");
                assert_eq!(reader.get_xattr("d/new/empty", "user.a").await.unwrap().unwrap(), b"b");
                assert!(!reader.try_exists("d/old").await.unwrap());
            }
        }
    }

    #[tokio::test]
    async fn nothing_changes_if_an_expectation_or_a_step_fails() {
        let servers = Servers::start().await;
        let files = servers.connect(0).await;
        drop(files.create("f").await.unwrap());
        let unchanged = [Expectation { at: "f".into(), found: Some(files.metadata("f").await.unwrap()) }];
        let absent = |path: &str| [Expectation { at: path.into(), found: None }];
        files.transact(&unchanged, vec![write("f", "first")]).await.unwrap();
        files.transact(&absent("g"), vec![write("g", "")]).await.unwrap();

        let overwrite = || write("f", "second");
        let too_large = Step::Write { at: "h".into(), content: vec![0; (8 << 20) + 1].into() };
        let stranger = FileSystem::new(files.cluster(), &User::new(7, 7));
        let failures = [
            (files.transact(&unchanged, vec![overwrite()]).await, ErrorCode::Stale),
            (files.transact(&absent("g"), vec![overwrite()]).await, ErrorCode::Exists),
            (files.transact(&[], vec![overwrite(), Step::RemoveFile("h".into())]).await, ErrorCode::NotFound),
            (files.transact(&[], vec![overwrite(), too_large]).await, ErrorCode::TooLarge),
            (files.transact(&[], vec![write("f/", "")]).await, ErrorCode::NotDirectory),
            (stranger.transact(&[], vec![overwrite()]).await, ErrorCode::PermissionDenied),
        ];
        for (result, code) in failures {
            assert_eq!(result.unwrap_err().code, code);
        }
        assert_eq!(files.read("f").await.unwrap(), b"first");
    }
}
