//! The options that choose files. Their order on the command line counts, as for rsync.

use std::ffi::{OsStr, OsString};
use std::io::Read;
use std::os::unix::ffi::OsStringExt;

use anyhow::Result;
use cairn_cli::path_error::At;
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
            let lines = lines_of(value, ends_with_zero)?.into_iter().filter(|line| !b"#;".contains(&line[0]));
            patterns.extend(lines.map(|line| (filter.effect, OsString::from_vec(line))));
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
        given.sort_by_key(|(position, ..)| *position);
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
