//! Tells whether one machine or several read the new replicas that this datanode has as the head of their chains.
//!
//! Readers prefer a head for its page cache. Several of them would share its link, where the other replicas would give them three.

use std::time::{Duration, Instant};

/// Time after its last read for which a machine counts as reading.
const READING: Duration = Duration::from_secs(1);

/// The machines that have read heads lately.
#[derive(Debug, Default)]
pub struct HeadReaders {
    last: Option<LastRead>,
    /// When another machine than that of `last` has read.
    other_at: Option<Instant>,
}

#[derive(Debug, Clone, Copy)]
struct LastRead {
    machine: u64,
    at: Instant,
}

impl HeadReaders {
    /// Records a read, and returns whether its machine is the only one that is reading.
    pub fn is_alone(&mut self, machine: u64, now: Instant) -> bool {
        if let Some(last) = self.last.replace(LastRead { machine, at: now })
            && last.machine != machine
        {
            self.other_at = Some(last.at);
        }
        self.other_at.is_none_or(|at| now >= at + READING)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_is_alone_once_the_others_have_paused() {
        let (mut readers, start) = (HeadReaders::default(), Instant::now());
        let mut is_alone = |machine, ms| readers.is_alone(machine, start + Duration::from_millis(ms));

        assert!(is_alone(1, 0) && is_alone(1, 100));
        assert!(!is_alone(2, 200) && !is_alone(1, 300) && !is_alone(1, 1100));
        assert!(is_alone(1, 1200));
        assert!(is_alone(3, 2200), "the next job");
    }
}
