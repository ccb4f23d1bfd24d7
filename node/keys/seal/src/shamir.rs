//! Shamir's secret sharing over GF(2⁸), byte by byte (Shamir 1979).
//!
//! For each byte s of the secret, f is a random polynomial of degree at most t − 1 with f(0) = s.
//! Share x, for x in 1..=n, holds f(x). The other coefficients are uniform, including zero.
//! Excluding zero would let fewer than t shares leak information about the secret.
//!
//! ```text
//! share:  y for each byte of the secret │ x 1
//! ```
//!
//! The field is that of AES, modulo x⁸ + x⁴ + x³ + x + 1. No table lookup, branch or index depends
//! on a secret.

use conclave_ports::Rng;
use zeroize::Zeroizing;

use crate::error::{SealError, invalid};

/// A share: one y coordinate for each byte of the secret, then the x coordinate.
pub type Share = Zeroizing<Vec<u8>>;

/// `share x = f(x) ‖ x`, where f is a random polynomial with `f(0) = secret`. Any `threshold` of
/// the `shares` reconstruct the secret.
///
/// # Errors
/// `Invalid` if the secret is empty, or unless 1 ≤ threshold ≤ shares. A threshold of 1 allows only
/// one share, because each share would be a copy of the secret.
pub fn split(
    rng: &dyn Rng,
    secret: &[u8],
    shares: u8,
    threshold: u8,
) -> Result<Vec<Share>, SealError> {
    check_threshold(shares, threshold)?;
    if secret.is_empty() {
        return invalid("there is no secret to split");
    }
    // Reserve room for x now, because a reallocation would leave an unwiped copy of y.
    let share = || Zeroizing::new(Vec::with_capacity(secret.len() + 1));
    let mut split: Vec<Share> = (0..shares).map(|_| share()).collect();
    // The coefficients are as sensitive as the secret: with them, one share reveals it.
    let degree = usize::from(threshold) - 1;
    let mut random = Zeroizing::new(vec![0; degree * secret.len()]);
    rng.fill(&mut random);
    let mut coefficients = Zeroizing::new(vec![0; usize::from(threshold)]);
    for (at, byte) in secret.iter().enumerate() {
        coefficients[0] = *byte;
        coefficients[1..].copy_from_slice(&random[at * degree..][..degree]);
        for (share, x) in split.iter_mut().zip(1..=shares) {
            share.push(evaluate(&coefficients, x));
        }
    }
    for (share, x) in split.iter_mut().zip(1..=shares) {
        share.push(x);
    }
    Ok(split)
}

/// `secret = f(0)`, by Lagrange interpolation.
///
/// The result is the original secret only if at least the threshold of shares is present and all
/// are correct. Any shares yield some value, so the caller must verify it.
///
/// # Errors
/// `Invalid` for no shares, shares of unequal or too short a length, x = 0, or a duplicate x.
pub fn combine(shares: &[Share]) -> Result<Zeroizing<Vec<u8>>, SealError> {
    let shares: Vec<&[u8]> = shares.iter().map(|share| share.as_slice()).collect();
    combine_slices(&shares)
}

pub(crate) fn combine_slices(shares: &[&[u8]]) -> Result<Zeroizing<Vec<u8>>, SealError> {
    let xs = check_shares(shares)?;
    let mut secret = Zeroizing::new(vec![0; shares[0].len() - 1]);
    for (at, share) in shares.iter().enumerate() {
        let weight = weight_at_zero(&xs, at);
        for (byte, y) in secret.iter_mut().zip(*share) {
            *byte ^= multiply(*y, weight);
        }
    }
    Ok(secret)
}

pub(crate) fn check_threshold(shares: u8, threshold: u8) -> Result<(), SealError> {
    if shares == 0 || threshold == 0 {
        return invalid("shares and threshold must be at least 1");
    }
    if threshold > shares {
        return invalid("the threshold cannot be above the number of shares; lower it");
    }
    if threshold == 1 && shares > 1 {
        return invalid(
            "a threshold of 1 needs a single share, because every share would be the whole key",
        );
    }
    Ok(())
}

/// Validates the shares and returns their x coordinates.
fn check_shares(shares: &[&[u8]]) -> Result<Vec<u8>, SealError> {
    let Some(first) = shares.first() else {
        return invalid("there are no shares to combine");
    };
    if first.len() < 2 || shares.iter().any(|share| share.len() != first.len()) {
        return invalid(
            "the shares have wrong or different lengths; provide them exactly as issued",
        );
    }
    let mut xs = Vec::with_capacity(shares.len());
    for share in shares {
        let x = share[share.len() - 1];
        if x == 0 {
            return invalid("a share is malformed; provide it exactly as issued");
        }
        if xs.contains(&x) {
            return invalid("duplicate share; provide distinct shares");
        }
        xs.push(x);
    }
    Ok(xs)
}

/// `f(x) = c0 + c1·x + c2·x² + …`, by Horner's rule.
fn evaluate(coefficients: &[u8], x: u8) -> u8 {
    coefficients.iter().rev().fold(0, |sum, coefficient| multiply(sum, x) ^ coefficient)
}

/// The Lagrange basis polynomial at 0: `∏ xj / (xj − xi)` over all j ≠ i. The x coordinates are
/// public.
fn weight_at_zero(xs: &[u8], at: usize) -> u8 {
    let others = xs.iter().enumerate().filter(|(other, _)| *other != at);
    others.fold(1, |weight, (_, x)| multiply(weight, multiply(*x, invert(x ^ xs[at]))))
}

/// `a·b` in GF(2⁸): eight conditional additions, chosen by mask.
fn multiply(mut a: u8, b: u8) -> u8 {
    let mut product = 0;
    for bit in 0..8 {
        product ^= a & mask((b >> bit) & 1);
        a = (a << 1) ^ (0x1b & mask(a >> 7));
    }
    product
}

/// `0xff` for 1 and `0x00` for 0. `black_box` keeps the compiler from turning this into a branch.
fn mask(bit: u8) -> u8 {
    std::hint::black_box(bit).wrapping_neg()
}

/// `a⁻¹ = a²⁵⁴` in GF(2⁸); 0 for 0.
fn invert(a: u8) -> u8 {
    // 254 = 0b1111_1110: the product of a², a⁴, … a¹²⁸.
    let (mut power, mut inverse) = (a, 1);
    for _ in 0..7 {
        power = multiply(power, power);
        inverse = multiply(inverse, power);
    }
    inverse
}

#[cfg(test)]
mod tests;
