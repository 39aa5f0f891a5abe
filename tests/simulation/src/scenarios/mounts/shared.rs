//! Programs on both mounts that use the same files.

use std::ops::RangeInclusive;
use std::sync::Arc;

use parking_lot::Mutex;

use super::calls::Fd;
use super::kernel::sleep;
use super::program::Program;
use crate::scenarios::Outcome;

/// A file with one byte for each mount, in which that counts its turns under a lock.
pub const TURNS: &str = "turns";
/// A file to which both mounts append.
pub const LOG: &str = "log";

/// For each byte of [`TURNS`], the values from the last one that was unlocked to the last one that was written.
pub type Counts = Arc<Mutex<[RangeInclusive<u8>; 2]>>;

/// Takes turns with the other mount, and opens the file again after an error.
pub async fn take_turns(mut program: Program, own: usize, counts: Counts) -> Outcome {
    while program.goes_on().await {
        let Some(fd) = program.judge("open turns", program.linux.open(TURNS, libc::O_RDWR).await)? else {
            sleep(300).await;
            continue;
        };
        while program.goes_on().await && take_turn(&mut program, &fd, own, &counts).await? {
            sleep(200).await;
        }
        program.judge("close turns", fd.close().await)?;
    }
    Ok(())
}

/// Returns whether all calls have succeeded.
async fn take_turn(program: &mut Program, fd: &Fd, own: usize, counts: &Counts) -> Outcome<bool> {
    // A holder whose session expires learns of that only from its next request, so later turns do not count.
    let before = counts.lock().clone();
    let Some(()) = program.judge("lock", fd.lock(libc::F_WRLCK).await)? else { return Ok(false) };
    let least = if program.may_fail() { before } else { counts.lock().clone() };
    let Some(found) = program.judge("load turns", fd.load().await)? else { return Ok(false) };
    let allowed = [0, 1].map(|at| *least[at].start()..=*counts.lock()[at].end());
    ensure!(
        found.len() == 2 && allowed.iter().zip(&found).all(|(allowed, found)| allowed.contains(found)),
        "the holder of a lock finds the counts {found:?}, expected {allowed:?}"
    );
    let next = allowed[own].end().saturating_add(1);
    counts.lock()[own] = *allowed[own].start()..=next;
    let written = match program.random.chance(70) {
        true => fd.store(own as u64, &[next]).await,
        false => fd.write(own as u64, &[next]).await,
    };
    sleep(program.random.below(100)).await;
    let is_done = program.judge(format!("turn {next}"), written.and(fd.lock(libc::F_UNLCK).await))?.is_some();
    if is_done {
        counts.lock()[own] = next..=next;
    }
    Ok(is_done)
}

/// Appends numbers from `first` on. Returns those whose `close` has succeeded.
pub async fn append(mut program: Program, first: u32) -> Outcome<Vec<u32>> {
    let (mut closed, mut number) = (Vec::new(), first);
    while program.goes_on().await {
        number += 1;
        let appended = async {
            let fd = program.linux.open(LOG, libc::O_WRONLY | libc::O_APPEND).await?;
            fd.append(&number.to_le_bytes()).await.and(fd.close().await)
        };
        closed.extend(program.judge(format!("log {number}"), appended.await)?.map(|()| number));
        sleep(200).await;
    }
    Ok(closed)
}

/// Checks that the log has no number twice, and all that were closed.
pub async fn verify_log(witness: Program, closed: Vec<u32>) -> Outcome {
    let log = witness.judge("verify log", witness.linux.read_file(LOG).await)?.unwrap_or_default();
    let mut found = Vec::from_iter(log.as_chunks().0.iter().copied().map(u32::from_le_bytes));
    found.sort_unstable();
    ensure!(found.is_sorted_by(|one, next| one < next), "an append was executed twice: {found:?}");
    let missing = closed.iter().find(|number| !found.contains(number));
    ensure!(missing.is_none(), "the log lacks the record {missing:?}");
    Ok(())
}
