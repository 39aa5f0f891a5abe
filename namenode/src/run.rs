//! Starts a namenode, serves, and stops it.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_host::Env;
use cairn_host::disk::{self, Disk, DiskLock};
use cairn_host::rlimit;
use cairn_host::tls::peer::Kind;
use cairn_host::tls::{self, Tls};
use cairn_ops::http::{self, AllowedHosts, ServerHandle};
use cairn_proto::control::enrollment_server::EnrollmentServer;
use cairn_proto::control::namenode_server::NamenodeServer;
use cairn_proto::control::raft_server::RaftServer;
use cairn_proto::limits::MAX_MESSAGE;
use cairn_proto::{Error, ErrorCode};
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use tokio::sync::watch;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Server;

use crate::api::connection_limit::{Acceptor, ConnectionCounts};
use crate::api::service::NamenodeService;
use crate::authority::{self, EnrollmentService};
use crate::backup::files::{self, BackupFiles};
use crate::backup::{restore, schedules};
use crate::config::Config;
use crate::dashboard::HttpStatus;
use crate::disk_space::DiskSpace;
use crate::disk_watchdog;
use crate::events;
use crate::fatal::FatalSignal;
use crate::identity::{Identity, Phase};
use crate::membership::member::Member;
use crate::membership::node_state::NodeState;
use crate::membership::{bootstrap, replaced};
use crate::raft::{MESSAGE_LIMIT, RaftService};
use crate::raft_thread;

/// Name of the lock file in the directory; one process at a time holds it.
pub(crate) const LOCK: &str = "lock";
/// Maximum number of streams on one connection.
const MAX_STREAMS: u32 = 1024;
/// Number of open connections from which on new ones are spread over all cores, and not served by the Raft thread.
const RAFT_THREAD_CONNECTIONS: usize = 16;
/// Time limit for connections to end, and then for the store to be closed, when the namenode stops.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs a namenode until `shutdown` becomes true (or its sender is dropped), or until a fatal error. After an
/// error the process should end: no more requests are served, and acknowledged changes are on disk.
pub fn run(config: Config, shutdown: watch::Receiver<bool>) -> BoxFuture<'static, Result<(), Error>> {
    // Boxed, so that the servers are compiled with this crate, in parallel with the others.
    Box::pin(async { run_checked(config.checked()?, shutdown).await })
}

