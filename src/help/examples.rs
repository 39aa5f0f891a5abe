//! The examples in `--help` and in the manual pages.

use std::fmt::Write;

use clap::Command;

/// Pairs of lines: a comment, and a command line.
const EXAMPLES: &str = include_str!("examples.txt");

fn all() -> impl Iterator<Item = (&'static str, &'static str)> {
    let mut lines = EXAMPLES.lines();
    std::iter::from_fn(move || lines.next().zip(lines.next()))
}

/// Returns the comments and command lines for a command, by the name of its manual page: `snapshot` or `snapshot-restore`.
pub fn of(name: &str) -> Vec<(&'static str, &'static str)> {
    let is_its = |line: &str| {
        let mut words = line.split(' ').skip(1);
        match words.next().and_then(|command| name.strip_prefix(command)) {
            Some("") => true,
            Some(rest) => rest.strip_prefix('-').is_some_and(|subcommand| words.next() == Some(subcommand)),
            None => false,
        }
    };
    all().filter(|(_, line)| is_its(line)).collect()
}

/// Appends the examples to the help of their commands and subcommands.
pub(super) fn add(program: Command) -> Command {
    let header = *program.get_styles().get_header();
    let append = |command: Command, above: &str| {
        let examples = of(&format!("{above}{}", command.get_name()));
        if examples.is_empty() {
            return command;
        }
        let mut text = command.get_after_help().map(|text| format!("{text}\n\n")).unwrap_or_default();
        let _ = write!(text, "{header}Examples:{header:#}");
        for (comment, line) in examples {
            let _ = write!(text, "\n  {comment}\n  {line}\n");
        }
        command.after_help(text)
    };
    program.mut_subcommands(|command| {
        let above = format!("{}-", command.get_name());
        append(command, "").mut_subcommands(|subcommand| append(subcommand, &above))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::help::program;

    #[test]
    fn every_example_parses_and_is_shown() {
        let mut program = program();
        assert_eq!(2 * all().count(), EXAMPLES.lines().count());
        for (comment, line) in all() {
            assert!(comment.starts_with("# "), "{comment}");
            let words = line.split(' ').map(|word| word.trim_matches('\''));
            let parsed =
                program.try_get_matches_from_mut(words).unwrap_or_else(|error| panic!("{line}: {error}"));
            let (mut command, mut parsed) = (&mut program, &parsed);
            while let Some((name, below)) = parsed.subcommand() {
                (command, parsed) = (command.find_subcommand_mut(name).unwrap(), below);
                assert!(command.render_help().to_string().contains(line), "{line}");
            }
        }
    }
}
