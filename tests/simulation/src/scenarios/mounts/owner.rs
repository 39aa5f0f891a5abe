//! A program that changes files of its own, and goes on after errors. Whatever it reads is what was acknowledged.

use std::collections::BTreeSet;

use super::calls::Fd;
use super::kernel::Sys;
use super::page_cache::PAGE;
use super::program::Program;
use crate::scenarios::Outcome;

/// Number of latest files that are changed; older ones are only read.
const ACTIVE: usize = 3;
/// Number of possible contents at which a file is only read.
const MAX_CONTENTS: usize = 8;

#[derive(Clone, Copy, Debug)]
enum Change {
    Write {
        offset: usize,
        length: usize,
        is_direct: bool,
    },
    Append(usize),
    Truncate(usize),
    Allocate(usize),
    /// Opens the file with `O_TRUNC`.
    Rewrite,
}

impl Change {
    fn apply(self, mut content: Vec<u8>, byte: u8) -> Vec<u8> {
        match self {
            Change::Write { offset, length, .. } => {
                content.resize(content.len().max(offset + length), 0);
                content[offset..offset + length].fill(byte);
            }
            Change::Append(length) => content.resize(content.len() + length, byte),
            Change::Truncate(size) => content.resize(size, 0),
            Change::Allocate(size) => content.resize(content.len().max(size), 0),
            Change::Rewrite => content.clear(),
        }
        content
    }
}

/// What the program knows of a file.
struct File {
    path: String,
    open: Option<Fd>,
    /// The possible contents: a call that has failed may have been executed.
    contents: BTreeSet<Vec<u8>>,
    /// The extended attribute, if it is known.
    tag: Option<u8>,
    /// A sync has succeeded, and no change was attempted since.
    is_synced: bool,
}

impl File {
    fn check(&self, found: Option<Vec<u8>>) -> Outcome {
        let Some(found) = found else { return Ok(()) };
        let sizes = Vec::from_iter(self.contents.iter().map(Vec::len));
        ensure!(
            self.contents.contains(&found),
            "{} has other bytes than were acknowledged: {} of {sizes:?}",
            self.path,
            found.len()
        );
        Ok(())
    }
}

pub struct Owner {
    program: Program,
    top: String,
    directory: String,
    files: Vec<File>,
    removed: Vec<String>,
    steps: u64,
}

impl Owner {
    /// Works below the existing directory `top` until the script is over.
    pub async fn run(program: Program, top: String) -> Outcome<Owner> {
        let mut owner =
            Owner { program, directory: top.clone(), top, files: Vec::new(), removed: Vec::new(), steps: 0 };
        while owner.program.goes_on().await {
            owner.step().await?;
        }
        let is_stored = owner.program.judge("syncfs", owner.program.linux.syncfs().await)?.is_some();
        for at in 0..owner.files.len() {
            owner.files[at].is_synced |= is_stored;
            owner.read(at).await?;
            owner.close(at).await?;
        }
        for path in &owner.removed {
            ensure!(owner.program.linux.read_file(path).await.is_err(), "{path} is back after its removal");
        }
        Ok(owner)
    }

    /// Checks on another mount that the synced files are in the cluster.
    pub async fn verify(self, witness: Program) -> Outcome {
        for file in self.files.iter().filter(|file| file.is_synced) {
            file.check(
                witness.judge(format!("verify {}", file.path), witness.linux.read_file(&file.path).await)?,
            )?;
        }
        Ok(())
    }

    async fn step(&mut self) -> Outcome {
        self.steps += 1;
        let (random, count) = (&mut self.program.random, self.files.len());
        if count == 0 || random.chance(12) {
            return self.create().await;
        }
        let (any, at) = (
            random.below(count as u64) as usize,
            count - 1 - random.below(count.min(ACTIVE) as u64) as usize,
        );
        let offset = random.below(2 * PAGE);
        let (offset, length) = (offset as usize, random.between(1, PAGE - offset % PAGE) as usize);
        match random.below(24) {
            _ if self.files[at].contents.len() >= MAX_CONTENTS => self.read(at).await,
            kind @ 0..6 => self.change(at, Change::Write { offset, length, is_direct: kind >= 4 }).await,
            6..9 => self.change(at, Change::Append(length)).await,
            9 => self.change(at, Change::Truncate(offset)).await,
            10 => self.change(at, Change::Allocate(offset + 1)).await,
            11 => self.change(at, Change::Rewrite).await,
            12 | 13 => self.sync(at).await,
            14 | 15 => self.close(at).await,
            16 | 17 => self.set_tag(at).await,
            18 => self.rename(at).await,
            19 => self.unlink(any).await,
            20 | 21 => self.read(at).await,
            _ => self.read(any).await,
        }
    }

