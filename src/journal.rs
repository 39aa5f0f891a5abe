//! Gives log lines their priority in systemd's journal.

use std::io::{self, StderrLock, Write};

use cairn_cli::log_filter::severity;
use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

/// Whether stderr leads to the journal. The variable alone proves nothing: processes with another stderr inherit it.
pub fn is_stderr() -> bool {
    let Ok(stream) = std::env::var("JOURNAL_STREAM") else { return false };
    nix::sys::stat::fstat(io::stderr()).is_ok_and(|own| stream == format!("{}:{}", own.st_dev, own.st_ino))
}

/// Writes the prefix that sets the priority of the next line.
pub fn begin_line(level: Level) {
    let _ = io::stderr().write_all(format!("<{}>", severity(level)).as_bytes());
}

/// Writes each event to stderr, behind its priority.
pub struct Journal;

impl MakeWriter<'_> for Journal {
    type Writer = StderrLock<'static>;

    fn make_writer(&self) -> Self::Writer {
        io::stderr().lock()
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> Self::Writer {
        let locked = self.make_writer();
        begin_line(*event.level());
        locked
    }
}
