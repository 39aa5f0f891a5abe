//! Advice for command lines that are wrong: which command does what another file system's does.

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Command, Error};

/// Commands of other file systems, and what to use instead.
pub const ELSEWHERE: &[(&str, &str)] = &[
    ("add", "cairn user set NAME for a user, or cairn join or cairn cluster add for a node"),
    ("appendToFile", "cairn append LOCAL PATH"),
    ("balancer", "cairn balance"),
    ("bucket", "cairn mkdir /BUCKET: a bucket is a directory"),
    ("copyFromLocal", "cairn put LOCAL PATH"),
    ("copyToLocal", "cairn get PATH LOCAL"),
    ("count", "cairn quota get PATH"),
    ("dfsadmin", "cairn status, cairn report or cairn node"),
    ("distcp", "cairn sync FROM TO"),
    ("dump", "cairn metadata backup FILE"),
    ("expunge", "cairn trash empty"),
    ("format", "cairn cluster up, or cairn namenode for a cluster of several machines"),
    ("fs", "cairn dfs"),
    ("gc", "nothing: garbage is collected by itself"),
    ("getconf", "cairn config ls"),
    ("getmerge", "cairn cat 'DIR/*' > FILE"),
    ("grep", "cairn cat PATH | grep TEXT, or grep on a mount"),
    ("haadmin", "cairn status, or cairn admin transfer-leader"),
    ("info", "cairn chunks PATH"),
    ("less", "cairn cat PATH | less"),
    ("load", "cairn metadata restore FILE"),
    ("lsr", "cairn ls -lR PATH"),
    ("log", "cairn events"),
    ("mb", "cairn mkdir /BUCKET: a bucket is a directory"),
    ("moveFromLocal", "cairn put LOCAL PATH && rm LOCAL"),
    ("restore", "cairn trash restore ITEM, cairn snapshot restore or cairn metadata restore"),
    ("rmdir", "cairn dfs -rmdir DIR"),
    ("rmr", "cairn rm -r PATH"),
    ("rsync", "cairn sync FROM TO"),
    ("safemode", "cairn config set safe_mode on"),
    ("stats", "cairn top"),
    ("test", "cairn stat PATH: its exit code says whether PATH exists"),
    ("text", "cairn cat PATH | zcat"),
    ("touchz", "cairn touch PATH"),
    ("tree", "cairn ls -R PATH"),
    ("version", "cairn --version"),
];

/// Beginnings of command lines whose last word is no command at that place, and what to use instead.
const MISPLACED: &[(&str, &str)] = &[
    ("down", "cairn cluster down"),
    ("kill", "cairn cluster kill NODE"),
    ("node kill", "cairn cluster kill NODE"),
    ("node list", "cairn status"),
    ("node ls", "cairn status"),
    ("node status", "cairn status"),
    ("start", "cairn cluster up, or cairn cluster start NODE"),
    ("stop", "cairn cluster down, or cairn cluster stop NODE"),
    ("up", "cairn cluster up"),
];

/// Commands, and the advice if they lack an operand.
const INCOMPLETE: &[(&str, &str)] = &[
    ("cluster start", "`cairn cluster up` starts the whole cluster"),
    ("cluster stop", "`cairn cluster down` stops the whole cluster"),
    ("get", "name what to copy out of the cluster: `cairn get /FILE` copies it to the working directory"),
    ("put", "the last argument is the destination in the cluster: `cairn put FILE /` copies to its root"),
];

