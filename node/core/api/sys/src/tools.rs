//! `sys/tools` and `sys/decode-token`: random bytes, hashes and root token decoding.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use conclave_kernel::endpoint::Context;
use conclave_kernel::{Error, Response};
use conclave_mount::fields::Integer;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use sha2::Digest;
use zeroize::Zeroizing;

use crate::key_shares::secret_json;

const RANDOM_BYTES_MAX: u64 = 128 << 10;

const RANDOM_BYTES: u64 = 32;

const ENCODED_BYTES_MAX: usize = 1024;

/// Accepted entropy sources. All of them use the operating system's.
const SOURCES: [&str; 3] = ["platform", "seal", "all"];

#[derive(Clone, Copy)]
enum Format {
    Hex,
    Base64,
}

pub(crate) fn random(cx: &mut Context<'_>, body: RandomBody) -> Result<Response, Error> {
    let requested = body.bytes.map_or(RANDOM_BYTES, |Integer(bytes)| bytes);
    let segments: Vec<_> = cx.request.path.split('/').skip(3).collect();
    let (source, bytes) = match segments[..] {
        [source, bytes] => (source, count(bytes)?),
        [source] if SOURCES.contains(&source) => (source, requested),
        [bytes] => (SOURCES[0], count(bytes)?),
        _ => (body.source.as_deref().unwrap_or(SOURCES[0]), requested),
    };
    if bytes < 1 {
        return Err(Error::invalid("\"bytes\" cannot be less than 1"));
    }
    if bytes > RANDOM_BYTES_MAX {
        return Err(Error::invalid(format!("\"bytes\" should be less than {RANDOM_BYTES_MAX}")));
    }
    if !SOURCES.contains(&source) {
        return Err(Error::invalid(format!("unsupported source {source:?}")));
    }
    let format = Format::parse(body.format.as_deref(), Format::Base64)?;
    let bytes = usize::try_from(bytes).expect("the count was checked against its limit");
    let mut random = Zeroizing::new(vec![0; bytes]);
    cx.kernel.ports.rng.fill(&mut random);
    let mut response = secret_json(&json!({"random_bytes": format.write(&random)}))?;
    if source != SOURCES[0] {
        let warning = "no seal/entropy augmentation available, using platform entropy source";
        response.warnings.push(warning.into());
    }
    Ok(response)
}

pub(crate) fn hash(cx: &mut Context<'_>, body: HashBody) -> Result<Response, Error> {
    let input = body.input.ok_or_else(|| Error::invalid("'input' is required, in base64"))?;
    let input = STANDARD
        .decode(input)
        .map_err(|error| Error::invalid(format!("unable to decode input as base64: {error}")))?;
    let format = Format::parse(body.format.as_deref(), Format::Hex)?;
    let in_path = cx.request.path.split('/').nth(3).map(str::to_owned);
    let algorithm = in_path.or(body.algorithm).unwrap_or_else(|| "sha2-256".into());
    let sum = sum(&algorithm, &input)
        .ok_or_else(|| Error::invalid(format!("unsupported algorithm {algorithm:?}")))?;
    Response::json(&json!({"sum": format.write(&sum)}))
}

pub(crate) fn decode_token(_: &mut Context<'_>, body: DecodeBody) -> Result<Response, Error> {
    let DecodeBody { encoded_token, otp } = body;
    if encoded_token.len() > ENCODED_BYTES_MAX || otp.len() > ENCODED_BYTES_MAX {
        return Err(Error::invalid("'encoded_token' and 'otp' must belong to the same token"));
    }
    let masked = STANDARD_NO_PAD.decode(encoded_token.trim_end_matches('='));
    let masked =
        Zeroizing::new(masked.map_err(|_| Error::invalid("error decoding base64'd token"))?);
    if masked.is_empty() || masked.len() != otp.len() {
        return Err(Error::invalid("'otp' has the wrong length for this token"));
    }
    let token = masked.iter().zip(otp.as_bytes()).map(|(masked, pad)| masked ^ pad);
    let token = String::from_utf8(token.collect())
        .map_err(|_| Error::invalid("'otp' does not match this token"))?;
    secret_json(&json!({"token": token}))
}

impl Format {
    fn parse(name: Option<&str>, otherwise: Self) -> Result<Self, Error> {
        match name {
            None | Some("") => Ok(otherwise),
            Some("hex") => Ok(Self::Hex),
            Some("base64") => Ok(Self::Base64),
            Some(other) => Err(Error::invalid(format!(
                "unsupported encoding format {other:?}; must be \"hex\" or \"base64\""
            ))),
        }
    }

    fn write(self, bytes: &[u8]) -> String {
        match self {
            Self::Hex => hex::encode(bytes),
            Self::Base64 => STANDARD.encode(bytes),
        }
    }
}

fn count(text: &str) -> Result<u64, Error> {
    text.parse().map_err(|_| Error::invalid(format!("error parsing url-set byte count {text:?}")))
}

fn sum(algorithm: &str, input: &[u8]) -> Option<Vec<u8>> {
    fn of<D: Digest>(input: &[u8]) -> Vec<u8> {
        D::digest(input).to_vec()
    }
    let of = match algorithm {
        "sha2-224" => of::<sha2::Sha224>,
        "sha2-256" => of::<sha2::Sha256>,
        "sha2-384" => of::<sha2::Sha384>,
        "sha2-512" => of::<sha2::Sha512>,
        "sha3-224" => of::<sha3::Sha3_224>,
        "sha3-256" => of::<sha3::Sha3_256>,
        "sha3-384" => of::<sha3::Sha3_384>,
        "sha3-512" => of::<sha3::Sha3_512>,
        _ => return None,
    };
    Some(of(input))
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct RandomBody {
    /// Number of bytes. Defaults to 32.
    bytes: Option<Integer>,
    /// `base64` or `hex`.
    format: Option<String>,
    /// `platform`, `seal` or `all`. The operating system's source is always used.
    source: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct HashBody {
    /// The data to hash, in base64.
    #[schemars(required)]
    input: Option<String>,
    /// A SHA-2 or SHA-3 algorithm, such as `sha3-256`. Defaults to `sha2-256`.
    algorithm: Option<String>,
    /// `hex` or `base64`.
    format: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct DecodeBody {
    /// The encoded token that root token generation returned.
    #[serde(default)]
    #[schemars(!default)]
    encoded_token: String,
    /// The one-time password of the attempt.
    #[serde(default)]
    #[schemars(!default)]
    otp: String,
}
