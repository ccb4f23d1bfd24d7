//! Conversions between OpenSSH's key formats and the keys that sign.

use aws_lc_rs::signature::{self, EcdsaKeyPair, Ed25519KeyPair};
use conclave_mount::EngineError;
use conclave_x509::{KeyType, PrivateKey, pem};
use der::asn1::{AnyRef, UintRef};
use der::{Decode, Encode};
use num_bigint::BigUint;
use ssh_key::private::{EcdsaKeypair, Ed25519Keypair, KeypairData, RsaKeypair, RsaPrivateKey};
use ssh_key::public::{EcdsaPublicKey, Ed25519PublicKey, KeyData, RsaPublicKey};
use ssh_key::{EcdsaCurve, Mpint, PublicKey};
use zeroize::Zeroizing;

/// The type of a generated key if the request names none.
pub(crate) const DEFAULT: KeyType = KeyType::Rsa(4096);

/// An error of an encoding or cryptography library.
pub(crate) type Failure = Box<dyn std::error::Error + Send + Sync>;

pub(crate) fn internal(error: impl std::fmt::Display) -> EngineError {
    EngineError::internal(format!("an SSH key operation failed: {error}"))
}

/// The type that `key_type` and `key_bits` name.
pub(crate) fn key_type(name: Option<&str>, bits: Option<u32>) -> Result<KeyType, EngineError> {
    Ok(match (name.unwrap_or_default(), bits.unwrap_or(0)) {
        ("" | "rsa" | "ssh-rsa", 0) => DEFAULT,
        ("" | "rsa" | "ssh-rsa", bits @ (2048 | 3072 | 4096 | 8192)) => KeyType::Rsa(bits),
        ("ec", 0 | 256) | ("ecdsa-sha2-nistp256", _) => KeyType::P256,
        ("ec", 384) | ("ecdsa-sha2-nistp384", _) => KeyType::P384,
        ("ec", 521) | ("ecdsa-sha2-nistp521", _) => KeyType::P521,
        ("ed25519" | "ssh-ed25519", _) => KeyType::Ed25519,
        _ => {
            return Err(EngineError::invalid(
                "'key_type' and 'key_bits' must be rsa (2048, 3072, 4096 or 8192), \
                 ec (256, 384 or 521) or ed25519",
            ));
        }
    })
}

/// A warning if `key_bits` asks for another size than the name of the type implies.
pub(crate) fn unused_bits(key_type: KeyType, bits: Option<u32>) -> Option<String> {
    let size = if key_type == KeyType::Ed25519 { 256 } else { key_type.bits() };
    bits.filter(|bits| ![0, size].contains(bits))
        .map(|_| format!("'key_bits' has no effect: the key has {size} bits"))
}

/// A warning if `public_key` has several keys, as an `authorized_keys` file does.
pub(crate) fn unused_keys(text: &str) -> Option<String> {
    let lines = text.lines().filter(|line| parse_public(line).is_ok()).take(2).count();
    (lines.max(text.matches("BEGIN SSH2 PUBLIC KEY").count()) > 1)
        .then(|| "'public_key' has several keys, and only the first is used".into())
}

/// Finds the key in a line of `authorized_keys`, in bare base64, or in the RFC 4716 format of PuTTY.
pub(crate) fn parse_public(text: &str) -> Result<PublicKey, EngineError> {
    use base64::prelude::{BASE64_STANDARD, Engine as _};
    let decode = |word: &str| PublicKey::from_bytes(&BASE64_STANDARD.decode(word).ok()?).ok();
    let text = text.trim_start_matches('\u{feff}');
    let lines = || text.lines().map(str::trim).filter(|line| !line.starts_with('#'));
    let wrapped = || {
        let block = lines().take_while(|line| !line.starts_with("---- END"));
        decode(&block.filter(|line| !line.contains([':', '-', '"'])).collect::<String>())
    };
    let key = lines().flat_map(str::split_whitespace).find_map(decode).or_else(wrapped);
    key.filter(|key| !key.key_data().is_certificate() && !key.key_data().is_other())
        .ok_or_else(|| EngineError::invalid("'public_key' is not an SSH public key"))
}

