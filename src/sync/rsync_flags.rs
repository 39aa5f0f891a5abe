//! The flags that mark a line as written for rsync. Such a line means what it means to rsync, or is refused.

use cairn_cli::exit::Usage;
use cairn_transfer::{Dialect, Extras};
use clap::{ArgAction, Args};

#[derive(Args, Default, PartialEq, Eq)]
pub struct RsyncFlags {
    /// Use rsync's archive mode (-rlptgo) and its rules for paths: copy DIR to TO/DIR, and DIR/ to TO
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
    /// With -a: also copy hard links
    #[arg(short = 'H', long, action = ArgAction::Count)]
    hard_links: u8,
    /// With -a: also copy ACLs
    #[arg(short = 'A', long, action = ArgAction::Count)]
    acls: u8,
    /// With -a: also copy extended attributes
    #[arg(short = 'X', long, action = ArgAction::Count)]
    xattrs: u8,
    /// With -a: the same as --delete
    #[arg(long, alias = "del", action = ArgAction::Count, hide = true)]
    pub delete_during: u8,
    /// With -a: as --delete, but only after all files are copied
    #[arg(long, alias = "delete-delay", action = ArgAction::Count)]
    pub delete_after: u8,
    /// Accepted with -a, and without effect; so are -h -z -S -W -D --info --partial --numeric-ids --stats
    #[arg(short = 'P', long, action = ArgAction::Count)]
    #[arg(short_aliases = ['z', 'S', 'W', 'D'])]
    #[arg(aliases = ["compress", "sparse", "whole-file", "partial", "numeric-ids", "stats", "mkpath"])]
    progress: u8,
    /// Accepted with -a, and without effect
    #[arg(short = 'h', long, action = ArgAction::Count, hide = true)]
    human_readable: u8,
    /// Accepted with -a, and without effect
    #[arg(long, value_name = "FLAGS", hide = true)]
    info: Vec<String>,
}

impl RsyncFlags {
    /// Returns whose rules the line follows.
    pub fn dialect(&self) -> Dialect {
        if *self == RsyncFlags::default() {
            return Dialect::Own;
        }
        Dialect::Rsync(Extras {
            hard_links: self.hard_links > 0,
            acls: self.acls > 0,
            xattrs: self.xattrs > 0,
        })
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
        if !self.dialect().is_rsync() || self.archive > 0 || missing.is_empty() {
            return Ok(());
        }
        Err(Usage(format!(
            "rsync's flags lack -{missing}: sync always copies whole trees with their links, modes, times and owners; \
             add -a only if TO is to get all of these"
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
            let command = RsyncFlags::augment_args(Command::new("sync").disable_help_flag(true));
            let matches = command.try_get_matches_from(line.split(' ')).unwrap();
            RsyncFlags::from_arg_matches(&matches).unwrap().check(has_list)
        };
        for line in ["sync", "sync -ahzPHAX --stats --info=progress2", "sync -rlptgoD"] {
            assert!(check(line, false).is_ok(), "{line}");
        }
        for (line, missing) in [("sync -rt", "-lpgo:"), ("sync -z", "-rlptgo:"), ("sync -lptgo", "-r:")] {
            assert!(check(line, false).unwrap_err().0.contains(missing), "{line}");
        }
        assert!(check("sync -lptgo", true).is_ok());
    }
}
