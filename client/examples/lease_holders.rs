//! Measures changes in a directory on which many sessions have leases: `lease_holders HOST:PORT HOLDERS [FROZEN]`.
//!
//! Each holder looks at the directory five times a second, as a mount whose programs wait for a file. `FROZEN` more
//! sessions look just before each change, and then answer nothing. The program needs a cluster without TLS, and leaves
//! the directory `/lease-holders-PID` behind.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use cairn_client::filesystem::Location;
use cairn_client::{Config, FileSystem, Result, User};
use cairn_host::Env;
use cairn_host::net::{Listener, Network, RealNetwork, Stream};
use futures::future::{BoxFuture, try_join_all};
use futures::{FutureExt, StreamExt, TryFutureExt, TryStreamExt, stream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::runtime::{Builder, Runtime};
use tokio::time::sleep;

const CHANGES: usize = 9;
const LOOK_INTERVAL: Duration = Duration::from_millis(200);
/// Time between changes, in which all holders get their leases back.
const PAUSE: Duration = Duration::from_millis(500);

/// Reads that brought bytes from the leader, and writes to it.
static MESSAGES: AtomicU64 = AtomicU64::new(0);

/// A network or a connection that counts [`MESSAGES`].
#[derive(Debug)]
struct Counted<T>(T);

impl Network for Counted<RealNetwork> {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Stream>> {
        self.0.connect(address).map_ok(|stream| Box::new(Counted(stream)) as Stream).boxed()
    }

    fn bind(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        self.0.bind(address)
    }
}

fn count<T>(call: Poll<T>) -> Poll<T> {
    MESSAGES.fetch_add(call.is_ready().into(), Ordering::Relaxed);
    call
}

impl AsyncRead for Counted<Stream> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context, into: &mut ReadBuf) -> Poll<io::Result<()>> {
        count(Pin::new(&mut self.0).poll_read(cx, into))
    }
}

impl AsyncWrite for Counted<Stream> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context, bytes: &[u8]) -> Poll<io::Result<usize>> {
        count(Pin::new(&mut self.0).poll_write(cx, bytes))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

fn directory_name() -> String {
    format!("lease-holders-{}", std::process::id())
}

async fn connect(namenode: &str, sessions: usize) -> Result<Vec<FileSystem>> {
    let one = |_| async {
        let machine = Env { network: Arc::new(Counted(RealNetwork)), ..Env::default() };
        let config = Config { namenodes: vec![namenode.into()], leases: true, machine, ..Config::default() };
        let files = FileSystem::connect(config, &User::root()).await?;
        // Leases need a session, which a change opens.
        files.create_dir_all(directory_name()).await?;
        Ok(files)
    };
    stream::iter(0..sessions).map(one).buffer_unordered(32).try_collect().await
}

fn main() -> std::result::Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (namenode, holders, frozen) = match &arguments[..] {
        [namenode, holders] => (namenode, holders.parse()?, 0),
        [namenode, holders, frozen] => (namenode, holders.parse()?, frozen.parse()?),
        _ => return Err("usage: lease_holders HOST:PORT HOLDERS [FROZEN]".into()),
    };
    cairn_host::rlimit::raise_limit();
    // The last two run only within `block_on`, so the sessions of `freezer` are frozen at all other times.
    let on_demand = || Builder::new_current_thread().enable_all().build();
    let (background, own, freezer) = (Runtime::new()?, on_demand()?, on_demand()?);
    let awake = background.block_on(connect(namenode, holders))?;
    let asleep = freezer.block_on(connect(namenode, frozen))?;
    let writer = own.block_on(connect(namenode, 1))?.remove(0);
    let directory = own.block_on(writer.metadata(directory_name()))?;
    for (number, holder) in awake.iter().cloned().enumerate() {
        background.spawn(async move {
            sleep(LOOK_INTERVAL * number as u32 / holders as u32).await;
            loop {
                if let Err(error) = holder.symlink_metadata(&directory).await {
                    eprintln!("look at the directory failed: {error}");
                }
                sleep(LOOK_INTERVAL).await;
            }
        });
    }
    let (mut times, mut messages) = (Vec::new(), 0);
    for change in 0..CHANGES {
        freezer.block_on(async {
            sleep(PAUSE).await;
            try_join_all(asleep.iter().map(|holder| holder.symlink_metadata(&directory))).await
        })?;
        let (began, before) = (Instant::now(), MESSAGES.load(Ordering::Relaxed));
        own.block_on(writer.create_dir(Location::from(&directory).join(change.to_string())))?;
        times.push(began.elapsed());
        messages += MESSAGES.load(Ordering::Relaxed) - before;
    }
    times.sort();
    let (median, longest, messages) = (times[CHANGES / 2], times[CHANGES - 1], messages / CHANGES as u64);
    println!(
        "{holders} holders, {frozen} frozen: median {median:.0?}, longest {longest:.0?}, {messages} messages meanwhile"
    );
    background.block_on(try_join_all(awake.iter().map(FileSystem::close)))?;
    freezer.block_on(try_join_all(asleep.iter().map(FileSystem::close)))?;
    Ok(own.block_on(writer.close())?)
}
