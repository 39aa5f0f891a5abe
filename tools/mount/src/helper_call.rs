//! What the helpers of mount(8) and umount(8) share: their arguments, `-N`, and exit codes that are not those of `cairn`.

use std::ffi::OsString;
use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::Path;

use anyhow::{Context, Result};
use cairn_cli::exit::{self, Usage};

/// Exit code for wrong arguments, as defined by mount(8).
const USAGE: u8 = 1;
/// Exit code for a failed mount, as defined by mount(8).
const FAILED: u8 = 32;

/// Calls `flag` with each flag and its value, which only those in `valued` have, and returns the other arguments.
pub fn operands(
    arguments: Vec<OsString>,
    valued: &str,
    mut flag: impl FnMut(char, OsString) -> Result<()>,
) -> Result<Vec<OsString>> {
    let (mut arguments, mut operands) = (arguments.into_iter(), Vec::new());
    while let Some(argument) = arguments.next() {
        let letters = argument.to_str().and_then(|text| text.strip_prefix('-')).filter(|it| !it.is_empty());
        let Some(letters) = letters else {
            operands.push(argument);
            continue;
        };
        let (plain, rest) = letters.split_at(letters.find(|it| valued.contains(it)).unwrap_or(letters.len()));
        plain.chars().try_for_each(|letter| flag(letter, OsString::new()))?;
        if let Some(letter) = rest.chars().next() {
            let value = if rest.len() > 1 { Some(rest[1..].into()) } else { arguments.next() };
            flag(letter, value.ok_or_else(|| Usage(format!("-{letter} needs a value")))?)?;
        }
    }
    Ok(operands)
}

/// Enters the mount namespace of `-N`, if one was given. The process must have only one thread.
pub fn enter_namespace(path: Option<&Path>) -> Result<()> {
    let Some(path) = path else { return Ok(()) };
    let shown = || format!("entering the mount namespace {}", path.display());
    let namespace = File::open(path).with_context(shown)?;
    // SAFETY: the descriptor is open for as long as the call lasts, which touches no memory of ours.
    match unsafe { libc::setns(namespace.as_raw_fd(), libc::CLONE_NEWNS) } {
        0 => Ok(()),
        _ => Err(std::io::Error::last_os_error()).with_context(shown),
    }
}

/// Prints the error that ended `helper`, and returns the exit code for it.
pub fn code_of(helper: &str, error: &anyhow::Error) -> u8 {
    exit::print_stderr(format_args!("{helper}: {error:#}"));
    if error.downcast_ref::<Usage>().is_some() { USAGE } else { FAILED }
}
