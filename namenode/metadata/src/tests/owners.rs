//! Quotas of users and groups. [`TestCluster`] checks the totals after each command.

mod meetings;
mod model;

use cairn_proto::ErrorCode;
use cairn_proto::fs::{self, ListOwners, Owner, OwnerLimit, OwnerList, SetAttr, SetOwnerQuota};
use cairn_proto::limits::LEVEL_0_6;
use cairn_proto::owner_quota::Audit;
use cairn_proto::store::{Inode, OwnerTotal};
use cairn_proto::trash::{MIN_AGE_SETTING, UNLINKS_SETTING};
use prost::Message;

use super::*;
use crate::levels::LEVEL_0_5;
use crate::owners::{self, Record};
use crate::{Confinement, key, records};

const ANNA: u32 = 1001;
const BEN: u32 = 1002;

/// Returns a cluster in whose root everybody may create files.
fn shared(level: u32) -> TestCluster {
    let mut cluster = TestCluster::new();
    cluster.upgrade(level);
    cluster.run(Op::SetAttr(SetAttr { at: at(""), mode: Some(0o777), ..SetAttr::default() })).unwrap();
    cluster
}

fn run_as_root(cluster: &mut TestCluster, op: Op) -> Result<outcome::Result, Error> {
    let cred = std::mem::replace(&mut cluster.cred, root());
    let done = cluster.run(op);
    cluster.cred = cred;
    done
}

/// Has the trash keep items and removed names.
fn turn_on_trash(cluster: &mut TestCluster) {
    run_as_root(cluster, Op::SetTrash(fs::SetTrash { keep_ns: 1 << 60 })).unwrap();
    for (name, value) in [(UNLINKS_SETTING, 1), (MIN_AGE_SETTING, 0)] {
        let setting = fs::ChangeSetting { name: name.into(), value: Some(value), uid: None };
        run_as_root(cluster, Op::ChangeSetting(setting)).unwrap();
    }
}

fn quota(owner: Owner, max_bytes: Option<u64>, max_inodes: Option<u64>) -> Op {
    Op::SetOwnerQuota(SetOwnerQuota {
        owner: Some(owner),
        set: Some(OwnerLimit { max_bytes, max_inodes }),
        clear_bytes: max_bytes.is_none(),
        clear_inodes: max_inodes.is_none(),
        uid: None,
    })
}

fn limit(cluster: &mut TestCluster, owner: Owner, max_bytes: Option<u64>, max_inodes: Option<u64>) {
    run_as_root(cluster, quota(owner, max_bytes, max_inodes)).unwrap();
}

fn chown(path: &str, uid: u32, gid: u32) -> Op {
    Op::SetAttr(SetAttr { at: at(path), uid: Some(uid), gid: Some(gid), ..SetAttr::default() })
}

fn unlink(path: &str) -> Op {
    Op::Unlink(fs::Unlink { at: at(path), ..fs::Unlink::default() })
}

/// Deletes the files without names that no session has open, as the leader does.
fn delete_unlinked(cluster: &mut TestCluster) {
    let inodes = cluster.view(|view| crate::unlinked(view, 0, 100).unwrap());
    cluster.leader(Op::Close(fs::CloseInodes { inodes })).unwrap();
}

fn list(cluster: &TestCluster, request: ListOwners) -> Result<OwnerList, ErrorCode> {
    match cluster.query(query::Op::ListOwners(request)).map_err(|error| error.code)? {
        answer::Result::Owners(list) => Ok(list),
        other => panic!("{other:?}"),
    }
}

fn named(owners: &[Owner]) -> ListOwners {
    ListOwners { owners: owners.to_vec(), ..ListOwners::default() }
}

/// Returns the bytes and the inodes of an owner.
fn totals(cluster: &TestCluster, owner: Owner) -> (u64, u64) {
    let usage = cluster.view(|view| owners::listing::usage(view, owner).unwrap());
    (usage.bytes, usage.inodes)
}

fn over(cluster: &TestCluster) -> Vec<Owner> {
    cluster.view(|view| owners::over(view).unwrap()).iter().filter_map(|usage| usage.owner).collect()
}

/// Whether something was refused for the limit of this owner.
fn is_refused_for<T>(owner: Owner, result: Result<T, Error>) -> bool {
    result.is_err_and(|error| error.is_owner_quota() && error.detail.contains(&format!("{owner} has")))
}

/// Checks the totals as `cairn fsck` does, and calls `between` after each page.
fn audit(cluster: &mut TestCluster, mut between: impl FnMut(&mut TestCluster)) -> Audit {
    let mut audit = Audit::default();
    while let Some(op) = audit.next_query() {
        cluster.cred = root();
        audit.record(cluster.query(op).unwrap()).unwrap();
        between(cluster);
    }
    audit
}

