//! `cairn complete`: candidates for the word at the cursor. The scripts of `cairn completions` call it.
//!
//! Where a command takes a path of the cluster, the candidates come from there: `cairn rm -r /l<Tab>` must never offer
//! the `/lib` of this machine.

mod shell;
mod values;

use std::ffi::{OsStr, OsString};
use std::io::Write;
use std::os::unix::ffi::OsStrExt;

use anyhow::Result;
use cairn_cli::output;
use clap::{Args, Command};
use clap_complete::engine::complete;

use self::shell::Joined;
pub use self::shell::{Dialect, script};
use self::values::{CommandLine, with_completers};

/// Arguments of `cairn complete`.
#[derive(Args)]
pub struct Complete {
    /// The shell whose script asks
    shell: Dialect,
    /// Position of the word at the cursor; the program's name is word 0
    #[arg(value_name = "NUMBER")]
    index: usize,
    /// The words as typed
    #[arg(last = true)]
    words: Vec<OsString>,
}

/// Prints the candidates, one a line.
pub fn run(args: Complete, program: Command) -> Result<u8> {
    let Some(typed) = args.words.get(args.index).cloned() else { return Ok(0) };
    let words: Vec<OsString> = args.words.into_iter().map(|word| args.shell.unquoted(word)).collect();
    let Joined { words, index, before } = args.shell.joined(words, args.index);
    let wants_options = words[index].as_encoded_bytes().starts_with(b"-") && before.is_empty();
    let line = CommandLine::new(&words);
    let mut program = with_completers(program, &[], &line);
    let here = std::env::current_dir().ok();
    let found = complete(&mut program, words, index, here.as_deref()).unwrap_or_default();
    let mut out = output::stdout();
    for candidate in found {
        let value = candidate.get_value().as_encoded_bytes();
        let Some(value) = value.strip_prefix(before.as_slice()) else { continue };
        if value.starts_with(b"-") == wants_options {
            let help = candidate.get_help().map(ToString::to_string).unwrap_or_default();
            out.write_all(&args.shell.line(&typed, OsStr::from_bytes(value), &help))?;
        }
    }
    out.flush()?;
    Ok(0)
}
