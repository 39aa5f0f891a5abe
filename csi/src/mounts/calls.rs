//! The calls of the node's driver, which go to whichever keeper is in charge. They block.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{io, thread};

use tonic::{Code, Status};

use super::wire::{self, Reply, Request, Staging};
use crate::Result;

/// Time limit for a keeper's answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(90);
/// Time for which a keeper in charge is looked for, while one starts or a mount changes hands.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);
const SEARCH_INTERVAL: Duration = Duration::from_millis(50);

/// Has a volume mounted, unless it is. `keepers`: the directory with their sockets.
pub fn stage(keepers: &Path, staging: Staging) -> Result<()> {
    call(keepers, &Request::Stage(staging))
}

/// Has a volume ready for a new pod: mounted, on the directory that its path names now, and not leased to another node.
pub fn prepare(keepers: &Path, staging: Staging) -> Result<()> {
    call(keepers, &Request::Prepare(staging))
}

/// Checks the same for a volume that is in use.
pub fn check(keepers: &Path, volume: String) -> Result<()> {
    call(keepers, &Request::Check(volume))
}

/// Returns when all that was written to the volume on `dir` is committed.
pub fn commit(keepers: &Path, volume: String, dir: PathBuf) -> Result<()> {
    call(keepers, &Request::Commit { volume, dir })
}

/// Has a volume unmounted, and returns when all that was written is committed.
pub fn unstage(keepers: &Path, volume: String, dir: PathBuf) -> Result<()> {
    call(keepers, &Request::Unstage { volume, dir })
}

fn call(keepers: &Path, request: &Request) -> Result<()> {
    let deadline = Instant::now() + SEARCH_TIMEOUT;
    loop {
        let cause = match ask_all(keepers, request) {
            Ok(Some(answer)) => return answer,
            Ok(None) => "none is ready".into(),
            Err(error) => error.to_string(),
        };
        if Instant::now() >= deadline {
            return Err(Status::unavailable(format!(
                "no `cairn csi mounts` answers in {}: {cause}; see its log",
                keepers.display()
            )));
        }
        thread::sleep(SEARCH_INTERVAL);
    }
}

fn ask_all(keepers: &Path, request: &Request) -> io::Result<Option<Result<()>>> {
    for generation in wire::generations(keepers)? {
        let Some(stream) = wire::ask(keepers, generation, request, ANSWER_TIMEOUT)? else { continue };
        let reply = match wire::receive(&stream) {
            // It has ended, or is of a version that does not know the request.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => continue,
            received => received?.0,
        };
        match reply {
            Reply::Done => return Ok(Some(Ok(()))),
            Reply::Failed(code, why) => return Ok(Some(Err(Status::new(Code::from(code), why)))),
            Reply::NotHere | Reply::Shown(_) | Reply::Given(..) => {}
        }
    }
    Ok(None)
}
