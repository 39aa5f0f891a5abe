//! Reads the input of `append` as it arrives, in pieces that end with a line, so that appenders do not tear each other's.

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use cairn_cli::path_error::At;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::PIECE_BYTES;
use super::content::{Content, Sink, spawn_reader};

/// Time for which lines are gathered, since each piece costs a commit.
const LINE_WAIT: Duration = Duration::from_millis(100);
/// Time for which an incomplete line waits for its end.
const FRAGMENT_WAIT: Duration = Duration::from_secs(5);

/// Streams a file or pipe; `-` is standard input. Once `stop` is set, it ends with the bytes that it has taken so far.
pub fn of(path: PathBuf, stop: Arc<AtomicBool>) -> Content {
    spawn_reader(move |send| {
        let file = match path.as_os_str() == "-" {
            true => io::stdin().as_fd().try_clone_to_owned().map(File::from),
            // Opening a pipe must not wait for its writer, because `stop` may come first.
            false => File::options().read(true).custom_flags(libc::O_NONBLOCK).open(&path),
        };
        file.and_then(|file| pass_on(file, &stop, send)).at(path)
    })
}

fn pass_on(mut file: File, stop: &AtomicBool, send: Sink) -> io::Result<()> {
    let (mut buffer, mut held, mut offset, mut since) = (vec![0; PIECE_BYTES], 0, 0, Instant::now());
    loop {
        let mut end = stop.load(Ordering::Relaxed).then_some(Ok(()));
        if end.is_none() {
            match read_soon(&mut file, &mut buffer[held..]) {
                Ok(0) => end = Some(Ok(())),
                Ok(length) if held == 0 => (held, since) = (length, Instant::now()),
                Ok(length) => held += length,
                Err(error)
                    if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {}
                Err(error) => end = Some(Err(error)),
            }
        }
        let length = if end.is_some() { held } else { due(&buffer[..held], since.elapsed()) };
        if length > 0 {
            send(offset, Bytes::copy_from_slice(&buffer[..length]))?;
            buffer.copy_within(length..held, 0);
            (held, offset, since) = (held - length, offset + length as u64, Instant::now());
        }
        if let Some(end) = end {
            return end;
        }
    }
}

fn read_soon(file: &mut File, buffer: &mut [u8]) -> io::Result<usize> {
    let timeout = Timespec { tv_sec: 0, tv_nsec: LINE_WAIT.subsec_nanos().into() };
    let ready = poll(&mut [PollFd::new(&*file, PollFlags::IN)], Some(&timeout))?;
    if ready == 0 { Err(io::ErrorKind::WouldBlock.into()) } else { file.read(buffer) }
}

/// Returns how many of the bytes are passed on when the first one has waited so long.
fn due(held: &[u8], waited: Duration) -> usize {
    let is_full = held.len() == PIECE_BYTES;
    if !is_full && waited < LINE_WAIT {
        return 0;
    }
    match held.iter().rposition(|&byte| byte == b'\n') {
        Some(last) => last + 1,
        None if is_full || waited >= FRAGMENT_WAIT => held.len(),
        None => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_cut_only_if_it_is_too_long_or_too_late() {
        let waits = [Duration::ZERO, LINE_WAIT, FRAGMENT_WAIT];
        assert_eq!(waits.map(|waited| due(b"a\nb\nc", waited)), [0, 4, 4]);
        assert_eq!(waits.map(|waited| due(b"c", waited)), [0, 0, 1]);
        let mut full = vec![b'x'; PIECE_BYTES];
        assert_eq!(due(&full, Duration::ZERO), PIECE_BYTES);
        full[9] = b'\n';
        assert_eq!(due(&full, Duration::ZERO), 10);
    }
}
