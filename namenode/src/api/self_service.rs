//! The calls that the leader makes as root for an ordinary user: reading the table of users, and creating and removing
//! the user's own S3 access keys.

use cairn_authority::machine_of;
use cairn_host::tls::peer::PeerIdentity;
use cairn_host::tls::right::Right;
use cairn_proto::ROOT_INODE;
use cairn_proto::control::call;
use cairn_proto::credentials::{USER_TABLE, access_key_creation, access_key_id};
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{Cred, NodeRef, Query, Stat, Transaction, answer, query};

use crate::membership::member::Member;

/// Whether the call is one of these. `cred`: the caller's verified credentials.
pub fn covers(member: &Member, caller: &PeerIdentity, cred: &Cred, kind: &call::Kind) -> bool {
    if cred.uid == 0 || !caller.has(Right::Files) || caller.subdir().is_some() {
        return false;
    }
    // A key outlives the certificate of a machine or a proxy, whose revocation is not that of the key's user.
    let is_person =
        || caller.user().is_none_or(|user| !user.is_super()) && caller.peer().and_then(machine_of).is_none();
    match kind {
        call::Kind::Query(Query { op: Some(query::Op::GetXattr(request)) }) => {
            request.name == USER_TABLE
                && request.at == Some(NodeRef { inode: ROOT_INODE, ..NodeRef::default() })
        }
        call::Kind::Query(_) => false,
        call::Kind::Mutation(write) => {
            match write.mutation.as_ref().and_then(|mutation| mutation.op.as_ref()) {
                Some(Op::Transaction(request)) => creates_own_key(cred, request) && is_person(),
                Some(Op::Unlink(request)) => request
                    .at
                    .as_ref()
                    .is_some_and(|at| access_key_id(at).is_some() && is_person() && owns(member, cred, at)),
                _ => false,
            }
        }
    }
}

fn creates_own_key(cred: &Cred, request: &Transaction) -> bool {
    let [first, second] = &request.mutations[..] else { return false };
    let (Some(Op::Create(create)), Some(Op::SetXattr(set))) = (&first.op, &second.op) else { return false };
    let Some(id) = create.at.as_ref().and_then(access_key_id) else { return false };
    let allowed = access_key_creation(id, set.value.clone(), cred.uid, cred.gid);
    request.expected.is_empty() && allowed.iter().eq(first.op.iter().chain(&second.op))
}

fn owns(member: &Member, cred: &Cred, at: &NodeRef) -> bool {
    let stat = Query {
        op: Some(query::Op::Stat(Stat { at: Some(at.clone()), follow: false, skips_buffered: false })),
    };
    let found = member.view(|view| cairn_metadata::answer(view, cred, &stat)).map(|found| found.result);
    matches!(found, Ok(Some(answer::Result::Attr(attr))) if attr.uid == cred.uid)
}

#[cfg(test)]
mod tests {
    use cairn_proto::fs::Mutation;

    use super::*;

    #[test]
    fn only_the_exact_creation_of_an_own_key_is_covered() {
        let is_covered = |ops: Vec<Op>| {
            let mutations = ops.into_iter().map(|op| Mutation { op: Some(op) }).collect();
            creates_own_key(
                &Cred { uid: 7, gid: 8, groups: vec![] },
                &Transaction { expected: vec![], mutations },
            )
        };
        let key = |id, uid, gid| access_key_creation(id, "secret".into(), uid, gid);
        assert!(is_covered(key("A", 7, 8)));
        let other_secret = vec![key("A", 7, 8).remove(0), key("B", 7, 8).remove(1)];
        let two = [key("A", 7, 8), key("B", 0, 0)].concat();
        for ops in [key("A", 0, 8), key("A", 7, 0), key("../../A", 7, 8), key("", 7, 8), other_secret, two] {
            assert!(!is_covered(ops.clone()), "{ops:?}");
        }
    }
}
