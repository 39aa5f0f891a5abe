//! Both mounts push to one bare repository.

use std::sync::Mutex;

use super::{Program, Round, Side};

pub struct Pushes {
    /// The branches that the other mount has pushed, each as `COMMIT REF`.
    acknowledged: Mutex<Vec<String>>,
}

impl Program for Pushes {
    fn set_up(round: &Round) -> Pushes {
        let script = r#"
            git config --global user.name test && git config --global user.email test@localhost
            git config --global init.defaultBranch main
            git init -q --bare --template= "$SHARED/repository"
            git init -q Cut && git -C Cut commit -q --allow-empty -m first
            git -C Cut push -q "$SHARED/repository" main main:Cut/first
            git clone -q Cut Other"#;
        round.sh(Side::Cut, script).unwrap();
        Pushes { acknowledged: Mutex::default() }
    }

    fn step(&self, round: &Round, side: Side, number: usize) -> Result<(), String> {
        // The lock file of a branch may stay behind, as after a power failure, so the cut mount uses each branch once.
        let branch = format!("refs/heads/{side:?}/{number}");
        let main = if side == Side::Other { "main" } else { "" };
        let script = format!(
            r#"cd {side:?} && echo {branch} > f{number} && git add . && git commit -q -m {branch}
            git push -q "$SHARED/repository" HEAD:{branch} {main}
            git rev-parse HEAD"#
        );

        let commit = round.sh(side, &script)?;
        if side == Side::Other {
            self.acknowledged.lock().unwrap().push(format!("{commit} {branch}"));
        }
        Ok(())
    }

    fn check(&self, round: &Round, side: Side) -> Result<(), String> {
        round.sh(side, r#"git -C "$SHARED/repository" fsck --full --strict >&2"#)?;
        round.sh(side, r#"rm -rf clone && git clone -q --mirror --no-local "$SHARED/repository" clone"#)?;

        let branches = round.sh(side, "git -C clone show-ref")?;
        let main = round.sh(side, "git -C Other show-ref --heads main")?;
        let acknowledged = self.acknowledged.lock().unwrap();
        match acknowledged.iter().chain([&main]).find(|pushed| !branches.lines().any(|line| line == *pushed))
        {
            Some(pushed) => Err(format!("{pushed} is not among\n{branches}")),
            None => Ok(()),
        }
    }
}
