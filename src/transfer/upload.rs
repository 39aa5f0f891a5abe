//! Stores the content of a file in the cluster atomically.

use std::pin::pin;

use bytes::{Bytes, BytesMut};
use cairn_client::{ErrorCode, fs};
use futures::{Stream, StreamExt};

use super::replace::{existing, in_one_step, under_temporary_name};
use super::sparse::Piece;
use super::{MAX_INLINE_FILE, PIECE_BYTES, Progress, Rights, Temporaries};
use crate::client::Client;
use crate::path_error::PathError;
use crate::paths::ClusterPath;

/// A file to be created.
#[derive(Debug, Clone)]
pub struct NewFile {
    /// Its final name.
    pub path: ClusterPath,
    /// The permission bits with which it is created.
    pub mode: u32,
    /// Its owner.
    pub uid: u32,
    /// Its group.
    pub gid: u32,
    /// Its modification time; None is the current time.
    pub mtime_ns: Option<i64>,
    /// The rights of its original, if it keeps them. Otherwise it gets those of a file that it replaces.
    pub kept: Option<Rights>,
    /// What becomes of the inode of a file that it replaces.
    pub inode: Inode,
    /// Number of replicas; 0: the policy of the file that it replaces, else that of its directory.
    pub replication: u32,
    /// With `replication`: the number of its erasure coding; 0: none.
    pub coding: u32,
    /// Replace an existing file of this name.
    pub overwrite: bool,
    /// Return only when the data is synced to the disks.
    pub sync: bool,
}

/// Which inode has the new content of a file that is replaced in one mutation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Inode {
    /// A new one, unless the file would lose its other names or its owner. Other names get the content, as with cp.
    Either,
    /// A new one, if the directory allows it. Other names keep their content, as with rsync.
    New,
    /// The old one.
    Old,
}

impl NewFile {
    /// A file of this user's with the permission bits `mode`, less the umask.
    pub fn plain(client: &Client, path: &ClusterPath, mode: u32) -> NewFile {
        NewFile {
            path: path.clone(),
            mode: mode & 0o777 & !client.umask,
            uid: client.cred.uid,
            gid: client.cred.gid,
            mtime_ns: None,
            kept: None,
            inode: Inode::Either,
            replication: 0,
            coding: 0,
            overwrite: false,
            sync: false,
        }
    }

    /// A copy that keeps the rights and the modification time of its original.
    pub fn keeping(client: &Client, path: &ClusterPath, rights: Rights, mtime_ns: i64) -> NewFile {
        let (uid, gid) = client.owner_of_copy(rights.owner);
        let (mode, mtime_ns) = (rights.first_mode(), Some(mtime_ns));
        NewFile { mode, uid, gid, mtime_ns, kept: Some(rights), ..NewFile::plain(client, path, 0) }
    }
}

/// Stores `pieces` as `new`. Holes of any size are kept.
pub async fn store<S>(
    client: &Client,
    new: &NewFile,
    pieces: S,
    temporaries: &Temporaries,
    progress: &Progress,
) -> Result<fs::Attr, PathError>
where
    S: Stream<Item = Result<Piece, PathError>> + Send,
{
    let mut pieces = pin!(pieces);
    let mut head: Vec<Piece> = Vec::new();
    let mut held = 0;
    while held <= MAX_INLINE_FILE as u64 && !matches!(head.last(), Some(Piece::Hole(_))) {
        match pieces.next().await {
            Some(piece) => {
                let piece = piece?;
                held += piece.length();
                head.push(piece);
            }
            None => {
                let attr = store_small(client, new, joined(head), temporaries).await?;
                progress.moved(held);
                progress.file_done();
                return Ok(attr);
            }
        }
    }
    let rest = futures::stream::iter(head.into_iter().map(Ok)).chain(pieces);
    let attr = store_large(client, new, rest, temporaries, progress).await?;
    progress.file_done();
    Ok(attr)
}

fn joined(pieces: Vec<Piece>) -> Bytes {
    let mut pieces = pieces.into_iter().filter_map(|piece| match piece {
        Piece::Data(bytes) => Some(bytes),
        Piece::Hole(_) => None,
    });
    let Some(first) = pieces.next() else { return Bytes::new() };
    let Some(second) = pieces.next() else { return first };
    let mut whole = BytesMut::from(&first[..]);
    whole.extend_from_slice(&second);
    pieces.for_each(|piece| whole.extend_from_slice(&piece));
    whole.freeze()
}

async fn store_small(
    client: &Client,
    new: &NewFile,
    content: Bytes,
    temporaries: &Temporaries,
) -> Result<fs::Attr, PathError> {
    let old = if new.overwrite { client.stat_if_exists(&new.path, false).await? } else { None };
    let put =
        |request| client.cluster.put_small(&client.cred, request, content.clone(), new.mtime_ns, new.sync);
    let make = |request: fs::CreateFile| async move {
        // Unless the create is exclusive, the library looks up the policy of a file that it might find.
        if old.is_none() && !request.exclusive {
            match put(fs::CreateFile { exclusive: true, ..request.clone() }).await {
                Err(error) if error.code == ErrorCode::Exists => {}
                made => return made,
            }
        }
        put(request).await
    };
    in_one_step(client, new, old, temporaries, make).await
}

async fn store_large<S>(
    client: &Client,
    new: &NewFile,
    pieces: S,
    temporaries: &Temporaries,
    progress: &Progress,
) -> Result<fs::Attr, PathError>
where
    S: Stream<Item = Result<Piece, PathError>> + Send,
{
    let refused = PathError::remote;
    let fill = |request| async move {
        let created = client.cluster.create(&client.cred, request).await.map_err(refused(&new.path))?;
        let file = client.cluster.open(&client.cred, created.attr.unwrap_or_default());
        let mut pieces = pin!(pieces);
        let (mut offset, mut written) = (0, 0);
        while let Some(piece) = pieces.next().await {
            let mut bytes = match piece? {
                Piece::Data(bytes) => bytes,
                Piece::Hole(length) => {
                    offset += length;
                    continue;
                }
            };
            while !bytes.is_empty() {
                let part = bytes.split_to(bytes.len().min(PIECE_BYTES));
                let length = part.len() as u64;
                file.write_at(offset, part).await.map_err(refused(&new.path))?;
                offset += length;
                written = offset;
                progress.moved(length);
            }
        }
        if written < offset {
            file.truncate(offset).await.map_err(refused(&new.path))?;
        }
        if new.sync { file.sync().await } else { file.flush().await }.map_err(refused(&new.path))
    };
    // Fail before gigabytes are copied, not after.
    let old = existing(client, new).await?;
    under_temporary_name(client, new, old.as_ref(), temporaries, fill).await
}
