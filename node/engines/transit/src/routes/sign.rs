//! Signatures and HMACs.

use base64::Engine;
use conclave_mount::{Context, EngineError, Hint, Reply};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq;

use super::batch::{Batch, Item, Results, UnknownFields};
use super::encrypt::missing_key;
use super::{first_of, ignored, is_given, refuse_unsupported, set_fields};
use crate::crypto::hash::Hash;
use crate::crypto::rsa::{Encoding, Salt};
use crate::key::{Devices, Keyring, Kind, OpenChoices, SignOptions, Version};
use crate::text;

/// An item of `batch_input`. It has the fields of the same operation without a batch.
#[derive(Default, Deserialize, JsonSchema)]
struct SignItem {
    input: Option<String>,
    context: Option<String>,
    signature_context: Option<String>,
    signature: Option<String>,
    hmac: Option<String>,
    /// Any text; the item's result repeats it.
    reference: Option<String>,
    #[serde(flatten)]
    #[schemars(with = "serde_json::Map<String, serde_json::Value>")]
    unknown: UnknownFields,
}

/// The body of both `sign` and `verify`.
#[derive(Deserialize, JsonSchema)]
pub(crate) struct SignRequest {
    /// The base64 data.
    #[schemars(transform = Hint::Essential(1))]
    input: Option<String>,
    /// The base64 derivation context. Derived keys require it.
    context: Option<String>,
    /// To verify: the signature.
    #[schemars(transform = Hint::Essential(2))]
    signature: Option<String>,
    /// To verify: the HMAC, instead of a signature.
    hmac: Option<String>,
    /// Items with `input`, `context`, `signature` or `hmac`, and `reference`. The other fields
    /// apply to all items.
    batch_input: Option<Vec<SignItem>>,
    /// To sign: the key version. Defaults to the latest.
    key_version: Option<u64>,
    /// For ECDSA, RSA and HMACs: `sha2-256` (the default), `sha2-224`, `sha2-384`, `sha2-512`,
    /// `sha3-224`, `sha3-256`, `sha3-384`, `sha3-512`, `sha1` or `none`.
    #[schemars(transform = Hint::OneOf(&[
        "sha2-256", "sha2-224", "sha2-384", "sha2-512", "sha3-224", "sha3-256", "sha3-384",
        "sha3-512", "sha1", "none",
    ]))]
    hash_algorithm: Option<String>,
    /// The former name of `hash_algorithm`.
    algorithm: Option<String>,
    /// For ECDSA and RSA: `input` is already a digest: its bytes in base64, not its hex text.
    prehashed: Option<bool>,
    /// For RSA: `pss` (the default) or `pkcs1v15`.
    #[schemars(transform = Hint::OneOf(&["pss", "pkcs1v15"]))]
    signature_algorithm: Option<String>,
    /// For RSA-PSS: `auto` (the default), `hash` or a number of bytes.
    salt_length: Option<String>,
    /// `asn1` (the default), or `jws` for the encoding that JSON Web Signatures use.
    #[schemars(transform = Hint::OneOf(&["asn1", "jws"]))]
    marshaling_algorithm: Option<String>,
    /// Must be empty: signatures with a context string are not supported.
    signature_context: Option<String>,
    /// Must be empty: CMAC is not supported.
    cmac: Option<String>,
    /// Must be 0: CMAC is not supported.
    mac_length: Option<u64>,
}

#[derive(Default, Serialize, JsonSchema)]
pub(crate) struct Signed {
    /// The signature, which starts with `vault:v` and the key version.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(transform = Hint::Public)]
    signature: Option<String>,
    /// The version that signed.
    key_version: u64,
    /// The base64 public key of a derived key.
    #[serde(skip_serializing_if = "Option::is_none")]
    public_key: Option<String>,
    /// The name of `public_key` in a batch.
    #[serde(skip_serializing_if = "Option::is_none")]
    publickey: Option<String>,
}

