//! Quotes names and foreign text for a terminal, which obeys control characters.
//!
//! Any user who may create a file may put an escape sequence into its name. Output to a terminal is therefore
//! quoted as in coreutils (`ls`, style `shell-escape`), so that it can also be pasted into a shell. Pipes and
//! files get every byte unchanged.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::io::{self, Write};

/// Characters that are special to a shell anywhere in a word, besides blanks and single quotes.
const SPECIAL: &str = "!\"$&()*;<=>?[\\^`|";
/// Characters that are special at the beginning of a word.
const SPECIAL_FIRST: &str = "#~";

/// Whether a terminal would obey the character, or reorder the line, instead of showing it.
fn is_unprintable(letter: char) -> bool {
    letter.is_control() || matches!(letter, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Quotes a name for a shell, only if it needs quotes.
pub fn shell_escaped(name: &[u8]) -> Cow<'_, str> {
    let text = std::str::from_utf8(name).ok().filter(|text| !text.contains(is_unprintable));
    let Some(text) = text else { return Cow::Owned(escaped_in_quotes(name)) };
    let special = matches!(text, "" | "{" | "}")
        || text.contains(|letter| SPECIAL.contains(letter))
        || text.starts_with(|letter| SPECIAL_FIRST.contains(letter));
    match text.contains('\'') {
        true if special => Cow::Owned(format!("'{}'", text.replace('\'', "'\\''"))),
        true => Cow::Owned(format!("\"{text}\"")),
        false if special || text.contains(' ') => Cow::Owned(format!("'{text}'")),
        false => Cow::Borrowed(text),
    }
}

/// Quotes text as one word that every POSIX shell takes literally, also in an assignment. For lines that a shell runs:
/// [`shell_escaped`] leaves braces alone, and has forms that only some shells know.
pub fn shell_word(text: &str) -> Cow<'_, str> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"%+,-./:@_".contains(&byte);
    if !text.is_empty() && text.bytes().all(is_plain) {
        return Cow::Borrowed(text);
    }
    Cow::Owned(format!("'{}'", text.replace('\'', "'\\''")))
}

/// Quotes a path for a command that a message suggests, so that it is neither expanded nor taken for an option.
pub fn suggested_path(path: &[u8]) -> String {
    let path = [if path.starts_with(b"-") { &b"./"[..] } else { b"" }, path].concat();
    match std::str::from_utf8(&path) {
        Ok(text) if !text.contains(is_unprintable) => shell_word(text).into_owned(),
        _ => escaped_in_quotes(&path),
    }
}

/// Quotes a name in the form `'a'$'\033''b'`.
fn escaped_in_quotes(name: &[u8]) -> String {
    let mut quoted = String::from("'");
    let mut in_escape = false;
    let mut put = |escape: bool, piece: &str| {
        match (in_escape, escape) {
            (false, true) => quoted.push_str("'$'"),
            (true, false) => quoted.push_str("''"),
            _ => {}
        }
        in_escape = escape;
        quoted.push_str(piece);
    };
    let octal = |bytes: &[u8]| {
        bytes.iter().fold(String::new(), |mut text, byte| {
            let _ = write!(text, "\\{byte:03o}");
            text
        })
    };
    for chunk in name.utf8_chunks() {
        for letter in chunk.valid().chars() {
            let mut buffer = [0; 4];
            let bytes = letter.encode_utf8(&mut buffer);
            match letter {
                '\x07' => put(true, "\\a"),
                '\x08' => put(true, "\\b"),
                '\t' => put(true, "\\t"),
                '\n' => put(true, "\\n"),
                '\x0b' => put(true, "\\v"),
                '\x0c' => put(true, "\\f"),
                '\r' => put(true, "\\r"),
                '\'' => put(false, "'\\''"),
                _ if is_unprintable(letter) => put(true, &octal(bytes.as_bytes())),
                _ => put(false, bytes),
            }
        }
        if !chunk.invalid().is_empty() {
            put(true, &octal(chunk.invalid()));
        }
    }
    quoted.push('\'');
    quoted
}

/// Escapes all characters that a terminal would obey, except newlines and tabs. JSON stays valid.
pub fn harmless(text: &[u8]) -> Cow<'_, [u8]> {
    let is_fine = |letter: char| matches!(letter, '\n' | '\t') || !is_unprintable(letter);
    if std::str::from_utf8(text).is_ok_and(|text| text.chars().all(is_fine)) {
        return Cow::Borrowed(text);
    }
    let mut shown = String::with_capacity(text.len());
    for chunk in text.utf8_chunks() {
        for letter in chunk.valid().chars() {
            let _ = match letter {
                _ if is_fine(letter) => write!(shown, "{letter}"),
                '\0'..='\x1f' => write!(shown, "\\{:03o}", letter as u32),
                _ => write!(shown, "\\u{:04x}", letter as u32),
            };
        }
        for byte in chunk.invalid() {
            let _ = write!(shown, "\\{byte:03o}");
        }
    }
    Cow::Owned(shown.into_bytes())
}

