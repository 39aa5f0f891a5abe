//! The service `Enrollment`: takes requests to the decisions of `cairn-authority`, and their changes to the log.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_authority::administration::{self, Context};
use cairn_authority::certificate::{Certificate, is_current};
use cairn_authority::{Decision, adoption, enrollment, renewal};
use cairn_host::clock::Clock;
use cairn_host::disk;
use cairn_host::timer::next_tick;
use cairn_host::tls::Tls;
use cairn_host::tls::files::{CERTIFICATE, NAMENODES};
use cairn_host::tls::peer::{CertificateIdentity, PeerIdentity};
use cairn_metadata::authority::authority;
use cairn_metadata::store::{Store, View};
use cairn_proto::control::enrollment_server::Enrollment;
use cairn_proto::control::{
    AuthorityReply, AuthorityRequest, CertificateReply, EnrollRequest, GetAuthorityReply,
    GetAuthorityRequest, RenewRequest,
};
use cairn_proto::fs::{ChangeAuthority, mutation, outcome};
use cairn_proto::{Error, ErrorCode};
use tonic::{Request, Response, Status};

use crate::api::audit::administrator::Administrator;
use crate::api::connection_limit::ConnectionHandle;
use crate::api::rights::{self, Rpc};
use crate::config::Config;
use crate::membership::member::{Member, STORE};
use crate::membership::node_state::NodeState;
use crate::propose::own;
use crate::raft::StoredGroup;
use crate::repeated_log::RepeatedLog;
use crate::run::lock_directory;
use crate::store::RedbStore;

/// Maximum size of a request, which anybody may send.
pub const MAX_REQUEST: usize = 32 << 10;
/// Interval at which a namenode looks whether its cluster keeps an authority.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);

/// Serves the authority of the namenode on `node_state`.
pub struct EnrollmentService {
    node_state: Arc<NodeState>,
    clock: Arc<dyn Clock>,
    /// Held from a decision until its change is applied: the log would refuse the second of two.
    turn: tokio::sync::Mutex<()>,
}

/// Rejects a request without a certificate before its body is read; for all other services.
pub fn known_only(request: Request<()>) -> Result<Request<()>, Status> {
    match ConnectionHandle::of(&request) {
        Some(connection) if !connection.caller().is_known() => {
            Err(Status::permission_denied("this needs a certificate"))
        }
        _ => Ok(request),
    }
}

/// Returns the holder of the caller's certificate, if it may use `rpc`.
fn caller<T>(node_state: &NodeState, request: &Request<T>, rpc: Rpc) -> Result<CertificateIdentity, Error> {
    let connection = ConnectionHandle::of(request);
    match connection.as_ref().map(ConnectionHandle::caller) {
        None | Some(PeerIdentity::Unchecked) => {
            Err(ErrorCode::NotSupported.because("TLS is off in this cluster"))
        }
        Some(caller) => {
            let effective = node_state.effective(caller);
            let allowed = caller.peer().filter(|_| rpc.allows(&effective)).cloned();
            allowed.ok_or_else(|| ErrorCode::NotPermitted.because(rights::refusal(&effective)))
        }
    }
}

impl EnrollmentService {
    /// Creates the service of a namenode.
    pub fn new(node_state: Arc<NodeState>, clock: Arc<dyn Clock>) -> EnrollmentService {
        EnrollmentService { node_state, clock, turn: tokio::sync::Mutex::default() }
    }

    /// Returns the reply of `decide` once its change is in the log. `by`: whose act that is.
    async fn decide<R>(
        &self,
        by: Option<&Administrator>,
        decide: impl Fn(&dyn View, &Member, i64) -> Result<Decision<R>, Error>,
    ) -> Result<(R, Arc<Member>), Error> {
        let member = self
            .node_state
            .member()
            .ok_or_else(|| ErrorCode::NoLeader.because("this namenode is not part of a group yet"))?;
        member.refusal().map_or(Ok(()), Err)?;
        // A former leader would hand out a list without the latest revocations.
        member.group.ensure_readable().await?;
        // Callers retry this error, but not the one of a cluster without an authority.
        if self.node_state.imports_authority.load(Ordering::Acquire) && member.view(authority)?.is_none() {
            return Err(ErrorCode::Unavailable.because("the certificate authority is being imported"));
        }
        let _turn = self.turn.lock().await;
        let decided = member.view(|view| Ok(Some(decide(view, &member, self.clock.now_ns()))))?;
        let Decision { reply, change } = decided.ok_or(ErrorCode::Unavailable)??;
        if let Some(change) = change {
            store(&member, change, by).await?;
            self.node_state.narrowed.invalidate();
        }
        Ok((reply, member))
    }

