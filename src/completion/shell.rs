//! How the shells quote words, and how their scripts expect candidates.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};

use clap::ValueEnum;

/// Bytes that bash takes literally in a word; all others of ASCII get a backslash.
const PLAIN: &[u8] = b"/_-.,+:@%=~";

/// A shell with a script that asks for candidates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Dialect {
    /// Passes words as typed, and inserts candidates unchanged
    Bash,
    /// Quotes by itself
    Zsh,
    /// Quotes by itself
    Fish,
}

/// Returns the script that has a shell ask for candidates.
pub fn script(shell: Dialect) -> &'static str {
    match shell {
        Dialect::Bash => include_str!("cairn.bash"),
        Dialect::Zsh => include_str!("cairn.zsh"),
        Dialect::Fish => include_str!("cairn.fish"),
    }
}

/// The words of a command line as the program would get them.
pub struct Joined {
    /// The words.
    pub words: Vec<OsString>,
    /// Position of the one at the cursor.
    pub index: usize,
    /// Its beginning, which the shell takes for words of their own and does not replace.
    pub before: Vec<u8>,
}

impl Dialect {
    /// Joins the words that bash divides at colons and equals signs, such as `cairn:/a` and `--dir=/a`.
    pub fn joined(self, words: Vec<OsString>, index: usize) -> Joined {
        let is_divider = |word: &OsString| word == ":" || word == "=";
        let mut joined = Joined { words: Vec::new(), index: 0, before: Vec::new() };
        let mut continues = false;
        for (position, word) in words.into_iter().enumerate() {
            let divides = self == Dialect::Bash && is_divider(&word);
            match joined.words.last_mut().filter(|_| position > 1 && (divides || continues)) {
                Some(last) => {
                    if position == index {
                        joined.before = last.as_bytes().to_vec();
                        // The cursor is right behind the divider, which stays, too.
                        if divides {
                            joined.before.extend_from_slice(word.as_bytes());
                        }
                    }
                    last.push(&word);
                }
                None => joined.words.push(word),
            }
            if position == index {
                joined.index = joined.words.len() - 1;
            }
            continues = divides;
        }
        joined
    }

    /// Returns a word without its quotes.
    pub fn unquoted(self, word: OsString) -> OsString {
        match self {
            Dialect::Bash => OsString::from_vec(unquoted(word.as_bytes())),
            Dialect::Zsh | Dialect::Fish => word,
        }
    }

    /// Returns the line for a candidate that is to replace the word `typed`.
    pub fn line(self, typed: &OsStr, candidate: &OsStr, help: &str) -> Vec<u8> {
        let candidate = candidate.as_bytes();
        // A line cannot hold such a name.
        if candidate.iter().any(|byte| b"\n\t\r".contains(byte)) {
            return Vec::new();
        }
        let mut line = match self {
            // Bash closes an open quote itself.
            Dialect::Bash if typed.as_bytes().starts_with(b"'") || typed.as_bytes().starts_with(b"\"") => {
                candidate.to_vec()
            }
            Dialect::Bash => escaped(candidate),
            Dialect::Zsh | Dialect::Fish => {
                [candidate, b"\t", help.lines().next().unwrap_or_default().as_bytes()].concat()
            }
        };
        line.push(b'\n');
        line
    }
}

/// Removes backslashes and quotes as bash does; a quote may still be open.
fn unquoted(word: &[u8]) -> Vec<u8> {
    let mut plain = Vec::with_capacity(word.len());
    let mut quote = None;
    let mut bytes = word.iter().copied().peekable();
    while let Some(byte) = bytes.next() {
        match (byte, quote) {
            (b'\'' | b'"', None) => quote = Some(byte),
            (byte, Some(open)) if byte == open => quote = None,
            (b'\\', None) => plain.extend(bytes.next()),
            (b'\\', Some(b'"')) if bytes.peek().is_some_and(|next| b"\\\"$`".contains(next)) => {
                plain.extend(bytes.next())
            }
            (byte, _) => plain.push(byte),
        }
    }
    plain
}

/// Puts a backslash before each byte that bash would interpret.
fn escaped(word: &[u8]) -> Vec<u8> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || !byte.is_ascii() || PLAIN.contains(&byte);
    word.iter().flat_map(|&byte| [(!is_plain(byte)).then_some(b'\\'), Some(byte)]).flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_is_what_the_shell_would_pass() {
        for (word, plain) in [
            (r"/a\ b/c", "/a b/c"),
            (r"'/a b/", "/a b/"),
            (r#""/it's \"x\" \y"#, r#"/it's "x" \y"#),
            ("/käse", "/käse"),
            ("\\", ""),
        ] {
            assert_eq!(unquoted(word.as_bytes()), plain.as_bytes(), "{word}");
        }
    }

    #[test]
    fn words_are_joined_where_bash_divides_them() {
        let joined = |words: &[&str], index| {
            let Joined { words, index, before } =
                Dialect::Bash.joined(words.iter().map(OsString::from).collect(), index);
            let words: Vec<&str> = words.iter().map(|word| word.to_str().unwrap()).collect();
            (words.join(" "), index, String::from_utf8(before).unwrap())
        };
        assert_eq!(
            joined(&["cairn", "sync", "cairn", ":", "/a", "b"], 4),
            ("cairn sync cairn:/a b".into(), 2, "cairn:".into())
        );
        assert_eq!(
            joined(&["cairn", "ls", "--config", "=", "/c", "/x"], 5),
            ("cairn ls --config=/c /x".into(), 3, String::new())
        );
        assert_eq!(
            joined(&["cairn", "sync", "cairn", ":"], 3),
            ("cairn sync cairn:".into(), 2, "cairn:".into())
        );
    }

    #[test]
    fn a_candidate_stays_one_word() {
        let line = |shell: Dialect, typed: &str, name: &str| {
            String::from_utf8(shell.line(OsStr::new(typed), OsStr::new(name), "help\nmore")).unwrap()
        };
        assert_eq!(line(Dialect::Bash, "/a", "/a b; rm"), "/a\\ b\\;\\ rm\n");
        assert_eq!(line(Dialect::Bash, "'/a", "/a b"), "/a b\n");
        assert_eq!(line(Dialect::Bash, "~", "~/x"), "~/x\n");
        assert_eq!(line(Dialect::Fish, "/a", "/a b"), "/a b\thelp\n");
        assert_eq!(line(Dialect::Zsh, "/a", "/a\nb"), "");
    }
}