    async fn create(&mut self) -> Outcome {
        // A new directory is delegated.
        if self.program.random.chance(50) {
            let path = format!("{}/d{}", self.top, self.steps);
            if self.program.judge(format!("mkdir {path}"), self.program.linux.mkdir(&path).await)?.is_some() {
                self.directory = path;
            }
        }
        let path = format!("{}/f{}", self.directory, self.steps);
        let created = self.program.linux.open(&path, libc::O_RDWR | libc::O_CREAT).await;
        if let open @ Some(_) = self.program.judge(format!("create {path}"), created)? {
            self.files.push(File {
                path,
                open,
                contents: [Vec::new()].into(),
                tag: Some(0),
                is_synced: false,
            });
        }
        Ok(())
    }

    async fn change(&mut self, at: usize, change: Change) -> Outcome {
        let (program, file, byte) = (&self.program, &mut self.files[at], (self.steps % 255) as u8 + 1);
        let flags = match change {
            Change::Append(_) => libc::O_WRONLY | libc::O_APPEND,
            Change::Rewrite => libc::O_RDWR | libc::O_TRUNC,
            _ => libc::O_RDWR,
        };
        let opened = match file.open.take_if(|_| flags == libc::O_RDWR) {
            Some(open) => Ok(open),
            None => program.linux.open(&file.path, flags).await,
        };
        let result: Sys = match (&opened, change) {
            (Err(errno), _) => Err(*errno),
            (Ok(fd), Change::Write { offset, length, is_direct: true }) => {
                fd.write_direct(offset as u64, &vec![byte; length]).await
            }
            (Ok(fd), Change::Write { offset, length, .. }) => {
                fd.write(offset as u64, &vec![byte; length]).await
            }
            (Ok(fd), Change::Append(length)) => fd.append(&vec![byte; length]).await,
            (Ok(fd), Change::Truncate(size)) => fd.truncate(size as u64).await,
            (Ok(fd), Change::Allocate(size)) => fd.allocate(size as u64).await,
            (Ok(_), Change::Rewrite) => Ok(()),
        };
        let changed = Vec::from_iter(file.contents.iter().map(|content| change.apply(content.clone(), byte)));
        if program.judge(format!("{change:?} {}", file.path), result)?.is_some() {
            file.contents.clear();
        }
        file.contents.extend(changed);
        file.is_synced = false;
        // A rewrite ends any loss of the file.
        file.tag.take_if(|_| flags & libc::O_TRUNC != 0 && program.may_fail());
        match opened {
            Ok(fd) if flags & libc::O_RDWR != 0 && file.open.is_none() => file.open = Some(fd),
            Ok(fd) => _ = program.judge(format!("close {}", file.path), fd.close().await)?,
            Err(_) => {}
        }
        Ok(())
    }

    async fn sync(&mut self, at: usize) -> Outcome {
        let File { path, open: Some(fd), is_synced, .. } = &mut self.files[at] else { return Ok(()) };
        *is_synced |= self.program.judge(format!("fsync {path}"), fd.sync().await)?.is_some();
        Ok(())
    }

    async fn close(&mut self, at: usize) -> Outcome {
        let Some(fd) = self.files[at].open.take() else { return Ok(()) };
        self.program.judge(format!("close {}", self.files[at].path), fd.close().await).map(drop)
    }

    async fn set_tag(&mut self, at: usize) -> Outcome {
        let (file, tag) = (&mut self.files[at], self.steps as u8);
        let set = self.program.linux.set_tag(&file.path, tag).await;
        file.tag = self.program.judge(format!("setxattr {}", file.path), set)?.map(|()| tag);
        Ok(())
    }

    async fn rename(&mut self, at: usize) -> Outcome {
        let (file, to) = (&mut self.files[at], format!("{}/r{}", self.directory, self.steps));
        let renamed = self.program.linux.rename(&file.path, &to).await;
        if self.program.judge(format!("rename {} {to}", file.path), renamed)?.is_none() {
            return self.forget(at).await;
        }
        self.removed.push(std::mem::replace(&mut file.path, to));
        file.is_synced = false;
        Ok(())
    }

    async fn unlink(&mut self, at: usize) -> Outcome {
        let path = self.files[at].path.clone();
        let removed = self.program.judge(format!("unlink {path}"), self.program.linux.unlink(&path).await)?;
        self.removed.extend(removed.map(|()| path));
        self.forget(at).await
    }

    async fn forget(&mut self, at: usize) -> Outcome {
        self.close(at).await.map(|()| drop(self.files.remove(at)))
    }

    async fn read(&self, at: usize) -> Outcome {
        let (program, file @ File { path, .. }) = (&self.program, &self.files[at]);
        if let Some(fd) = &file.open {
            file.check(program.judge(format!("read {path}"), fd.read().await)?)?;
        }
        file.check(program.judge(format!("open and read {path}"), program.linux.read_file(path).await)?)?;
        let found = program.judge(format!("getxattr {path}"), program.linux.tag(path).await)?;
        ensure!(found.zip(file.tag).is_none_or(|(found, set)| found == set), "{path} has an old attribute");
        Ok(())
    }
}
