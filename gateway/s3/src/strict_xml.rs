//! The XML document of a request is read whole or refused.
//!
//! The protocol library drops CDATA, text between elements, attributes, some unknown elements, and whatever follows the
//! digits of a number. A rule that loses its prefix expires a whole bucket, and a shortened key names another object. So
//! the library gets only elements and escaped text. It refuses repeated and missing elements itself.

use std::fmt::Display;

use bytes::Bytes;
use quick_xml::Reader;
use quick_xml::escape::{EscapeError, ParseCharRefError, escape, partial_escape, resolve_xml_entity};
use quick_xml::events::attributes::Attribute;
use quick_xml::events::{BytesRef, BytesStart, Event};

use crate::error::{Error, Result, bail, s3_error};

/// Maximum nesting of elements; S3's documents have up to six levels.
const MAX_DEPTH: usize = 8;
/// Elements whose text is an integer.
const INTEGERS: [&str; 7] = [
    "Days",
    "DaysAfterInitiation",
    "NoncurrentDays",
    "NewerNoncurrentVersions",
    "MaxAgeSeconds",
    "PartNumber",
    "Size",
];
/// White space, as XML defines it.
const SPACE: [char; 4] = [' ', '\t', '\r', '\n'];

/// Returns the elements that an element may contain. `None`: it contains text, or its operation refuses it as a whole.
fn children(element: &str) -> Option<&'static str> {
    Some(match element {
        "LifecycleConfiguration" => "Rule",
        "Rule" => {
            "ID Status Prefix Filter Expiration Transition AbortIncompleteMultipartUpload \
             NoncurrentVersionExpiration NoncurrentVersionTransition"
        }
        "Filter" => "Prefix And Tag ObjectSizeGreaterThan ObjectSizeLessThan",
        "Expiration" => "Days Date ExpiredObjectDeleteMarker",
        "AbortIncompleteMultipartUpload" => "DaysAfterInitiation",
        "NoncurrentVersionExpiration" => "NoncurrentDays NewerNoncurrentVersions",
        "AccessControlPolicy" => "Owner AccessControlList",
        "Owner" => "ID DisplayName",
        "AccessControlList" => "Grant",
        "Grant" => "Grantee Permission",
        "Grantee" => "ID DisplayName EmailAddress URI",
        "CORSConfiguration" => "CORSRule",
        "CORSRule" => "ID AllowedHeader AllowedMethod AllowedOrigin ExposeHeader MaxAgeSeconds",
        "Tagging" => "TagSet",
        "TagSet" | "Tags" => "Tag",
        "Tag" => "Key Value",
        "Delete" => "Object Quiet",
        "Object" => "Key VersionId ETag LastModifiedTime Size",
        "CompleteMultipartUpload" => "Part",
        "Part" => {
            "PartNumber ETag ChecksumCRC32 ChecksumCRC32C ChecksumCRC64NVME ChecksumSHA1 ChecksumSHA256"
        }
        "VersioningConfiguration" => "Status MfaDelete",
        "RequestPaymentConfiguration" => "Payer",
        "AccelerateConfiguration" => "Status",
        "BucketLoggingStatus" => "LoggingEnabled",
        "CreateBucketConfiguration" => "LocationConstraint Location Bucket Tags",
        _ => return None,
    })
}

/// Returns a document in a form of which the library drops nothing. A body that no supported operation accepts stays as
/// it is, so that the client learns that its operation is not supported.
pub fn normalized(body: Bytes) -> Result<Bytes> {
    if !has_known_root(&body) {
        return Ok(body);
    }
    let (mut reader, mut document) = (Reader::from_reader(&body[..]), Document::default());
    reader.config_mut().expand_empty_elements = true;
    loop {
        match reader.read_event().map_err(unreadable)? {
            Event::Start(element) | Event::Empty(element) => document.start(&element)?,
            Event::End(_) => document.end()?,
            Event::Text(text) => document.text += &text,
            Event::CData(text) => document.text += &text,
            Event::GeneralRef(reference) => document.text += &resolved(&reference)?,
            Event::Decl(declaration) => {
                let encoding = declaration.encoding().transpose().map_err(malformed)?;
                let is_utf8 = |name: &str| matches!(&*name.to_ascii_lowercase(), "utf-8" | "utf8");
                if encoding.is_some_and(|name| !is_utf8(&name)) && !body.is_ascii() {
                    return Err(malformed("its encoding is not UTF-8"));
                }
            }
            Event::DocType(_) => return Err(malformed("it has a DOCTYPE")),
            Event::Comment(_) | Event::PI(_) => {}
            Event::Eof => return document.finish(),
        }
    }
}

/// Finds the root as the library does: it is the first element, whatever precedes it.
fn has_known_root(body: &[u8]) -> bool {
    let mut reader = Reader::from_reader(body);
    loop {
        match reader.read_event() {
            Ok(Event::Start(root) | Event::Empty(root)) => return children(root.name().as_ref()).is_some(),
            Ok(Event::Eof) | Err(_) => return false,
            Ok(_) => {}
        }
    }
}