/// Like [`run`], with options that [`Config::checked`] would reject, for callers that know their effects.
pub async fn run_checked(mut config: Config, shutdown: watch::Receiver<bool>) -> Result<(), Error> {
    rlimit::raise_limit();
    let tls = enable_tls(&mut config)?;
    let _lock = lock_directory(&*config.disk, &config.dir)?;
    restore::require_finished(&*config.disk, &config.dir)?;
    replaced::require_current(&*config.disk, &config.dir)?;
    // Before the first write to the directory.
    let space = DiskSpace::open(config.disk.clone(), &config.dir, config.log_segment_bytes)
        .with_encryption(config.encryption());
    config.disk = space.disk();
    if let Some(tls) = &tls {
        tls.keep_revocations(&config.dir).map_err(|error| ErrorCode::Invalid.because(error.to_string()))?;
    }
    let listener = config.host.network.bind(config.listen).await.map_err(|error| {
        ErrorCode::Unavailable.because(format!("listening on {}: {error}", config.listen))
    })?;
    let node_state = Arc::new(NodeState::default());
    if let Some(identity) = Identity::load(&*config.disk, &config.dir)? {
        node_state.set_identity(identity);
    }
    let acceptor = Acceptor::new(listener, config.max_connections);
    let _http = match config.http {
        Some(address) => Some(start_http(address, &config, tls, &node_state, acceptor.counts()).await?),
        None => None,
    };
    let alarm = FatalSignal::default();
    let (closing, closed) = watch::channel(false);
    let mut server = cairn_host::spawn(serve(node_state.clone(), config.host.clone(), acceptor, closed));
    let stopped = stop_requested(shutdown);
    let replaced = replaced::watch(&config, &node_state);
    tokio::pin!(stopped, replaced);

    let result = tokio::select! {
        result = join_group(&config, &node_state, space, &alarm) => result,
        () = &mut stopped => Ok(false),
        error = &mut replaced => Err(error),
        ended = &mut server => Err(server_error(ended)),
    };
    let result = match result {
        Ok(true) => tokio::select! {
            () = &mut stopped => Ok(()),
            error = &mut replaced => Err(error),
            why = alarm.raised() => Err(ErrorCode::Io.because(why)),
            ended = &mut server => Err(server_error(ended)),
        },
        Ok(false) => Ok(()),
        Err(error) => Err(error),
    };

    alarm.disarm();
    closing.send_replace(true);
    let mut store_closed = None;
    if let Some(member) = node_state.clear_member() {
        if disk_watchdog::within(member.stop(), disk_watchdog::CHECK_INTERVAL).await.is_none() {
            tracing::warn!(
                "disk not responding at shutdown; the Raft log has the latest changes of the store"
            );
            // Dropping the last handle of the log waits for its writer, and this process has to end.
            std::mem::forget(member);
        } else if result.is_ok() {
            store_closed = member.store.keep_cache_at_close();
        }
    }
    if !server.is_finished() && tokio::time::timeout(CLOSE_TIMEOUT, &mut server).await.is_err() {
        server.abort();
    }
    // Tasks on other threads may have the last handles of the store.
    if let Some(closed) = store_closed
        && tokio::time::timeout(CLOSE_TIMEOUT, closed).await.is_err()
    {
        tracing::info!("the store is still in use at shutdown; the next start reads it from the disk again");
    }
    result
}

/// Serves metrics and the dashboard.
async fn start_http(
    address: SocketAddr,
    config: &Config,
    tls: Option<Tls>,
    node_state: &Arc<NodeState>,
    counts: ConnectionCounts,
) -> Result<ServerHandle, Error> {
    let names = config.http_allowed_hosts.iter().chain([&config.advertise]);
    let names = AllowedHosts::new(names.map(String::as_str));
    let status = HttpStatus::new(config, node_state.clone(), counts);
    http::start(address, names, tls, Arc::new(status))
        .await
        .map_err(|error| ErrorCode::Unavailable.because(error))
}

/// Enables TLS on the network, if there is a certificate.
fn enable_tls(config: &mut Config) -> Result<Option<Tls>, Error> {
    let Some(dir) = &config.tls else {
        tls::warn_insecure();
        return Ok(None);
    };
    let tls = Tls::load(dir).map_err(|error| ErrorCode::Invalid.because(error.to_string()))?;
    let own = tls.own();
    if !matches!(&own.kind, Kind::Node(roles) if roles.namenode) {
        let detail = format!("{}: the certificate of {own} is not a namenode's", dir.display());
        return Err(ErrorCode::Invalid.because(detail));
    }
    config.host = config.host.clone().under(tls.clone());
    Ok(Some(tls))
}

/// Creates a namenode's directory if it is missing, and locks it against other processes.
pub(crate) fn lock_directory(disk: &dyn Disk, path: &Path) -> Result<Box<dyn DiskLock>, Error> {
    let dir = path.display();
    disk::create_dirs(disk, path).map_err(|error| ErrorCode::Io.because(format!("{dir}: {error}")))?;
    disk.lock(&path.join(LOCK)).map_err(|error| match error.kind() {
        std::io::ErrorKind::WouldBlock => {
            ErrorCode::Unavailable.because(format!("{dir}: {error}; stop the namenode that runs there"))
        }
        std::io::ErrorKind::PermissionDenied => ErrorCode::PermissionDenied
            .because(format!("{dir} must belong, with all in it, to the user that this runs as (chown -R)")),
        _ => ErrorCode::Io.because(format!("{dir}: {error}")),
    })
}

async fn stop_requested(mut shutdown: watch::Receiver<bool>) {
    // A dropped sender counts as a request to stop.
    let _ = shutdown.wait_for(|&requested| requested).await;
}

