//! How the program ends: exit codes, and messages of the form `cairn: VERB: PATH: what happened`.

use std::ffi::OsStr;
use std::fmt;
use std::io::{self, IsTerminal, Write};
use std::os::unix::ffi::OsStrExt;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use indicatif::ProgressBar;
use parking_lot::Mutex;

use crate::path_error::{Change, PathError};
use crate::quoting::{harmless, shell_escaped};

/// Whether stderr is a terminal.
static ON_TERMINAL: LazyLock<bool> = LazyLock::new(|| io::stderr().is_terminal());

/// Whether messages have the form of Hadoop's shell.
static LIKE_HADOOP: AtomicBool = AtomicBool::new(false);

/// Gives all messages from now on the form of Hadoop's shell: ``VERB: `PATH': What happened``.
pub fn speak_like_hadoop() {
    LIKE_HADOOP.store(true, Ordering::Relaxed);
}

/// Whether messages have that form.
pub fn is_like_hadoop() -> bool {
    LIKE_HADOOP.load(Ordering::Relaxed)
}

/// Returns the name of this program before that of a verb.
fn prefix() -> &'static str {
    if is_like_hadoop() { "" } else { "cairn: " }
}

/// Exit code if a requested operation failed.
pub const FAILED: u8 = 1;
/// Exit code for a wrong command line.
pub const USAGE: u8 = 2;
/// Exit code of `sync` if nothing failed, but sources that still exist have no good copy: rsync's partial transfer.
pub const PARTIAL: u8 = 23;
/// Exit code if nothing failed, but sources changed or vanished while they were read. rsync has the same, and the next one.
pub const SOURCE_CHANGED: u8 = 24;
/// Exit code if `--max-delete` has prevented removals.
pub const DELETE_LIMIT: u8 = 25;
/// Exit code of Hadoop's shell for a wrong command line: -1.
pub const HADOOP_USAGE: u8 = 255;
/// Exit code after Ctrl-C, as a shell reports it.
pub const INTERRUPTED: u8 = 130;
/// Exit code if the reader of stdout has gone away, as a shell reports it.
pub const PIPE_CLOSED: u8 = 141;

/// A command line that parses but makes no sense.
#[derive(Debug)]
pub struct Usage(pub String);

impl fmt::Display for Usage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Usage {}

/// Whether somebody reads the messages as they come.
pub fn is_on_terminal() -> bool {
    *ON_TERMINAL
}

/// Formats a path for a message: on a terminal in quotes if it needs them, elsewhere unchanged.
pub fn name(path: impl AsRef<OsStr>) -> String {
    let path = path.as_ref().as_bytes();
    match *ON_TERMINAL {
        true => shell_escaped(path).into_owned(),
        false => String::from_utf8_lossy(path).into_owned(),
    }
}

/// Formats an I/O error as coreutils do: without "(os error 2)", and without a capital.
pub fn io_text(error: &io::Error) -> String {
    let text = error.to_string();
    let text = text.split(" (os error").next().unwrap_or(&text);
    let mut letters = text.chars();
    match letters.next() {
        Some(first) => first.to_lowercase().chain(letters).collect(),
        None => "unknown error".into(),
    }
}

/// Prints a line on stderr; a terminal gets no control characters. If stderr is full or closed, the error is
/// ignored: the exit code must still tell what happened, and not be that of a panic.
pub fn print_stderr(line: impl fmt::Display) {
    print_part(format_args!("{line}\n"));
}

/// Prints text on stderr like [`print_stderr`], without ending the line.
pub fn print_part(text: impl fmt::Display) {
    let text = text.to_string().into_bytes();
    let shown = if *ON_TERMINAL { harmless(&text) } else { text.as_slice().into() };
    let _ = io::stderr().write_all(&shown);
}

/// Counts and prints failures while a command goes on with the rest.
pub struct FailureLog {
    verb: &'static str,
    failures: AtomicU64,
    /// Those of the failures that are changes of a source.
    changes: AtomicU64,
    /// Those of the changes in which the source is gone.
    vanished: AtomicU64,
    has_lacked_space: AtomicBool,
    bar: Mutex<Option<ProgressBar>>,
}

impl FailureLog {
    /// Creates the log of the command `verb`.
    pub fn new(verb: &'static str) -> FailureLog {
        FailureLog {
            verb,
            failures: AtomicU64::new(0),
            changes: AtomicU64::new(0),
            vanished: AtomicU64::new(0),
            has_lacked_space: AtomicBool::new(false),
            bar: Mutex::new(None),
        }
    }

