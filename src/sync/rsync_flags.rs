//! The flags that mark a line as written for rsync. Such a line is refused if it would mean something else here.

use cairn_cli::exit::Usage;
use clap::{ArgAction, Args};

#[derive(Args, Default, PartialEq, Eq)]
pub struct RsyncFlags {
    /// Read the line as rsync does; the same as -rlptgo. A directory FROM needs a slash at its end
    #[arg(short, long, action = ArgAction::Count)]
    archive: u8,
    /// With -a and --files-from: copy all below the listed directories
    #[arg(short, long, action = ArgAction::Count)]
    pub recursive: u8,
    /// Part of -a
    #[arg(short, long, action = ArgAction::Count, hide = true)]
    links: u8,
    /// Part of -a
    #[arg(short, long, action = ArgAction::Count, hide = true)]
    perms: u8,
    /// Part of -a
    #[arg(short, long, action = ArgAction::Count, hide = true)]
    times: u8,
    /// Part of -a
    #[arg(short, long, action = ArgAction::Count, hide = true)]
    group: u8,
    /// Part of -a
    #[arg(short, long, action = ArgAction::Count, hide = true)]
    owner: u8,
    /// Accepted with -a, and without effect; so are -H -A -X -S -D -z --partial --numeric-ids --stats
    #[arg(short = 'P', long, action = ArgAction::Count)]
    #[arg(short_aliases = ['H', 'A', 'X', 'S', 'D', 'z'])]
    #[arg(aliases = ["partial", "numeric-ids", "compress", "stats"])]
    progress: u8,
}

impl RsyncFlags {
    /// Whether any of them is given.
    pub fn are_given(&self) -> bool {
        *self != RsyncFlags::default()
    }

    /// Rejects flags with which rsync would leave alone what `sync` changes. `has_list`: `--files-from` is given.
    pub fn check(&self, has_list: bool) -> Result<(), Usage> {
        let parts = [
            ('r', self.recursive.max(u8::from(has_list))),
            ('l', self.links),
            ('p', self.perms),
            ('t', self.times),
            ('g', self.group),
            ('o', self.owner),
        ];
        let missing: String =
            parts.into_iter().filter(|(_, count)| *count == 0).map(|(letter, _)| letter).collect();
        if !self.are_given() || self.archive > 0 || missing.is_empty() {
            return Ok(());
        }
        Err(Usage(format!(
            "rsync's flags lack -{missing}: sync always copies whole trees with their links, modes, times and owners; \
             add -a, or keep the rights of TO with `cairn put -f FROM/. TO` (or get, or cp -r)"
        )))
    }
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches};

    use super::*;

    #[test]
    fn flags_must_ask_for_all_that_sync_does() {
        let check = |line: &str, has_list: bool| {
            let command = RsyncFlags::augment_args(Command::new("sync"));
            let matches = command.try_get_matches_from(line.split(' ')).unwrap();
            RsyncFlags::from_arg_matches(&matches).unwrap().check(has_list)
        };
        for line in ["sync", "sync -azPHAX --stats", "sync -rlptgoD"] {
            assert!(check(line, false).is_ok(), "{line}");
        }
        for (line, missing) in [("sync -rt", "-lpgo:"), ("sync -z", "-rlptgo:"), ("sync -lptgo", "-r:")] {
            assert!(check(line, false).unwrap_err().0.contains(missing), "{line}");
        }
        assert!(check("sync -lptgo", true).is_ok());
    }
}
