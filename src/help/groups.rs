//! The list of commands in `cairn --help`. clap has headings only for options.

use std::fmt::Write;

use clap::Command;

/// Headings, and their commands in the order shown.
const GROUPS: [(&str, &str); 5] = [
    (
        "Files",
        "ls put get cp sync mv rm mkdir cat head tail append stat find du df touch chmod chown ln truncate dfs mount umount",
    ),
    ("Data protection", "snapshot trash mirror metadata policy setrep verify checksum fsck chunks"),
    (
        "Cluster",
        "status top dashboard doctor notify events report sessions user quota node balance config admin bench",
    ),
    ("Setup", "demo cluster init join leave ca completions"),
    ("Servers", "namenode datanode hdfs s3 share"),
];

/// Replaces the list of commands.
pub fn add(program: Command) -> Command {
    let (header, literal) = (*program.get_styles().get_header(), *program.get_styles().get_literal());
    let mut template = String::from("{about-with-newline}\n{usage-heading} {usage}\n");
    for (heading, names) in GROUPS {
        let _ = writeln!(template, "\n{header}{heading}:{header:#}");
        for command in names.split(' ').filter_map(|name| program.find_subcommand(name)) {
            let about = command.get_about().cloned().unwrap_or_default();
            let _ = writeln!(template, "  {literal}{:<12}{literal:#} {about}", command.get_name());
        }
    }
    let _ = write!(template, "\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    program
        .help_template(template)
        .after_help("Run `cairn COMMAND --help` for options and examples, or `cairn demo` to try CairnFS.")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::help::program;

    #[test]
    fn every_visible_command_is_in_one_group() {
        let program = program();
        let mut visible =
            Vec::from_iter(program.get_subcommands().filter(|it| !it.is_hide_set()).map(Command::get_name));
        let mut grouped = Vec::from_iter(GROUPS.iter().flat_map(|(_, names)| names.split(' ')));
        visible.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(visible, grouped);
    }

    #[test]
    fn the_summaries_fit_on_one_line() {
        let help = program().render_help().to_string();
        assert!(help.contains("Files:\n  ls ") && help.contains("--namenodes"), "{help}");
        assert_eq!(Vec::from_iter(help.lines().filter(|line| line.len() > 100)), [""; 0]);
    }
}
