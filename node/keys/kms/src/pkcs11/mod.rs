//! `seal "pkcs11"`: AES-GCM or RSA-OAEP in a hardware security module.
//!
//! The key ID in the seal record is `cipher:hex(CKA_ID):CKA_LABEL`, so the old key still decrypts
//! after the configuration has named a new one. An AES ciphertext starts with its nonce.
//!
//! The seal loads its library into the node. Managed keys do not: [`device`] is their side in the
//! node, and [`host`] is the child process with the library.

mod nonce;
mod token;

mod device;
mod host;
mod messages;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use conclave_ports::Ports;
use conclave_seal::{Ciphertext, KeyService};
use cryptoki::error::{Error, RvError};
use cryptoki::mechanism::aead::GcmParams;
use cryptoki::mechanism::rsa::{PkcsMgfType, PkcsOaepParams, PkcsOaepSource};
use cryptoki::mechanism::{Mechanism, MechanismType};
use cryptoki::object::{Attribute, ObjectClass, ObjectHandle};
use cryptoki::session::Session;
use zeroize::Zeroizing;

use crate::{Decrypted, Encrypted, Settings};
pub(crate) use device::Libraries;
pub use device::Pkcs11Library;
pub use host::enable_pkcs11_processes;
use nonce::NONCE_BYTES;
use token::{Token, describe, parse_number};

pub(crate) struct Hsm {
    token: Arc<Token>,
    /// The configured key with each allowed cipher. The first that exists is used.
    candidates: Vec<Key>,
    generate: bool,
    ports: Ports,
}

impl Hsm {
    pub(crate) fn new(settings: &Settings<'_>, ports: Ports) -> Result<Self, String> {
        let get = |key| settings.config.get(key);
        let hash = settings.optional("rsa_oaep_hash", &[]).unwrap_or_else(|| "sha256".to_owned());
        let rsa = format!("rsa-oaep-{}", hash.to_ascii_lowercase());
        oaep(&rsa).ok_or("`rsa_oaep_hash` must be sha1, sha224, sha256, sha384 or sha512")?;
        let mechanism = get("mechanism").to_ascii_uppercase();
        let ciphers = match (mechanism.trim_start_matches("CKM_"), parse_number(&mechanism)) {
            ("", _) => vec![AES_GCM.to_owned(), rsa],
            ("AES_GCM", _) | (_, Some(0x1087)) => vec![AES_GCM.to_owned()],
            ("RSA_PKCS_OAEP", _) | (_, Some(0x9)) => vec![rsa],
            _ => return Err(UNSAFE_MECHANISM.to_owned()),
        };
        let id = parse_key_id(get("key_id")).ok_or("`key_id` must have hex bytes after 0x")?;
        let label = if id.is_empty() {
            settings.required("key_label", &[])?
        } else {
            get("key_label").into()
        };
        let key = |cipher| Key { cipher, id: id.clone(), label: label.clone() };
        Ok(Self {
            token: Arc::new(Token::new(settings)?),
            candidates: ciphers.into_iter().map(key).collect(),
            generate: get("generate_key") == "true",
            ports,
        })
    }
}

impl KeyService for Hsm {
    fn encrypt<'a>(&'a self, key: &'a [u8; 32]) -> Encrypted<'a> {
        let (plaintext, nonce) = (Zeroizing::new(*key), self.ports.random::<NONCE_BYTES>());
        let (candidates, generate) = (self.candidates.clone(), self.generate);
        Box::pin(self.token.clone().with_session(move |session| {
            for key in &candidates {
                if let Some(handle) = key.find(session, ObjectClass::PUBLIC_KEY)?.first() {
                    return key.encrypt(session, *handle, nonce, &*plaintext);
                }
            }
            let key = candidates.first().filter(|_| generate);
            let key = key.ok_or("the token has no such key; create it, or set `generate_key`")?;
            let handle = key.generate(session).map_err(describe)?;
            key.encrypt(session, handle, nonce, &*plaintext)
        }))
    }

