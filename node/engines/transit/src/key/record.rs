//! Stored records. Tags are never reused.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use conclave_mount::EngineError;
use conclave_mount::internal::managed_keys::Binding;
use prost::Message;
use zeroize::ZeroizeOnDrop;

use super::{Kind, managed};

/// The row `keys/NAME`. It holds the latest version, so most requests read one row.
#[derive(Clone, Message)]
#[prost(skip_debug)]
pub(crate) struct KeyRecord {
    #[prost(message, required, tag = "1")]
    pub(crate) settings: Settings,
    #[prost(message, required, tag = "2")]
    pub(crate) latest: VersionRecord,
}

/// The row `archive/NAME/PAGE`: older versions, in ascending order.
#[derive(Message)]
#[prost(skip_debug)]
pub(crate) struct PageRecord {
    #[prost(message, repeated, tag = "1")]
    pub(crate) versions: Vec<VersionRecord>,
}

/// The row `archive/NAME/twins-PAGE`. A *twin* is a version from a lost history that cannot become
/// one of the key's own, for example because its number is taken. It only decrypts and verifies,
/// with the settings of the key that it came from.
#[derive(Message)]
#[prost(skip_debug)]
pub(crate) struct TwinPageRecord {
    #[prost(message, repeated, tag = "1")]
    pub(crate) twins: Vec<KeyRecord>,
}

/// What all versions of a key share.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Settings {
    /// [`Kind::id`].
    #[prost(string, tag = "1")]
    pub(crate) kind: String,
    #[prost(bool, tag = "2")]
    pub(crate) derived: bool,
    #[prost(bool, tag = "3")]
    pub(crate) convergent: bool,
    #[prost(bool, tag = "4")]
    pub(crate) exportable: bool,
    #[prost(bool, tag = "5")]
    pub(crate) allow_plaintext_backup: bool,
    #[prost(bool, tag = "6")]
    pub(crate) deletion_allowed: bool,
    /// At least 1.
    #[prost(uint64, tag = "7")]
    pub(crate) min_decryption_version: u64,
    #[prost(uint64, tag = "8")]
    pub(crate) min_encryption_version: u64,
    /// 0 until the key is trimmed.
    #[prost(uint64, tag = "9")]
    pub(crate) min_available_version: u64,
    #[prost(uint64, tag = "10")]
    pub(crate) auto_rotate_period_ms: u64,
    #[prost(bool, tag = "11")]
    pub(crate) imported: bool,
    #[prost(bool, tag = "12")]
    pub(crate) allow_imported_rotation: bool,
    /// The length of an `hmac` key in bytes; otherwise 0.
    #[prost(uint64, tag = "13")]
    pub(crate) key_size: u64,
    #[prost(message, optional, tag = "14")]
    pub(crate) backed_up: Option<Event>,
    #[prost(message, optional, tag = "15")]
    pub(crate) restored: Option<Event>,
    /// Derives with `hmac-sha256-counter` instead of HKDF. Only keys from Vault have it.
    #[prost(bool, tag = "16")]
    pub(crate) counter_derivation: bool,
    /// The convergent scheme that a key from Vault was created with: 1 or 2. Otherwise 0.
    #[prost(int32, tag = "17")]
    pub(crate) first_scheme: i32,
    /// The directory of its pages below `archive/`. If empty, that is the key's name.
    #[prost(string, tag = "18")]
    pub(crate) archive: String,
    /// The epoch that numbered the latest version; `None` for a cluster's first.
    #[prost(message, optional, tag = "19")]
    pub(crate) epoch: Option<Epoch>,
    /// The numbers below the latest that never had a version, in ascending order.
    #[prost(message, repeated, tag = "20")]
    pub(crate) gaps: Vec<Gap>,
    /// The numbers that have [twins](TwinPageRecord), in ascending order.
    #[prost(uint64, repeated, tag = "21")]
    pub(crate) twins: Vec<u64>,
    /// The highest `min_decryption_version` that was lowered after the first epoch. A repair does
    /// not set it again.
    #[prost(uint64, tag = "22")]
    pub(crate) lowered_from: u64,
    /// A key of the kind `managed_key` was created with the type of its versions, and shows that.
    #[prost(bool, tag = "23")]
    pub(crate) shows_version_type: bool,
    /// Whether a twin on a device was ever added.
    #[prost(bool, tag = "24")]
    pub(crate) has_managed_twins: bool,
}

