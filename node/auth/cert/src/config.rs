//! The `config` endpoint.

use conclave_mount::{Context, EngineError, Response};
use prost::Message;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

const ROW: &str = "config";
const CACHE_SIZE_MAX: i64 = 100_000;

/// The mount's settings.
#[derive(Deserialize, JsonSchema, Message)]
pub(crate) struct Config {
    /// Renew tokens without the certificate that they were issued for.
    #[prost(bool, optional, tag = "1")]
    pub(crate) disable_binding: Option<bool>,
    /// Copy the certificate's metadata to the entity alias.
    #[prost(bool, optional, tag = "2")]
    pub(crate) enable_identity_alias_metadata: Option<bool>,
    /// Include the certificate's metadata in the response and audit record of a failed login.
    #[prost(bool, optional, tag = "3")]
    pub(crate) enable_metadata_on_failures: Option<bool>,
    /// No effect: OCSP responses are not cached.
    #[prost(int64, optional, tag = "4")]
    ocsp_cache_size: Option<i64>,
    /// No effect: roles share the node's cache.
    #[prost(int64, optional, tag = "5")]
    role_cache_size: Option<i64>,
}

pub(crate) async fn read(mut cx: Context<'_>) -> Result<Response, EngineError> {
    let config = load(&mut cx)?;
    Response::json(&json!({
        "disable_binding": config.disable_binding(),
        "enable_identity_alias_metadata": config.enable_identity_alias_metadata(),
        "enable_metadata_on_failures": config.enable_metadata_on_failures(),
        "ocsp_cache_size": config.ocsp_cache_size(),
        "role_cache_size": config.role_cache_size(),
    }))
}

pub(crate) async fn write(mut cx: Context<'_>, body: Config) -> Result<Response, EngineError> {
    let mut warnings = Vec::new();
    for (field, size, min, reason) in [
        ("ocsp_cache_size", body.ocsp_cache_size, 2, "OCSP responses are not cached"),
        ("role_cache_size", body.role_cache_size, -1, "roles share the node's cache"),
    ] {
        let Some(size) = size.filter(|size| *size != 0) else { continue };
        if !(min..=CACHE_SIZE_MAX).contains(&size) {
            return Err(EngineError::invalid(format!(
                "'{field}' must be {min} to {CACHE_SIZE_MAX}"
            )));
        }
        warnings.push(format!("'{field}' has no effect: {reason}"));
    }
    let mut config = load(&mut cx)?;
    // A protobuf merge replaces exactly the fields that are set.
    config
        .merge(&*body.encode_to_vec())
        .map_err(|error| EngineError::internal(error.to_string()))?;
    cx.store(ROW, &config)?;
    Ok(Response { warnings, ..Response::empty() })
}

pub(crate) fn load(cx: &mut Context<'_>) -> Result<Config, EngineError> {
    Ok(cx.load(ROW)?.unwrap_or_default())
}
