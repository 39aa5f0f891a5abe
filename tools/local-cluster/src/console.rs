//! The output of the demo and of `cairn cluster kill --watch`.

use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

use cairn_cli::quoting;

/// Minimum time between two lines of progress.
const REDRAW_INTERVAL: Duration = Duration::from_millis(50);
/// Characters of progress that fit into 80 columns, after the time. A line that wraps cannot be replaced.
const PROGRESS_WIDTH: usize = 68;

/// Prints the progress on stdout: a line for each step, and one line that changes during a step.
pub struct Console {
    began: Instant,
    terminal: bool,
    last: Option<Instant>,
}

impl Console {
    /// Starts the clock.
    pub fn new() -> Console {
        Console { began: Instant::now(), terminal: std::io::stdout().is_terminal(), last: None }
    }

    /// Prints a line that stays.
    pub fn print_line(&mut self, text: &str) {
        let text = self.harmless(text);
        let clear = if self.last.take().is_some() { "\r\x1b[K" } else { "" };

        self.print(&format!("{clear}[{:>6.1} s] {text}\n", self.began.elapsed().as_secs_f64()));
    }

    /// Prints a line that the next one replaces, on a terminal only.
    pub fn progress(&mut self, text: &str) {
        if !self.terminal || self.last.is_some_and(|last| last.elapsed() < REDRAW_INTERVAL) {
            return;
        }
        self.last = Some(Instant::now());
        let cut: String = self.harmless(text).chars().take(PROGRESS_WIDTH).collect();
        self.print(&format!("\r\x1b[K[{:>6.1} s] {cut}", self.began.elapsed().as_secs_f64()));
    }

    /// Removes the line of progress, so that an error begins its own line.
    pub fn end_progress(&mut self) {
        if self.last.take().is_some() {
            self.print("\r\x1b[K");
        }
    }

    /// Escapes control characters for a terminal, since the text may contain file names.
    fn harmless(&self, text: &str) -> String {
        match self.terminal {
            true => String::from_utf8_lossy(&quoting::harmless(text.as_bytes())).into_owned(),
            false => text.to_owned(),
        }
    }

    /// Prints text unchanged.
    pub fn print(&self, text: &str) {
        let mut out = std::io::stdout();
        // If the reader has gone away, the demo still has to clean up.
        let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
    }
}
