//! The running gateways, which announce themselves in the names of their sessions.

use cairn_proto::fs::{Cred, ListSessions, SessionInfo, answer, query};
use serde_json::{Value, json};

use super::api::{ApiResponse, ask, unreadable};
use crate::membership::member::Member;

/// Answers with all gateways that have a session.
pub fn list(member: &Member) -> Result<Value, ApiResponse> {
    let mut gateways = Vec::<Value>::new();
    let mut after = 0;
    loop {
        let request = ListSessions { after, with_revocable: false };
        let answer::Result::Sessions(page) = ask(member, &Cred::root(), query::Op::ListSessions(request))?
        else {
            return Err(unreadable());
        };
        gateways.extend(page.sessions.iter().filter_map(describe));
        if page.next == 0 {
            return Ok(json!({ "gateways": gateways }));
        }
        after = page.next;
    }
}

/// Reads `cairn-PROTOCOL@HOST:PID VERSION URL...`. Without a URL, it is a command such as `cairn s3 key`.
fn describe(session: &SessionInfo) -> Option<Value> {
    let mut words = session.client.split(' ');
    let (protocol, process) = words.next()?.strip_prefix("cairn-")?.split_once('@')?;
    let (host, _pid) = process.rsplit_once(':')?;
    let version = words.next()?;
    let urls: Vec<&str> = words.filter(|word| word.contains("://")).collect();
    if !matches!(protocol, "s3" | "hdfs") || urls.is_empty() {
        return None;
    }
    Some(json!({
        "session": session.session, "protocol": protocol, "host": host, "version": version, "urls": urls,
        "open_files": session.open_files, "last_heard_ms": session.last_heard_ms,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_gateway_that_announces_a_url_is_listed() {
        let urls = |client: &str| {
            let session = SessionInfo { client: client.into(), ..SessionInfo::default() };
            describe(&session).map(|gateway| gateway["urls"].clone())
        };
        assert_eq!(urls("cairn-s3@b:1 0.6.0 https://b:9000 eu west"), Some(json!(["https://b:9000"])));
        assert_eq!(
            urls("cairn-hdfs@b:1 0.6.0 hdfs://b:1 http://b:2"),
            Some(json!(["hdfs://b:1", "http://b:2"]))
        );
        for other in ["", "cairn-s3@b:1 0.6.0", "cairn-mount@b:1 0.6.0 /mnt/http://b"] {
            assert_eq!(urls(other), None, "{other}");
        }
    }
}
