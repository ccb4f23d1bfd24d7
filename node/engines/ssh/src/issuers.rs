//! Several CA keys in one mount, with OpenBao's paths.
//!
//! The default issuer is stored at `config/ca`, and each other one at `issuers/ID`.

use std::sync::Arc;

use conclave_mount::internal::managed_keys::BoundKey;
use conclave_mount::{
    Change, Context, EngineError, Hint, Json, Raw, Reply, Response, Storage, UndoneChanges,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, json};

use crate::ca::{self, Authority, CaRecord, CaRequest};
use crate::managed::ManagedView;
use crate::trash;

/// The level that introduced issuers and the roles' `issuer_ref`.
pub(crate) const FEATURE_LEVEL: u32 = 3;
pub(crate) const DEFAULT: &str = "default";
const DIRECTORY: &str = "issuers";
const ISSUERS_MAX: usize = 100;

#[derive(Serialize, JsonSchema)]
pub(crate) struct IssuerView {
    /// The issuer's ID.
    issuer_id: String,
    /// Its name; empty if it has none.
    issuer_name: String,
    /// Its public key, in `authorized_keys` format.
    public_key: String,
    #[serde(flatten)]
    managed: Option<ManagedView>,
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct RenameRequest {
    /// A unique name other than `default`.
    issuer_name: String,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct IssuersConfig {
    /// The default issuer's name or ID.
    #[schemars(transform = Hint::Reference("./issuers"))]
    default: String,
}

pub(crate) async fn list(mut cx: Context<'_>) -> Result<Response, EngineError> {
    let mut info = Map::new();
    for (row, ca) in all(&mut cx)? {
        let is_default = row == ca::ROW;
        let mut view =
            json!({"is_default": is_default, "issuer_name": ca.name, "public_key": ca.public_text});
        if let Some(binding) = ca.binding() {
            view["managed_key_name"] = binding.name.as_str().into();
            view["managed_key_id"] = binding.id.as_str().into();
        }
        info.insert(ca.id.clone(), view);
    }
    if info.is_empty() {
        return Err(EngineError::not_found());
    }
    let mut keys = Vec::from_iter(info.keys());
    keys.sort();
    Response::json(&json!({"keys": keys, "key_info": info}))
}

pub(crate) async fn read(mut cx: Context<'_>) -> Result<Json<IssuerView>, EngineError> {
    let reference = cx.param("issuer_ref");
    Ok(Json(view(&load_record(&mut cx, reference)?.1)))
}

pub(crate) async fn public_key(mut cx: Context<'_>) -> Result<Raw, EngineError> {
    let reference = cx.param("issuer_ref");
    let (_, ca) = find(&mut cx, reference)?.ok_or_else(EngineError::not_found)?;
    Ok(Raw::new("text/plain", ca.public_text.clone()))
}

pub(crate) async fn create(
    mut cx: Context<'_>,
    body: CaRequest,
) -> Result<Reply<IssuerView>, EngineError> {
    let (mut record, warnings) = body.into_record(&mut cx).await?;
    record.name = cx.param("issuer_name").into();
    add(&mut cx, &record)?;
    Ok(Reply::new(&view(&record))?.with_warnings(warnings))
}

pub(crate) async fn rename(
    mut cx: Context<'_>,
    body: RenameRequest,
) -> Result<Json<IssuerView>, EngineError> {
    cx.require_feature_level(FEATURE_LEVEL, "naming an SSH issuer")?;
    let reference = cx.param("issuer_ref");
    let (row, mut record) = load_record(&mut cx, reference)?;
    if record.name != body.issuer_name {
        check_name(&mut cx, &body.issuer_name)?;
        record.name = body.issuer_name;
    }
    cx.store(&row, &record)?;
    Ok(Json(view(&record)))
}

pub(crate) async fn delete(mut cx: Context<'_>) -> Result<(), EngineError> {
    let reference = cx.param("issuer_ref");
    find(&mut cx, reference)?.map_or(Ok(()), |(row, _)| trash::delete(&mut cx, trash::CA, &row))
}

pub(crate) async fn read_config(mut cx: Context<'_>) -> Result<Json<IssuersConfig>, EngineError> {
    let default = find(&mut cx, DEFAULT)?.map(|(_, ca)| ca.id.clone()).unwrap_or_default();
    Ok(Json(IssuersConfig { default }))
}

pub(crate) async fn write_config(
    mut cx: Context<'_>,
    body: IssuersConfig,
) -> Result<Json<IssuersConfig>, EngineError> {
    set_default(&mut cx, &body.default)?;
    read_config(cx).await
}

/// Reports the CA keys that a backup lacks. Hosts that trust only such a key refuse the certificates
/// that the mount signs after the restore.
pub(crate) fn undone(
    storage: &mut dyn Storage,
    undone: &mut UndoneChanges,
) -> Result<(), EngineError> {
    visit(storage, |path, record| {
        if record.created_ms > undone.backup_wall_ms() {
            undone.add(Change::KeyVersions, &path);
        }
    })
}

/// Lists the issuers whose key is on a device.
pub(crate) fn bound_keys(storage: &mut dyn Storage) -> Result<Vec<BoundKey>, EngineError> {
    let mut bound = Vec::new();
    visit(storage, |object, record| {
        bound.extend(record.managed.clone().map(|binding| BoundKey { object, binding }));
    })?;
    Ok(bound)
}

/// Calls `visitor` with each issuer and the path that reads it.
fn visit(
    storage: &mut dyn Storage,
    mut visitor: impl FnMut(String, &CaRecord),
) -> Result<(), EngineError> {
    if let Some(default) = storage.load::<CaRecord>(ca::ROW)? {
        visitor(ca::ROW.into(), &default);
    }
    UndoneChanges::each_row(storage, DIRECTORY, |id, record: CaRecord| {
        let reference = if record.name.is_empty() { id } else { &record.name };
        visitor(format!("issuer/{reference}"), &record);
    })
}

/// The issuer with this ID or name. An empty reference means the default one.
pub(crate) fn load(cx: &mut Context<'_>, reference: &str) -> Result<Arc<Authority>, EngineError> {
    find(cx, reference)?.map(|(_, ca)| ca).ok_or_else(|| missing(reference))
}

/// Adds an issuer that is not the default.
pub(crate) fn add(cx: &mut Context<'_>, record: &CaRecord) -> Result<(), EngineError> {
    cx.require_feature_level(FEATURE_LEVEL, "a further SSH issuer")?;
    check_name(cx, &record.name)?;
    check_is_new(cx, record)?;
    cx.store(&row(record), record)
}

/// Checks that the mount has room for an issuer, and does not have its key.
pub(crate) fn check_is_new(cx: &mut Context<'_>, record: &CaRecord) -> Result<(), EngineError> {
    let (issuers, key) = (all(cx)?, crate::keys::parse_public(&record.public_key)?);
    if let Some((_, same)) =
        issuers.iter().find(|(_, ca)| ca.public_key.key_data() == key.key_data())
    {
        return Err(EngineError::invalid(format!("issuer {} already has this key", same.id)));
    }
    if issuers.len() >= ISSUERS_MAX {
        let message = format!("a mount has at most {ISSUERS_MAX} issuers; delete unused ones");
        return Err(EngineError::invalid(message));
    }
    Ok(())
}

pub(crate) fn set_default(cx: &mut Context<'_>, reference: &str) -> Result<(), EngineError> {
    let (old_row, record) = load_record(cx, reference)?;
    if old_row == ca::ROW {
        return Ok(());
    }
    if let Some(previous) = cx.load::<CaRecord>(ca::ROW)? {
        cx.store(&row(&previous), &previous)?;
    }
    cx.delete(&old_row)?;
    cx.store(ca::ROW, &record)
}

/// Each issuer with its row.
fn all(cx: &mut Context<'_>) -> Result<Vec<(String, Arc<Authority>)>, EngineError> {
    let ids = cx.storage().list(DIRECTORY, None, ISSUERS_MAX)?.names;
    let rows = ids.iter().map(|id| format!("{DIRECTORY}/{id}")).chain([ca::ROW.into()]);
    rows.filter_map(|row| at(cx, row).transpose()).collect()
}

pub(crate) fn find(
    cx: &mut Context<'_>,
    reference: &str,
) -> Result<Option<(String, Arc<Authority>)>, EngineError> {
    if is_default(reference) {
        return at(cx, ca::ROW.into());
    }
    Ok(all(cx)?.into_iter().find(|(_, ca)| ca.id == reference || ca.name == reference))
}

fn at(cx: &mut Context<'_>, row: String) -> Result<Option<(String, Arc<Authority>)>, EngineError> {
    Ok(cx.cached(&row, Authority::parse)?.map(|ca| (row, ca)))
}

fn load_record(cx: &mut Context<'_>, reference: &str) -> Result<(String, CaRecord), EngineError> {
    let (row, _) = find(cx, reference)?.ok_or_else(|| missing(reference))?;
    let record = cx.load(&row)?.ok_or_else(|| missing(reference))?;
    Ok((row, record))
}

pub(crate) fn check_name(cx: &mut Context<'_>, name: &str) -> Result<(), EngineError> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_-.".contains(c);
    let problem = if name.is_empty() {
        return Ok(());
    } else if name.len() > 256 || name.starts_with('.') || !name.chars().all(is_allowed) {
        "'issuer_name' may have up to 256 letters, digits, '_', '-' and '.'"
    } else if name.eq_ignore_ascii_case(DEFAULT) {
        "the issuer name 'default' is reserved"
    } else if find(cx, name)?.is_some() {
        "issuer name already in use"
    } else {
        return Ok(());
    };
    Err(EngineError::invalid(problem))
}

pub(crate) fn is_default(reference: &str) -> bool {
    matches!(reference, "" | DEFAULT)
}

fn missing(reference: &str) -> EngineError {
    if is_default(reference) {
        return ca::not_configured();
    }
    EngineError::invalid(format!("unable to find issuer for reference: {reference:.256}"))
}

fn view(record: &CaRecord) -> IssuerView {
    let (issuer_name, public_key) = (record.name.clone(), record.public_key.clone());
    let managed = record.managed.as_ref().map(ManagedView::new);
    IssuerView { issuer_id: record.id(), issuer_name, public_key, managed }
}

pub(crate) fn row(record: &CaRecord) -> String {
    format!("{DIRECTORY}/{}", record.id())
}
