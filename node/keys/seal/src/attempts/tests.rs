use proptest::prelude::*;

use super::*;
use crate::testing::{TestRng, initialised};
use crate::{Ceremony, make_shamir};

/// A cluster with five shares and a threshold of three, and its leader's attempts.
struct Fixture {
    record: SealRecord,
    root_key: [u8; 32],
    shares: Vec<Share>,
    attempts: Attempts,
    term: u64,
}

fn fixture() -> Fixture {
    let rng = Arc::new(TestRng::new(8));
    let (recipient, shares) = make_shamir(&*rng, 5, 3).unwrap();
    let (record, root_key) = initialised(vec![recipient]);
    Fixture { record, root_key, shares, attempts: Attempts::new(rng), term: 4 }
}

const PLAN: RekeyPlan = RekeyPlan { shares: 3, threshold: 2, verify: false };

impl Fixture {
    fn leadership(&mut self) -> (Leadership<'_>, &mut Attempts) {
        (Leadership { term: self.term, record: &self.record }, &mut self.attempts)
    }

    fn start_root(&mut self) -> String {
        let (leadership, attempts) = self.leadership();
        attempts.start_root(leadership, Zeroizing::new("pad".into())).unwrap().nonce
    }

    fn root(&mut self, nonce: &str, share: &Share) -> Result<RootStep, SealError> {
        let (leadership, attempts) = self.leadership();
        attempts.submit_root_share(leadership, nonce, share.clone())
    }

    fn root_progress(&mut self) -> Progress {
        let (leadership, attempts) = self.leadership();
        attempts.root_progress(leadership)
    }

    fn start_rekey(&mut self, plan: RekeyPlan) -> String {
        let (leadership, attempts) = self.leadership();
        attempts.start_rekey(leadership, plan).unwrap().progress.nonce
    }

    fn rekey(&mut self, nonce: &str, share: usize) -> Result<RekeyStep, SealError> {
        let share = self.shares[share].clone();
        let (leadership, attempts) = self.leadership();
        attempts.submit_rekey_share(leadership, nonce, share)
    }

    fn status(&mut self) -> RekeyStatus {
        let (leadership, attempts) = self.leadership();
        attempts.rekey_status(leadership)
    }

    /// Installs the new root key as a node would, and returns the shares for the response.
    fn install(&mut self, step: RekeyStep) -> Vec<Share> {
        let RekeyStep::Replace { root: new, shares } = step else { panic!("not enough shares") };
        assert_eq!(new.revision, self.record.revision);
        assert_ne!(*new.key.danger_expose(), self.root_key);
        self.root_key = *new.key.danger_expose();
        self.record.recipients = new.recipients;
        self.record.revision += 1;
        shares
    }

    /// Whether these shares unseal a node.
    fn unseals(&self, shares: &[Share]) -> bool {
        let mut ceremony = Ceremony::new(Arc::new(TestRng::new(1)));
        let unwrapped = shares.iter().find_map(|share| {
            ceremony
                .submit(&self.record, share.clone())
                .ok()
                .flatten()
                .map(|key| *key.danger_expose())
        });
        unwrapped == Some(self.root_key)
    }
}

fn refused<T>(step: Result<T, SealError>) -> String {
    match step.err().expect("this must be refused") {
        SealError::Invalid(why) => why,
        other => panic!("{other:?}"),
    }
}

#[test]
fn three_of_five_grant_a_root_token() {
    let mut fixture = fixture();
    let shares = fixture.shares.clone();
    assert_eq!(fixture.root_progress(), Progress::default());
    let nonce = fixture.start_root();
    for (given, share) in [4, 0].into_iter().enumerate() {
        assert!(matches!(fixture.root(&nonce, &shares[share]).unwrap(), RootStep::More));
        assert_eq!(usize::from(fixture.root_progress().given), given + 1);
    }
    let RootStep::Granted(otp) = fixture.root(&nonce, &shares[2]).unwrap() else {
        panic!("enough")
    };
    assert_eq!(otp.as_str(), "pad");
    // The attempt remains, so the holders can resubmit if the token could not be stored.
    assert_eq!(fixture.root_progress(), Progress { given: 0, nonce: nonce.clone() });
    fixture.attempts.end_root("another");
    assert_eq!(fixture.root_progress().nonce, nonce);
    fixture.attempts.end_root(&nonce);
    assert_eq!(fixture.root_progress(), Progress::default());
}

