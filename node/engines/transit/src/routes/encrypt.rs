//! Encryption, decryption, rewrapping and data keys.

use aws_lc_rs::aead::NONCE_LEN;
use conclave_mount::{Context, EngineError, Hint, Reply};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::batch::{Batch, Item, Results, UnknownFields, partial_status, why_unused};
use super::{first_of, ignored, is_given, keys, refuse_unsupported, set_fields};
use crate::crypto::rsa::Padding;
use crate::crypto::{Secret, make_secret};
use crate::key::{CipherOptions, Devices, Keyring, Kind, Settings, Version, store};
use crate::text;

/// An item of `batch_input`. It has the fields of the same operation without a batch.
#[derive(Default, Deserialize, JsonSchema)]
struct CipherItem {
    plaintext: Option<String>,
    ciphertext: Option<String>,
    context: Option<String>,
    associated_data: Option<String>,
    nonce: Option<String>,
    key_version: Option<u64>,
    #[serde(alias = "encrypt_padding_scheme")]
    padding_scheme: Option<String>,
    /// For rewrapping.
    decrypt_padding_scheme: Option<String>,
    /// Any text; the item's result repeats it.
    reference: Option<String>,
    /// Set by [`draw_nonces`], never by the caller.
    #[serde(skip)]
    random: Option<[u8; NONCE_LEN]>,
    #[serde(flatten)]
    #[schemars(with = "serde_json::Map<String, serde_json::Value>")]
    unknown: UnknownFields,
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct EncryptRequest {
    /// The base64 data to encrypt.
    #[schemars(transform = Hint::Essential(1))]
    plaintext: Option<String>,
    /// The base64 derivation context. Derived keys require it.
    context: Option<String>,
    /// Base64 data that is authenticated but not encrypted. Decryption needs the same value.
    associated_data: Option<String>,
    /// Must be empty, except for a key from Vault with convergent scheme 1.
    nonce: Option<String>,
    /// The version to encrypt with. Defaults to the latest.
    key_version: Option<u64>,
    /// For RSA keys: `oaep` (the default) or `pkcs1v15`.
    #[schemars(transform = Hint::OneOf(&["oaep", "pkcs1v15"]))]
    padding_scheme: Option<String>,
    /// Items with `plaintext` and their own `context`, `associated_data`, `key_version`,
    /// `padding_scheme` and `reference`.
    batch_input: Option<Vec<CipherItem>>,
    /// The HTTP status if only some items fail. Defaults to 400.
    partial_failure_response_code: Option<u16>,
    /// The key type, if this request creates the key. Defaults to `aes256-gcm96`.
    #[serde(rename = "type")]
    kind: Option<String>,
    /// Make the key convergent, if this request creates it.
    convergent_encryption: Option<bool>,
    /// Must be empty: AES-CBC is not supported.
    iv: Option<String>,
}

#[derive(Default, Serialize, JsonSchema)]
pub(crate) struct Encrypted {
    /// The ciphertext, which starts with `vault:v` and the key version.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(transform = Hint::Public)]
    ciphertext: Option<String>,
    /// The version that encrypted it.
    #[serde(skip_serializing_if = "Option::is_none")]
    key_version: Option<u64>,
}

pub(crate) async fn encrypt(
    mut cx: Context<'_>,
    body: EncryptRequest,
) -> Result<Reply<Results<Encrypted>>, EngineError> {
    refuse_unsupported([("iv", is_given(body.iv.as_deref()))])?;
    let EncryptRequest {
        plaintext,
        context,
        associated_data,
        nonce,
        key_version,
        padding_scheme,
        ..
    } = body;
    let single = CipherItem {
        plaintext,
        context,
        associated_data,
        nonce,
        key_version,
        padding_scheme,
        ..CipherItem::default()
    };
    let mut batch = Batch::new(body.batch_input, single)?;
    let status = partial_status(body.partial_failure_response_code)?;
    let has_context = check_contexts(&batch.items)?;
    let (kind, convergent) =
        (first_of([body.kind.as_deref()]), body.convergent_encryption == Some(true));
    let versions = batch.items.iter().filter_map(|item| item.key_version);
    let ring = match Keyring::load(&mut cx, versions)? {
        Some(ring) => ring,
        None => {
            let warning = Box::pin(upsert(&mut cx, kind, has_context, convergent)).await?;
            batch.warnings.extend(warning);
            Keyring::load(&mut cx, std::iter::empty())?.ok_or_else(missing_key)?
        }
    };
    let differing = set_fields([
        (
            "type",
            kind.is_some_and(|kind| kind != ring.kind().name() && kind != ring.settings().kind),
        ),
        ("convergent_encryption", convergent && !ring.settings().convergent),
    ]);
    batch.warnings.extend(differing.map(|field| ignored(field, keys::EXISTS)));
    batch.warn_of_unused(ENCRYPTION_FIELDS, &ring);
    draw_nonces(&cx, &mut batch.items);
    if ring.settings().is_managed() {
        let devices = Devices::open(&mut cx, ring, batch.items.iter().map(CipherItem::key_version));
        let results = batch.run_on_devices(devices, |devices, item| {
            Box::pin(async { item.encrypt_on(devices, &item.plaintext()?).await })
        });
        return results.await?.reply(status);
    }
    let operation = |ring: &Keyring, item: &CipherItem| item.encrypt(ring, &item.plaintext()?);
    batch.run(&mut cx, ring, operation).await?.reply(status)
}

/// Creates the key on first use, and returns its warning.
async fn upsert(
    cx: &mut Context<'_>,
    kind: Option<&str>,
    derived: bool,
    convergent: bool,
) -> Result<Option<String>, EngineError> {
    if store::config(cx)?.disable_upsert {
        return Err(missing_key());
    }
    if convergent && !derived {
        return Err(EngineError::invalid(
            "convergent encryption requires derivation to be enabled, so context is required",
        ));
    }
    let kind = Kind::parse(kind, "")?;
    if kind == Kind::Managed {
        return Err(EngineError::invalid("create a key of 'type' managed_key at keys/NAME first"));
    }
    if !kind.encrypts() {
        return Err(kind.lacks("message encryption"));
    }
    Ok(keys::generate(cx, Settings::new(kind, derived, convergent)?, None).await?.1)
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct DecryptRequest {
    /// The ciphertext to decrypt.
    #[schemars(transform = Hint::Essential(2))]
    ciphertext: Option<String>,
    /// The base64 derivation context. Derived keys require it.
    context: Option<String>,
    /// The base64 associated data that encryption used.
    associated_data: Option<String>,
    /// Only for a key from Vault with convergent scheme 1: other ciphertexts contain their nonce.
    nonce: Option<String>,
    /// For RSA keys: `oaep` (the default) or `pkcs1v15`.
    #[schemars(transform = Hint::OneOf(&["oaep", "pkcs1v15"]))]
    padding_scheme: Option<String>,
    /// Items with `ciphertext` and their own `context`, `associated_data`, `padding_scheme` and
    /// `reference`.
    batch_input: Option<Vec<CipherItem>>,
    /// The HTTP status if only some items fail. Defaults to 400.
    partial_failure_response_code: Option<u16>,
}

#[derive(Default, Serialize, JsonSchema)]
pub(crate) struct Decrypted {
    /// The base64 plaintext.
    plaintext: String,
}

pub(crate) async fn decrypt(
    mut cx: Context<'_>,
    body: DecryptRequest,
) -> Result<Reply<Results<Decrypted>>, EngineError> {
    let DecryptRequest { ciphertext, context, associated_data, nonce, padding_scheme, .. } = body;
    let single = CipherItem {
        nonce,
        ciphertext,
        context,
        associated_data,
        padding_scheme,
        ..CipherItem::default()
    };
    let mut batch = Batch::new(body.batch_input, single)?;
    let status = partial_status(body.partial_failure_response_code)?;
    check_contexts(&batch.items)?;
    let versions = batch.items.iter().map(CipherItem::ciphertext_version);
    let ring = Keyring::load(&mut cx, versions)?.ok_or_else(missing_key)?;
    let mut used = vec!["ciphertext", "context", "associated_data", "padding_scheme"];
    used.extend(ring.settings().takes_nonce().then_some("nonce"));
    batch.warn_of_unused(&used, &ring);
    if ring.settings().uses_devices() {
        let versions = batch.items.iter().map(CipherItem::ciphertext_version);
        let devices = Devices::open(&mut cx, ring, versions);
        let results = batch.run_on_devices(devices, |devices, item| {
            Box::pin(async {
                let plaintext = item.decrypt_on(devices, item.padding_scheme.as_deref()).await?;
                Ok(Decrypted { plaintext: text::encode(&plaintext) })
            })
        });
        return results.await?.reply(status);
    }
    let operation = |ring: &Keyring, item: &CipherItem| {
        let plaintext = item.decrypt(ring, item.padding_scheme.as_deref())?;
        Ok(Decrypted { plaintext: text::encode(&plaintext) })
    };
    batch.run(&mut cx, ring, operation).await?.reply(status)
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct RewrapRequest {
    /// The ciphertext to re-encrypt.
    #[schemars(transform = Hint::Essential(2))]
    ciphertext: Option<String>,
    /// The base64 derivation context. Derived keys require it.
    context: Option<String>,
    /// The base64 associated data that encryption used.
    associated_data: Option<String>,
    /// Must be empty, except for a key from Vault with convergent scheme 1.
    nonce: Option<String>,
    /// The version to encrypt with. Defaults to the latest.
    key_version: Option<u64>,
    /// For RSA keys, the old padding: `oaep` (the default) or `pkcs1v15`.
    #[schemars(transform = Hint::OneOf(&["oaep", "pkcs1v15"]))]
    decrypt_padding_scheme: Option<String>,
    /// For RSA keys, the new padding: `oaep` (the default) or `pkcs1v15`.
    #[schemars(transform = Hint::OneOf(&["oaep", "pkcs1v15"]))]
    encrypt_padding_scheme: Option<String>,
    /// Items with `ciphertext` and their own `context`, `associated_data`, `key_version`, padding
    /// schemes and `reference`.
    batch_input: Option<Vec<CipherItem>>,
}

pub(crate) async fn rewrap(
    mut cx: Context<'_>,
    body: RewrapRequest,
) -> Result<Reply<Results<Encrypted>>, EngineError> {
    let RewrapRequest {
        ciphertext,
        context,
        associated_data,
        nonce,
        key_version,
        decrypt_padding_scheme,
        ..
    } = body;
    let single = CipherItem {
        ciphertext,
        context,
        associated_data,
        nonce,
        key_version,
        decrypt_padding_scheme,
        padding_scheme: body.encrypt_padding_scheme,
        ..CipherItem::default()
    };
    let mut batch = Batch::new(body.batch_input, single)?;
    check_contexts(&batch.items)?;
    let both = |item: &CipherItem| [item.ciphertext_version(), item.key_version()];
    let ring =
        Keyring::load(&mut cx, batch.items.iter().flat_map(both))?.ok_or_else(missing_key)?;
    batch.warn_of_unused(REWRAP_FIELDS, &ring);
    draw_nonces(&cx, &mut batch.items);
    if ring.settings().uses_devices() {
        let devices = Devices::open(&mut cx, ring, batch.items.iter().flat_map(both));
        let results = batch.run_on_devices(devices, |devices, item| {
            Box::pin(async {
                let padding = item.decrypt_padding_scheme.as_deref();
                item.encrypt_on(devices, &item.decrypt_on(devices, padding).await?).await
            })
        });
        return results.await?.into_reply();
    }
    let operation = |ring: &Keyring, item: &CipherItem| {
        item.encrypt(ring, &item.decrypt(ring, item.decrypt_padding_scheme.as_deref())?)
    };
    batch.run(&mut cx, ring, operation).await?.into_reply()
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct DataKeyRequest {
    /// The size of the data key: 128, 256 (the default) or 512.
    bits: Option<usize>,
    /// The base64 derivation context. Derived keys require it.
    context: Option<String>,
    /// Base64 data that is authenticated but not encrypted. Decryption needs the same value.
    associated_data: Option<String>,
    /// Must be empty, except for a key from Vault with convergent scheme 1.
    nonce: Option<String>,
    /// The version to encrypt with. Defaults to the latest.
    key_version: Option<u64>,
    /// For RSA keys: `oaep` (the default) or `pkcs1v15`.
    #[schemars(transform = Hint::OneOf(&["oaep", "pkcs1v15"]))]
    padding_scheme: Option<String>,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct DataKey {
    #[serde(flatten)]
    encrypted: Encrypted,
    /// The base64 data key. Only `datakey/plaintext` returns it.
    #[serde(skip_serializing_if = "Option::is_none")]
    plaintext: Option<String>,
}

pub(crate) async fn data_key(
    mut cx: Context<'_>,
    body: DataKeyRequest,
) -> Result<Reply<DataKey>, EngineError> {
    let with_plaintext = match cx.param("plaintext") {
        "plaintext" => true,
        "wrapped" => false,
        _ => return Err(EngineError::invalid("invalid path, must be 'plaintext' or 'wrapped'")),
    };
    let DataKeyRequest { bits, context, associated_data, nonce, key_version, padding_scheme } =
        body;
    let bits @ (128 | 256 | 512) = bits.unwrap_or(256) else {
        return Err(EngineError::invalid("invalid bit length; 'bits' must be 128, 256 or 512"));
    };
    let ring = Keyring::load(&mut cx, key_version.into_iter())?.ok_or_else(missing_key)?;
    let item = CipherItem {
        context,
        associated_data,
        nonce,
        key_version,
        padding_scheme,
        random: Some(cx.random()),
        ..CipherItem::default()
    };
    let key = make_secret(bits / 8)?;
    let plaintext = with_plaintext.then(|| text::encode(&key));
    let warning = |field| Some(ignored(field, why_unused(field, ENCRYPTION_FIELDS, &ring)?));
    let encrypted = if ring.settings().is_managed() {
        let devices = Devices::open(&mut cx, ring.clone(), std::iter::once(item.key_version()));
        Box::pin(item.encrypt_on(&devices, &key)).await?
    } else {
        item.encrypt(&ring, &key)?
    };
    let reply = Reply::new(&DataKey { encrypted, plaintext })?;
    Ok(reply.with_warnings(item.fields().filter_map(warning)))
}

impl CipherItem {
    fn encrypt(&self, ring: &Keyring, plaintext: &[u8]) -> Result<Encrypted, EngineError> {
        let random =
            self.random.ok_or_else(|| EngineError::internal("transit: no nonce was drawn"))?;
        let (version, options) = self.encryption(ring)?;
        Ok(Encrypted::new(version, &version.encrypt(&options, random, plaintext)?))
    }

    async fn encrypt_on(
        &self,
        devices: &Devices,
        plaintext: &[u8],
    ) -> Result<Encrypted, EngineError> {
        // A software key may have managed twins to rewrap from.
        if !devices.ring.settings().is_managed() {
            return self.encrypt(&devices.ring, plaintext);
        }
        let (version, options) = self.encryption(&devices.ring)?;
        Ok(Encrypted::new(version, &devices.encrypt(version, &options, plaintext).await?))
    }

    fn encryption<'a>(
        &self,
        ring: &'a Keyring,
    ) -> Result<(&'a Version, CipherOptions), EngineError> {
        if is_given(self.nonce.as_deref()) && !ring.settings().takes_nonce() {
            return Err(EngineError::invalid("provided nonce not allowed for this key"));
        }
        let version = ring.to_produce(self.key_version(), "encryption")?;
        Ok((version, self.options(ring, self.padding_scheme.as_deref())?))
    }

    fn decrypt(&self, ring: &Keyring, padding: Option<&str>) -> Result<Secret, EngineError> {
        let (number, sealed) = self.ciphertext(ring)?;
        ring.decrypt(number, |version| {
            let sealed = decode_ciphertext(sealed)?;
            version.decrypt(&self.options(ring, padding)?, sealed)
        })
    }

    async fn decrypt_on(
        &self,
        devices: &Devices,
        padding: Option<&str>,
    ) -> Result<Secret, EngineError> {
        let (number, sealed) = self.ciphertext(&devices.ring)?;
        let options = self.options(&devices.ring, padding)?;
        devices.decrypt(number, &options, &decode_ciphertext(sealed)?).await
    }

    fn plaintext(&self) -> Result<Secret, EngineError> {
        let missing = || EngineError::invalid("missing plaintext to encrypt");
        let plaintext = self.plaintext.as_deref().ok_or_else(missing)?;
        text::decode("plaintext", Some(plaintext)).map(Zeroizing::new)
    }

    /// The version and the base64 text.
    fn ciphertext(&self, ring: &Keyring) -> Result<(u64, &str), EngineError> {
        if !ring.kind_that(Kind::encrypts).encrypts() {
            return Err(ring.kind().lacks("message decryption"));
        }
        let ciphertext = first_of([self.ciphertext.as_deref()])
            .ok_or_else(|| EngineError::invalid("missing ciphertext to decrypt"))?;
        let (number, sealed) = text::split_version("ciphertext", ciphertext)?;
        Ok((number.max(1), sealed))
    }

    /// The version to encrypt with; 0 is the latest.
    fn key_version(&self) -> u64 {
        self.key_version.unwrap_or(0)
    }

    /// Early Vault releases called the first version 0.
    fn ciphertext_version(&self) -> u64 {
        text::version_of(self.ciphertext.as_deref()).max(1)
    }

    fn options(&self, ring: &Keyring, padding: Option<&str>) -> Result<CipherOptions, EngineError> {
        let padding = match first_of([padding]) {
            None => Padding::DEFAULT,
            Some(name) if name.eq_ignore_ascii_case("oaep") => Padding::DEFAULT,
            Some(name) if name.eq_ignore_ascii_case("pkcs1v15") => Padding::Pkcs1,
            Some(_) => {
                return Err(EngineError::invalid("unknown padding scheme; use oaep or pkcs1v15"));
            }
        };
        let nonce = self.nonce.as_deref().filter(|_| ring.settings().takes_nonce());
        Ok(CipherOptions {
            context: text::decode("context", self.context.as_deref())?,
            associated: text::decode("associated_data", self.associated_data.as_deref())?,
            padding,
            nonce: text::decode("nonce", nonce)?,
        })
    }
}

impl Item for CipherItem {
    fn into_reference(self) -> Option<String> {
        self.reference
    }

    fn fields(&self) -> impl Iterator<Item = &str> {
        let known = set_fields([
            ("plaintext", is_given(self.plaintext.as_deref())),
            ("ciphertext", is_given(self.ciphertext.as_deref())),
            ("context", is_given(self.context.as_deref())),
            ("associated_data", is_given(self.associated_data.as_deref())),
            ("nonce", is_given(self.nonce.as_deref())),
            ("key_version", self.key_version > Some(0)),
            ("padding_scheme", is_given(self.padding_scheme.as_deref())),
            ("decrypt_padding_scheme", is_given(self.decrypt_padding_scheme.as_deref())),
        ]);
        known.chain(self.unknown.keys().map(String::as_str))
    }
}

impl Encrypted {
    fn new(version: &Version, sealed: &[u8]) -> Self {
        let ciphertext = text::with_version(version.number(), sealed, &text::STANDARD);
        Self { ciphertext: Some(ciphertext), key_version: Some(version.number()) }
    }
}

fn decode_ciphertext(sealed: &str) -> Result<Vec<u8>, EngineError> {
    text::decode("ciphertext", Some(sealed))
        .map_err(|_| EngineError::invalid("invalid ciphertext: could not decode base64"))
}

/// Gives every item a random nonce, with one call to the random source.
fn draw_nonces(cx: &Context<'_>, items: &mut [CipherItem]) {
    let mut nonces = vec![[0; NONCE_LEN]; items.len()];
    cx.ports().rng.fill(nonces.as_flattened_mut());
    for (item, nonce) in items.iter_mut().zip(nonces) {
        item.random = Some(nonce);
    }
}

/// Returns whether the items have contexts.
fn check_contexts(items: &[CipherItem]) -> Result<bool, EngineError> {
    match items.iter().filter_map(|item| first_of([item.context.as_deref()])).count() {
        0 => Ok(false),
        count if count == items.len() => Ok(true),
        _ => Err(EngineError::invalid(
            "context should be set either in all the request blocks or in none",
        )),
    }
}

pub(super) fn missing_key() -> EngineError {
    EngineError::invalid("encryption key not found")
}

const ENCRYPTION_FIELDS: &[&str] =
    &["plaintext", "context", "associated_data", "nonce", "key_version", "padding_scheme"];
const REWRAP_FIELDS: &[&str] = &[
    "ciphertext",
    "context",
    "associated_data",
    "nonce",
    "key_version",
    "padding_scheme",
    "decrypt_padding_scheme",
];
