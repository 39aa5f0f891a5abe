//! The examples in `--help` and in the manual pages.

use std::fmt::Write;

use clap::Command;

/// Pairs of lines: a comment, and a command line.
const EXAMPLES: &str = include_str!("examples.txt");

fn all() -> impl Iterator<Item = (&'static str, &'static str)> {
    let mut lines = EXAMPLES.lines();
    std::iter::from_fn(move || lines.next().zip(lines.next()))
}

/// Returns the comments and command lines for a top-level command.
pub fn of(name: &str) -> Vec<(&'static str, &'static str)> {
    all().filter(|(_, line)| line.split(' ').nth(1) == Some(name)).collect()
}

/// Appends the examples to the help of their commands.
pub(super) fn add(program: Command) -> Command {
    let header = *program.get_styles().get_header();
    program.mut_subcommands(|command| {
        let examples = of(command.get_name());
        if examples.is_empty() {
            return command;
        }
        let mut text = command.get_after_help().map(|text| format!("{text}\n\n")).unwrap_or_default();
        let _ = write!(text, "{header}Examples:{header:#}");
        for (comment, line) in examples {
            let _ = write!(text, "\n  {comment}\n  {line}\n");
        }
        command.after_help(text)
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
            let command = program.find_subcommand_mut(parsed.subcommand_name().unwrap()).unwrap();
            assert!(command.render_help().to_string().contains(line), "{line}");
        }
    }
}
