//! Finds the process at the other end of a TCP connection on loopback.
//!
//! It asks the kernel for that one socket, by sock_diag(7). `/proc/net/tcp` lists all sockets of the machine, and
//! after tests with thousands of connections, reading it takes longer than a namenode waits for its peers.

use std::fs;
use std::io::{self, Read};
use std::net::{SocketAddr, SocketAddrV4, TcpStream};

use socket2::{Domain, Protocol, Socket, Type};

/// The type of both the request and its answer.
const SOCK_DIAG_BY_FAMILY: u16 = 20;
/// Length of `nlmsghdr` and `inet_diag_req_v2`.
const REQUEST_LENGTH: u32 = 72;
/// Offset of `idiag_inode` behind the start of the answer's `nlmsghdr`.
const INODE_OFFSET: usize = 84;

/// Returns the index of the process in `pids` that has the other end of `connection`.
pub fn find(connection: &TcpStream, pids: &[u32]) -> Option<usize> {
    let (Ok(SocketAddr::V4(other)), Ok(SocketAddr::V4(own))) =
        (connection.peer_addr(), connection.local_addr())
    else {
        return None;
    };
    let socket = format!("socket:[{}]", inode(other, own).expect("sock_diag answers")?);
    pids.iter().position(|pid| {
        let open = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
        open.filter_map(|file| fs::read_link(file.path()).ok())
            .any(|link| link.as_os_str() == socket.as_str())
    })
}

/// Returns the inode of the socket at `from` that is connected to `to`, or `None` if it is gone.
fn inode(from: SocketAddrV4, to: SocketAddrV4) -> io::Result<Option<u32>> {
    let mut request = Vec::new();
    request.extend(REQUEST_LENGTH.to_ne_bytes());
    request.extend(SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    request.extend((libc::NLM_F_REQUEST as u16).to_ne_bytes());
    request.extend([0; 8]); // sequence number and sender
    request.extend([libc::AF_INET as u8, libc::IPPROTO_TCP as u8, 0, 0]);
    request.extend([0xff; 4]); // in any state
    request.extend([from, to].iter().flat_map(|address| address.port().to_be_bytes()));
    for address in [from, to] {
        request.extend(address.ip().octets());
        request.extend([0; 12]); // the rest of an IPv6 address
    }
    request.extend([0; 4]); // on any interface
    request.extend([0xff; 8]); // no cookie

    let protocol = Protocol::from(libc::NETLINK_SOCK_DIAG);
    let mut kernel = Socket::new(Domain::from(libc::AF_NETLINK), Type::DGRAM, Some(protocol))?;
    kernel.send(&request)?;
    let mut answer = [0; 1024];
    let length = kernel.read(&mut answer)?;
    let is_found = answer[4..6] == SOCK_DIAG_BY_FAMILY.to_ne_bytes();
    let inode = answer[..length].get(INODE_OFFSET..).and_then(<[u8]>::first_chunk);
    Ok(inode.filter(|_| is_found).map(|bytes| u32::from_ne_bytes(*bytes)))
}

#[test]
fn the_process_that_connected_is_found() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let _caller = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let (connection, _) = listener.accept().unwrap();
    let parent = std::os::unix::process::parent_id();
    assert_eq!(find(&connection, &[parent, std::process::id()]), Some(1));
    assert_eq!(find(&connection, &[parent]), None);
}
