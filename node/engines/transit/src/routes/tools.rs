//! Hashes and random bytes, which need no key.

use conclave_mount::{Context, EngineError, Hint, Json, Reply};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::sign::parse_hash;
use super::{first_of, ignored};
use crate::crypto::make_secret;
use crate::text;

#[derive(Deserialize, JsonSchema)]
pub(crate) struct HashRequest {
    /// The base64 data.
    input: Option<String>,
    /// `sha2-256` (the default), `sha2-224`, `sha2-384`, `sha2-512`, `sha3-224`, `sha3-256`,
    /// `sha3-384`, `sha3-512` or `sha1`.
    #[schemars(transform = Hint::OneOf(&[
        "sha2-256", "sha2-224", "sha2-384", "sha2-512", "sha3-224", "sha3-256", "sha3-384",
        "sha3-512", "sha1",
    ]))]
    algorithm: Option<String>,
    /// `hex` (the default) or `base64`.
    #[schemars(transform = Hint::OneOf(&["hex", "base64"]))]
    format: Option<String>,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct Sum {
    /// The digest.
    sum: String,
}

pub(crate) async fn hash(cx: Context<'_>, body: HashRequest) -> Result<Json<Sum>, EngineError> {
    let hash = parse_hash(first_of([Some(cx.param("urlalgorithm")), body.algorithm.as_deref()]))?;
    let input = body.input.ok_or_else(|| EngineError::invalid("input missing"))?;
    let digest = hash.digest(&text::decode("input", Some(&input))?);
    Ok(Json(Sum { sum: encode(body.format.as_deref().unwrap_or("hex"), &digest)? }))
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct RandomRequest {
    /// The number of bytes. Defaults to 32.
    bytes: Option<usize>,
    /// `base64` (the default) or `hex`.
    #[schemars(transform = Hint::OneOf(&["base64", "hex"]))]
    format: Option<String>,
    /// Empty, `auto` or `hmacdrbg`. With each, the bytes come from the node's CTR-DRBG.
    drbg: Option<String>,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct Random {
    /// The encoded bytes.
    random_bytes: String,
}

/// The path may have a source, a count, or both. Every source is the node's CSPRNG.
pub(crate) async fn random(
    cx: Context<'_>,
    body: RandomRequest,
) -> Result<Reply<Random>, EngineError> {
    let drbg_warning = match first_of([body.drbg.as_deref()]) {
        None | Some("auto") => None,
        Some("hmacdrbg") => Some(ignored("drbg", "the node's generator is a CTR-DRBG")),
        Some(_) => return Err(EngineError::invalid("'drbg' must be empty, auto or hmacdrbg")),
    };
    let source_warning = (cx.param("source") == "seal")
        .then(|| ignored("source", "seals supply no entropy, so the platform's is used"));
    let count = match (cx.param("source"), cx.param("urlbytes")) {
        ("" | "platform" | "seal" | "all", "") => Some(body.bytes.unwrap_or(32)),
        ("platform" | "seal" | "all", count) | (count, "") => count.parse().ok(),
        _ => {
            return Err(EngineError::invalid(
                "unsupported entropy source; use platform, seal or all",
            ));
        }
    };
    let count = count.filter(|count| (1..=RANDOM_BYTES_MAX).contains(count)).ok_or_else(|| {
        EngineError::invalid(format!("\"bytes\" must be a number from 1 to {RANDOM_BYTES_MAX}"))
    })?;
    let make = move || encode(body.format.as_deref().unwrap_or("base64"), &make_secret(count)?);
    let random_bytes = if count <= INLINE_BYTES_MAX { make()? } else { cx.blocking(make).await? };
    Ok(Reply::new(&Random { random_bytes })?
        .with_warnings(drbg_warning)
        .with_warnings(source_warning))
}

fn encode(format: &str, bytes: &[u8]) -> Result<String, EngineError> {
    match format {
        "hex" => Ok(hex::encode(bytes)),
        "base64" => Ok(text::encode(bytes)),
        _ => {
            Err(EngineError::invalid("unsupported encoding format; must be \"hex\" or \"base64\""))
        }
    }
}

const RANDOM_BYTES_MAX: usize = 10 << 20;

/// More random bytes than this are generated on a worker thread.
const INLINE_BYTES_MAX: usize = 128 << 10;
