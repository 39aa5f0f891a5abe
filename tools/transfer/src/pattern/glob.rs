//! Parses patterns and matches names. No access to the cluster.

use std::borrow::Cow;

use cairn_cli::exit::Usage;

/// Maximum number of patterns that one pattern with braces may expand to.
pub const MAX_ALTERNATIVES: usize = 1_000;

/// A character of a name, or a byte that is not UTF-8.
pub type Symbol = u32;
/// Added to bytes that are not UTF-8.
const NO_LETTER: Symbol = 0x11_0000;

/// Part of a pattern for one name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Token {
    /// This character.
    One(Symbol),
    /// Any one character.
    Any,
    /// Any number of characters.
    Star,
    /// One character that lies in these ranges, or in none of them.
    Class {
        /// First and last character of each.
        ranges: Vec<(Symbol, Symbol)>,
        /// Positions in [`NAMED_CLASSES`].
        named: Vec<usize>,
        /// Whether the character must lie in none of them.
        negated: bool,
    },
}

impl Token {
    /// Whether this stands for exactly one character, and for this one.
    pub fn fits(&self, letter: Symbol) -> bool {
        match self {
            Token::One(wanted) => *wanted == letter,
            Token::Any => true,
            Token::Star => false,
            Token::Class { ranges, named, negated } => {
                let has = |class: &usize| char::from_u32(letter).is_some_and(NAMED_CLASSES[*class].1);
                (ranges.iter().any(|(from, to)| (*from..=*to).contains(&letter)) || named.iter().any(has))
                    != *negated
            }
        }
    }
}

/// A class as it is written in brackets, and whether it has a character.
type NamedClass = (&'static str, fn(char) -> bool);

/// The classes of POSIX.
const NAMED_CLASSES: [NamedClass; 12] = [
    ("[:alnum:]", char::is_alphanumeric),
    ("[:alpha:]", char::is_alphabetic),
    ("[:blank:]", |letter| matches!(letter, ' ' | '\t')),
    ("[:cntrl:]", char::is_control),
    ("[:digit:]", |letter| letter.is_ascii_digit()),
    ("[:graph:]", |letter| !letter.is_control() && !letter.is_whitespace()),
    ("[:lower:]", char::is_lowercase),
    ("[:print:]", |letter| !letter.is_control()),
    ("[:punct:]", |letter| letter.is_ascii_punctuation()),
    ("[:space:]", char::is_whitespace),
    ("[:upper:]", char::is_uppercase),
    ("[:xdigit:]", |letter| letter.is_ascii_hexdigit()),
];

/// Returns the class whose name `letters` begin with.
fn named_class(letters: &[Symbol]) -> Option<usize> {
    let begins = |name: &str| name.bytes().map(Symbol::from).eq(letters.iter().copied().take(name.len()));
    NAMED_CLASSES.iter().position(|(name, _)| begins(name))
}

/// Rejects a pattern that find(1) and rsync would read in another way than this program: a wrong guess selects the wrong
/// files.
pub fn check(pattern: &[u8], ignore_case: bool) -> Result<(), Usage> {
    let refused = |why: &str| Err(Usage(format!("{}: {why}", String::from_utf8_lossy(pattern))));
    if pattern.iter().rev().take_while(|byte| **byte == b'\\').count() % 2 == 1 {
        return refused("the pattern ends with a backslash; write two for one");
    }
    for token in tokens(pattern) {
        let Token::Class { ranges, named, .. } = token else { continue };
        let opens = |pair: &[(Symbol, Symbol)]| {
            pair[0].1 == Symbol::from('[') && b":=.".map(Symbol::from).contains(&pair[1].0)
        };
        if ranges.windows(2).any(opens) {
            return refused("the class is unknown; classes are written as [a-z] or [[:digit:]]");
        }
        if ignore_case
            && named.iter().any(|class| matches!(NAMED_CLASSES[*class].0, "[:lower:]" | "[:upper:]"))
        {
            return refused("the class asks for a case, and the test ignores it");
        }
    }
    Ok(())
}

/// A component of a pattern, between two slashes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Component {
    /// Exactly this name.
    Name(Vec<u8>),
    /// All names that match.
    Wild(Vec<Token>),
}

/// Expands the braces of a pattern, in order; returns None if there are too many results.
pub fn alternatives(pattern: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut waiting = vec![pattern.to_vec()];
    let mut plain = Vec::new();
    while let Some(pattern) = waiting.pop() {
        let Some((start, commas, end)) = outermost_braces(&pattern) else {
            plain.push(pattern);
            continue;
        };
        let ends = commas.iter().copied().chain([end]);
        let starts = [start].into_iter().chain(commas.iter().copied());
        let parts: Vec<&[u8]> = starts.zip(ends).map(|(from, to)| &pattern[from + 1..to]).collect();
        if plain.len() + waiting.len() + parts.len() > MAX_ALTERNATIVES {
            return None;
        }
        waiting
            .extend(parts.iter().rev().map(|part| [&pattern[..start], part, &pattern[end + 1..]].concat()));
    }
    Some(plain)
}

