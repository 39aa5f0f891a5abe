//! Names what a restore cannot return, and what it leaves in the trash.

use std::borrow::Cow;

use cairn_cli::exit::FailureLog;
use cairn_cli::output;
use cairn_cli::paths::ClusterPath;
use cairn_cli::quoting::{shell_escaped, shell_word};
use cairn_engine::fs::GapCause;
use cairn_metadata::trash::selection::{Entry, LeftOut, Loss, Matches, Obstacle, Selection};
use cairn_proto::trash::OPT_OUT_XATTR;

use super::MAX_REPORTED;

/// Maximum number of earlier removals of one path that get a note each.
const MAX_NOTED: usize = 5;

/// Reports for one restore.
pub struct Advice<'a> {
    pub report: &'a FailureLog,
    /// The place that the user has chosen.
    pub to: Option<&'a ClusterPath>,
}

impl Advice<'_> {
    /// Fails for a selection of which only names are left.
    pub fn on_total_loss(&self, selection: &Selection) {
        let cause = selection.losses.iter().find_map(|loss| match loss {
            Loss::Entries { cause, .. } => Some(*cause),
            Loss::Possible => None,
        });
        self.report.failed(format!(
            "{}: not restored: {}",
            ClusterPath::new(&selection.path),
            describe(cause.unwrap_or_default())
        ));
        self.on_earlier_removals(selection);
    }

    /// Fails for what a selection lacks, and notes what stays.
    pub fn on_selection(&self, selection: &Selection) {
        let path = ClusterPath::new(&selection.path);
        for loss in &selection.losses {
            match loss {
                Loss::Entries { directory, count, cause } => self.report.failed(format!(
                    "{}: incomplete, {} missing: {}",
                    ClusterPath::new(directory),
                    output::entries(*count),
                    describe(*cause)
                )),
                Loss::Possible => self.on_possible_loss(&path),
            }
        }

        self.on_earlier_removals(selection);
        if selection.may_lack_removals {
            self.report.failed(format!(
                "{path}: may be incomplete: other processes had removed files seconds before; if they belong to it, add them"
            ));
        }
        match selection.new_files.first() {
            Some(_) if selection.may_lack_new_files => self.on_new_files(&selection.new_files),
            Some(last) => self.report.note(format!(
                "{path}: other processes had removed {} just before, perhaps on purpose, last {}; to add these new ones: {}",
                output::entries(selection.new_files.len() as u64),
                ClusterPath::new(&last.path),
                self.command(&path, &format!("--include-new --item {}", last.number)),
            )),
            None => {}
        }
    }

    /// Fails for the matches of a pattern that stay in the trash.
    pub fn on_pattern(&self, pattern: &ClusterPath, matches: &Matches) {
        if matches.may_lack_more {
            self.on_possible_loss(pattern);
        }
        self.on_new_files(&matches.new_files);

        if self.name_each(&matches.earlier) {
            self.report.failed(format!(
                "{} not restored: removed along with an earlier file of a restored path, and an old log would damage a \
                 database; do not repeat the command, but name those that you need",
                output::entries(matches.earlier.len() as u64)
            ));
        }
    }

    fn on_possible_loss(&self, path: &ClusterPath) {
        self.report.failed(format!(
            "{path}: may be incomplete: what was removed just before has expired or was purged early; see `cairn events`, and \
             compare it with a snapshot"
        ));
    }

    fn on_earlier_removals(&self, selection: &Selection) {
        let path = ClusterPath::new(&selection.path);
        for &LeftOut { number, time_ns, names, obstacle } in selection.left_out.iter().take(MAX_NOTED) {
            let removal =
                format!("{} removed at {}", output::entries(names), output::local_time(time_ns, true));
            let advice = match obstacle {
                Obstacle::LaterChange => {
                    format!(
                        "files may have been written since; to add them: {}",
                        self.command(&path, &format!("--item {number}"))
                    )
                }
                Obstacle::SamePath => {
                    format!(
                        "a path was made anew since; to get them apart: {}",
                        self.command_apart(&path, number)
                    )
                }
            };
            self.report.note(format!("{path}: left in the trash: {removal}: {advice}"));
        }

        if let Some(others) = selection.left_out.get(MAX_NOTED..).filter(|others| !others.is_empty()) {
            let names = output::entries(others.iter().map(|removal| removal.names).sum());
            self.report.note(format!(
                "{path}: left in the trash: {names} removed before that; see `cairn trash ls {path}`"
            ));
        }
    }

    /// Returns the command that merges more into the restored directory.
    fn command(&self, path: &ClusterPath, flags: &str) -> String {
        let place = match self.to {
            None => String::new(),
            Some(to) if to.name() == path.name() => format!(" --to {}", word(&to.parent())),
            // `--to` would put it into that directory, not merge it.
            Some(to) => format!(" -p --to {}", word(&beside(to))),
        };
        format!("cairn trash restore --merge {flags} {}{place}", word(path))
    }

    fn command_apart(&self, path: &ClusterPath, number: u64) -> String {
        format!(
            "cairn trash restore --item {number} {} -p --to {}",
            word(path),
            word(&beside(self.to.unwrap_or(path)))
        )
    }

    /// Fails for new files that stay in the trash. Only the user knows whether their removal was a mistake.
    fn on_new_files(&self, files: &[Entry]) {
        if !self.name_each(files) {
            return;
        }

        // The path of `--to` may be a directory by now, so that the same command would restore into it.
        let repetition =
            if self.to.is_none() { ", or repeat the command with --merge --include-new" } else { "" };
        self.report.failed(format!(
            "{} not restored: other processes have removed these new files, and an old journal would damage a database; if you \
             need them, name them{repetition}",
            output::entries(files.len() as u64)
        ));
    }

    /// Returns whether there are any.
    fn name_each(&self, left_out: &[Entry]) -> bool {
        for entry in left_out.iter().take(MAX_REPORTED) {
            self.report.note(format!("left out: {}", ClusterPath::new(&entry.path)));
        }
        !left_out.is_empty()
    }
}

fn word(path: &ClusterPath) -> String {
    match shell_escaped(path.as_bytes()) {
        Cow::Borrowed(plain) => shell_word(plain).into_owned(),
        Cow::Owned(quoted) => quoted,
    }
}

/// Returns a path for an earlier state of a directory.
fn beside(path: &ClusterPath) -> ClusterPath {
    path.parent().join(&[path.name().unwrap_or_default(), b".earlier"].concat())
}

fn describe(cause: GapCause) -> String {
    match cause {
        GapCause::Exempt => format!("it has the attribute {OPT_OUT_XATTR}"),
        GapCause::Permission => "you lack the permission; have root restore the rest with --merge".into(),
        GapCause::Expired => "expired".into(),
        GapCause::Purged | GapCause::Unspecified => {
            "purged early, by the cluster (see `cairn events`) or by `cairn trash empty`".into()
        }
    }
}