    fn certificates(
        &self,
        decided: Result<(CertificateReply, Arc<Member>), Error>,
    ) -> Response<CertificateReply> {
        Response::new(match decided {
            Ok((reply, member)) => CertificateReply {
                namenodes: member.group.namenodes().into_iter().map(|node| node.address).collect(),
                cluster_id: member.group.cluster_id().to_owned(),
                ..reply
            },
            Err(error) => {
                let leader_address = self.node_state.leader_info().leader_address;
                CertificateReply { error: Some(error.into()), leader_address, ..CertificateReply::default() }
            }
        })
    }
}

async fn store(
    member: &Member,
    mut change: ChangeAuthority,
    by: Option<&Administrator>,
) -> Result<(), Error> {
    if let (Some(event), Some(by)) = (&mut change.event, by) {
        by.sign(event);
    }
    let event = change.event.clone();
    let outcome = member.proposer.propose(own(mutation::Op::ChangeAuthority(Box::new(change)))).await?;
    if let Some(outcome::Result::Error(error)) = outcome.result {
        return Err(error.into());
    }
    if let Some(event) = event {
        by.unwrap_or(&Administrator::default()).log(member, "change_authority", &event.name, None);
    }
    Ok(())
}

#[tonic::async_trait]
impl Enrollment for EnrollmentService {
    async fn get_authority(
        &self,
        _: Request<GetAuthorityRequest>,
    ) -> Result<Response<GetAuthorityReply>, Status> {
        let kept = self.node_state.member().and_then(|member| member.view(authority).ok()?);
        let certificates = kept.as_ref().map(cairn_authority::trusted).unwrap_or_default();
        Ok(Response::new(GetAuthorityReply { certificates, now_ns: self.clock.now_ns() }))
    }

    async fn enroll(&self, request: Request<EnrollRequest>) -> Result<Response<CertificateReply>, Status> {
        let request = request.get_ref();
        let decided = self.decide(None, |view, _, now_ns| enrollment::enroll(view, request, now_ns)).await;
        static LINES: RepeatedLog = RepeatedLog::new();
        if let Err(error) = &decided
            && error.code == ErrorCode::NotPermitted
            && LINES.admit("join")
        {
            tracing::warn!(name = ?request.name, "join refused: {}", error.detail);
        }
        Ok(self.certificates(decided))
    }

    async fn renew(&self, request: Request<RenewRequest>) -> Result<Response<CertificateReply>, Status> {
        let decided = async {
            let caller = caller(&self.node_state, &request, Rpc::Renew)?;
            self.decide(None, |view, member, now_ns| {
                let date_ns = renewal::safe_date(request.get_ref(), now_ns, member.log_clock.doubted_ns());
                renewal::renew(view, &caller, request.get_ref(), date_ns)
            })
            .await
        };
        Ok(self.certificates(decided.await))
    }

    async fn administer(
        &self,
        request: Request<AuthorityRequest>,
    ) -> Result<Response<AuthorityReply>, Status> {
        let decided = async {
            let action = request.get_ref().action.as_ref();
            let is_leaving = action.is_some_and(administration::is_leaving);
            let caller = &caller(
                &self.node_state,
                &request,
                if is_leaving { Rpc::RevokeOwnMachine } else { Rpc::Administer },
            )?;
            let decide = |view: &dyn View, member: &Member, now_ns| {
                administration::administer(
                    view,
                    action,
                    Context { caller, namenodes: &member.group.namenodes(), now_ns },
                )
            };
            self.decide(Some(&Administrator::of(caller)), decide).await
        };
        Ok(Response::new(decided.await.map_or_else(
            |error| {
                let leader_address = self.node_state.leader_info().leader_address;
                AuthorityReply { error: Some(error.into()), leader_address, ..AuthorityReply::default() }
            },
            |(reply, _)| reply,
        )))
    }
}

/// Waits until the cluster keeps an authority, and then lets machines without a certificate ask for one. As the leader of
/// a cluster without, takes over the one in `dir`, and clears `imports` if that fails. Ends with the member.
pub async fn keep(member: Weak<Member>, tls: Tls, dir: Option<PathBuf>, imports: Arc<AtomicBool>) {
    while let Some(member) = member.upgrade() {
        if member.view(authority).is_ok_and(|kept| kept.is_some()) {
            tls.admit_strangers();
            let (mark, id) = (dir.map(|dir| dir.join(adoption::TAKEN_OVER)), member.group.cluster_id());
            if let Some(mark) = mark.filter(|mark| !mark.exists() && mark.parent().is_some_and(Path::exists))
                && let Err(error) = disk::replace(&*disk::real(), &mark, id.as_bytes())
            {
                tracing::warn!(%error, path = %mark.display(), "authority not marked as taken over");
            }
            return;
        }
        static LINES: RepeatedLog = RepeatedLog::new();
        if let Some(dir) = dir.as_ref().filter(|_| member.refusal().is_none())
            && let Err(error) = adopt(&member, &tls, dir).await
        {
            imports.store(false, Ordering::Release);
            if LINES.admit(&error.detail) {
                tracing::warn!("authority not taken over: {}; retrying", error.detail);
            }
        }
        drop(member);
        next_tick(LOOK_INTERVAL).await;
    }
}