#[test]
fn an_attempt_requires_its_nonce_and_excludes_a_second_one() {
    let mut fixture = fixture();
    let shares = fixture.shares.clone();
    assert!(refused(fixture.root("", &shares[0])).contains("no root generation"));
    assert!(refused(fixture.rekey("", 0)).contains("no rekey"));
    let (nonce, other) = (fixture.start_root(), fixture.start_rekey(PLAN));
    assert_ne!(nonce, other);
    fixture.root(&nonce, &shares[0]).unwrap();
    for wrong in ["", "x", &other, &nonce[1..], &format!("{nonce}0")] {
        assert!(refused(fixture.root(wrong, &shares[1])).contains("nonce"));
        let (leadership, attempts) = fixture.leadership();
        assert!(refused(attempts.cancel_root(leadership, Some(wrong))).contains("nonce"));
    }
    let (leadership, attempts) = fixture.leadership();
    assert!(refused(attempts.start_root(leadership, Zeroizing::default())).contains("already"));
    assert!(refused(attempts.start_rekey(leadership, PLAN)).contains("already"));
    assert_eq!(fixture.root_progress(), Progress { given: 1, nonce: nonce.clone() });
    assert!(refused(fixture.root(&nonce, &shares[0])).contains("already"), "a duplicate");
    let (leadership, attempts) = fixture.leadership();
    attempts.cancel_root(leadership, Some(&nonce)).unwrap();
    attempts.cancel_root(leadership, None).unwrap();
    attempts.cancel_rekey(leadership, None).unwrap();
    assert_eq!((fixture.root_progress(), fixture.status()), Default::default());
}

#[test]
fn wrong_shares_reset_the_attempt_without_naming_one() {
    let mut fixture = fixture();
    let shares = fixture.shares.clone();
    let mut wrong = shares[2].clone();
    wrong[3] ^= 1;
    let nonce = fixture.start_root();
    for share in [&shares[0], &wrong] {
        fixture.root(&nonce, share).unwrap();
    }
    assert_eq!(fixture.root(&nonce, &shares[1]).err(), Some(SealError::WrongShares));
    assert_eq!(fixture.root_progress(), Progress { given: 0, nonce: nonce.clone() });
    assert!(
        refused(fixture.root(&nonce, &Zeroizing::new(vec![1; 5]))).contains("invalid key share")
    );
    for share in [0, 1] {
        assert!(matches!(fixture.root(&nonce, &shares[share]).unwrap(), RootStep::More));
    }
    assert!(matches!(fixture.root(&nonce, &shares[2]).unwrap(), RootStep::Granted(_)));

    let nonce = fixture.start_rekey(PLAN);
    let (right, corrupt) = (fixture.shares[1].clone(), wrong);
    fixture.rekey(&nonce, 0).unwrap();
    fixture.shares[1] = corrupt;
    fixture.rekey(&nonce, 1).unwrap();
    assert_eq!(fixture.rekey(&nonce, 2).err(), Some(SealError::WrongShares));
    assert_eq!(fixture.status().progress.given, 0);
    fixture.shares[1] = right;
}

/// A rekey invalidates the old shares, and exactly one set is valid at each step.
#[test]
fn exactly_one_set_of_shares_unseals_at_each_step_of_a_rekey() {
    let mut fixture = fixture();
    let old = fixture.shares.clone();
    let nonce = fixture.start_rekey(PLAN);
    for share in [0, 3] {
        assert!(matches!(fixture.rekey(&nonce, share).unwrap(), RekeyStep::More));
        assert!(fixture.unseals(&old[..3]));
    }
    let step = fixture.rekey(&nonce, 4).unwrap();
    assert!(fixture.unseals(&old[..3]), "nothing is installed yet");
    let new = fixture.install(step);
    assert!(!fixture.unseals(&old));
    // The attempt survives its own change to the seal record, because the response may be lost.
    assert!(
        matches!(fixture.rekey(&nonce, 0), Ok(RekeyStep::Replace { shares, .. }) if shares == new)
    );
    assert!(
        refused(fixture.rekey(&nonce, 1)).contains("threshold was reached"),
        "not an accepted share"
    );
    fixture.attempts.end_rekey(&nonce);
    assert_eq!((new.len(), fixture.status()), (3, RekeyStatus::default()));
    for pair in [[0, 1], [1, 2], [2, 0]] {
        assert!(fixture.unseals(&pair.map(|index| new[index].clone())));
    }
    assert!(!fixture.unseals(&new[..1]) && !fixture.unseals(&old));
    // The new shares authorize the next rekey.
    fixture.shares = new;
    let nonce = fixture.start_rekey(PLAN);
    fixture.rekey(&nonce, 0).unwrap();
    assert!(matches!(fixture.rekey(&nonce, 1).unwrap(), RekeyStep::Replace { .. }));
}

#[test]
fn new_shares_survive_an_attempt_that_ends_during_the_commit() {
    let mut fixture = fixture();
    let nonce = fixture.start_rekey(PLAN);
    let [.., last] = [0, 1, 2].map(|share| fixture.rekey(&nonce, share).unwrap());
    fixture.attempts.forget();
    let new = fixture.install(last);
    assert!(fixture.unseals(&new));
}

