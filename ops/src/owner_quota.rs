//! The usage of a user or a group, as the commands and the dashboard show it.

use cairn_proto::fs::OwnerUsage;
use serde_json::{Value, json};

/// How an owner is shown.
pub struct Label {
    /// `user` or `group`.
    pub kind: &'static str,
    /// The uid or gid.
    pub id: u32,
    /// Its name, else the number.
    pub name: String,
}

impl Label {
    /// Returns the label of a user.
    pub fn user(uid: u32, name: String) -> Label {
        Label { kind: "user", id: uid, name }
    }

    /// Returns the label of a group.
    pub fn group(gid: u32, name: String) -> Label {
        Label { kind: "group", id: gid, name }
    }
}

/// Returns the totals and the limits of an owner.
pub fn as_json(usage: &OwnerUsage, label: &Label) -> Value {
    let limit = usage.limit.unwrap_or_default();
    json!({
        "kind": label.kind, "id": label.id, "name": label.name, "bytes": usage.bytes, "inodes": usage.inodes,
        "max_bytes": limit.max_bytes, "max_inodes": limit.max_inodes, "default": usage.is_default,
        "over": usage.over().is_some(),
    })
}
