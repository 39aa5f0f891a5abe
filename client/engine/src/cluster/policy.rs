//! Sets and queries the policies of files and directories.

use cairn_proto::policy::Policy;
use cairn_proto::protection::Protection;
use cairn_proto::{ErrorCode, Result, fs};
use futures::future::BoxFuture;

use super::namespace::attr_of;
use crate::Cluster;
use crate::types::messages::extract;

impl Cluster {
    /// Sets the replication factor of a file's chunks. Its storage classes and its aging stay.
    pub async fn set_replication(
        &self,
        cred: &fs::Cred,
        at: fs::NodeRef,
        replication: u32,
    ) -> Result<fs::Attr> {
        let ask = fs::SetReplication { at: Some(at), replication, ..Default::default() };
        attr_of(self.mutate(cred, fs::mutation::Op::SetReplication(ask)).await?, "set replication")
    }

    /// Sets the replication and the erasure coding (`cairn_proto::coding`; 0: none) of a file, or of what is created in a
    /// directory. Storage classes and aging stay.
    pub async fn set_policy(
        &self,
        cred: &fs::Cred,
        at: fs::NodeRef,
        replication: u32,
        coding: u32,
    ) -> Result<fs::Attr> {
        let ask =
            fs::SetReplication { at: Some(at), replication, coding: Some(coding), ..Default::default() };
        self.change_policy(cred, ask).await
    }

    /// Sets the whole policy of a file, or of what is created in a directory. The leader refuses storage classes that the
    /// cluster cannot provide.
    pub async fn set_storage_policy(
        &self,
        cred: &fs::Cred,
        at: fs::NodeRef,
        policy: Policy,
    ) -> Result<fs::Attr> {
        check_tiering(policy)?;
        self.change_policy(cred, request(at, policy)).await
    }

    /// Gives a copy the policy of its original, also if this cluster lacks the storage classes.
    pub fn copy_storage_policy<'a>(
        &'a self,
        cred: &'a fs::Cred,
        at: fs::NodeRef,
        policy: Policy,
    ) -> BoxFuture<'a, Result<fs::Attr>> {
        self.change_policy(cred, fs::SetReplication { is_copied: true, ..request(at, policy) })
    }

    fn change_policy<'a>(
        &'a self,
        cred: &'a fs::Cred,
        ask: fs::SetReplication,
    ) -> BoxFuture<'a, Result<fs::Attr>> {
        Box::pin(async move {
            let outcome = self.mutate(cred, fs::mutation::Op::SetReplication(ask)).await;
            self.client().policies.forget();
            attr_of(outcome?, "set policy")
        })
    }

    /// Fails if [`Cluster::set_storage_policy`] would refuse the policy. A create takes any storage class.
    pub fn check_storage_policy(&self, policy: Policy) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            check_tiering(policy)?;
            if policy.tiering().is_none() {
                return Ok(());
            }

            let (replication, coding, tiering) = policy.to_fields();
            let ask = fs::StatFs { inode: 0, check: Some(fs::PolicyCheck { replication, coding, tiering }) };
            self.query(&fs::Cred::root(), fs::query::Op::StatFs(ask)).await.map(drop)
        })
    }

    /// Returns the policy that a file gets if it is created at this place, also if its directories are created first. A
    /// change by another client may take a second to show.
    pub async fn storage_policy_of_new_file(&self, at: fs::NodeRef) -> Result<Policy> {
        let ask = fs::CreateFile { at: Some(at), exclusive: true, ..fs::CreateFile::default() };
        let policy = Policy::of(&self.client().policy_for(&ask).await?);
        match policy.tier.protection {
            Protection::Default => Ok(policy.for_files(self.client().default_replication().await?)),
            _ => Ok(policy),
        }
    }

    /// Returns how much of a file, or of the files directly in a directory, is stored as their policies say.
    pub async fn policy_progress(&self, cred: &fs::Cred, at: fs::NodeRef) -> Result<fs::PolicyProgress> {
        let mut sum = fs::PolicyProgress::default();
        loop {
            let ask = fs::GetPolicyProgress { at: Some(at.clone()), from: sum.next.take() };
            let answer = self.query(cred, fs::query::Op::PolicyProgress(ask)).await?;
            let page = extract!(answer, fs::answer::Result::PolicyProgress, "policy progress")?;

            sum.bytes += page.bytes;
            sum.aged_bytes += page.aged_bytes;
            sum.pending_bytes += page.pending_bytes;
            sum.uncoded_bytes += page.uncoded_bytes;
            sum.next = page.next;
            if sum.next.is_none() {
                return Ok(sum);
            }
        }
    }
}

/// Refuses storage classes and aging that no cluster accepts. The leader checks a mere protection.
fn check_tiering(policy: Policy) -> Result<()> {
    if policy == Policy::from(policy.tier.protection) {
        return Ok(());
    }
    policy.check().map_err(|cause| ErrorCode::Invalid.because(cause))
}

fn request(at: fs::NodeRef, policy: Policy) -> fs::SetReplication {
    let (replication, coding, tiering) = policy.to_fields();
    fs::SetReplication { at: Some(at), replication, coding: Some(coding), tiering, is_copied: false }
}