#[test]
fn a_verified_rekey_waits_for_a_threshold_of_new_shares() {
    let mut fixture = fixture();
    let old = fixture.shares.clone();
    let (leadership, attempts) = fixture.leadership();
    assert!(attempts.restart_verification(leadership).is_err(), "nothing was started");
    let nonce = fixture.start_rekey(RekeyPlan { verify: true, ..PLAN });
    let (leadership, attempts) = fixture.leadership();
    assert!(refused(attempts.restart_verification(leadership)).contains("no rekey verification"));
    fixture.rekey(&nonce, 0).unwrap();
    fixture.rekey(&nonce, 1).unwrap();
    let RekeyStep::Verify { shares: new, nonce: first } = fixture.rekey(&nonce, 2).unwrap() else {
        panic!("these are to be verified");
    };
    assert!(fixture.unseals(&old[..3]) && !fixture.unseals(&new));
    assert!(refused(fixture.rekey(&nonce, 2)).contains("verification"));
    let (leadership, attempts) = fixture.leadership();
    let second = attempts.restart_verification(leadership).unwrap().verification.nonce;
    assert_ne!(first, second);
    let mut verify = |nonce: &str, share: &Share| {
        let (leadership, attempts) =
            (Leadership { term: 4, record: &fixture.record }, &mut fixture.attempts);
        attempts.submit_verification_share(leadership, nonce, share.clone())
    };
    assert!(refused(verify(&first, &new[0])).contains("nonce"));
    assert!(matches!(verify(&second, &new[0]).unwrap(), RekeyStep::More));
    assert_eq!(verify(&second, &old[1]).err(), Some(SealError::WrongShares));
    assert!(matches!(verify(&second, &new[2]).unwrap(), RekeyStep::More));
    let step = verify(&second, &new[1]).unwrap();
    assert!(matches!(verify(&second, &new[1]).unwrap(), RekeyStep::Replace { .. }), "again");
    assert!(refused(verify(&second, &new[0])).contains("threshold was reached"));
    assert!(fixture.install(step).is_empty(), "they were returned for verification");
    assert!(fixture.unseals(&new[1..]) && !fixture.unseals(&old));
    fixture.attempts.end_rekey(&nonce);
    assert_eq!(fixture.status(), RekeyStatus::default());
}

#[test]
fn a_new_term_or_seal_record_ends_an_attempt() {
    let change: [fn(&mut Fixture); 3] = [
        |fixture| fixture.term += 1,
        |fixture| fixture.record.revision += 1,
        |fixture| fixture.attempts.forget(),
    ];
    for change in change {
        let mut fixture = fixture();
        let share = fixture.shares[0].clone();
        let (root, rekey) = (fixture.start_root(), fixture.start_rekey(PLAN));
        fixture.root(&root, &share).unwrap();
        for share in [0, 1, 2] {
            fixture.rekey(&rekey, share).unwrap();
        }
        change(&mut fixture);
        assert_eq!((fixture.root_progress(), fixture.status()), Default::default());
        assert!(fixture.root(&root, &share).is_err() && fixture.rekey(&rekey, 1).is_err());
    }
}

#[test]
fn invalid_attempts_are_refused_at_the_start() {
    let mut fixture = fixture();
    for (shares, threshold) in [(0, 0), (3, 1), (2, 3), (0, 2)] {
        let (leadership, attempts) = fixture.leadership();
        refused(attempts.start_rekey(leadership, RekeyPlan { shares, threshold, verify: false }));
    }
    fixture.record.recipients[0].kind = "static".into();
    let (leadership, attempts) = fixture.leadership();
    refused(attempts.start_rekey(leadership, PLAN));
    refused(attempts.start_root(leadership, Zeroizing::default()));
}

proptest! {
    /// In any order of submission, only three distinct, uncorrupted shares grant a token.
    #[test]
    fn only_a_threshold_of_valid_shares_grants_a_token(
        given in proptest::collection::vec((0_usize..5, any::<bool>()), 0..12),
    ) {
        let mut fixture = fixture();
        let shares = fixture.shares.clone();
        let nonce = fixture.start_root();
        let mut held: Vec<(usize, bool)> = Vec::new();
        for (share, corrupt) in given {
            let mut bytes = shares[share].clone();
            // Corrupt a different byte of each share, because equal changes could cancel out.
            bytes[share] ^= u8::from(corrupt);
            let step = fixture.root(&nonce, &bytes);
            if held.contains(&(share, corrupt)) {
                prop_assert!(matches!(step, Err(SealError::Invalid(_))));
                continue;
            }
            held.push((share, corrupt));
            if held.len() < 3 {
                prop_assert!(matches!(step, Ok(RootStep::More)));
                continue;
            }
            let right = held.iter().all(|(_, corrupt)| !corrupt);
            prop_assert_eq!(matches!(step, Ok(RootStep::Granted(_))), right);
            prop_assert_eq!(step.err(), (!right).then_some(SealError::WrongShares));
            held.clear();
        }
    }
}
