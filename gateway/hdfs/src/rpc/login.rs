//! The SASL exchange with which a connection to a gateway with Kerberos begins.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cairn_gateway::kerberos::Protection;
use cairn_gateway::kerberos::gssapi::{Accepted, Context};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::message;
use crate::auth::digest::{Challenge, Response};
use crate::auth::stream::{Channel, Framing, Layer};
use crate::auth::{Kerberos, MAX_LOGIN_BYTES};
use crate::exception::{Exception, Result};
use crate::method::{Login, Proof};
use crate::proto::rpc_sasl::{SaslAuth, SaslState};
use crate::proto::{RpcSasl, UserInformation};
use crate::users::Users;

/// The name of the server in logins with a token.
const TOKEN_REALM: &str = "default";
/// Time for which a connection may outlive the cancellation of its token.
const TOKEN_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The size of wrapped messages that clients are asked for, 64 KiB.
const BUFFER_SIZE: [u8; 3] = [1, 0, 0];

const FRAMING: Framing = Framing {
    encode: |wrapped| message::sasl_frame(&step(SaslState::Wrap, Some(wrapped))),
    decode: |frame| message::parse_sasl(frame).filter(|sasl| sasl.state() == SaslState::Wrap)?.token,
};

/// A client that has logged in.
pub struct Authenticated<'a> {
    kerberos: &'a Kerberos,
    login: Login,
    /// The identifier of its token, and when that was last found valid.
    token: Option<(Vec<u8>, Instant)>,
}

impl Authenticated<'_> {
    /// Returns the user for whom the client acts, given the one that it names. Who it is itself, the login has shown.
    pub fn acting_as(&self, named: &UserInformation, users: &Users, address: IpAddr) -> Result<Login> {
        match named.effective_user() {
            "" => Ok(self.login.clone()),
            name => users.act_for(self.login.clone(), &self.kerberos.user_named(name)?, address),
        }
    }

    /// Fails if the client's token was cancelled. As in HDFS, its expiry only prevents new logins.
    pub async fn check(&mut self) -> Result<()> {
        if let Some((identifier, checked)) = &mut self.token
            && checked.elapsed() >= TOKEN_CHECK_INTERVAL
        {
            *checked = Instant::now();
            self.kerberos.tokens.keep_in_use(identifier).await?;
        }
        Ok(())
    }
}

/// Authenticates a client after its greeting.
pub async fn run<'a>(kerberos: &'a Kerberos, stream: &mut TcpStream) -> Result<(Authenticated<'a>, Channel)> {
    let challenge = Challenge::new(TOKEN_REALM, &kerberos.settings.rpc_protection);
    let mut first = receive(stream).await?;
    if first.state() == SaslState::Negotiate {
        let auth = |method: &str, mechanism: &str, protocol: &str, server_id| SaslAuth {
            method: method.into(),
            mechanism: mechanism.into(),
            protocol: Some(protocol.into()),
            server_id,
            challenge: None,
        };
        let own = &kerberos.settings.rpc.principal;
        let auths = vec![
            SaslAuth {
                challenge: Some(challenge.text().into()),
                ..auth("TOKEN", "DIGEST-MD5", "", Some(TOKEN_REALM.into()))
            },
            auth("KERBEROS", "GSSAPI", &own.name, own.instance.clone()),
        ];
        send(stream, RpcSasl { auths, ..step(SaslState::Negotiate, None) }).await?;
        first = receive(stream).await?;
    }
    let token = first.token.take().unwrap_or_default();
    match (first.state(), first.auths.as_slice()) {
        (SaslState::Initiate, [auth]) if auth.method == "KERBEROS" => {
            with_ticket(kerberos, stream, token).await
        }
        (SaslState::Initiate, [auth]) if auth.method == "TOKEN" => {
            with_token(kerberos, stream, challenge, token).await
        }
        _ => Err(not_authenticated()),
    }
}

async fn with_token<'a>(
    kerberos: &'a Kerberos,
    stream: &mut TcpStream,
    challenge: Challenge<'_>,
    mut response: Bytes,
) -> Result<(Authenticated<'a>, Channel)> {
    if response.is_empty() {
        response = ask(stream, challenge.text().into()).await?;
    }
    let response = Response::parse(&response)?;
    let (identifier, checked) = (response.identifier()?, Instant::now());
    let record = kerberos.tokens.find(&identifier).await?;
    let verified = challenge.verify(&response, &record.password)?;
    send(stream, step(SaslState::Success, Some(verified.reply))).await?;
    let login = Login { user: record.owner, proof: Proof::Token };
    Ok((
        Authenticated { kerberos, login, token: Some((identifier, checked)) },
        Channel::of(verified.layer, FRAMING, &kerberos.wrapped),
    ))
}