/// Replaces the suggestions of the parser, which knows no other file system, where they mislead.
pub fn advised(error: Error, program: &Command) -> Error {
    let text = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => text.clone(),
        _ => String::new(),
    };
    match error.kind() {
        ErrorKind::InvalidSubcommand => {
            let typed = text(ContextKind::InvalidSubcommand);
            let line = format!("{} {typed}", command_of(&error, program));
            match find(MISPLACED, line.trim_start()).or_else(|| equivalent(&typed)) {
                Some(own) => with_advice(&error, program, Some(format!("use {own}"))),
                None => error,
            }
        }
        ErrorKind::TooFewValues if text(ContextKind::InvalidArg).starts_with('<') => {
            advised(as_missing_operand(&error, program, &text(ContextKind::InvalidArg)), program)
        }
        ErrorKind::MissingRequiredArgument => match find(INCOMPLETE, &command_of(&error, program)) {
            Some(advice) => with_advice(&error, program, Some(advice.into())),
            None => error,
        },
        ErrorKind::UnknownArgument => match advice_on_option(&text(ContextKind::InvalidArg)) {
            Some(advice) => with_advice(&error, program, Some(advice.into())),
            None if error.get(ContextKind::SuggestedArg).is_some() => with_advice(&error, program, None),
            None => with_advice(&error, program, Some("--help lists all options of a command".into())),
        },
        _ => error,
    }
}

/// Returns the command that an error is about, as `cluster stop`. Only its line of usage tells that.
fn command_of(error: &Error, program: &Command) -> String {
    let usage = error.get(ContextKind::Usage).map(ToString::to_string).unwrap_or_default();
    let (mut command, mut names) = (program, Vec::new());
    for word in usage.lines().next().unwrap_or_default().split(' ') {
        if let Some(below) = command.find_subcommand(word) {
            command = below;
            names.push(word);
        }
    }
    names.join(" ")
}

/// Turns "2 values required by '<FROM> <TO>...'" into the error that the last of these `operands` is missing.
fn as_missing_operand(error: &Error, program: &Command, operands: &str) -> Error {
    let last = operands.rsplit(' ').next().unwrap_or(operands).trim_end_matches('.');
    let mut missing = Error::new(ErrorKind::MissingRequiredArgument).with_cmd(program);
    missing.insert(ContextKind::InvalidArg, ContextValue::Strings(vec![last.into()]));
    if let Some(usage) = error.get(ContextKind::Usage) {
        missing.insert(ContextKind::Usage, usage.clone());
    }
    missing
}

/// Returns the error with this advice only. Without any, a similar option stays suggested, but not the parser's idea to
/// pass an unknown option as a value.
fn with_advice(error: &Error, program: &Command, advice: Option<String>) -> Error {
    let mut advised = Error::new(error.kind()).with_cmd(program);
    for (kind, value) in error.context() {
        let is_suggestion = matches!(kind, ContextKind::SuggestedSubcommand | ContextKind::SuggestedArg);
        if kind != ContextKind::Suggested && !(is_suggestion && advice.is_some()) {
            advised.insert(kind, value.clone());
        }
    }
    if let Some(advice) = advice {
        advised.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![advice.into()]));
    }
    advised
}

/// Returns the command that does what `typed` does elsewhere.
fn equivalent(typed: &str) -> Option<&'static str> {
    find(ELSEWHERE, typed.trim_start_matches('-'))
}

