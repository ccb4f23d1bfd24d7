//! The mount's own settings.

use conclave_mount::{Context, EngineError, Json, Reply};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::key::ConfigRecord;

#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct KeysConfig {
    /// Do not create a missing key on `encrypt`.
    disable_upsert: Option<bool>,
}

pub(crate) async fn read_keys(mut cx: Context<'_>) -> Result<Json<KeysConfig>, EngineError> {
    Ok(Json(KeysConfig { disable_upsert: Some(load(&mut cx)?.disable_upsert) }))
}

pub(crate) async fn write_keys(
    mut cx: Context<'_>,
    body: KeysConfig,
) -> Result<Json<KeysConfig>, EngineError> {
    let config =
        ConfigRecord { disable_upsert: body.disable_upsert == Some(true), ..load(&mut cx)? };
    cx.store(ROW, &config)?;
    read_keys(cx).await
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct CacheConfig {
    /// 0, or at least 10. It is stored for Vault's clients; each node bounds its own cache.
    size: Option<u64>,
}

pub(crate) async fn read_cache(mut cx: Context<'_>) -> Result<Json<CacheConfig>, EngineError> {
    Ok(Json(CacheConfig { size: Some(load(&mut cx)?.cache_size) }))
}

pub(crate) async fn write_cache(
    mut cx: Context<'_>,
    body: CacheConfig,
) -> Result<Reply<CacheConfig>, EngineError> {
    let cache_size @ (0 | 10..) = body.size.unwrap_or(0) else {
        return Err(EngineError::invalid("size must be 0 or a value greater or equal to 10"));
    };
    let config = ConfigRecord { cache_size, ..load(&mut cx)? };
    cx.store(ROW, &config)?;
    let warning = "'size' is stored but has no effect: each node bounds its cache by memory";
    let reply = Reply::new(&CacheConfig { size: Some(cache_size) })?;
    Ok(reply.with_warnings((cache_size > 0).then(|| warning.into())))
}

pub(super) fn load(cx: &mut Context<'_>) -> Result<ConfigRecord, EngineError> {
    Ok(cx.load(ROW)?.unwrap_or_default())
}

const ROW: &str = "config";
