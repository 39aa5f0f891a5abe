//! The snapshot schedules that an administrator has set in a volume. They end with it.

use std::collections::HashSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use cairn_engine::filesystem::if_exists;
use cairn_engine::{ErrorCode, Result, fs};

use super::store::Store;

impl Store {
    /// Removes the schedules in a volume, and their snapshots. `Busy`: the volume has to stay for another snapshot, and nothing
    /// has changed.
    pub async fn remove_schedules(&self, id: &str) -> Result<()> {
        let (cluster, cred, home) = (self.files.cluster(), self.files.cred(), self.home(id));
        let at = |inode| fs::NodeRef { inode, ..Default::default() };
        // In this order, so that a snapshot that a schedule makes in between is not taken for a user's.
        let snapshots = cluster.snapshots(cred, None).await?;
        let answer = cluster.query(cred, fs::query::Op::ListSchedules(fs::ListSchedules {})).await?;
        let fs::answer::Result::Schedules(fs::ScheduleList { mut schedules }) = answer else {
            return Err(ErrorCode::Malformed.because("the leader has not answered with schedules"));
        };
        schedules.retain(|it| path(&it.path).starts_with(&home));
        let scheduled: HashSet<u64> = schedules.iter().flat_map(|it| &it.snapshots).copied().collect();
        let (own, others): (Vec<_>, Vec<_>) =
            snapshots.into_iter().partition(|it| scheduled.contains(&it.seq));
        if let Some(kept) = others.iter().find(|it| path(&it.path).starts_with(self.data(id))) {
            let why = format!("{:?} has the snapshot {:?}", path(&kept.path), path(&kept.name));
            return Err(ErrorCode::Busy.because(why));
        }
        if schedules.iter().any(|it| it.lock_ms != 0) {
            let why =
                "a schedule locks its snapshots; have an administrator end it, and wait for the locks to end";
            return Err(ErrorCode::Busy.because(why));
        }
        // The schedules end last: only they tell a repeated call which snapshots it may remove.
        for snapshot in own {
            if_exists(cluster.remove_snapshot(cred, at(snapshot.directory), snapshot.name).await)?;
        }
        for schedule in schedules {
            let end = fs::SetSchedule { at: Some(at(schedule.directory)), ..Default::default() };
            if_exists(cluster.mutate(cred, fs::mutation::Op::SetSchedule(end)).await)?;
        }
        Ok(())
    }
}

fn path(bytes: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(bytes))
}
