//! What the explorer has found, and its name.

use std::fmt::{self, Display, Formatter};

use crate::call::Call;
use crate::process::{Outcome, Value};
use crate::tree::describe;

/// A behaviour that the documentation does not allow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// `KIND:PLACE`, such as `estale:list`. It is the same each time that the behaviour shows.
    pub name: String,
    /// What has happened, and what was expected.
    pub detail: String,
    /// The index of the step that has shown it, unless it showed at the end.
    pub step: Option<usize>,
}

impl Finding {
    pub(crate) fn new(kind: &str, place: &str, detail: impl Into<String>) -> Finding {
        Finding { name: format!("{kind}:{place}"), detail: detail.into(), step: None }
    }

    /// Names the difference between what a call has returned on a mount, and on the local disk.
    pub(crate) fn of_call(call: &Call, expected: &Outcome, found: &Outcome) -> Finding {
        let kind = match (expected, found) {
            (_, Err(errno)) => kind_of_error(*errno),
            (Err(_), Ok(_)) => "success",
            (Ok(Value::Attributes(expected)), Ok(Value::Attributes(found)))
                if expected.size != found.size =>
            {
                "size"
            }
            (_, Ok(Value::Attributes(_))) => "attributes",
            (_, Ok(Value::Bytes(_))) => "content",
            (_, Ok(Value::Names(_))) => "names",
            (_, Ok(Value::Number(_) | Value::Done)) => "number",
        };
        let place =
            if matches!(kind, "content" | "number") { place_with_method(call) } else { call.word().into() };
        Finding::new(kind, &place, format!("`{call}` returned {}, expected {}", show(found), show(expected)))
    }

    /// Returns whether a pattern is the name, its kind, or a colon and its place.
    pub fn matches(&self, pattern: &str) -> bool {
        let (kind, place) = self.name.split_once(':').unwrap_or_default();
        pattern == self.name || pattern == kind || pattern.strip_prefix(':') == Some(place)
    }
}

impl Display for Finding {
    fn fmt(&self, out: &mut Formatter) -> fmt::Result {
        write!(out, "{}: {}", self.name, self.detail)
    }
}

/// Returns the kind of finding for an unexpected error.
pub fn kind_of_error(errno: i32) -> &'static str {
    match errno {
        libc::ESTALE => "estale",
        libc::ETIMEDOUT => "timeout",
        libc::EIO | libc::ENOTCONN | libc::ECONNABORTED => "eio",
        _ => "error",
    }
}

pub fn show(outcome: &Outcome) -> String {
    match outcome {
        Ok(Value::Done) => "success".into(),
        Ok(Value::Number(number)) => number.to_string(),
        Ok(Value::Bytes(bytes)) => describe(bytes),
        Ok(Value::Names(names)) => format!("[{}]", names.join(" ")),
        Ok(Value::Attributes(attributes)) => attributes.to_string(),
        Err(errno) => std::io::Error::from_raw_os_error(*errno).to_string(),
    }
}

/// Returns the word of a call, and how it reads: each way has its own path through the kernel.
pub fn place_with_method(call: &Call) -> String {
    match call {
        Call::Get(how, _) | Call::Read(how, _) | Call::Copy(how, ..) => format!("{}-{how}", call.word()),
        _ => call.word().into(),
    }
}
