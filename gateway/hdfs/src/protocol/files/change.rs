//! Changing files without writing bytes.

use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{Attr, SetAttr};

use super::{author, file_at};
use crate::exception::{At, Exception, Result};
use crate::paths;
use crate::protocol::Hdfs;
use crate::protocol::permission::WRITE;

impl Hdfs<'_> {
    /// Shortens a file for a client. It has its new length when this returns, so the answer is always `true`.
    pub async fn truncate(self, src: &str, length: u64, client: &str) -> Result<bool> {
        let file = file_at(self.gateway, self.caller, src, WRITE).await?;
        let shorten = async |file: Attr| {
            if length > file.size {
                let message = format!("{src}: cannot truncate {} bytes to {length}", file.size);
                return Err(Exception::illegal_argument(message));
            }
            let ask =
                SetAttr { at: Some(paths::by_inode(file.inode)), size: Some(length), ..SetAttr::default() };
            // A gateway that has hung may do the call after another one, when the file has new bytes.
            self.once(self.cluster.mutate(self.cred, Op::SetAttr(ask))).await.map(|_| true).at(src)
        };
        self.gateway.writers.exclusively(&author(self.caller, src, client), file.inode, shorten).await
    }
}
