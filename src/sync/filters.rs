//! The options that choose files. Their order on the command line counts, as for rsync.

use std::ffi::{OsStr, OsString};
use std::io::Read;
use std::os::unix::ffi::OsStringExt;

use anyhow::{Result, bail};
use cairn_cli::exit::{self, Usage};
use cairn_cli::path_error::At;
use cairn_proto::sort::SharedSort;
use cairn_transfer::pattern::Effect;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches, value_parser};

struct Filter {
    name: &'static str,
    effect: Effect,
    is_file: bool,
    help: &'static str,
}

static FILTERS: [Filter; 4] = [
    Filter {
        name: "exclude",
        effect: Effect::Exclude,
        is_file: false,
        help: "Leave out what matches, on both sides; patterns are those of rsync",
    },
    Filter {
        name: "include",
        effect: Effect::Include,
        is_file: false,
        help: "Let no later --exclude leave out what matches",
    },
    Filter {
        name: "exclude-from",
        effect: Effect::Exclude,
        is_file: true,
        help: "Read patterns for --exclude, one per line",
    },
    Filter {
        name: "include-from",
        effect: Effect::Include,
        is_file: true,
        help: "Read patterns for --include, one per line",
    },
];

/// The given options in their order, each with its position and its value.
pub struct Filters(Vec<(usize, &'static Filter, OsString)>);

impl Filters {
    /// Returns the patterns, with those in files.
    pub fn patterns(&self, ends_with_zero: bool) -> Result<Vec<(Effect, OsString)>> {
        let mut patterns = Vec::new();
        for (_, filter, value) in &self.0 {
            if !filter.is_file {
                patterns.push((filter.effect, value.clone()));
                continue;
            }
            for line in lines_of(value, ends_with_zero)?.into_iter().filter(|line| !is_comment(line)) {
                // Nobody sees the space, and the pattern would protect nothing from --delete.
                if !ends_with_zero && line.ends_with(b" ") && !line.trim_ascii().is_empty() {
                    bail!(Usage(format!(
                        "{}: the pattern '{}' ends with a space; remove it, or write it as [ ]",
                        exit::name(value),
                        String::from_utf8_lossy(&line)
                    )));
                }
                patterns.push((filter.effect, OsString::from_vec(line)));
            }
        }
        Ok(patterns)
    }
}

/// Returns the lines of a local file that are not empty; `-` is standard input.
pub fn lines_of(path: &OsStr, ends_with_zero: bool) -> Result<Vec<Vec<u8>>> {
    let mut text = Vec::new();
    if path == "-" {
        std::io::stdin().read_to_end(&mut text).at(path)?;
    } else {
        text = std::fs::read(cairn_transfer::local::named_source(path)?).at(path)?;
    }
    Ok(split_lines(&text, ends_with_zero).map_err(|why| Usage(format!("{}: {why}", exit::name(path))))?)
}

/// Whether rsync skips this line of a list.
pub fn is_comment(line: &[u8]) -> bool {
    matches!(line, [b'#' | b';', ..])
}

/// Returns a warning if a line of `--files-from` looks empty. As for rsync it is a name, which an error would not show.
pub fn warning_of_blank_line(lines: &[Vec<u8>]) -> Option<String> {
    let blank = lines.iter().find(|line| line.trim_ascii().is_empty())?;
    Some(format!(
        "--files-from: the blank line '{}' counts as a name; remove it from the list",
        blank.escape_ascii()
    ))
}

fn split_lines(bytes: &[u8], ends_with_zero: bool) -> Result<Vec<Vec<u8>>, &'static str> {
    const NOT_UTF16: &str = "the list is not valid UTF-16; save it as UTF-8";

    // Programs on Windows begin a file with a byte order mark.
    let text = match bytes {
        [0xef, 0xbb, 0xbf, rest @ ..] => rest.to_vec(),
        [0xff, 0xfe, rest @ ..] if !ends_with_zero => String::from_utf16le(rest).or(Err(NOT_UTF16))?.into(),
        [0xfe, 0xff, rest @ ..] if !ends_with_zero => String::from_utf16be(rest).or(Err(NOT_UTF16))?.into(),
        _ => bytes.to_vec(),
    };
    if !ends_with_zero && text.contains(&0) {
        return Err("the list has zero bytes; save it as UTF-8, or use `sync -0` if they end its lines");
    }

    let ends: &[u8] = if ends_with_zero { b"\0" } else { b"\r\n" };
    Ok(text.split(|byte| ends.contains(byte)).filter(|line| !line.is_empty()).map(Vec::from).collect())
}

impl FromArgMatches for Filters {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Filters, clap::Error> {
        let mut given = Vec::new();
        for filter in &FILTERS {
            let values = matches.get_many::<OsString>(filter.name).into_iter().flatten();
            let positions = matches.indices_of(filter.name).into_iter().flatten();
            given.extend(positions.zip(values).map(|(position, value)| (position, filter, value.clone())));
        }
        given.shared_sort_by_key(|(position, ..)| *position);
        Ok(Filters(given))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Filters::from_arg_matches(matches).map(|given| *self = given)
    }
}

impl Args for Filters {
    fn augment_args(command: Command) -> Command {
        command.args(FILTERS.iter().map(|filter| {
            let option = Arg::new(filter.name).long(filter.name).help(filter.help).action(ArgAction::Append);
            option
                .value_name(if filter.is_file { "FILE" } else { "PATTERN" })
                .value_parser(value_parser!(OsString))
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Filters::augment_args(command)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_of_blanks_gets_a_warning_and_an_empty_one_does_not() {
        let warning = |list: &[u8]| warning_of_blank_line(&split_lines(list, false).unwrap());
        assert!(warning(b"a\n \t\nb\n").unwrap().contains("the blank line ' \\t' counts as a name"));
        assert_eq!(warning(b"a\n\n b \n"), None);
    }

    #[test]
    fn lists_from_windows_are_read_like_clean_ones() {
        let text = "\u{feff}uploads/\r\n\r\nä\r\n";
        let utf16 = |unit: fn(u16) -> [u8; 2]| Vec::from_iter(text.encode_utf16().flat_map(unit));
        for bytes in [text.as_bytes().to_vec(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(split_lines(&bytes, false).unwrap(), ["uploads/".as_bytes(), "ä".as_bytes()]);
        }
        assert!(split_lines(b"\xff\xfea", false).is_err());
        assert!(split_lines(b"a\0b\0", false).is_err());
        assert_eq!(split_lines(b"a\0b\0", true).unwrap().len(), 2);
    }
}