/// Whether this namenode's certificate is of a cluster that has been formed. A second cluster under the same authority would
/// serve an empty namespace, and accept revoked certificates.
pub fn is_founded(config: &Config) -> bool {
    match config.authority.as_ref().filter(|dir| dir.exists()) {
        Some(dir) => dir.join(adoption::TAKEN_OVER).exists(),
        None => config.tls.as_ref().is_some_and(|dir| dir.join(NAMENODES).exists()),
    }
}

async fn adopt(member: &Member, tls: &Tls, dir: &Path) -> Result<(), Error> {
    store(member, adoption::adopt(dir, &read_certificate(tls.dir())?, member.clock.now_ns())?, None).await
}

fn read_certificate(dir: &Path) -> Result<Certificate, Error> {
    let path = dir.join(CERTIFICATE);
    Certificate::first(
        &std::fs::read(&path)
            .map_err(|error| ErrorCode::Io.because(format!("{}: {error}", path.display())))?,
    )
}

/// Replaces the certificate in `dir` if it is not valid now, by the authority in the store of the namenode, which does not run
/// yet. Otherwise a cluster that was switched off for long could elect no leader to renew it.
pub fn reissue_expired(config: &Config, dir: &Path) -> Result<(), Error> {
    let (now_ns, path) = (config.host.clock.now_ns(), config.dir.join(STORE));
    let expired = read_certificate(dir).ok().filter(|own| !is_current(&own.issued, now_ns) && path.exists());
    let Some(own) = expired else { return Ok(()) };
    let new = read_stopped(config, |view| renewal::reissue(view, &own, now_ns))?;
    disk::replace(&*config.disk, &dir.join(CERTIFICATE), new.as_bytes()).map_err(failed)?;
    tracing::warn!(dir = %dir.display(), "certificate replaced from the authority in the store: it was not valid at this time");
    Ok(())
}

/// Replaces the certificate in `dir` by one for `addresses`, from the store of the only namenode, which does not run.
pub fn reissue_moved(config: &Config, dir: &Path, addresses: &[String]) -> Result<(), Error> {
    let mut own = read_certificate(dir)?;
    own.addresses = enrollment::checked_addresses(addresses)?;
    let new = read_stopped(config, |view| {
        if StoredGroup::of(view).map_err(failed)?.members.len() > 1 {
            return Err(ErrorCode::Invalid.because("this namenode is not the only one of its group"));
        }
        renewal::reissue(view, &own, config.host.clock.now_ns())
    })?;
    disk::replace(&*config.disk, &dir.join(CERTIFICATE), new.as_bytes()).map_err(failed)
}

/// Returns the first certificates for the machine of a namenode that was restored, and does not run yet.
pub fn enroll_restored(config: &Config, request: &EnrollRequest) -> Result<CertificateReply, Error> {
    read_stopped(config, |view| {
        let members = Vec::from_iter(StoredGroup::of(view).map_err(failed)?.members.into_values());
        if !members.contains(&config.advertise) {
            let (known, own) = (members.join(" or "), &config.advertise);
            let why = format!("it is of a namenode at {known}, not {own}; give --address and --port");
            return Err(ErrorCode::Invalid.because(why));
        }
        enrollment::enroll_restored(view, request, config.host.clock.now_ns())
    })
}

fn read_stopped<T>(config: &Config, read: impl Fn(&dyn View) -> Result<T, Error>) -> Result<T, Error> {
    let _lock = lock_directory(&*config.disk, &config.dir)?;
    let store =
        RedbStore::open(&config.dir.join(STORE), config.cache_bytes, config.disk.clone()).map_err(failed)?;
    let mut found = Err(ErrorCode::Unavailable.into());
    let done = store.read(&mut |view| {
        found = read(view);
        Ok(())
    });
    done.map_err(failed).and(found)
}

fn failed(error: impl ToString) -> Error {
    ErrorCode::Io.because(error.to_string())
}
