//! Translates options that this command line writes differently: `head -5`, and long options with one dash, such as
//! `-skipTrash` and `-files`.

use std::ffi::{OsStr, OsString};

use clap::{Arg, Command};

/// Commands that parse all of their arguments themselves.
const OWN_SYNTAX: &[&str] = &["dfs", "find", "complete"];

/// Returns the arguments of `program`, its name first, in its own syntax. What is not understood stays unchanged.
pub fn translated(arguments: Vec<OsString>, program: &Command) -> Vec<OsString> {
    let mut translated = Vec::with_capacity(arguments.len());
    let mut arguments = arguments.into_iter();
    translated.extend(arguments.next());
    let mut command = program;
    let mut is_value = false;
    for argument in arguments.by_ref() {
        let text = argument.to_str().unwrap_or_default();
        if text == "--" || OWN_SYNTAX.contains(&command.get_name()) {
            translated.push(argument);
            break;
        }
        if !text.starts_with('-') || text == "-" || is_value {
            let below = if is_value { None } else { command.find_subcommand(text) };
            command = below.unwrap_or(command);
            is_value = false;
            translated.push(argument);
            continue;
        }
        let own = if command.has_subcommands() { None } else { in_own_syntax(text, command) };
        let last = own.as_ref().and_then(|own| own.last()).cloned().unwrap_or_else(|| argument.clone());
        is_value = expects_value(&last, command) || expects_value(&last, program);
        match own {
            Some(own) => translated.extend(own),
            None => translated.push(argument),
        }
    }
    translated.extend(arguments);
    translated
}

/// Returns an option with one dash in the syntax of `command`, if that has to be changed.
fn in_own_syntax(option: &str, command: &Command) -> Option<Vec<OsString>> {
    let letters = option.strip_prefix('-').filter(|letters| !letters.starts_with('-'))?;
    let digits = letters.trim_end_matches('f');
    if !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit()) {
        let lines = by_long(command, "lines")?;
        let follow = (letters.len() > digits.len()).then(|| OsString::from("-f"));
        return Some(follow.into_iter().chain([format!("-{}{digits}", lines.get_short()?).into()]).collect());
    }
    if letters.len() < 2 || are_flags(letters, command) {
        return None;
    }
    let (name, value) = match letters.split_once('=') {
        Some((name, value)) => (name, format!("={value}")),
        None => (letters, String::new()),
    };
    let name = with_dashes(name);
    by_long(command, &name).map(|_| vec![format!("--{name}{value}").into()])
}

/// Whether all letters are short options without a value, as in `-rf`.
fn are_flags(letters: &str, command: &Command) -> bool {
    letters.chars().all(|letter| by_short(command, letter).is_some_and(|option| !takes_value(option)))
}

/// Writes `skipTrash` as `skip-trash`.
fn with_dashes(name: &str) -> String {
    let mut dashed = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() {
            dashed.push('-');
        }
        dashed.push(letter.to_ascii_lowercase());
    }
    dashed
}

/// Whether the next argument is the value of `option`.
fn expects_value(option: &OsStr, command: &Command) -> bool {
    let text = option.to_str().unwrap_or_default();
    if let Some(name) = text.strip_prefix("--") {
        return !name.contains('=') && by_long(command, name).is_some_and(takes_value);
    }
    let mut letters = text.strip_prefix('-').unwrap_or_default().chars();
    while let Some(letter) = letters.next() {
        match by_short(command, letter) {
            Some(option) if takes_value(option) => return letters.next().is_none(),
            Some(_) => {}
            None => return false,
        }
    }
    false
}

fn takes_value(option: &Arg) -> bool {
    option.get_action().takes_values()
}

fn by_long<'a>(command: &'a Command, name: &str) -> Option<&'a Arg> {
    let has_name = |option: &&Arg| {
        option.get_long() == Some(name) || option.get_all_aliases().is_some_and(|names| names.contains(&name))
    };
    command.get_arguments().find(has_name)
}

fn by_short(command: &Command, letter: char) -> Option<&Arg> {
    let has_letter = |option: &&Arg| {
        option.get_short() == Some(letter)
            || option.get_all_short_aliases().is_some_and(|letters| letters.contains(&letter))
    };
    command.get_arguments().find(has_letter)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::args::Cli;

    fn of(line: &str) -> String {
        let words = line.split(' ').map(OsString::from).collect();
        let words = translated(words, &Cli::command());
        words.iter().map(|word| word.to_str().unwrap()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn options_of_other_programs_are_understood() {
        for (typed, meant) in [
            ("cairn head -5 /a", "cairn head -n5 /a"),
            ("cairn tail -20f /a", "cairn tail -f -n20 /a"),
            ("cairn rm -r -skipTrash /a", "cairn rm -r --skip-trash /a"),
            ("cairn fsck / -files -blocks", "cairn fsck / --files --blocks"),
            ("cairn balance -threshold 5", "cairn balance --threshold 5"),
            ("cairn --timeout 3 rm -skipTrash /a", "cairn --timeout 3 rm --skip-trash /a"),
        ] {
            assert_eq!(of(typed), meant);
        }
    }

    #[test]
    fn everything_else_stays_as_it_was_typed() {
        for typed in [
            "cairn rm -rf /a",
            "cairn ls -lhR /",
            "cairn head -n 5 /a",
            "cairn truncate -s -5 /a",
            "cairn rm -- -skipTrash",
            "cairn find / -name x -print0",
            "cairn dfs -ls -h /",
            "cairn put -j8 a /",
            "cairn stat -c%s /a",
            "cairn put - /x",
            "cairn chmod -x /a",
            "cairn ls -5",
            "cairn tail -c -5 /a",
        ] {
            assert_eq!(of(typed), typed);
        }
    }
}
