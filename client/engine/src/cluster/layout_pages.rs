//! Joins the pages in which the namenode answers about a file's layout.

use cairn_proto::{ErrorCode, Result, fs};

/// Maximum number of times that a layout is read from its first page.
const MAX_ATTEMPTS: usize = 6;

/// Returns the layout of `[offset, end)`, of one version of one file. `page` reads the page from an offset on.
pub(crate) async fn join_pages<F>(offset: u64, end: u64, page: impl Fn(u64) -> F) -> Result<fs::Layout>
where
    F: Future<Output = Result<fs::Layout>>,
{
    // A path may lead to another file by the next page.
    let version = |layout: &fs::Layout| layout.attr.map(|attr| (attr.inode, attr.version));
    'attempts: for _ in 0..MAX_ATTEMPTS {
        let mut layout = page(offset).await?;
        while !layout.end {
            let Some(last) = layout.extents.last() else { break };
            let next = last.file_offset.saturating_add(last.length);
            if next >= end {
                layout.end = true;
                break;
            }
            let more = page(next).await?;
            if version(&more) != version(&layout) {
                continue 'attempts;
            }
            if more.extents.is_empty() && !more.end {
                return Err(ErrorCode::Malformed.because("the namenode's answer to layout"));
            }
            join(&mut layout, more);
        }
        return Ok(layout);
    }
    Err(ErrorCode::Unavailable.because("the file keeps changing while its layout is read"))
}

fn join(layout: &mut fs::Layout, more: fs::Layout) {
    layout.extents.extend(more.extents);
    for chunk in more.chunks {
        if !layout.chunks.iter().any(|known| known.chunk == chunk.chunk) {
            layout.chunks.push(chunk);
        }
    }
    layout.end = more.end;
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::ready;

    use super::*;

    /// Reads three pages of one byte each. `file` returns the inode and the version that the nth query finds; the chunks
    /// of the result are those versions.
    async fn read(file: impl Fn(u64) -> (u64, u64)) -> Result<Vec<u64>> {
        let queries = Cell::new(0);
        let page = |file_offset| {
            let (inode, version) = file(queries.replace(queries.get() + 1));
            ready(Ok(fs::Layout {
                attr: Some(fs::Attr { inode, version, ..fs::Attr::default() }),
                extents: vec![fs::Extent { file_offset, chunk: version, chunk_offset: 0, length: 1 }],
                chunks: Vec::new(),
                end: file_offset == 2,
            }))
        };
        Ok(join_pages(0, 3, page).await?.extents.iter().map(|extent| extent.chunk).collect())
    }

    #[tokio::test]
    async fn pages_of_different_versions_or_files_are_never_joined() {
        assert_eq!(read(|_| (7, 1)).await.unwrap(), [1, 1, 1]);
        assert_eq!(read(|query| (7, query.min(4))).await.unwrap(), [4, 4, 4]);
        assert_eq!(read(|query| (7, query)).await.unwrap_err().code, ErrorCode::Unavailable);
        assert_eq!(read(|query| (query, 1)).await.unwrap_err().code, ErrorCode::Unavailable);
    }
}
