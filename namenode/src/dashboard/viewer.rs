//! What the dashboard shows to whom.

use cairn_host::tls::peer::PeerIdentity;
use cairn_host::tls::right::Right;
use cairn_proto::fs::Cred;
use serde_json::Value;

use super::api::{ApiRequest, ApiResponse};
use crate::api::{auth, redaction};

/// Who looks at the dashboard.
#[derive(Debug, Clone, PartialEq)]
pub enum Viewer {
    /// Sees no file names.
    Observer,
    /// Browses files with these credentials.
    User(Cred),
    /// Sees everything.
    Root,
}

impl Viewer {
    /// Returns the viewer with the caller's rights.
    pub fn of(caller: &PeerIdentity) -> Viewer {
        if caller.may_see_all_files() {
            return Viewer::Root;
        }
        auth::credentials(caller, None)
            .filter(|_| caller.has(Right::Files))
            .map_or(Viewer::Observer, Viewer::User)
    }

    /// Returns the credentials with which a request is answered, or refuses it.
    pub fn admit(&self, request: &ApiRequest) -> Result<Cred, ApiResponse> {
        use ApiRequest::{Counters, Disks, Gateways, Quotas, Sample, Traffic};
        match (self, request) {
            (Viewer::Root, _) | (_, Sample | Counters | Disks | Traffic | Quotas | Gateways) => {
                Ok(Cred::root())
            }
            (Viewer::User(cred), _) => Ok(cred.clone()),
            (Viewer::Observer, ApiRequest::Owners) => Err(ApiResponse::refusal(
                403,
                "the usage of users and groups is hidden; to see your own, run `cairn dashboard` with your certificate",
            )),
            (Viewer::Observer, _) => Err(ApiResponse::refusal(
                403,
                "file names are hidden; to browse files, run `cairn dashboard` with a certificate that may use them",
            )),
        }
    }

    /// Hides the paths of events and quotas. This works on JSON, because a follower has only that.
    pub fn redact(&self, response: ApiResponse) -> ApiResponse {
        if *self == Viewer::Root {
            return response;
        }
        let mut all: Value = serde_json::from_str(&response.json).unwrap_or_default();
        for event in items(&mut all, "/status/events").filter(|event| event["kind"] == "administered") {
            for key in ["name", "text"] {
                event[key] = event[key].as_str().map(redaction::without_path).into();
            }
        }
        for quota in items(&mut all, "/quotas") {
            quota["path"] = quota["inode"].as_u64().map(redaction::unnamed).into();
        }
        ApiResponse { json: all.to_string(), ..response }
    }
}

fn items<'a>(all: &'a mut Value, pointer: &str) -> impl Iterator<Item = &'a mut Value> {
    all.pointer_mut(pointer).and_then(Value::as_array_mut).into_iter().flatten()
}