/// What `allowed_user_key_lengths` matches a key by.
pub(crate) struct Family {
    /// OpenSSH's name of the algorithm, and the shorter ones. A security key also has those of its curve.
    pub(crate) names: Vec<String>,
    /// The size, if it can vary.
    pub(crate) bits: Option<u64>,
}

impl Family {
    pub(crate) fn of_key(key: &PublicKey) -> Self {
        let bits = |number: &Mpint| Some(BigUint::from_bytes_be(number.as_bytes()).bits());
        let (short, bits): (&[&str], _) = match key.key_data() {
            KeyData::Rsa(key) => (&["rsa"], bits(key.n())),
            KeyData::Dsa(key) => (&["dsa"], bits(key.p())),
            KeyData::Ecdsa(key) => {
                (&["ec", "ecdsa"], key.curve().as_str().trim_start_matches("nistp").parse().ok())
            }
            KeyData::Ed25519(_) => (&["ed25519"], None),
            KeyData::SkEcdsaSha2NistP256(_) => (&["ec", "ecdsa", "ecdsa-sha2-nistp256"], Some(256)),
            KeyData::SkEd25519(_) => (&["ed25519", "ssh-ed25519"], None),
            _ => (&[], None),
        };
        Self::new(key.algorithm().as_str(), short, bits)
    }

    /// The family of a key that has not been generated yet.
    pub(crate) fn of_type(key_type: KeyType) -> Self {
        let bits = u64::from(key_type.bits());
        match key_type {
            KeyType::Rsa(_) => Self::new("ssh-rsa", &["rsa"], Some(bits)),
            KeyType::Ed25519 => Self::new("ssh-ed25519", &["ed25519"], None),
            _ => Self::new(&format!("ecdsa-sha2-nistp{bits}"), &["ec", "ecdsa"], Some(bits)),
        }
    }

    fn new(algorithm: &str, short: &[&str], bits: Option<u64>) -> Self {
        Self { names: short.iter().chain([&algorithm]).map(|name| (*name).into()).collect(), bits }
    }
}

/// Parses the first private key, in OpenSSH, PKCS #1, SEC 1 or PKCS #8 form.
pub(crate) fn parse_private(text: &str) -> Result<PrivateKey, Failure> {
    let blocks = pem::blocks(text)?;
    let first = blocks.iter().find(|block| block.label.ends_with("PRIVATE KEY"));
    let Some(block) = first.filter(|block| block.label.starts_with("OPENSSH")) else {
        return Ok(PrivateKey::from_pem(text)?);
    };
    let der = Zeroizing::new(match ssh_key::PrivateKey::from_bytes(&block.der)?.key_data() {
        KeypairData::Rsa(pair) => pkcs1(pair)?,
        KeypairData::Ecdsa(pair) => {
            let curve = match pair.curve() {
                EcdsaCurve::NistP256 => &signature::ECDSA_P256_SHA256_ASN1_SIGNING,
                EcdsaCurve::NistP384 => &signature::ECDSA_P384_SHA384_ASN1_SIGNING,
                EcdsaCurve::NistP521 => &signature::ECDSA_P521_SHA512_ASN1_SIGNING,
            };
            let (private, public) = (pair.private_key_bytes(), pair.public_key_bytes());
            EcdsaKeyPair::from_private_key_and_public_key(curve, private, public)?
                .to_pkcs8v1()?
                .as_ref()
                .to_vec()
        }
        KeypairData::Ed25519(pair) => {
            let bytes = Zeroizing::new(pair.to_bytes());
            let (seed, public) = bytes.split_at(SEED_BYTES);
            Ed25519KeyPair::from_seed_and_public_key(seed, public)?.to_pkcs8v1()?.as_ref().to_vec()
        }
        _ => return Err("it must be an RSA, ECDSA or Ed25519 key without a passphrase".into()),
    });
    Ok(PrivateKey::from_der(&der)?)
}

