//! Records the requests of administrators that are no commands of the log: as events, and in the audit log.

use cairn_host::tls::peer::{CertificateIdentity, Kind, PeerIdentity};
use cairn_metadata::events;
use cairn_proto::fs::{Event, EventKind, RecordEvents, mutation};
use cairn_proto::{Error, ErrorCode};

use crate::membership::member::Member;
use crate::propose::own;

/// The user who makes an administrative request.
#[derive(Debug, Default)]
pub struct Administrator {
    uid: Option<u32>,
    /// The holder of the certificate; empty: TLS is off.
    holder: String,
}

impl Administrator {
    /// Returns the user behind `caller`. `uid` is the one that the request names.
    pub fn new(caller: &PeerIdentity, uid: Option<u32>) -> Administrator {
        let certified = caller.peer().map(Administrator::of).unwrap_or_default();
        Administrator { uid: uid.or(certified.uid), ..certified }
    }

    /// Returns the holder of a certificate.
    pub fn of(holder: &CertificateIdentity) -> Administrator {
        let uid = if let Kind::User(user) = &holder.kind { Some(user.uid) } else { None };
        Administrator { uid, holder: holder.to_string() }
    }

    /// Names this user in an event.
    pub fn sign(&self, event: &mut Event) {
        (event.uid, event.value) = (self.uid, self.holder.clone());
    }

    /// Writes a request to the audit log, with the error that it has ended in.
    pub fn log(&self, member: &Member, operation: &str, target: &str, error: Option<&Error>) {
        // The client repeats the request at the leader.
        if !member.audit
            || error.is_some_and(|error| matches!(error.code, ErrorCode::NotLeader | ErrorCode::NoLeader))
        {
            return;
        }
        tracing::info!(
            target: "audit",
            allowed = error.is_none(),
            uid = self.uid.unwrap_or(u32::MAX),
            client = "",
            owner = self.holder,
            operation,
            source = "",
            target,
        );
    }

    /// Records an act as an event. The act stands even if that fails.
    pub async fn record(&self, member: &Member, sentence: String) {
        let mut event =
            Event { kind: EventKind::Administered.into(), name: sentence.clone(), ..Event::default() };
        self.sign(&mut event);
        let events = vec![event];
        if let Err(error) =
            member.proposer.propose(own(mutation::Op::RecordEvents(RecordEvents { events }))).await
        {
            tracing::warn!(%error, sentence, "act of an administrator not recorded as an event");
        }
    }

    /// Logs and records an act that has succeeded.
    pub async fn did(&self, member: &Member, operation: &str, target: &str, sentence: String) {
        self.log(member, operation, target, None);
        self.record(member, sentence).await;
    }
}

/// Whether the events have this sentence: a client repeats some requests until they have had their effect.
pub fn is_recorded(member: &Member, sentence: &str) -> bool {
    let sentence = events::clipped(sentence);
    member.view(events::log).is_ok_and(|log| log.events.iter().any(|event| event.name == sentence))
}
