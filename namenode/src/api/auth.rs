//! Credentials of callers: a client's certificate takes precedence over the user that the client names.

use cairn_host::tls::peer::{CertificateIdentity, Kind, PeerIdentity, User};
use cairn_host::tls::right::Right;
use cairn_proto::control::call;
use cairn_proto::fs::{Cred, Mutation, clone_range, file_commit, mutation};
use cairn_proto::{Error, ErrorCode};

use crate::api::rights;

/// Returns the caller's credentials. Root, and users that may act for all, may name any user; all others act
/// as the user of their certificate, and choose at most which of their groups comes first.
pub fn credentials(caller: &PeerIdentity, claimed: Option<Cred>) -> Option<Cred> {
    match caller.peer() {
        Some(CertificateIdentity { kind: Kind::User(user), .. }) if !user.is_super() => {
            Some(certificate_cred(user, claimed.as_ref()))
        }
        _ => claimed,
    }
}

/// Whether the caller can act only as the user of its certificate.
pub fn is_one_user(caller: &PeerIdentity) -> bool {
    caller.user().is_some_and(|user| !user.is_super())
}

/// Returns the credentials for a call. Without TLS or with root's certificate, the user who runs the namenode administers
/// the cluster, as in HDFS: for administrative calls, it counts as root. So does a person whose certificate states `admin`.
pub fn for_call(caller: &PeerIdentity, cred: Option<Cred>, kind: Option<&call::Kind>) -> Option<Cred> {
    match cred {
        Some(cred) if kind.is_some_and(is_administrative) && is_administrator(caller, cred.uid) => {
            Some(Cred { uid: 0, ..cred })
        }
        Some(cred)
            if is_stated_administrator(caller, cred.uid)
                && kind.is_some_and(|kind| {
                    is_administrative(kind) || rights::needed(caller, kind) >= Right::Gateway
                }) =>
        {
            Some(Cred { uid: 0, ..cred })
        }
        cred => cred,
    }
}

/// Whether a call is that of the certificate's own user. A mount or gateway also passes on the calls of others.
fn is_stated_administrator(caller: &PeerIdentity, uid: u32) -> bool {
    caller.has(Right::Admin)
        && caller.user().is_some_and(|user| user.stated.is_some() && user.uid == uid)
        && caller.peer().and_then(cairn_authority::machine_of).is_none()
}

/// Whether a user may administer the cluster, where certificates do not decide it.
fn is_administrator(caller: &PeerIdentity, uid: u32) -> bool {
    let own = rustix::process::geteuid().as_raw();
    let is_root = matches!(
        caller.peer(),
        Some(CertificateIdentity { kind: Kind::User(User { uid: 0, subdir: None, .. }), .. })
    );
    (is_root || matches!(caller, PeerIdentity::Unchecked)) && (uid == 0 || uid == own)
}

fn is_administrative(kind: &call::Kind) -> bool {
    use cairn_proto::fs::query::Op as Ask;
    use mutation::Op;
    match kind {
        call::Kind::Query(query) => match &query.op {
            Some(Ask::ListTrash(request)) => request.all,
            op => matches!(
                op,
                Some(
                    Ask::FsckChunks(_)
                        | Ask::FsckNode(_)
                        | Ask::FsckOwners(_)
                        | Ask::ListQuotas(_)
                        | Ask::ListOwners(_)
                )
            ),
        },
        call::Kind::Mutation(write) => {
            let op = write.mutation.as_ref().and_then(|mutation| mutation.op.as_ref());
            match op {
                Some(Op::SetSchedule(request)) => request.at.is_none() || request.lock_ms.is_some(),
                op => matches!(
                    op,
                    Some(
                        Op::SetQuota(_)
                            | Op::SetTrash(_)
                            | Op::ChangeSetting(_)
                            | Op::AcceptRestore(_)
                            | Op::LockSnapshot(_)
                            | Op::SetUserLimit(_)
                            | Op::SetOwnerQuota(_)
                    )
                ),
            }
        }
    }
}