/// The part of a document that was read.
#[derive(Default)]
struct Document {
    output: String,
    /// The elements that have not ended, the root first.
    open: Vec<String>,
    /// The text since the last tag.
    text: String,
}

impl Document {
    fn start(&mut self, element: &BytesStart<'_>) -> Result<()> {
        let name = element.name().as_ref().to_owned();
        self.skip_space()?;
        match self.open.last() {
            None if !self.output.is_empty() => return Err(malformed("it has a second root element")),
            Some(_) if self.open.len() == MAX_DEPTH => return Err(malformed("it is nested too deeply")),
            Some(parent) if children(parent).is_some_and(|all| all.split(' ').all(|one| one != name)) => {
                return Err(malformed(format!("{parent} cannot contain {name:.64}")));
            }
            Some(parent) if parent == "Tags" => {
                bail!(NotImplemented, "CreateBucket with tags is not supported; use PutBucketTagging.")
            }
            _ => {}
        }
        self.output.extend(["<", &name]);
        let mut has_type = false;
        // The search for duplicates takes quadratic time.
        for attribute in element.attributes().with_checks(false) {
            let Attribute { key, value } = attribute.map_err(malformed)?;
            if name == "Grantee" && key.as_ref() == "xsi:type" && !std::mem::replace(&mut has_type, true) {
                self.output.extend([" xsi:type='", &*escape(value), "'"]);
            } else if key.as_namespace_binding().is_none() && key.as_ref() != "xsi:schemaLocation" {
                let key = key.as_ref();
                return Err(malformed(format!("{name:.64} cannot have the attribute {key:.64}")));
            }
        }
        self.output.push('>');
        self.open.push(name);
        Ok(())
    }

    /// Ends the innermost element. The reader has compared the names.
    fn end(&mut self) -> Result<()> {
        if self.open.last().is_some_and(|name| children(name).is_some()) {
            self.skip_space()?;
        }
        let name = self.open.pop().ok_or_else(|| malformed("an end tag has no start"))?;
        if name == "ETag" {
            make_printable(&mut self.text);
        }
        let mut text = self.text.as_str();
        if INTEGERS.contains(&name.as_str()) {
            text = text.trim_matches(SPACE);
            text.parse::<i64>().map_err(|_| malformed(format!("{name} is not an integer")))?;
        }
        self.output.extend([&*partial_escape(text), "</", &name, ">"]);
        self.text.clear();
        Ok(())
    }

    fn finish(mut self) -> Result<Bytes> {
        if let Some(name) = self.open.last() {
            return Err(malformed(format!("{name:.64} has no end tag")));
        }
        self.skip_space().map(|()| self.output.into())
    }

    /// Discards the text between two elements, which must be white space.
    fn skip_space(&mut self) -> Result<()> {
        if self.text.trim_matches(SPACE).is_empty() {
            self.text.clear();
            return Ok(());
        }
        Err(match self.open.last() {
            Some(name) => malformed(format!("{name:.64} has text in the place of elements, or beside them")),
            None => malformed("it has text outside its root element"),
        })
    }
}

/// Replaces what is not printable ASCII in an entity tag, unless it is all in quotes. The library would refuse the whole
/// document, although a tag on a line of its own may match, and any other is only a wrong tag.
fn make_printable(tag: &mut String) {
    if tag.ends_with('"') && (tag.starts_with('"') || tag.starts_with("W/\"")) {
        return;
    }
    let printable = |letter: char| match letter {
        '!'..='~' => letter,
        _ if letter.is_whitespace() => ' ',
        _ => '?',
    };
    *tag = tag.chars().map(printable).collect();
}

fn resolved(reference: &BytesRef<'_>) -> Result<String> {
    let letter = match reference.resolve_char_ref() {
        // These are not XML, but listings spell keys with them, and clients send those back.
        Err(quick_xml::Error::Escape(EscapeError::InvalidCharRef(ParseCharRefError::IllegalCharacter(
            code @ (0xfffe | 0xffff),
        )))) => char::from_u32(code),
        letter => letter.map_err(unreadable)?,
    };
    let name: &str = reference;
    let text = letter.map(String::from).or_else(|| resolve_xml_entity(name).map(String::from));
    text.ok_or_else(|| malformed(format!("the entity {name:.64} is not defined")))
}

/// The reader's error names only a kind of mistake; its sources have the details.
fn unreadable(error: quick_xml::Error) -> Error {
    let causes = std::iter::successors(Some(&error as &dyn std::error::Error), |cause| cause.source());
    malformed(causes.map(ToString::to_string).collect::<Vec<_>>().join(": "))
}

fn malformed(cause: impl Display) -> Error {
    s3_error!(MalformedXML, "The XML document was refused: {cause}.")
}

#[cfg(test)]
mod tests {
    use s3s::dto::{BucketLifecycleConfiguration, Delete};
    use s3s::xml::{Deserialize, Deserializer};

