//! What a client of a release before the last may still do: finish its session.
//!
//! A package restarts the servers before the mounts, and a mount gives up the writes of a commit that fails for good. So
//! such a session still commits. It gets no new delegation, and its client no new session.

use cairn_proto::control::CallBatch;
use cairn_proto::fs::mutation;
use cairn_proto::limits::MIN_FEATURE_LEVEL;
use cairn_proto::{ErrorCode, Result, session_name, version};

/// What the leader makes of a client's version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClientVersion {
    Served,
    Outdated {
        /// Empty if the client reports none.
        version: String,
        /// A mount asks for a session again and again, but its refusal is logged once.
        is_logged: bool,
    },
}

impl ClientVersion {
    /// Judges a client by the first batch of its stream.
    pub fn of(first: &CallBatch) -> ClientVersion {
        let version = session_name::version_of(&first.client);
        let is_served = match version {
            _ if first.feature_level >= MIN_FEATURE_LEVEL => true,
            Some(version) => version::is_served(version),
            // Library programs of the last release look like those since 0.3.0.
            None => first.reports_uncommitted,
        };

        if is_served {
            ClientVersion::Served
        } else {
            ClientVersion::Outdated { version: version.unwrap_or_default().into(), is_logged: false }
        }
    }

    /// Refuses an outdated client a new session, and withholds the delegations that it asks for.
    pub fn restrict(&mut self, op: &mut mutation::Op) -> Result<()> {
        let ClientVersion::Outdated { version, is_logged } = self else { return Ok(()) };

        match op {
            mutation::Op::OpenSession(open) => {
                let error = version::refusal(&format!("client {:?}", open.client), version);
                if !std::mem::replace(is_logged, true) {
                    tracing::warn!("{}", error.detail);
                }
                Err(error)
            }
            // With this code, the client goes on without the delegation.
            mutation::Op::DelegateTree(_) => {
                Err(ErrorCode::NotSupported.because(version::refusal("delegation", version).detail))
            }
            mutation::Op::Mkdir(request) => {
                request.delegate = false;
                request.delegate_shared = false;
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::limits::FEATURE_LEVEL;

    use super::*;

    #[test]
    fn a_client_is_judged_by_its_level_then_its_name_then_its_reports() {
        for (client, feature_level, reports_uncommitted, is_served) in [
            ("cairn-backup@a:1 0.1.0", FEATURE_LEVEL, true, true),
            ("cairn-mount@a:1 0.6.0 /mnt", 0, true, true),
            ("cairn-mount@a:1 0.5.0 /mnt", 0, true, false),
            ("backup 0.1.0", 0, true, true),
            ("client:1", 0, false, false),
            ("", 0, false, false),
        ] {
            let first = CallBatch {
                client: client.into(),
                feature_level,
                reports_uncommitted,
                ..CallBatch::default()
            };
            assert_eq!(ClientVersion::of(&first) == ClientVersion::Served, is_served, "{client}");
        }
    }
}