/// Returns the first outermost braces with commas: positions of the opening one, the commas, the closing one.
fn outermost_braces(pattern: &[u8]) -> Option<(usize, Vec<usize>, usize)> {
    let mut open: Vec<(usize, Vec<usize>)> = Vec::new();
    let mut found: Option<(usize, Vec<usize>, usize)> = None;
    let mut at = 0;
    while at < pattern.len() {
        match pattern[at] {
            b'\\' => at += 1,
            b'{' => open.push((at, Vec::new())),
            b',' => {
                if let Some((_, commas)) = open.last_mut() {
                    commas.push(at);
                }
            }
            b'}' => {
                if let Some((start, commas)) = open.pop()
                    && !commas.is_empty()
                    && found.as_ref().is_none_or(|(first, ..)| start < *first)
                {
                    found = Some((start, commas, at));
                }
            }
            _ => {}
        }
        at += 1;
    }
    found
}

/// Splits a text into its characters.
pub fn symbols(text: &[u8]) -> Vec<Symbol> {
    let of_chunk = |chunk: std::str::Utf8Chunk<'_>| {
        let letters = chunk.valid().chars().map(Symbol::from).collect::<Vec<_>>();
        let bytes = chunk.invalid().iter().map(|byte| NO_LETTER + Symbol::from(*byte)).collect::<Vec<_>>();
        letters.into_iter().chain(bytes)
    };
    text.utf8_chunks().flat_map(of_chunk).collect()
}

/// Parses a pattern without braces.
pub fn tokens(text: &[u8]) -> Vec<Token> {
    let letters = symbols(text);
    let mut tokens = Vec::new();
    let mut at = 0;
    while let Some(&letter) = letters.get(at) {
        at += 1;
        tokens.push(match char::from_u32(letter) {
            Some('*') => Token::Star,
            Some('?') => Token::Any,
            Some('[') => match class(&letters[at..]) {
                Some((class, length)) => {
                    at += length;
                    class
                }
                None => Token::One(letter),
            },
            Some('\\') if at < letters.len() => {
                at += 1;
                Token::One(letters[at - 1])
            }
            _ => Token::One(letter),
        });
    }
    tokens
}

/// Parses a component of a pattern.
pub fn component(text: &[u8]) -> Component {
    let tokens = tokens(text);
    let literal = |token: &Token| match token {
        Token::One(letter) => Some(*letter),
        _ => None,
    };
    match tokens.iter().map(literal).collect::<Option<Vec<Symbol>>>() {
        Some(name) => Component::Name(name.into_iter().flat_map(bytes_of).collect()),
        None => Component::Wild(tokens),
    }
}

fn bytes_of(symbol: Symbol) -> Vec<u8> {
    match char::from_u32(symbol) {
        Some(letter) => letter.to_string().into_bytes(),
        None => vec![(symbol - NO_LETTER) as u8],
    }
}

/// Parses a class after its opening bracket. Returns its length up to the closing one; None without that.
fn class(letters: &[Symbol]) -> Option<(Token, usize)> {
    let is = |at: usize, wanted: char| letters.get(at) == Some(&Symbol::from(wanted));
    let negated = is(0, '!') || is(0, '^');
    let first = usize::from(negated);
    let mut at = first;
    let (mut ranges, mut named) = (Vec::new(), Vec::new());
    let one = |at: &mut usize| {
        *at += usize::from(is(*at, '\\'));
        let letter = letters.get(*at).copied();
        *at += 1;
        letter
    };
    // A closing bracket at the beginning is a member of the class.
    while !is(at, ']') || at == first {
        if let Some(class) = named_class(letters.get(at..)?) {
            named.push(class);
            at += NAMED_CLASSES[class].0.len();
            continue;
        }
        let from = one(&mut at)?;
        let mut to = from;
        if is(at, '-') && !is(at + 1, ']') {
            at += 1;
            to = one(&mut at)?;
        }
        ranges.push((from, to));
    }
    Some((Token::Class { ranges, named, negated }, at + 1))
}

/// Whether a name matches as in a shell, which hides leading dots from wildcards.
pub fn matches(tokens: &[Token], name: &[u8]) -> bool {
    let is_hidden = name.starts_with(b".") && tokens.first() != Some(&Token::One('.'.into()));
    !is_hidden && matches_text(tokens, name)
}

/// A pattern for a whole text, in which wildcards also match slashes and leading dots, as in find(1).
#[derive(Debug)]
pub struct Glob {
    pattern: Component,
    ignore_case: bool,
}

