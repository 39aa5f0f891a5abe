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

/// Replaces the suggestions of the parser, which knows no other file system, where they mislead.
pub fn advised(error: Error, program: &Command) -> Error {
    let text = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => text.clone(),
        _ => String::new(),
    };
    match error.kind() {
        ErrorKind::InvalidSubcommand => match equivalent(&text(ContextKind::InvalidSubcommand)) {
            Some(own) => with_advice(&error, program, Some(format!("use {own}"))),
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
    let typed = typed.trim_start_matches('-');
    ELSEWHERE.iter().find(|(name, _)| name.eq_ignore_ascii_case(typed)).map(|(_, own)| *own)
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
        advised(error, &Cli::command()).to_string()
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