pub(crate) async fn sign(
    mut cx: Context<'_>,
    mut body: SignRequest,
) -> Result<Reply<Results<Signed>>, EngineError> {
    let (mut batch, number) = (body.take_batch()?, body.key_version.unwrap_or(0));
    let ring = Keyring::load(&mut cx, std::iter::once(number))?
        .ok_or_else(|| EngineError::invalid("signing key not found"))?;
    let (options, is_batch) =
        (body.options(cx.param("urlalgorithm"), ring.kind())?, batch.is_batch);
    batch.warn_of_unused(&["input", "context", "signature_context"], &ring);
    batch.warnings.extend(body.unused_options(cx.param("urlalgorithm"), ring.kind()));
    let named = body.hash_name(cx.param("urlalgorithm")).and_then(Hash::from_name);
    if ring.settings().is_managed() {
        let devices = Devices::open(&mut cx, ring, std::iter::once(number));
        let results = batch.run_on_devices(devices, move |devices, item| {
            Box::pin(async move {
                let (version, input, _) = item.signing(&devices.ring, number, options, named)?;
                Ok(Signed::new(version, options, &devices.sign(version, options, &input).await?))
            })
        });
        return results.await?.into_reply();
    }
    let operation = move |ring: &Keyring, item: &SignItem| {
        let (version, input, context) = item.signing(ring, number, options, named)?;
        let (signature, public) = version.sign(options, &context, &input)?;
        let public = public.map(|public| text::encode(&public));
        let (public_key, publickey) = if is_batch { (None, public) } else { (public, None) };
        Ok(Signed { public_key, publickey, ..Signed::new(version, options, &signature) })
    };
    batch.run(&mut cx, ring, operation).await?.into_reply()
}

impl Signed {
    fn new(version: &Version, options: SignOptions, signature: &[u8]) -> Self {
        let base64 = if options.jws { &text::JWS } else { &text::STANDARD };
        let signature = Some(text::with_version(version.number(), signature, base64));
        Self { signature, key_version: version.number(), ..Self::default() }
    }
}

#[derive(Default, Serialize, JsonSchema)]
pub(crate) struct Verified {
    /// Whether the signature or HMAC matches the input.
    valid: bool,
}

pub(crate) async fn verify(
    mut cx: Context<'_>,
    mut body: SignRequest,
) -> Result<Reply<Results<Verified>>, EngineError> {
    let mut batch = body.take_batch()?;
    if body.key_version > Some(0) {
        batch.warnings.push(ignored("key_version", "a signature or HMAC names its version"));
    }
    let are_hmacs = are_hmacs(&batch)?;
    let versions = batch.items.iter().map(|item| text::version_of(item.proof()));
    let ring = Keyring::load(&mut cx, versions)?;
    if are_hmacs {
        let (ring, hash) =
            (ring.ok_or_else(missing_key)?, body.hash_name(cx.param("urlalgorithm")));
        let hash = parse_hash(hash)?;
        batch.warn_of_unused(&["input", "hmac"], &ring);
        batch.warnings.extend(body.unused_options("", Kind::Hmac));
        return batch.run_inline(|item| item.verify_hmac(&ring, hash))?.into_reply();
    }
    let ring = ring.ok_or_else(|| EngineError::invalid("signature verification key not found"))?;
    let options = body.options(cx.param("urlalgorithm"), ring.kind_that(Kind::signs))?;
    batch.warn_of_unused(&["input", "context", "signature_context", "signature"], &ring);
    batch.warnings.extend(body.unused_options(cx.param("urlalgorithm"), ring.kind()));
    let named = body.hash_name(cx.param("urlalgorithm")).and_then(Hash::from_name);
    let operation =
        move |ring: &Keyring, item: &SignItem| item.verify_signature(ring, options, named);
    batch.run(&mut cx, ring, operation).await?.into_reply()
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct HmacRequest {
    /// The base64 data.
    #[schemars(transform = Hint::Essential(1))]
    input: Option<String>,
    /// Items with `input` and a `reference`. The other fields apply to all items.
    batch_input: Option<Vec<SignItem>>,
    /// The key version. Defaults to the latest.
    key_version: Option<u64>,
    /// `sha2-256` (the default), `sha2-224`, `sha2-384`, `sha2-512`, `sha3-224`, `sha3-256`,
    /// `sha3-384`, `sha3-512` or `sha1`.
    #[schemars(transform = Hint::OneOf(&[
        "sha2-256", "sha2-224", "sha2-384", "sha2-512", "sha3-224", "sha3-256", "sha3-384",
        "sha3-512", "sha1",
    ]))]
    algorithm: Option<String>,
}