/// An epoch. Its number alone recurs when a backup is restored into a new cluster. The default
/// value stands for a lost history, and equals no cluster's epoch.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Epoch {
    #[prost(uint64, tag = "1")]
    pub(crate) number: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) began_ms: u64,
}

/// An inclusive range of skipped version numbers.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Gap {
    #[prost(uint64, tag = "1")]
    pub(crate) first: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) last: u64,
}

/// When a key was last backed up or restored, and its latest version at that time.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Event {
    #[prost(uint64, tag = "1")]
    pub(crate) time_ms: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) version: u64,
}

/// One version of a key.
#[derive(Clone, Message, ZeroizeOnDrop)]
#[prost(skip_debug)]
pub(crate) struct VersionRecord {
    #[prost(uint64, tag = "1")]
    pub(crate) number: u64,
    /// Wall time.
    #[prost(uint64, tag = "2")]
    pub(crate) created_ms: u64,
    /// Raw bytes for AEAD and HMAC, `seed || public key` for Ed25519, PKCS #8 for ECDSA and RSA,
    /// and the seed or expanded key for ML-DSA. Empty if only a public key was imported.
    #[prost(bytes = "vec", tag = "3")]
    pub(crate) secret: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    pub(crate) hmac_key: Vec<u8>,
    /// `SubjectPublicKeyInfo`; empty for symmetric keys.
    #[prost(bytes = "vec", tag = "5")]
    pub(crate) public: Vec<u8>,
    /// DER, leaf first.
    #[prost(bytes = "vec", repeated, tag = "6")]
    pub(crate) certificates: Vec<Vec<u8>>,
    /// Restored from Vault's convergent scheme 2, in which the context is the key for the nonce.
    #[prost(bool, tag = "7")]
    pub(crate) legacy_convergent: bool,
    /// Set instead of `secret` if the key is on a device. `hmac_key` then only identifies the
    /// version, for repairs.
    #[prost(message, optional, boxed, tag = "8")]
    #[zeroize(skip)]
    pub(crate) managed: Option<Box<ManagedRecord>>,
}

/// What a version stores of a managed key.
#[derive(Clone, Message)]
pub(crate) struct ManagedRecord {
    #[prost(message, required, tag = "1")]
    pub(crate) binding: Binding,
    /// The digest size in bits, if the device signs with one algorithm only. It is stored so that
    /// verification has the same defaults as signing, without the registry.
    #[prost(uint32, tag = "2")]
    pub(crate) only_hash_bits: u32,
    /// Whether that algorithm is RSA with PKCS #1 v1.5 padding.
    #[prost(bool, tag = "3")]
    pub(crate) only_pkcs1: bool,
}

/// The row `repaired/NAME`. It identifies the key that a repair wrote, so that a node with a longer
/// log does not merge into another key of that name.
#[derive(Message)]
pub(crate) struct RepairRecord {
    /// The revision of the fork.
    #[prost(uint64, tag = "1")]
    pub(crate) fork: u64,
    /// The key's latest version at that time.
    #[prost(uint64, tag = "2")]
    pub(crate) number: u64,
    /// That version's fingerprint.
    #[prost(bytes = "vec", tag = "3")]
    pub(crate) fingerprint: Vec<u8>,
    /// Whether the lost key descended from the same key.
    #[prost(bool, tag = "4")]
    pub(crate) is_related: bool,
}

/// The row `config`.
#[derive(Message)]
pub(crate) struct ConfigRecord {
    #[prost(bool, tag = "1")]
    pub(crate) disable_upsert: bool,
    #[prost(uint64, tag = "2")]
    pub(crate) cache_size: u64,
    #[prost(bool, tag = "3")]
    pub(crate) count_from_one: bool,
}

impl Settings {
    /// The directory of the pages of the key `name`.
    pub(crate) fn archive_of<'a>(&'a self, name: &'a str) -> &'a str {
        if self.archive.is_empty() { name } else { &self.archive }
    }