/// RFC 4752: after the ticket, both sides agree on the protection in signed messages.
async fn with_ticket<'a>(
    kerberos: &'a Kerberos,
    stream: &mut TcpStream,
    ticket: Bytes,
) -> Result<(Authenticated<'a>, Channel)> {
    let (login, Accepted { principal, reply, mut context }) =
        kerberos.accept(&kerberos.settings.rpc, ticket.into()).await?;
    if !reply.is_empty() {
        ask(stream, reply).await?;
    }
    let offered = &kerberos.settings.rpc_protection;
    let offer = [&[offered.iter().fold(0, |bits, offer| bits | bit(*offer))][..], &BUFFER_SIZE].concat();
    let choice = ask(stream, context.wrap(&offer, false).map_err(Exception::sasl)?).await?;
    let protection = chosen(&context.unwrap(&choice, false).map_err(Exception::sasl)?, offered, &principal)?;
    send(stream, step(SaslState::Success, None)).await?;
    let layer = TicketLayer { context, is_private: protection == Protection::Privacy };
    let layer = (protection != Protection::Authentication).then_some(layer);
    Ok((Authenticated { kerberos, login, token: None }, Channel::of(layer, FRAMING, &kerberos.wrapped)))
}

fn bit(protection: Protection) -> u8 {
    match protection {
        Protection::Authentication => 1,
        Protection::Integrity => 2,
        Protection::Privacy => 4,
    }
}

/// Reads a client's choice: a protection, the size of its buffer, and optionally the identity that it wants.
fn chosen(choice: &[u8], offered: &[Protection], principal: &str) -> Result<Protection> {
    match choice {
        [bits, _, _, _, identity @ ..] if identity.is_empty() || identity == principal.as_bytes() => {
            let found = offered.iter().copied().find(|offer| bit(*offer) == *bits);
            found.ok_or_else(|| Exception::sasl("the client's protection is not in rpc_protection"))
        }
        _ => Err(Exception::sasl("the client's choice is malformed, or names another principal")),
    }
}

struct TicketLayer {
    context: Context,
    is_private: bool,
}

impl Layer for TicketLayer {
    fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, String> {
        self.context.wrap(message, self.is_private)
    }

    fn unwrap(&mut self, wrapped: &[u8]) -> Result<Vec<u8>, String> {
        self.context.unwrap(wrapped, self.is_private)
    }
}

fn step(state: SaslState, token: Option<Vec<u8>>) -> RpcSasl {
    RpcSasl { state: state.into(), token: token.map(Bytes::from), ..RpcSasl::default() }
}

/// Sends a challenge, and returns the response.
async fn ask(stream: &mut TcpStream, challenge: Vec<u8>) -> Result<Bytes> {
    send(stream, step(SaslState::Challenge, Some(challenge))).await?;
    let answer = receive(stream).await?;
    match answer.state() {
        SaslState::Response => Ok(answer.token.unwrap_or_default()),
        state => Err(Exception::sasl(format!("SASL {} is no response to a challenge", state.as_str_name()))),
    }
}

async fn send(stream: &mut TcpStream, sasl: RpcSasl) -> Result<()> {
    stream.write_all(&message::sasl_frame(&sasl)).await.map_err(gone)
}

/// Reads without a buffer: no byte that came before the end of the login may pass for a protected one.
async fn receive(stream: &mut TcpStream) -> Result<RpcSasl> {
    let length = stream.read_u32().await.map_err(gone)? as usize;
    if length > MAX_LOGIN_BYTES {
        return Err(Exception::sasl(format!(
            "a message of {length} bytes is over the limit of {MAX_LOGIN_BYTES} before a login"
        )));
    }
    let mut frame = Vec::new();
    if stream.take(length as u64).read_to_end(&mut frame).await.map_err(gone)? < length {
        return Err(Exception::sasl("the client has sent only a part of a message"));
    }
    message::parse_sasl(frame.into()).ok_or_else(not_authenticated)
}

/// Programs look for this text.
fn not_authenticated() -> Exception {
    Exception::access_control("SIMPLE authentication is not enabled.  Available:[TOKEN, KERBEROS]")
}

fn gone(_: std::io::Error) -> Exception {
    Exception::sasl(
        "the client gave up: it has no usable ticket or token, or wants a protection that is not in rpc_protection",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_chooses_one_offered_protection_for_itself() {
        let choose =
            |choice: &[u8]| chosen(choice, &[Protection::Integrity, Protection::Privacy], "a@R").ok();
        assert_eq!(choose(b"\x04\x01\0\0"), Some(Protection::Privacy));
        assert_eq!(choose(b"\x02\x01\0\0a@R"), Some(Protection::Integrity));
        for wrong in [&b"\x01\0\0\0"[..], b"\0\0\0\0", b"\x06\0\0\0", b"\x04\0\0", b"\x04\0\0\0b@R"] {
            assert_eq!(choose(wrong), None, "{wrong:?}");
        }
    }
}
