//! A mount passes from one keeper to another. The giver has the mount's files until the taker's process serves it, and goes on
//! with them if that fails: at no moment does the mount depend on the taker alone.

use std::io;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use cairn_host::sd_notify::Stored;

use super::wire::{self, Description, Mount, Reply, Request};
use super::{Kept, MESSAGE_TIMEOUT, Mounts, START_TIMEOUT, TURN_TIMEOUT};

/// Delay after a failed handover, each of which makes programs wait.
pub const RETRY_DELAY: Duration = Duration::from_secs(10);
/// Time limit for a mount's process to commit and leave. If it leaves later, its keeper resumes the mount.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(120);

impl Mounts {
    /// Takes the mounts of the other keepers, one by one, if this one is to have them. Returns whether none was left to take.
    pub(super) fn take_over(&self) -> io::Result<bool> {
        let (mut is_complete, mut failure) = (true, None);
        for other in self.others_if_first()?.unwrap_or_default() {
            for dir in other.dirs.iter().take_while(|_| !*self.stop.borrow()) {
                is_complete = false;
                let take = || match self.try_out(&other, dir)? {
                    true => self.take(other.generation, dir),
                    false => Ok(()),
                };
                // The other mounts still move: their keeper may be about to be killed.
                if let Err(error) = take() {
                    failure = Some(io::Error::other(format!("{}: {error}", dir.display())));
                }
            }
        }
        failure.map_or(Ok(is_complete), Err)
    }

    /// Checks what can be checked before any program has to wait. False: the mount cannot be had just now.
    fn try_out(&self, other: &Description, dir: &Path) -> io::Result<bool> {
        let asked = wire::ask(&self.dir, other.generation, &Request::Show(dir.into()), MESSAGE_TIMEOUT)?;
        let Some((Reply::Shown(mount), _)) = asked.as_ref().map(wire::receive).transpose()? else {
            return Ok(false);
        };
        self.program.try_out(&mount, &other.cluster_id, other.owner.as_deref()).map_err(io::Error::other)?;
        Ok(true)
    }

    fn take(&self, generation: u64, dir: &Path) -> io::Result<()> {
        let Some(mut turn) = self.turn(dir, TURN_TIMEOUT).filter(|turn| turn.kept.is_none()) else {
            return Ok(());
        };
        let Some(stream) = wire::ask(&self.dir, generation, &Request::Give(dir.into()), LEAVE_TIMEOUT)?
        else {
            return Ok(());
        };
        let Reply::Given(mount, count) = wire::receive(&stream)?.0 else { return Ok(()) };
        let mut files = Stored::new();
        for _ in 0..count {
            let (name, file) = wire::receive(&stream)?;
            files.insert(name, file.ok_or_else(|| io::Error::other("a file has not arrived"))?);
        }
        let kept = self.start(mount, files)?;
        if let Err(why) = kept.keeper.wait_until_ready(Some(START_TIMEOUT)) {
            // Before the connection ends, at which the giver starts a process of its own.
            drop(kept.kill());
            return Err(io::Error::other(why));
        }
        tracing::info!(volume = kept.mount.staging.volume, "mount taken over");
        turn.kept = Some(kept);
        // If this fails, the giver has ended.
        let _ = wire::send(&stream, &Reply::Done, None);
        Ok(())
    }

    pub(super) fn give(&self, dir: &Path, stream: &UnixStream) -> io::Result<()> {
        let mut turn = self.turn(dir, MESSAGE_TIMEOUT);
        let Some((turn, kept)) = turn.as_mut().and_then(|turn| turn.kept.take().map(|kept| (turn, kept)))
        else {
            return wire::send(stream, &Reply::NotHere, None);
        };
        // A process that does not serve yet has nothing to commit, and may never get so far.
        let is_serving = kept.keeper.wait_until_ready(Some(MESSAGE_TIMEOUT)).is_ok();
        let Kept { mount, keeper } = kept;
        keeper.stop(if is_serving { libc::SIGHUP } else { libc::SIGKILL });
        keeper.wait(None);
        let files = keeper.take_stored();
        if files.is_empty() {
            return wire::send(stream, &Reply::NotHere, None);
        }
        match pass(&mount, &files, stream) {
            Ok(()) => tracing::info!(volume = mount.staging.volume, "mount handed over"),
            Err(error) => {
                tracing::warn!(volume = mount.staging.volume, %error, "mount not handed over; resuming it");
                turn.kept = self.resume(mount, files);
            }
        }
        Ok(())
    }
}

/// Sends a mount, and returns when the taker serves it.
fn pass(mount: &Mount, files: &Stored, stream: &UnixStream) -> io::Result<()> {
    wire::send(stream, &Reply::Given(mount.clone(), files.len()), None)?;
    files.iter().try_for_each(|(name, file)| wire::send(stream, name, Some(file)))?;
    // No time limit: two processes must never serve one mount.
    stream.set_read_timeout(None)?;
    match wire::receive(stream)?.0 {
        Reply::Done => Ok(()),
        _ => Err(io::Error::other("the successor has refused it")),
    }
}
