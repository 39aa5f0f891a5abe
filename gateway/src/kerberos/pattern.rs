//! Regular expressions with groups, for the short texts of `auth_to_local`.
//!
//! Released rules match bytes, and may use Java's nested classes and `&&`. `regex-lite` has neither. So it gets each byte
//! as the Latin-1 character of that number, and an expression in which `regex-syntax` has resolved classes and flags.

use std::fmt::Write;

use regex_lite::{Regex, RegexBuilder};
use regex_syntax::ParserBuilder;
use regex_syntax::hir::{Class, Hir, HirKind, Repetition};
use regex_syntax::utf8::{Utf8Sequence, Utf8Sequences};

/// The default of `regex-syntax`; that of `regex-lite` is lower.
const NEST_LIMIT: u32 = 250;

/// A compiled expression. It matches bytes, and prefers the same match as Java does.
#[derive(Debug)]
pub struct Pattern {
    anywhere: Regex,
    whole: Regex,
}

impl Pattern {
    pub fn new(text: &str) -> Result<Pattern, String> {
        let error = || format!("the expression {text:?} is malformed or not supported");
        let parsed = ParserBuilder::new().unicode(false).utf8(false).build().parse(&unquoted(text));
        let parsed = parsed.map_err(|_| error())?;
        // `regex-lite` would take `(?u)\b` for the boundary of an ASCII word.
        if parsed.properties().look_set().contains_word_unicode() {
            return Err(error());
        }
        let plain = plain_syntax(&parsed);
        let compile =
            |source: &str| RegexBuilder::new(source).nest_limit(NEST_LIMIT).build().map_err(|_| error());
        Ok(Pattern { anywhere: compile(&plain)?, whole: compile(&format!(r"\A{plain}\z"))? })
    }

    /// Returns the number of groups, with group 0.
    pub fn groups(&self) -> usize {
        let names = self.anywhere.capture_names().flatten();
        names.filter_map(|name| name[1..].parse::<usize>().ok()).max().unwrap_or(0) + 1
    }

    /// Whether the whole text matches.
    pub fn matches(&self, text: &[u8]) -> bool {
        self.whole.is_match(&from_latin1(text))
    }

    /// Replaces the first match, or `all`, by what `replacement` makes of its groups.
    pub fn replace(&self, text: &[u8], all: bool, replacement: impl Fn(&[&[u8]]) -> Vec<u8>) -> Vec<u8> {
        let wide = from_latin1(text);
        let offset = |at: usize| wide[..at].chars().count();
        let mut result = Vec::new();
        let mut copied = 0;
        let mut start = 0;
        // `replace_all` would skip an empty match right after another match, which Java replaces.
        while let Some(captures) = self.anywhere.captures_at(&wide, start) {
            let found = captures.get(0).expect("a match has group 0");
            let mut groups = vec![&text[offset(found.start())..offset(found.end())]];
            for number in 1..self.groups() {
                let range = captures.name(&format!("g{number}")).map_or(0..0, |group| group.range());
                groups.push(&text[offset(range.start)..offset(range.end)]);
            }
            result.extend(&text[copied..offset(found.start())]);
            result.extend(replacement(&groups));
            copied = offset(found.end());

            match wide[found.start()..].chars().next() {
                Some(first) if all => start = found.end().max(found.start() + first.len_utf8()),
                _ => break,
            }
        }
        result.extend(&text[copied..]);
        result
    }
}

fn from_latin1(bytes: &[u8]) -> String {
    bytes.iter().copied().map(char::from).collect()
}

/// Writes an expression for `regex-lite`. The `Display` of `Hir` would turn `(?:a+)?` into the lazy `a+?`.
fn plain_syntax(hir: &Hir) -> String {
    let range = |start: u8, end: u8| format!(r"[\x{start:02x}-\x{end:02x}]");
    let any_of = |choices: Vec<String>| match choices.is_empty() {
        true => r"[^\x00-\xff]".to_owned(),
        false => format!("(?:{})", choices.join("|")),
    };
    match hir.kind() {
        HirKind::Empty | HirKind::Look(_) => hir.to_string(),
        HirKind::Literal(literal) => literal.0.iter().map(|&byte| range(byte, byte)).collect(),
        HirKind::Class(Class::Bytes(class)) => {
            any_of(class.iter().map(|one| range(one.start(), one.end())).collect())
        }
        HirKind::Class(Class::Unicode(class)) => {
            let encoded = |bytes: Utf8Sequence| -> String {
                bytes.as_slice().iter().map(|one| range(one.start, one.end)).collect()
            };
            any_of(
                class
                    .iter()
                    .flat_map(|one| Utf8Sequences::new(one.start(), one.end()))
                    .map(encoded)
                    .collect(),
            )
        }
        HirKind::Repetition(Repetition { min, max, greedy, sub }) => {
            let max = max.map(|max| max.to_string()).unwrap_or_default();
            format!("(?:{}){{{min},{max}}}{}", plain_syntax(sub), if *greedy { "" } else { "?" })
        }
        // Named by its number, because the parser drops a group that is repeated zero times.
        HirKind::Capture(group) => format!("(?P<g{}>{})", group.index, plain_syntax(&group.sub)),
        HirKind::Concat(parts) => parts.iter().map(plain_syntax).collect(),
        HirKind::Alternation(choices) => any_of(choices.iter().map(plain_syntax).collect()),
    }
}

/// Replaces Java's `\Q...\E` by escapes for each byte.
fn unquoted(mut text: &str) -> String {
    let mut result = String::new();
    while let Some((before, rest)) = text.split_once("\\Q") {
        let (quoted, after) = rest.split_once("\\E").unwrap_or((rest, ""));
        result += before;
        quoted.bytes().for_each(|byte| _ = write!(result, "\\x{byte:02x}"));
        text = after;
    }
    result + text
}
