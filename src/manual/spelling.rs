//! Checks that all keys and flags take sizes and times in the one spelling of [`cairn_proto::quantity`].

use cairn_proto::quantity::Unit;
use cairn_setup::ServerFile;
use clap::{Arg, Command, CommandFactory};

use super::reference::{Section, sections};
use crate::args::Cli;

/// Words by which the name of a key or a flag says that it is a size or a time.
const MEASURES: &str =
    "bytes size kib mib gib rate ms s second seconds minutes hours days timeout interval age";

fn names_a_measure(name: &str) -> bool {
    name.split(['_', '-']).any(|word| MEASURES.split(' ').any(|measure| measure == word))
}

#[test]
fn every_key_with_a_unit_takes_a_suffix_and_refuses_a_fraction() {
    for Section { name: section, keys, .. } in sections() {
        for key in keys {
            let Some(unit) = Unit::named(key.unit) else {
                let is_count = key.unit.is_empty() && !names_a_measure(key.name);
                let is_known =
                    is_count || ["snapshot_interval_entries", "compaction_live_percent"].contains(&key.name);
                assert!(is_known, "{section}.{} needs a unit that `Unit::named` knows", key.name);
                continue;
            };

            let read = |value: &str| {
                let value =
                    if key.kind == "integer" { value.to_owned() } else { format!("[{value}, {value}]") };
                let file = ServerFile::parse(&format!("[{section}]\n{} = {value}\n", key.name));
                file.map(|file| format!("{file:?}")).map_err(|error| format!("{error:#}"))
            };
            let (spelled, plain, fraction) = match unit {
                Unit::Bytes => ("1G", 1 << 30, "1.1K"),
                Unit::KiB => ("1G", 1 << 20, "1000B"),
                Unit::MiB => ("1G", 1 << 10, "512K"),
                Unit::Milliseconds => ("1w", 604_800_000, "0.5ms"),
                Unit::Seconds => ("1w", 604_800, "1500ms"),
                Unit::Hours => ("1w", 168, "90m"),
                Unit::Days => ("1w", 7, "36h"),
            };

            let expected = read(&plain.to_string()).unwrap();
            assert!(expected.contains(&plain.to_string()), "{}", key.name);
            assert_eq!(read(&format!("{spelled:?}")), Ok(expected));
            let refusal = read(&format!("{fraction:?}")).unwrap_err();
            assert!(refusal.contains("not a whole number") && refusal.contains(key.name), "{refusal}");
        }
    }
}

/// Gives a value to the parser of an argument.
fn parse(argument: &Arg, value: &str) -> Result<(), String> {
    let alone =
        Command::new("cairn").arg(Arg::new("value").value_parser(argument.get_value_parser().clone()));
    alone.try_get_matches_from(["cairn", value]).map(drop).map_err(|error| error.to_string())
}

/// Returns what is wrong with an argument that takes a value.
fn fault(argument: &Arg) -> Option<String> {
    let kind = argument.get_value_names().and_then(|names| names.first()).map_or("", |name| name.as_str());
    let is_limit = |refusal: String| {
        ["at most", "too large", "whole number of days"].iter().any(|it| refusal.contains(it))
    };
    let (takes, is_text) = (|value| parse(argument, value).is_ok(), parse(argument, "x").is_ok());

    let is_right = match kind {
        "SIZE" | "RATE" => takes("1M") && takes("1.5KiB") && takes("4096") && !takes("90s"),
        "TIME" | "AGE" | "SECONDS" | "MS" | "DAYS" => {
            let is_read = |value| parse(argument, value).err().is_none_or(is_limit);
            is_read("60s") && is_read("1w") && (takes("60s") || takes("1w")) && !takes("1M")
        }
        "N" | "N,..." | "NUMBER" | "PERCENT" | "PORT" | "ID" | "UID" | "GID" | "GID,..." | "MODE"
        | "BASE_PORT" => !names_a_measure(argument.get_id().as_str()),
        // Any other number has to say what it is.
        _ => is_text || !["1", "2048", "1s", "1K"].into_iter().any(takes),
    };
    (!is_right).then(|| format!("{} <{kind}>", argument.get_id()))
}

fn faults(command: &Command, path: &str) -> Vec<String> {
    let path = format!("{path} {}", command.get_name());
    let valued = command.get_arguments().filter(|argument| argument.get_action().takes_values());
    let own = valued.filter_map(fault).map(|fault| format!("{} {fault}", path.trim()));
    own.chain(command.get_subcommands().flat_map(|inner| faults(inner, &path))).collect()
}

#[test]
fn every_flag_for_a_size_or_a_time_takes_a_suffix() {
    let mut found = faults(&Cli::command(), "");
    found.sort();

    // The first is a date. The second has a sign, and its command reads the rest with `parse_length`.
    assert_eq!(found, ["cairn touch date <TIME>", "cairn truncate size <SIZE>"]);
}
