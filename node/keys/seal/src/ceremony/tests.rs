use zeroize::Zeroizing;

use super::*;
use crate::testing::{TestRng, initialised};

struct Fixture {
    record: SealRecord,
    root_key: [u8; 32],
    shares: Vec<Share>,
    ceremony: Ceremony,
}

fn fixture(shares: u8, threshold: u8) -> Fixture {
    let rng = Arc::new(TestRng::new(5));
    let (recipient, shares) = make_shamir(&*rng, shares, threshold).unwrap();
    let (record, root_key) = initialised(vec![recipient]);
    Fixture { record, root_key, shares, ceremony: Ceremony::new(rng) }
}

impl Fixture {
    fn submit(&mut self, share: usize) -> Result<Option<RootKey>, SealError> {
        let share = self.shares[share].clone();
        self.ceremony.submit(&self.record, share)
    }

    fn given(&self) -> u8 {
        self.ceremony.progress().given
    }

    /// Submits a share that must be rejected, and returns the error.
    fn fails(&mut self, share: Vec<u8>) -> SealError {
        let given = self.ceremony.submit(&self.record, Zeroizing::new(share));
        given.err().expect("this share is refused")
    }
}

#[test]
fn any_threshold_of_shares_unseals() {
    for order in [[0, 1, 2], [4, 2, 0], [3, 4, 1]] {
        let mut fixture = fixture(5, 3);
        assert_eq!(fixture.shares[0].len(), 33);
        assert_eq!(fixture.ceremony.progress(), Progress::default());
        assert!(fixture.submit(order[0]).unwrap().is_none());
        assert!(fixture.submit(order[1]).unwrap().is_none());
        assert_eq!(fixture.given(), 2);
        let root_key = fixture.submit(order[2]).unwrap().expect("three of five are enough");
        assert_eq!(root_key.danger_expose(), &fixture.root_key);
        assert_eq!(fixture.ceremony.progress(), Progress::default(), "nothing is kept");
    }
}

#[test]
fn one_share_of_one_unseals_at_once() {
    let mut fixture = fixture(1, 1);
    let root_key = fixture.submit(0).unwrap().unwrap();
    assert_eq!(root_key.danger_expose(), &fixture.root_key);
}

#[test]
fn the_same_share_twice_does_not_count() {
    let mut fixture = fixture(3, 2);
    for _ in 0..3 {
        assert!(fixture.submit(1).unwrap().is_none());
        assert_eq!(fixture.given(), 1);
    }
    assert!(fixture.submit(2).unwrap().is_some());
}

#[test]
fn malformed_shares_do_not_change_the_attempt() {
    let mut fixture = fixture(3, 2);
    fixture.submit(0).unwrap();
    let before = fixture.ceremony.progress();
    let good = fixture.shares[1].to_vec();
    let zero_x = [&good[..32], &[0]].concat();
    for bad in [vec![], good[..32].to_vec(), [&good[..], &[1]].concat(), zero_x] {
        assert!(matches!(fixture.fails(bad), SealError::Invalid(_)));
        assert_eq!(fixture.ceremony.progress(), before);
    }
    assert!(fixture.submit(1).unwrap().is_some());
}

/// The error is the same whichever share is wrong, and however it is wrong.
#[test]
fn wrong_shares_fail_closed_without_naming_one() {
    let foreign = fixture(3, 2).shares.remove(0);
    let mut wrong_y = fixture(5, 3).shares[4].to_vec();
    wrong_y[7] ^= 1;
    let mut wrong_x = wrong_y.clone();
    wrong_x[32] = 77;
    // Reuse the x coordinate of another submitted share.
    let mut same_x = wrong_y.clone();
    same_x[32] = 2;
    for wrong in [foreign.to_vec(), wrong_y, wrong_x, same_x] {
        for index in 0..3 {
            let mut fixture = fixture(5, 3);
            let mut shares = vec![fixture.shares[1].to_vec(), fixture.shares[2].to_vec()];
            shares.insert(index, wrong.clone());
            let last = shares.pop().unwrap();
            for share in shares {
                let given =
                    fixture.ceremony.submit(&fixture.record, Zeroizing::new(share)).unwrap();
                assert!(given.is_none());
            }
            assert_eq!(fixture.fails(last), SealError::WrongShares);
            assert_eq!(fixture.ceremony.progress(), Progress::default(), "the attempt is reset");
            for share in [0, 1] {
                assert!(fixture.submit(share).unwrap().is_none());
            }
            assert!(fixture.submit(2).unwrap().is_some(), "the next attempt succeeds");
        }
    }
}