#[test]
fn an_upgraded_cluster_is_counted_in_steps_and_a_new_one_at_once() {
    assert!(!list(&shared(LEVEL_0_6), named(&[])).unwrap().is_counting);

    let (mut cluster, anna) = (shared(LEVEL_0_5), Owner::user(ANNA));
    cluster.cred = user(ANNA);
    (0..10).for_each(|number| _ = cluster.filled(&format!("f{number}"), 10).unwrap());
    cluster.leader(Op::IndexChunks(fs::IndexChunks {})).unwrap();
    let meta = cluster.view(|view| records::meta(view).unwrap().unwrap());
    assert_eq!((meta.owners_counted_below, meta.owner_version, totals(&cluster, anna)), (0, 0, (0, 0)));

    cluster.upgrade(LEVEL_0_6);
    let mut seen = vec![totals(&cluster, anna)];
    while list(&cluster, named(&[anna])).unwrap().is_counting {
        cluster.leader(Op::IndexChunks(fs::IndexChunks {})).unwrap();
        seen.push(totals(&cluster, anna));
    }
    assert_eq!(seen, [(30, 3), (70, 7), (100, 10)]);
}

#[test]
fn bad_limits_are_refused_and_change_nothing() {
    let mut cluster = shared(LEVEL_0_5);
    let code = |cluster: &mut TestCluster, owner| cluster.run(quota(owner, Some(1), None)).unwrap_err().code;
    assert_eq!(code(&mut cluster, Owner::user(ANNA)), ErrorCode::NotSupported);

    cluster.upgrade(LEVEL_0_6);
    assert_eq!(code(&mut cluster, Owner::user(0)), ErrorCode::Invalid);
    assert_eq!(code(&mut cluster, Owner::group(0)), ErrorCode::Invalid);
    assert_eq!(code(&mut cluster, Owner::default()), ErrorCode::Malformed);
    cluster.cred = user(ANNA);
    assert_eq!(code(&mut cluster, Owner::user(ANNA)), ErrorCode::NotPermitted);

    assert_eq!(cluster.view(|view| records::meta(view).unwrap().unwrap().owner_limits), 0);
}

#[test]
fn a_change_keeps_the_limit_that_it_does_not_name_and_is_an_event() {
    let (mut cluster, anna) = (shared(LEVEL_0_6), Owner::user(ANNA));
    limit(&mut cluster, anna, Some(100), None);
    let set = Some(OwnerLimit { max_bytes: None, max_inodes: Some(5) });
    cluster.run(Op::SetOwnerQuota(SetOwnerQuota { owner: Some(anna), set, ..Default::default() })).unwrap();
    limit(&mut cluster, anna, None, None);
    limit(&mut cluster, anna, None, None);

    let events = cluster.view(|view| crate::events::log(view).unwrap().events);
    assert_eq!(
        Vec::from_iter(events.iter().map(|event| event.name.as_str())),
        [
            "quota of 100 bytes and unlimited inodes set for user 1001",
            "quota of 100 bytes and 5 inodes set for user 1001",
            "quota of user 1001 cleared"
        ]
    );
}

#[test]
fn the_default_applies_to_ordinary_users_without_their_own_limit() {
    let mut cluster = shared(LEVEL_0_6);
    for uid in [999, 1000, ANNA, BEN] {
        cluster.cred = user(uid);
        cluster.filled(&format!("f{uid}"), 10).unwrap();
    }
    limit(&mut cluster, Owner::default_user(), Some(9), None);
    limit(&mut cluster, Owner::user(BEN), None, Some(5));
    limit(&mut cluster, Owner::group(7), None, Some(0));

    assert_eq!(over(&cluster), [Owner::user(1000), Owner::user(ANNA), Owner::group(7)]);
    for (uid, is_refused) in [(999, false), (1000, true), (BEN, false)] {
        cluster.cred = user(uid);
        assert_eq!(is_refused_for(Owner::user(uid), cluster.create(&format!("g{uid}"))), is_refused, "{uid}");
    }
}

#[test]
fn pages_have_each_owner_with_inodes_or_a_limit_once() {
    let mut cluster = shared(LEVEL_0_6);
    cluster.create("f").unwrap();
    cluster.run(chown("f", u32::MAX - 1, 5)).unwrap();
    for owner in [Owner::user(3), Owner::group(5), Owner::group(u32::MAX), Owner::default_user()] {
        limit(&mut cluster, owner, Some(1), None);
    }
    let expected = [[0, 3, u32::MAX - 1].map(Owner::user), [0, 5, u32::MAX].map(Owner::group)].concat();

    for limit in 0..8 {
        let (mut found, mut has_more) = (Vec::new(), true);
        while has_more {
            let page =
                list(&cluster, ListOwners { after: found.last().copied(), limit, owners: vec![] }).unwrap();
            found.extend(page.owners.iter().filter_map(|usage| usage.owner));
            has_more = page.has_more;
        }
        assert_eq!(found, expected, "pages of {limit}");
    }
}

