//! Recognizes the command lines that change nothing in the cluster, before their paths are parsed.

use std::ffi::OsString;

use cairn_cli::connection::Connection;
use clap::{Args, Command};

/// Whether `arguments`, the program's name first, are known only to read.
pub fn only_reads(arguments: &[OsString]) -> bool {
    let program = Connection::augment_args(Command::new("cairn")).allow_external_subcommands(true);
    let Ok(parsed) = program.try_get_matches_from(arguments) else { return false };
    let Some((verb, rest)) = parsed.subcommand() else { return false };
    let mut rest = rest.get_many::<OsString>("").into_iter().flatten();
    match verb {
        "ls" | "stat" | "du" | "df" | "cat" | "head" | "tail" | "checksum" | "chunks" | "get" | "verify" => {
            true
        }
        "find" => rest.all(|word| word != "-delete"),
        "quota" | "policy" | "snapshot" => {
            rest.next().is_some_and(|word| word == "get" || word == "ls" || word == "diff")
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_verb_and_its_actions_count() {
        let reads = |line: &str| only_reads(&Vec::from_iter(line.split(' ').map(OsString::from)));
        for line in ["cairn ls -l rm", "cairn --config rm cat a", "cairn find a -print", "cairn quota get a"]
        {
            assert!(reads(line), "{line}");
        }
        for line in [
            "cairn",
            "cairn rm ls",
            "cairn --config ls rm a",
            "cairn find a -delete",
            "cairn snapshot rm ls s",
        ] {
            assert!(!reads(line), "{line}");
        }
    }
}
