//! The engine's `config` and `check` endpoints.

use conclave_mount::{Context, EngineError, Hint, Response};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use crate::api::{Api, Connection, local_url};
use crate::update;

#[derive(Deserialize, JsonSchema)]
pub(super) struct ConfigRequest {
    /// The API server's URL. Defaults to the cluster in which the node runs.
    kubernetes_host: Option<String>,
    /// The API server's CA certificate in PEM. Defaults to the pod's, then to the system's.
    #[schemars(transform = Hint::Pem)]
    kubernetes_ca_cert: Option<String>,
    /// The token that creates accounts, roles and tokens. Defaults to the pod's.
    #[schemars(transform = Hint::Secret)]
    service_account_jwt: Option<String>,
    /// Do not use the CA certificate and token of the node's pod.
    disable_local_ca_jwt: Option<bool>,
}

pub(super) async fn write(mut cx: Context<'_>, body: ConfigRequest) -> Result<(), EngineError> {
    let mut connection: Connection = cx.load(ROW)?.unwrap_or_default();
    update(&mut connection.host, body.kubernetes_host);
    update(&mut connection.ca_pem, body.kubernetes_ca_cert);
    update(&mut connection.bearer, body.service_account_jwt);
    update(&mut connection.disable_local, body.disable_local_ca_jwt);
    connection.check("service_account_jwt")?;
    cx.store(ROW, &connection)
}

pub(super) async fn read(mut cx: Context<'_>) -> Result<Response, EngineError> {
    let connection: Connection = cx.load(ROW)?.ok_or_else(EngineError::not_found)?;
    Response::json(&json!({
        "kubernetes_host": connection.host,
        "kubernetes_ca_cert": connection.ca_pem,
        "disable_local_ca_jwt": connection.disable_local,
    }))
}

pub(super) async fn delete(mut cx: Context<'_>) -> Result<(), EngineError> {
    if cx.storage().contains(ROW)? {
        cx.release_connection("").await?;
    }
    cx.delete(ROW)
}

pub(super) async fn check(_: Context<'_>) -> Result<(), EngineError> {
    local_url().map(drop)
}

/// A client of the configured API server.
pub(super) fn connect(cx: &mut Context<'_>) -> Result<Api, EngineError> {
    let unconfigured = || EngineError::invalid("the engine is not configured");
    let api = cx.load::<Connection>(ROW)?.ok_or_else(unconfigured)?.open(cx)?;
    if api.bearer.is_empty() {
        return Err(EngineError::invalid("no pod token is available; set service_account_jwt"));
    }
    Ok(api)
}

const ROW: &str = "config";
