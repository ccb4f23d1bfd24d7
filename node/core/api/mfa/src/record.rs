//! Stored MFA records. Tags are never reused.

use conclave_otp::{Algorithm, Totp};
use prost::Message;
use zeroize::Zeroize;

/// All methods and enforcements share one row, because every login reads them.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct SettingsRecord {
    #[prost(message, repeated, tag = "1")]
    pub(crate) methods: Vec<MethodRecord>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) enforcements: Vec<EnforcementRecord>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct MethodRecord {
    #[prost(string, tag = "1")]
    pub(crate) id: String,
    /// May be empty; unique otherwise.
    #[prost(string, tag = "2")]
    pub(crate) name: String,
    /// Shown by authenticator apps.
    #[prost(string, tag = "3")]
    pub(crate) issuer: String,
    #[prost(uint64, tag = "4")]
    pub(crate) period_s: u64,
    #[prost(uint64, tag = "5")]
    pub(crate) key_bytes: u64,
    /// The QR code's width; 0 omits it.
    #[prost(uint64, tag = "6")]
    pub(crate) qr_pixels: u64,
    #[prost(enumeration = "Algorithm", tag = "7")]
    pub(crate) algorithm: i32,
    #[prost(uint32, tag = "8")]
    pub(crate) digits: u32,
    #[prost(uint64, tag = "9")]
    pub(crate) skew: u64,
    /// Consecutive failures before a lockout.
    #[prost(uint64, tag = "10")]
    pub(crate) attempts_max: u64,
}

/// Selects the logins that require MFA, and the accepted methods.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct EnforcementRecord {
    #[prost(string, tag = "1")]
    pub(crate) id: String,
    #[prost(string, tag = "2")]
    pub(crate) name: String,
    /// One of them is enough.
    #[prost(string, repeated, tag = "3")]
    pub(crate) method_ids: Vec<String>,
    // The enforcement applies if any of the following lists matches.
    #[prost(string, repeated, tag = "4")]
    pub(crate) accessors: Vec<String>,
    /// Types of auth methods.
    #[prost(string, repeated, tag = "5")]
    pub(crate) mount_types: Vec<String>,
    #[prost(string, repeated, tag = "6")]
    pub(crate) group_ids: Vec<String>,
    #[prost(string, repeated, tag = "7")]
    pub(crate) entity_ids: Vec<String>,
}

/// An entity's keys. Those of deleted methods are unusable, and are pruned lazily.
#[derive(Message)]
#[prost(skip_debug)]
pub(crate) struct KeysRecord {
    #[prost(message, repeated, tag = "1")]
    pub(crate) keys: Vec<KeyRecord>,
}

/// An entity's key for one method. It has no `Debug` and is zeroized on drop. Its TOTP parameters
/// stay as enrolled, even if the method changes.
#[derive(Message)]
#[prost(skip_debug)]
pub(crate) struct KeyRecord {
    #[prost(string, tag = "1")]
    pub(crate) method_id: String,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) key: Vec<u8>,
    /// The latest used time step. Codes of this and earlier steps are rejected.
    #[prost(uint64, tag = "3")]
    pub(crate) step_used: u64,
    /// Consecutive failures.
    #[prost(uint64, tag = "4")]
    pub(crate) failures: u64,
    /// The time of the last failure.
    #[prost(uint64, tag = "5")]
    pub(crate) failed_ms: u64,
    #[prost(uint64, tag = "6")]
    pub(crate) period_s: u64,
    #[prost(enumeration = "Algorithm", tag = "7")]
    pub(crate) algorithm: i32,
    #[prost(uint32, tag = "8")]
    pub(crate) digits: u32,
    /// The last step used while the clock was ahead. It stays used when the clock reaches it.
    #[prost(uint64, tag = "9")]
    pub(crate) step_used_ahead: u64,
}

impl KeyRecord {
    pub(crate) fn totp(&self, skew: u64) -> Totp {
        let (digits, period_s) = (self.digits, self.period_s.max(1));
        Totp { algorithm: self.algorithm(), digits, period_s, skew }
    }
}

impl Drop for KeyRecord {
    fn drop(&mut self) {
        self.key.zeroize();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layouts() {
        let texts = |text: &str| vec![text.to_owned()];
        let method = MethodRecord {
            id: "i".into(),
            name: "n".into(),
            issuer: "s".into(),
            period_s: 1,
            key_bytes: 2,
            qr_pixels: 3,
            algorithm: Algorithm::Sha512 as i32,
            digits: 6,
            skew: 1,
            attempts_max: 5,
        };
        let enforcement = EnforcementRecord {
            id: "i".into(),
            name: "n".into(),
            method_ids: texts("m"),
            accessors: texts("a"),
            mount_types: texts("t"),
            group_ids: texts("g"),
            entity_ids: texts("e"),
        };
        let settings = SettingsRecord { methods: vec![method], enforcements: vec![enforcement] };
        assert_eq!(
            hex::encode(settings.encode_to_vec()),
            "0a170a016912016e1a01732001280230033802400648015005\
             12150a016912016e1a016d2201612a0174320167\
             3a0165"
                .replace(' ', "")
        );
        let key = KeyRecord {
            method_id: "m".into(),
            key: vec![9],
            step_used: 1,
            step_used_ahead: 0,
            failures: 2,
            failed_ms: 3,
            period_s: 4,
            algorithm: Algorithm::Sha256 as i32,
            digits: 6,
        };
        let keys = KeysRecord { keys: vec![key] };
        assert_eq!(hex::encode(keys.encode_to_vec()), "0a120a016d120109180120022803300438014006");
    }
}
