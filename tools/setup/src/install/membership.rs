//! Takes the namenode of this machine out of its group.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use anyhow::{Context, Result, bail};
use cairn_engine::Cluster;
use cairn_proto::control::MembershipRequest;
use cairn_proto::control::membership_request::Action;
use cairn_proto::fs::{ClusterStatus, NamenodeInfo};

use super::places::Places;

const IDENTITY: &str = "identity.json";
const LOCK: &str = "lock";

/// Returns the members that this namenode is or was. Fails unless the group can do without them, and without its directory.
pub fn removable(status: &ClusterStatus, own: &cairn_namenode::Config) -> Result<Vec<u64>> {
    let identity = fs::read(own.dir.join(IDENTITY)).unwrap_or_default();
    let identity: serde_json::Value = serde_json::from_slice(&identity).unwrap_or_default();
    let cluster_id = status.fs.as_ref().map(|fs| fs.cluster_id.as_str());
    if identity["cluster_id"].as_str().is_some_and(|id| Some(id) != cluster_id) {
        bail!("{} holds the metadata of another cluster; move it away", own.dir.display());
    }
    if status.restore.is_some() {
        bail!("a restore is not accepted yet, and this namenode may have a newer state; see `cairn status`");
    }
    let (ours, others): (Vec<&NamenodeInfo>, Vec<_>) =
        status.namenodes.iter().partition(|node| node.address == own.advertise);
    if let Some(node) = others.iter().find(|node| identity["id"] == node.id) {
        bail!(
            "the group knows namenode {} at {}, not at {}; correct `advertise`",
            node.id,
            node.address,
            own.advertise
        );
    }
    let voters = || others.iter().filter(|node| node.voter);
    let (all, running) = (voters().count(), voters().filter(|node| node.reachable || node.leader).count());
    if all == 0 {
        bail!("this is the only namenode, and all metadata would be lost; join another one first");
    }
    if running <= all / 2 {
        bail!(
            "{running} of the {all} other namenodes run, which is no majority; start or remove the others first"
        );
    }
    Ok(ours.iter().map(|node| node.id).collect())
}

/// Removes this namenode from the group, unless that has happened.
pub async fn remove(cluster: &Cluster, own: &cairn_namenode::Config) -> Result<()> {
    for id in removable(&cluster.status().await?, own)? {
        let request = MembershipRequest { action: Action::Remove.into(), id, ..Default::default() };
        cluster.change_membership(request).await.with_context(|| format!("removing namenode {id}"))?;
    }
    Ok(())
}

/// Deletes the state of a namenode that [`remove`] has removed. Its backups stay.
pub fn erase(places: &Places, own: &cairn_namenode::Config) -> Result<()> {
    let (dir, _owner) = (&own.dir, places.act_as_owner()?);
    let erase = || {
        let lock = File::create(dir.join(LOCK))?;
        lock.try_lock().map_err(|_| io::Error::other("a namenode runs there"))?;
        // The identity goes last: without it, a start would take the old log for a new member's.
        for name in ["log", "store.redb", "incoming", "replaced", IDENTITY] {
            delete(&dir.join(name))?;
            File::open(dir)?.sync_all()?;
        }
        io::Result::Ok(())
    };
    if dir.exists() {
        erase().with_context(|| format!("cannot empty {}", dir.display()))?;
    }
    Ok(())
}

/// Deletes a file or a tree, if it exists.
pub fn delete(path: &Path) -> io::Result<()> {
    match if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) } {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        deleted => deleted,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namenode_goes_only_if_the_others_have_a_majority() {
        let own =
            cairn_namenode::Config { dir: "/nowhere".into(), advertise: "h1:1".into(), ..Default::default() };
        let of = |running: &[bool]| {
            let node = |(id, &reachable)| NamenodeInfo {
                id,
                address: format!("h{id}:1"),
                voter: true,
                reachable,
                ..Default::default()
            };
            removable(
                &ClusterStatus { namenodes: (1..).zip(running).map(node).collect(), ..Default::default() },
                &own,
            )
            .ok()
        };
        assert_eq!([of(&[true]), of(&[true, true, false])], [None, None]);
        assert_eq!([of(&[true, true]), of(&[false, true, true])], [Some(vec![1]), Some(vec![1])]);
    }
}
