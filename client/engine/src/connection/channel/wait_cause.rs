//! Why the calls of a client wait.

use std::fmt;
use std::time::Duration;

use cairn_proto::{Cause, Error, ErrorCode};

use super::Channel;
use super::namenodes::expired_certificate;

/// Time without an answer from which the leader counts as the cause of a wait.
const MIN_SILENCE: Duration = Duration::from_secs(2);

/// Why calls wait. It is displayed as `cause; next step`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WaitCause {
    /// All namenodes are of another cluster than the one with this id.
    ClusterReplaced(String),
    /// The client's certificate has expired.
    CertificateExpired(Error),
    /// Namenodes answer, but none of them leads.
    NoLeader,
    /// The last attempt to reach a namenode has failed with this error.
    Unreachable(Error),
    /// The connection to the leader stands, but no answers come.
    SilentLeader,
    /// The leader has a call repeated, for example until another client has returned a directory.
    Postponed(Error),
    /// The leader answers, and the last attempt to use a datanode has failed with this error.
    Datanodes(Error),
    /// The leader answers, and no attempt has failed.
    Unknown,
}

impl fmt::Display for WaitCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            WaitCause::ClusterReplaced(own) => write!(
                f,
                "all namenodes are of another cluster, so calls fail after their timeout; bring back cluster {own}, \
                 or run `cairn umount -f` and mount again"
            ),
            WaitCause::CertificateExpired(error) => f.write_str(&error.detail),
            WaitCause::NoLeader => {
                f.write_str("the namenodes have no leader; start namenodes until a majority runs")
            }
            WaitCause::Unreachable(error) => write!(
                f,
                "no leader can be reached ({}: {}); check the namenodes and the network",
                error.detail,
                error.code.text()
            ),
            WaitCause::SilentLeader => f.write_str("the leader does not answer; check it and the network"),
            WaitCause::Postponed(error) => write!(f, "the leader postpones a call: {}", error.detail),
            WaitCause::Datanodes(error) => write!(
                f,
                "datanodes cannot be used ({}: {}); see `cairn status`, and check the network",
                error.detail,
                error.code.text()
            ),
            WaitCause::Unknown => {
                f.write_str("the leader answers, so datanodes or other clients are slow; see `cairn status`")
            }
        }
    }
}

/// What a client has seen lately.
#[derive(Default)]
struct Symptoms {
    is_leader_silent: bool,
    namenode_error: Option<Error>,
    datanode_error: Option<Error>,
}

impl Symptoms {
    fn cause(self) -> WaitCause {
        match (self.namenode_error, self.datanode_error) {
            (Some(error), _) if matches!(error.cause, Some(Cause::Rejected(_))) => {
                WaitCause::Postponed(error)
            }
            (Some(error), _) if self.is_leader_silent => match error.code {
                ErrorCode::NoLeader | ErrorCode::NotLeader => WaitCause::NoLeader,
                _ => WaitCause::Unreachable(error),
            },
            _ if self.is_leader_silent => WaitCause::SilentLeader,
            (_, Some(error)) => WaitCause::Datanodes(error),
            (_, None) => WaitCause::Unknown,
        }
    }
}

impl Channel {
    /// As [`crate::Cluster::wait_cause`].
    pub(crate) fn wait_cause(&self) -> WaitCause {
        if self.patience().is_cluster_replaced() {
            return WaitCause::ClusterReplaced(self.namenodes().cluster_id().to_owned());
        }
        if let Some(error) = expired_certificate(&self.shared.config.machine) {
            return WaitCause::CertificateExpired(error);
        }

        let symptoms = Symptoms {
            is_leader_silent: self.silent_for() >= MIN_SILENCE,
            namenode_error: self.namenodes().last_error.current(),
            datanode_error: self.shared.counters.datanode_error.current(),
        };
        symptoms.cause()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn datanodes_are_blamed_only_while_the_leader_answers() {
        let (refused, stalled) =
            (ErrorCode::Unavailable.because("namenode"), ErrorCode::Timeout.because("datanode"));
        let cause = |is_leader_silent, namenode_error: Option<&Error>| {
            let (namenode_error, datanode_error) = (namenode_error.cloned(), Some(stalled.clone()));
            Symptoms { is_leader_silent, namenode_error, datanode_error }.cause()
        };

        assert_eq!(cause(true, Some(&refused)), WaitCause::Unreachable(refused.clone()));
        assert_eq!(cause(true, Some(&ErrorCode::NoLeader.into())), WaitCause::NoLeader);
        assert_eq!(cause(true, None), WaitCause::SilentLeader);
        assert_eq!(cause(false, Some(&refused)), WaitCause::Datanodes(stalled.clone()));
        assert_eq!(Symptoms::default().cause(), WaitCause::Unknown);

        let recall =
            ErrorCode::Delegated.because("a directory").caused_by(Cause::Rejected(ErrorCode::Delegated));
        assert_eq!(cause(false, Some(&recall)), WaitCause::Postponed(recall));
    }
}
