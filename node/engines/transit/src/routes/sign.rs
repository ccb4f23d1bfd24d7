//! Signatures and HMACs.

use base64::Engine;
use conclave_mount::{Context, EngineError, Json};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq;

use super::batch::{Batch, Item, Results};
use super::encrypt::missing_key;
use super::first_of;
use crate::crypto::hash::Hash;
use crate::crypto::rsa::{Encoding, Salt};
use crate::key::{Keyring, Kind, SignOptions};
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
}

/// The body of both `sign` and `verify`.
#[derive(Deserialize, JsonSchema)]
pub(crate) struct SignRequest {
    /// The base64 data.
    input: Option<String>,
    /// The base64 derivation context. Derived keys require it.
    context: Option<String>,
    /// To verify: the signature.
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
    hash_algorithm: Option<String>,
    /// The former name of `hash_algorithm`.
    algorithm: Option<String>,
    /// For ECDSA and RSA: `input` is already a digest.
    prehashed: Option<bool>,
    /// For RSA: `pss` (the default) or `pkcs1v15`.
    signature_algorithm: Option<String>,
    /// For RSA-PSS: `auto` (the default), `hash` or a number of bytes.
    salt_length: Option<String>,
    /// `asn1` (the default), or `jws` for the encoding that JSON Web Signatures use.
    marshaling_algorithm: Option<String>,
    /// Must be empty: signatures with a context string are not supported.
    signature_context: Option<String>,
}

#[derive(Default, Serialize, JsonSchema)]
pub(crate) struct Signed {
    /// The signature, which starts with `vault:v` and the key version.
    #[serde(skip_serializing_if = "Option::is_none")]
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
) -> Result<Json<Results<Signed>>, EngineError> {
    let (batch, number) = (body.take_batch()?, body.key_version.unwrap_or(0));
    let ring = Keyring::load(&mut cx, std::iter::once(number))?
        .ok_or_else(|| EngineError::invalid("signing key not found"))?;
    let (options, is_batch) =
        (body.options(cx.param("urlalgorithm"), ring.kind())?, batch.is_batch);
    let operation = move |ring: &Keyring, item: &SignItem| {
        let version = ring.to_produce(number, "signing")?;
        let (signature, public) = version.sign(options, &item.context()?, &item.input()?)?;
        let base64 = if options.jws { &text::JWS } else { &text::STANDARD };
        let public = public.map(|public| text::encode(&public));
        let (public_key, publickey) = if is_batch { (None, public) } else { (public, None) };
        let signature = Some(text::with_version(version.number(), &signature, base64));
        Ok(Signed { signature, key_version: version.number(), public_key, publickey })
    };
    batch.run(&mut cx, ring, operation).await.map(Json)
}

#[derive(Default, Serialize, JsonSchema)]
pub(crate) struct Verified {
    /// Whether the signature or HMAC matches the input.
    valid: bool,
}

