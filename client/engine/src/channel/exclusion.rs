//! Exclusive sessions: of the clients with the same word `exclusive=KEY` in their names, only those of one host have sessions.
//!
//! Every change needs a session, so a host whose session has expired cannot write beside the host that has replaced it.
//! Like an advisory lock, this binds only the clients that ask for it.

use cairn_proto::{ErrorCode, Result, fs};

use super::{Channel, Kind};
use crate::credentials::root;
use crate::messages::extract;

/// Returns the host and the key in a name of the form `PROGRAM@HOST:PID WORD... /DIRECTORY`.
fn exclusion_of(name: &str) -> Option<(&str, &str)> {
    let mut words = name.split(' ').take_while(|word| !word.starts_with('/'));
    let host = words.next()?.split_once('@')?.1.rsplit_once(':')?.0;
    Some((host, words.find_map(|word| word.strip_prefix("exclusive="))?))
}

impl Channel {
    /// Fails if a session of another host, with a number below `before`, excludes this client. Numbers only grow, so of two
    /// clients that check after opening their sessions, the later one sees the earlier one.
    pub(super) async fn check_not_excluded(&self, before: u64) -> Result<()> {
        let Some((host, key)) = exclusion_of(&self.shared.config.name) else { return Ok(()) };
        let mut after = 0;
        loop {
            let query = fs::Query { op: Some(fs::query::Op::ListSessions(fs::ListSessions { after })) };
            let answer = self.ask(&root(), Kind::Query(query)).await?;
            let page = extract!(answer, fs::answer::Result::Sessions, "sessions")?;
            for other in page.sessions.iter().filter(|other| other.session < before) {
                if exclusion_of(&other.client).is_some_and(|theirs| theirs.0 != host && theirs.1 == key) {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_name_is_not_an_exclusion() {
        assert_eq!(exclusion_of("mount@a:1 0.3.0 volume=5 exclusive=5 /mnt"), Some(("a", "5")));
        assert_eq!(exclusion_of("mount@a:1 0.3.0 /mnt exclusive=5"), None);
    }
}