impl Glob {
    /// Parses a pattern.
    pub fn new(pattern: &[u8], ignore_case: bool) -> Glob {
        let pattern = if ignore_case { component(&lowercase(pattern)) } else { component(pattern) };
        Glob { pattern, ignore_case }
    }

    /// Whether the whole text matches.
    pub fn matches(&self, text: &[u8]) -> bool {
        let text = if self.ignore_case { Cow::Owned(lowercase(text)) } else { Cow::Borrowed(text) };
        match &self.pattern {
            Component::Name(name) => **name == *text,
            Component::Wild(tokens) => matches_text(tokens, &text),
        }
    }
}

fn lowercase(text: &[u8]) -> Vec<u8> {
    text.utf8_chunks()
        .flat_map(|chunk| [chunk.valid().to_lowercase().into_bytes(), chunk.invalid().to_vec()].concat())
        .collect()
}

/// Whether a text matches. The number of steps is at most the product of both lengths.
pub fn matches_text(tokens: &[Token], name: &[u8]) -> bool {
    let name = symbols(name);
    let (mut token, mut letter) = (0, 0);
    // Position of the last star, and the end of what it matches so far.
    let mut star: Option<(usize, usize)> = None;
    while letter < name.len() {
        match tokens.get(token) {
            Some(Token::Star) => {
                star = Some((token, letter));
                token += 1;
            }
            Some(wanted) if wanted.fits(name[letter]) => {
                token += 1;
                letter += 1;
            }
            _ => match &mut star {
                Some((at, reached)) => {
                    *reached += 1;
                    (token, letter) = (*at + 1, *reached);
                }
                None => return false,
            },
        }
    }
    tokens[token..].iter().all(|token| *token == Token::Star)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fits(pattern: &str, name: &[u8]) -> bool {
        match component(pattern.as_bytes()) {
            Component::Name(wanted) => wanted == name,
            Component::Wild(tokens) => matches(&tokens, name),
        }
    }

    #[test]
    fn names_match_as_in_a_shell() {
        for (pattern, name) in [
            ("*.csv", "a.csv"),
            ("*", "a"),
            ("a*b*c", "a-b-b-c"),
            ("?", "ä"),
            ("[a-cx]", "b"),
            ("[!a-c]", "d"),
            ("[^a]*", "d"),
            ("[]a]", "]"),
            ("[a-]", "-"),
            ("[\\]]", "]"),
            ("a[", "a["),
            ("\\*", "*"),
            ("a\\", "a\\"),
            (".*", ".hidden"),
            ("[[:digit:]x][![:upper:]]", "7a"),
        ] {
            assert!(fits(pattern, name.as_bytes()), "{pattern} {name}");
        }
        for (pattern, name) in [
            ("*.csv", "a.csv.gz"),
            ("?", ""),
            ("[a-c]", "d"),
            ("\\*", "a"),
            ("*", ".hidden"),
            ("[!a]x", ".x"),
            ("a?", "a"),
            ("[[:digit:]]", "d]"),
        ] {
            assert!(!fits(pattern, name.as_bytes()), "{pattern} {name}");
        }
        assert!(fits("a?b", b"a\xffb") && !fits("a\u{ff}b*", b"a\xffb"));
    }

    #[test]
    fn what_other_programs_read_differently_is_rejected() {
        for pattern in ["[[:digits:]]", "[[=a=]]", "[[.a.]]", "a\\"] {
            assert!(check(pattern.as_bytes(), false).is_err(), "{pattern}");
        }
        assert!(check(b"[[:upper:]]\\\\", false).is_ok() && check(b"[[:upper:]]", true).is_err());
    }

    #[test]
    fn stars_do_not_multiply() {
        assert!(!fits(&("*a".repeat(100) + "b"), &[b'a'; 255]));
    }

    #[test]
    fn braces_are_taken_apart() {
        let of = |pattern: &str| {
            let found = alternatives(pattern.as_bytes())?;
            Some(found.into_iter().map(|it| String::from_utf8(it).unwrap()).collect::<Vec<_>>().join(" "))
        };
        assert_eq!(of("/x{a,b}y").unwrap(), "/xay /xby");
        assert_eq!(of("{a,{b,c}d}{,1}").unwrap(), "a a1 bd bd1 cd cd1");
        assert_eq!(of("{a}{{b,c}").unwrap(), "{a}{b {a}{c");
        assert_eq!(of("\\{a,b}").unwrap(), "\\{a,b}");
        assert_eq!(of("a,b}").unwrap(), "a,b}");
        assert_eq!(of(&"{a,b}".repeat(30)), None);
        assert_eq!(of(&"{".repeat(100_000)).unwrap().len(), 100_000);
    }
}
