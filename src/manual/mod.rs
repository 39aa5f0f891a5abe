//! Documentation generated from the program's own definitions: manual pages, completions, and the reference
//! of the configuration.

#[cfg(test)]
mod limits;
mod pages;
pub mod reference;
#[cfg(test)]
mod spelling;

use std::path::PathBuf;

use anyhow::Result;
use cairn_cli::output;
use clap::{Args, Command};
use clap_complete::Shell;

use crate::completion::{self, Dialect};

/// Arguments of `cairn completions`.
#[derive(Args)]
pub struct Completions {
    /// The shell
    shell: Shell,
}

/// Arguments of `cairn man`.
#[derive(Args)]
pub struct Man {
    /// Output directory, in which `man1` and `man5` are created
    #[arg(value_name = "DIR")]
    dir: PathBuf,
}

/// Prints the completion script of a shell for `program`.
pub fn completions(args: Completions, mut program: Command) -> Result<u8> {
    let mut script = Vec::new();
    match args.shell {
        Shell::Bash => script.extend_from_slice(completion::script(Dialect::Bash).as_bytes()),
        Shell::Zsh => script.extend_from_slice(completion::script(Dialect::Zsh).as_bytes()),
        Shell::Fish => script.extend_from_slice(completion::script(Dialect::Fish).as_bytes()),
        other => clap_complete::generate(other, &mut program, "cairn", &mut script),
    }
    output::print(script).map(|()| 0)
}

/// Writes the manual pages of `program`.
pub fn man(args: Man, program: Command) -> Result<u8> {
    pages::write(&args.dir, program)?;
    Ok(0)
}

/// Checks that a page in `docs/` is up to date, after writing it if `CAIRN_WRITE_REFERENCE` is set.
#[cfg(test)]
#[track_caller]
fn check_page(name: &str, page: &str) {
    let path = format!("{}/../docs/{name}", env!("CARGO_MANIFEST_DIR"));
    if std::env::var_os("CAIRN_WRITE_REFERENCE").is_some() {
        std::fs::write(&path, page).unwrap();
    }
    let written = std::fs::read_to_string(path).unwrap_or_default();
    assert!(written == page, "docs/{name} is old: run `just reference`");
}
