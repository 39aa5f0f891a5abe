//! Each mount moves files from a directory of its own to a common one, with `rsync --remove-source-files`.

use std::fs;
use std::sync::Mutex;

use super::{MAX_STEPS, Program, Round, Side};

pub struct Moves {
    /// The synced files, each with the side that moves it.
    files: Mutex<Vec<(Side, String)>>,
}

/// Returns the name of the file of a step.
fn file_name(side: Side, number: usize) -> String {
    format!("{side:?}-{number}")
}

fn content(name: &str) -> String {
    format!("{name}\n").repeat(2000)
}

impl Program for Moves {
    fn set_up(round: &Round) -> Moves {
        round.sh(Side::Cut, r#"cd "$SHARED"; mkdir Cut Other destination"#).unwrap();

        let files = Vec::from_iter((0..=MAX_STEPS).map(|number| (Side::Cut, file_name(Side::Cut, number))));
        for (_, name) in &files {
            fs::write(round.cut.join("Cut").join(name), content(name)).unwrap();
        }
        Moves { files: Mutex::new(files) }
    }

    fn step(&self, round: &Round, side: Side, number: usize) -> Result<(), String> {
        let name = file_name(side, number);
        if side == Side::Other {
            fs::write(round.local.join(&name), content(&name)).unwrap();
            round.sh(side, &format!(r#"cp {name} "$SHARED/Other/"; sync "$SHARED/Other/{name}""#))?;
            self.files.lock().unwrap().push((side, name.clone()));
        }

        let script =
            format!(r#"rsync -a --remove-source-files "$SHARED/{side:?}/{name}" "$SHARED/destination/""#);
        round.sh(side, &script).map(drop)
    }

    fn check(&self, round: &Round, side: Side) -> Result<(), String> {
        let is_whole = |directory: &str, name: &str| {
            fs::read_to_string(round.shared(side).join(directory).join(name))
                .is_ok_and(|found| found == content(name))
        };

        let files = self.files.lock().unwrap();
        let lost = files
            .iter()
            .filter(|(mover, name)| !is_whole(&format!("{mover:?}"), name) && !is_whole("destination", name));
        let lost = Vec::from_iter(lost.map(|(_, name)| name));
        if lost.is_empty() { Ok(()) } else { Err(format!("{lost:?} are whole in neither directory")) }
    }
}
