//! New roots, and CSRs for new intermediates.

use std::sync::Arc;

use conclave_mount::effects::CHANGES;
use conclave_mount::{Context, Endpoint, Reply, post};
use conclave_x509::extension;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ca_constraints::Constraints;
use super::ca_fields::{CaFields, path_length};
use super::keys::NewKey;
use crate::catalog::{self, CaKey, Catalog, CatalogRecord, DEFAULT, IssuerSettings};
use crate::catalog::{KeyRecord, authority_of};
use crate::error::{Cause, Result};
use crate::fields::{given, make_id, no_effect};
use crate::issuance::{Draft, ExportedKey, Issued, keys};
use crate::store::Stored;

pub(crate) fn routes() -> impl IntoIterator<Item = Endpoint> {
    const ROOT: &str = "Generate a root CA with an internal, exported, existing or kms key.";
    const CSR: &str =
        "Generate an intermediate CA's CSR with an internal, exported, existing or kms key.";
    [
        post("root/generate/:exported", ROOT, root),
        post("issuers/generate/root/:exported", ROOT, root),
        post("root/rotate/:exported", "Generate a root CA named `next`.", rotate),
        post("intermediate/generate/:exported", CSR, intermediate),
        post("issuers/generate/intermediate/:exported", CSR, intermediate),
        post("intermediate/cross-sign", "Generate a CSR for an existing key.", intermediate),
    ]
    .map(|endpoint| endpoint.does(CHANGES.secret(&["private_key"])))
}

#[derive(Deserialize, JsonSchema)]
struct KeyChoice {
    /// The key for the type `existing`. Defaults to the default key.
    key_ref: Option<String>,
    #[serde(flatten)]
    new: NewKey,
}

impl KeyChoice {
    async fn obtain(
        &self,
        cx: &mut Context<'_>,
        catalog: &mut CatalogRecord,
        warnings: &mut Vec<String>,
    ) -> Result<(KeyRecord, Arc<CaKey>)> {
        warnings.extend(self.new.unused_managed_key(cx));
        if !matches!(cx.param("exported"), "existing" | "") {
            let has_reference = given(&self.key_ref).is_some_and(|one| one != DEFAULT);
            warnings.extend(no_effect([("key_ref", has_reference)], "a new key is generated"));
            return self.new.generate(cx, catalog, warnings).await;
        }
        let record = Catalog::load(cx)?.key(given(&self.key_ref).unwrap_or_default())?;
        let key = CaKey::load(cx, &record.id)?;
        warnings.extend(self.new.unused(&record, key.key_type()));
        Ok((record, key))
    }
}

#[derive(Deserialize, JsonSchema)]
struct RootRequest {
    /// A unique name for the issuer.
    issuer_name: Option<String>,
    /// How many CAs may follow this one in a chain; -1 for any number.
    max_path_length: Option<i64>,
    #[serde(flatten)]
    key: KeyChoice,
    #[serde(flatten)]
    ca: CaFields,
    #[serde(flatten)]
    constraints: Constraints,
}

#[derive(Serialize, JsonSchema)]
struct RootResponse {
    issuer_id: String,
    issuer_name: String,
    key_id: String,
    key_name: String,
    #[serde(flatten)]
    issued: Issued,
}

