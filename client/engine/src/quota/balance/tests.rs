use super::*;

const SHARE: Share = Share { names: Some(2), bytes: 100 };
const CLAIM: FileClaim = FileClaim { inode: 7, allocated: 60, bytes: 60 };

fn held() -> (Balance, Instant) {
    let now = Instant::now();
    let mut balance = Balance::default();
    assert!(!balance.begin_renewal(Some(SHARE), now).follows_queue);
    balance.end_renewal(Some(SHARE), now);
    (balance, now)
}

#[test]
fn names_writes_and_claims_take_from_one_share() {
    let (mut balance, now) = held();
    assert!(balance.take(Need::Names(2), now) && !balance.take(Need::Names(1), now));
    assert!(balance.take(Need::Names(0), now), "a removal");
    assert!(balance.claim_from_share(1, CLAIM, 60, now));
    assert!(!balance.take(Need::Bytes(41), now) && balance.take(Need::Bytes(40), now));

    balance.shrink_claim(1, 0);
    assert_eq!(balance.left(), Some(Share { names: Some(0), bytes: 60 }));
    assert!(!balance.is_return_due(now) && balance.is_return_due(now + IDLE));
}

#[test]
fn a_recall_leaves_the_claims_and_their_end_is_reported() {
    let (mut balance, now) = held();
    assert!(balance.claim_from_share(1, CLAIM, 60, now));
    balance.recall(now);
    assert!(balance.is_return_due(now) && !balance.covers(Need::Names(0)));
    assert_eq!(
        balance.begin_renewal(Some(SHARE), now),
        Renewal { least: None, claims: vec![CLAIM], follows_queue: true }
    );
    balance.end_renewal(None, now);
    assert!(!balance.is_return_due(now + IDLE));

    balance.shrink_claim(1, 0);
    assert!(balance.is_return_due(now));
    assert_eq!(balance.begin_renewal(None, now).claims, []);
}

#[test]
fn a_claim_refunds_nothing_to_a_later_share() {
    let (mut balance, now) = held();
    assert!(balance.claim_from_share(1, CLAIM, 60, now));
    balance.begin_renewal(Some(SHARE), now);
    balance.end_renewal(Some(SHARE), now);
    balance.shrink_claim(1, 0);
    assert_eq!(balance.left(), Some(SHARE));
}

#[test]
fn a_share_is_unusable_after_a_recall_or_an_expiry_during_its_request() {
    for is_recalled in [true, false] {
        let (mut balance, now) = held();
        balance.begin_renewal(Some(SHARE), now);
        if is_recalled {
            balance.recall(now)
        } else {
            balance.end_session()
        }
        balance.end_renewal(Some(SHARE), now);
        assert_eq!((balance.left(), balance.is_return_due(now)), (None, is_recalled));
    }
}

#[test]
fn a_request_without_an_outcome_is_followed_by_a_return() {
    let (mut balance, now) = held();
    balance.begin_renewal(Some(SHARE), now);
    assert!(!balance.is_returned() && balance.is_return_due(now + PAUSE));
}

#[test]
fn the_pause_doubles_only_for_names() {
    let (mut balance, now) = held();
    [now, now, now + PAUSE].into_iter().for_each(|at| balance.pause(at));
    let least = |pauses: u32| balance.least_share(Need::Bytes(5), true, now + PAUSE * pauses);
    assert_eq!(least(1), None);
    assert_eq!(least(2), Some(Share { names: None, bytes: 5 }));
    assert_eq!(least(3), Some(Share { names: Some(0), bytes: 5 }));
}
