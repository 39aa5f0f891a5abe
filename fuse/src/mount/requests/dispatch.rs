//! Executes requests: at once if possible, and on the runtime if they have to wait.
//!
//! Passing every request to another thread costs a third of a mount's throughput, so each is begun in the
//! session thread that read it. Requests that only need a cache or a buffer are answered there. A request
//! that has to wait has sent its message by then, and continues on the runtime.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker};
use std::time::Instant;

use bytes::Bytes;
use cairn_engine::write_back::Request;
use cairn_host::trace;
use tokio::runtime::Handle;

use super::execute::{execute, is_unrepeatable, kind_of};
use crate::callers::interrupts::{RequestGuard, RequestKind, Signal};
use crate::device::reply::Reply;
use crate::device::request::{Header, OP_NAMES, Operation};
use crate::device::{REQUEST_BYTES, Received};
use crate::kernel_cache::Event;
use crate::mount::state::MountState;
use crate::quirks::ganesha::errors::for_ganesha;

/// A request that is not answered yet. If it is dropped, as by a panic, the program gets `EIO`.
struct Unanswered {
    mount: Arc<MountState>,
    header: Header,
    since: Instant,
    result: Result<Reply, i32>,
    /// Of a request that waits for a lock: the message, with which it can be begun again, and its signal.
    lock_wait: Option<(Bytes, Arc<Signal>)>,
    /// Keeps the result for a successor until the answer is sent.
    _logged: Option<Request>,
}

impl Unanswered {
    fn answer(&mut self) {
        let result = std::mem::replace(&mut self.result, Ok(Reply::Empty)).map(Reply::encode);
        let mut errno = result.as_ref().err().copied().unwrap_or(0);
        if self.mount.parts.options.ganesha {
            errno =
                for_ganesha(OP_NAMES.get(self.header.opcode as usize).copied().unwrap_or_default(), errno);
        }
        // Before the reply, so that a program finds its own call in the metrics.
        self.mount.parts.requests.metrics.answered(self.header.opcode, errno, self.since.elapsed());
        self.mount.parts.device.answer(self.header.unique, result.as_deref().map_err(|_| errno));
    }
}

impl Drop for Unanswered {
    fn drop(&mut self) {
        match &self.lock_wait {
            Some((message, signal)) if signal.is_passing() && matches!(self.result, Err(libc::EINTR)) => {
                if !self.mount.parts.activity.pass_on(message) {
                    begin_again(&self.mount, &Handle::current(), message);
                }
            }
            _ => self.answer(),
        }
        self.mount.parts.activity.requests(self.lock_wait.is_some()).fetch_sub(1, Ordering::SeqCst);
    }
}

/// Returns a buffer for requests whose pages are present. The kernel faults no page in for a process that has been killed: it
/// would fail the request with `EIO`, and no successor would get it.
fn resident_buffer() -> Vec<u8> {
    // Zeros would be mapped only at their first use.
    let buffer = vec![1; REQUEST_BYTES];
    // SAFETY: the range is allocated. If the limit on locked memory refuses this, the pages can be swapped out.
    unsafe { libc::mlock(buffer.as_ptr().cast(), buffer.len()) };
    buffer
}

/// Serves requests until the file system is unmounted. Several threads do so at once.
pub(crate) fn run(mount: &Arc<MountState>, runtime: &Handle) -> io::Result<()> {
    let (mut buffer, reader) = (resident_buffer(), mount.parts.requests.readers.join());
    loop {
        reader.wait_for_turn();
        match mount.parts.device.receive(&mut buffer)? {
            Received::Request(message) => accept(mount, runtime, message)?,
            Received::Nothing => {}
            Received::Unmounted => return Ok(()),
        }
    }
}

/// Handles one message of the kernel, without waiting.
pub(crate) fn accept(mount: &Arc<MountState>, runtime: &Handle, message: &[u8]) -> io::Result<()> {
    match mount
        .parts
        .device
        .decode(message)
        .ok_or_else(|| io::Error::other("a request of the kernel has no header"))?
    {
        (_, Operation::Forget(nodes)) => {
            for (node, count) in nodes {
                mount.parts.cache.tell(node.inode(), Event::Forgotten(node, count));
                mount.parts.cache.directories.forget(node, count);
            }
        }
        (header, Operation::Interrupt { unique }) => {
            if !mount.parts.requests.interrupts.interrupt(unique) {
                // The kernel sends the interrupt again, unless the request has been answered.
                mount.parts.device.answer(header.unique, Err(libc::EAGAIN));
            }
        }
        (header, operation) => begin(mount, runtime, (header, operation), message),
    }
    Ok(())
}

