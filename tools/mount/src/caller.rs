//! Options that mount(8) does not pass to its helper.
//!
//! libmount before 2.39 turns `suid` and `dev` into flags of mount(2), and omits them from the options for a
//! helper, because other file systems do not need them. A CairnFS mount has `nosuid` and `nodev` unless they
//! are given. So the helper reads the options where mount(8) got them: from its command line, and from fstab.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use cairn_host::mountinfo::unescape;

use super::options;

/// Each with its opposite, which mount(8) does pass on.
const OMITTED: [(&str, &str); 2] = [("suid", "nosuid"), ("dev", "nodev")];
const FSTAB: &str = "/etc/fstab";
/// Flags of mount(8) that take a value.
const VALUED: &str = "LUOoptTN";

/// Arguments of the calling mount(8).
#[derive(Debug, Default, PartialEq, Eq)]
struct CommandLine {
    options: Vec<String>,
    fstab: Option<PathBuf>,
    operands: Vec<String>,
}

/// Returns which of `suid` and `dev` apply to the mount of `source` on `dir`, given the `passed` options.
pub fn omitted_options(source: &str, dir: &Path, passed: &str) -> Vec<&'static str> {
    let parent = nix::unistd::getppid();
    let line = std::fs::read(format!("/proc/{parent}/cmdline")).unwrap_or_default();
    let Some(line) = command_line(&line) else { return Vec::new() };
    let mut given = line.options.clone();
    // If both are given, mount(8) does not read fstab.
    if !(line.operands.iter().any(|operand| operand == source)
        && line.operands.iter().any(|operand| Path::new(operand) == dir))
    {
        let table = std::fs::read(line.fstab.as_deref().unwrap_or(Path::new(FSTAB))).unwrap_or_default();
        given.extend(entry_options(&String::from_utf8_lossy(&table), dir));
    }
    omitted(&given, passed)
}

fn omitted(given: &[String], passed: &str) -> Vec<&'static str> {
    let given: Vec<String> = given.iter().flat_map(|list| options::split(list)).collect();
    let passed = options::split(passed);
    OMITTED
        .into_iter()
        .filter(|(word, opposite)| {
            given.iter().any(|option| option == word) && !passed.iter().any(|option| option == opposite)
        })
        .map(|(word, _)| word)
        .collect()
}

/// Parses the arguments of mount(8), each ended by a zero byte; returns None for another program.
fn command_line(text: &[u8]) -> Option<CommandLine> {
    let mut arguments = text.split(|&byte| byte == 0).map(|it| String::from_utf8_lossy(it).into_owned());
    let program = arguments.next()?;
    if Path::new(&program).file_name() != Some(OsStr::new("mount")) {
        return None;
    }
    let mut line = CommandLine::default();
    while let Some(argument) = arguments.next() {
        if let Some(long) = argument.strip_prefix("--") {
            let (name, value) = match long.split_once('=') {
                Some((name, value)) => (name, Some(value.to_owned())),
                None => (long, None),
            };
            match name {
                "options" => line.options.extend(value.or_else(|| arguments.next())),
                "fstab" => line.fstab = value.or_else(|| arguments.next()).map(PathBuf::from),
                _ => {}
            }
        } else if let Some(letters) = argument.strip_prefix('-') {
            let Some(at) = letters.find(|letter| VALUED.contains(letter)) else { continue };
            let value = match &letters[at + 1..] {
                "" => arguments.next(),
                rest => Some(rest.to_owned()),
            };
            match &letters[at..at + 1] {
                "o" => line.options.extend(value),
                "T" => line.fstab = value.map(PathBuf::from),
                _ => {}
            }
        } else {
            line.operands.push(argument);
        }
    }
    Some(line)
}

/// Returns the options of the last CairnFS entry for `dir`.
fn entry_options(fstab: &str, dir: &Path) -> Option<String> {
    let of_entry = |line: &str| {
        let mut fields = line.split_ascii_whitespace();
        let target = unescape(fields.nth(1)?);
        let kind = fields.next()?;
        let is_it = matches!(kind, "cairn" | "fuse.cairn")
            && (target == dir || target.canonicalize().is_ok_and(|target| target == dir));
        is_it.then(|| fields.next().unwrap_or_default().to_owned())
    };
    fstab.lines().filter(|line| !line.trim_start().starts_with('#')).filter_map(of_entry).next_back()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(arguments: &[&str]) -> Option<CommandLine> {
        command_line(arguments.join("\0").as_bytes())
    }

    #[test]
    fn options_are_found_wherever_they_stand() {
        let found =
            line(&["/usr/bin/mount", "a:1", "/m", "-t", "cairn", "-vo", "suid", "-odev", "--options=ro"])
                .unwrap();
        assert_eq!(found.options, ["suid", "dev", "ro"]);
        assert_eq!(found.operands, ["a:1", "/m"]);
        let found = line(&["mount", "-T", "/tmp/fstab", "--options", "noexec", "-a"]).unwrap();
        assert_eq!((found.fstab, found.options), (Some("/tmp/fstab".into()), vec!["noexec".to_owned()]));
        assert_eq!(line(&["/usr/bin/bash", "-o", "suid"]), None);
        assert_eq!(line(&["mount", "-o"]), Some(CommandLine::default()));
    }

    #[test]
    fn an_option_counts_unless_its_opposite_was_passed() {
        let given = |text: &str| vec![text.to_owned()];
        assert_eq!(omitted(&given("rw,suid,dev"), "rw"), ["suid", "dev"]);
        assert_eq!(omitted(&given("suid,nosuid,dev"), "rw,nosuid"), ["dev"]);
        assert!(omitted(&given("defaults,sudev"), "rw").is_empty());
    }

    #[test]
    fn fstab_is_read_as_mount_does() {
        let fstab = "# a:1 /m cairn suid\n a:1\t/m  fuse.cairn  defaults,suid 0 0\nb /n ext4 dev\nc /with\\040blank cairn\n";
        assert_eq!(entry_options(fstab, Path::new("/m")).as_deref(), Some("defaults,suid"));
        assert_eq!(entry_options(fstab, Path::new("/n")), None);
        assert_eq!(entry_options(fstab, Path::new("/with blank")).as_deref(), Some(""));
    }
}
