//! The entry for the fuzzer in `tests/formats/fuzz/`.

use bytes::Bytes;
use cairn_gateway::kerberos::Protection::{Authentication, Integrity, Privacy};
use cairn_gateway::kerberos::auth_to_local::Principal;
use prost::Message;

use crate::auth::digest::{Challenge, Response};
use crate::proto::DataTransferEncryptorMessage;
use crate::writable::{parse_url_string, url_string};
use crate::{rpc, webhdfs};

/// Gives any bytes to the gateway's own parsers that run before a login, on all ports.
pub fn login(input: &[u8]) {
    let whole = Bytes::copy_from_slice(input);
    let of_rpc = rpc::parse_sasl(whole.clone()).and_then(|sasl| sasl.token);
    let of_data =
        DataTransferEncryptorMessage::decode_length_delimited(input).ok().and_then(|step| step.payload);
    for bytes in [of_rpc, of_data, Some(whole)].into_iter().flatten() {
        let Ok(response) = Response::parse(&bytes) else { continue };
        _ = response.identifier();
        let verified = Challenge::new("0", &[Authentication, Integrity, Privacy]).verify(&response, b"");
        assert!(verified.is_err(), "a response fits a challenge that came after it");
    }
    _ = webhdfs::ticket(input);
    let text = String::from_utf8_lossy(input);
    if let Some(token) =
        webhdfs::Query::parse(&text).ok().and_then(|query| parse_url_string(query.text("delegation")?))
    {
        assert_eq!(parse_url_string(&url_string(&token)), Some(token));
    }
    if let Some(principal) = Principal::parse(&text) {
        assert_eq!(principal.to_string(), text);
    }
}
