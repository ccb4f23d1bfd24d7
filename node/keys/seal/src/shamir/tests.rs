use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::testing::{Scripted, TestRng};

fn share(bytes: &[u8]) -> Share {
    Zeroizing::new(bytes.to_vec())
}

fn refused<T>(result: Result<T, SealError>) -> bool {
    matches!(result, Err(SealError::Invalid(_)))
}

/// FIPS 197, sections 4.2 and 4.2.1.
#[test]
fn multiplication_is_that_of_aes() {
    assert_eq!(multiply(0x57, 0x83), 0xc1);
    assert_eq!(multiply(0x57, 0x13), 0xfe);
    assert_eq!(multiply(0x57, 0x02), 0xae);
    assert_eq!(multiply(0x57, 0x10), 0x07);
}

/// Compares every product with schoolbook polynomial multiplication and reduction.
#[test]
fn multiplication_matches_the_schoolbook_method() {
    for a in 0..=255_u8 {
        for b in 0..=255_u8 {
            let mut product = 0_u16;
            for bit in (0..8).filter(|bit| b >> bit & 1 == 1) {
                product ^= u16::from(a) << bit;
            }
            for bit in (8..15).rev() {
                if product >> bit & 1 == 1 {
                    product ^= 0x11b << (bit - 8);
                }
            }
            assert_eq!(u16::from(multiply(a, b)), product, "{a:#x} · {b:#x}");
        }
    }
}

#[test]
fn every_element_but_zero_has_an_inverse() {
    assert_eq!(invert(0), 0);
    assert_eq!(invert(0x53), 0xca);
    for a in 1..=255 {
        assert_eq!(multiply(a, invert(a)), 1, "{a:#x}");
    }
}

/// In hex: f(x) = 57 + 83·x, so f(1) = 57 ^ 83 = d4, f(2) = 57 ^ 1d = 4a, f(3) = 57 ^ 9e = c9. The
/// second byte uses g(x) = 00 + 00·x, because a zero coefficient must be allowed.
#[test]
fn shares_are_as_computed_by_hand() {
    let shares = split(&Scripted::new(&[0x83, 0x00]), &[0x57, 0x00], 3, 2).unwrap();
    let expected: [&[u8]; 3] = [&[0xd4, 0, 1], &[0x4a, 0, 2], &[0xc9, 0, 3]];
    for (share, expected) in shares.iter().zip(expected) {
        assert_eq!(share.as_slice(), expected);
    }
    assert_eq!(combine(&shares[1..]).unwrap().as_slice(), [0x57, 0x00]);
}

/// In hex: f(x) = 01 + 02·x + 03·x², so f(1) = 00, f(2) = 01 ^ 04 ^ 0c = 09, and f(3) = 01 ^ 06 ^
/// 0f = 08 (3² = 05, 3·05 = 0f).
#[test]
fn a_threshold_of_three_by_hand() {
    let shares = split(&Scripted::new(&[2, 3]), &[1], 3, 3).unwrap();
    let ys: Vec<u8> = shares.iter().map(|share| share[0]).collect();
    assert_eq!(ys, [0x00, 0x09, 0x08]);
    assert_eq!(combine(&shares).unwrap().as_slice(), [1]);
}

#[test]
fn a_single_share_is_the_secret_and_its_x() {
    let shares = split(&TestRng::new(1), b"key", 1, 1).unwrap();
    assert_eq!(shares.len(), 1);
    assert_eq!(shares[0].as_slice(), b"key\x01");
    assert_eq!(combine(&shares).unwrap().as_slice(), b"key");
}

#[test]
fn invalid_counts_and_thresholds_are_refused() {
    for (shares, threshold) in [(0, 0), (1, 0), (0, 1), (2, 3), (254, 255), (2, 1), (255, 1)] {
        assert!(
            refused(split(&TestRng::new(1), b"key", shares, threshold)),
            "{shares}/{threshold}"
        );
    }
    assert!(refused(split(&TestRng::new(1), b"", 3, 2)));
    let most = split(&TestRng::new(1), b"key", 255, 255).unwrap();
    let xs: BTreeSet<u8> = most.iter().map(|share| share[3]).collect();
    assert_eq!((xs.len(), xs.contains(&0)), (255, false), "x are distinct and not zero");
    assert_eq!(combine(&most).unwrap().as_slice(), b"key");
    assert_ne!(combine(&most[1..]).unwrap().as_slice(), b"key");
}

