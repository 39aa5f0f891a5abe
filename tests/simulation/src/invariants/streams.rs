//! A file that was written from front to back, in however many lanes, is a prefix of its content with all that was synced.

use cairn_engine::{Cluster, Result};

use super::retry;
use crate::client::{at, root};
use crate::history::History;
use crate::random::mix;

/// Length of a run of such a file, and of each write and read, in bytes.
pub const RUN: usize = 1 << 10;

/// Returns the byte that each of the files has at an offset.
pub fn byte(offset: u64) -> u8 {
    mix(offset) as u8
}

/// Reads a file sequentially, of which `synced` bytes were synced.
pub async fn read(cluster: &Cluster, history: &History, path: &str, synced: u64) -> Result<()> {
    let attr = cluster.stat(&root(), at(path), false).await?;
    let (file, mut content) = (cluster.open(&root(), attr), Vec::new());
    for offset in (0..attr.size).step_by(RUN) {
        content.extend(file.read_at(offset, RUN).await?);
    }
    if !content.iter().copied().eq((0..attr.size.max(synced)).map(byte)) {
        let right = content.iter().zip(0..).take_while(|(read, offset)| **read == byte(*offset)).count();
        history.violation(format!("{path} is right up to {right} of {} bytes, {synced} synced", attr.size));
    }
    Ok(())
}

/// Reads all such files.
pub async fn check(cluster: &Cluster, history: &History) {
    let streams = history.records().streams.clone();
    for (path, synced) in streams {
        if let Err(error) = retry!(read(cluster, history, &path, synced)) {
            history.violation(format!("{path} cannot be read: {error}"));
        }
    }
}