#[derive(Default, Serialize, JsonSchema)]
pub(crate) struct Authenticated {
    /// The HMAC, which starts with `vault:v` and the key version.
    #[serde(skip_serializing_if = "Option::is_none")]
    hmac: Option<String>,
}

pub(crate) async fn hmac(
    mut cx: Context<'_>,
    body: HmacRequest,
) -> Result<Reply<Results<Authenticated>>, EngineError> {
    let mut batch =
        Batch::new(body.batch_input, SignItem { input: body.input, ..SignItem::default() })?;
    let hash = parse_hash(first_of([Some(cx.param("urlalgorithm")), body.algorithm.as_deref()]))?;
    let ring = Keyring::load(&mut cx, body.key_version.into_iter())?.ok_or_else(missing_key)?;
    batch.warn_of_unused(&["input"], &ring);
    let version = ring.to_produce(body.key_version.unwrap_or(0), "HMAC")?;
    version.check_hmac()?;
    let operation = |item: &SignItem| {
        if item.input.is_none() {
            return Err(EngineError::invalid("missing input for HMAC"));
        }
        let mac = version.hmac(hash, &item.input()?)?;
        Ok(Authenticated {
            hmac: Some(text::with_version(version.number(), &mac, &text::STANDARD)),
        })
    };
    batch.run_inline(operation)?.into_reply()
}

impl SignRequest {
    fn take_batch(&mut self) -> Result<Batch<SignItem>, EngineError> {
        let has_cmac = is_given(self.cmac.as_deref());
        refuse_unsupported([("cmac", has_cmac), ("mac_length", self.mac_length > Some(0))])?;
        let single = SignItem {
            // Only an item of a batch must have an input.
            input: Some(self.input.take().unwrap_or_default()),
            context: self.context.take(),
            signature_context: self.signature_context.take(),
            signature: self.signature.take(),
            hmac: self.hmac.take(),
            ..SignItem::default()
        };
        Batch::new(self.batch_input.take(), single)
    }

    fn hash_name<'a>(&'a self, in_path: &'a str) -> Option<&'a str> {
        first_of([Some(in_path), self.hash_algorithm.as_deref(), self.algorithm.as_deref()])
    }

    /// Warnings for the options that differ from their defaults, but do not apply to `kind`.
    fn unused_options(
        &self,
        hash_in_path: &str,
        kind: Kind,
    ) -> impl Iterator<Item = String> + use<> {
        let is_changed =
            |value: Option<&str>, default| first_of([value]).is_some_and(|it| it != default);
        let is_rsa = matches!(kind, Kind::Rsa(_));
        let is_pkcs1 = is_changed(self.signature_algorithm.as_deref(), "pss");
        let has_own_hash = matches!(kind, Kind::Ed25519 | Kind::MlDsa(_));
        let has_jws = is_changed(self.marshaling_algorithm.as_deref(), "asn1");
        let unused = set_fields([
            (
                "hash_algorithm",
                has_own_hash && is_changed(self.hash_name(hash_in_path), "sha2-256"),
            ),
            ("signature_algorithm", is_pkcs1 && !is_rsa),
            (
                "salt_length",
                (is_pkcs1 || !is_rsa) && is_changed(self.salt_length.as_deref(), "auto"),
            ),
            ("prehashed", kind == Kind::Hmac && self.prehashed == Some(true)),
            ("marshaling_algorithm", kind == Kind::Hmac && has_jws),
        ]);
        unused.map(|field| ignored(field, "it does not apply to this kind of signature"))
    }

