//! `-h` prints the help only if it stands alone.
//!
//! To rsync, chown and touch it means something else, and a script would take the help's exit code 0 for work done.

use std::ffi::OsString;

use clap::error::ErrorKind;
use clap::{Command, Error};

/// Replaces the help by a usage error if `arguments`, the program's name first, also ask for work.
pub fn checked(error: Error, arguments: impl Iterator<Item = OsString>, program: &Command) -> Error {
    let words = Vec::from_iter(arguments.skip(1).map(|word| word.to_string_lossy().into_owned()));
    if error.kind() != ErrorKind::DisplayHelp || asks_for_help(&words, program) {
        return error;
    }
    let text = "nothing was done: -h prints this command's help, and takes no other arguments; leave it out, or use --help\n";
    Error::raw(ErrorKind::ArgumentConflict, text).with_cmd(program)
}

fn asks_for_help(words: &[String], program: &Command) -> bool {
    if words.iter().take_while(|word| *word != "--").any(|word| word == "--help" || word == "-help") {
        return true;
    }
    // An alias may add these to every command.
    let is_of_connection = |word: &str| {
        let name = word.strip_prefix("--").and_then(|option| option.split('=').next());
        name.is_some() && program.get_arguments().any(|option| option.get_long() == name)
    };
    let (mut command, mut words) = (program, words.iter());
    while let Some(word) = words.next() {
        match command.find_subcommand(word) {
            Some(below) => command = below,
            None if word == "-h" => {}
            None if word == "help" && command.has_subcommands() => return true,
            None if !is_of_connection(word) => return false,
            None if word.contains('=') => {}
            None => _ = words.next(),
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, Parser};

    use super::*;
    use crate::args::Cli;

    fn exit_code(line: &str) -> Option<i32> {
        let words = || ["cairn"].into_iter().chain(line.split(' ')).map(OsString::from);
        Some(checked(Cli::try_parse_from(words()).err()?, words(), &Cli::command()).exit_code())
    }

    #[test]
    fn help_is_no_success_for_a_line_that_asks_for_work() {
        for line in ["put -vh a b", "put a b -h", "chown -h 1 /a", "touch -h help", "-h host rm /a"] {
            assert_eq!(exit_code(line), Some(2), "{line}");
        }
        assert_eq!(["ls -lh /", "sync -avh a b"].map(exit_code), [None; 2]);
    }

    #[test]
    fn a_request_for_help_succeeds() {
        for line in
            ["-h", "put -h", "--config c trash ls --log=info -h", "help put", "put -help", "rm /a --help"]
        {
            assert_eq!(exit_code(line), Some(0), "{line}");
        }
    }
}
