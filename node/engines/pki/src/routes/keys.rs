//! The private keys of issuers.

use std::sync::Arc;

use conclave_mount::effects::{CHANGES, DELETES, SHOWS};
use conclave_mount::fields::Integer;
use conclave_mount::internal::managed_keys::{self, Selector};
use conclave_mount::{Context, Endpoint, Hint, Json, Reply, Response, delete, get, list, post};
use conclave_x509::{KeyType, PrivateKey, colon_hex, pem};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use zeroize::ZeroizeOnDrop;

use super::import::Bundle;
use crate::catalog::{self, CaKey, Catalog, CatalogRecord, KeyRecord};
use crate::error::{Result, ensure, gone, invalid};
use crate::fields::{given, listing, no_effect};
use crate::issuance::{ExportedKey, Output, keys};

pub(crate) fn routes() -> impl IntoIterator<Item = Endpoint> {
    [
        list("keys/", "List keys.", names).does(SHOWS),
        post(
            "keys/generate/:exported",
            "Generate an internal or exported key, or add a kms key.",
            generate,
        )
        .does(CHANGES.secret(&["private_key"])),
        post("keys/import", "Import a private key.", import).does(CHANGES.secret(&["pem_bundle"])),
        get("key/:key_ref", "Read a key's name and type.", read).does(SHOWS),
        post("key/:key_ref", "Rename a key.", rename).does(CHANGES),
        delete("key/:key_ref", "Delete a key that no issuer uses.", remove)
            .does(DELETES.removing_key("this deletes a key of the mount")),
    ]
}

#[derive(Deserialize, JsonSchema)]
#[schemars(transform = Hint::Parameter("exported", &["internal", "exported", "existing", "kms"]))]
pub(super) struct NewKey {
    /// A unique name for a new key.
    key_name: Option<String>,
    /// The type of a new key: `rsa` (the default), `ec` or `ed25519`.
    #[schemars(transform = Hint::OneOf(&["rsa", "ec", "ed25519"]))]
    key_type: Option<String>,
    /// Its size. Defaults to 2048 for RSA and 256 for EC.
    key_bits: Option<Integer>,
    /// For the type `kms`: the name of a managed key.
    managed_key_name: Option<String>,
    /// Instead, its UUID.
    managed_key_id: Option<String>,
}

impl NewKey {
    pub(super) async fn generate(
        &self,
        cx: &mut Context<'_>,
        catalog: &mut CatalogRecord,
        warnings: &mut Vec<String>,
    ) -> Result<(KeyRecord, Arc<CaKey>)> {
        let (kind, name) = (cx.param("exported"), given(&self.key_name).unwrap_or_default());
        let is_known = matches!(kind, "internal" | "exported" | MANAGED);
        ensure!(is_known, "a new key must be internal, exported or kms");
        if kind == MANAGED {
            let (key_name, key_id) = (&self.managed_key_name, &self.managed_key_id);
            let selector = Selector::required(key_name.as_deref(), key_id.as_deref())?;
            let key = CaKey::managed(managed_keys::bind(cx, selector).await?.binding().clone())?;
            let record = catalog.add_key(cx, &key, name)?;
            warnings.extend(self.unused(&record, key.key_type()));
            return Ok((record, key.into()));
        }
        let bits = self.key_bits.map_or(0, |bits| bits.0 as i64);
        let key_type = keys::key_type(given(&self.key_type).unwrap_or("rsa"), bits)?;
        catalog.check_key_name(name)?;
        let key = CaKey::Software(keys::generate(cx, key_type).await?);
        Ok((catalog.add_key(cx, &key, name)?, key.into()))
    }

    /// Warns if the request names a managed key, but its path specifies another type.
    pub(super) fn unused_managed_key(&self, cx: &Context<'_>) -> Vec<String> {
        let is_unused = |field| cx.param("exported") != MANAGED && given(field).is_some();
        let fields = [
            ("managed_key_name", is_unused(&self.managed_key_name)),
            ("managed_key_id", is_unused(&self.managed_key_id)),
        ];
        no_effect(fields, "only a path that ends in /kms uses a managed key")
    }

    /// Warns of the fields that do not describe an existing key.
    pub(super) fn unused(&self, record: &KeyRecord, key: KeyType) -> Vec<String> {
        let bits = self.key_bits.map_or(0, |bits| bits.0);
        let fields = [
            ("key_name", given(&self.key_name).is_some_and(|name| name != record.name)),
            ("key_type", given(&self.key_type).is_some_and(|name| name != key.name())),
            ("key_bits", bits != 0 && bits != u64::from(key.bits())),
        ];
        no_effect(fields, "the key already exists")
    }