    fn options(&self, hash_in_path: &str, kind: Kind) -> Result<SignOptions, EngineError> {
        let invalid = |message: &str| Err(EngineError::invalid(message));
        if !kind.signs() {
            return invalid(&format!("key type {} does not support signing", kind.name()));
        }
        let prehashed = self.prehashed == Some(true);
        if prehashed && matches!(kind, Kind::Ed25519 | Kind::MlDsa(_)) {
            return invalid(&format!("prehashed must be false for key type {}", kind.name()));
        }
        let jws = match first_of([self.marshaling_algorithm.as_deref()]) {
            None | Some("asn1") => false,
            Some("jws") => true,
            Some(_) => return invalid("invalid marshaling type; use asn1 or jws"),
        };
        let pkcs1 = match first_of([self.signature_algorithm.as_deref()]) {
            Some("pkcs1v15") => true,
            Some(name) if name != "pss" && matches!(kind, Kind::Rsa(_)) => {
                return invalid("unsupported rsa signature algorithm; use pss or pkcs1v15");
            }
            _ => false,
        };
        let name = self.hash_name(hash_in_path);
        let open = OpenChoices {
            hash: name.is_none(),
            padding: !is_given(self.signature_algorithm.as_deref()),
            salt: self
                .salt_length
                .as_deref()
                .is_some_and(|it| it.eq_ignore_ascii_case("hash") || it == "-1"),
        };
        if name == Some("none") {
            if !(prehashed && pkcs1) {
                return invalid(
                    "hash_algorithm=none requires both prehashed=true and signature_algorithm=pkcs1v15",
                );
            }
            return Ok(SignOptions { hash: None, encoding: Encoding::Pkcs1(None), jws, open });
        }
        let hash = parse_hash(name)?;
        let salt = parse_salt(self.salt_length.as_deref(), hash)?;
        let encoding = if pkcs1 { Encoding::Pkcs1(Some(hash)) } else { Encoding::Pss(hash, salt) };
        Ok(SignOptions { hash: (!prehashed).then_some(hash), encoding, jws, open })
    }
}

impl SignItem {
    /// The version to sign with, the input and the context.
    fn signing<'a>(
        &self,
        ring: &'a Keyring,
        number: u64,
        options: SignOptions,
        named: Option<Hash>,
    ) -> Result<(&'a Version, Vec<u8>, Vec<u8>), EngineError> {
        let (version, input) = (ring.to_produce(number, "signing")?, self.input()?);
        if matches!(ring.kind(), Kind::Ecdsa(_)) && options.hash.is_none() {
            check_digest(&input, named)?;
        }
        Ok((version, input, self.context()?))
    }

    fn input(&self) -> Result<Vec<u8>, EngineError> {
        let input = self.input.as_deref().ok_or_else(|| EngineError::invalid("missing input"))?;
        text::decode("input", Some(input))
    }

    fn context(&self) -> Result<Vec<u8>, EngineError> {
        if first_of([self.signature_context.as_deref()]).is_some() {
            return Err(EngineError::invalid(
                "signature_context must be empty; it is not supported",
            ));
        }
        text::decode("context", self.context.as_deref())
    }

    /// The signature, or else the HMAC.
    fn proof(&self) -> Option<&str> {
        first_of([self.signature.as_deref(), self.hmac.as_deref()])
    }

    fn verify_signature(
        &self,
        ring: &Keyring,
        options: SignOptions,
        named: Option<Hash>,
    ) -> Result<Verified, EngineError> {
        let input = self.input()?;
        let (number, encoded) = text::split_version("signature", self.proof().unwrap_or_default())?;
        let valid = ring.verify(number, "signature", |version| {
            // A short input is covered whole, so the signatures that Vault made of one still verify.
            let is_cut =
                matches!(version.kind(), Kind::Ecdsa(curve) if input.len() > curve.length());
            if is_cut && options.hash.is_none() {
                check_digest(&input, named)?;
            }
            let signature = match options.jws {
                true => text::JWS.decode(encoded.trim_end()).ok(),
                false => text::decode("signature", Some(encoded)).ok(),
            };
            let signature =
                signature.ok_or_else(|| EngineError::invalid("invalid base64 signature value"))?;
            version.verify(options, &self.context()?, &input, &signature)
        })?;
        Ok(Verified { valid })
    }

    fn verify_hmac(&self, ring: &Keyring, hash: Hash) -> Result<Verified, EngineError> {
        let (number, given) =
            text::split_version("HMAC to verify", self.proof().unwrap_or_default())?;
        let valid = ring.verify(number, "HMAC", |version| {
            let expected = version.hmac(hash, &self.input()?)?;
            Ok(expected.ct_eq(&text::decode("hmac", Some(given))?).into())
        })?;
        Ok(Verified { valid })
    }
}