/// Begins a request whose wait for a lock was ended without an answer.
pub(crate) fn begin_again(mount: &Arc<MountState>, runtime: &Handle, message: &[u8]) {
    if let Some(request) = mount.parts.device.decode(message) {
        begin(mount, runtime, request, message);
    }
}

fn begin(
    mount: &Arc<MountState>,
    runtime: &Handle,
    (header, operation): (Header, Operation),
    message: &[u8],
) {
    let kind = kind_of(&operation);
    let signal = matches!(operation, Operation::SetLock { .. }).then(Arc::<Signal>::default);
    let lock_wait = signal.clone().filter(|_| kind == RequestKind::LockWait);
    let lock_wait = lock_wait.map(|signal| (Bytes::copy_from_slice(message), signal));
    mount.parts.activity.requests(lock_wait.is_some()).fetch_add(1, Ordering::SeqCst);
    if !header.is_resent() && !mount.parts.activity.has_new_requests.load(Ordering::Relaxed) {
        mount.parts.activity.has_new_requests.store(true, Ordering::Relaxed);
    }
    let _logged =
        is_unrepeatable(&operation).then(|| mount.parts.cluster.begin_request(header.number())).flatten();
    let mut request = Unanswered {
        mount: mount.clone(),
        header,
        since: Instant::now(),
        result: Err(libc::EIO),
        lock_wait,
        _logged,
    };
    let read = match operation {
        Operation::Read { offset, size, is_direct, .. } => {
            let end = (!is_direct).then_some(offset.saturating_add(size.into()));
            Some(mount.parts.cache.begin_read(header.node.inode(), end))
        }
        _ => None,
    };
    let executed = {
        let signal = signal.clone();
        // Boxed at once: it has several KiB, which each scope around it would copy.
        Box::pin(async move {
            request.result = execute(&request.mount, header, operation, signal.as_deref()).await;
            drop(request);
            // Only now has the kernel got the reply.
            drop(read);
        })
    };
    let user = header.caller.user().unwrap_or_else(|| rustix::process::geteuid().as_raw());
    serve(runtime, cairn_engine::for_user(user, Request::scope(Some(header.number()), executed)), || {
        Some(mount.parts.requests.interrupts.register(header, kind, signal))
    });
}

/// Runs `request` until it first waits. Then calls `waits`, and runs the rest on the runtime.
fn serve(
    runtime: &Handle,
    request: impl Future<Output = ()> + Send + 'static,
    waits: impl FnOnce() -> Option<RequestGuard>,
) {
    let mut request = Box::pin(trace::RequestId::fresh().scope(request));
    let _entered = runtime.enter();
    // The runtime polls once more in any case, with its own waker, so no wakeup is lost by this one.
    let mut context = Context::from_waker(Waker::noop());
    match catch_unwind(AssertUnwindSafe(|| request.as_mut().poll(&mut context))) {
        Ok(Poll::Ready(())) => {}
        Ok(Poll::Pending) => {
            let guard = waits();
            runtime.spawn(async move {
                request.await;
                drop(guard);
            });
        }
        // The reply answers EIO when it is dropped; the session thread continues with other requests.
        Err(_) => tracing::error!("request failed with an internal error; answered with EIO"),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;

    use super::*;

    #[test]
    fn a_request_that_does_not_wait_ends_in_the_calling_thread() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let (done, when) = mpsc::channel();
        serve(runtime.handle(), async move { done.send(thread::current().id()).unwrap() }, || None);
        assert_eq!(when.try_recv().unwrap(), thread::current().id());
    }

    #[test]
    fn a_request_that_waits_ends_on_the_runtime() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let (go, wait) = tokio::sync::oneshot::channel::<()>();
        let (done, when) = mpsc::channel();
        serve(
            runtime.handle(),
            async move {
                wait.await.unwrap();
                done.send(thread::current().id()).unwrap();
            },
            || None,
        );
        assert!(when.try_recv().is_err());
        go.send(()).unwrap();
        assert_ne!(when.recv().unwrap(), thread::current().id());
    }

    #[test]
    fn a_request_that_panics_affects_no_other() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        serve(runtime.handle(), async { panic!("on purpose") }, || None);
        serve(runtime.handle(), async {}, || None);
    }
}
