//! A user's groups, including the provider-specific forms that `provider_config` selects.

use conclave_mount::{Context, EngineError};
use http::Request;
use http::header::CONTENT_TYPE;
use serde_json::{Map, Value};

use crate::claims;
use crate::fetch::{Client, bearer};
use crate::provider::Provider;

/// How a provider sends groups.
#[derive(Clone, Copy)]
pub(crate) enum Dialect {
    /// A list, or one name.
    Standard,
    /// One string of names with this separator.
    Separated(char),
    /// Microsoft Entra ID replaces a long list with the URL at which it can be fetched.
    Azure,
}

impl Dialect {
    /// `config` is what [`encode_config`] returned.
    pub(crate) fn of(config: &str) -> Self {
        let config: Value = serde_json::from_str(config).unwrap_or_default();
        config["provider"].as_str().and_then(Self::named).unwrap_or(Self::Standard)
    }

    fn named(provider: &str) -> Option<Self> {
        match provider {
            "azure" => Some(Self::Azure),
            "ibmisam" => Some(Self::Separated(' ')),
            "secureauth" => Some(Self::Separated(',')),
            "gsuite" | "okta" => Some(Self::Standard),
            _ => None,
        }
    }
}

/// Validates `provider_config` and returns it as JSON.
pub(crate) fn encode_config(mut config: Map<String, Value>) -> Result<String, EngineError> {
    if config.is_empty() {
        return Ok(String::new());
    }
    let invalid = |cause: &str| EngineError::invalid(format!("invalid provider_config: {cause}"));
    if config.get("provider").and_then(Value::as_str).and_then(Dialect::named).is_none() {
        return Err(invalid("'provider' must be azure, gsuite, ibmisam, okta or secureauth"));
    }
    for option in ["fetch_groups", "fetch_user_info"] {
        if config.get(option).is_some_and(|value| *value != false && *value != "false") {
            return Err(invalid(&format!("'{option}' is not supported; send groups in a claim")));
        }
    }
    // These credentials serve only the options above, and a read must not return them.
    config.retain(|key, _| key != "gsuite_service_account" && key != "api_token");
    Ok(Value::Object(config).to_string())
}

/// A warning about the options of `provider_config`. Only `provider` has an effect.
pub(crate) fn unused_options(config: &Map<String, Value>) -> Option<String> {
    let is_off = |value: &Value| *value == false || *value == "false";
    let unused = config.iter().filter(|(name, value)| *name != "provider" && !is_off(value));
    let names = Vec::from_iter(unused.map(|(name, _)| name.as_str()).take(16)).join(" ");
    (!names.is_empty())
        .then(|| format!("these keys of 'provider_config' have no effect: [{names}]"))
}

/// The group names in the claim `name`; none if `name` is empty.
pub(crate) async fn of_user(
    cx: &mut Context<'_>,
    provider: &Provider,
    claims: &Value,
    name: &str,
    access_token: &str,
) -> Result<Vec<String>, EngineError> {
    if name.is_empty() {
        return Ok(Vec::new());
    }
    let failed = |cause: String| EngineError::invalid(format!("failed to fetch groups: {cause}"));
    let missing = || failed(format!("{name:?} claim not found in token"));
    match (claims::find(claims, name), provider.dialect) {
        (Some(Value::String(names)), Dialect::Separated(separator)) => {
            Ok(names.split(separator).filter(|name| !name.is_empty()).map(Into::into).collect())
        }
        (Some(value), _) => claims::groups(value, name).map_err(EngineError::invalid),
        (None, Dialect::Azure) => {
            let url = azure_source(claims, name).ok_or_else(missing)?;
            let client =
                Client { network: &**cx.network(), ca_pem: &provider.config.discovery_ca_pem };
            let fetch = async { fetch_azure(client, &url, access_token).await.map_err(failed) };
            let groups = cx.once(url.clone(), Box::pin(fetch));
            groups.await
        }
        (None, _) => Err(missing()),
    }
}

/// The URL of a distributed claim (OpenID Connect Core 5.6.2). Entra ID still names its retired API.
fn azure_source(claims: &Value, name: &str) -> Option<String> {
    let source = claims["_claim_names"][name].as_str()?;
    let url = claims["_claim_sources"][source]["endpoint"].as_str()?;
    let successors = [
        ("https://graph.windows.net/", "https://graph.microsoft.com/v1.0/"),
        ("https://graph.microsoftazure.us/", "https://graph.microsoft.us/v1.0/"),
    ];
    let moved = |(old, new): (&str, &str)| Some(format!("{new}{}", url.strip_prefix(old)?));
    successors.into_iter().find_map(moved).or_else(|| Some(url.to_owned()))
}

async fn fetch_azure(
    client: Client<'_>,
    url: &str,
    access_token: &str,
) -> Result<Vec<String>, String> {
    if access_token.is_empty() {
        return Err("the groups claim is distributed; send 'distributed_claim_access_token'".into());
    }
    let request = bearer(Request::post(url), access_token).header(CONTENT_TYPE, "application/json");
    let response = client.json(request, r#"{"securityEnabledOnly":false}"#.into()).await?;
    claims::groups(&response["value"], "value")
}