    /// The settings of a new key.
    pub(crate) fn new(kind: Kind, derived: bool, convergent: bool) -> Result<Self, EngineError> {
        let unsupported = if kind == Kind::Managed && (derived || convergent) {
            "'derived' and 'convergent_encryption' are"
        } else if convergent && !derived {
            let message = "convergent encryption requires derivation to be enabled";
            return Err(EngineError::invalid(message));
        } else if derived && !kind.derives() {
            "key derivation and convergent encryption"
        } else if convergent && !kind.encrypts() {
            "convergent encryption"
        } else {
            let kind = kind.id().into();
            return Ok(Self {
                kind,
                derived,
                convergent,
                min_decryption_version: 1,
                ..Self::default()
            });
        };
        let message = format!("{unsupported} not supported for keys of type {}", kind.name());
        Err(EngineError::invalid(message))
    }

    pub(crate) fn kind(&self) -> Result<Kind, EngineError> {
        Kind::from_id(&self.kind)
            .ok_or_else(|| EngineError::internal("transit: a stored key has an unknown type"))
    }

    pub(crate) fn is_managed(&self) -> bool {
        self.kind == managed::TYPE
    }

    /// Whether a version or a twin may be on a device.
    pub(crate) fn uses_devices(&self) -> bool {
        self.is_managed() || self.has_managed_twins
    }

    /// Checks the version limits against the latest version, and the rotation period.
    pub(crate) fn check(&self, latest: u64) -> Result<(), EngineError> {
        managed::check_settings(self)?;
        let (decryption, encryption) = (self.min_decryption_version, self.min_encryption_version);
        let problem = if decryption > latest {
            format!(
                "cannot set min decryption version of {decryption}, latest key version is {latest}"
            )
        } else if encryption > latest {
            format!(
                "cannot set min encryption version of {encryption}, latest key version is {latest}"
            )
        } else if encryption > 0 && encryption < decryption {
            format!(
                "cannot set min encryption/decryption values; min encryption version of \
                 {encryption} must be greater than or equal to min decryption version of {decryption}"
            )
        } else if encryption < self.min_available_version {
            "min encryption version should not be less than min available version".into()
        } else if decryption < self.min_available_version {
            "min decryption version should not be less than min available version".into()
        } else if (1..HOUR_MS).contains(&self.auto_rotate_period_ms) {
            "auto rotate period must be 0 to disable or at least an hour".into()
        } else if self.auto_rotate_period_ms > PERIOD_MS_MAX {
            "auto rotate period must be at most 100 years".into()
        } else {
            return Ok(());
        };
        Err(EngineError::invalid(problem))
    }

    /// The oldest version that is stored.
    pub(crate) fn oldest(&self) -> u64 {
        self.min_available_version.max(1)
    }

    pub(crate) fn skips(&self, number: u64) -> bool {
        self.gaps.iter().any(|gap| gap.contains(number))
    }

    /// In convergent scheme 1, each request has the nonce, and the ciphertext does not.
    pub(crate) fn takes_nonce(&self) -> bool {
        self.first_scheme == 1
    }

    /// `convergent_encryption_version`, which is -1 if each version has its own scheme.
    pub(crate) fn convergent_version(&self) -> Option<i32> {
        self.convergent.then_some(if self.first_scheme > 0 { self.first_scheme } else { -1 })
    }

    pub(crate) fn may_rotate(&self) -> bool {
        !self.imported || self.allow_imported_rotation
    }
}

impl KeyRecord {
    /// The kind that decides what the key can do. For a managed key it is that of its latest version.
    pub(crate) fn kind(&self) -> Result<Kind, EngineError> {
        self.latest.kind(&self.settings)
    }

    /// The kind that responses name as the key's `type`.
    pub(crate) fn shown_kind(&self) -> Result<Kind, EngineError> {
        if self.settings.shows_version_type { self.kind() } else { self.settings.kind() }
    }
}

impl Gap {
    /// The numbers strictly between two versions, if there are any.
    pub(crate) fn between(lower: u64, upper: u64) -> Option<Self> {
        (lower + 1 < upper).then(|| Self { first: lower + 1, last: upper - 1 })
    }

    pub(crate) fn contains(self, number: u64) -> bool {
        (self.first..=self.last).contains(&number)
    }
}