#[test]
fn malformed_shares_are_refused() {
    assert!(refused(combine(&[])));
    assert!(refused(combine(&[share(&[])])));
    assert!(refused(combine(&[share(&[1])])));
    assert!(refused(combine(&[share(&[1, 1]), share(&[1, 2, 3])])));
    assert!(refused(combine(&[share(&[1, 0]), share(&[1, 2])])));
    assert!(refused(combine(&[share(&[1, 2]), share(&[1, 2])])), "the same twice");
    assert!(refused(combine(&[share(&[1, 2]), share(&[9, 2])])), "one x twice");
}

/// With a threshold of 2, the first share XOR the secret is the coefficient. Pearson's χ² with 255
/// degrees of freedom exceeds 341 once in 3,000 runs, and the seed is fixed. If zero were excluded,
/// χ² would exceed 1,000.
#[test]
fn coefficients_are_uniform() {
    const DRAWS: usize = 256 * 1024;
    let shares = split(&TestRng::new(7), &vec![0xaa; DRAWS], 2, 2).unwrap();
    let mut counts = [0_u32; 256];
    for y in &shares[0][..DRAWS] {
        counts[usize::from(*y ^ 0xaa)] += 1;
    }
    let expected = DRAWS as f64 / 256.0;
    let chi_square: f64 =
        counts.iter().map(|count| (f64::from(*count) - expected).powi(2) / expected).sum();
    assert!(chi_square < 341.0, "χ² = {chi_square}");
    assert!(counts[0] > 0);
}

/// With a threshold of 3, a single share is uniform whatever the secret is.
#[test]
fn one_share_reveals_nothing() {
    let mut seen = [[0_u32; 256]; 2];
    for seed in 0..20_000 {
        for (secret, seen) in [0, 0xff].iter().zip(&mut seen) {
            let shares = split(&TestRng::new(seed), &[*secret], 3, 3).unwrap();
            seen[usize::from(shares[2][0])] += 1;
        }
    }
    for counts in seen {
        let expected = 20_000.0 / 256.0;
        let chi_square: f64 =
            counts.iter().map(|count| (f64::from(*count) - expected).powi(2) / expected).sum();
        assert!(chi_square < 341.0, "χ² = {chi_square}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]
    #[test]
    fn any_threshold_of_shares_gives_the_secret_and_fewer_do_not(
        seed in any::<u64>(),
        secret in prop::collection::vec(any::<u8>(), 32),
        (shares, threshold) in (2..12_u8).prop_flat_map(|shares| (Just(shares), 2..=shares)),
        order in any::<prop::sample::Index>(),
    ) {
        let mut split = split(&TestRng::new(seed), &secret, shares, threshold).unwrap();
        let by = order.index(split.len());
        split.rotate_left(by);
        let threshold = usize::from(threshold);
        for count in threshold..=split.len() {
            let combined = combine(&split[..count]).unwrap();
            prop_assert_eq!(combined.as_slice(), secret.as_slice());
        }
        for count in 1..threshold {
            let combined = combine(&split[..count]).unwrap();
            prop_assert_ne!(combined.as_slice(), secret.as_slice());
        }
    }

    #[test]
    fn a_changed_share_changes_the_secret(
        seed in any::<u64>(),
        at in 0..32_usize,
        flip in 1..=255_u8,
    ) {
        let secret = [0x5a; 32];
        let mut split = split(&TestRng::new(seed), &secret, 3, 2).unwrap();
        split[0][at] ^= flip;
        let combined = combine(&split[..2]).unwrap();
        prop_assert_ne!(combined[at], secret[at]);
    }

    #[test]
    fn arbitrary_shares_do_not_panic(
        shares in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..4), 0..5),
    ) {
        let shares: Vec<Share> = shares.into_iter().map(Zeroizing::new).collect();
        let _ = combine(&shares);
    }
}
