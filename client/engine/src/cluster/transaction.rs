//! Mutations that are applied together, and queries that return an extended attribute with others.

use bytes::Bytes;
use cairn_proto::snapshot::is_inside;
use cairn_proto::{ErrorCode, Result, fs};
use fs::answer::Result as Answered;
use fs::mutation::Op;
use futures::future::BoxFuture;

use crate::Cluster;
use crate::types::messages::{extract, malformed};

impl Cluster {
    /// Applies mutations in order if every expectation holds: all of them, or none. Returns their outcomes. A file that is
    /// written through this client has to be flushed before.
    pub fn transact<'a>(
        &'a self,
        cred: &'a fs::Cred,
        expected: Vec<fs::ExpectedInode>,
        ops: Vec<Op>,
    ) -> BoxFuture<'a, Result<Vec<fs::outcome::Result>>> {
        Box::pin(async move {
            let mutations = ops.into_iter().map(|op| fs::Mutation { op: Some(op) }).collect();
            let done = self.mutate(cred, Op::Transaction(fs::Transaction { expected, mutations })).await?;
            let done = extract!(done, fs::outcome::Result::Transaction, "a transaction")?;
            done.outcomes
                .into_iter()
                .map(|outcome| outcome.result.map_or_else(|| malformed("a transaction"), Ok))
                .collect()
        })
    }

    /// Stores the content of a small file (at most 8 MiB), and returns the mutation that creates the file with it, for a
    /// transaction.
    pub fn store_small(
        &self,
        ask: fs::CreateFile,
        content: Bytes,
        mtime_ns: Option<i64>,
    ) -> BoxFuture<'_, Result<Op>> {
        Box::pin(async move {
            let (file, _) = self.client().store_small(&fs::Cred::root(), ask, content, mtime_ns).await?;
            Ok(Op::Commit(fs::CommitExtents { files: vec![file] }))
        })
    }

    /// As [`Cluster::access`], with the value of an extended attribute, if the user may read it.
    pub async fn access_with_xattr(
        &self,
        cred: &fs::Cred,
        access: fs::Access,
        name: Bytes,
    ) -> Result<(fs::Attr, Option<Bytes>)> {
        let ask = fs::query::Op::AccessWithXattr(fs::AccessWithXattr { access: Some(access), name });
        match self.query(cred, ask).await? {
            Answered::AttrWithXattr(fs::AttrWithXattr { attr: Some(attr), value }) => Ok((attr, value)),
            _ => malformed("access"),
        }
    }

    /// As [`Cluster::list`], with the extended attributes and link targets of the first entries: usually of all.
    pub async fn list_with_extras(
        &self,
        cred: &fs::Cred,
        list: fs::ListDirectory,
    ) -> Result<(fs::Listing, Vec<fs::EntryExtras>)> {
        // The query needs a name. Files do not have this attribute, and it costs no read of the store.
        let ask = fs::ListWithXattr { list: Some(list), name: cairn_proto::acl::DEFAULT.into(), all: true };
        match self.query(cred, fs::query::Op::ListWithXattr(ask)).await? {
            Answered::ListingWithXattr(fs::ListingWithXattr { listing: Some(listing), extras, .. }) => {
                Ok((listing, extras))
            }
            _ => malformed("list"),
        }
    }

    /// As [`Cluster::list_with_extras`] of a directory that is named by its number, for a caller that goes on to read the files.
    /// If they are in a snapshot, [`Cluster::listed_snapshot_layout`] then knows the small ones, and reads of them fetch their
    /// neighbours, too.
    pub async fn list_to_read(
        &self,
        cred: &fs::Cred,
        list: fs::ListDirectory,
    ) -> Result<(fs::Listing, Vec<fs::EntryExtras>)> {
        if !list.at.as_ref().is_some_and(|at| is_inside(at.inode)) {
            // The directory of a mirror has a number of the present: only its files tell that it shows a snapshot.
            let page = self.list_with_extras(cred, list.clone()).await?;
            let mut attrs = page.0.entries.iter().filter_map(|entry| entry.attr);
            if !attrs.any(|attr| is_inside(attr.inode) && attr.kind() == fs::FileKind::File) {
                return Ok(page);
            }
        }

        let epoch = self.client.channel.epoch();
        let (mut listing, extras) =
            self.list_with_extras(cred, fs::ListDirectory { details: true, ..list }).await?;
        self.client.keep_snapshot_listing(&mut listing, epoch);
        Ok((listing, extras))
    }

    /// Returns the attributes and the whole layout of a file in a snapshot, if [`Cluster::list_to_read`] has lately brought them.
    /// The caller checks the permission. The snapshot may have been removed since.
    pub fn listed_snapshot_layout(&self, inode: u64) -> Option<fs::Layout> {
        self.client.listed_snapshot_layout(inode)
    }

    /// As [`Cluster::list`], with the value of an extended attribute of each entry; empty if it has none.
    pub async fn list_with_xattr(
        &self,
        cred: &fs::Cred,
        list: fs::ListDirectory,
        name: Bytes,
    ) -> Result<fs::ListingWithXattr> {
        let ask = fs::query::Op::ListWithXattr(fs::ListWithXattr { list: Some(list), name, all: false });
        let page = extract!(self.query(cred, ask).await?, Answered::ListingWithXattr, "list")?;
        match &page.listing {
            Some(listing) if listing.entries.len() == page.values.len() => Ok(page),
            _ => Err(ErrorCode::Malformed.because("a listing with other attributes than entries")),
        }
    }
}
