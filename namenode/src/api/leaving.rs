//! The right of a machine to take its own datanodes out of the cluster, which it could switch off anyway.

use cairn_authority::machine_of;
use cairn_host::tls::peer::PeerIdentity;
use cairn_metadata::records;
use cairn_proto::control::SetDatanodeRequest;
use cairn_proto::fs::AdminState;
use cairn_proto::{Error, ErrorCode};

use crate::membership::member::Member;

/// Lets a machine decommission its own datanodes, if the others can take their replicas.
pub fn check_state(
    member: &Member,
    caller: &PeerIdentity,
    request: &SetDatanodeRequest,
) -> Result<(), Error> {
    if !caller.may_administer() && (request.force || request.state() != AdminState::Decommissioning) {
        return Err(refusal());
    }
    [request.node].iter().chain(&request.others).try_for_each(|node| check_own(member, caller, *node))
}

/// Refuses the datanode of another machine, except to an administrator.
pub fn check_own(member: &Member, caller: &PeerIdentity, node: u32) -> Result<(), Error> {
    if caller.may_administer() {
        return Ok(());
    }
    match member.view(|view| records::datanode(view, node))? {
        Some(record) if caller.peer().and_then(machine_of) == Some(record.host.as_str()) => Ok(()),
        _ => Err(refusal()),
    }
}

fn refusal() -> Error {
    ErrorCode::NotPermitted.because("the certificate does not allow this")
}
