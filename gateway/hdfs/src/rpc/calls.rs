//! Calls: finds the method, does the work once, and counts it.

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::time::Instant;

use bytes::Bytes;
use cairn_host::trace::{self, RequestId};
use futures::FutureExt;
use prost::Message;

use super::message::Call;
use super::methods::{self, Method, decode};
use super::retries::{self, Retries};
use crate::exception::{Exception, Result};
use crate::gateway::Gateway;
use crate::method::Caller;
use crate::proto::{PathRequest, RenameRequest};
use crate::protocol::Hdfs;
use crate::protocol::inode_paths::{PREFIX, resolve};

/// The protocol of a namenode with its clients.
const CLIENT_PROTOCOL: &str = "org.apache.hadoop.hdfs.protocol.ClientProtocol";
/// The protocol of a datanode with its clients, apart from data.
const DATANODE_PROTOCOL: &str = "org.apache.hadoop.hdfs.protocol.ClientDatanodeProtocol";
/// The protocol that tells the groups of users.
const USER_MAPPINGS_PROTOCOL: &str = "org.apache.hadoop.tools.GetUserMappingsProtocol";
/// Methods whose path stays as it is. `concat` takes no number. A writer names its file by the file's own number, and the
/// one in its path may be that of the file which it has replaced.
const UNRESOLVED: [&str; 5] = ["concat", "addBlock", "getAdditionalDatanode", "fsync", "complete"];

/// Does a call for a user, and returns the encoded result.
pub async fn run(gateway: &Gateway, retries: &Retries, caller: Caller, call: &Call) -> Result<Bytes> {
    let method =
        find(&call.protocol, &call.method).inspect_err(|exception| gateway.metrics.failed(exception))?;
    let (metrics, request, began) =
        (gateway.metrics.method(&call.method), RequestId::fresh(), Instant::now());
    let uid = caller.cred.uid;
    let work = async {
        if let Some(done) = retries::done_elsewhere(&gateway.cluster, call, caller.call).await? {
            return Ok(done);
        }
        let done = AssertUnwindSafe(perform(gateway, caller, call, method)).catch_unwind().await;
        done.unwrap_or_else(|panic| Err(panicked(&call.method, &*panic)))
    };
    let result = request.scope(cairn_engine::for_user(uid, retries.once(call, work))).await;
    let took = began.elapsed();
    metrics.record(result.is_ok(), took);
    trace::finished(request, metrics.name, took, result.is_err());
    if let Err(exception) = &result {
        gateway.metrics.failed(exception);
        tracing::debug!(method = call.method, class = exception.class, "call failed: {}", exception.message);
    }
    result
}

/// Runs a method, with ordinary paths in place of those that begin with the number of an inode.
async fn perform(gateway: &Gateway, mut caller: Caller, call: &Call, method: Method) -> Result<Bytes> {
    let is_question = call.method.starts_with("get");
    if !is_question {
        gateway.users.admit(&mut caller).await?;
    }
    let hdfs = Hdfs::new(gateway, &caller);
    if !call.request.windows(PREFIX.len()).any(|bytes| bytes == PREFIX.as_bytes()) {
        return method(hdfs, call.request.clone()).await;
    }
    let resolved = with_ordinary_paths(hdfs, call).await?;
    let response = method(hdfs, resolved.clone()).await;
    // Readers use numbers so as not to get a file that has taken the name meanwhile.
    if is_question && with_ordinary_paths(hdfs, call).await? != resolved {
        return Err(Exception::retriable("the file was renamed during the call; retry"));
    }
    response
}

/// A request has its path in field 1, and a rename its second one in field 2. A field that is appended replaces the earlier one.
async fn with_ordinary_paths(
    Hdfs { gateway, caller, .. }: Hdfs<'_>,
    Call { method, request, .. }: &Call,
) -> Result<Bytes> {
    let paths = match decode(request.clone()) {
        _ if matches!(method.as_str(), "rename" | "rename2") => {
            let RenameRequest { src, dst } = decode(request.clone())?;
            let (src, dst) =
                (resolve(gateway, &caller.cred, &src).await?, resolve(gateway, &caller.cred, &dst).await?);
            RenameRequest { src, dst }.encode_to_vec()
        }
        Ok(PathRequest { path }) if path.starts_with(PREFIX) && !UNRESOLVED.contains(&method.as_str()) => {
            PathRequest { path: resolve(gateway, &caller.cred, &path).await? }.encode_to_vec()
        }
        _ => Vec::new(),
    };
    Ok([&request[..], &paths].concat().into())
}

fn find(protocol: &str, method: &str) -> Result<Method> {
    let found = match protocol {
        CLIENT_PROTOCOL => methods::of_namenode(method),
        DATANODE_PROTOCOL => methods::of_datanode(method),
        USER_MAPPINGS_PROTOCOL => methods::of_user_mappings(method),
        _ => return Err(Exception::no_such_protocol(format!("Unknown protocol: {protocol}"))),
    };
    found.ok_or_else(|| {
        Exception::no_such_method(format!("Unknown method {method} called on {protocol} protocol."))
    })
}

/// A mistake in one method fails one call.
fn panicked(method: &str, panic: &(dyn Any + Send)) -> Exception {
    let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
    tracing::error!(method, "call panicked: {}", text.unwrap_or("no message"));
    Exception::io(format!("internal error in {method}; the gateway's log has the cause"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_protocols_and_methods_have_exceptions_of_their_own() {
        assert!(find(CLIENT_PROTOCOL, "getFileInfo").is_ok());
        assert!(find(DATANODE_PROTOCOL, "getReplicaVisibleLength").is_ok());
        assert!(find(USER_MAPPINGS_PROTOCOL, "getGroupsForUser").is_ok());
        let class = |protocol, method| find(protocol, method).map(drop).unwrap_err().class;
        assert_eq!(class(CLIENT_PROTOCOL, "nothing"), "org.apache.hadoop.ipc.RpcNoSuchMethodException");
        assert_eq!(class(DATANODE_PROTOCOL, "getFileInfo"), "org.apache.hadoop.ipc.RpcNoSuchMethodException");
        assert_eq!(class("HAServiceProtocol", "x"), "org.apache.hadoop.ipc.RpcNoSuchProtocolException");
    }
}
