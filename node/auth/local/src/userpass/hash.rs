//! Password hashes: `bcrypt(cost 10, salt, password)`, as in Vault (Provos and Mazières, 1999).
//!
//! bcrypt reads at most 72 bytes, and repeats a shorter password with a NUL byte as the separator.
//! A longer password, or one that contains NUL, could therefore match another, and is rejected.
//! Only a `$2a$` hash is compared with the start of a longer password, because old versions of Vault
//! truncated passwords when they made such hashes.

use std::ops::RangeInclusive;
use std::str::FromStr;

use bcrypt::HashParts;
use conclave_mount::{Computed, EngineError, Workers};
use zeroize::Zeroizing;

/// 2^10 rounds.
pub(super) const COST: u32 = 10;
/// The lowest cost that bcrypt allows. It is only for tests.
pub(super) const CHEAP_COST: u32 = 4;
/// The costs allowed for an imported hash. While it exists, every login on its mount pays its cost.
pub(super) const COSTS: RangeInclusive<u32> = 4..=12;
/// The costs allowed in the snapshot of another system. The highest takes seconds for each login.
pub(super) const TAKEOVER_COSTS: RangeInclusive<u32> = 4..=16;
const PASSWORD_BYTES_MAX: usize = 72;
/// The hash that is verified for an unknown user.
const DUMMY_HASH: &str = "$2b$10$N9qo8uLOickgx2ZMRZoMyeIjZAgcfl7p92ldGxad68LJZdL17lhWy";

/// A password as it was sent.
pub(super) type Password = Zeroizing<String>;

/// Requires a password that is not empty or blank.
///
/// # Errors
/// `InvalidRequest`, with Vault's message.
pub(super) fn given(password: Option<Password>) -> Result<Password, EngineError> {
    password
        .filter(|password| !password.trim().is_empty())
        .ok_or_else(|| EngineError::invalid("missing password"))
}

/// Hashes a new password. **`salt` must be unique.**
///
/// # Errors
/// `InvalidRequest` if the password is too long or contains NUL; `Busy`.
pub(super) async fn make(
    computed: &Computed,
    workers: &dyn Workers,
    password: Password,
    salt: [u8; 16],
    cost: u32,
) -> Result<String, EngineError> {
    if !is_hashable(&password) {
        return Err(EngineError::invalid(format!(
            "the password must have at most {PASSWORD_BYTES_MAX} bytes and no NUL byte"
        )));
    }
    let hash = move || bcrypt::hash_with_salt(password.as_bytes(), cost, salt);
    let internal = |_| EngineError::internal("a password cannot be hashed");
    let work = move || hash().map(|parts| parts.to_string()).map_err(internal);
    computed.once(workers, salt, work).await
}

/// Whether `password` matches `hash`. Without a hash it returns false, after the same amount of
/// work.
///
/// `cost` is the mount's highest cost. A hash with a lower cost c is padded with dummy hashes of
/// the costs c, c + 1, …, `cost` − 1, so that the total is always 2^`cost` rounds. Otherwise timing
/// would distinguish a user with an imported hash from an unknown user.
///
/// A later attempt at the request reuses the result, unless the hash or the cost has changed.
///
/// # Errors
/// `Busy`; `Internal` if the stored hash is corrupt.
pub(super) async fn verify(
    computed: &Computed,
    workers: &dyn Workers,
    password: Password,
    hash: Option<String>,
    cost: u32,
) -> Result<bool, EngineError> {
    let may_be_truncated = hash.as_ref().is_some_and(|hash| hash.starts_with("$2a$"));
    let is_comparable = is_hashable(&password) | (may_be_truncated & !password.contains('\0'));
    let known = hash.is_some() & is_comparable;
    let hash = hash.unwrap_or_else(|| dummy_hash(cost));
    let key = (hash.clone(), cost);
    let work = move || {
        let equal = bcrypt::verify(password.as_bytes(), &hash)?;
        for padding in padding_costs(cost_of(&hash), cost) {
            // Only the time that this takes matters.
            std::hint::black_box(bcrypt::verify(password.as_bytes(), &dummy_hash(padding))?);
        }
        Ok::<_, bcrypt::BcryptError>(equal)
    };
    let internal = |_| EngineError::internal("a stored password hash is damaged");
    let equal = computed.once(workers, key, move || work().map_err(internal)).await?;
    Ok(known & equal)
}

/// The costs of the dummy hashes that pad a hash of `cost` to the work of `highest`.
fn padding_costs(cost: u32, highest: u32) -> std::ops::Range<u32> {
    cost..highest
}

/// The cost of a hash, or [`COST`] if it is malformed.
pub(super) fn cost_of(hash: &str) -> u32 {
    HashParts::from_str(hash).map_or(COST, |parts| parts.get_cost())
}

/// A hash that no password has: its digest is zero.
pub(super) fn unmatchable(cost: u32) -> String {
    format!("$2b${cost:02}${}", ".".repeat(53))
}

fn dummy_hash(cost: u32) -> String {
    DUMMY_HASH.replacen("$10$", &format!("${cost:02}$"), 1)
}

/// Validates an imported hash.
///
/// # Errors
/// `InvalidRequest` if it is not a bcrypt hash, or if its cost is outside [`COSTS`].
pub(super) fn import(hash: &str) -> Result<String, EngineError> {
    check(hash, &COSTS)
}

/// Like [`import`], with other costs.
pub(super) fn check(hash: &str, costs: &RangeInclusive<u32>) -> Result<String, EngineError> {
    let known = ["$2a$", "$2b$", "$2y$"].iter().any(|prefix| hash.starts_with(prefix));
    let parts = HashParts::from_str(hash).ok();
    match parts.filter(|parts| known && costs.contains(&parts.get_cost())) {
        Some(_) => Ok(hash.to_owned()),
        None => Err(EngineError::invalid(format!(
            "'password_hash' must be a bcrypt hash with a cost from {} to {}",
            costs.start(),
            costs.end()
        ))),
    }
}

