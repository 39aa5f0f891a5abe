//! The formats of `cairn find -printf`, as GNU find has them.

use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use cairn_cli::exit::Usage;
use cairn_cli::times::formatted;
use cairn_transfer::tree::Entry;
use jiff::tz::TimeZone;

use super::expression::Time;
use crate::mode;
use crate::names::Names;

/// The directives of one letter.
const LETTERS: &[u8] = b"pPfhHlskbuUgGmMynidtac";
/// The letters that can follow `%T`, `%A` and `%C`.
const TIME_LETTERS: &[u8] = b"@+STHIklMpaAbBdDFhjmwyYZ";
/// Maximum width of a field, in bytes.
const MAX_WIDTH: usize = 4096;

/// A parsed format.
#[derive(Debug, Default)]
pub struct Format {
    /// Each with the text before it.
    fields: Vec<(Vec<u8>, Field)>,
    end: Vec<u8>,
}

#[derive(Debug)]
struct Field {
    letter: u8,
    /// The second letter of a time.
    part: u8,
    flags: Vec<u8>,
    width: usize,
    precision: Option<usize>,
}

impl Format {
    /// Parses a format. What find(1) would print as it is, with a warning, is an error.
    pub fn parse(mut rest: &[u8]) -> Result<Format, Usage> {
        let mut format = Format::default();
        while let Some((&byte, after)) = rest.split_first() {
            let from = std::mem::replace(&mut rest, after);
            let unknown = |rest: &[u8]| {
                let text = String::from_utf8_lossy(&from[..from.len() - rest.len()]);
                Usage(format!("-printf: {text} is not understood; `cairn find --help` lists the directives"))
            };
            match byte {
                b'\\' if rest.starts_with(b"c") => break,
                b'\\' => format.end.push(escape(&mut rest).ok_or_else(|| unknown(rest))?),
                b'%' if rest.starts_with(b"%") => format.end.extend(rest.split_off_first()),
                b'%' => {
                    let field = Field::parse(&mut rest).ok_or_else(|| unknown(rest))?;
                    format.fields.push((std::mem::take(&mut format.end), field));
                }
                _ => format.end.push(byte),
            }
        }
        Ok(format)
    }

    /// Whether it prints the targets of symbolic links.
    pub fn has_link(&self) -> bool {
        self.fields.iter().any(|(_, field)| field.letter == b'l')
    }

    /// Returns the text for an entry; `link` is its target, or empty.
    pub fn filled(&self, entry: &Entry, link: &Path, names: &mut Names) -> Vec<u8> {
        let mut text = Vec::new();
        for (before, field) in &self.fields {
            let mut value = field.value(entry, link, names);
            value.truncate(field.precision.unwrap_or(usize::MAX));
            let missing = field.width.saturating_sub(value.len());
            let filling = |byte| vec![byte; missing];
            let padded = match &field.flags {
                flags if flags.contains(&b'-') => [value, filling(b' ')],
                flags if flags.contains(&b'0') && field.is_number() => [filling(b'0'), value],
                _ => [filling(b' '), value],
            };
            text.extend(before.iter().chain(padded.iter().flatten()));
        }
        [&text[..], &self.end].concat()
    }
}

impl Field {
    /// Takes a directive from the text after its percent sign.
    fn parse(rest: &mut &[u8]) -> Option<Field> {
        let flags = rest.split_off(..rest.iter().take_while(|byte| b"-#0".contains(byte)).count())?.to_vec();
        let width = number(rest, 10, usize::MAX);
        let precision = rest.strip_prefix(b".").map(|after| {
            *rest = after;
            number(rest, 10, usize::MAX)
        });
        let letter = *rest.split_off_first()?;
        let part = match letter {
            b'T' | b'A' | b'C' => *rest.split_off_first().filter(|part| TIME_LETTERS.contains(part))?,
            _ if LETTERS.contains(&letter) => 0,
            _ => return None,
        };
        let field = Field { letter, part, flags, width, precision };
        (width <= MAX_WIDTH && !(field.is_number() && precision.is_some())).then_some(field)
    }

    /// find(1) pads all other fields as text.
    fn is_number(&self) -> bool {
        matches!(self.letter, b'm' | b'd')
    }