    fn decrypt<'a>(&'a self, ciphertext: &'a Ciphertext) -> Decrypted<'a> {
        let Ciphertext { key_id, bytes } = ciphertext.clone();
        Box::pin(self.token.clone().with_session(move |session| {
            let Some(key) = Key::parse(&key_id) else { return Ok(None) };
            // Nodes that generated the key at the same time leave several with one label.
            for handle in key.find(session, ObjectClass::PRIVATE_KEY)? {
                match key.decrypt(session, handle, &bytes) {
                    Ok(plaintext) => return Ok(Some(plaintext.into())),
                    Err(error) if is_rejection(&error) => {}
                    Err(error) => return Err(describe(error)),
                }
            }
            Ok(None)
        }))
    }

    /// OpenBao's key ID is `CKA_LABEL:hex(CKA_ID)`, and its AES-GCM has no associated data.
    fn decrypt_foreign<'a>(&'a self, ciphertext: &'a Ciphertext) -> Decrypted<'a> {
        let Ciphertext { key_id, bytes } = ciphertext.clone();
        let named = key_id.rsplit_once(':').filter(|names| *names != ("", ""));
        let named = named.and_then(|(label, id)| Some((label, hex::decode(id).ok()?)));
        let mut keys = self.candidates.clone();
        if let Some((label, id)) = named {
            let rename = |key: &Key| Key { label: label.into(), id: id.clone(), ..key.clone() };
            keys.extend(self.candidates.iter().map(rename));
        }
        Box::pin(self.token.clone().with_session(move |session| {
            for key in &keys {
                for handle in key.find(session, ObjectClass::PRIVATE_KEY)? {
                    match key.decrypt_foreign(session, handle, &bytes) {
                        Ok(plaintext) => return Ok(Some(plaintext.into())),
                        Err(error) if is_rejection(&error) => {}
                        Err(error) => return Err(describe(error)),
                    }
                }
            }
            Ok(None)
        }))
    }
}

#[derive(Clone)]
struct Key {
    /// `aes-gcm`, or `rsa-oaep-` and a hash.
    cipher: String,
    id: Vec<u8>,
    label: String,
}

impl Key {
    fn parse(key_id: &str) -> Option<Self> {
        let (cipher, rest) = key_id.split_once(':')?;
        let (id, label) = rest.split_once(':').filter(|names| *names != ("", ""))?;
        Some(Self { cipher: cipher.into(), id: hex::decode(id).ok()?, label: label.into() })
    }

    /// `half` selects the public or the private part of an RSA key.
    fn find(&self, session: &Session, half: ObjectClass) -> Result<Vec<ObjectHandle>, String> {
        let class = if self.cipher == AES_GCM { ObjectClass::SECRET_KEY } else { half };
        session.find_objects(&self.template(&[Attribute::Class(class)])).map_err(describe)
    }

    /// Creates a key that cannot be exported, and returns the handle that encrypts.
    fn generate(&self, session: &Session) -> Result<ObjectHandle, Error> {
        use Attribute::{Decrypt, Encrypt, Extractable, Private, Sensitive, Token};
        let mut secret = self.template(&[
            Token(true),
            Private(true),
            Sensitive(true),
            Extractable(false),
            Decrypt(true),
        ]);
        if self.cipher == AES_GCM {
            secret.extend([Encrypt(true), Attribute::ValueLen(32.into())]);
            return session.generate_key(&Mechanism::AesKeyGen, &secret);
        }
        let (bits, exponent) =
            (Attribute::ModulusBits(3072.into()), Attribute::PublicExponent(vec![1, 0, 1]));
        let public = self.template(&[Token(true), Encrypt(true), bits, exponent]);
        Ok(session.generate_key_pair(&Mechanism::RsaPkcsKeyPairGen, &public, &secret)?.0)
    }

    fn encrypt(
        &self,
        session: &Session,
        handle: ObjectHandle,
        random: [u8; NONCE_BYTES],
        plaintext: &[u8],
    ) -> Result<Ciphertext, String> {
        let bytes = match oaep(&self.cipher) {
            Some(mechanism) => session.encrypt(&mechanism, handle, plaintext).map_err(describe)?,
            None => {
                let attempt = |nonce: &mut [u8]| session.encrypt(&gcm(nonce)?, handle, plaintext);
                // Modules refuse a nonce with many codes.
                let stored = nonce::encrypt(random, attempt, |error| !is_outage(error));
                stored.map_err(describe)?.ok_or("the token returned no usable AES-GCM nonce")?
            }
        };
        Ok(Ciphertext {
            key_id: format!("{}:{}:{}", self.cipher, hex::encode(&self.id), self.label),
            bytes,
        })
    }

