//! The parameters of a request.

use percent_encoding::percent_decode_str;

use crate::exception::{Exception, Result};

/// Parameters with their values, in the order of the request. Names are in lower case, because clients spell them
/// differently. Unknown ones are ignored: clients send what other operations have.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Query(Vec<(String, String)>);

/// Returns the exception for a parameter that makes no sense.
pub fn illegal(message: impl Into<String>) -> Exception {
    Exception { class: "java.lang.IllegalArgumentException", message: message.into() }
}

/// Returns the exception for a value that a parameter cannot have.
pub fn invalid(name: &str, problem: &str) -> Exception {
    illegal(format!("Invalid value for webhdfs parameter \"{name}\": {problem}"))
}

impl Query {
    /// Reads the part of a URL after the question mark.
    pub fn parse(text: &str) -> Result<Query> {
        let pairs = text.split('&').filter(|pair| !pair.is_empty());
        let decoded = pairs.map(|pair| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            Ok((decode(name)?.to_ascii_lowercase(), decode(value)?))
        });
        decoded.collect::<Result<_>>().map(Query)
    }

    /// Returns all values of a parameter.
    pub fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        let pairs = self.0.iter().filter(move |(key, value)| key == name && !value.is_empty());
        pairs.map(|(_, value)| value.as_str())
    }

    /// Returns the first value of a parameter; an empty one is none.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.all(name).next()
    }

    /// Returns the value of a parameter that the operation needs.
    pub fn required(&self, name: &str) -> Result<&str> {
        self.text(name).ok_or_else(|| illegal(format!("Required param {name} is null or empty")))
    }

    /// Returns an absolute path that the operation needs.
    pub fn path(&self, name: &str) -> Result<String> {
        let path = self.required(name)?;
        if path.starts_with('/') {
            return Ok(path.to_owned());
        }
        Err(illegal(format!("Invalid parameter value: {name} = \"{path}\" is not an absolute path.")))
    }

    /// Returns a parameter that is true or false.
    pub fn flag(&self, name: &str) -> Result<Option<bool>> {
        self.parsed(name, "to Boolean", |text| text.to_ascii_lowercase().parse().ok())
    }

    /// Returns a number; −1 has a meaning of its own for some parameters.
    pub fn number(&self, name: &str) -> Result<Option<i64>> {
        self.parsed(name, "as a radix-10 long integer", |text| text.parse().ok())
    }

    /// Returns a number that must not be negative.
    pub fn size(&self, name: &str) -> Result<Option<u64>> {
        match self.number(name)? {
            Some(number @ ..0) => Err(illegal(format!("Invalid parameter range: {name} = {number} < 0"))),
            number => Ok(number.map(i64::unsigned_abs)),
        }
    }

    /// Returns permission bits, which are written in octal.
    pub fn permission(&self, name: &str) -> Result<Option<u32>> {
        let parse = |text: &str| u32::from_str_radix(text, 8).ok().filter(|bits| *bits <= 0o1777);
        self.parsed(name, "as a radix-8 short integer", parse)
    }

    fn parsed<T>(&self, name: &str, kind: &str, parse: impl Fn(&str) -> Option<T>) -> Result<Option<T>> {
        let Some(text) = self.text(name) else { return Ok(None) };
        parse(text).map(Some).ok_or_else(|| invalid(name, &format!("Failed to parse \"{text}\" {kind}.")))
    }
}

/// Decodes a name or a value: forms write a space as a plus.
fn decode(text: &str) -> Result<String> {
    decode_path(&text.replace('+', " "))
}

/// Decodes a path, in which a plus is a plus.
pub fn decode_path(text: &str) -> Result<String> {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded.map(String::from).map_err(|_| illegal(format!("{text} is not UTF-8")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(text: &str) -> Query {
        Query::parse(text).unwrap()
    }

    #[test]
    fn names_have_any_case_and_values_are_decoded() {
        let query = query("OP=OPEN&destination=/a+b%2Bc%C3%A4&xattr.name=user.a&xattr.name=user.b&&flag");
        assert_eq!(query.text("op"), Some("OPEN"));
        assert_eq!(query.path("destination").unwrap(), "/a b+cä");
        assert_eq!(query.all("xattr.name").collect::<Vec<_>>(), ["user.a", "user.b"]);
        assert_eq!((query.text("flag"), query.text("nothing")), (None, None));
        assert_eq!(decode_path("/a+b%20c").unwrap(), "/a+b c");
        assert!(Query::parse("a=%ff").is_err() && decode_path("/%ff").is_err());
    }

    #[test]
    fn values_have_types() {
        let query = query("recursive=True&offset=7&length=-1&permission=1755&empty=");
        assert_eq!(query.flag("recursive").unwrap(), Some(true));
        assert_eq!(query.size("offset").unwrap(), Some(7));
        assert_eq!(query.number("length").unwrap(), Some(-1));
        assert_eq!(query.permission("permission").unwrap(), Some(0o1755));
        assert_eq!(query.number("empty").unwrap(), None);
        assert_eq!(query.size("length").unwrap_err().message, "Invalid parameter range: length = -1 < 0");
    }

    #[test]
    fn senseless_values_are_illegal_arguments() {
        let query = query("a=x&b=99999999999999999999&p=999&q=7777&d=relative");
        assert!(query.flag("a").is_err() && query.number("b").is_err() && query.path("d").is_err());
        assert!(query.permission("p").is_err() && query.permission("q").is_err());
        let missing = query.required("snapshotname").unwrap_err();
        assert_eq!(missing.class, "java.lang.IllegalArgumentException");
    }
}
