//! The processes of one mount, which run the shipped code, and their keeper.

use std::fs::File;
use std::io;
use std::os::fd::{BorrowedFd, FromRawFd};
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use cairn_engine::{Cluster, Config, Recovery};
use cairn_fuse::{Inheritance, Kernel, MountOptions, PolledMount};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::kernel::{Linux, Opcode, fields};
use crate::client::config;
use crate::cluster::stage::Stage;
use crate::machine::{Id, STEP_NS, now};
use crate::network::Net;
use crate::nodes::fiber;
use crate::scenarios::{Outcome, pause};
use crate::{event, libc_override};

const NOTIFY_INVAL_INODE: i32 = 2;
const NOTIFY_STORE: i32 = 4;
const NOTIFY_RESEND: i32 = 7;
/// Longer than any random fault, so that no call fails and takes effect later.
pub const TIMEOUT: Duration = Duration::from_secs(30);
/// The name of the mount that has the option `file_server`.
pub const FILE_SERVER: &str = "server";

/// One process of a mount.
pub struct Process {
    pub name: &'static str,
    pub place: Id,
    pub linux: Arc<Linux>,
    settings: Settings,
    net: Net,
    servers: Vec<Id>,
    life: Mutex<Life>,
    to_leave: Notify,
}

/// How a mount differs from the usual one.
#[derive(Clone, Copy)]
pub struct Settings {
    pub configure: fn(&mut Config),
    pub recovery: Recovery,
}

#[derive(Default)]
struct Life {
    ledger: Option<File>,
    is_serving: bool,
    is_dead: bool,
    /// Number of replies after which it is killed, in place of the next one.
    replies_left: Option<u64>,
}

/// Returns the name of a mount's sessions, by which the leader keeps them beyond their lease.
pub fn session_name(mount: &str) -> String {
    format!("cairn-mount@{mount}:1")
}

/// Returns a copy of a file in memory.
fn copy(file: &File) -> io::Result<File> {
    let mut bytes = vec![0; file.metadata()?.len() as usize];
    file.read_exact_at(&mut bytes, 0)?;
    // SAFETY: the name ends with a NUL, and a new descriptor has no other owner.
    let copy = match unsafe { libc::memfd_create(c"ledger".as_ptr(), 0) } {
        ..0 => return Err(io::Error::last_os_error()),
        descriptor => unsafe { File::from_raw_fd(descriptor) },
    };
    copy.write_all_at(&bytes, 0).map(|()| copy)
}

impl Process {
    /// Mounts on a new kernel.
    pub async fn mount(stage: &Stage, name: &'static str) -> Arc<Process> {
        Process::mount_with(stage, name, |_| {}).await
    }

    /// As [`Process::mount`], with changes to the usual configuration.
    pub async fn mount_with(stage: &Stage, name: &'static str, configure: fn(&mut Config)) -> Arc<Process> {
        Process::mount_as(stage, name, Settings { configure, recovery: Recovery::Soft }).await
    }

    /// As [`Process::mount_with`], for a mount that may be hard.
    pub async fn mount_as(stage: &Stage, name: &'static str, settings: Settings) -> Arc<Process> {
        let linux = Arc::<Linux>::default();
        let offer = fields(&[], &[7, 47, 0, u32::MAX, u32::MAX]);
        let init = linux.queue.lock().push(0, Opcode::Init, 0, &[&offer]);
        let process = Process::start(stage, name, settings, linux, None);
        process.until_serving().await;
        process.linux.queue.lock().finish_init(init);
        process
    }

    /// Kills the process, unless it has ended, and starts the next one.
    pub async fn successor(&self, stage: &Stage) -> Arc<Process> {
        self.kill();
        stage.end(self.place).await;
        Process::start(stage, self.name, self.settings, self.linux.clone(), self.life.lock().ledger.take())
    }

