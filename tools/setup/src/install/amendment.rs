//! Changes single keys of a configuration that a person has edited, and keeps all other text.

use toml::de::{DeTable, DeValue};
use toml::{Table, Value};

/// Keys by which a person may have restricted who reaches a node.
const LISTENING: [&str; 2] = ["listen", "http"];

/// Makes in `text` the changes that lead from the settings `before` to those `after`. Returns `None` if that would override
/// the person's choice, or the layout of the text does not allow it.
pub fn apply(text: &str, before: &str, after: &str) -> Option<String> {
    let [present, before, after] = [text, before, after].map(|text| toml::from_str::<Table>(text).ok());
    let (present, before, mut text) = (present?, before?, text.to_owned());
    for (section, keys) in &after? {
        for (key, value) in keys.as_table()? {
            let [present, before] = [&present, &before].map(|table| table.get(section)?.get(key));
            if before == Some(value) || present == Some(value) {
                continue;
            }
            if LISTENING.contains(&key.as_str()) && present != before {
                return None;
            }
            text = set(&text, section, key, value)?;
        }
    }
    Some(text)
}

fn set(text: &str, section: &str, key: &str, value: &Value) -> Option<String> {
    let document = DeTable::parse(text).ok()?;
    let Some((name, keys)) = document.get_ref().iter().find(|(name, _)| name.get_ref() == section) else {
        return Some(format!("{}\n\n[{section}]\n{key} = {value}\n", text.trim_end()));
    };
    let DeValue::Table(keys) = keys.get_ref() else { return None };
    let mut new = text.to_owned();
    match keys.iter().find(|(name, _)| name.get_ref() == key) {
        Some((_, old)) => new.replace_range(old.span(), &value.to_string()),
        None => {
            let header = name.span().end;
            new.insert_str(header + text[header..].find('\n')? + 1, &format!("{key} = {value}\n"));
        }
    }
    (toml::from_str::<Table>(&new).ok()?.get(section)?.get(key) == Some(value)).then_some(new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_keys_that_change_are_touched() {
        let text = "# mine\n[a] # first\ndirs = [\n 1,\n] # disks\nkept = 9\n[s3]";
        let new =
            apply(text, "[a]\ndirs = [1]\nkept = 1", "[a]\ndirs = [1, 2]\nkept = 1\nrack = 3\n[b]\nx = 4");
        assert_eq!(
            new.unwrap(),
            "# mine\n[a] # first\nrack = 3\ndirs = [1, 2] # disks\nkept = 9\n[s3]\n\n[b]\nx = 4\n"
        );
    }

    #[test]
    fn a_chosen_port_and_an_inline_table_are_left_to_the_person() {
        assert_eq!(apply("[a]\nhttp = 5\n", "[a]\nhttp = 1", "[a]\nhttp = 2"), None);
        assert_eq!(apply("a = { x = 1 }\n", "[a]\nx = 1", "[a]\nx = 1\ny = 2"), None);
    }
}