fn is_hashable(password: &str) -> bool {
    password.len() <= PASSWORD_BYTES_MAX && !password.contains('\0')
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use conclave_mount::testing::{Counted, Inline};
    use futures::FutureExt;

    use super::*;

    fn checks(password: &str, hash: &str) -> bool {
        let password = Zeroizing::new(password.to_owned());
        let hash = Some(hash.to_owned());
        verify(&Computed::default(), &Inline, password, hash, COST).now_or_never().unwrap().unwrap()
    }

    fn made(password: &str) -> Result<String, EngineError> {
        let password = Zeroizing::new(password.to_owned());
        make(&Computed::default(), &Inline, password, [7; 16], COST).now_or_never().unwrap()
    }

    /// Test vectors that other implementations publish.
    #[test]
    fn test_vectors() {
        let cases = [
            ("U*U", "$2a$05$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW"),
            ("U*U*", "$2a$05$CCCCCCCCCCCCCCCCCCCCC.VGOzA784oUp/Z0DY336zx7pLYAy0lwK"),
            ("U*U*U", "$2a$05$XXXXXXXXXXXXXXXXXXXXXOAcXxm9kjPGEMsLznoKqmqw7tc8WCx4a"),
        ];
        for (password, hash) in cases {
            assert!(checks(password, hash), "{password}");
            assert!(!checks(&format!("{password}x"), hash), "{password}");
            assert_eq!(import(hash).unwrap(), hash);
        }
    }

    /// Pins the stored format. A change locks out all existing users.
    #[test]
    fn golden_hash() {
        let hash = made("correct horse").unwrap();
        assert_eq!(hash, "$2b$10$/uaF/uaF/uaF/uaF/uaF/ulvh3hbW2kjrYSdWI319nNX/L/2Ep1v2");
        assert!(checks("correct horse", &hash) && !checks("correct horsf", &hash));
    }

    /// No password is truncated, and a malformed hash causes no panic (RUSTSEC-2026-0199).
    #[test]
    fn long_passwords_and_malformed_hashes_are_rejected() {
        let longest = "x".repeat(PASSWORD_BYTES_MAX);
        let hash = made(&longest).unwrap();
        assert!(checks(&longest, &hash));
        assert!(!checks(&format!("{longest}y"), &hash), "a longer password does not match");
        assert!(!checks(&"x".repeat(PASSWORD_BYTES_MAX - 1), &hash));
        for password in [format!("{longest}y"), "a\0a".into()] {
            assert!(made(&password).is_err());
        }
        let hash = made("a").unwrap();
        assert!(checks("a", &hash) && !checks("a\0a", &hash));
        let valid = DUMMY_HASH;
        let wrong = [
            String::new(),
            valid[..59].to_owned(),
            format!("{valid}x"),
            valid.replacen("$2b$", "$2x$", 1),
            valid.replacen("$10$", "$15$", 1),
            valid.replacen("$10$", "$03$", 1),
            valid.replacen("$10$", "$xx$", 1),
            format!("{}\u{e4}", &valid[..58]),
            format!("$2b$1\u{e4}${}", &valid[8..]),
            valid.replace('N', "!"),
            "plain".into(),
        ];
        for hash in wrong {
            assert!(import(&hash).is_err(), "{hash}");
        }
        assert_eq!(import(valid).unwrap(), valid);
    }

    #[test]
    fn a_password_that_vault_truncated_still_matches() {
        let password = "x".repeat(PASSWORD_BYTES_MAX);
        let hash = bcrypt::hash_with_salt(&password, 4, [7; 16]).unwrap();
        let hash = hash.format_for_version(bcrypt::Version::TwoA);
        assert!(checks(&format!("{password} and more"), &hash));
        assert!(!checks(&format!("y{password}"), &hash));
    }

    /// CVE-2025-6011: skipping the hash for an unknown user reveals which users exist.
    #[test]
    fn an_unknown_user_costs_a_full_hash() {
        assert_eq!(HashParts::from_str(DUMMY_HASH).unwrap().get_cost(), COST);
        let computed = Computed::default();
        let result = verify(&computed, &Inline, Zeroizing::new("password".into()), None, COST);
        assert!(!result.now_or_never().unwrap().unwrap());
    }

    #[test]
    fn a_result_is_reused_only_for_the_same_hash_and_cost() {
        let (computed, workers) = (Computed::default(), Counted::default());
        let known = Some("$2a$05$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW");
        for (hash, cost, checks) in
            [(known, 5, 1), (known, 5, 1), (None, 5, 2), (None, 5, 2), (known, 6, 3)]
        {
            let (password, stored) = (Zeroizing::new("U*U".to_owned()), hash.map(str::to_owned));
            let equal = verify(&computed, &workers, password, stored, cost).now_or_never();
            assert_eq!(equal.unwrap().unwrap(), hash.is_some());
            assert_eq!(workers.0.load(Ordering::Relaxed), checks);
        }
    }

    #[test]
    fn padding_equalises_the_work_of_all_costs() {
        for highest in [COST, *COSTS.end()] {
            for cost in *COSTS.start()..=highest {
                let rounds = |cost: u32| 1_u64 << cost;
                let all = rounds(cost) + padding_costs(cost, highest).map(rounds).sum::<u64>();
                assert_eq!(all, rounds(highest));
                assert_eq!(cost_of(&dummy_hash(cost)), cost);
            }
        }
    }
}
