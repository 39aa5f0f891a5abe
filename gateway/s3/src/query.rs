//! The parameters of a URL.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// The characters that are encoded.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'*').remove(b'/');

/// Returns the names and values of a query, decoded as the protocol library does it: a check of the encoded form would
/// miss `%61cl`. Text that cannot be decoded stays as it is, and so equals no name that has a meaning.
pub fn parameters(query: &str) -> Vec<(String, String)> {
    let text = |text: &str| decoded(text).unwrap_or_else(|| text.to_owned());
    pairs(query).map(|(name, value)| (text(name), text(value))).collect()
}

/// Returns the names and values of a query, still encoded.
pub fn pairs(query: &str) -> impl Iterator<Item = (&str, &str)> {
    query.split('&').filter(|pair| !pair.is_empty()).map(|pair| pair.split_once('=').unwrap_or((pair, "")))
}

/// Decodes percent-encoding; `None`: the result is no text.
pub fn decoded(text: &str) -> Option<String> {
    let is_code =
        |rest: &str| rest.get(..2).is_some_and(|code| code.bytes().all(|byte| byte.is_ascii_hexdigit()));
    let plain = percent_decode_str(&text.replace('+', " ")).decode_utf8().ok().map(String::from);
    plain.filter(|_| text.split('%').skip(1).all(is_code))
}

/// Returns a text in percent-encoding. Slashes stay.
pub fn encoded(text: &str) -> String {
    utf8_percent_encode(text, ENCODED).to_string()
}

/// Returns the value of a parameter.
pub fn find<'a>(parameters: &'a [(String, String)], wanted: &str) -> Option<&'a str> {
    parameters.iter().find(|(name, _)| name == wanted).map(|(_, value)| value.as_str())
}
