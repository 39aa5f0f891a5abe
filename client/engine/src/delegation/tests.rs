//! The local namespace agrees with the namenode, and each loss of delegated operations is reported.

use std::sync::Arc;
use std::time::Duration;

use cairn_metadata::store::Store;
use cairn_proto::fs::{mutation::Op, outcome};
use cairn_proto::{ErrorCode, fs};
use proptest::prelude::*;
use tokio::time::Instant;

use super::Delegations;
use crate::connection::session::Session;
use pair::Pair;
use steps::step;

mod local_namespace;
mod pair;
mod shared;
mod steps;
mod users;

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    #[test]
    fn the_tree_and_the_namenode_never_differ(steps in prop::collection::vec(step(), 1..60)) {
        let mut pair = Pair::new();
        for step in steps {
            pair.run(step);
        }
        pair.compare(pair.root);
        let mut wrong = Vec::new();
        pair.store.read(&mut |view| {
            wrong = cairn_metadata::check::check(view)?;
            Ok(())
        }).unwrap();
        prop_assert!(wrong.is_empty(), "{:?}", wrong);
    }
}

fn without_files() -> Delegations {
    let files = Arc::new(crate::open_files::table::OpenFiles::default());
    let patience = crate::types::patience::Patience::new(Duration::from_secs(30));
    Delegations::new(true, patience, files, Arc::default(), Arc::default())
}

#[tokio::test]
async fn a_delegated_operation_that_comes_after_its_session_is_refused_and_in_nobodys_way() {
    let delegations = without_files();
    // The caller has checked while there still was a session.
    let op = Op::ReturnDelegations(fs::ReturnDelegations { directories: vec![7] });
    let refused = delegations.perform(super::op_queue::Ops::single(1, op)).await.unwrap_err();
    assert_eq!(refused.code, ErrorCode::SessionExpired);
    let close = Op::Close(fs::CloseInodes { inodes: vec![7] });
    delegations.lock().push(1, None, close, Vec::new());
    assert!(!delegations.has_pending());
    delegations.flush_all().await.unwrap();
    delegations.throttle().await.unwrap();
}

/// Acknowledges an operation in a new session that is not applied yet.
fn acknowledge_op(delegations: &Delegations, number: u64) -> Arc<Session> {
    let session = Session::new(number, Instant::now());
    let mut state = delegations.lock();
    state.session = Some(session.clone());
    state.push(1, None, Op::Close(fs::CloseInodes { inodes: vec![7] }), Vec::new());
    session
}

#[tokio::test]
async fn fsync_reports_delegated_operations_lost_with_their_session() {
    let delegations = without_files();
    let session = acknowledge_op(&delegations, 9);
    let (one, other) = (delegations.error_cursor(), delegations.error_cursor());
    let end = async { session.expire() };
    let (first, second, ()) = tokio::join!(delegations.flush(&one), delegations.flush(&other), end);
    assert_eq!(first.unwrap_err().code, ErrorCode::SessionExpired);
    assert_eq!(second.unwrap_err().code, ErrorCode::SessionExpired, "both waited for it");
    delegations.flush(&one).await.expect("reported already");
    delegations.flush(&other).await.expect("reported already");
    // No caller waits at the time of the loss. `wait_until_applied` does not consume the error of a flush.
    acknowledge_op(&delegations, 10).expire();
    assert!(!delegations.has_pending());
    delegations.wait_until_applied().await.unwrap();
    assert_eq!(delegations.flush(&one).await.unwrap_err().code, ErrorCode::SessionExpired);
    delegations.flush(&one).await.expect("reported already");
}

#[tokio::test]
async fn an_operation_answered_after_the_end_of_its_session_counts_as_lost() {
    let delegations = without_files();
    let cursor = delegations.error_cursor();
    let session = acknowledge_op(&delegations, 9);
    let batch = delegations.lock().take();
    session.expire();
    let outcomes = vec![fs::Outcome { result: Some(outcome::Result::Nothing(fs::Empty {})) }];
    let done = outcome::Result::DelegatedOps(fs::DelegatedOpsOutcome { outcomes, must_return: true });
    assert!(!delegations.complete_batch(&session, batch, Ok(Some(done))), "there is no delegation to return");
    assert_eq!(delegations.counts(), (0, 0, 1));
    assert_eq!(delegations.flush(&cursor).await.unwrap_err().code, ErrorCode::SessionExpired);
    acknowledge_op(&delegations, 10);
    assert_eq!(delegations.counts(), (0, 1, 2));
}

#[tokio::test]
async fn each_cursor_reports_lost_operations_once() {
    let delegations = without_files();
    let (one, two) = (delegations.error_cursor(), delegations.error_cursor());
    acknowledge_op(&delegations, 9).expire();
    let unreported = delegations.error_cursor();
    assert_eq!(delegations.flush(&one).await.unwrap_err().code, ErrorCode::SessionExpired);
    let later = delegations.error_cursor();
    for cursor in [&two, &unreported] {
        let flushed = delegations.flush(cursor).await;
        assert_eq!(
            flushed.unwrap_err().code,
            ErrorCode::SessionExpired,
            "only another cursor has reported it"
        );
        delegations.flush(cursor).await.expect("reported already");
    }
    delegations.flush(&later).await.expect("created after the loss");
    assert_eq!(delegations.flush_all().await.unwrap_err().code, ErrorCode::SessionExpired);
}