/// Rejects an administrative request of a user who may not administer the cluster. Where TLS is on, the certificate has
/// decided that; a namenode that joins names no user.
pub fn check_administrator(caller: &PeerIdentity, uid: Option<u32>) -> Result<(), Error> {
    match (caller, uid) {
        (PeerIdentity::Unchecked, Some(uid)) if !is_administrator(caller, uid) => {
            Err(ErrorCode::NotPermitted.because("only root and the user who runs the namenodes may do this"))
        }
        _ => Ok(()),
    }
}

fn certificate_cred(user: &User, claimed: Option<&Cred>) -> Cred {
    let gid = claimed.map(|claimed| claimed.gid).filter(|gid| user.groups.contains(gid)).unwrap_or(user.gid);
    let groups = user.groups.iter().copied().chain([user.gid]).filter(|group| *group != gid).collect();
    Cred { uid: user.uid, gid, groups }
}

/// Makes the caller the owner of the inodes that a mutation creates: the client knows only its local user id. A session
/// gets the confinement of the certificate.
pub fn set_owner(caller: &PeerIdentity, cred: Option<&Cred>, mutation: Option<&mut Mutation>) {
    let is_user = is_one_user(caller);
    match (mutation.and_then(|mutation| mutation.op.as_mut()), cred) {
        (Some(mutation::Op::OpenSession(open)), _) => {
            open.subdir = caller.subdir().unwrap_or_default().into();
            // Clients are sent to the addresses that follow a gateway's name and version. A gateway acts for all users,
            // in all directories.
            let is_gateway = ["cairn-hdfs@", "cairn-s3@"].iter().any(|it| open.client.starts_with(it));
            if is_gateway && (is_user || !open.subdir.is_empty()) {
                let end = open.client.match_indices(' ').nth(1).map_or(open.client.len(), |(at, _)| at);
                open.client.truncate(end);
            }
        }
        (Some(op), Some(cred)) if is_user => set_op_owner(cred, op),
        _ => {}
    }
}

fn set_op_owner(cred: &Cred, op: &mut mutation::Op) {
    use mutation::Op;
    let own = |uid: &mut u32, gid: &mut u32| {
        *uid = cred.uid;
        if !cred.groups.contains(gid) && *gid != cairn_proto::limits::DIRECTORY_GID {
            *gid = cred.gid;
        }
    };
    match op {
        Op::Create(request) => own(&mut request.uid, &mut request.gid),
        Op::Mkdir(request) => own(&mut request.uid, &mut request.gid),
        Op::Mknod(request) => own(&mut request.uid, &mut request.gid),
        Op::Symlink(request) => own(&mut request.uid, &mut request.gid),
        Op::CloneRange(request) => {
            if let Some(clone_range::Target::Create(request)) = &mut request.target {
                own(&mut request.uid, &mut request.gid);
            }
        }
        Op::Commit(request) => {
            for file in &mut request.files {
                if let Some(file_commit::Target::Create(request)) = &mut file.target {
                    own(&mut request.uid, &mut request.gid);
                }
            }
        }
        Op::ApplyDelegatedOps(request) => {
            // A series within a series is rejected later.
            let ops =
                request.ops.iter_mut().filter_map(|delegated_op| delegated_op.mutation.as_mut()?.op.as_mut());
            ops.filter(|op| !matches!(op, Op::ApplyDelegatedOps(_))).for_each(|op| set_op_owner(cred, op));
        }
        Op::Transaction(request) => {
            let ops = request.mutations.iter_mut().filter_map(|mutation| mutation.op.as_mut());
            // A transaction within a transaction is rejected later.
            ops.filter(|op| !matches!(op, Op::Transaction(_))).for_each(|op| set_op_owner(cred, op));
        }
        _ => {}
    }
}