    /// Has a client begin to take over from this process, which has left, and stop once its session is in the ledger.
    pub async fn begin_takeover(self: &Arc<Self>, client: &Cluster) -> Outcome {
        let ledger = self.life.lock().ledger.as_ref().expect("a ledger").try_clone()?;
        let inheritance = Inheritance::new(Device(self.clone()), ledger.try_clone()?)?;
        let length = || ledger.metadata().expect("a file in memory").len();
        let before = length();
        tokio::select! {
            biased;
            _ = inheritance.claim(client) => Err(io::Error::other("the takeover has not recorded its session").into()),
            () = super::kernel::until(|| (length() != before).then_some(())) => Ok(()),
        }
    }

    fn start(
        stage: &Stage,
        name: &'static str,
        settings: Settings,
        linux: Arc<Linux>,
        ledger: Option<File>,
    ) -> Arc<Process> {
        let (place, env) = stage.new_place();
        let usual = config(&session_name(name), &stage.addresses, env);
        let mut config =
            Config { delegate: true, delegate_existing: true, operation_timeout: TIMEOUT, ..usual };
        (settings.configure)(&mut config);
        let (net, life) = (stage.net.clone(), Mutex::new(Life { ledger, ..Life::default() }));
        let process = Arc::new(Process {
            name,
            place,
            linux,
            settings,
            net,
            servers: stage.servers(),
            life,
            to_leave: Notify::new(),
        });
        let running = process.clone();
        stage.spawn(place, name, async move { running.run(config).await.expect("a mount goes on") });
        process
    }

    /// Ends the process at this instant. Its code runs until its runtime is dropped, but reaches neither the kernel, the
    /// network nor the successor's ledger.
    pub fn kill(&self) {
        let mut life = self.life.lock();
        if !std::mem::replace(&mut life.is_dead, true) {
            event!("fault: the process of {} ends", self.name);
            life.ledger = life.ledger.as_ref().map(|ledger| copy(ledger).expect("memory for a ledger"));
            self.net.disconnect(self.place);
            self.servers.iter().for_each(|&server| self.net.cut(self.place, server));
        }
    }

    /// Kills the process between the execution of a request and its reply, if so many more come soon.
    pub async fn kill_after(&self, replies: u64) {
        self.life.lock().replies_left = Some(replies);
        let _ = tokio::time::timeout(Duration::from_secs(1), self.until(|life| life.is_dead)).await;
    }

    /// Has the process end in good order. Returns whether it has.
    pub async fn leave(&self) -> bool {
        self.life.lock().is_serving = false;
        self.to_leave.notify_one();
        self.until(|life| life.is_dead || life.is_serving).await;
        self.is_dead()
    }

    pub async fn until_serving(&self) {
        self.until(|life| life.is_serving).await;
    }

    async fn until(&self, holds: fn(&Life) -> bool) {
        while !holds(&self.life.lock()) {
            pause(10).await;
        }
    }

    fn is_dead(&self) -> bool {
        self.life.lock().is_dead
    }

    async fn run(self: Arc<Self>, config: Config) -> Outcome {
        libc_override::advance_monotonic(now());
        let options =
            MountOptions { file_server: Some(self.name == FILE_SERVER), ..MountOptions::new(self.name) };
        let device = Device(self.clone());
        let ledger = self.life.lock().ledger.as_ref().map(File::try_clone).transpose()?;
        let mount = if let Some(ledger) = ledger {
            let (inheritance, cluster) = (Inheritance::new(device, ledger)?, Cluster::connect(config).await?);
            cluster.set_recovery(self.settings.recovery);
            let claim = loop {
                match inheritance.claim(&cluster).await {
                    Ok(claim) => break claim,
                    Err(error) => event!("not resumed yet: {error}"),
                }
                pause(1_000).await;
            };
            PolledMount::resume(inheritance, cluster, options, claim)
        } else {
            let cluster = Cluster::connect(config).await?;
            cluster.open_session().await?;
            cluster.set_recovery(self.settings.recovery);
            let mount = PolledMount::new(cluster, options, device).await?;
            self.life.lock().ledger = Some(mount.ledger()?);
            mount
        };
        tokio::join!(self.serve(&mount), self.leave_on_request(&mount)).0
    }

