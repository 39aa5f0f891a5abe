//! Clients behind slow links and slow name servers.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cairn_engine::Config;
use cairn_host::Env;
use cairn_host::net::{Listener, Lookup, Network, Resolver, Stream};
use futures::FutureExt;
use futures::future::BoxFuture;

use super::Outcome;
use super::actor::{Actor, new_file};
use crate::client::config;
use crate::cluster::stage::Stage;
use crate::machine::Id;
use crate::plan::SCRIPTED_CHUNK_BYTES;

const FILE_BYTES: u64 = 4 * SCRIPTED_CHUNK_BYTES;

pub async fn a_slow_distant_link_carries_each_byte_once(stage: &Stage) -> Outcome {
    let (place, env) = stage.new_place();
    stage.delay(&[place], &stage.servers(), 300);
    stage.delay(&stage.servers(), &[place], 300);
    // A chunk takes 5 s, which is longer than the read timeout.
    for &datanode in &stage.datanodes {
        stage.net.throttle(datanode, place, SCRIPTED_CHUNK_BYTES / 5);
    }

    read_and_write(stage, place, env).await?;
    let received = stage.net.throttled_bytes();
    ensure!((FILE_BYTES..=FILE_BYTES * 11 / 10).contains(&received), "{received} bytes for {FILE_BYTES}");
    Ok(())
}

pub async fn a_client_works_with_slow_name_resolution(stage: &Stage) -> Outcome {
    let (place, mut env) = stage.new_place();
    env.network =
        Arc::new(SlowNames { network: env.network.clone(), resolver: Arc::new(Resolver::new(slow_lookup)) });
    read_and_write(stage, place, env).await
}

/// Has a client at `place`, with the default timeouts, exchange files with a near one.
async fn read_and_write(stage: &Stage, place: Id, env: Env) -> Outcome {
    let near = Actor::new(stage).await?;
    near.write(new_file("old", 3, 0), FILE_BYTES).await?;

    let Config { operation_timeout, read_timeout, stall_timeout, lane_idle, .. } = Config::default();
    let usual = config("far", &stage.addresses, env);
    let far = Actor::with_config(
        place,
        Config { operation_timeout, read_timeout, stall_timeout, lane_idle, ..usual },
    )
    .await?;
    far.verify("old", FILE_BYTES).await?;
    far.write(new_file("new", 3, 0), 10_000).await?;
    near.verify("new", 10_000).await.map(drop)
}

/// A network in which every address has to be looked up.
#[derive(Debug)]
struct SlowNames {
    network: Arc<dyn Network>,
    resolver: Arc<Resolver>,
}

/// Takes as long as the C library does if the first name server is silent.
fn slow_lookup(address: String) -> Lookup {
    let found: SocketAddr = address.parse().expect("an address of the simulation");
    tokio::time::sleep(Duration::from_secs(5)).map(move |()| Ok(vec![found])).boxed()
}

impl Network for SlowNames {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Stream>> {
        let network = self.network.clone();
        let resolver = self.resolver.clone();
        let address = address.to_owned();
        Box::pin(async move {
            let found = resolver.resolve(&address).await?;
            network.connect(&found[0].to_string()).await
        })
    }

    fn bind(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        self.network.bind(address)
    }
}