fn find(table: &[(&str, &'static str)], typed: &str) -> Option<&'static str> {
    table.iter().find(|(name, _)| name.eq_ignore_ascii_case(typed)).map(|(_, advice)| *advice)
}

/// Returns advice on an option that commands of other file systems have.
fn advice_on_option(typed: &str) -> Option<&'static str> {
    match typed {
        "-D" => Some("settings are in cairn.toml; `cairn setrep` changes the replication of files"),
        "-v" | "--verbose" => Some("this command prints errors only; --log info prints more"),
        "-u" | "--update" => Some("`cairn sync` copies only what has changed"),
        "-z" | "--compress" => Some("copies are not compressed; leave the option out"),
        "--stats" | "--itemize-changes" => Some("`cairn sync` prints a summary, and with -v each change"),
        // The options with similar names do something else, or the opposite.
        "--no-perms" | "--no-owner" | "--no-group" | "--no-times" | "--no-links" | "--link-dest"
        | "--inplace" | "--copy-links" | "--delete-before" | "--delete-excluded" => {
            Some("this option of rsync is not supported; `cairn sync --help` lists those that are")
        }
        "-exec" => Some("pass the paths to another program: `cairn find ... -print0 | xargs -0 ...`"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, Parser};

    use super::*;
    use crate::args::Cli;

    fn printed(words: &[&str]) -> String {
        let Err(error) = Cli::try_parse_from(words) else { panic!("{words:?} is right") };
        let error = advised(error, &Cli::command());
        assert_eq!(error.exit_code(), 2, "{words:?}");
        error.to_string()
    }

    #[test]
    fn a_wrong_command_line_gets_useful_advice() {
        assert!(printed(&["cairn", "getmerge", "/a"]).contains("cairn cat 'DIR/*' > FILE"));
        assert!(!printed(&["cairn", "getmerge", "/a"]).contains("similar"));
        assert!(printed(&["cairn", "s3", "mb", "a"]).contains("cairn mkdir /BUCKET"));
        assert!(printed(&["cairn", "lss"]).contains("'ls'"));
        for words in [&["cairn", "ls", "-Q"][..], &["cairn", "rm", "--nosuch", "/a"], &["cairn", "ln", "-v"]]
        {
            let text = printed(words);
            assert!(text.contains("tip: ") && !text.contains("as a value"), "{text}");
        }
        for option in ["--no-perms", "--link-dest=old", "--inplace"] {
            let text = printed(&["cairn", "sync", "-a", option, "a", "cairn:/b"]);
            assert!(text.contains("not supported") && !text.contains("similar"), "{text}");
        }
        let text = printed(&["cairn", "rm", "--skip-trsh", "/a"]);
        assert!(text.contains("--skip-trash") && !text.contains("as a value"), "{text}");
    }

    #[test]
    fn a_command_in_the_wrong_place_is_led_to_the_right_one() {
        let of = |line: &str| printed(&Vec::from_iter(line.split(' ')));
        for (line, own) in MISPLACED {
            assert!(of(&format!("cairn {line}")).contains(&format!("tip: use {own}\n")), "{line}");
        }
        assert!(of("cairn --timeout 3 kill dn2").contains("cairn cluster kill NODE"));
        assert!(of("cairn node ls").contains("cairn status"));
        assert!(!of("cairn snapshot kill").contains("cluster kill"));
    }

    #[test]
    fn a_missing_operand_is_named_with_advice() {
        let of = |line: &str| printed(&Vec::from_iter(line.split(' ')));
        for (line, advice) in INCOMPLETE {
            assert!(of(&format!("cairn {line}")).contains(&format!("tip: {advice}\n")), "{line}");
        }
        assert!(of("cairn cluster stop").contains("cairn cluster down"));
        let text = of("cairn put numbers.txt");
        assert!(text.contains("not provided:\n  <PATH>\n") && text.contains("`cairn put FILE /`"), "{text}");
        let text = of("cairn mv /a");
        assert!(text.contains("not provided:\n  <TO>\n") && text.contains("Usage: cairn mv"), "{text}");
    }

    /// The table for people from other systems names commands that exist.
    #[test]
    fn the_documented_equivalents_exist() {
        let page = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/other-systems.md"))
            .unwrap();
        let program = Cli::command();
        let commands: Vec<&str> = page.split('`').filter_map(|text| text.strip_prefix("cairn ")).collect();
        assert!(commands.len() > 50);
        for words in commands {
            let mut command = &program;
            for word in words.split(' ') {
                if command.has_subcommands() {
                    command = command.find_subcommand(word).unwrap_or_else(|| panic!("cairn {words}"));
                }
            }
        }
    }

    #[test]
    fn what_is_advised_exists_and_what_exists_needs_no_advice() {
        let program = Cli::command();
        for (name, own) in ELSEWHERE {
            assert!(program.find_subcommand(name).is_none(), "{name} is a command");
            let mut words = own.split(' ').skip_while(|word| *word != "cairn").skip(1);
            if let Some(verb) = words.next().filter(|verb| !verb.starts_with('-')) {
                let verb = verb.trim_end_matches([',', ':']);
                assert!(program.find_subcommand(verb).is_some(), "{own}");
            }
        }
    }
}
