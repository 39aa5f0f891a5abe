//! Ports for a local cluster.

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Result, bail};
use cairn_cli::exit::Usage;
use cairn_proto::sort::SharedSort;
use socket2::{Domain, Socket, Type};

/// Ports to choose from, below the range from which the kernel picks ports for outgoing connections: one of
/// those could take a port between its choice here and its use.
const RANGE: std::ops::Range<u16> = 10_000..30_000;
const ATTEMPTS: usize = 10_000;

/// Chosen addresses on the loopback interface. Free ports stay reserved until this is dropped.
pub struct ReservedPorts {
    /// The addresses, as many as requested.
    pub addresses: Vec<String>,
    _held: Vec<Socket>,
}

/// Chooses `count` addresses on the loopback interface: free ones, or those from port `base` on.
pub fn choose(count: usize, base: u16) -> Result<ReservedPorts> {
    if base != 0 {
        let end = usize::from(base) + count;
        if end > usize::from(u16::MAX) + 1 {
            bail!(Usage(format!("{count} ports from {base} on do not fit")));
        }
        let addresses = (0..count).map(|index| address(base + index as u16)).collect();
        return Ok(ReservedPorts { addresses, _held: Vec::new() });
    }
    let mut held = Vec::new();
    let mut addresses: Vec<String> = Vec::new();
    for _ in 0..ATTEMPTS {
        if held.len() == count {
            // Namenodes get their IDs in the order of their addresses, so that `nn2` becomes namenode 2.
            addresses.shared_sort();
            return Ok(ReservedPorts { addresses, _held: held });
        }
        // At random, so that clusters that start together do not try the same ports in the same order.
        let port = rand::random_range(RANGE);
        if let Ok(socket) = reserve(port) {
            held.push(socket);
            addresses.push(address(port));
        }
    }
    bail!("no {count} free ports between {} and {}", RANGE.start, RANGE.end);
}

/// Reserves a free port against other callers of this function, while a node can listen there: the standard
/// library and tokio set SO_REUSEADDR on a listener, and Linux lets it share the port with sockets that do so
/// too and do not listen.
fn reserve(port: u16) -> std::io::Result<Socket> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into())?;
    socket.set_reuse_address(true)?;
    Ok(socket)
}

fn address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn chosen_ports_are_free_for_their_nodes_only() {
        let chosen = choose(8, 0).unwrap();
        let port = |address: &String| address.rsplit_once(':').unwrap().1.parse::<u16>().unwrap();
        for address in &chosen.addresses {
            assert!(reserve(port(address)).is_err(), "{address} is chosen twice");
            let listener = TcpListener::bind(address.as_str()).expect("a node can listen");
            drop(TcpStream::connect(address.as_str()).expect("a node is reached"));
            drop(listener.accept().unwrap());
        }
    }

    #[test]
    fn ports_from_a_base_are_in_order() {
        assert_eq!(choose(2, 7000).unwrap().addresses, ["127.0.0.1:7000", "127.0.0.1:7001"]);
        assert_eq!(choose(2, 65534).unwrap().addresses, ["127.0.0.1:65534", "127.0.0.1:65535"]);
        assert!(choose(3, 65534).is_err());
    }
}
