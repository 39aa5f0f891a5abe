//! Access control lists and extended attributes in the notations of Hadoop's shell, which parameters have.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;

use super::query::invalid;
use crate::exception::{Exception, Result};
use crate::proto::acl_entry::{AclEntryScope, AclEntryType};
use crate::proto::{AclEntry, XAttr};
use crate::protocol::permission::{ALL, letters};
use crate::protocol::xattr;

/// Reads entries such as `user:bob:rw-,default:group::r-x`. Entries to remove have no permissions.
pub fn acl_spec(spec: &str, with_permissions: bool) -> Result<Vec<AclEntry>> {
    let invalid = || Exception::illegal_argument(format!("Invalid <aclSpec> : {spec}"));
    spec.split(',').map(|entry| acl_entry(entry.trim(), with_permissions).ok_or_else(invalid)).collect()
}

fn acl_entry(entry: &str, with_permissions: bool) -> Option<AclEntry> {
    let (scope, entry) = match entry.strip_prefix("default:") {
        Some(entry) => (AclEntryScope::Default, entry),
        None => (AclEntryScope::Access, entry),
    };
    let parts: Vec<&str> = entry.split(':').collect();
    let (kind, name, permissions) = match *parts.as_slice() {
        [kind, name, permissions] if with_permissions => (kind, name, self::permissions(permissions)?),
        [kind] | [kind, ""] | [kind, "", ""] if !with_permissions => (kind, "", 0),
        [kind, name] | [kind, name, ""] if !with_permissions => (kind, name, 0),
        _ => return None,
    };
    let kind = AclEntryType::from_str_name(&kind.to_ascii_uppercase())?;
    let name = Some(name.to_owned()).filter(|name| !name.is_empty());
    Some(AclEntry { r#type: kind.into(), scope: scope.into(), permissions, name })
}

/// Reads permissions such as `r-x`.
pub fn permissions(text: &str) -> Option<u32> {
    (0..=ALL).find(|permissions| letters(*permissions) == text)
}

/// Reads the name of an attribute, such as `user.origin`.
pub fn xattr(name: &str) -> Result<XAttr> {
    let rule = "An XAttr name must be prefixed with user/trusted/security/system/raw, followed by a '.'";
    xattr::named(name).ok_or_else(|| Exception::illegal_argument(format!("{rule}: {name}")))
}

/// Reads an attribute's value: text in quotes, `0x` and hexadecimal digits, or `0s` and Base64. Other text stands for
/// itself.
pub fn xattr_value(text: &str) -> Result<Bytes> {
    let value = match text.split_at_checked(2) {
        Some(("0x" | "0X", digits)) => hex_simd::decode_to_vec(digits).ok(),
        Some(("0s" | "0S", digits)) => BASE64_STANDARD.decode(digits).ok(),
        _ => Some(text.strip_prefix('"').and_then(|text| text.strip_suffix('"')).unwrap_or(text).into()),
    };
    value.map(Bytes::from).ok_or_else(|| invalid("xattr.value", text))
}

/// Returns an attribute's value in the encoding that the client asks for.
pub fn encode_xattr(value: &[u8], encoding: &str) -> Result<String> {
    match encoding.to_ascii_lowercase().as_str() {
        "text" => Ok(format!("\"{}\"", String::from_utf8_lossy(value))),
        "hex" => Ok(format!("0x{}", to_hex(value))),
        "base64" => Ok(format!("0s{}", BASE64_STANDARD.encode(value))),
        _ => Err(invalid("encoding", encoding)),
    }
}

/// Formats bytes in hexadecimal.
pub fn to_hex(bytes: &[u8]) -> String {
    hex_simd::encode_to_string(bytes, hex_simd::AsciiCase::Lower)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_read_in_the_notation_of_setfacl() {
        let spec = acl_spec("user:bob:rw-,default:group::r-x", true).unwrap();
        assert_eq!((spec[0].name.as_deref(), spec[0].permissions), (Some("bob"), 6));
        assert_eq!((spec[1].scope(), spec[1].r#type()), (AclEntryScope::Default, AclEntryType::Group));
        assert_eq!((spec[1].name.as_deref(), spec[1].permissions), (None, 5));
        for bare in ["user:bob", "user:bob:", "mask", "mask::"] {
            assert!(acl_spec(bare, false).is_ok(), "{bare}");
        }
        for bad in [
            "",
            "user",
            "user:bob",
            "user:bob:rwz",
            "king:bob:rwx",
            "user:bob:rw",
            "user:a:b:rwx",
            "user:a:é-",
        ] {
            assert!(acl_spec(bad, true).is_err(), "{bad}");
        }
    }

    #[test]
    fn values_of_attributes_have_three_notations() {
        for (text, encoding) in [("\"ab\"", "text"), ("0x6162", "hex"), ("0sYWI=", "base64")] {
            assert_eq!(xattr_value(text).unwrap(), "ab");
            assert_eq!(encode_xattr(b"ab", encoding).unwrap(), text);
        }
        assert_eq!(xattr_value("ab").unwrap(), "ab");
        assert_eq!(xattr_value("0X6a6B").unwrap(), "jk");
        assert_eq!(xattr_value("0x").unwrap(), "");
        assert_eq!(xattr_value("\"").unwrap(), "\"");
        for bad in ["0x616", "0xzz", "0s?", "0xé"] {
            assert!(xattr_value(bad).is_err(), "{bad}");
        }
        assert!(encode_xattr(b"", "latin").is_err());
    }

    #[test]
    fn names_of_attributes_have_a_namespace() {
        assert_eq!(xattr::full_name(&xattr("User.a.b").unwrap()), "user.a.b");
        assert!(xattr("a").is_err() && xattr("user.").is_err() && xattr("my.a").is_err());
    }
}