async fn root(mut cx: Context<'_>, body: RootRequest) -> Result<Reply<RootResponse>> {
    let (mut catalog, issuer_id, role) = (Catalog::edit(&mut cx)?, make_id(&cx), body.ca.role());
    let mut draft =
        Draft::new(&cx, &role, &body.ca.names.resolve(&role, None)?, &body.ca.lifetime)?;
    let (length, usage) = (path_length(body.max_path_length), role.key_usage_bits());
    let extensions = body.constraints.extensions(length, usage, &mut draft.warnings)?;
    draft.set(extensions);
    match catalog.urls.extensions(&issuer_id, &catalog.cluster) {
        Ok(urls) => draft.set(urls),
        Err(error) => draft.warnings.push(format!("the certificate has no URLs: {error}")),
    }

    catalog.check_issuer_name(body.issuer_name.as_deref().unwrap_or_default())?;
    keys::hash(role.signature_bits)?;

    let (key_record, key) = body.key.obtain(&mut cx, &mut catalog, &mut draft.warnings).await?;
    draft.warnings.extend(body.ca.warnings(key.key_type(), key.key_type()));
    draft.warnings.extend(body.ca.output.unused_key_format(NewKey::exported(&cx, &key)));
    draft.set([extension::authority_key_id(&key.public_key().id()).internal()?]);
    let (name, signing_key, mut warnings) = (draft.subject.clone(), key.open(&mut cx)?, Vec::new());
    let signer = signing_key.signatory(&name, keys::algorithm(key.key_type(), &role)?);
    let unsigned = draft.encode(key.public_key(), &signer, &mut warnings)?;
    let certificate = signing_key.complete(unsigned).await?;
    let issued = body.ca.output.issued(&certificate, None, NewKey::exported(&cx, &key))?;

    let issuer_name = body.issuer_name.unwrap_or_default();
    let mut settings = IssuerSettings::initial();
    settings.issuer_name.clone_from(&issuer_name);
    settings.set_revocation_algorithm(signer.algorithm);
    catalog.add_issuer(&issuer_id, &certificate, settings);
    catalog::chain::link_new_issuers(&mut catalog)?;
    Catalog::save(&mut cx, &catalog)?;
    let authority = authority_of(&certificate);
    Stored::new(certificate, authority).save(&mut cx)?;

    let KeyRecord { id: key_id, name: key_name, .. } = key_record;
    let reply = Reply::new(&RootResponse { issuer_id, issuer_name, key_id, key_name, issued })?;
    Ok(reply.with_warnings(warnings))
}

async fn rotate(mut cx: Context<'_>, mut body: RootRequest) -> Result<Reply<RootResponse>> {
    if given(&body.issuer_name).is_none() && Catalog::load(&mut cx)?.issuer(NEXT).is_err() {
        body.issuer_name = Some(NEXT.into());
    }
    root(cx, body).await
}

#[derive(Deserialize, JsonSchema)]
struct CsrRequest {
    /// Request `CA:TRUE` in the CSR, which Active Directory Certificate Services require.
    add_basic_constraints: Option<bool>,
    #[serde(flatten)]
    key: KeyChoice,
    #[serde(flatten)]
    ca: CaFields,
}

#[derive(Serialize, JsonSchema)]
struct CsrResponse {
    csr: String,
    key_id: String,
    #[serde(flatten)]
    key: Option<ExportedKey>,
}

async fn intermediate(mut cx: Context<'_>, body: CsrRequest) -> Result<Reply<CsrResponse>> {
    let (mut catalog, role, output) = (Catalog::edit(&mut cx)?, body.ca.role(), &body.ca.output);
    let names = body.ca.names.resolve(&role, None)?;
    let (name, mut extensions) = (&role.subject(&names)?, Vec::new());
    extensions.extend(extension::key_usage(role.key_usage_bits()).internal()?);
    extensions.extend(names.extension(name)?);
    let ([ttl, not_after], mut warnings) = (body.ca.lifetime.fields(), names.warnings);
    let validity = [ttl, not_after, ("not_before_duration", role.not_before_duration > 0)];
    warnings.extend(no_effect(validity, "the CA that signs the CSR sets the validity"));
    if body.add_basic_constraints == Some(true) {
        extensions.push(extension::basic_constraints(true, None).internal()?);
    }
    keys::hash(role.signature_bits)?;
    let (record, key) = body.key.obtain(&mut cx, &mut catalog, &mut warnings).await?;
    warnings.extend(body.ca.warnings(key.key_type(), key.key_type()));
    warnings.extend(output.unused_key_format(NewKey::exported(&cx, &key)));
    Catalog::save(&mut cx, &catalog)?;
    let signing_key = key.open(&mut cx)?;
    let signer = signing_key.signatory(name, keys::algorithm(key.key_type(), &role)?);
    warnings.extend(keys::overridden_choices(signer.algorithm, &role));
    let unsigned = signer.request(extensions).internal()?;
    let csr = output.encode("CERTIFICATE REQUEST", &signing_key.complete(unsigned).await?);
    let key = NewKey::exported(&cx, &key).map(|key| output.key(key)).transpose()?;
    let response =
        CsrResponse { csr: output.bundle(key.as_ref(), csr, &[]), key_id: record.id, key };
    Ok(Reply::new(&response)?.with_warnings(warnings))
}

/// The name that `root/rotate` gives and `root/replace` looks for.
pub(super) const NEXT: &str = "next";