/// Returns the owner of a caller's sessions. A session has own rights, such as to its chunks, so others may not use it.
pub fn owner(caller: &PeerIdentity) -> String {
    match caller.peer() {
        None => String::new(),
        // With all of its rights: a certificate of the same name may have others.
        Some(peer) if peer.subdir().is_some() => peer.uri(),
        Some(peer) => peer.to_string(),
    }
}

/// Returns credentials without any rights, for a caller that sends none.
pub fn no_rights() -> Cred {
    Cred { uid: u32::MAX, gid: u32::MAX, groups: Vec::new() }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, OnceLock};

    use super::*;

    fn caller(kind: Kind) -> PeerIdentity {
        PeerIdentity::Checked(Arc::new(OnceLock::from(CertificateIdentity { name: "x".into(), kind })))
    }

    fn user(uid: u32, proxy: bool) -> PeerIdentity {
        caller(Kind::User(User { uid, gid: 100, groups: vec![7], proxy, subdir: None, stated: None }))
    }

    fn confined(uid: u32, subdir: &str) -> PeerIdentity {
        caller(Kind::User(User {
            uid,
            gid: 100,
            groups: vec![7],
            proxy: false,
            subdir: Some(subdir.into()),
            stated: None,
        }))
    }

    #[test]
    fn a_session_has_the_confinement_of_its_certificate_and_no_other_owner() {
        let opened = |caller: &PeerIdentity| {
            let (client, subdir) = ("cairn-s3@a:1 0.2.0 http://a:9000".into(), "/claimed".into());
            let open = cairn_proto::fs::OpenSession { client, subdir, ..Default::default() };
            let mut mutation = Mutation { op: Some(mutation::Op::OpenSession(open)) };
            set_owner(caller, None, Some(&mut mutation));
            let Some(mutation::Op::OpenSession(open)) = mutation.op else { unreachable!() };
            (open.subdir, open.client.contains("http"))
        };
        assert_eq!(opened(&confined(0, "/a")), ("/a".into(), false));
        assert_eq!(opened(&user(0, false)), (String::new(), true));
        let callers = [user(0, false), confined(0, "/a"), confined(0, "/b"), confined(5, "/a")];
        assert_eq!(callers.iter().map(owner).collect::<std::collections::BTreeSet<_>>().len(), callers.len());
    }

    #[test]
    fn only_who_acts_for_all_announces_a_gateway() {
        let announced = "cairn-s3@a:1 0.2.0 http://a:9000 eu";
        let open = |client: &str| {
            let open = cairn_proto::fs::OpenSession { client: client.into(), ..Default::default() };
            Mutation { op: Some(mutation::Op::OpenSession(open)) }
        };
        for (caller, kept) in [(user(5, true), announced), (user(5, false), "cairn-s3@a:1 0.2.0")] {
            let mut mutation = open(announced);
            set_owner(&caller, credentials(&caller, None).as_ref(), Some(&mut mutation));
            assert_eq!(mutation, open(kept));
        }
    }

    #[test]
    fn created_inodes_belong_to_the_user_of_the_certificate() {
        use cairn_proto::fs::{ApplyDelegatedOps, CommitExtents, CreateFile, DelegatedOp, FileCommit, Mkdir};
        let made =
            |gid| Mutation { op: Some(mutation::Op::Mkdir(Mkdir { uid: 0, gid, ..Mkdir::default() })) };
        let create = CreateFile { uid: 5, gid: 5, ..CreateFile::default() };
        let target = Some(file_commit::Target::Create(create));
        let files = vec![FileCommit { target, ..FileCommit::default() }];
        let commit = Mutation { op: Some(mutation::Op::Commit(CommitExtents { files })) };
        let delegated_ops = [made(7), made(0), commit]
            .map(|mutation| DelegatedOp { mutation: Some(mutation), ..DelegatedOp::default() });
        let series = Mutation {
            op: Some(mutation::Op::ApplyDelegatedOps(ApplyDelegatedOps {
                ops: delegated_ops.into(),
                last: 0,
            })),
        };
        let claimed = |caller: &PeerIdentity| {
            let mut series = series.clone();
            set_owner(caller, credentials(caller, Some(Cred::root())).as_ref(), Some(&mut series));
            let Some(mutation::Op::ApplyDelegatedOps(series)) = series.op else { unreachable!() };
            let ops = series
                .ops
                .into_iter()
                .map(|delegated_op| delegated_op.mutation.and_then(|mutation| mutation.op));
            let owner = |op| match op {
                Some(mutation::Op::Mkdir(request)) => (request.uid, request.gid),
                Some(mutation::Op::Commit(request)) => match &request.files[0].target {
                    Some(file_commit::Target::Create(request)) => (request.uid, request.gid),
                    other => panic!("{other:?}"),
                },
                other => panic!("{other:?}"),
            };
            ops.map(owner).collect::<Vec<_>>()
        };
        assert_eq!(claimed(&user(1000, false)), [(1000, 7), (1000, 100), (1000, 100)]);
        assert_eq!(claimed(&user(1000, true)), [(0, 7), (0, 0), (5, 5)]);
    }

    #[test]
    fn who_runs_the_namenode_administers_the_cluster_without_tls() {
        use cairn_proto::fs::{FsckNode, Query, Stat, query};
        let own = rustix::process::geteuid().as_raw();
        let call = |op| call::Kind::Query(Query { op: Some(op) });
        let uid = |caller: &PeerIdentity, uid, kind: &call::Kind| {
            for_call(caller, Some(Cred { uid, ..Cred::root() }), Some(kind)).unwrap().uid
        };
        let (check, stat) =
            (call(query::Op::FsckNode(FsckNode::default())), call(query::Op::Stat(Stat::default())));
        assert_eq!(uid(&PeerIdentity::Unchecked, own, &check), 0);
        assert_eq!(uid(&PeerIdentity::Unchecked, own, &stat), own, "files keep their permissions");
        assert_eq!(uid(&PeerIdentity::Unchecked, own + 7, &check), own + 7);
        assert_eq!(uid(&user(own + 7, false), own + 7, &check), own + 7);
        let admin = caller(user(own + 7, true).peer().unwrap().clone().stating(Some(Right::Admin)).kind);
        assert_eq!(
            [uid(&admin, own + 7, &check), uid(&admin, own + 8, &check), uid(&admin, own + 7, &stat)],
            [0, own + 8, own + 7]
        );
        assert!(check_administrator(&PeerIdentity::Unchecked, Some(own)).is_ok());
        assert!(check_administrator(&PeerIdentity::Unchecked, None).is_ok(), "a namenode that joins");
        assert!(check_administrator(&PeerIdentity::Unchecked, Some(own + 7)).is_err());
    }

    #[test]
    fn the_certificate_says_who_asks() {
        let root = Some(Cred { uid: 0, gid: 0, groups: vec![4] });
        let anna = Cred { uid: 1000, gid: 100, groups: vec![7] };
        assert_eq!(credentials(&user(1000, false), root.clone()), Some(anna.clone()));
        assert_eq!(credentials(&user(1000, false), None), Some(anna));
        let in_seven = credentials(&user(1000, false), Some(Cred { uid: 1, gid: 7, groups: vec![] }));
        assert_eq!(in_seven, Some(Cred { uid: 1000, gid: 7, groups: vec![100] }));
        for all in [user(1000, true), user(0, false), PeerIdentity::Unchecked] {
            assert_eq!(credentials(&all, root.clone()), root);
        }
        let node = caller(Kind::Node(cairn_host::tls::peer::Roles { namenode: true, datanode: true }));
        let may_query = |caller| crate::api::rights::Rpc::ClientStream.allows(&caller);
        assert_eq!([node, PeerIdentity::unknown(), user(1, false)].map(may_query), [false, false, true]);
    }
}
