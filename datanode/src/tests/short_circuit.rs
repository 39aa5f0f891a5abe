//! Short-circuit reads.

use std::io::Write;
use std::os::unix::fs::FileExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::{fs, thread};

use cairn_host::fd_passing;
use cairn_proto::checksum::crc32c;
use cairn_proto::data::{Hello, OpenReplica, Request, Response, request, response};
use cairn_proto::frame::{self, Lengths, PREFIX_BYTES};
use cairn_proto::{Error, ErrorCode};

use super::{CLUSTER, Client, LONG, Node, bytes};
use crate::short_circuit::ShortCircuitServer;

const BLOCK: usize = 64 << 10;

fn open_socket(node: &Node) -> (ShortCircuitServer, PathBuf) {
    let server = ShortCircuitServer::open(node._dir.path(), node.server.shared()).unwrap();
    (server, node.server.shared().short_circuit_socket().into())
}

fn send(stream: &UnixStream, kind: request::Kind) {
    let head = frame::encode_head(&Request { kind: Some(kind), trace_id: 0 }, 0).unwrap();
    fd_passing::send(stream, &head, None).unwrap();
}

/// Returns the next answer, with the file that came with it; `None` when the connection is closed.
fn receive(stream: &UnixStream) -> Option<(response::Kind, Option<fs::File>)> {
    let mut prefix = [0; PREFIX_BYTES];
    let passed = fd_passing::receive_all(stream, &mut prefix).ok()?;
    let mut header = vec![0; Lengths::parse(prefix).unwrap().header];
    fd_passing::receive_all(stream, &mut header).ok()?;
    Some((frame::decode_header::<Response>(&header).unwrap().kind.unwrap(), passed))
}

fn connect(path: &Path, cluster_id: &str) -> (UnixStream, Option<response::Kind>) {
    let stream = fd_passing::connect(path, LONG).unwrap();
    send(
        &stream,
        request::Kind::Hello(Hello { version: 1, cluster_id: cluster_id.into(), is_datanode: false }),
    );
    let answer = receive(&stream).map(|(kind, _)| kind);
    (stream, answer)
}

fn open_replica(stream: &UnixStream, chunk: u64) -> Result<(fs::File, u64, Vec<u32>), Error> {
    send(stream, request::Kind::OpenReplica(OpenReplica { chunk }));
    match receive(stream) {
        Some((response::Kind::OpenReplica(opened), Some(file))) => Ok((file, opened.length, opened.crcs)),
        Some((response::Kind::Failure(failure), None)) => Err(failure.error.unwrap().into()),
        other => panic!("{other:?}"),
    }
}

#[test]
fn open_and_sealed_replicas_are_opened_read_only() {
    let node = Node::start(3);
    let (_server, path) = open_socket(&node);
    let data = bytes(3 * BLOCK + 100);
    let mut writer = Client::connect(&node);
    writer.open(7, &[]);
    writer.append_all(&data);
    let (stream, reply) = connect(&path, CLUSTER);
    assert!(matches!(reply, Some(response::Kind::Hello(reply)) if reply.node == 3));
    for sealed in [false, true] {
        if sealed {
            node.store().seal(7, data.len() as u64).unwrap();
        }
        let (file, length, crcs) = open_replica(&stream, 7).unwrap();
        assert_eq!(length, data.len() as u64);
        assert_eq!(crcs, data.chunks(BLOCK).map(crc32c).collect::<Vec<_>>());
        let mut read = vec![0; data.len()];
        file.read_exact_at(&mut read, 0).unwrap();
        assert!(read == data);
        assert!((&file).write_all(b"x").is_err(), "the descriptor is read-only");
    }
    // A refused replica leaves the connection usable.
    assert_eq!(open_replica(&stream, 8).unwrap_err().code, ErrorCode::ChunkNotFound);
    assert!(open_replica(&stream, 7).is_ok());
}

#[test]
fn a_growing_replica_is_opened_with_its_current_length() {
    let node = Node::start(3);
    let (_server, path) = open_socket(&node);
    let data = bytes(2 * BLOCK);
    let mut writer = Client::connect(&node);
    writer.open(7, &[]);
    let (stream, _) = connect(&path, CLUSTER);
    assert_eq!(
        open_replica(&stream, 7).unwrap_err().code,
        ErrorCode::NotSupported,
        "an empty replica is not opened"
    );
    writer.append_all(&data[..BLOCK + 5]);
    let (file, length, crcs) = open_replica(&stream, 7).unwrap();
    writer.append_all(&data[BLOCK + 5..]);
    assert_eq!((length, crcs.len()), (BLOCK as u64 + 5, 2));
    let mut read = vec![0; length as usize];
    file.read_exact_at(&mut read, 0).unwrap();
    assert_eq!(
        read.chunks(BLOCK).map(crc32c).collect::<Vec<_>>(),
        crcs,
        "the length that was returned still matches its checksums"
    );
    assert_eq!(open_replica(&stream, 7).unwrap().1, data.len() as u64);
}

#[test]
fn other_clusters_are_rejected_and_the_socket_closes_with_the_datanode() {
    let node = Node::start(3);
    let (server, path) = open_socket(&node);
    node.put(7, b"content");
    let (stream, answer) = connect(&path, "another");
    assert!(matches!(answer, Some(response::Kind::Failure(_))));
    assert!(receive(&stream).is_none());
    for garbage in [&b"GET / HTTP/1.1\r\n\r\n"[..], &[0xff; 64], &[8, 0, 0, 0, 0, 0, 0, 0, 1]] {
        let stream = fd_passing::connect(&path, LONG).unwrap();
        fd_passing::send(&stream, garbage, None).unwrap();
        stream.shutdown(std::net::Shutdown::Write).unwrap();
        assert!(receive(&stream).is_none());
    }
    // Clients that send nothing take no more than their slots.
    let silent: Vec<UnixStream> = (0..200).filter_map(|_| fd_passing::connect(&path, LONG).ok()).collect();
    drop(silent);
    let served = || {
        let (stream, answer) = connect(&path, CLUSTER);
        answer.is_some() && open_replica(&stream, 7).is_ok()
    };
    while !served() {
        thread::yield_now();
    }
    let (stream, _) = connect(&path, CLUSTER);
    drop(server);
    assert!(!path.exists() && receive(&stream).is_none());
}
