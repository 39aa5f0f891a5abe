//! The space that a chain allocates for its writer.

use cairn_proto::ErrorCode;
use cairn_proto::data::GrantRequest;

use super::*;

const MIB: u64 = 1 << 20;

fn needing(needed: u64) -> GrantRequest {
    GrantRequest { needed, ..GrantRequest::default() }
}

/// Opens a chain over both nodes. Returns it with its grant, or the error with the node at fault.
fn open(nodes: &[Node; 2], chunk: u64, grant: GrantRequest) -> Result<(Client, u64), (ErrorCode, u32)> {
    let mut client = Client::connect(&nodes[0]);
    let open = OpenChain { chunk, links: vec![nodes[1].link()], grant: Some(grant), ..OpenChain::default() };
    client.send(request::Kind::Open(open), &[]);
    match client.receive() {
        Some(response::Kind::Opened(opened)) => Ok((client, opened.grant.unwrap().length)),
        Some(response::Kind::Failure(Failure { error, node })) => {
            Err((cairn_proto::Error::from(error.unwrap()).code, node))
        }
        other => panic!("{other:?}"),
    }
}

fn ask(client: &mut Client, asked: GrantRequest) -> u64 {
    let before = client.acked.grant.unwrap_or_default().requests;
    client.send(request::Kind::Grant(asked), &[]);
    std::iter::repeat_with(|| client.ack().grant.unwrap())
        .find(|grant| grant.requests > before)
        .unwrap()
        .length
}

#[test]
fn granted_space_is_kept_from_other_writers_until_it_is_released() {
    // An eighth of the limit is the reserve.
    let nodes = [Node::start(1), Node::start_with(2, settings(), Some(MIB))];
    let (mut first, granted) = open(&nodes, 1, GrantRequest { wanted: MIB, ..needing(1) }).unwrap();
    assert_eq!(granted, MIB / 8 * 7 / 16, "a share of the smaller disk");
    assert_eq!(ask(&mut first, needing(MIB)), granted);
    assert_eq!(ask(&mut first, needing(MIB / 8 * 7)), MIB / 8 * 7);
    assert_eq!(open(&nodes, 2, needing(1)).err(), Some((ErrorCode::DiskFull, 2)));
    let (_owed, granted) = open(&nodes, 3, GrantRequest { is_owed: true, ..needing(1000) }).unwrap();
    assert_eq!(granted, 1000);
    first.append_all(&vec![7; 500_000]);
    assert_eq!(ask(&mut first, GrantRequest { releases: true, ..needing(0) }), 500_000);
    assert_eq!(open(&nodes, 4, needing(400_000)).unwrap().1, 400_000);
}

#[test]
fn owed_bytes_get_what_is_left_of_the_reserve() {
    let nodes = [Node::start(1), Node::start_with(2, settings(), Some(MIB))];
    let (_owed, granted) =
        open(&nodes, 1, GrantRequest { is_owed: true, wanted: MIB, ..needing(1) }).unwrap();
    assert_eq!(granted, MIB - MIB / 8 / 4);
}

#[test]
fn grants_end_one_append_after_the_leader_places_no_more_chunks() {
    let nodes = [Node::start(1), Node::start_with(2, settings(), Some(16 * MIB))];
    let placed = 14 - cairn_proto::ladder::FULL_BELOW / MIB + 1;
    let _chains = Vec::from_iter((1..=placed).map(|chunk| open(&nodes, chunk, needing(MIB)).unwrap()));
    assert_eq!(open(&nodes, placed + 1, needing(MIB)).err(), Some((ErrorCode::DiskFull, 2)));
}
