//! The body of a form (`multipart/form-data`): its fields in memory, and then its file as a stream.

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;

use bytes::{Buf, Bytes, BytesMut};
use futures::{Stream, StreamExt};
use s3s::Body;

use crate::error::{Error, Result, bail, s3_error};

/// Maximum size of all that comes before the file, in bytes. It is read before anybody is known to have signed it.
pub const MAX_FIELDS: usize = 64 << 10;

/// The fields before the file, by their names in lower case.
pub type Fields = BTreeMap<String, String>;

/// Reads a form.
pub struct Reader {
    body: Body,
    arrived: BytesMut,
    /// What ends the value of a field.
    delimiter: Bytes,
    fields_bytes: usize,
}

fn malformed(cause: impl std::fmt::Display) -> Error {
    s3_error!(MalformedPOSTRequest, "The body is not a form with a field named file: {cause}.")
}

/// Returns a parameter of a header: `boundary` of `multipart/form-data; boundary="x"`.
fn parameter<'a>(header: &'a str, wanted: &str) -> Option<&'a str> {
    let mut rest = header;
    loop {
        let (name, after) = rest.split_once(';')?.1.split_once('=')?;
        let value;
        (value, rest) = match after.strip_prefix('"') {
            Some(quoted) => quoted.split_once('"')?,
            None => after.split_at(after.find(';').unwrap_or(after.len())),
        };
        if name.trim().eq_ignore_ascii_case(wanted) {
            return Some(value);
        }
    }
}

impl Reader {
    /// Begins to read a body of this content type.
    pub fn new(kind: &str, body: Body) -> Result<Reader> {
        let boundary = parameter(kind, "boundary").filter(|boundary| (1..=70).contains(&boundary.len()));
        let delimiter = format!("\r\n--{}", boundary.ok_or_else(|| malformed("it has no boundary"))?).into();
        // The first boundary has no line before it.
        Ok(Reader { body, arrived: BytesMut::from("\r\n"), delimiter, fields_bytes: 0 })
    }

    /// Returns the fields before the file, and the file's name. What follows the file is not read, as in AWS.
    pub async fn fields(&mut self) -> Result<(Fields, String)> {
        let (mut fields, delimiter) = (Fields::new(), self.delimiter.clone());
        self.text(&delimiter).await?;
        loop {
            let head = self.text(b"\r\n\r\n").await?;
            let line =
                head.lines().find(|line| line.to_ascii_lowercase().starts_with("content-disposition:"));
            let name = line
                .and_then(|line| parameter(line, "name"))
                .ok_or_else(|| malformed("a field has no name"))?;
            if name.eq_ignore_ascii_case("file") {
                return Ok((
                    fields,
                    line.and_then(|line| parameter(line, "filename")).unwrap_or_default().into(),
                ));
            }
            if fields.insert(name.to_ascii_lowercase(), self.text(&delimiter).await?).is_some() {
                bail!(InvalidArgument, "The form has the field {name} twice.");
            }
        }
    }

    /// Returns the content of the file. It ends with an error unless its size is one of `sizes`.
    pub fn file(self, sizes: RangeInclusive<u64>) -> impl Stream<Item = io::Result<Bytes>> + Send {
        let (least, most) = sizes.into_inner();
        futures::stream::try_unfold((self, 0, false), move |(mut reader, size, is_done)| async move {
            if is_done {
                return Ok(None);
            }
            let (piece, is_last) = reader.piece(&reader.delimiter.clone()).await?;
            match size + piece.len() as u64 {
                size if size > most => Err(io::Error::other("EntityTooLarge")),
                size if size < least && is_last => Err(io::Error::other("EntityTooSmall")),
                size => Ok(Some((piece, (reader, size, is_last)))),
            }
        })
    }

    async fn text(&mut self, end: &[u8]) -> Result<String> {
        let mut text = Vec::new();
        loop {
            let (piece, is_last) = self.piece(end).await.map_err(malformed)?;
            self.fields_bytes += piece.len() + if is_last { end.len() } else { 0 };
            if self.fields_bytes > MAX_FIELDS {
                bail!(MaxPostPreDataLengthExceededError, "The fields have more than {MAX_FIELDS} bytes.");
            }
            text.extend_from_slice(&piece);
            if is_last {
                return String::from_utf8(text).map_err(|_| malformed("a field is not UTF-8"));
            }
        }
    }

    /// Returns the next bytes before `end`, and whether that follows them.
    async fn piece(&mut self, end: &[u8]) -> io::Result<(Bytes, bool)> {
        while self.arrived.len() < end.len() {
            let more = self.body.next().await.ok_or(io::ErrorKind::UnexpectedEof)?;
            self.arrived.extend_from_slice(&more.map_err(io::Error::other)?);
        }
        let found = self.arrived.windows(end.len()).position(|window| window[0] == end[0] && window == end);
        // The last bytes may be the beginning of the end.
        let piece = self.arrived.split_to(found.unwrap_or(self.arrived.len() + 1 - end.len()));
        self.arrived.advance(found.map_or(0, |_| end.len()));
        Ok((piece.freeze(), found.is_some()))
    }
}

#[cfg(test)]
mod tests {
    use futures::TryStreamExt;
    use s3s::dto::StreamingBlob;

    use super::*;

    const FORM: &str = "--b\r\nContent-Disposition: form-data; name=\"Key\"\r\n\r\nk\r\n--b\r\n\
        content-disposition: form-data; filename=\"a; name=b\"; name=file\r\nContent-Type: a/b\r\n\r\n1\r\n--2\r\n--b--\r\n";

    async fn read(form: &str, piece: usize, sizes: RangeInclusive<u64>) -> io::Result<Vec<u8>> {
        let pieces: Vec<io::Result<Bytes>> =
            form.as_bytes().chunks(piece).map(|piece| Ok(piece.to_vec().into())).collect();
        let body = StreamingBlob::wrap(futures::stream::iter(pieces)).into();
        let mut reader = Reader::new("multipart/form-data; boundary=\"b\"", body).unwrap();
        assert_eq!(
            reader.fields().await.unwrap(),
            (Fields::from([("key".into(), "k".into())]), "a; name=b".into())
        );
        Ok(reader.file(sizes).try_collect::<Vec<_>>().await?.concat())
    }

    #[tokio::test]
    async fn a_file_is_whole_and_of_an_allowed_size_however_it_arrives() {
        for piece in [1, 2, 5, 1000] {
            assert_eq!(read(FORM, piece, 6..=6).await.unwrap(), b"1\r\n--2");
            assert!(read(FORM, piece, 0..=5).await.is_err() && read(FORM, piece, 7..=9).await.is_err());
            assert!(read(&FORM[..FORM.len() - 6], piece, 0..=9).await.is_err(), "it was cut off");
        }
    }
}
