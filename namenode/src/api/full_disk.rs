//! Refuses growth of the metadata while a namenode's disk is full.
//!
//! The refusal goes through the log, as the command without its operation. The client may be repeating a command that was
//! applied or is about to be, and then has to get that outcome.

use std::collections::BTreeSet;

use cairn_proto::ErrorCode;
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{
    ApplyDelegatedOps, Command, Cred, NodeRef, Outcome, Query, Stat, answer, outcome, query,
};

use crate::leader::recalls::Recalls;
use crate::membership::member::Member;

/// Takes the operation out of a command that has to be refused.
pub fn withhold(member: &Member, recalls: &Recalls, command: &mut Command) {
    match command.mutation.as_ref().and_then(|mutation| mutation.op.as_ref()) {
        Some(Op::ApplyDelegatedOps(series)) if member.group.full_member().is_some() => {
            recall_growing(member, recalls, command.session, series);
        }
        Some(op) if op.is_growth() && member.group.full_member().is_some() => command.mutation = None,
        _ => {}
    }
}

/// Gives the outcome of such a command its cause. No other command without an operation passes the validation.
pub fn explain(outcome: &mut Outcome) {
    if cairn_metadata::is_without_operation(outcome) {
        let detail = "a namenode's disk is full, see `cairn status`";
        outcome.result = Some(outcome::Result::Error(ErrorCode::NoSpace.because(detail).into()));
    }
}

/// Recalls the directories in which a session adds metadata. Its delegated operations were acknowledged, and are applied.
fn recall_growing(member: &Member, recalls: &Recalls, session: u64, series: &ApplyDelegatedOps) {
    let places = series.ops.iter().filter_map(|op| match op.mutation.as_ref()?.op.as_ref()? {
        Op::Create(request) => request.at.as_ref(),
        Op::Mkdir(request) => request.at.as_ref(),
        Op::Mknod(request) => request.at.as_ref(),
        Op::Symlink(request) => request.at.as_ref(),
        Op::Link(request) => request.at.as_ref(),
        Op::SetXattr(request) => request.at.as_ref(),
        _ => None,
    });
    for inode in places.map(|at| at.inode).collect::<BTreeSet<_>>() {
        let at = Some(NodeRef { inode, ..NodeRef::default() });
        let stat = Query { op: Some(query::Op::Stat(Stat { at, follow: false, skips_buffered: false })) };
        let found = member.view(|view| cairn_metadata::answer_to(view, 0, &Cred::root(), &stat));
        if let Ok(Some(answer::Result::Error(error))) = found.map(|found| found.result)
            && let Some(conflict) =
                error.delegation.filter(|met| met.session == session && met.tail_chunk == 0)
        {
            recalls.send(conflict, &member.sessions);
        }
    }
}
