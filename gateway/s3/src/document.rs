//! What the protocol library leaves undone in the documents of responses.

use bytes::Bytes;
use http::{Response, header};
use s3s::{Body, S3Response, xml};

use crate::error::{Result, s3_error};

/// A document on its way past the library.
#[derive(Clone)]
struct Carried(Bytes);

/// Returns a response that carries the document of an output past the library, which fails on control characters in keys,
/// tags and rules. The library gets an empty output in its place.
pub fn carry<O: xml::Serialize + Default>(output: &O) -> Result<S3Response<O>> {
    let mut text = Vec::new();
    let mut serializer = xml::Serializer::new(&mut text);
    let written = serializer.decl().and_then(|()| output.serialize(&mut serializer));
    written.map_err(|error| s3_error!(error, InternalError))?;
    let mut response = S3Response::new(O::default());
    response.extensions.insert(Carried(text.into()));
    Ok(response)
}

/// Makes the document that a response carries its body.
pub fn restore(mut response: Response<Body>) -> Response<Body> {
    if let Some(Carried(text)) = response.extensions_mut().remove() {
        *response.body_mut() = text.into();
    }
    response
}

/// Gives an error the id of its request, and makes the characters of a document survive a parser.
pub fn finish(response: &mut Response<Body>, operation: &str, request: &str) {
    let is_error = !response.status().is_success();
    let is_content = operation == "GetObject" && !is_error;
    if is_content || response.headers().get(header::CONTENT_TYPE).is_none_or(|kind| kind != "application/xml")
    {
        return;
    }
    let Some(bytes) = response.body().bytes() else { return };
    let Ok(text) = std::str::from_utf8(&bytes) else { return };
    let start = text.strip_suffix("</Error>").filter(|_| is_error);
    let changed = start.map(|start| format!("{start}<RequestId>{request}</RequestId></Error>"));
    let is_listing = operation.starts_with("List") && !is_error;
    if let Some(text) = with_references(changed.as_deref().unwrap_or(text), is_listing).or(changed) {
        response.headers_mut().remove(header::CONTENT_LENGTH);
        *response.body_mut() = Body::from(text);
    }
}

/// Returns a document with references for such characters; `None`: it has none. A parser would turn a carriage return into
/// a line feed. The others are not XML 1.0 in any form, so a strict client fails on a listing, and has to ask for
/// `encoding-type=url`. That is better than one without the key, from which a client concludes that the object was
/// deleted. Other documents only repeat the client's own keys and cannot be encoded, so they get U+FFFD.
fn with_references(text: &str, is_listing: bool) -> Option<String> {
    let needs_reference =
        |letter| matches!(letter, '\0'..='\x08' | '\x0b'..='\x1f' | '\u{fffe}' | '\u{ffff}');
    let escape = |letter: char| match needs_reference(letter) {
        true if is_listing || letter == '\r' => format!("&#{};", u32::from(letter)),
        true => char::REPLACEMENT_CHARACTER.into(),
        false => letter.into(),
    };
    text.contains(needs_reference).then(|| text.chars().map(escape).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn characters_that_a_parser_would_not_return_become_references() {
        assert_eq!(with_references("<Key>a\tb\nä\x7f\u{85}</Key>", true), None);
        assert_eq!(with_references("ä\r\x01\u{ffff}", true).as_deref(), Some("ä&#13;&#1;&#65535;"));
        assert_eq!(with_references("\r\x01", false).as_deref(), Some("&#13;\u{fffd}"));
    }
}
