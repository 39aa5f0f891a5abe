//! Arguments that name another machine or file system. Taken for a relative path, they would put a copy where nobody
//! looks for it.

use std::ffi::OsStr;

use super::address::Url;
use crate::exit::{self, Usage};

/// What the colon in the first component of an argument means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// There is none, or it belongs to a name: `./a:b`, `log-2026-01-01T12:30`.
    Path,
    /// `a:b`: a name, but an address to rsync and rclone.
    Ambiguous,
    /// `user@host:path`, or `cairn:path`.
    Remote,
    /// `scheme://host/path`, `scheme:/path`, or `host:/path`.
    Url,
}

impl Form {
    /// Classifies an argument.
    pub fn of(text: &OsStr) -> Form {
        if Url::parse(text).is_some() {
            return Form::Url;
        }
        let text = text.to_string_lossy();
        let first = text.split('/').next().unwrap_or_default();
        let Some((before, after)) = first.split_once(':') else { return Form::Path };
        let stem = before.trim_end_matches(|letter: char| letter.is_ascii_digit());
        // The ends of `web01`, `10.0.0.12` and `nas-01` are no hours, unless a date comes before.
        let has_date = stem.bytes().filter(u8::is_ascii_digit).count() >= 8
            && stem.as_bytes().windows(4).any(|year| year.iter().all(u8::is_ascii_digit));
        let is_time = before.len() - stem.len() == 2
            && (has_date || stem.is_empty())
            && after.bytes().take_while(u8::is_ascii_digit).count() == 2;
        match () {
            () if is_time => Form::Path,
            () if before == "cairn" || before.contains('@') => Form::Remote,
            () => Form::Ambiguous,
        }
    }

    /// Whether no command takes it for a new name.
    pub fn is_address(self) -> bool {
        matches!(self, Form::Remote | Form::Url)
    }
}

/// Returns the error for an address in the place of what is `expected`.
pub fn refusal(text: &OsStr, expected: &str) -> Usage {
    Usage(format!(
        "{}: this URL or remote address is not supported here; give {expected}, or put ./ before a name with a colon",
        exit::name(text)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_told_from_names_with_colons() {
        for (form, texts) in [
            (
                Form::Path,
                "a ./a:b /a:b /s3://b d/me@host:x 12:30/x db@2026-01-01T12:30:00 db@daily-2026-01-01T12:30",
            ),
            (Form::Ambiguous, "a:b host: host::module nas1:2026/x nas01:22/srv nas-01:22/srv nas_01:22"),
            (
                Form::Remote,
                "me@host:dir me@host: cairn:x me@10.0.0.12:22/srv me@nas1:01-backup me@web01:22/srv me@web-01:22/srv",
            ),
            (Form::Url, "s3://b/k hdfs:///a cairn:/x me@host:/srv 10.0.0.1:/srv [::1]:/srv :/srv"),
        ] {
            for text in texts.split(' ') {
                assert_eq!(Form::of(OsStr::new(text)), form, "{text}");
            }
        }
    }
}
