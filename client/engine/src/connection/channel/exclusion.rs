//! Exclusive sessions: of the clients with the same word `exclusive=KEY` in their names, only those of one host have sessions.
//!
//! Every change needs a session, so a host whose session has expired cannot write beside the host that has replaced it.
//! Like an advisory lock, this binds only the clients that ask for it.

use cairn_proto::{ErrorCode, Result, fs, session_name};

use super::{Channel, Kind};
use crate::types::messages::extract;

impl Channel {
    /// Fails if a session of another host, with a number below `before`, excludes this client. Numbers only grow, so of two
    /// clients that check after opening their sessions, the later one sees the earlier one.
    pub(super) async fn check_not_excluded(&self, before: u64) -> Result<()> {
        let name = &self.shared.config.name;
        if !session_name::is_exclusive(name) {
            return Ok(());
        }
        let mut after = 0;
        loop {
            // The leader ends a revocable rival before it opens the session.
            let ask = fs::ListSessions { after, with_revocable: false };
            let query = fs::Query { op: Some(fs::query::Op::ListSessions(ask)) };
            let answer = self.ask(&fs::Cred::root(), Kind::Query(query)).await?;
            let page = extract!(answer, fs::answer::Result::Sessions, "sessions")?;
            for other in page.sessions.iter().filter(|other| other.session < before) {
                if session_name::are_rivals(name, &other.client) {
                    let cause = format!("session {} of another host has exclusive use", other.session);
                    return Err(ErrorCode::Busy.because(cause));
                }
            }
            after = page.next;
            if after == 0 {
                return Ok(());
            }
        }
    }
}