    /// The key, if the path allows returning it.
    pub(super) fn exported<'a>(cx: &Context<'_>, key: &'a CaKey) -> Option<&'a PrivateKey> {
        key.private_key().filter(|_| cx.param("exported") == "exported")
    }
}

#[derive(Serialize, JsonSchema)]
struct KeyView {
    key_id: String,
    key_name: String,
    key_type: &'static str,
    subject_key_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    managed_key_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    managed_key_id: Option<String>,
    #[serde(flatten)]
    exported: Option<ExportedKey>,
}

fn view(record: KeyRecord, key: &CaKey) -> KeyView {
    KeyView {
        key_id: record.id,
        key_name: record.name,
        key_type: key.key_type().name(),
        subject_key_id: colon_hex(&key.public_key().id()),
        managed_key_name: key.binding().map(|binding| binding.name.clone()),
        managed_key_id: key.binding().map(|binding| binding.id.clone()),
        exported: None,
    }
}

async fn names(mut cx: Context<'_>) -> Result<Response> {
    let catalog = &Catalog::load(&mut cx)?.record;
    let info = catalog.keys.iter().map(|key| {
        (key.id.clone(), json!({"key_name": key.name, "is_default": key.id == catalog.default_key}))
    });
    listing(info.collect())
}

async fn generate(mut cx: Context<'_>, body: NewKey) -> Result<Reply<KeyView>> {
    let (mut catalog, mut warnings) = (Catalog::edit(&mut cx)?, body.unused_managed_key(&cx));
    let (record, key) = body.generate(&mut cx, &mut catalog, &mut warnings).await?;
    Catalog::save(&mut cx, &catalog)?;
    let exported = NewKey::exported(&cx, &key).map(|key| Output::default().key(key)).transpose()?;
    Ok(Reply::new(&KeyView { exported, ..view(record, &key) })?.with_warnings(warnings))
}

#[derive(Deserialize, JsonSchema, ZeroizeOnDrop)]
struct ImportRequest {
    /// One unencrypted private key in PEM.
    #[schemars(transform = Hint::Secret, transform = Hint::Pem)]
    pem_bundle: String,
    /// A unique name for the key.
    key_name: Option<String>,
}

async fn import(mut cx: Context<'_>, body: ImportRequest) -> Result<Reply<KeyView>> {
    cx.offload().await;
    let [key] = &Bundle::parse(&body.pem_bundle, "pem_bundle")?.keys[..] else {
        return Err(invalid!("pem_bundle must hold exactly one private key"));
    };
    let mut catalog = Catalog::edit(&mut cx)?;
    let warning = catalog.key_for(key.public_key()).map(|_| "the key was already imported".into());
    let record = catalog.add_key(&mut cx, key, given(&body.key_name).unwrap_or_default())?;
    Catalog::save(&mut cx, &catalog)?;
    let unused = pem::unused("pem_bundle", &body.pem_bundle, "PRIVATE KEY", 1);
    Ok(Reply::new(&view(record, key))?.with_warnings(warning).with_warnings(unused))
}

async fn read(mut cx: Context<'_>) -> Result<Json<KeyView>> {
    let record = Catalog::load(&mut cx)?.key(cx.param("key_ref")).map_err(gone)?;
    CaKey::load(&mut cx, &record.id).map(|key| Json(view(record, &key)))
}

#[derive(Deserialize, JsonSchema)]
struct RenameRequest {
    /// The new name.
    key_name: Option<String>,
}

async fn rename(mut cx: Context<'_>, body: RenameRequest) -> Result<Json<KeyView>> {
    let mut record = Catalog::load(&mut cx)?.key(cx.param("key_ref"))?;
    record.name = body.key_name.unwrap_or_default();
    let mut catalog = Catalog::edit(&mut cx)?;
    catalog.keys.retain(|key| key.id != record.id);
    catalog.keys.push(record.clone());
    Catalog::save(&mut cx, &catalog)?;
    CaKey::load(&mut cx, &record.id).map(|key| Json(view(record, &key)))
}

async fn remove(mut cx: Context<'_>) -> Result<()> {
    let catalog = Catalog::load(&mut cx)?;
    let Ok(key) = catalog.key(cx.param("key_ref")) else { return Ok(()) };
    if let Some(issuer) = catalog.issuers.iter().find(|issuer| issuer.key_id == key.id) {
        return Err(invalid!("the key is in use by issuer {}", issuer.record.id));
    }
    let mut record = catalog.record.clone();
    record.remove_key(&key.id);
    catalog::deleted::save(&mut cx, &record)
}

/// The type in a path that selects a managed key.
const MANAGED: &str = "kms";
