//! What the long-running roles share: their runtime, log filter, traces and shutdown.

use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use cairn_host::sd_notify;
use cairn_ops::trace;
use tokio::sync::watch;

use crate::config::TraceSection;
use crate::exit::{self, Usage};
use crate::signals::Signals;

/// Time for which a mount that is stopped goes on serving the programs that use it.
pub const STOP_GRACE: Duration = Duration::from_secs(20);

/// Default log filter of the roles. The Raft library would log every message, the one for S3 every mistake of a client.
pub const DEFAULT_LOG_FILTER: &str = "info,openraft=error,s3s=off";

/// Returns a channel that becomes true at the first SIGTERM, SIGINT or SIGHUP. A second SIGTERM or SIGINT ends
/// the process at once.
pub fn shutdown() -> Result<watch::Receiver<bool>> {
    Ok(shutdown_by(Signals::listen()?, std::future::pending(), async {}))
}

/// As [`shutdown`], also when `asked` is ready. That does not count as a signal: both may have one cause. The exit at the
/// second signal waits for `before_exit`.
pub fn shutdown_by(
    mut signals: Signals,
    asked: impl Future<Output = ()> + Send + 'static,
    before_exit: impl Future<Output = ()> + Send + 'static,
) -> watch::Receiver<bool> {
    let (send, receive) = watch::channel(false);
    cairn_host::spawn(async move {
        let was_asked = tokio::select! {
            _ = signals.recv() => false,
            () = asked => true,
        };
        tracing::info!("shutting down; signal again to exit immediately");
        sd_notify::stopping();
        let _ = send.send(true);
        if was_asked {
            signals.recv().await;
        }
        signals.insisted().await;
        before_exit.await;
        tracing::warn!("second signal: exiting immediately");
        std::process::exit(i32::from(exit::FAILED));
    });
    receive
}

/// Does `work` in a new runtime. Tasks that are left, such as a blocked read of stdin or the open files of a detached mount,
/// do not keep the process from ending.
pub fn block_on<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime = tokio::runtime::Runtime::new().context("cannot start the runtime")?;
    let result = runtime.block_on(work);
    runtime.shutdown_background();
    result
}

/// Overrides a key of the configuration with its argument, if that was given.
pub fn set<T>(key: &mut T, argument: Option<T>) {
    if let Some(value) = argument {
        *key = value;
    }
}

/// As [`set`], for an argument that may be repeated.
pub fn set_list<T>(key: &mut Vec<T>, arguments: Vec<T>) {
    set(key, Some(arguments).filter(|list| !list.is_empty()));
}

/// Starts tracing as the file says.
pub fn start_tracing(section: &TraceSection, service: &str, instance: &str) -> Result<()> {
    trace::start(&section.tracing(), service, instance)
        .map_err(|why| anyhow!(Usage(format!("[trace] {why}"))))
}