    use super::*;

    fn read<T: for<'xml> Deserialize<'xml>>(document: &str) -> Option<T> {
        T::deserialize(&mut Deserializer::new(&normalized(document.to_owned().into()).ok()?)).ok()
    }

    fn rule(content: &str) -> String {
        format!(
            "<LifecycleConfiguration><Rule><Status>Enabled</Status>{content}</Rule></LifecycleConfiguration>"
        )
    }

    #[test]
    fn text_arrives_whole_however_it_is_written() {
        for (written, key) in [
            ("a<![CDATA[<&amp;>]]>b", "a<&amp;>b"),
            ("<![CDATA[]]]]><![CDATA[>]]>", "]]>"),
            ("a<!-- c -->b<?p?>c", "abc"),
            ("&amp;lt;&quot;&#13;&#x1F600;", "&lt;\"\r\u{1f600}"),
            (" ä\r\n", " ä\r\n"),
            (" ", " "),
            ("&#1;&#65534;&#xFFFF;", "\x01\u{fffe}\u{ffff}"),
        ] {
            let document = format!(
                "\u{feff}<?xml version='1.0' encoding='UTF-8'?>\n<Delete xmlns='n'>\n \
                 <Object><Key>{written}</Key><Size> 7 </Size></Object>\n</Delete>\n"
            );
            let objects = read::<Delete>(&document).expect(written).objects;
            assert_eq!((objects[0].key.as_str(), objects[0].size), (key, Some(7)));
        }
    }

    #[test]
    fn what_the_library_would_drop_is_refused_with_its_cause() {
        for (document, cause) in [
            (rule("<Filter>tmp/</Filter>").as_str(), "Filter has text"),
            (&rule("<Filter><![CDATA[tmp/]]></Filter>"), "Filter has text"),
            (&rule("<Filter>&#97;<Prefix/></Filter>"), "Filter has text"),
            (&rule("<Prefix/>tmp/"), "Rule has text"),
            (&rule("<Filter Prefix='tmp/'/>"), "attribute Prefix"),
            (&rule("<Prefix>&tmp;</Prefix>"), "entity tmp"),
            (&rule("<Expiration><Days>1,000</Days></Expiration>"), "Days is not"),
            (&rule(&"<ID>".repeat(MAX_DEPTH)), "too deeply"),
            ("<LifecycleConfiguration><Prefix/></LifecycleConfiguration>", "cannot contain Prefix"),
            ("<CORSConfiguration><Rule/></CORSConfiguration>", "cannot contain Rule"),
            ("<Tagging><TagSet><Key/></TagSet></Tagging>", "cannot contain Key"),
            ("<CompleteMultipartUpload><part/></CompleteMultipartUpload>", "cannot contain part"),
            ("<CreateBucketConfiguration><Tags><Tag/></Tags></CreateBucketConfiguration>", "with tags"),
            ("<AccessControlPolicy><Grant/></AccessControlPolicy>", "cannot contain Grant"),
            ("<Delete><Key/></Delete>", "cannot contain Key"),
            ("<!DOCTYPE Delete><Delete/>", "DOCTYPE"),
            ("<?xml version='1.0' encoding='ISO-8859-1'?><Tag><Key>ä</Key></Tag>", "UTF-8"),
            ("a<Delete/>", "outside"),
            ("<Delete/>a", "outside"),
            ("<Tagging/><Tagging/>", "second root"),
            ("<Delete>", "no end tag"),
            ("<Delete></Remove>", "Remove"),
            ("<Tag><Key>&#0;</Key></Tag>", "not permitted"),
        ] {
            let error = normalized(document.to_owned().into()).expect_err(document);
            assert!(error.0.message().unwrap().contains(cause), "{document}: {error:?}");
        }
    }

    #[test]
    fn the_library_refuses_repeated_elements_and_elements_in_text() {
        let is_read = |content| read::<BucketLifecycleConfiguration>(&rule(content)).is_some();
        assert!(is_read("<Filter/>"));
        assert!(!is_read("<Filter><Prefix>a</Prefix><Prefix/></Filter>"));
        assert!(!is_read("<Prefix><Value>a</Value></Prefix>"));
    }

    #[test]
    fn other_bodies_are_left_to_their_operations() {
        for body in ["", r#"{"Statement": []}"#, "<WebsiteConfiguration a='b'/>"] {
            assert_eq!(normalized(body.into()).unwrap(), body);
        }
    }

    #[test]
    fn an_odd_entity_tag_is_left_to_its_operation() {
        for (written, tag) in [("\n\"ab\"\n", " \"ab\" "), ("äb", "?b"), ("\"ab\"", "ab")] {
            let document = format!("<Delete><Object><Key>k</Key><ETag>{written}</ETag></Object></Delete>");
            let objects = read::<Delete>(&document).expect(written).objects;
            assert_eq!(objects[0].e_tag.as_ref().unwrap().value(), tag);
        }
    }
}