    async fn serve(&self, mount: &PolledMount) -> Outcome {
        let mut buffer = vec![0; 8 << 10];
        while !self.is_dead() {
            libc_override::advance_monotonic(now());
            self.linux.run_threads();
            while mount.poll(&mut buffer)? {}
            let _ = tokio::time::timeout(Duration::from_nanos(STEP_NS), self.linux.changed.notified()).await;
        }
        Ok(())
    }

    async fn leave_on_request(&self, mount: &PolledMount) {
        loop {
            self.life.lock().is_serving = true;
            self.to_leave.notified().await;
            match mount.leave().await {
                Ok(_leaving) => return self.kill(),
                Err(error) => event!("not restarted: {error}"),
            }
        }
    }
}

/// A process's descriptor of `/dev/fuse`.
struct Device(Arc<Process>);

impl Device {
    fn notify(&self, code: i32, mut body: &[u8]) {
        let linux = &self.0.linux;
        if code == NOTIFY_RESEND {
            return linux.queue.lock().resend();
        }
        let (node, offset, length) = (body.get_u64_ne(), body.get_u64_ne(), body.get_u64_ne());
        linux.inode(node).invalidate_attributes();
        let end = if length == 0 { u64::MAX } else { offset + length };
        let done = match code {
            NOTIFY_INVAL_INODE if (offset as i64) < 0 => return,
            NOTIFY_INVAL_INODE => linux.spawn(async move |linux| linux.drop_pages(node, offset..end).await),
            NOTIFY_STORE => linux.spawn(async move |linux| {
                let _lock = linux.lock_page(node, offset).await;
                let mut inode = linux.inode(node);
                inode.size = inode.size.max(end);
            }),
            _ => panic!("the model lacks notification {code}"),
        };
        let _ = fiber::block_on(done);
    }
}

impl Kernel for Device {
    fn receive(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut queue = self.0.linux.queue.lock();
        let message = if self.0.is_dead() { None } else { queue.read() };
        let message = message.ok_or(io::Error::from_raw_os_error(libc::EAGAIN))?;
        buffer[..message.len()].copy_from_slice(&message);
        Ok(message.len())
    }

    fn send(&self, header: &[u8], body: &[u8]) -> io::Result<()> {
        let (process, status, unique) = (&self.0, (&header[4..]).get_i32_ne(), (&header[8..]).get_u64_ne());
        let left = process.life.lock().replies_left;
        match left.filter(|_| unique != 0) {
            Some(0) => process.kill(),
            Some(left) => process.life.lock().replies_left = Some(left - 1),
            None => {}
        }
        if process.is_dead() {
            return Err(io::Error::from_raw_os_error(libc::ENODEV));
        }
        let result = if status < 0 { Err(-status) } else { Ok(Bytes::copy_from_slice(body)) };
        if unique == 0 {
            self.notify(status, body);
        } else if !process.linux.queue.lock().answer(unique, result) {
            return Err(io::Error::from_raw_os_error(libc::ENOENT));
        }
        process.linux.changed.notify_one();
        Ok(())
    }

    fn send_with_fault(&self, header: &[u8], body: &[u8]) -> io::Result<()> {
        self.send(header, body).and(Err(io::Error::from_raw_os_error(libc::EFAULT)))
    }

    fn spawn_notifier(&self, work: Box<dyn FnOnce() + Send>) {
        fiber::spawn(work);
    }

    fn has_requests(&self) -> bool {
        !self.0.linux.queue.lock().unread.is_empty()
    }

    fn is_disconnected(&self) -> bool {
        false
    }

    fn file(&self) -> Option<BorrowedFd<'_>> {
        None
    }
}