    fn decrypt(
        &self,
        session: &Session,
        handle: ObjectHandle,
        bytes: &[u8],
    ) -> Result<Vec<u8>, Error> {
        if let Some(mechanism) = oaep(&self.cipher) {
            return session.decrypt(&mechanism, handle, bytes);
        }
        let split = nonce::split(bytes).filter(|_| self.cipher == AES_GCM);
        let (nonce, encrypted) = split.ok_or(Error::InvalidValue)?;
        session.decrypt(&gcm(&mut nonce.to_vec())?, handle, encrypted)
    }

    fn decrypt_foreign(
        &self,
        session: &Session,
        handle: ObjectHandle,
        bytes: &[u8],
    ) -> Result<Vec<u8>, Error> {
        if self.cipher != AES_GCM {
            return self.decrypt(session, handle, bytes);
        }
        let (nonce, encrypted) = bytes.split_at_checked(NONCE_BYTES).ok_or(Error::InvalidValue)?;
        let mut nonce = nonce.to_vec();
        let mechanism = Mechanism::AesGcm(GcmParams::new(&mut nonce, &[], 128.into())?);
        session.decrypt(&mechanism, handle, encrypted)
    }

    fn template(&self, attributes: &[Attribute]) -> Vec<Attribute> {
        template(&self.id, self.label.as_bytes(), attributes)
    }
}

/// Adds the ID and the label, unless they are empty.
fn template(id: &[u8], label: &[u8], attributes: &[Attribute]) -> Vec<Attribute> {
    let id = (!id.is_empty()).then(|| Attribute::Id(id.into()));
    let label = (!label.is_empty()).then(|| Attribute::Label(label.into()));
    attributes.iter().cloned().chain(id).chain(label).collect()
}

/// Text, or hexadecimal after `0x`.
fn parse_key_id(text: &str) -> Option<Vec<u8>> {
    text.strip_prefix("0x").map_or_else(|| Some(text.into()), |digits| hex::decode(digits).ok())
}

/// Locks a mutex whose data stays valid if a holder panics.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Modules report a bad ciphertext with many codes. Treating them alike leaves no oracle.
fn is_rejection(error: &Error) -> bool {
    use cryptoki::context::Function::Decrypt;
    matches!(error, Error::Pkcs11(_, Decrypt) | Error::InvalidValue) && !is_outage(error)
}

fn is_outage(error: &Error) -> bool {
    use RvError::{DeviceError, DeviceRemoved, SessionClosed, SessionHandleInvalid};
    matches!(
        error,
        Error::Pkcs11(DeviceError | DeviceRemoved | SessionClosed | SessionHandleInvalid, _)
    )
}

fn gcm(nonce: &mut [u8]) -> Result<Mechanism<'_>, Error> {
    Ok(Mechanism::AesGcm(GcmParams::new(nonce, b"conclave seal", 128.into())?))
}

fn oaep(cipher: &str) -> Option<Mechanism<'static>> {
    let (hash, mask) = match cipher.strip_prefix("rsa-oaep-")? {
        "sha1" => (MechanismType::SHA1, PkcsMgfType::MGF1_SHA1),
        "sha224" => (MechanismType::SHA224, PkcsMgfType::MGF1_SHA224),
        "sha256" => (MechanismType::SHA256, PkcsMgfType::MGF1_SHA256),
        "sha384" => (MechanismType::SHA384, PkcsMgfType::MGF1_SHA384),
        "sha512" => (MechanismType::SHA512, PkcsMgfType::MGF1_SHA512),
        _ => return None,
    };
    Some(Mechanism::RsaPkcsOaep(PkcsOaepParams::new(hash, mask, PkcsOaepSource::empty())))
}

const AES_GCM: &str = "aes-gcm";
const UNSAFE_MECHANISM: &str = "`mechanism` must be CKM_AES_GCM (0x1087) or CKM_RSA_PKCS_OAEP \
    (0x0009); CBC and PKCS #1 v1.5 allow padding oracle attacks";
