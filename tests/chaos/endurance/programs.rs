//! How each real program writes, reads back and removes the content of a slot.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;

use super::content::{Content, list_files};
use super::model::Slot;
use super::s3::S3Client;
use crate::launcher::{Launcher, run};

pub const REQUIRED: [&str; 5] = ["curl", "git", "rsync", "sqlite3", "tar"];

const DATABASE: &str = "files.db";
/// `IMMEDIATE`, because a transaction that has begun by reading does not wait for the write lock.
const IMPORT: &str = "BEGIN IMMEDIATE; \
    CREATE TABLE IF NOT EXISTS files (name TEXT PRIMARY KEY, content BLOB); \
    REPLACE INTO files SELECT name, data FROM fsdir('.') WHERE data IS NOT NULL; COMMIT;";
/// Prints only `ok`, unless the database is damaged or a file cannot be written.
const EXPORT: &str = "PRAGMA integrity_check; SELECT name FROM files WHERE writefile(name, content) IS NULL;";

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Program {
    Git,
    /// Replaces files by renaming new ones over them.
    Rsync,
    RsyncInPlace,
    S3,
    /// Stores the files as rows of one database.
    Sqlite,
    Tar,
}

#[derive(Clone)]
pub struct Programs {
    pub launcher: Launcher,
    pub s3: S3Client,
    /// A local directory for the programs' input and output.
    pub scratch: PathBuf,
}

impl Programs {
    /// Makes `content` the content of a slot, through the mount at `root`.
    pub fn write(&self, root: &Path, slot: &Slot, content: Content) -> Result<()> {
        let source = self.temporary_directory()?;
        let source = source.path();
        content.write(source).context("cannot write a program's input")?;

        // Parents are never created, so nothing is written to the bare mount point after a kill.
        let target = root.join(&slot.path);
        if let Err(error) = fs::create_dir(&target) {
            ensure!(error.kind() == ErrorKind::AlreadyExists, "cannot create {}: {error}", target.display());
        }

        match slot.program {
            Program::Git => self.unpack(source, &target).and_then(|()| self.commit(&target)),
            Program::Rsync => run(&mut self.rsync(source, &target)).map(drop),
            Program::RsyncInPlace => run(self.rsync(source, &target).arg("--inplace")).map(drop),
            Program::S3 => content.entries().try_for_each(|entry| {
                self.s3.put(&format!("{}/{}", slot.path, entry.path), &source.join(&entry.path))
            }),
            Program::Sqlite => run(self.sqlite(&target).arg(IMPORT).current_dir(source)).map(drop),
            Program::Tar => self.unpack(source, &target),
        }
    }

    /// Does what a user has to do before repeating an interrupted write. Only git needs anything: it leaves
    /// locks and unsynced objects behind. The others, and SQLite's journal, must cope with what they find.
    pub fn recover(&self, root: &Path, slot: &Slot) -> Result<()> {
        match slot.program {
            Program::Git => self.remove_tree(&root.join(&slot.path).join(".git")),
            _ => Ok(()),
        }
    }

    /// Compares a slot's directory, or its copy in a snapshot, with `content`.
    pub fn compare(&self, directory: &Path, program: Program, content: Content) -> Result<()> {
        match program {
            Program::Git => self.check_repository(directory).and_then(|()| content.compare(directory)),
            Program::Sqlite => self.compare_database(directory, content),
            Program::Rsync | Program::RsyncInPlace | Program::S3 | Program::Tar => content.compare(directory),
        }
    }

    /// Compares a slot with `content` through the S3 gateway.
    pub fn compare_objects(&self, slot: &Slot, content: Content) -> Result<()> {
        let copy = self.temporary_directory()?;
        for entry in content.entries() {
            self.s3.get(&format!("{}/{}", slot.path, entry.path), &copy.path().join(&entry.path))?;
        }
        content.compare(copy.path())
    }

    /// Removes a slot that has `content`, through the mount at `root`.
    pub fn remove(&self, root: &Path, slot: &Slot, content: Content) -> Result<()> {
        let target = root.join(&slot.path);

        if slot.program == Program::S3 {
            for entry in content.entries() {
                self.s3.delete(&format!("{}/{}", slot.path, entry.path))?;
            }
            if target.try_exists()? {
                let left = list_files(&target)?;
                ensure!(left.is_empty(), "deleted objects still exist: {left:?}");
            }
        }
        self.remove_tree(&target)
    }

    fn temporary_directory(&self) -> Result<TempDir> {
        tempfile::tempdir_in(&self.scratch).context("cannot create a scratch directory")
    }

    fn remove_tree(&self, path: &Path) -> Result<()> {
        run(self.launcher.command("rm").arg("-rf").arg(path)).map(drop)
    }

    /// Packs `source` into an archive, and unpacks that in `target`.
    fn unpack(&self, source: &Path, target: &Path) -> Result<()> {
        let directory = self.temporary_directory()?;
        let archive = directory.path().join("files.tar");

        run(self.launcher.command("tar").arg("-cf").arg(&archive).arg("-C").arg(source).arg("."))?;
        run(self.launcher.command("tar").arg("-xf").arg(&archive).arg("-C").arg(target)).map(drop)
    }

    fn rsync(&self, source: &Path, target: &Path) -> Command {
        let mut rsync = self.launcher.command("rsync");
        // `--delete` removes the temporary file of an interrupted run.
        rsync.args(["-r", "--ignore-times", "--delete", "./"]).arg(target).current_dir(source);
        rsync
    }

    fn git(&self, repository: &Path, arguments: &[&str]) -> Result<String> {
        let mut git = self.launcher.command("git");
        git.env("GIT_CONFIG_GLOBAL", "/dev/null").env("GIT_CONFIG_NOSYSTEM", "1");
        // Without `--git-dir`, git would look for a lost repository in the directories above.
        git.arg("-C").arg(repository).arg("--git-dir=.git");
        git.args([
            "-c",
            "user.name=Test",
            "-c",
            "user.email=test@example.org",
            "-c",
            "maintenance.auto=false",
        ]);
        run(git.args(arguments))
    }

    fn commit(&self, repository: &Path) -> Result<()> {
        self.git(repository, &["init", "-q"])?;
        self.git(repository, &["add", "-A"])?;
        self.git(repository, &["commit", "-q", "-m", "Replace all files"])?;
        self.git(repository, &["repack", "-adq"]).map(drop)
    }

    /// Fails unless the history is intact and its last commit equals the working tree.
    fn check_repository(&self, repository: &Path) -> Result<()> {
        self.git(repository, &["fsck", "--strict", "--no-dangling"])?;

        let changes = self.git(repository, &["--no-optional-locks", "status", "--porcelain"])?;
        ensure!(changes.is_empty(), "{} differs from its last commit:\n{changes}", repository.display());
        Ok(())
    }

    fn sqlite(&self, directory: &Path) -> Command {
        let mut sqlite = self.launcher.command("sqlite3");
        // The locks of a killed mount last until its lease ends.
        sqlite.args(["-init", "/dev/null", "-bail", "-cmd", ".timeout 120000"]).arg(directory.join(DATABASE));
        sqlite
    }

    fn compare_database(&self, directory: &Path, content: Content) -> Result<()> {
        let copy = self.temporary_directory()?;
        let printed = run(self.sqlite(directory).arg(EXPORT).current_dir(copy.path()))?;
        ensure!(printed.trim() == "ok", "the database in {} is damaged: {printed}", directory.display());

        content.compare(copy.path())
    }
}
