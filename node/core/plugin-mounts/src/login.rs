//! Asks an auth plugin for the role and the user of a login, which quotas and lockout need.

use conclave_kernel::Error;
use conclave_kernel::mounts::LockoutSettings;
use conclave_kernel::plugins::{Backend as _, PluginRequest, PluginResponse};
use conclave_kernel::request::packed;
use serde_json::Value;

use crate::backend::Running;
use crate::{request, response, wire};

/// The role that a login asks for.
pub(crate) async fn role(
    backend: &Running,
    login: &PluginRequest<'_>,
) -> Result<Option<String>, Error> {
    if !backend.is_public(&login.routed.path) {
        return Ok(None);
    }
    let response = ask(backend, "resolve-role", login).await?;
    let data: Value = serde_json::from_slice(&response.data).unwrap_or_default();
    Ok(data["role"].as_str().map(str::to_owned))
}

/// Converts the reply of a public path. Only the SDK's error for wrong credentials counts as a failed
/// login, so that an outage locks nobody out.
pub(crate) async fn conclude(
    backend: &Running,
    reply: wire::Reply,
    login: &PluginRequest<'_>,
) -> Result<PluginResponse, Error> {
    let is_wrong = reply.error.as_ref().is_some_and(|error| error.message == "invalid credentials");
    let mut converted = PluginResponse::default();
    match response::for_client(reply, login, true).map_err(packed::pack_error) {
        Ok(granted) if granted.response.login.is_some() => converted = granted,
        Err(error) if is_wrong => converted.refusal = Some(error),
        other => return other,
    }
    if !LockoutSettings::of(login.mount, &backend.scope.kernel()?.settings).disabled {
        // Some plugins verify the credential to find the name, which must not use it up beforehand.
        let auth = ask(backend, "alias-lookahead", login).await?.auth;
        converted.login_name =
            auth.and_then(|auth| Some(auth.alias?.name)).filter(|name| !name.is_empty());
    }
    Ok(converted)
}

/// The response is empty if the plugin lacks the operation.
async fn ask(
    backend: &Running,
    operation: &str,
    login: &PluginRequest<'_>,
) -> Result<wire::Response, Error> {
    let question =
        wire::Request { operation: operation.into(), is_public: true, ..request::of_client(login) };
    Ok(backend.send(question).await?.response.unwrap_or_default())
}
