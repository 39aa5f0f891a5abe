//! Advice for values of the configuration file that the parser rejects in its own words.

use std::ops::Range;

use serde::de::DeserializeOwned;
use toml::de::DeTable;

/// Characters that end a value without quotes.
const DELIMITERS: [char; 10] = ['=', ',', '[', ']', '{', '}', '#', '"', '\'', '\n'];

/// Returns what `T` expects in place of the `rejected` part of a text.
///
/// The parser's errors have no kinds, so this tries which values it takes there.
pub fn advice<T: DeserializeOwned>(text: &str, rejected: Range<usize>) -> Option<String> {
    let before = text.get(..rejected.start)?;
    let after = text.get(rejected.end..)?;
    if DeTable::parse(text).is_err() {
        return is_in_bare_value(text, rejected.start)
            .then(|| "text, sizes and times are written in quotes, as \"nn1:7400\" or \"10G\"".into());
    }

    let value: toml::Value = text.get(rejected.clone())?.parse().ok()?;
    let takes = |value: &str| {
        let text = [before, value, after].concat();
        let error_span = toml::from_str::<T>(&text).err().and_then(|error| error.span());
        DeTable::parse(&text).is_ok() && error_span.is_none_or(|span| span.start != rejected.start)
    };
    if takes("\"127.0.0.1:7414\"") && !takes("\"text\"") {
        return Some(
            "IP:PORT is expected, such as \"127.0.0.1:7414\"; 0.0.0.0 listens on all addresses".into(),
        );
    }

    let given = value.as_str()?;
    if takes("[]") {
        let list = Vec::from_iter(given.split(',').map(|part| format!("{:?}", part.trim()))).join(", ");
        return Some(format!("a list is expected: [{list}]"));
    }
    // A size or a time may be in quotes, and has its own advice.
    (takes("1") && !takes("\"1\"")).then(|| match given.trim().parse::<u64>() {
        Ok(number) => format!("a number is written without quotes: {number}"),
        Err(_) => "a number is expected".into(),
    })
}

/// Whether this position is in a value, or in an element of a list, that has no quotes.
fn is_in_bare_value(text: &str, position: usize) -> bool {
    let (before, rest) = text.split_at(text[..position].rfind(DELIMITERS).map_or(0, |at| at + 1));
    let is_empty = rest.split(DELIMITERS).next().is_none_or(|value| value.trim().is_empty());

    !is_empty && before.trim_end().trim_end_matches('[').trim_end().ends_with(['=', ','])
}

/// Names a character that looks like a space or like nothing in the `rejected` text. Copies from web pages have them.
pub fn invisible_character(rejected: &str) -> Option<String> {
    let is_invisible = |letter: &char| {
        !letter.is_ascii() && letter.is_whitespace() || matches!(letter, '\u{200b}'..='\u{200f}' | '\u{feff}')
    };
    let code = u32::from(rejected.chars().find(is_invisible)?);
    Some(format!(
        "the line has an invisible character (U+{code:04X}), such as a no-break space; type it again"
    ))
}

/// Returns the known name that `name` looks like a typo of.
pub fn similar<'a>(name: &str, known: &[&'a str]) -> Option<&'a str> {
    let name = name.to_lowercase();
    // The shorter the name, the fewer edits: `nfs` is not meant to be `hdfs`.
    let close = known.iter().map(|known| (strsim::osa_distance(&name, known), *known));
    close.filter(|(edits, known)| *edits <= known.len().div_ceil(2).min(4) / 2).min().map(|(_, known)| known)
}

#[cfg(test)]
mod tests {
    use crate::config::File;

    #[test]
    fn advice_is_given_only_where_it_helps() {
        let last_line = |lines: &str| {
            let error = File::parse(&format!("[client]\n{lines}\n")).unwrap_err();
            error.to_string().lines().last().unwrap().to_owned()
        };

        for (lines, advice) in [
            ("namenodes = \"a:1, b:2\"", "a list is expected: [\"a:1\", \"b:2\"]"),
            ("lanes = '8'\nunknown = 1", "a number is written without quotes: 8"),
            ("lanes = \"many\"", "a number is expected"),
            ("[mount]\nhttp = 7414", "IP:PORT is expected"),
            ("[mount]\nhttp = \"host:7414\"", "IP:PORT is expected"),
            ("tls = my dir/tls", "text, sizes and times"),
            ("namenodes = [\n  \"a:1\",\n  b:2,\n]", "text, sizes and times"),
            ("tls = 5", "invalid type: integer"),
            ("\"lane\" = 5", "unknown field"),
            ("lanes = 1\nlanes = 2", "duplicate key"),
        ] {
            assert!(last_line(lines).starts_with(advice), "{lines}: {}", last_line(lines));
        }
        for lines in ["lanes =", "[two words]", "two words = 1", "tls = \"open"] {
            assert!(!last_line(lines).contains("in quotes"), "{lines}");
        }
    }

    #[test]
    fn a_typo_is_told_from_another_word() {
        let similar = |name| super::similar(name, &["client", "namenode", "datanode", "hdfs", "s3", "mount"]);
        let typos = ["cliend", "name_nodes", "hfds", "S3", "mounts"].map(similar);
        assert_eq!(typos, ["client", "namenode", "hdfs", "s3", "mount"].map(Some));
        assert_eq!(["nfs", "csi", "s4", "webdav", ""].map(similar), [None; 5]);
    }
}