#[test]
fn a_user_sees_only_itself_and_its_groups_and_a_confined_proxy_nobody() {
    let mut cluster = shared(LEVEL_0_6);
    let anna = Cred { groups: vec![7], ..user(ANNA) };
    let own = [Owner::group(7), Owner::user(ANNA), Owner::group(ANNA)];
    cluster.cred = anna.clone();
    cluster.filled("f", 10).unwrap();

    assert_eq!(
        Vec::from_iter(list(&cluster, named(&own)).unwrap().owners.iter().map(|it| it.bytes)),
        [0, 10, 10]
    );
    for others in [&[][..], &[Owner::user(BEN)], &[Owner::user(ANNA), Owner::group(8)], &[Owner::user(7)]] {
        assert_eq!(list(&cluster, named(others)), Err(ErrorCode::NotPermitted), "{others:?}");
    }
    let walk = cluster.query(query::Op::FsckOwners(fs::FsckOwners::default()));
    assert_eq!(walk.unwrap_err().code, ErrorCode::NotPermitted);

    let is_answered = |certified: Option<&Cred>, cred: &Cred| {
        let confinement = Confinement::of("/d", certified).unwrap();
        let query = Query { op: Some(query::Op::ListOwners(named(&own))) };
        let found = cluster.view(|view| crate::answer_confined(view, 0, &confinement, cred, &query).unwrap());
        matches!(found.result, Some(answer::Result::Owners(_)))
    };
    assert!(is_answered(Some(&anna), &anna));
    assert!(!is_answered(None, &anna) && !is_answered(Some(&root()), &root()));
}

#[test]
fn the_checks_find_an_inode_that_was_changed_behind_the_totals() {
    for (uid, expected) in [
        (BEN, "user 1002 has 20 bytes in 2 inodes, but 10 bytes in 1 inodes are counted"),
        (7, "user 7 has inodes, but none are counted"),
    ] {
        let mut cluster = shared(LEVEL_0_6);
        let files = [BEN, ANNA].map(|uid| {
            cluster.cred = user(uid);
            cluster.filled(&format!("f{uid}"), 10).unwrap()
        });
        assert!(audit(&mut cluster, |_| {}).problems.is_empty());

        let inode = cluster.view(|view| records::inode(view, files[1]).unwrap().unwrap());
        let record = Inode { uid, ..inode }.encode_to_vec();
        let mut plant = |txn: &mut dyn Txn| txn.put(Table::Inode, &key::one(files[1]), &record);
        cluster.store.write(Durability::Applied, &mut plant).unwrap();

        let problems = audit(&mut cluster, |_| {}).problems;
        assert!(problems.len() == 2 && problems.contains(expected), "{problems:?}");
        assert_eq!(cluster.view(|view| crate::check::check(view).unwrap().len()), 2);
    }
}

#[test]
fn a_change_reads_an_inode_once_and_a_batch_writes_a_total_once() {
    let cost_of_files = |level, count: u64| {
        let cluster = shared(level);
        let command = |number| {
            let op = Op::Create(CreateFile { at: at(&format!("f{number}")), ..CreateFile::default() });
            let (session, mutation) = (cluster.session, Some(Mutation { op: Some(op) }));
            Command { session, seq: cluster.seq + number, cred: Some(root()), mutation, ..Command::default() }
        };
        let batch = CommandBatch { commands: (1..=count).map(command).collect(), ..CommandBatch::default() };

        let mut cost = 0;
        let mut apply = |txn: &mut dyn Txn| {
            let mut txn = Counting(txn, Cell::new(0));
            crate::apply(&mut txn, &batch).map(|_| cost = txn.1.get())
        };
        cluster.store.write(Durability::Applied, &mut apply).unwrap();
        cluster.stat(&format!("f{count}")).unwrap();
        cost
    };

    // One read and one write, of the user's total and of the group's.
    for count in [1, 50] {
        assert_eq!(cost_of_files(LEVEL_0_6, count), cost_of_files(LEVEL_0_5, count) + 4, "{count} files");
    }
}

#[test]
fn the_list_of_those_over_reads_no_total_without_a_limit() {
    let mut cluster = shared(LEVEL_0_6);
    limit(&mut cluster, Owner::user(ANNA), None, Some(1));
    let cost = |cluster: &TestCluster| {
        let view = Counting(cluster.store.snapshot().unwrap(), Cell::new(0));
        owners::over(&view).map(|_| view.1.get()).unwrap()
    };
    let before = cost(&cluster);

    for uid in 2000..2050 {
        cluster.cred = user(uid);
        cluster.create(&format!("f{uid}")).unwrap();
    }
    assert_eq!(cluster.view(|view| Record::Total.all::<OwnerTotal>(view).unwrap().len()), 102);
    assert_eq!(cost(&cluster), before);
}