/// OpenSSH omits the two CRT exponents of RFC 8017 §A.1.2.
fn pkcs1(pair: &RsaKeypair) -> Result<Vec<u8>, Failure> {
    let (public, private) = (pair.public(), pair.private());
    let [n, e, d, p, q, inverse] =
        [public.n(), public.e(), private.d(), private.p(), private.q(), private.iqmp()]
            .map(Mpint::as_bytes);
    let exponent = |prime: &[u8]| {
        let prime = Some(BigUint::from_bytes_be(prime)).filter(|prime| prime.bits() > 1)?;
        Some(Zeroizing::new((BigUint::from_bytes_be(d) % (prime - 1_u8)).to_bytes_be()))
    };
    let (dp, dq) = exponent(p).zip(exponent(q)).ok_or("its primes are invalid")?;
    let fields: [&[u8]; 9] = [&[0], n, e, d, p, q, &dp, &dq, inverse];
    Ok(fields.into_iter().map(UintRef::new).collect::<Result<Vec<_>, _>>()?.to_der()?)
}

/// The same public key in OpenSSH's form.
pub(crate) fn public_to_openssh(
    key: &conclave_x509::PublicKey,
    key_type: KeyType,
) -> Result<PublicKey, Failure> {
    let data = match key_type {
        KeyType::Rsa(_) => {
            let [n, e] = Vec::<AnyRef<'_>>::from_der(key.as_bytes())?[..] else {
                return Err("the RSA public key is malformed".into());
            };
            let (n, e) = (Mpint::from_bytes(n.value())?, Mpint::from_bytes(e.value())?);
            KeyData::Rsa(RsaPublicKey::new(e, n)?)
        }
        KeyType::Ed25519 => KeyData::Ed25519(Ed25519PublicKey(key.as_bytes().try_into()?)),
        _ => KeyData::Ecdsa(EcdsaPublicKey::from_sec1_bytes(key.as_bytes())?),
    };
    Ok(data.into())
}

/// The same key in OpenSSH's form.
pub(crate) fn to_openssh(key: &PrivateKey) -> Result<ssh_key::PrivateKey, Failure> {
    let (der, public) = (key.traditional()?.der, key.public_key().as_bytes());
    let fields = Vec::<AnyRef<'_>>::from_der(&der)?;
    let field = |index: usize| fields.get(index).map_or(&[][..], |field| field.value());
    Ok(match key.key_type() {
        KeyType::Rsa(_) => {
            let [n, e, d, p, q, inverse] =
                [1, 2, 3, 4, 5, 8].map(|index| Mpint::from_bytes(field(index)));
            RsaKeypair::new(RsaPublicKey::new(e?, n?)?, RsaPrivateKey::new(d?, inverse?, p?, q?)?)?
                .into()
        }
        KeyType::Ed25519 => {
            let pair = Zeroizing::new([AnyRef::from_der(field(2))?.value(), public].concat());
            Ed25519Keypair::try_from(pair.as_slice())?.into()
        }
        _ => match EcdsaPublicKey::from_sec1_bytes(public)? {
            EcdsaPublicKey::NistP256(public) => {
                EcdsaKeypair::NistP256 { public, private: <[u8; 32]>::try_from(field(1))?.into() }
            }
            EcdsaPublicKey::NistP384(public) => {
                EcdsaKeypair::NistP384 { public, private: <[u8; 48]>::try_from(field(1))?.into() }
            }
            EcdsaPublicKey::NistP521(public) => {
                EcdsaKeypair::NistP521 { public, private: <[u8; 66]>::try_from(field(1))?.into() }
            }
        }
        .into(),
    })
}

const SEED_BYTES: usize = 32;
