//! Who calls a method of HDFS's protocols.

use std::net::IpAddr;

use cairn_proto::fs::Cred;

/// Who calls a method.
#[derive(Debug, Clone)]
pub struct Caller {
    /// The name that the client gave.
    pub user: String,
    /// The user and groups that the name stands for.
    pub cred: Cred,
    /// The client's address, for replicas on its machine.
    pub address: IpAddr,
    /// A number that this call has at every gateway where the client may repeat it; 0: it has none.
    pub call: u64,
}
