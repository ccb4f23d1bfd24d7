//! Signing other CAs.

use conclave_mount::{Context, Endpoint, Json, Reply, post};
use conclave_x509::{Certificate, Csr, KeyType, Template, extension};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ca_fields::{CaFields, Constraints, path_length};
use super::issuing_ca;
use crate::error::{Cause, Result, ensure};
use crate::fields::given;
use crate::issuance::{Draft, Issued, Overrun};
use crate::store::Stored;

pub(crate) fn routes() -> impl IntoIterator<Item = Endpoint> {
    const INTERMEDIATE: &str = "Sign an intermediate CA's CSR.";
    const SELF_ISSUED: &str = "Cross-sign a self-issued CA certificate.";
    [
        post("root/sign-intermediate", INTERMEDIATE, intermediate),
        post("issuer/:issuer_ref/sign-intermediate", INTERMEDIATE, intermediate),
        post("root/sign-self-issued", SELF_ISSUED, self_issued).read_only().sudo(),
        post("issuer/:issuer_ref/sign-self-issued", SELF_ISSUED, self_issued).read_only(),
    ]
}

#[derive(Deserialize, JsonSchema)]
struct IntermediateRequest {
    /// The CSR in PEM.
    csr: String,
    /// The issuer, unless the path names one.
    issuer_ref: Option<String>,
    /// How many CAs may follow this one in a chain; -1 for as many as the issuer allows.
    max_path_length: Option<i64>,
    /// Take the subject, alternative names and extensions from the CSR.
    use_csr_values: Option<bool>,
    /// Apply the issuer's `leaf_not_after_behavior` instead of truncating the lifetime.
    enforce_leaf_not_after_behavior: Option<bool>,
    /// The subject key identifier in hexadecimal, to match an existing certificate's.
    skid: Option<String>,
    #[serde(flatten)]
    ca: CaFields,
    #[serde(flatten)]
    constraints: Constraints,
}

async fn intermediate(mut cx: Context<'_>, body: IntermediateRequest) -> Result<Reply<Issued>> {
    let ca = issuing_ca(&mut cx, given(&body.issuer_ref).unwrap_or_default())?;
    let (csr, role) = (Csr::from_pem(&body.csr).field("csr")?, body.ca.role());
    let names = body.ca.names.resolve(&role, Some(&csr))?;
    let mut draft = Draft::new(&cx, &role, &names, &body.ca.lifetime)?;
    let enforces = body.enforce_leaf_not_after_behavior == Some(true);
    draft.limit_to(&ca, if enforces { Overrun::Reject } else { Overrun::Truncate })?;

    let mut usage = role.key_usage_bits();
    if body.use_csr_values == Some(true) {
        draft.copy(&csr);
        usage |= csr.key_usage;
    }
    let mut length = path_length(body.max_path_length)?;
    if let Some(limit) = ca.certificate().path_length() {
        ensure!(limit > 0, "the issuer has a max path length of zero, so it cannot sign a CA");
        let fits = *length.get_or_insert(limit - 1) < limit;
        ensure!(fits, "max_path_length must be less than the issuer's, which is {limit}");
    }
    draft.set(body.constraints.extensions(length, usage)?);
    if let Some(id) = given(&body.skid) {
        let id = hex::decode(id.replace([':', '-', ' '], "")).field("skid")?;
        draft.set([extension::subject_key_id(&id).internal()?]);
    }

    let (certificate, warnings) = draft.sign(&csr.public_key, &ca)?;
    ca.issuer.check_names(&certificate.alt_names().internal()?)?;
    let mut issued = body.ca.output.issued(&certificate, Some(&ca.issuer), None)?;
    issued.ca_chain.insert(0, body.ca.output.certificate(&certificate));
    Stored::new(certificate, ca.issuer.authority).save(&mut cx)?;
    Ok(Reply::new(&issued)?.with_warnings(warnings).with_warnings(role.unknown_usages()))
}

#[derive(Deserialize, JsonSchema)]
struct SelfIssuedRequest {
    /// A CA certificate in PEM whose issuer equals its subject.
    certificate: String,
    /// The issuer, unless the path names one.
    issuer_ref: Option<String>,
    /// Require the certificate and the issuer to have the same type of key.
    require_matching_certificate_algorithms: Option<bool>,
}

#[derive(Serialize, JsonSchema)]
struct CrossSigned {
    certificate: String,
    issuing_ca: String,
}

async fn self_issued(mut cx: Context<'_>, body: SelfIssuedRequest) -> Result<Json<CrossSigned>> {
    let ca = issuing_ca(&mut cx, given(&body.issuer_ref).unwrap_or_default())?;
    let original = Certificate::from_pem(&body.certificate).field("certificate")?;
    ensure!(original.is_ca(), "given certificate is not a CA certificate");
    ensure!(original.issuer == original.subject, "given certificate is not self-issued");
    let key_type = ca.key.key_type();
    ensure!(
        body.require_matching_certificate_algorithms != Some(true)
            || original.public_key.key_type().map(KeyType::name) == Some(key_type.name()),
        "the certificate's key type does not match the issuer's"
    );
    let Certificate { serial, subject, not_before, not_after, public_key, mut extensions, .. } =
        original;
    for ours in ca.issuer.urls.clone()?.into_iter().chain([ca.authority_key_id()?]) {
        extensions.retain(|theirs| theirs.extn_id != ours.extn_id);
        extensions.push(ours);
    }
    let template = Template { serial, subject, not_before, not_after, public_key, extensions };
    let certificate = template.sign(&ca.signer(key_type.algorithm())).internal()?.to_pem();
    Ok(Json(CrossSigned { certificate, issuing_ca: ca.issuer.own.pem.clone() }))
}
