//! The file in which a watcher keeps its state.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Result, anyhow};
use cairn_cli::exit::io_text;
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};

use super::decision::State;

/// The open file. It is locked, so that two checks cannot send the same message.
pub struct StateFile {
    file: Flock<File>,
    path: PathBuf,
}

impl StateFile {
    /// Opens the file, or creates it with its directory.
    pub fn open(path: &Path) -> Result<StateFile> {
        let open = || {
            path.parent().map_or(Ok(()), fs::create_dir_all)?;
            File::options().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)
        };
        let file = open().map_err(|error| unusable(path, &error))?;

        match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
            Ok(file) => Ok(StateFile { file, path: path.to_owned() }),
            Err((_, Errno::EAGAIN)) => Err(anyhow!("not checked: another check is using {}", path.display())),
            Err((_, errno)) => Err(unusable(path, &errno.into())),
        }
    }

    pub fn load(&mut self) -> State {
        let mut text = Vec::new();
        self.file.read_to_end(&mut text).map(|_| State::decode(&text)).unwrap_or_default()
    }

    /// Overwrites the file. If that is interrupted, problems are reported again.
    pub fn save(&self, state: &State) -> Result<()> {
        let text = state.encode();
        let saved = self.file.write_all_at(&text, 0).and_then(|()| self.file.set_len(text.len() as u64));
        saved.map_err(|error| unusable(&self.path, &error))
    }
}

fn unusable(path: &Path, error: &io::Error) -> anyhow::Error {
    anyhow!("cannot keep the state in {}: {}; name another file with --state", path.display(), io_text(error))
}
