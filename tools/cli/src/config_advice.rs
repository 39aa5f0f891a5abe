//! Advice for values of the configuration file that the parser rejects in its own words.

/// Returns what is expected instead, given the parser's message.
pub fn advice(message: &str) -> Option<String> {
    let given = quoted(message);
    if message.contains("expected a sequence") {
        let list = given?.split(',').map(|part| format!("{:?}", part.trim())).collect::<Vec<_>>().join(", ");
        return Some(format!("a list is expected: [{list}]"));
    }
    if message.contains("invalid type: string") && expects_number(message) {
        let given = given?;
        return Some(match given.trim().parse::<u64>() {
            Ok(number) => format!("a number is written without quotes: {number}"),
            Err(_) => "a number is expected".into(),
        });
    }
    if message.contains("socket address") {
        return Some(
            "IP:PORT is expected, such as \"127.0.0.1:7414\"; 0.0.0.0 listens on all addresses".into(),
        );
    }
    let is_unquoted = [
        "invalid float",
        "invalid integer",
        "invalid number",
        "string values must be quoted",
        "invalid mixed",
    ];
    is_unquoted
        .iter()
        .any(|text| message.contains(text))
        .then(|| "text, sizes and times are written in quotes, as \"nn1:7400\" or \"10G\"".into())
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

/// Returns the first text in double quotes.
fn quoted(message: &str) -> Option<&str> {
    let (_, rest) = message.split_once("string \"")?;
    Some(rest.split_once('"')?.0)
}

fn expects_number(message: &str) -> bool {
    ["expected u", "expected i", "expected f", "expected a whole number"]
        .iter()
        .any(|kind| message.contains(kind))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_typo_is_told_from_another_word() {
        let similar = |name| super::similar(name, &["client", "namenode", "datanode", "hdfs", "s3", "mount"]);
        let typos = ["cliend", "name_nodes", "hfds", "S3", "mounts"].map(similar);
        assert_eq!(typos, ["client", "namenode", "hdfs", "s3", "mount"].map(Some));
        assert_eq!(["nfs", "csi", "s4", "webdav", ""].map(similar), [None; 5]);
    }
}
