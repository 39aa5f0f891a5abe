//! Shows every file with another owner, group or permissions: the options `uid`, `gid` and `umask`.

use crate::device::reply::Stat;
use crate::options::AttrOverride;

impl AttrOverride {
    /// Whether all attributes are shown as they are stored.
    pub(crate) fn is_empty(&self) -> bool {
        *self == AttrOverride::default()
    }

    /// Returns the attributes to show.
    pub(crate) fn apply(&self, attr: Stat) -> Stat {
        Stat {
            uid: self.uid.unwrap_or(attr.uid),
            gid: self.gid.unwrap_or(attr.gid),
            mode: self.umask.map_or(attr.mode, |umask| attr.mode & libc::S_IFMT | 0o777 & !umask),
            ..attr
        }
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::fs::Attr;

    use super::*;
    use crate::device::attr::file_attr;

    #[test]
    fn only_the_given_attributes_are_replaced() {
        let own = file_attr(&Attr { uid: 1, gid: 2, mode: 0o4640, ..Attr::default() });
        assert_eq!(AttrOverride::default().apply(own), own);
        let shown = AttrOverride { uid: Some(7), gid: None, umask: Some(0o027) }.apply(own);
        assert_eq!((shown.uid, shown.gid, shown.mode), (7, 2, libc::S_IFREG | 0o750));
        assert!(!AttrOverride { uid: Some(0), ..AttrOverride::default() }.is_empty());
    }
}
