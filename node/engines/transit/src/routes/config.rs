//! The mount's own settings.

use conclave_mount::{Context, EngineError, Json, Reply};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::key::{ConfigRecord, numbering, store};

#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct KeysConfig {
    /// Do not create a missing key on `encrypt`.
    disable_upsert: Option<bool>,
    /// Start new keys at version 1 even after a restore, quorum recovery or forced promotion.
    #[serde(skip_serializing_if = "Option::is_none")]
    count_from_one: Option<bool>,
}

pub(crate) async fn read_keys(mut cx: Context<'_>) -> Result<Json<KeysConfig>, EngineError> {
    let config = store::config(&mut cx)?;
    Ok(Json(KeysConfig {
        disable_upsert: Some(config.disable_upsert),
        count_from_one: config.count_from_one.then_some(true),
    }))
}

pub(crate) async fn write_keys(
    mut cx: Context<'_>,
    body: KeysConfig,
) -> Result<Json<KeysConfig>, EngineError> {
    let mut config = store::config(&mut cx)?;
    if let Some(count_from_one) = body.count_from_one {
        cx.require_feature_level(numbering::FEATURE_LEVEL, "count_from_one")?;
        config.count_from_one = count_from_one;
    }
    // As in Vault, a request without fields resets it.
    let kept = config.disable_upsert && body.count_from_one.is_some();
    config.disable_upsert = body.disable_upsert.unwrap_or(kept);
    cx.store(store::CONFIG, &config)?;
    read_keys(cx).await
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct CacheConfig {
    /// 0, or at least 10. It is stored for Vault's clients; each node bounds its own cache.
    size: Option<u64>,
}

pub(crate) async fn read_cache(mut cx: Context<'_>) -> Result<Json<CacheConfig>, EngineError> {
    Ok(Json(CacheConfig { size: Some(store::config(&mut cx)?.cache_size) }))
}

pub(crate) async fn write_cache(
    mut cx: Context<'_>,
    body: CacheConfig,
) -> Result<Reply<CacheConfig>, EngineError> {
    let cache_size @ (0 | 10..) = body.size.unwrap_or(0) else {
        return Err(EngineError::invalid("size must be 0 or a value greater or equal to 10"));
    };
    let config = ConfigRecord { cache_size, ..store::config(&mut cx)? };
    cx.store(store::CONFIG, &config)?;
    let warning = "'size' is stored but has no effect: each node bounds its cache by memory";
    let reply = Reply::new(&CacheConfig { size: Some(cache_size) })?;
    Ok(reply.with_warnings((cache_size > 0).then(|| warning.into())))
}
