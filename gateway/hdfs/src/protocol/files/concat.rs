//! `concat`, with the exceptions of HDFS.

use cairn_gateway::rules::concat::{Concat, Stopped};
use cairn_proto::ErrorCode;
use cairn_proto::fs::Attr;

use super::{author, file_at};
use crate::exception::{At, Exception, Result};
use crate::paths;
use crate::protocol::Hdfs;
use crate::protocol::permission::{READ, Required, WRITE};

impl Hdfs<'_> {
    /// Moves the content of files to the end of another one, and deletes them.
    pub async fn concat(self, trg: &str, srcs: &[String]) -> Result<()> {
        let target = file_at(self.gateway, self.caller, trg, WRITE).await?;
        if srcs.is_empty() {
            return Err(Exception::illegal_argument(format!("{trg}: there are no files to concatenate")));
        }
        let mut concat = Concat::new(self.files(), target.inode);
        for src in srcs {
            let source = file_at(self.gateway, self.caller, src, READ).await?;
            concat.add(paths::node(src)?, source).await.map_err(|error| match error.code {
                ErrorCode::Invalid => Exception::illegal_argument(format!("{src}: {}", error.detail)),
                _ => Exception::at(src, error),
            })?;
            if self.gateway.writers.is_written(source.inode).await.at(src)? {
                return Err(Exception::illegal_argument(format!("{src} is being written")));
            }
        }
        let join = async |_: Attr| Ok(concat.run(self.caller.call).await);
        // Clients of this call have no name.
        let author = author(self.caller, trg, "concat");
        let joined = self.gateway.writers.exclusively(&author, target.inode, join).await?;
        let Err(Stopped { moved, error }) = joined else { return Ok(()) };
        Err(match error.code {
            _ if moved > 0 => Exception::io(format!(
                "{trg}: concat stopped: {error}; the sources before {} are moved, repeat it with those that are left",
                srcs[moved]
            )),
            ErrorCode::PermissionDenied | ErrorCode::NotPermitted => {
                for src in srcs {
                    self.check(src, Required::REMOVE).await?;
                }
                Exception::at(trg, error)
            }
            ErrorCode::Stale => Exception::retriable(format!("{trg}: a file changed during concat; retry")),
            _ => Exception::at(trg, error),
        })
    }
}
