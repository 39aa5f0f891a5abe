//! The patterns of `--exclude` and `--include`, which mean what they mean to rsync. No access to the cluster.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use cairn_cli::exit::Usage;

use super::glob::{Symbol, Token, check, symbols, tokens};

const SLASH: Symbol = b'/' as Symbol;

/// Patterns of what is left out. The first one that matches decides.
#[derive(Default)]
pub struct Excluded(Vec<(Effect, Rule)>);

/// What a pattern does to the paths that it matches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// They are left out.
    Exclude,
    /// No later pattern leaves them out.
    Include,
}

/// One pattern.
struct Rule {
    tokens: Vec<Token>,
    /// It began with a slash: it matches from the top of the tree on, and not from any name on.
    is_anchored: bool,
    /// It ended with a slash.
    only_directories: bool,
}

impl Excluded {
    /// Parses patterns.
    pub fn new(patterns: &[(Effect, OsString)]) -> Result<Excluded, Usage> {
        patterns
            .iter()
            .map(|(effect, pattern)| Ok((*effect, Rule::parse(pattern.as_bytes())?)))
            .collect::<Result<_, _>>()
            .map(Excluded)
    }

    /// Whether nothing is left out.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the entry at `path` below the tree is left out.
    pub fn has(&self, path: &[u8], is_directory: bool) -> bool {
        self.0
            .iter()
            .find(|(_, rule)| rule.matches(path, is_directory))
            .is_some_and(|(effect, _)| *effect == Effect::Exclude)
    }

    /// Whether the directory at `path` is left out, or one above it.
    pub fn covers(&self, path: &[u8]) -> bool {
        let is_end = |end: &usize| path.get(*end).is_none_or(|byte| *byte == b'/');
        (1..=path.len()).filter(is_end).any(|end| self.has(&path[..end], true))
    }
}

impl Rule {
    fn parse(pattern: &[u8]) -> Result<Rule, Usage> {
        if pattern == b"!" || pattern.starts_with(b"+ ") || pattern.starts_with(b"- ") {
            let pattern = String::from_utf8_lossy(pattern);
            return Err(Usage(format!("{pattern}: rsync's filter rules are not supported; give a pattern")));
        }
        let text = pattern.strip_suffix(b"/").unwrap_or(pattern);
        let text = text.strip_prefix(b"/").unwrap_or(text);
        // A backslash escapes only in a pattern that has a wildcard.
        let tokens = if text.iter().any(|byte| b"*?[".contains(byte)) {
            check(text, false)?;
            tokens(text)
        } else {
            symbols(text).into_iter().map(Token::One).collect()
        };
        Ok(Rule { tokens, is_anchored: pattern.starts_with(b"/"), only_directories: pattern.ends_with(b"/") })
    }

    fn matches(&self, path: &[u8], is_directory: bool) -> bool {
        if self.tokens.is_empty() || self.only_directories && !is_directory {
            return false;
        }
        let mut text = symbols(path);
        // `**/NAME` also matches at the top, and `NAME/***` the directory itself.
        if !self.is_anchored && self.tokens.starts_with(&[Token::Star, Token::Star]) {
            text.insert(0, SLASH);
        }
        if is_directory && self.tokens.ends_with(&[Token::Star, Token::Star, Token::Star]) {
            text.push(SLASH);
        }
        // For each position, whether the tokens so far can end there.
        let mut reached: Vec<bool> =
            (0..=text.len()).map(|at| at == 0 || !self.is_anchored && text[at - 1] == SLASH).collect();
        for run in self.tokens.chunk_by(|one, other| *one == Token::Star && *other == Token::Star) {
            if run[0] == Token::Star {
                for (at, letter) in text.iter().enumerate() {
                    reached[at + 1] |= reached[at] && (*letter != SLASH || run.len() > 1);
                }
                continue;
            }
            for (at, letter) in text.iter().enumerate().rev() {
                let fits = if *letter == SLASH { run[0] == Token::One(SLASH) } else { run[0].fits(*letter) };
                reached[at + 1] = reached[at] && fits;
            }
            reached[0] = false;
        }
        reached[text.len()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A path with a slash at its end is that of a directory.
    #[test]
    fn patterns_match_what_they_match_for_rsync() {
        for (pattern, matched, others) in [
            ("*.tmp", "f.tmp x/y/.tmp", "f.tmpx f.tmp/x"),
            ("/build/", "build/", "build x/build/"),
            ("a/*.o", "a/f.o x/a/f.o", "a/b/f.o xa/f.o"),
            ("**/*.keep", "a.keep x/y/a.keep", "a.keeps"),
            ("/**/f", "a/f a/b/f", "f"),
            ("a**f", "af x/a/b/f", "xa/f"),
            ("b/***", "b/ a/b/ b/c/d", "b"),
            ("a?b", "a-b", "a/b"),
            ("a\\b", "a\\b", "ab"),
        ] {
            let excluded = Excluded::new(&[(Effect::Exclude, pattern.into())]).unwrap();
            let has = |path: &str| excluded.has(path.trim_end_matches('/').as_bytes(), path.ends_with('/'));
            assert!(matched.split(' ').all(has) && !others.split(' ').any(has), "{pattern}");
        }
        let excluded = Excluded::new(&[(Effect::Exclude, "/a/b".into())]).unwrap();
        assert!(excluded.covers(b"a/b/c") && !excluded.covers(b"a/bc") && !excluded.covers(b""));
        assert!(Excluded::new(&[(Effect::Exclude, "+ a".into())]).is_err());
    }
}
