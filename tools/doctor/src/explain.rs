//! `cairn doctor --explain CODE`: the page about a health code, on machines without the documentation.

use cairn_ops::health_code::HealthCode;

/// Parses the name of a code.
pub fn parse_code(name: &str) -> Result<HealthCode, String> {
    HealthCode::named(name)
        .ok_or_else(|| "no such code; `cairn doctor` and `cairn status` print codes".into())
}

/// Returns what the documentation says about a code, for a terminal.
pub fn explanation(code: HealthCode) -> String {
    format!("{}\n\n{}\n", code.name(), plain(code.section()))
}

/// Removes the marks of Markdown: emphasis, and the targets of links.
fn plain(markdown: &str) -> String {
    let mut text = String::with_capacity(markdown.len());
    let mut rest = markdown;
    while let Some(start) = rest.find('[') {
        let link = rest[start + 1..].split_once("](").and_then(|(label, after)| {
            let (_, after) = after.split_once(')')?;
            (!label.contains(']')).then_some((label, after))
        });
        let (label, after) = link.unwrap_or(("[", &rest[start + 1..]));
        text.push_str(&rest[..start]);
        text.push_str(label);
        rest = after;
    }
    text.push_str(rest);
    text.replace("**", "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_terminal_gets_no_marks() {
        let markdown =
            "**Remedy.** See [decision\n3](decisions/0003.md#a) and `dirs = [\"/a\"]` (or [this](b)).";
        assert_eq!(plain(markdown), "Remedy. See decision\n3 and `dirs = [\"/a\"]` (or this).");
        for code in HealthCode::ALL {
            assert!(!explanation(*code).contains("]("), "{}", code.name());
        }
    }
}