    /// Prints and counts a failure.
    pub fn failed(&self, what: impl fmt::Display) {
        self.fail();
        self.note(what);
    }

    /// As [`FailureLog::failed`], for an error that may be the change of a source.
    pub fn failed_at(&self, error: PathError) {
        self.changes.fetch_add(matches!(error, PathError::Changed(..)).into(), Ordering::Relaxed);
        self.vanished
            .fetch_add(matches!(error, PathError::Changed(_, Change::Vanished)).into(), Ordering::Relaxed);
        self.has_lacked_space.fetch_or(error.is_lack_of_space(), Ordering::Relaxed);
        self.failed(error);
    }

    /// Whether a full disk or quota has caused a failure.
    pub fn has_lacked_space(&self) -> bool {
        self.has_lacked_space.load(Ordering::Relaxed)
    }

    /// Returns the exit code for the failures so far.
    pub fn exit_code(&self) -> u8 {
        match self.failures() {
            0 => 0,
            all if all == self.changes.load(Ordering::Relaxed) && !is_like_hadoop() => SOURCE_CHANGED,
            _ => FAILED,
        }
    }

    /// As [`FailureLog::exit_code`], but 24 means only that sources have vanished: scripts for rsync take it for success.
    pub fn exit_code_of_sync(&self) -> u8 {
        match self.exit_code() {
            SOURCE_CHANGED if self.vanished.load(Ordering::Relaxed) < self.failures() => PARTIAL,
            code => code,
        }
    }

    /// Counts a failure without a message.
    pub fn fail(&self) {
        self.failures.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the value of a result; prints and counts an error.
    pub fn ok<T>(&self, result: Result<T, impl fmt::Display>) -> Option<T> {
        result.inspect_err(|error| self.failed(error)).ok()
    }

    /// Prints a remark that does not change the exit code.
    pub fn note(&self, what: impl fmt::Display) {
        let line = format!("{}{}: {what}", prefix(), self.verb);
        let bar = self.bar.lock().clone();
        match bar {
            Some(bar) => bar.suspend(|| print_stderr(&line)),
            None => print_stderr(&line),
        }
    }

    /// Prints messages above this progress bar from now on.
    pub fn attach(&self, bar: Option<ProgressBar>) {
        *self.bar.lock() = bar;
    }

    /// Number of failures so far.
    pub fn failures(&self) -> u64 {
        self.failures.load(Ordering::Relaxed)
    }
}

/// Whether an error goes back to one of this machine, of this kind.
pub fn is_caused_by(error: &anyhow::Error, kind: io::ErrorKind) -> bool {
    error.chain().filter_map(|cause| cause.downcast_ref::<io::Error>()).any(|cause| cause.kind() == kind)
}

/// As [`code_of`], for a command whose exit code tells the cluster's health: 2 is that of a cluster that does not answer.
pub fn code_of_check(verb: &str, error: &anyhow::Error) -> u8 {
    if code_of(verb, error) == PIPE_CLOSED { PIPE_CLOSED } else { 2 }
}

/// Prints the error that ended a command, and returns the exit code for it.
pub fn code_of(verb: &str, error: &anyhow::Error) -> u8 {
    if is_caused_by(error, io::ErrorKind::BrokenPipe) {
        return PIPE_CLOSED;
    }
    let is_usage = error.downcast_ref::<Usage>().is_some();
    if is_usage && is_like_hadoop() {
        print_stderr(format_args!("-{verb}: {error:#}"));
        return HADOOP_USAGE;
    }
    print_stderr(format_args!("{}{verb}: {error:#}", prefix()));
    if is_usage { USAGE } else { FAILED }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_outranks_a_changed_source() {
        let log = FailureLog::new("sync");
        log.failed_at(PathError::Changed("f".into(), Change::Vanished));
        assert_eq!([log.exit_code(), log.exit_code_of_sync()], [SOURCE_CHANGED; 2]);
        log.failed_at(PathError::Changed("g".into(), Change::Modified));
        assert_eq!([log.exit_code(), log.exit_code_of_sync()], [SOURCE_CHANGED, PARTIAL]);
        log.fail();
        assert_eq!(log.exit_code(), FAILED);
    }

    #[test]
    fn wrong_usage_and_closed_pipes_have_their_own_codes() {
        let pipe = anyhow::Error::from(io::Error::from(io::ErrorKind::BrokenPipe)).context("writing");
        assert_eq!(code_of("cat", &pipe), PIPE_CLOSED);
        assert_eq!(code_of("mv", &Usage("which?".into()).into()), USAGE);
        assert_eq!(code_of("mv", &anyhow::anyhow!("no")), FAILED);
    }
}
