//! Both mounts add to a counter in a file, under a lock that is a directory.

use std::sync::Mutex;

use super::{Program, Round, Side};

pub struct Counter {
    /// The values that the other mount has written and synced, in order.
    synced: Mutex<Vec<u64>>,
}

impl Program for Counter {
    fn set_up(round: &Round) -> Counter {
        round.sh(Side::Cut, r#"echo 0 > "$SHARED/counter""#).unwrap();
        Counter { synced: Mutex::default() }
    }

    /// Does nothing if the lock is taken. The release is synced, or nearly every cut would lock the other mount out.
    fn step(&self, round: &Round, side: Side, _number: usize) -> Result<(), String> {
        // The other mount does more, so that no count of the cut one can hide what it has undone.
        let (increments, sync) = if side == Side::Other { (100, "sync counter") } else { (1, "") };
        let script = format!(
            r#"cd "$SHARED"
            refusal=$(LC_ALL=C mkdir lock 2>&1) || case $refusal in *exists) exit 0;; *) echo "$refusal" >&2; exit 1;; esac
            trap 'rmdir lock && sync .' EXIT
            read -r count < counter
            echo $((count + {increments})) > counter
            {sync}
            echo $((count + {increments}))"#
        );

        let written = round.sh(side, &script)?;
        if side == Side::Other && !written.is_empty() {
            self.synced.lock().unwrap().push(written.parse().expect("a number"));
        }
        Ok(())
    }

    fn check(&self, round: &Round, side: Side) -> Result<(), String> {
        let content = round.sh(side, r#"cat "$SHARED/counter""#)?;
        let count: u64 = content.parse().map_err(|_| format!("the counter holds {content:?}"))?;

        let synced = self.synced.lock().unwrap();
        println!("the counter is {count}; the other mount has synced {synced:?}");
        let has_never_fallen =
            synced.is_sorted_by(|earlier, later| earlier < later) && synced.last() <= Some(&count);
        if has_never_fallen {
            Ok(())
        } else {
            Err(format!("the counter is {count} after {synced:?} were synced"))
        }
    }
}