impl Item for SignItem {
    fn into_reference(self) -> Option<String> {
        self.reference
    }

    fn fields(&self) -> impl Iterator<Item = &str> {
        let known = set_fields([
            ("input", is_given(self.input.as_deref())),
            ("context", is_given(self.context.as_deref())),
            ("signature_context", is_given(self.signature_context.as_deref())),
            ("signature", is_given(self.signature.as_deref())),
            ("hmac", is_given(self.hmac.as_deref())),
        ]);
        known.chain(self.unknown.keys().map(String::as_str))
    }
}

/// ECDSA reads only as many bytes as its curve has, so it would sign half of a digest in hex. `named`
/// is the request's hash function; clients that name none send digests of any.
fn check_digest(input: &[u8], named: Option<Hash>) -> Result<(), EngineError> {
    let has_length = match named {
        Some(hash) => input.len() == hash.length(),
        None => matches!(input.len(), 20 | 28 | 32 | 48 | 64),
    };
    // The text of a SHA-256 digest is as long as a SHA-512 digest.
    let is_text = input.len() > 32 && input.iter().all(u8::is_ascii_graphic);
    // Sent without base64, that text decodes to the length of a SHA-384 digest.
    let is_hex = |sent: String| {
        sent.bytes().all(|byte| byte.is_ascii_hexdigit())
            && sent.bytes().any(|byte| byte.is_ascii_digit())
    };
    if has_length && !is_text && !is_hex(text::encode(input)) {
        return Ok(());
    }
    Err(EngineError::invalid(
        "prehashed 'input' must be a digest of 'hash_algorithm'; encode its bytes in base64, not \
         its hex text",
    ))
}

/// Whether the items have HMACs; otherwise they have signatures.
fn are_hmacs(batch: &Batch<SignItem>) -> Result<bool, EngineError> {
    let items = || batch.items.iter();
    let signatures = items().filter_map(|item| first_of([item.signature.as_deref()])).count();
    let proofs = items().filter_map(SignItem::proof).count();
    let problem = if proofs == 0 {
        "missing one of 'signature' or 'hmac' arguments to verify"
    } else if signatures != 0 && signatures != proofs {
        "elements of batch_input must all provide either 'signature' or 'hmac'"
    } else if proofs == batch.items.len() {
        return Ok(signatures == 0);
    } else if signatures == 0 {
        "some elements of batch_input are missing 'hmac'"
    } else {
        "some elements of batch_input are missing 'signature'"
    };
    Err(EngineError::invalid(problem))
}

pub(super) fn parse_hash(name: Option<&str>) -> Result<Hash, EngineError> {
    name.map_or(Some(Hash::Sha256), Hash::from_name).ok_or_else(|| {
        EngineError::invalid(
            "unsupported algorithm; use sha2-224, sha2-256, sha2-384, sha2-512, sha3-224, sha3-256, \
             sha3-384, sha3-512 or sha1",
        )
    })
}

fn parse_salt(length: Option<&str>, hash: Hash) -> Result<Salt, EngineError> {
    match length.unwrap_or_default().to_ascii_lowercase().as_str() {
        "" | "auto" | "0" => Ok(Salt::Auto),
        "hash" | "-1" => Ok(Salt::Bytes(hash.length())),
        number => number.parse().map(Salt::Bytes).map_err(|_| {
            EngineError::invalid("'salt_length' must be 'auto', 'hash' or a number of bytes")
        }),
    }
}
