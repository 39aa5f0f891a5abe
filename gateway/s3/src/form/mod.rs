//! Uploads by HTML forms. A form that its signed policy allows becomes a `PutObject` of the signer.
//!
//! The protocol library would hold the whole file in memory, and take no form that is older than 15 minutes.

mod fields;
mod policy;

use cairn_gateway::permit::Permit;
use http::{HeaderMap, Method, Request, Response, StatusCode, header};
use quick_xml::escape::partial_escape;
use s3s::Body;
use s3s::dto::{StreamingBlob, Tagging};
use sync_wrapper::SyncStream;

use self::fields::Fields;
use crate::body_blocks::IDLE_TIMEOUT;
use crate::error::{Result, bail, s3_error};
use crate::headers::{Sent, header_text, set_header};
use crate::object_record::STORED_HEADERS;
use crate::query::{encoded, parameters};
use crate::tags::pairs_of;
use crate::verified::Verified;
use crate::{bucket_settings, resource, strict_xml, understood};

/// Whether the body of a POST is a form.
pub fn is_form(headers: &HeaderMap) -> bool {
    let mut kinds = headers.get_all(header::CONTENT_TYPE).iter();
    kinds.any(|kind| {
        kind.as_bytes().get(..19).is_some_and(|kind| kind.eq_ignore_ascii_case(b"multipart/form-data"))
    })
}

/// Stores the file of a form.
pub async fn post(verified: &Verified, bucket: &str, request: Request<Body>) -> Result<Response<Body>> {
    let (head, body) = request.into_parts();
    understood::check("PostObject", &head.headers, &parameters(head.uri.query().unwrap_or_default()))?;
    let mut reader =
        fields::Reader::new(&header_text(&head.headers, "content-type").unwrap_or_default(), body)?;
    let read = tokio::time::timeout(IDLE_TIMEOUT, reader.fields()).await;
    let (mut fields, file_name) =
        read.map_err(|_| s3_error!(RequestTimeout, "The fields of the form take too long."))??;
    if fields.get("key").is_none_or(String::is_empty) {
        bail!(InvalidArgument, "A form has the field key before its file.");
    }
    insert_file_name(&mut fields, &file_name)?;
    let key = fields["key"].clone();
    if fields.insert("bucket".into(), bucket.into()).is_some_and(|named| named != bucket) {
        bail!(AccessDenied, "The form is for another bucket.");
    }
    let (caller, secret) = verified.gateway.key(policy::signer(&fields)?).await?;
    let sizes = policy::check(&fields, secret.expose(), time::OffsetDateTime::now_utc())?;
    if key.is_empty() {
        bail!(InvalidArgument, "The key is the name of the file, and no file was chosen.");
    }
    let (sent, path) = (
        Sent { headers: headers(&fields)?, trailers: None },
        format!("/{}/{}", encoded(bucket), encoded(&key)),
    );
    let redirect =
        fields.get("success_action_redirect").or(fields.get("redirect")).filter(|url| !url.is_empty());
    // Nothing may fail once the object is stored.
    set_header(&mut HeaderMap::new(), "location", redirect.unwrap_or(&path))?;
    let content = Body::from(StreamingBlob::wrap(SyncStream::new(reader.file(sizes))));
    let permit = head.extensions.get::<Permit>().cloned().unwrap_or_default();
    let put =
        Request::builder().method(Method::PUT).uri(&path).extension(caller).extension(permit).body(content);
    let mut response = verified.operate(put.map_err(|_| s3_error!(KeyTooLongError))?, sent).await?;
    if !response.status().is_success() {
        return Ok(response);
    }
    let etag = header_text(response.headers(), "etag").unwrap_or_default();
    let mut location = resource::url(&verified.gateway.config, &head.headers, bucket, &key);
    *response.status_mut() = match (redirect, fields.get("success_action_status").map(String::as_str)) {
        (Some(url), _) => {
            let (url, fragment) = url.split_at(url.find('#').unwrap_or(url.len()));
            let mark = if url.contains('?') { '&' } else { '?' };
            location =
                format!("{url}{mark}bucket={bucket}&key={}&etag={}{fragment}", encoded(&key), encoded(&etag));
            StatusCode::SEE_OTHER
        }
        (None, Some("200")) => StatusCode::OK,
        (None, Some("201")) => {
            let (key, location) = (partial_escape(&key), partial_escape(&location));
            let elements = format!(
                "<Location>{location}</Location><Bucket>{bucket}</Bucket><Key>{key}</Key><ETag>{etag}</ETag>"
            );
            *response.body_mut() =
                format!("<?xml version=\"1.0\" encoding=\"UTF-8\"?><PostResponse>{elements}</PostResponse>")
                    .into();
            set_header(response.headers_mut(), "content-type", "application/xml")?;
            StatusCode::CREATED
        }
        _ => StatusCode::NO_CONTENT,
    };
    set_header(response.headers_mut(), "location", &location)?;
    Ok(response)
}

/// Replaces `${filename}` in all fields, before the policy is checked.
fn insert_file_name(fields: &mut Fields, path: &str) -> Result<()> {
    const VARIABLE: &str = "${filename}";
    let name = path.rsplit(['/', '\\']).next().unwrap_or_default();
    let uses: usize = fields.values().map(|value| value.matches(VARIABLE).count()).sum();
    if uses * name.len() > fields::MAX_FIELDS {
        bail!(MaxPostPreDataLengthExceededError, "The fields are too long with the name of the file.");
    }
    for (field, value) in fields {
        *value = match field.as_str() {
            "tagging" => value.replace(VARIABLE, &partial_escape(name)),
            "redirect" | "success_action_redirect" => value.replace(VARIABLE, &encoded(name)),
            "content-disposition" => value.replace(VARIABLE, &name.replace('"', "%22")),
            _ => value.replace(VARIABLE, name),
        };
    }
    Ok(())
}

/// Returns the headers that the fields stand for. Other fields are the page's own.
fn headers(fields: &Fields) -> Result<HeaderMap> {
    let mut headers = HeaderMap::new();
    for (name, value) in fields {
        match name.as_str() {
            "x-amz-algorithm" | "x-amz-credential" | "x-amz-date" | "x-amz-signature" => {}
            "x-amz-copy-source" => bail!(NotImplemented, "A form cannot copy."),
            "acl" => set_header(&mut headers, "x-amz-acl", value)?,
            "tagging" => {
                let document = strict_xml::normalized(value.as_bytes().to_vec().into())?;
                let tags: Tagging =
                    bucket_settings::parse(&document).ok_or_else(|| s3_error!(MalformedXML))?;
                let pair = |(name, value): &(String, String)| format!("{}={}", encoded(name), encoded(value));
                let pairs: Vec<_> = pairs_of(&tags).iter().map(pair).collect();
                set_header(&mut headers, "x-amz-tagging", &pairs.join("&"))?;
            }
            name if name.starts_with("x-amz-")
                || name.starts_with("if-")
                || name == "content-md5"
                || STORED_HEADERS.contains(&name) =>
            {
                set_header(&mut headers, name, value)?;
            }
            _ => {}
        }
    }
    Ok(headers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_the_file_is_text_in_every_field() {
        let names = ["key", "redirect", "tagging", "x-amz-meta-name"];
        let mut fields = Fields::from(names.map(|name| (name.into(), "${filename}".into())));
        assert!(insert_file_name(&mut fields, &"n".repeat(20_000)).is_err());
        insert_file_name(&mut fields, "d/a&b").unwrap();
        assert_eq!(Vec::from_iter(fields.into_values()), ["a&b", "a%26b", "a&amp;b", "a&b"]);
    }
}
