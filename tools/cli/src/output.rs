//! Output on stdout for people and programs: sizes, times, tables, JSON.

use std::borrow::Cow;
use std::fmt::Display;
use std::io::{BufWriter, IsTerminal, Stdout, Write};
use std::sync::LazyLock;
use std::time::Duration;

use anyhow::Result;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use cairn_proto::quantity::{self, parse_time};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use unicode_width::UnicodeWidthStr;

use crate::exit::Usage;
use crate::paths::ClusterPath;
use crate::quoting::{Harmless, shell_escaped};

pub use cairn_proto::units::{short_size, size, span};

/// Whether stdout is a terminal.
static ON_TERMINAL: LazyLock<bool> = LazyLock::new(|| std::io::stdout().is_terminal());

/// Buffered stdout.
pub type Out = BufWriter<Harmless<Stdout>>;

/// Returns buffered stdout. Writing fails instead of panicking if the reader is gone. A terminal gets no
/// control characters.
pub fn stdout() -> Out {
    BufWriter::new(Harmless::new(std::io::stdout(), *ON_TERMINAL))
}

/// Whether stdout is a pipe that nobody reads any more. A command that waits would only notice at its next output.
pub fn is_reader_gone() -> bool {
    let stdout = std::io::stdout();
    let mut watched = [PollFd::new(&stdout, PollFlags::empty())];
    poll(&mut watched, Some(&Timespec::default())).is_ok() && watched[0].revents().contains(PollFlags::ERR)
}

/// Formats a name for stdout: on a terminal in quotes if it needs them, elsewhere unchanged.
pub fn name(name: &[u8]) -> Cow<'_, [u8]> {
    if *ON_TERMINAL { shell_escaped(name).into_owned().into_bytes().into() } else { name.into() }
}

/// Formats a name for a text on stdout, like [`name`].
pub fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(&name(bytes)).into_owned()
}

/// Ends a line with a name.
pub fn write_name(out: &mut Out, bytes: &[u8]) -> Result<()> {
    Ok(out.write_all(&[&name(bytes)[..], b"\n"].concat())?)
}

/// Formats a path for stdout, like [`name`].
pub fn path(path: &ClusterPath) -> String {
    text(path.as_bytes())
}

/// Adds the exact bytes of a name to a JSON object, as `KEY_base64`, if `KEY` cannot hold them: JSON is text, and names
/// need not be.
pub fn with_bytes(mut object: serde_json::Value, key: &str, name: &[u8]) -> serde_json::Value {
    if std::str::from_utf8(name).is_err() {
        object[format!("{key}_base64")] = BASE64_STANDARD.encode(name).into();
    }
    object
}

/// Prints text.
pub fn print(text: impl AsRef<[u8]>) -> Result<()> {
    let mut out = stdout();
    out.write_all(text.as_ref())?;
    Ok(out.flush()?)
}

/// Prints text and a newline.
pub fn print_line(text: impl Display) -> Result<()> {
    print(format!("{text}\n"))
}

/// Prints a value as indented JSON and a newline.
pub fn print_json(value: &serde_json::Value) -> Result<()> {
    print_line(format_args!("{value:#}"))
}

/// Formats the number of names below a directory.
pub fn entries(names: u64) -> String {
    if names == 1 { "1 file or directory".into() } else { format!("{names} files and directories") }
}

/// Formats a number of bytes, exactly or, if `human`, short.
pub fn bytes(count: u64, human: bool) -> String {
    if human { short_size(count) } else { count.to_string() }
}

/// Parses `4096`, `64K`, `1.5GiB`, `10MB`; units are powers of 1024.
pub fn parse_size(text: &str) -> Result<u64, Usage> {
    quantity::parse_size(text).map_err(Usage)
}

/// Parses the length of a part of a file as coreutils do: `10M` is 10 MiB, and `10MB` 10 million bytes.
pub fn parse_length(text: &str) -> Result<u64, Usage> {
    let unit = text.trim().trim_start_matches(|letter: char| letter.is_ascii_digit() || letter == '.');
    let factor: u64 = match unit {
        "kB" | "KB" => 1_000,
        "MB" => 1_000_000,
        "GB" => 1_000_000_000,
        "TB" => 1_000_000_000_000,
        "PB" => 1_000_000_000_000_000,
        _ => return parse_size(text),
    };
    let number = parse_size(text.trim().trim_end_matches(unit))?;
    number.checked_mul(factor).ok_or_else(|| Usage(format!("{text}: too large")))
}

/// Parses a time of one or more whole seconds, such as `90s`, `1.5h` or `1w`.
pub fn parse_span(text: &str) -> std::result::Result<Duration, String> {
    match parse_time(text)? {
        Duration::ZERO => Err(format!("{text}: too short; the least is 1s")),
        span if span.subsec_nanos() != 0 => Err(format!("{text}: not a whole number of seconds")),
        span => Ok(span),
    }
}

