//! Instance identity documents, and the AWS certificates that verify them.

use conclave_mount::{Context, EngineError, Hint};
use conclave_provider::{Setting, require, settings};
use prost::Message;
use serde::Deserialize;

use super::login::{LoginRequest, decode_base64};
use super::pkcs7::{PublicKey, Signed};

/// What AWS attests about an instance.
#[derive(Deserialize, Message)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Document {
    #[prost(string, tag = "1")]
    pub(crate) account_id: String,
    #[prost(string, tag = "2")]
    pub(crate) region: String,
    #[prost(string, tag = "3")]
    pub(crate) instance_id: String,
    #[prost(string, tag = "4")]
    pub(crate) image_id: String,
    /// When the instance last started, in UTC and of fixed width, so it sorts as text.
    #[prost(string, tag = "5")]
    pub(crate) pending_time: String,
}

settings! {
    pub(crate) struct Certificate, CertificateRequest {
        /// A region's public certificate from the EC2 documentation, in PEM or base64-encoded PEM.
        #[schemars(transform = Hint::Pem)]
        aws_public_cert: String = 1,
        /// The login field that it verifies: `pkcs7`, the default, or `identity`.
        #[schemars(transform = Hint::OneOf(&["pkcs7", "identity"]))]
        r#type | document_type: String = 2,
    }
}

pub(crate) async fn register(
    mut cx: Context<'_>,
    body: CertificateRequest,
) -> Result<(), EngineError> {
    let new = || Certificate { r#type: "pkcs7".into(), ..Certificate::default() };
    let mut certificate = cx.load(&cx.request.path)?.unwrap_or_else(new);
    certificate.update(body)?;
    require!(
        matches!(&*certificate.r#type, "pkcs7" | "identity"),
        "'type' must be pkcs7 or identity"
    );
    if let Ok(pem) = decode_base64("aws_public_cert", Some(&certificate.aws_public_cert)) {
        certificate.aws_public_cert = String::from_utf8_lossy(&pem).into_owned();
    }
    require!(
        PublicKey::from_certificate(&certificate.aws_public_cert).is_some(),
        "'aws_public_cert' is not a PEM certificate with an RSA or DSA key"
    );
    cx.store(&cx.request.path, &certificate)?;
    let is_full = cx.storage().list(DIRECTORY, None, CERTIFICATES_MAX)?.more;
    require!(!is_full, "a mount can have {CERTIFICATES_MAX} certificates");
    Ok(())
}

impl Document {
    /// The login's document, if a registered certificate verifies it.
    pub(crate) fn verify(cx: &mut Context<'_>, login: &LoginRequest) -> Result<Self, EngineError> {
        let pkcs7 = decode_base64("pkcs7", login.pkcs7.as_deref())?;
        let (field, signed) = if pkcs7.is_empty() {
            let identity = decode_base64("identity", login.identity.as_deref())?;
            let signature = decode_base64("signature", login.signature.as_deref())?;
            ("identity", Signed::detached(identity, signature))
        } else {
            let malformed = || EngineError::invalid("'pkcs7' is not a valid signed message");
            ("pkcs7", Signed::from_pkcs7(&pkcs7).ok_or_else(malformed)?)
        };
        for name in cx.storage().list(DIRECTORY, None, CERTIFICATES_MAX)?.names {
            let certificate = cx.load::<Certificate>(&format!("{DIRECTORY}/{name}"))?;
            let key = certificate
                .filter(|certificate| certificate.r#type == field)
                .and_then(|certificate| PublicKey::from_certificate(&certificate.aws_public_cert));
            if let Some(content) = key.and_then(|key| signed.verify(&key)) {
                let malformed = |_| EngineError::invalid("the identity document is malformed");
                return serde_json::from_slice(content).map_err(malformed);
            }
        }
        Err(EngineError::invalid(format!(
            "no certificate of type {field} verifies the identity document; register AWS's \
             certificate for the instance's region at {DIRECTORY}/<name>"
        )))
    }
}

const DIRECTORY: &str = "config/certificate";
const CERTIFICATES_MAX: usize = 256;
