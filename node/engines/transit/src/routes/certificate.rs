//! Certificate signing requests and certificate chains for signing keys.

use conclave_mount::{Context, EngineError, Hint, Reply};
use conclave_x509::pem;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use x509_parser::prelude::{FromDer, X509Certificate, X509CertificationRequest};
use yasna::models::ObjectIdentifier;

use super::{existing, first_of};
use crate::crypto::der;
use crate::crypto::ecdsa::Curve;
use crate::crypto::hash::Hash;
use crate::crypto::rsa::Encoding;
use crate::key::store::{self, CHAIN_BYTES_MAX};
use crate::key::{
    Devices, KeyRecord, Keyring, Kind, OpenChoices, SignOptions, Version, VersionRecord, material,
};

#[derive(Deserialize, JsonSchema)]
pub(crate) struct CsrRequest {
    /// A PEM request whose subject and extensions to copy. Defaults to an empty one.
    #[schemars(transform = Hint::Pem)]
    csr: Option<String>,
    /// The key version. Defaults to the latest.
    version: Option<u64>,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct Csr {
    /// The key's name.
    name: String,
    /// The key type.
    #[serde(rename = "type")]
    kind: &'static str,
    /// The signed request, as PEM.
    csr: String,
}

/// Builds a `CertificationRequest` (RFC 2986).
pub(crate) async fn csr(mut cx: Context<'_>, body: CsrRequest) -> Result<Reply<Csr>, EngineError> {
    let (key, version) = signing_version(&mut cx, body.version)?;
    if version.number < key.settings.min_encryption_version {
        return Err(EngineError::invalid(
            "'version' is less than the minimum encryption key version",
        ));
    }
    let [subject, attributes] = match first_of([body.csr.as_deref()]) {
        Some(text) => template(text)
            .ok_or_else(|| EngineError::invalid("could not decode PEM certificate request"))?,
        None => [EMPTY_SUBJECT, NO_ATTRIBUTES].map(Vec::from),
    };
    let info = der::sequence(|info| {
        info.next().write_u8(0);
        for element in [&subject, &version.public, &attributes] {
            info.next().write_der(element);
        }
    });
    let (hash, algorithm) = signature_algorithm(version.kind(&key.settings)?, &version);
    let open = OpenChoices::default();
    let options = SignOptions { hash, encoding: Encoding::Pkcs1(hash), jws: false, open };
    let version = Version::new(&key.settings, version)?;
    let signature = if version.binding().is_some() {
        let numbers = || std::iter::once(version.number());
        let ring = Keyring::load(&mut cx, numbers())?.ok_or_else(EngineError::not_found)?;
        Devices::open(&mut cx, ring, numbers()).sign(&version, options, &info).await?
    } else {
        version.sign(options, &[], &info)?.0
    };
    let request = der::sequence(|request| {
        request.next().write_der(&info);
        request.next().write_der(&algorithm);
        request.next().write_bitvec_bytes(&signature, 8 * signature.len());
    });
    let csr = der::write_pem(REQUEST_LABEL, &request);
    let warning = pem::unused("csr", &body.csr.unwrap_or_default(), REQUEST_LABEL, 1);
    Ok(Reply::new(&Csr { name: cx.param("name").into(), kind: key.shown_kind()?.name(), csr })?
        .with_warnings(warning))
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct ChainRequest {
    /// PEM certificates. The first one must contain the version's public key.
    #[schemars(transform = Hint::Pem)]
    certificate_chain: Option<String>,
    /// The key version. Defaults to the latest.
    version: Option<u64>,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct Chain {
    /// The key's name.
    name: String,
    /// The key type.
    #[serde(rename = "type")]
    kind: &'static str,
    /// The stored chain, as PEM.
    #[serde(rename = "certificate-chain")]
    chain: String,
}

pub(crate) async fn set(
    mut cx: Context<'_>,
    body: ChainRequest,
) -> Result<Reply<Chain>, EngineError> {
    let (key, mut version) = signing_version(&mut cx, body.version)?;
    let (name, kind) = (cx.param("name"), key.shown_kind()?);
    let text = body.certificate_chain.unwrap_or_default();
    let chain = der::read_pem(CERTIFICATE_LABEL, &text);
    if chain.iter().map(Vec::len).sum::<usize>() > CHAIN_BYTES_MAX {
        let message = format!("'certificate_chain' is larger than {CHAIN_BYTES_MAX} bytes of DER");
        return Err(EngineError::invalid(message));
    }
    let parsed: Result<Vec<_>, _> =
        chain.iter().map(|der| X509Certificate::from_der(der)).collect();
    let Ok([(_, leaf), ..]) = parsed.as_deref() else {
        return Err(EngineError::invalid(
            "'certificate_chain' must contain valid PEM certificates",
        ));
    };
    let certified = material::from_public(version.kind(&key.settings)?, leaf.public_key().raw);
    // A managed RSA key can have a size that no kind has.
    if leaf.public_key().raw != version.public
        && !certified.is_ok_and(|certified| certified.public == version.public)
    {
        let message = "leaf certificate public key does not match the key version selected";
        return Err(EngineError::invalid(message));
    }
    version.certificates.clone_from(&chain);
    let chain = material::chain_text(&version);
    store::replace_version(&mut cx, name, key, version)?;
    let warning = pem::unused("certificate_chain", &text, CERTIFICATE_LABEL, usize::MAX);
    Ok(Reply::new(&Chain { name: name.into(), kind: kind.name(), chain })?.with_warnings(warning))
}

fn signing_version(
    cx: &mut Context<'_>,
    number: Option<u64>,
) -> Result<(KeyRecord, VersionRecord), EngineError> {
    let name = cx.param("name");
    let key = existing(cx, &format!("key with provided name '{name}' not found"))?;
    let (kind, number) = (key.kind()?, number.filter(|number| *number > 0));
    let number = number.unwrap_or(key.latest.number);
    let problem = if !kind.signs() {
        &format!("key type '{}' does not support signing", kind.name())
    } else if key.settings.derived {
        "operation not supported on keys with derivation enabled"
    } else if number < key.settings.min_decryption_version {
        "'version' is less than the minimum decryption key version"
    } else {
        let version = store::version(cx, name, &key, number)?;
        return Ok((key, version));
    };
    Err(EngineError::invalid(problem))
}

/// The encoded subject and attributes of a PEM request.
fn template(text: &str) -> Option<[Vec<u8>; 2]> {
    let request = der::read_pem(REQUEST_LABEL, text).into_iter().next()?;
    let (_, parsed) = X509CertificationRequest::from_der(&request).ok()?;
    let mut info = der::elements(parsed.certification_request_info.raw)?.into_iter();
    Some([info.nth(1)?, info.nth(1).unwrap_or_else(|| NO_ATTRIBUTES.into())])
}

/// The hash function and the encoded `AlgorithmIdentifier` of a key's signatures.
fn signature_algorithm(kind: Kind, version: &VersionRecord) -> (Option<Hash>, Vec<u8>) {
    let only_bits = version.managed.as_ref().map_or(0, |managed| managed.only_hash_bits);
    let (hash, step) = match (only_bits, kind) {
        (384, _) | (0, Kind::Ecdsa(Curve::P384)) => (Hash::Sha384, 1),
        (512, _) | (0, Kind::Ecdsa(Curve::P521)) => (Hash::Sha512, 2),
        _ => (Hash::Sha256, 0),
    };
    let oid: &[u64] = match kind {
        Kind::Ecdsa(_) => &[1, 2, 840, 10045, 4, 3, 2 + step],
        Kind::Rsa(_) => &[1, 2, 840, 113_549, 1, 1, 11 + step],
        // Ed25519 and ML-DSA use one identifier for keys and signatures.
        _ => {
            let identifier = der::elements(&version.public).into_iter().flatten().next();
            return (None, identifier.unwrap_or_default());
        }
    };
    let identifier = der::sequence(|identifier| {
        identifier.next().write_oid(&ObjectIdentifier::from_slice(oid));
        if matches!(kind, Kind::Rsa(_)) {
            identifier.next().write_null();
        }
    });
    (Some(hash), identifier)
}

const CERTIFICATE_LABEL: &str = "CERTIFICATE";
const REQUEST_LABEL: &str = "CERTIFICATE REQUEST";
const EMPTY_SUBJECT: [u8; 2] = [0x30, 0];
const NO_ATTRIBUTES: [u8; 2] = [0xa0, 0];