impl VersionRecord {
    /// Compares key material. A backup can encode a private key differently, but not its public key.
    pub(crate) fn has_key_of(&self, other: &Self) -> bool {
        self.public == other.public
            && self.binding().map(|it| &it.check_value) == other.binding().map(|it| &it.check_value)
            && (!self.public.is_empty()
                || verify_slices_are_equal(&self.secret, &other.secret).is_ok())
    }

    pub(crate) fn binding(&self) -> Option<&Binding> {
        self.managed.as_ref().map(|managed| &managed.binding)
    }

    /// The key's kind, or the one that matches the key on the device.
    pub(crate) fn kind(&self, settings: &Settings) -> Result<Kind, EngineError> {
        self.binding().map_or_else(|| settings.kind(), |binding| Ok(managed::kind(binding)))
    }

    pub(crate) fn private_key(&self) -> Result<&[u8], EngineError> {
        if self.secret.is_empty() {
            return Err(EngineError::invalid("requested version does not contain a private part"));
        }
        Ok(&self.secret)
    }
}

const HOUR_MS: u64 = 3_600_000;
const PERIOD_MS_MAX: u64 = 100 * 366 * 24 * HOUR_MS;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_records_keep_their_encoding() {
        let settings = Settings {
            kind: "hmac".into(),
            derived: true,
            convergent: true,
            exportable: true,
            allow_plaintext_backup: true,
            deletion_allowed: true,
            min_decryption_version: 7,
            min_encryption_version: 8,
            min_available_version: 9,
            auto_rotate_period_ms: 10,
            imported: true,
            allow_imported_rotation: true,
            key_size: 13,
            backed_up: Some(Event { time_ms: 1, version: 2 }),
            restored: Some(Event { time_ms: 3, version: 4 }),
            ..Settings::default()
        };
        let latest = VersionRecord {
            number: 1,
            created_ms: 2,
            secret: vec![3],
            hmac_key: vec![4],
            public: vec![5],
            certificates: vec![vec![6]],
            legacy_convergent: true,
            managed: None,
        };
        let version = "080110021a01032201042a01053201063801";
        let page = PageRecord { versions: vec![latest.clone()] };
        assert_eq!(hex::encode(page.encode_to_vec()), format!("0a12{version}"));
        let shared = "0a04686d616310011801200128013001380740084809500a58016001680d\
                      7204080110027a0408031004";
        let moved = Settings { archive: "a".into(), ..Settings::default() };
        assert_eq!(moved.encode_to_vec(), [0x92, 1, 1, b'a']);
        let old = Settings { counter_derivation: true, first_scheme: 2, ..settings.clone() };
        assert_eq!(hex::encode(old.encode_to_vec()), format!("{shared}800101880102"));
        let key = KeyRecord { settings, latest };
        assert_eq!(hex::encode(key.encode_to_vec()), format!("0a2a{shared}1212{version}"));
        let twins = TwinPageRecord { twins: vec![key] };
        assert_eq!(hex::encode(twins.encode_to_vec()), format!("0a400a2a{shared}1212{version}"));
        let forked = Settings {
            epoch: Some(Epoch { number: 2, began_ms: 3 }),
            gaps: vec![Gap { first: 4, last: 5 }],
            twins: vec![6, 7],
            lowered_from: 8,
            ..Settings::default()
        };
        assert_eq!(
            hex::encode(forked.encode_to_vec()),
            "9a010408021003a2010408041005aa01020607b00108"
        );
        let repair = RepairRecord { fork: 1, number: 2, fingerprint: vec![3], is_related: true };
        assert_eq!(hex::encode(repair.encode_to_vec()), "080110021a01032001");
        let config = ConfigRecord { disable_upsert: true, cache_size: 10, count_from_one: true };
        assert_eq!(hex::encode(config.encode_to_vec()), "0801100a1801");
    }

    #[test]
    fn managed_records_keep_their_encoding() {
        let mut key = KeyRecord::default();
        (key.settings.shows_version_type, key.settings.has_managed_twins) = (true, true);
        let binding = Binding { name: "n".into(), ..Binding::default() };
        let managed = ManagedRecord { binding, only_hash_bits: 256, only_pkcs1: true };
        key.latest.managed = Some(managed.into());
        assert_eq!(
            hex::encode(key.encode_to_vec()),
            "0a06b80101c00101120c420a0a030a016e1080021801"
        );
    }
}
