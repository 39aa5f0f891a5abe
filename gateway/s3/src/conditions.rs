//! Conditions of requests, as RFC 9110 has them.

use http::HeaderMap;
use s3s::dto::{Timestamp, TimestampFormat};

use crate::error::{Error, Result, no_such_key, s3_error};
use crate::headers::header_text;
use crate::lookup::Object;

/// Returns the error for a condition that does not hold.
pub fn precondition_failed() -> Error {
    s3_error!(PreconditionFailed, "At least one of the pre-conditions you specified did not hold")
}

/// Whether a list of entity tags has this one, or is `*`. Clients of S3 may leave the quotes out.
pub fn matches(list: &str, etag: &str) -> bool {
    list.split(',').map(str::trim).any(|tag| tag == "*" || tag.trim_matches('"') == etag)
}

/// As [`matches`], for `If-None-Match`. A proxy that compresses makes tags weak.
fn matches_weakly(list: &str, etag: &str) -> bool {
    matches(&list.replace("W/", ""), etag)
}

/// What has to be at a key before it is written.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Condition {
    if_match: Option<String>,
    if_none_match: Option<String>,
}

impl Condition {
    /// Returns the condition in the headers of a request.
    pub fn of(headers: &HeaderMap) -> Condition {
        Condition {
            if_match: header_text(headers, "if-match"),
            if_none_match: header_text(headers, "if-none-match"),
        }
    }

    /// Whether it says only that nothing may be there.
    pub fn is_absent(&self) -> bool {
        self.if_match.is_none() && self.if_none_match.as_deref() == Some("*")
    }

    /// Returns an error unless it holds for what is at the key.
    pub fn check(&self, found: Option<&Object>) -> Result<()> {
        let Some(etag) = found.map(|object| &object.record.etag) else {
            return if self.if_match.is_some() { Err(no_such_key()) } else { Ok(()) };
        };
        let holds = self.if_match.as_ref().is_none_or(|list| matches(list, etag))
            && !self.if_none_match.as_ref().is_some_and(|list| matches_weakly(list, etag));
        holds.then_some(()).ok_or_else(precondition_failed)
    }
}

/// Evaluates the headers that begin with `start` for an object that is read: those on entity tags come before those on
/// times. Returns whether the client's copy is still good.
pub fn is_unmodified(headers: &HeaderMap, start: &str, object: &Object) -> Result<bool> {
    let header = |name: &str| header_text(headers, &format!("{start}{name}"));
    let (etag, modified) = (&object.record.etag, object.attr.mtime_ns.div_euclid(1_000_000_000));
    let holds = match (header("if-match"), header("if-unmodified-since")) {
        (Some(list), _) => matches(&list, etag),
        (None, Some(date)) => {
            modified <= seconds(&date).ok_or_else(|| s3_error!(InvalidArgument, "{date:?} is no date."))?
        }
        (None, None) => true,
    };
    if !holds {
        return Err(precondition_failed());
    }
    Ok(match header("if-none-match") {
        Some(list) => matches_weakly(&list, etag),
        None => {
            header("if-modified-since").and_then(|date| seconds(&date)).is_some_and(|since| modified <= since)
        }
    })
}

/// Reads a date of HTTP as seconds since 1970. Java writes a day without its leading zero.
fn seconds(date: &str) -> Option<i64> {
    let (weekday, rest) = date.split_once(", ")?;
    let (day, rest) = rest.split_once(' ')?;
    let time = Timestamp::parse(TimestampFormat::HttpDate, &format!("{weekday}, {day:0>2} {rest}")).ok()?;
    Some(time::OffsetDateTime::from(time).unix_timestamp())
}

#[cfg(test)]
mod tests {
    use cairn_proto::fs::Attr;

    use super::*;
    use crate::lookup::Object;
    use crate::object_record::ObjectRecord;
    use http::HeaderMap;

    fn object() -> Object {
        let attr = Attr { mtime_ns: 100_000_000_000, ..Attr::default() };
        Object { attr, record: ObjectRecord { etag: "a".into(), ..ObjectRecord::default() } }
    }

    fn headers(pairs: &[(&str, &str)]) -> HeaderMap {
        pairs
            .iter()
            .map(|(name, value)| (format!("if-{name}").parse().unwrap(), value.parse().unwrap()))
            .collect()
    }

    #[test]
    fn entity_tags_come_before_times() {
        let (before, then) = ("Thu, 01 Jan 1970 00:01:39 GMT", "Thu, 1 Jan 1970 00:01:40 GMT");
        for (pairs, unmodified) in [
            (&[][..], Some(false)),
            (&[("match", "\"b\", \"a\"")], Some(false)),
            (&[("match", "b")], None),
            (&[("match", "W/\"a\"")], None),
            (&[("none-match", "W/\"a\"")], Some(true)),
            (&[("none-match", "*")], Some(true)),
            (&[("modified-since", then)], Some(true)),
            (&[("modified-since", before)], Some(false)),
            (&[("modified-since", "0")], Some(false)),
            (&[("unmodified-since", before)], None),
            (&[("match", "a"), ("unmodified-since", before)], Some(false)),
            (&[("none-match", "b"), ("modified-since", then)], Some(false)),
        ] {
            assert_eq!(is_unmodified(&headers(pairs), "", &object()).ok(), unmodified, "{pairs:?}");
        }
    }

    #[test]
    fn conditions_of_writes_come_from_the_headers() {
        let holds = |name, value| {
            [None, Some(&object())]
                .map(|found| Condition::of(&headers(&[(name, value)])).check(found).is_ok())
        };
        assert_eq!([holds("match", "a"), holds("match", "b")], [[false, true], [false, false]]);
        assert_eq!([holds("none-match", "*"), holds("none-match", "b")], [[true, false], [true, true]]);
    }
}
