//! Extended attributes.

use cairn_engine::Metadata;
use cairn_proto::ErrorCode;
use cairn_proto::fs::{SetXattr, XattrMode};
use cairn_proto::limits::{MAX_NAME, MAX_XATTR_VALUE};
use futures::{StreamExt, TryStreamExt, stream};

use super::Hdfs;
use super::permission::{Required, WRITE};
use crate::exception::{At, Exception, Result};
use crate::method::Caller;
use crate::paths;
use crate::proto::XAttr;
use crate::proto::x_attr::XAttrNamespace;

/// Beginning of the names of attributes in which CairnFS keeps its own data, keys among them.
const INTERNAL: &str = "cairn.";
/// Flag of a request: the attribute may be new.
pub const CREATE: u32 = 1;
/// Flag of a request: the attribute may exist.
pub const REPLACE: u32 = 2;
/// Number of attributes that are read at the same time.
const READS: usize = 16;

/// Returns an attribute's name with its namespace, such as `user.origin`.
pub fn full_name(attribute: &XAttr) -> String {
    format!("{}.{}", attribute.namespace().as_str_name().to_ascii_lowercase(), attribute.name)
}

/// Returns the attribute with such a name.
pub fn named(name: &str) -> Option<XAttr> {
    let (space, name) = name.split_once('.').filter(|(_, name)| !name.is_empty())?;
    let namespace = XAttrNamespace::from_str_name(&space.to_ascii_uppercase())?.into();
    Some(XAttr { namespace, name: name.to_owned(), value: None })
}

/// Returns an attribute's name in the cluster, if the caller may use it through HDFS.
fn stored_name(caller: &Caller, attribute: &XAttr) -> Result<String> {
    let name = full_name(attribute);
    match attribute.namespace() {
        XAttrNamespace::User => Ok(name),
        XAttrNamespace::Trusted if caller.cred.uid == 0 && !attribute.name.starts_with(INTERNAL) => Ok(name),
        _ => Err(Exception::access_control(format!("User doesn't have permission for xattr: {name}"))),
    }
}

/// Returns the attribute that a stored name belongs to, if the caller may see it.
fn shown(caller: &Caller, name: &[u8]) -> Option<XAttr> {
    let attribute = named(std::str::from_utf8(name).ok()?);
    attribute.filter(|attribute| stored_name(caller, attribute).is_ok_and(|stored| stored.as_bytes() == name))
}

impl Hdfs<'_> {
    /// Sets an attribute.
    pub async fn set_xattr(self, path: &str, attribute: XAttr, flags: u32) -> Result<()> {
        let name = stored_name(self.caller, &attribute)?;
        let value = attribute.value.unwrap_or_default();
        if value.len() > MAX_XATTR_VALUE {
            return Err(Exception::illegal_argument(format!(
                "The XAttr is too big. The maximum size of the value is {MAX_XATTR_VALUE}, but the size is {}",
                value.len()
            )));
        }
        let mode = match flags & (CREATE | REPLACE) {
            0 => return Err(Exception::illegal_argument("A flag must be specified.")),
            CREATE => XattrMode::Create,
            REPLACE => XattrMode::Replace,
            _ => XattrMode::Set,
        };
        let at = Some(paths::by_inode(self.found(path).await?.inode));
        let set = SetXattr { at, name: name.into(), value, mode: mode.into(), drop_setgid: false };
        let Err(error) = self.once(self.cluster.set_xattr(self.cred, set)).await else { return Ok(()) };
        let problem = match error.code {
            ErrorCode::Exists => "already exists. The REPLACE flag must be specified.",
            ErrorCode::NoAttribute => "does not exist. The CREATE flag must be specified.",
            ErrorCode::NameTooLong => {
                &format!("is too long. A name may have {MAX_NAME} bytes with its namespace.")
            }
            _ => return Err(self.refusal(path, Required::target(WRITE), error).await),
        };
        Err(Exception::io(format!("XAttr: {} {problem}", attribute.name)))
    }

    /// Removes an attribute.
    pub async fn remove_xattr(self, path: &str, attribute: &XAttr) -> Result<()> {
        let name = stored_name(self.caller, attribute)?;
        let file = Metadata::from(&self.found(path).await?);
        match self.once(self.files().remove_xattr(&file, name)).await {
            Err(error) if error.code == ErrorCode::NoAttribute => {
                Err(Exception::io("No matching attributes found for remove operation"))
            }
            removed => self.explain(path, Required::target(WRITE), removed).await,
        }
    }

    /// Returns a file and those of its attributes that the caller may see, without their values.
    pub async fn list_xattrs(self, path: &str) -> Result<(Metadata, Vec<XAttr>)> {
        let attr = self.found(path).await?;
        self.require_read(path, attr).await?;
        let names = self.cluster.list_xattr(self.cred, paths::by_inode(attr.inode)).await.at(path)?;
        Ok((Metadata::from(&attr), names.iter().filter_map(|name| shown(self.caller, name)).collect()))
    }

    /// Returns the attributes that are `asked` for, which must exist, or all.
    pub async fn xattrs(self, path: &str, asked: &[XAttr]) -> Result<Vec<XAttr>> {
        let asked = asked.iter().map(|asked| stored_name(self.caller, asked)).collect::<Result<Vec<_>>>()?;
        let (file, mut found) = self.list_xattrs(path).await?;
        found.retain(|found| asked.is_empty() || asked.contains(&full_name(found)));
        if !asked.iter().all(|asked| found.iter().any(|found| full_name(found) == *asked)) {
            return Err(Exception::xattr_not_found("At least one of the attributes provided was not found."));
        }
        let read = async |attribute: XAttr| {
            // One that was removed meanwhile is left out.
            let value = self.files().get_xattr(&file, full_name(&attribute)).await.at(path)?;
            Ok(value.map(|value| XAttr { value: (!value.is_empty()).then(|| value.into()), ..attribute }))
        };
        let values: Vec<Option<XAttr>> = stream::iter(found).map(read).buffered(READS).try_collect().await?;
        Ok(values.into_iter().flatten().collect())
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use cairn_proto::fs::Cred;

    use super::*;

    #[test]
    fn only_users_and_root_attributes_are_shown_and_never_cairns_own() {
        let address = IpAddr::V4(Ipv4Addr::LOCALHOST);
        let caller = |uid| Caller {
            user: "u".into(),
            cred: Cred { uid, ..Cred::root() },
            address,
            call: 0,
            client: None,
            proof: crate::method::Proof::None,
        };
        let is_shown = |uid, name: &str| shown(&caller(uid), name.as_bytes()).is_some();
        assert!(is_shown(7, "user.a") && is_shown(0, "trusted.a") && is_shown(7, "user.cairn.a"));
        assert!(!is_shown(7, "trusted.a") && !is_shown(0, "trusted.cairn.hdfs_key"));
        assert!(!is_shown(0, "system.posix_acl_access") && !is_shown(0, "security.selinux"));
        let raw = XAttr { namespace: XAttrNamespace::Raw.into(), name: "a".into(), value: None };
        let refused = stored_name(&caller(0), &raw).unwrap_err();
        assert_eq!(refused.message, "User doesn't have permission for xattr: raw.a");
    }
}