/// Escapes text from a node or a user for a part of one line, wherever that goes: it can neither end the line nor
/// control a terminal.
pub fn one_line(text: &str) -> String {
    let escaped = text.replace('\n', "\\n").replace('\t', "\\t");
    String::from_utf8_lossy(&harmless(escaped.as_bytes())).into_owned()
}

/// A writer that applies [`harmless`] if it writes to a terminal.
pub struct Harmless<W> {
    to: W,
    terminal: bool,
}

impl<W: Write> Harmless<W> {
    /// Wraps `to`, which is a terminal or not.
    pub fn new(to: W, terminal: bool) -> Harmless<W> {
        Harmless { to, terminal }
    }
}

impl<W: Write> Write for Harmless<W> {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        if !self.terminal {
            return self.to.write(text);
        }
        self.to.write_all(&harmless(text))?;
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected names are the output of `ls --quoting-style=shell-escape` of coreutils 9.1, except the
    /// last, which `ls` begins with `''`.
    #[test]
    fn names_are_quoted_as_ls_does() {
        for (name, shown) in [
            (&b"plain-1.txt"[..], "plain-1.txt"),
            (b"a b", "'a b'"),
            (b"it's", "\"it's\""),
            (b"it's $5", "'it'\\''s $5'"),
            (b"a\x1b]0;title\x1b[2Jb", "'a'$'\\033'']0;title'$'\\033''[2Jb'"),
            (b"\n", "''$'\\n'"),
            (b"a\tb\x01\x02", "'a'$'\\t''b'$'\\001\\002'"),
            (b"\xff", "''$'\\377'"),
            ("\u{9b}1m".as_bytes(), "''$'\\302\\233''1m'"),
            ("käse".as_bytes(), "käse"),
            (b"~a", "'~a'"),
            (b"a~#", "a~#"),
            (b"x=1", "'x=1'"),
            (b"a'=b", "'a'\\''=b'"),
            (b"{", "'{'"),
            (b"a{b}", "a{b}"),
            (b"a'\x1b", "'a'\\'''$'\\033'"),
        ] {
            assert_eq!(shell_escaped(name), shown, "{name:?}");
        }
    }

    #[test]
    fn a_shell_gets_the_text_of_a_word() {
        assert_eq!(shell_word("http://gw1:9000"), "http://gw1:9000");
        for text in ["", "a b", "$(echo x)`echo y`$HOME", "it's; echo \"x\"", "a\nb\\", "~", "a:~", "{a,b}*"]
        {
            let script = format!("export WORD={0}; printf '%s|%s' \"$WORD\" {0}", shell_word(text));
            let printed = std::process::Command::new("sh").args(["-c", &script]).output().unwrap().stdout;
            assert_eq!(String::from_utf8_lossy(&printed), format!("{text}|{text}"));
        }
    }

    #[test]
    fn a_suggested_path_can_be_pasted() {
        let paths = [&b"/a/b.txt"[..], b"a{b,c} $d", b"-f", b"a\n\xff"].map(suggested_path);
        assert_eq!(paths, ["/a/b.txt", "'a{b,c} $d'", "./-f", "'a'$'\\n\\377'"]);
    }

    #[test]
    fn text_loses_what_a_terminal_acts_on() {
        assert_eq!(&*harmless(b"a\tb\n"), b"a\tb\n");
        assert_eq!(&*harmless(b"\x1b[2J\r\xff"), b"\\033[2J\\015\\377");
        let json = serde_json::to_string("\u{9b}\u{7f}\u{202e}\x1b").unwrap();
        let shown = harmless(json.as_bytes()).into_owned();
        assert!(shown.is_ascii());
        assert_eq!(serde_json::from_slice::<String>(&shown).unwrap(), "\u{9b}\u{7f}\u{202e}\x1b");
    }

    #[test]
    fn a_pipe_gets_every_byte() {
        let written = |terminal| {
            let mut to = Vec::new();
            Harmless::new(&mut to, terminal).write_all(b"\x1b\xff").unwrap();
            to
        };
        assert_eq!(written(false), b"\x1b\xff");
        assert_eq!(written(true), b"\\033\\377");
    }
}