    fn value(&self, Entry { path, attr, depth, .. }: &Entry, link: &Path, names: &mut Names) -> Vec<u8> {
        let start = || (0..*depth).fold(path.clone(), |path, _| path.parent());
        let text = match self.letter {
            b'p' => return path.as_bytes().into(),
            b'P' => return start().way_to(path).unwrap_or_default().into(),
            b'H' => return start().as_bytes().into(),
            b'f' => return path.name().unwrap_or(b"/").into(),
            b'h' if path.parent().is_root() => String::new(),
            b'h' => return path.parent().as_bytes().into(),
            b'l' => return link.as_os_str().as_bytes().into(),
            b's' => attr.size.to_string(),
            b'k' => attr.allocated.div_ceil(1024).to_string(),
            b'b' => attr.allocated.div_ceil(512).to_string(),
            b'u' => names.user(attr.uid),
            b'U' => attr.uid.to_string(),
            b'g' => names.group(attr.gid),
            b'G' => attr.gid.to_string(),
            b'm' if self.flags.contains(&b'#') && attr.mode != 0 => format!("0{:o}", attr.mode),
            b'm' => format!("{:o}", attr.mode),
            b'M' => mode::shown(attr.file_type, attr.mode),
            b'y' if attr.is_file() => "f".into(),
            b'y' => mode::kind_letter(attr.file_type).into(),
            b'n' => attr.nlink.to_string(),
            b'i' => attr.number.to_string(),
            b'd' => depth.to_string(),
            letter => {
                time(Time::by_letter(letter.to_ascii_lowercase()).unwrap_or(Time::Modify).of(attr), self.part)
            }
        };
        text.into_bytes()
    }
}

/// Formats a part of a time, or for 0 all of it. Seconds have ten decimals.
fn time(ns: i64, part: u8) -> String {
    let fraction = format!(".{:09}0", ns.rem_euclid(1_000_000_000));
    let format = match part {
        b'@' => return format!("{}{fraction}", ns.div_euclid(1_000_000_000)),
        0 => format!("%a %b %e %H:%M:%S{fraction} %Y"),
        b'+' => format!("%Y-%m-%d+%H:%M:%S{fraction}"),
        b'T' => format!("%H:%M:%S{fraction}"),
        b'S' => format!("%S{fraction}"),
        letter => format!("%{}", char::from(letter)),
    };
    formatted(ns, TimeZone::system(), &format)
}

/// Takes an escape from the text after its backslash.
fn escape(rest: &mut &[u8]) -> Option<u8> {
    if matches!(rest.first()?, b'0'..=b'7') {
        return u8::try_from(number(rest, 8, 3)).ok();
    }
    let letter = rest.split_off_first()?;
    Some(b"\x07\x08\x0c\n\r\t\x0b\\"[br"abfnrtv\".iter().position(|it| it == letter)?])
}

/// Takes up to `most` digits from the start of a text; 0 if there are none.
fn number(rest: &mut &[u8], radix: u32, most: usize) -> usize {
    let digits = Vec::from_iter(rest.iter().take(most).map_while(|byte| char::from(*byte).to_digit(radix)));
    *rest = &rest[digits.len()..];
    digits
        .iter()
        .fold(0, |sum: usize, digit| sum.saturating_mul(radix as usize).saturating_add(*digit as usize))
}

#[cfg(test)]
mod tests {
    use cairn_cli::paths::ClusterPath;
    use cairn_engine::fs::Attr;

    use super::*;

    #[test]
    fn a_format_is_filled_or_rejected() {
        let attr = Attr { allocated: 1025, inode: 9, ..Attr::default() };
        let entry = Entry { depth: 1, ..Entry::named(ClusterPath::new(b"/a"), (&attr).into()) };
        let format = Format::parse(br"%H|%h|%P|%k %b %i\0\cnever").unwrap();
        assert_eq!(format.filled(&entry, Path::new(""), &mut Names::default()), b"/||a|2 3 9\0");
        for wrong in
            ["%", "%Z", "%T", "%Tq", "%+d", "%.2m", "%99999999999999999999999p", r"\q", r"\", r"\777"]
        {
            let error = Format::parse(wrong.as_bytes()).expect_err(wrong).to_string();
            assert!(error.contains("is not understood"), "{error}");
        }
    }
}
