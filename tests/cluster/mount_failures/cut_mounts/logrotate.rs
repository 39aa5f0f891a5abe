//! Each mount writes and rotates a log in one directory, and the other mount also writes to the log of the cut one.

use std::collections::BTreeSet;
use std::fs;
use std::sync::Mutex;

use super::{Program, Round, Side};

pub struct Logs {
    /// The directive that says how a log is rotated.
    method: &'static str,
    /// Held while the log of the cut mount is rotated. `copytruncate` loses the lines of that time on any file system.
    rotating: Mutex<()>,
    synced: Mutex<Vec<String>>,
}

impl Logs {
    fn append(&self, round: &Round, side: Side, log: Side, number: usize) -> Result<(), String> {
        let line = format!("line {number} from {side:?} to {log:?}");
        round.sh(side, &format!(r#"cd "$SHARED"; echo {line} >> {log:?}.log; sync {log:?}.log"#))?;
        self.synced.lock().unwrap().push(line);
        Ok(())
    }

    fn rotate(&self, round: &Round, side: Side, number: usize) -> Result<(), String> {
        // Each step keeps one more, so that no old log is removed.
        let (log, kept) = (round.shared(side).join(format!("{side:?}.log")), number + 1);
        let config = format!("{} {{\n{}\nrotate {kept}\n}}\n", log.display(), self.method);
        fs::write(round.local.join(format!("{side:?}.conf")), config).unwrap();

        let script =
            format!("chmod 644 {side:?}.conf; logrotate --force --state {side:?}.state {side:?}.conf");
        round.sh(side, &script).map(drop)
    }
}

impl Program for Logs {
    fn set_up(round: &Round) -> Logs {
        round.sh(Side::Cut, r#"chmod 755 "$SHARED"; : > "$SHARED/Cut.log""#).unwrap();
        let method = if round.seed.is_multiple_of(2) { "copytruncate" } else { "create" };
        Logs { method, rotating: Mutex::default(), synced: Mutex::default() }
    }

    fn step(&self, round: &Round, side: Side, number: usize) -> Result<(), String> {
        let appended = self.append(round, side, side, number);

        // A rotation does not ask whether the logger has failed.
        let rotating = (side == Side::Cut).then(|| self.rotating.lock().unwrap());
        let rotated = self.rotate(round, side, number);
        drop(rotating);

        if side == Side::Other
            && let Ok(_no_rotation) = self.rotating.try_lock()
        {
            self.append(round, side, Side::Cut, number)?;
        }
        appended.and(rotated)
    }

    fn check(&self, round: &Round, side: Side) -> Result<(), String> {
        let logs = round.sh(side, r#"cat "$SHARED"/*"#)?;
        let found = BTreeSet::from_iter(logs.lines());

        let synced = self.synced.lock().unwrap();
        let lost = Vec::from_iter(synced.iter().filter(|line| !found.contains(line.as_str())));
        if lost.is_empty() { Ok(()) } else { Err(format!("{} has lost {lost:?}", self.method)) }
    }
}