pub(crate) async fn verify(
    mut cx: Context<'_>,
    mut body: SignRequest,
) -> Result<Json<Results<Verified>>, EngineError> {
    let batch = body.take_batch()?;
    let are_hmacs = are_hmacs(&batch)?;
    let versions = batch.items.iter().map(|item| text::version_of(item.proof()));
    let ring = Keyring::load(&mut cx, versions)?;
    if are_hmacs {
        let (ring, hash) =
            (ring.ok_or_else(missing_key)?, body.hash_name(cx.param("urlalgorithm")));
        let hash = parse_hash(hash)?;
        return batch.run_inline(|item| item.verify_hmac(&ring, hash)).map(Json);
    }
    let ring = ring.ok_or_else(|| EngineError::invalid("signature verification key not found"))?;
    let options = body.options(cx.param("urlalgorithm"), ring.kind())?;
    let operation = move |ring: &Keyring, item: &SignItem| item.verify_signature(ring, options);
    batch.run(&mut cx, ring, operation).await.map(Json)
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct HmacRequest {
    /// The base64 data.
    input: Option<String>,
    /// Items with `input` and a `reference`. The other fields apply to all items.
    batch_input: Option<Vec<SignItem>>,
    /// The key version. Defaults to the latest.
    key_version: Option<u64>,
    /// `sha2-256` (the default), `sha2-224`, `sha2-384`, `sha2-512`, `sha3-224`, `sha3-256`,
    /// `sha3-384`, `sha3-512` or `sha1`.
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
) -> Result<Json<Results<Authenticated>>, EngineError> {
    let batch =
        Batch::new(body.batch_input, SignItem { input: body.input, ..SignItem::default() })?;
    let hash = parse_hash(first_of([Some(cx.param("urlalgorithm")), body.algorithm.as_deref()]))?;
    let ring = Keyring::load(&mut cx, body.key_version.into_iter())?.ok_or_else(missing_key)?;
    let version = ring.to_produce(body.key_version.unwrap_or(0), "HMAC")?;
    let operation = |item: &SignItem| {
        if item.input.is_none() {
            return Err(EngineError::invalid("missing input for HMAC"));
        }
        let mac = version.hmac(hash, &item.input()?);
        Ok(Authenticated {
            hmac: Some(text::with_version(version.number(), &mac, &text::STANDARD)),
        })
    };
    batch.run_inline(operation).map(Json)
}

impl SignRequest {
    fn take_batch(&mut self) -> Result<Batch<SignItem>, EngineError> {
        let single = SignItem {
            // Only an item of a batch must have an input.
            input: Some(self.input.take().unwrap_or_default()),
            context: self.context.take(),
            signature_context: self.signature_context.take(),
            signature: self.signature.take(),
            hmac: self.hmac.take(),
            reference: None,
        };
        Batch::new(self.batch_input.take(), single)
    }

    fn hash_name<'a>(&'a self, in_path: &'a str) -> Option<&'a str> {
        first_of([Some(in_path), self.hash_algorithm.as_deref(), self.algorithm.as_deref()])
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
        if name == Some("none") {
            if !(prehashed && pkcs1) {
                return invalid(
                    "hash_algorithm=none requires both prehashed=true and signature_algorithm=pkcs1v15",
                );
            }
            return Ok(SignOptions { hash: None, encoding: Encoding::Pkcs1(None), jws });
        }
        let hash = parse_hash(name)?;
        let salt = parse_salt(self.salt_length.as_deref(), hash)?;
        let encoding = if pkcs1 { Encoding::Pkcs1(Some(hash)) } else { Encoding::Pss(hash, salt) };
        Ok(SignOptions { hash: (!prehashed).then_some(hash), encoding, jws })
    }
}

impl SignItem {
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
    ) -> Result<Verified, EngineError> {
        let (number, encoded) = text::split_version("signature", self.proof().unwrap_or_default())?;
        let version = ring.to_consume(number, "signature")?;
        let signature = match options.jws {
            true => text::JWS.decode(encoded.trim_end()).ok(),
            false => text::decode("signature", Some(encoded)).ok(),
        };
        let signature =
            signature.ok_or_else(|| EngineError::invalid("invalid base64 signature value"))?;
        Ok(Verified {
            valid: version.verify(options, &self.context()?, &self.input()?, &signature)?,
        })
    }

    fn verify_hmac(&self, ring: &Keyring, hash: Hash) -> Result<Verified, EngineError> {
        let (number, given) =
            text::split_version("HMAC to verify", self.proof().unwrap_or_default())?;
        let expected = ring.to_consume(number, "HMAC")?.hmac(hash, &self.input()?);
        Ok(Verified { valid: expected.ct_eq(&text::decode("hmac", Some(given))?).into() })
    }
}

impl Item for SignItem {
    fn into_reference(self) -> Option<String> {
        self.reference
    }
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
