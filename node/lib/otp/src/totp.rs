//! Code generation and validation.
//!
//! ```text
//! step = ⌊seconds since 1970 / period⌋
//! hash = HMAC(key, step as 64 bits, big-endian)
//! code = (31 bits of hash, from where its last 4 bits say) mod 10^digits     RFC 6238 §4, RFC 4226 §5.3
//! ```

use ring::hmac;
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

/// The HMAC's hash function. The numbers are stored and never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Algorithm {
    /// SHA-1, which every app supports.
    Sha1 = 0,
    /// SHA-256.
    Sha256 = 1,
    /// SHA-512.
    Sha512 = 2,
}

impl Algorithm {
    const ALL: [Self; 3] = [Self::Sha1, Self::Sha256, Self::Sha512];

    /// Its name in the API and in URLs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Sha1 => "SHA1",
            Self::Sha256 => "SHA256",
            Self::Sha512 => "SHA512",
        }
    }

    /// The algorithm with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|algorithm| algorithm.name() == name)
    }

    fn hmac(self) -> hmac::Algorithm {
        match self {
            Self::Sha1 => hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        }
    }
}

/// The parameters of a key.
#[derive(Debug, Clone, Copy)]
pub struct Totp {
    /// The hash function.
    pub algorithm: Algorithm,
    /// 6 or 8.
    pub digits: u32,
    /// How long a code is the current one; not 0.
    pub period_s: u64,
    /// How many codes before and after the current one are taken as well.
    pub skew: u64,
}

impl Totp {
    /// The time step of `code`, if it is valid now. Only the exact digits match.
    pub fn find_step(self, key: &[u8], code: &str, now_ms: u64) -> Option<u64> {
        let now = now_ms / 1000 / self.period_s;
        let mut steps = now.saturating_sub(self.skew)..=now.saturating_add(self.skew);
        let is_of = |step: &u64| self.code(key, *step).as_bytes().ct_eq(code.as_bytes()).into();
        steps.rfind(is_of)
    }

    /// The code of a step.
    pub fn code(self, key: &[u8], step: u64) -> Zeroizing<String> {
        let key = hmac::Key::new(self.algorithm.hmac(), key);
        let hash = hmac::sign(&key, &step.to_be_bytes());
        let hash = hash.as_ref();
        let at = usize::from(hash.last().copied().unwrap_or_default() & 15);
        let bits = hash[at..at + 4].iter().fold(0, |bits: u32, byte| bits << 8 | u32::from(*byte));
        let (number, digits) =
            ((bits & 0x7fff_ffff) % 10_u32.pow(self.digits), self.digits as usize);
        Zeroizing::new(format!("{number:0digits$}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn totp(algorithm: Algorithm) -> Totp {
        Totp { algorithm, digits: 8, period_s: 30, skew: 1 }
    }

    /// RFC 6238, appendix B, with the keys that its errata name.
    #[test]
    fn codes_are_those_of_the_rfc() {
        let digits = b"1234567890".repeat(7);
        for (second, sha1, sha256, sha512) in [
            (59, "94287082", "46119246", "90693936"),
            (1_111_111_109, "07081804", "68084774", "25091201"),
            (1_111_111_111, "14050471", "67062674", "99943326"),
            (1_234_567_890, "89005924", "91819424", "93441116"),
            (2_000_000_000, "69279037", "90698825", "38618901"),
            (20_000_000_000, "65353130", "77737706", "47863826"),
        ] {
            for (algorithm, bytes, code) in [
                (Algorithm::Sha1, 20, sha1),
                (Algorithm::Sha256, 32, sha256),
                (Algorithm::Sha512, 64, sha512),
            ] {
                assert_eq!(*totp(algorithm).code(&digits[..bytes], second / 30), code);
            }
        }
    }

    #[test]
    fn only_the_exact_digits_match() {
        let (totp, key) = (totp(Algorithm::Sha1), b"12345678901234567890");
        let find = |code: &str, second: u64| totp.find_step(key, code, second * 1000);
        for second in [29, 59, 89, 119] {
            assert_eq!(find("94287082", second), (second != 119).then_some(1), "{second}");
        }
        assert_eq!(find("07081804", 1_111_111_109), Some(37_037_036));
        for other in
            ["7081804", "007081804", " 07081804", "07081804 ", "07081804\n", "０7081804", ""]
        {
            assert_eq!(find(other, 1_111_111_109), None, "{other:?}");
        }
    }
}
