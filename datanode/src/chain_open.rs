//! Opening a chain on one datanode: the own replica, and the connection to the downstream datanode.

use std::sync::Arc;
use std::time::Duration;

use cairn_proto::capability::Rights;
use cairn_proto::data::{ChainLink, Grant, GrantRequest, OpenChain, request, response};
use cairn_proto::limits::MAX_REPLICATION;
use cairn_proto::storage_class::StorageClass;
use cairn_proto::{ErrorCode, Result};

use crate::chain_rules::{Grants, blame_for_opening, broken_link};
use crate::limits::ConnectionLimits;
use crate::peer::{Peer, PeerError};
use crate::server_state::ServerState;
use crate::socket::{ReadTimeout, Socket};
use crate::store::{Appender, ChainPosition, NewReplica};

/// The downstream datanode, ready for appends.
pub struct Downstream {
    /// The connection.
    pub peer: Peer,
    /// Its number and address.
    pub link: ChainLink,
    /// Number of datanodes behind it.
    pub after: usize,
    /// Its heartbeat interval; zero: it promised no heartbeats.
    pub heartbeat: Duration,
    /// Whether it and all datanodes behind it keep commit records.
    pub keeps_commits: bool,
    /// Whether they all can have a tail.
    pub keeps_tails: bool,
}

/// Connects to the downstream datanode, opens the own replica, and waits until all downstream datanodes are
/// ready. Returns their grants, too, if each has given one.
pub fn open_links(
    upstream: &Arc<Socket>,
    shared: &ServerState,
    open: &OpenChain,
    position: ChainPosition,
) -> Result<(Appender, Option<Downstream>, Option<Grants>), PeerError> {
    if open.links.len() >= MAX_REPLICATION as usize {
        let error = ErrorCode::TooLarge.because(format!("a chain of {} links", open.links.len() + 1));
        return Err((error, shared.node()).into());
    }
    if let Err(error) = shared.settings.trust.authorize(&open.capability, open.chunk, Rights::APPEND) {
        return Err((error, shared.node()).into());
    }
    // The error names no datanode, so the upstream peer blames the one that it meant to reach.
    recognize(shared.node(), open.node)?;
    let mut peer = None;
    if let Some((next, rest)) = open.links.split_first() {
        let downstream = OpenChain {
            node: next.node,
            storage_class: next.storage_class,
            links: rest.to_vec(),
            ..open.clone()
        };
        let connected =
            Peer::connect(&next.address, &shared.store.cluster_id().unwrap_or_default(), &shared.settings)
                .map(|peer| peer.expecting(next.node))
                .and_then(|peer| peer.send(request::Kind::Open(downstream)).map(|()| peer));
        peer = Some((connected.map_err(|error| broken_link(next, &error))?, next, rest.len()));
    }
    // Meanwhile the downstream datanodes open theirs.
    let class = StorageClass::from_number(open.storage_class);
    let needed = open.grant.map_or(0, |request| request.needed);
    let own = shared.store.open_appender_on(
        NewReplica { class, needed, position },
        open.chunk,
        open.length,
        upstream,
    );
    let mut appender = own.map_err(|error| (error, shared.node()))?;
    let own = open.grant.map(|request| first_grant(&mut appender, request)).transpose();
    let grants = own.map_err(|error| (error, shared.node()))?.map(|own| Grants { own, downstream: None });
    let Some((mut peer, next, after)) = peer else { return Ok((appender, None, grants)) };
    // A dead datanode is not given the time that those behind it may take.
    let hello_timeout = open_timeout(&shared.settings, 0);
    let timeout = open_timeout(&shared.settings, after);
    let greeted = peer.wait_for_hello(&mut |waiting| hello_timeout.check(waiting));
    match greeted.and_then(|()| peer.receive(&mut Vec::new(), &mut |waiting| timeout.check(waiting))) {
        Ok(Some((response::Kind::Opened(opened), 0))) => {
            let heartbeat = Duration::from_millis(opened.heartbeat_ms.into());
            let (link, keeps_commits, keeps_tails) = (next.clone(), opened.commit_records, opened.tails);
            let grants = opened.grant.and(grants).map(|grants| Grants { downstream: opened.grant, ..grants });
            Ok((
                appender,
                Some(Downstream { peer, link, after, heartbeat, keeps_commits, keeps_tails }),
                grants,
            ))
        }
        Ok(_) => Err(broken_link(next, &ErrorCode::Malformed.because("no answer to OpenChain")).into()),
        Err(PeerError { error, node, .. }) => Err(blame_for_opening(next, error, node).into()),
    }
}

fn first_grant(appender: &mut Appender, request: GrantRequest) -> Result<Grant> {
    let grant = appender.grant(request)?;
    if grant.length < request.needed.min(grant.max_length) {
        return Err(ErrorCode::DiskFull.because(appender.replica().dir().path().display().to_string()));
    }
    Ok(grant)
}

/// Rejects a request for another cluster than `own`; a datanode with empty disks has no cluster yet.
pub fn recognize_cluster(own: Option<&str>, meant: &str) -> Result<()> {
    match own {
        Some(own) if own == meant => Ok(()),
        Some(own) => {
            let detail = format!("this datanode is of cluster {own}, not {meant:?}");
            Err(ErrorCode::WrongCluster.because(detail))
        }
        None => Err(ErrorCode::Unavailable.because("this datanode has not joined a cluster yet")),
    }
}

/// Rejects a chain that is meant for another datanode than `own`: an empty disk may have replaced the disk of
/// another datanode, whose number the writer still uses. `meant` is 0 if the request names no datanode.
pub fn recognize(own: u32, meant: u32) -> Result<()> {
    match own {
        0 => Err(ErrorCode::Unavailable.because("this datanode is not registered yet")),
        _ if meant != 0 && meant != own => {
            Err(ErrorCode::Unavailable.because(format!("this is datanode {own}, not {meant}")))
        }
        _ => Ok(()),
    }
}

/// Returns the longest time that a reply of `links` more datanodes may take while a chain is opened.
fn open_timeout(settings: &ConnectionLimits, links: usize) -> ReadTimeout {
    let limit = settings.connect * (links as u32 + 1) + Duration::from_millis(500);
    ReadTimeout { idle: limit, frame: limit }
}
