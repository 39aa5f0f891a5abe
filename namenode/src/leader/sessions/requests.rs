//! Requests about sessions, from administrators and from the successors of clients.

use cairn_metadata::records;
use cairn_proto::control::{EndSessionRequest, SucceedSessionReply, SucceedSessionRequest};
use cairn_proto::fs::SessionWait;
use cairn_proto::sort::SharedSort;
use cairn_proto::{Error, ErrorCode};
use tokio::time::Instant;

use crate::membership::member::Member;

/// Maximum number of waits in a status.
const MAX_LISTED_WAITS: usize = 64;

/// Has a session ended. Returns what that still waits for; `None`: the session is over.
pub async fn end(member: &Member, request: &EndSessionRequest) -> Result<Option<SessionWait>, Error> {
    member.group.ensure_readable().await?;
    let Some(record) = member.view(|view| records::session(view, request.session))? else { return Ok(None) };
    let wait = member.sessions.end(request, Instant::now()).ok_or(ErrorCode::NoLeader)?;
    Ok(Some(SessionWait { client: record.client, ..wait }))
}

/// Has a session end at once, and its locks pass to another. Both have to belong to `owner`.
pub async fn succeed(
    member: &Member,
    owner: &str,
    SucceedSessionRequest { session, successor }: SucceedSessionRequest,
) -> Result<SucceedSessionReply, Error> {
    member.group.ensure_readable().await?;
    // First: the session may end between the two reads, and must not seem to have another owner then.
    let old_owner = member.owner_of(session)?;
    let (old, new) =
        member.view(|view| Ok((records::session(view, session)?, records::session(view, successor)?)))?;
    let Some(new) = new.filter(|new| new.owner == owner) else {
        return Err(ErrorCode::SessionExpired.because(format!("session {successor}")));
    };
    if old.is_some() {
        // A session from before a restore has no owner: its locks are not those that its client knew.
        if old_owner.as_deref() != Some(owner) || session == successor {
            return Err(ErrorCode::NotPermitted
                .because(format!("session {session} is of another certificate, or from before a restore")));
        }
        member.sessions.succeed(session, successor).ok_or(ErrorCode::NoLeader)?;
    }
    Ok(SucceedSessionReply {
        is_over: old.is_none(),
        inherited: new.inherited,
        ..SucceedSessionReply::default()
    })
}

/// Returns the sessions that hold up other clients, the longest wait first.
pub fn waits(member: &Member) -> Vec<SessionWait> {
    let mut waits: Vec<SessionWait> =
        member.sessions.lock().iter().flat_map(|leases| leases.waits.values().cloned()).collect();
    waits.shared_sort_by_key(|wait| std::cmp::Reverse(wait.waited_ms));
    waits.truncate(MAX_LISTED_WAITS);
    let describe = |wait: SessionWait| {
        let record = member.view(|view| records::session(view, wait.session)).ok()??;
        Some(SessionWait { client: record.client, ..wait })
    };
    waits.into_iter().filter_map(describe).collect()
}