/// Formats a duration like [`span`].
pub fn duration(time: Duration) -> String {
    span(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
}

/// Formats local time as `ls` does: `2025-11-21 14:56`; with seconds and zone if `full`.
pub fn local_time(ns: i64, full: bool) -> String {
    let format = if full { "%Y-%m-%d %H:%M:%S %z" } else { "%Y-%m-%d %H:%M" };
    crate::times::formatted(ns, jiff::tz::TimeZone::system(), format)
}

/// Rows aligned in columns; columns whose header begins with `>` are aligned to the right.
pub struct Table {
    right: Vec<bool>,
    rows: Vec<Vec<String>>,
}

impl Table {
    /// Creates a table with these headers.
    pub fn new(headers: &[&str]) -> Table {
        let right = headers.iter().map(|header| header.starts_with('>')).collect();
        let first = headers.iter().map(|header| header.trim_start_matches('>').to_string()).collect();
        Table { right, rows: vec![first] }
    }

    /// Adds a row.
    pub fn row(&mut self, cells: Vec<String>) {
        self.rows.push(cells);
    }

    /// Returns the lines, each indented by `indent` spaces.
    pub fn render(&self, indent: usize) -> String {
        let lines = aligned(&self.rows, |column| self.right[column]);
        lines.iter().map(|line| format!("{}{}\n", " ".repeat(indent), line.trim_end())).collect()
    }
}

/// Aligns rows of equal length in columns with two spaces between them. Nothing pads the end of a line.
pub fn aligned(rows: &[Vec<String>], is_right: impl Fn(usize) -> bool) -> Vec<String> {
    let width = |column: usize| rows.iter().map(|row| row[column].width()).max().unwrap_or(0);
    let widths = Vec::from_iter((0..rows.first().map_or(0, Vec::len)).map(width));
    let cell = |(column, (cell, &width)): (usize, (&String, &usize))| {
        // `format!` would pad by characters, of which some take two columns and some none.
        let padding = " ".repeat(width - cell.width());
        match is_right(column) {
            true => padding + cell,
            false if column + 1 == widths.len() => cell.clone(),
            false => cell.clone() + &padding,
        }
    };
    rows.iter().map(|row| Vec::from_iter(row.iter().zip(&widths).enumerate().map(cell)).join("  ")).collect()
}

/// Replaces each percent sign of a format, and the letter after it if there is one, by what `field` returns.
pub fn filled(format: &str, mut field: impl FnMut(Option<char>) -> Vec<u8>) -> Vec<u8> {
    let (mut text, mut letters) = (Vec::new(), format.chars());
    while let Some(letter) = letters.next() {
        text.extend(if letter == '%' { field(letters.next()) } else { letter.to_string().into_bytes() });
    }
    text
}

/// Formats bytes in lowercase hexadecimal.
pub fn hex(bytes: &[u8]) -> String {
    hex_simd::encode_to_string(bytes, hex_simd::AsciiCase::Lower)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_and_shown() {
        assert_eq!(parse_size("4096").unwrap(), 4096);
        assert_eq!(parse_size("64K").unwrap(), 64 << 10);
        assert_eq!(parse_size("1.5GiB").unwrap(), 3 << 29);
        assert_eq!(parse_size("10mb").unwrap(), 10 << 20);
        for text in ["", "x", "1Q", "-1", "99999999999999999999", "1..5", "17179869185G"] {
            assert!(parse_size(text).is_err(), "{text}");
        }
        assert_eq!(size(0), "0 B");
        assert_eq!(size(1536), "1.5 KiB");
        assert_eq!(size((1 << 20) - 1), "1.0 MiB");
        assert_eq!(short_size(3 << 29), "1.5G");
        assert_eq!(short_size(u64::MAX), "16.0E");
    }

    #[test]
    fn lengths_are_read_as_coreutils_do() {
        let lengths = ["10MB", "10M", "1.5K", "3kB", "7"].map(|text| parse_length(text).unwrap());
        assert_eq!(lengths, [10_000_000, 10 << 20, 1536, 3_000, 7]);
        assert!(parse_length("MB").is_err() && parse_length("99999999999PB").is_err());
    }

    #[test]
    fn names_that_are_no_text_have_their_bytes_in_json() {
        let object = |name: &[u8]| with_bytes(serde_json::json!({}), "path", name).to_string();
        assert_eq!(object(b"/caf\xe9"), "{\"path_base64\":\"L2NhZuk=\"}");
        assert_eq!(object("/café".as_bytes()), "{}");
    }

    #[test]
    fn wide_and_combining_characters_align_by_their_columns() {
        let rows = [["写真", "一", "a"], ["cafe\u{301}", "1", "b"], ["x", "100", "c"]];
        let lines = aligned(&rows.map(|row| row.map(String::from).to_vec()), |column| column == 1);

        assert_eq!(lines, ["写真   一  a", "cafe\u{301}    1  b", "x     100  c"]);
    }

    #[test]
    fn tables_align() {
        let mut table = Table::new(&["name", ">size"]);
        table.row(vec!["a".into(), "10".into()]);
        table.row(vec!["long".into(), "5".into()]);
        assert_eq!(table.render(1), " name  size\n a       10\n long     5\n");
    }
}
