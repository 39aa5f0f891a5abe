//! The S3 access keys of a user who is removed or revoked. A key records only a user ID, which several names can share.

use anyhow::{Context, Result};
use cairn_cli::client::Client;
use cairn_engine::filesystem::if_exists;
use cairn_gateway::access_keys;
use cairn_gateway::user_table::Table;
use nix::unistd::User;

/// Returns the IDs of the keys that act as this user ID.
pub async fn of(client: &Client, uid: u32) -> Result<Vec<String>> {
    let keys = access_keys::list(&client.files).await.context("cannot list the S3 access keys")?;
    Ok(keys.into_iter().filter(|key| key.uid == uid).map(|key| key.id).collect())
}

/// Returns a name that the user ID keeps when these are `leaving`.
pub fn other_name(table: &Table, uid: u32, leaving: &[String]) -> Option<String> {
    remaining_name(table, uid, User::from_uid(uid.into()).ok().flatten().map(|user| user.name), leaving)
}

/// Removes the keys of a user ID, unless it also has an `other` name. Names the keys in both cases.
pub async fn remove(client: &Client, uid: u32, other: Option<String>) -> Result<()> {
    for id in of(client, uid).await? {
        if let Some(other) = &other {
            client.report.note(format!(
                "S3 access key {id} is still valid: user ID {uid} also belongs to {other}; remove it with `cairn s3 key rm` unless that user needs it"
            ));
            continue;
        }
        if_exists(access_keys::remove(&client.files, &id).await)
            .with_context(|| format!("S3 access key {id} not removed"))?;
        client.report.note(format!("S3 access key {id} removed; gateways reject it within 30 s"));
    }
    Ok(())
}

/// The `local` account counts only if the table does not name the ID: it may be unrelated to the cluster's user.
fn remaining_name(table: &Table, uid: u32, local: Option<String>, leaving: &[String]) -> Option<String> {
    if uid == 0 {
        return Some("root".into());
    }
    let mut names =
        Vec::from_iter(table.users.iter().filter(|(_, user)| user.uid == uid).map(|(name, _)| name.clone()));
    if names.is_empty() {
        names.extend(local);
    }
    names.into_iter().find(|name| !leaving.contains(name) && !table.revoked.contains_key(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_stay_while_their_user_id_has_another_name() {
        let table =
            Table::parse("user anna 7 7 -\nuser etl 7 7 -\nuser bob 8 8 -\nuser admin 0 0 -\n").unwrap();
        for (uid, leaving, remaining) in [
            (7, "anna", Some("etl")),
            (7, "anna etl", None),
            (8, "bob", None),
            (0, "admin root", Some("root")),
            (9, "carl", Some("local")),
            (9, "local", None),
        ] {
            let leaving = Vec::from_iter(leaving.split(' ').map(String::from));
            assert_eq!(remaining_name(&table, uid, Some("local".into()), &leaving).as_deref(), remaining);
        }
    }
}