#[test]
fn each_attempt_has_a_nonce_of_its_own() {
    let mut fixture = fixture(3, 2);
    fixture.submit(0).unwrap();
    let first = fixture.ceremony.progress().nonce;
    let parts: Vec<usize> = first.split('-').map(str::len).collect();
    assert_eq!(parts, [8, 4, 4, 4, 12], "{first}");
    assert_eq!(&first[14..15], "4");
    fixture.ceremony.reset();
    assert_eq!(fixture.ceremony.progress(), Progress::default());
    fixture.submit(0).unwrap();
    let second = fixture.ceremony.progress().nonce;
    assert_ne!(first, second);
    assert!(fixture.submit(0).unwrap().is_none());
    assert_eq!(fixture.ceremony.progress().nonce, second);
}

#[test]
fn a_reset_forgets_the_shares() {
    let mut fixture = fixture(3, 2);
    fixture.submit(0).unwrap();
    fixture.ceremony.reset();
    assert!(fixture.submit(1).unwrap().is_none());
    assert!(fixture.submit(0).unwrap().is_some());
}

#[test]
fn a_record_without_a_shamir_recipient_refuses_shares() {
    let mut fixture = fixture(3, 2);
    let share = fixture.shares[0].to_vec();
    fixture.record.recipients[0].kind = "static".to_owned();
    assert!(matches!(fixture.fails(share.clone()), SealError::Invalid(_)));
    fixture.record.recipients.clear();
    assert!(matches!(fixture.fails(share.clone()), SealError::Invalid(_)));
    let mut edited = self::fixture(3, 2);
    edited.record.recipients[0].threshold = 0;
    assert!(matches!(edited.fails(share), SealError::Invalid(_)));
}

/// The threshold is authenticated, so lowering it in the record does not unseal.
#[test]
fn a_modified_threshold_does_not_unseal() {
    let mut fixture = fixture(3, 2);
    fixture.record.recipients[0].threshold = 1;
    let share = fixture.shares[0].to_vec();
    assert_eq!(fixture.fails(share), SealError::WrongShares);
}

#[test]
fn make_shamir_uses_the_requested_count_and_threshold() {
    let rng = TestRng::new(1);
    let (recipient, shares) = make_shamir(&rng, 5, 3).unwrap();
    assert_eq!((recipient.kind.as_str(), recipient.shares, recipient.threshold), ("shamir", 5, 3));
    assert_eq!(shares.len(), 5);
    for (shares, threshold) in [(0, 0), (3, 1), (2, 3)] {
        assert!(matches!(make_shamir(&rng, shares, threshold), Err(SealError::Invalid(_))));
    }
}

/// Both recipients of one cluster wrap the same root key.
#[test]
fn shares_work_beside_a_static_key() {
    let rng = Arc::new(TestRng::new(6));
    let (recipient, shares) = make_shamir(&*rng, 3, 2).unwrap();
    let key = SealKey::new(SecretKey::fill_with(|key| key.fill(7)));
    let other = NewRecipient { kind: "static".to_owned(), shares: 1, threshold: 1, key };
    let (record, root_key) = initialised(vec![other, recipient]);
    let mut ceremony = Ceremony::new(rng);
    assert!(ceremony.submit(&record, shares[0].clone()).unwrap().is_none());
    let unwrapped = ceremony.submit(&record, shares[2].clone()).unwrap().unwrap();
    assert_eq!(unwrapped.danger_expose(), &root_key);
}
