//! Signing other CAs.

use conclave_mount::effects::{CredentialKind, Effects, USES};
use conclave_mount::{Context, Endpoint, Hint, Reply, post};
use conclave_x509::{Certificate, CertificateTemplate, KeyType, extension, pem};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ca_constraints::Constraints;
use super::ca_fields::{CaFields, path_length};
use super::{issuing_ca, unused_issuer};
use crate::catalog::Ca;
use crate::error::{Cause, Result, ensure, invalid};
use crate::fields::given;
use crate::issuance::{Draft, Issued, Names, Overrun, SentCsr};
use crate::store::Stored;

pub(crate) fn routes() -> impl IntoIterator<Item = Endpoint> {
    const SIGNS: Effects = USES.issuing(CredentialKind::Certificate);
    const INTERMEDIATE: &str = "Sign an intermediate CA's CSR.";
    const SELF_ISSUED: &str = "Cross-sign a self-issued CA certificate.";
    [
        post("root/sign-intermediate", INTERMEDIATE, intermediate).does(SIGNS),
        post("issuer/:issuer_ref/sign-intermediate", INTERMEDIATE, intermediate)
            .does(SIGNS.on("issuer/:issuer_ref")),
        post("root/sign-self-issued", SELF_ISSUED, self_issued).does(SIGNS).read_only().sudo(),
        post("issuer/:issuer_ref/sign-self-issued", SELF_ISSUED, self_issued)
            .does(SIGNS.on("issuer/:issuer_ref"))
            .read_only(),
    ]
}

#[derive(Deserialize, JsonSchema)]
struct IntermediateRequest {
    /// The CSR in PEM.
    #[schemars(transform = Hint::Essential(1), transform = Hint::Pem)]
    csr: String,
    /// The issuer, unless the path names one.
    #[schemars(transform = Hint::Reference("./issuers"))]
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
    let (sent, role) = (SentCsr::parse(&body.csr)?, body.ca.role());
    let (csr, copies) = (&sent.csr, body.use_csr_values == Some(true));
    let names = if copies { Names::default() } else { body.ca.names.resolve(&role, Some(csr))? };
    let mut draft = Draft::new(&cx, &role, &names, &body.ca.lifetime)?;
    let enforces = body.enforce_leaf_not_after_behavior == Some(true);
    draft.limit_to(&ca, if enforces { Overrun::Reject } else { Overrun::Truncate })?;

    let mut usage = role.key_usage_bits();
    if copies {
        draft.copy(&sent, &body.ca.names)?;
        usage |= csr.key_usage;
    }
    let length = path_length_below(&ca, path_length(body.max_path_length))?;
    let extensions = body.constraints.extensions(length, usage, &mut draft.warnings)?;
    draft.set(extensions);
    if let Some(id) = given(&body.skid) {
        let id = hex::decode(id.replace([':', '-', ' '], "")).field("skid")?;
        draft.set([extension::subject_key_id(&id).internal()?]);
    }

    let (certificate, mut warnings) = draft.sign(&mut cx, &csr.public_key, &ca).await?;
    if certificate.subject.as_bytes().is_empty() {
        warnings.push("the CA has no subject, so verifiers will reject its certificates".into());
    }
    warnings.extend(body.ca.warnings(csr.key_type, ca.key.key_type()));
    warnings.extend(body.ca.overridden(&certificate.subject));
    warnings.extend(body.ca.names.overridden(&certificate));
    warnings.extend(sent.omissions(&certificate));
    warnings.extend(body.ca.output.unused_key_format(None));
    warnings.extend(unused_issuer(&mut cx, &body.issuer_ref, &ca)?);
    let mut issued = body.ca.output.issued(&certificate, Some(&ca.issuer), None)?;
    issued.ca_chain.insert(0, body.ca.output.certificate(&certificate));
    Stored::new(certificate, ca.issuer.authority).save(&mut cx)?;
    Ok(Reply::new(&issued)?.with_warnings(warnings))
}

/// The requested path length, or else the longest that the issuer's own allows.
fn path_length_below(ca: &Ca, requested: Option<u64>) -> Result<Option<u64>> {
    check_room_for_ca(ca)?;
    let is_checked = !ca.issuer.record.settings.disable_path_length_checks;
    let Some(limit) = ca.certificate().max_path_length().filter(|_| is_checked) else {
        return Ok(requested);
    };
    let length = requested.unwrap_or(limit.saturating_sub(1));
    ensure!(length < limit, "max_path_length must be less than the issuer's, which is {limit}");
    Ok(Some(length))
}

fn check_room_for_ca(ca: &Ca) -> Result<()> {
    ca.issuer.exceeded_path_length(1).map_or(Ok(()), |Certificate { subject, .. }| {
        Err(invalid!(
            "{subject} leaves the issuer a max path length of zero, so no CA can follow it"
        ))
    })
}

#[derive(Deserialize, JsonSchema)]
struct SelfIssuedRequest {
    /// A CA certificate in PEM whose issuer equals its subject.
    #[schemars(transform = Hint::Pem)]
    certificate: String,
    /// The issuer, unless the path names one.
    #[schemars(transform = Hint::Reference("./issuers"))]
    issuer_ref: Option<String>,
    /// Require the certificate and the issuer to have the same type of key.
    require_matching_certificate_algorithms: Option<bool>,
}

#[derive(Serialize, JsonSchema)]
struct CrossSigned {
    certificate: String,
    issuing_ca: String,
}

async fn self_issued(mut cx: Context<'_>, body: SelfIssuedRequest) -> Result<Reply<CrossSigned>> {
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
    // The certificate may serve as a trust anchor, to which none of these checks apply.
    let mut warnings = ca.issuer.path_warnings();
    let named = ca.issuer.check_names(&original.subject, &original.extensions);
    warnings.extend(named.unwrap_or_else(|error| Some(error.message)));
    warnings.extend(check_room_for_ca(&ca).err().map(|error| error.message));
    warnings.extend(pem::unused("certificate", &body.certificate, "CERTIFICATE", 1));
    warnings.extend(unused_issuer(&mut cx, &body.issuer_ref, &ca)?);

    let others = original.other_extensions().internal()?;
    let Certificate { serial, subject, not_before, not_after, public_key, mut extensions, .. } =
        original;
    for ours in ca.issuer.urls.clone()?.into_iter().chain([ca.authority_key_id()?]) {
        extensions.retain(|theirs| theirs.extn_id != ours.extn_id);
        extensions.push(ours);
    }
    let validity = not_before..=not_after;
    let mut template = CertificateTemplate::new(serial, subject, validity, public_key, extensions);
    template.other_extensions = others;
    let signed = ca
        .sign(&mut cx, key_type.algorithm(), |signer| signer.certificate(template).internal())
        .await?;
    let response =
        CrossSigned { certificate: signed.to_pem(), issuing_ca: ca.issuer.own.pem.clone() };
    Ok(Reply::new(&response)?.with_warnings(warnings))
}