/// Makes the namenode a member of its group.
async fn join_group(
    config: &Config,
    node_state: &NodeState,
    space: DiskSpace,
    alarm: &FatalSignal,
) -> Result<bool, Error> {
    let known = node_state.identity().filter(|identity| identity.phase != Phase::Awaiting);
    let mut identity = match known {
        Some(identity) => identity,
        None => bootstrap::join_or_form(config, node_state).await?,
    };
    let member = Member::start(config, &mut identity, space, alarm.clone()).await?;
    let backup_dir = config.backup_dir.clone().unwrap_or_else(|| config.dir.join(files::DEFAULT_DIR));
    let backups = BackupFiles::new(backup_dir, &identity.cluster_id, identity.id);
    node_state.set_identity(identity);
    // They end with the member.
    let running = schedules::propose_runs(Arc::downgrade(&member), node_state.recalls.clone());
    alarm.spawn("the task that runs the schedules", running);
    alarm.spawn("the task that writes backups", schedules::write_backups(Arc::downgrade(&member), backups));
    alarm.spawn("the task that records events", events::keep(Arc::downgrade(&member)));
    if let Some(tls) = config.host.tls.clone() {
        let imports = Arc::clone(&node_state.imports_authority);
        imports.store(config.authority.is_some(), Ordering::Release);
        let keeping = authority::keep(Arc::downgrade(&member), tls, config.authority.clone(), imports);
        alarm.spawn("the task that takes over the authority", keeping);
    }
    node_state.set_member(member);
    Ok(true)
}

async fn serve(
    node_state: Arc<NodeState>,
    host: Env,
    acceptor: Acceptor,
    mut closed: watch::Receiver<bool>,
) -> Result<(), tonic::transport::Error> {
    let namenode = NamenodeServer::new(NamenodeService::new(node_state.clone(), &host, closed.clone()))
        .max_decoding_message_size(MAX_MESSAGE)
        .max_encoding_message_size(2 * MAX_MESSAGE);
    let enrollment = EnrollmentServer::new(EnrollmentService::new(node_state.clone(), host.clock.clone()))
        .max_decoding_message_size(authority::MAX_REQUEST);
    let raft = RaftServer::new(RaftService::new(node_state, closed.clone()))
        .max_decoding_message_size(MESSAGE_LIMIT)
        .max_encoding_message_size(MESSAGE_LIMIT);

    // The server accepts many connections in one poll, and the runtime for them is chosen between polls.
    let counts = acceptor.counts();
    let incoming = stream::unfold(acceptor, |mut acceptor| async move {
        if acceptor.counts().open() == RAFT_THREAD_CONNECTIONS {
            tokio::task::yield_now().await;
        }
        acceptor.next().await.map(|connection| (connection, acceptor))
    });

    let serving = Server::builder()
        .http2_keepalive_interval(Some(cairn_host::net::PING_INTERVAL * 2))
        .http2_keepalive_timeout(Some(cairn_host::net::PING_TIMEOUT))
        .max_concurrent_streams(MAX_STREAMS)
        .initial_stream_window_size(4 << 20)
        .initial_connection_window_size(8 << 20)
        .add_service(InterceptedService::new(namenode, authority::known_only))
        .add_service(InterceptedService::new(raft, authority::known_only))
        .add_service(enrollment)
        .serve_with_incoming_shutdown(incoming, async move {
            // A dropped sender counts as closing.
            let _ = closed.wait_for(|&closed| closed).await;
        });
    raft_thread::enter_while(move || counts.open() < RAFT_THREAD_CONNECTIONS, serving).await
}

fn server_error(ended: Result<Result<(), tonic::transport::Error>, tokio::task::JoinError>) -> Error {
    let what = match ended {
        Ok(Ok(())) => "it ended by itself".to_owned(),
        Ok(Err(error)) => error.to_string(),
        Err(error) => error.to_string(),
    };
    ErrorCode::Io.because(format!("the server failed: {what}"))
}
