//! The `config` endpoint.

mod record;

use conclave_jose::Algorithm;
use conclave_mount::fields::StringList;
use conclave_mount::{Context, EngineError, Hint, Json, Response};
use schemars::JsonSchema;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};

pub(crate) use record::{ConfigRecord, JwksPair};

use crate::groups;
use crate::provider::Provider;

pub(crate) const ROW: &str = "config";

/// A write replaces the whole configuration, except an omitted `namespace_in_state`.
#[derive(Deserialize, JsonSchema)]
pub(crate) struct ConfigRequest {
    /// The provider's issuer URL, without `/.well-known/openid-configuration`.
    #[schemars(transform = Hint::Essential(1))]
    oidc_discovery_url: Option<String>,
    /// CA certificates for the provider, in PEM format; the system's by default.
    #[schemars(transform = Hint::Pem)]
    oidc_discovery_ca_pem: Option<String>,
    /// OAuth client ID, for browser logins.
    #[schemars(transform = Hint::Essential(2))]
    oidc_client_id: Option<String>,
    /// OAuth client secret, for browser logins. It cannot be read back.
    #[schemars(transform = Hint::Essential(3), transform = Hint::Secret)]
    oidc_client_secret: Option<String>,
    /// `query` (default) or `form_post`.
    #[schemars(transform = Hint::OneOf(&["query", "form_post"]))]
    oidc_response_mode: Option<String>,
    /// `code` (default), or `id_token`, which requires the `form_post` mode.
    oidc_response_types: Option<StringList>,
    /// URL of a JSON Web Key Set.
    #[schemars(transform = Hint::Essential(4))]
    jwks_url: Option<String>,
    /// CA certificates for `jwks_url`, in PEM format; the system's by default.
    #[schemars(transform = Hint::Pem)]
    jwks_ca_pem: Option<String>,
    /// Several key sets, each an object with `jwks_url` and `jwks_ca_pem`.
    #[serde(default, deserialize_with = "one_or_many")]
    jwks_pairs: Vec<JwksPair>,
    /// Public keys or certificates in PEM format.
    #[schemars(transform = Hint::Pem)]
    jwt_validation_pubkeys: Option<StringList>,
    /// Allowed signature algorithms; all RSA, ECDSA and EdDSA algorithms by default.
    jwt_supported_algs: Option<StringList>,
    /// The required `iss` claim of a JWT login.
    #[schemars(transform = Hint::Essential(5))]
    bound_issuer: Option<String>,
    /// The role of a login that names none.
    #[schemars(transform = Hint::Essential(6), transform = Hint::Reference("./role"))]
    default_role: Option<String>,
    /// Provider-specific handling of groups, selected by the key `provider`.
    provider_config: Option<Map<String, Value>>,
    /// Move a `namespace` parameter from the redirect URI into the OAuth state; true by default.
    namespace_in_state: Option<bool>,
    /// Stored for compatibility. Certificates with unknown critical extensions are always refused.
    unsupported_critical_cert_extensions: Option<StringList>,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct ConfigResponse {
    bound_issuer: String,
    default_role: String,
    jwks_ca_pem: String,
    jwks_pairs: Vec<JwksPair>,
    jwks_url: String,
    jwt_supported_algs: Vec<String>,
    jwt_validation_pubkeys: Vec<String>,
    namespace_in_state: bool,
    oidc_client_id: String,
    oidc_discovery_ca_pem: String,
    oidc_discovery_url: String,
    oidc_response_mode: String,
    oidc_response_types: Vec<String>,
    provider_config: Map<String, Value>,
    unsupported_critical_cert_extensions: Vec<String>,
}

pub(crate) async fn read(mut cx: Context<'_>) -> Result<Json<ConfigResponse>, EngineError> {
    let config: ConfigRecord = cx.load(ROW)?.ok_or_else(EngineError::not_found)?;
    Ok(Json(ConfigResponse {
        bound_issuer: config.bound_issuer,
        default_role: config.default_role,
        jwks_ca_pem: config.jwks_ca_pem,
        jwks_pairs: config.jwks_pairs,
        jwks_url: config.jwks_url,
        jwt_supported_algs: config.algorithms,
        jwt_validation_pubkeys: config.public_keys,
        namespace_in_state: config.namespace_in_state,
        oidc_client_id: config.client_id,
        oidc_discovery_ca_pem: config.discovery_ca_pem,
        oidc_discovery_url: config.discovery_url,
        oidc_response_mode: config.response_mode,
        oidc_response_types: config.response_types,
        provider_config: serde_json::from_str(&config.provider_config).unwrap_or_default(),
        unsupported_critical_cert_extensions: config.critical_extensions,
    }))
}

pub(crate) async fn write(
    mut cx: Context<'_>,
    body: ConfigRequest,
) -> Result<Response, EngineError> {
    let namespace_in_state = cx.load::<ConfigRecord>(ROW)?.is_none_or(|old| old.namespace_in_state);
    let unused = body.provider_config.as_ref().and_then(groups::unused_options);
    let provider = body.into_provider(namespace_in_state)?;
    cx.once((), provider.check_reachable(&**cx.network())).await?;
    cx.store(ROW, &provider.config)?;
    let mut response = Response::empty();
    if !provider.config.critical_extensions.is_empty() {
        response.warnings.push("'unsupported_critical_cert_extensions' has no effect".into());
    }
    response.warnings.extend(unused);
    Ok(response)
}

impl ConfigRequest {
    /// Validates the configuration, but does not contact its provider.
    pub(crate) fn into_provider(self, namespace_in_state: bool) -> Result<Provider, EngineError> {
        let config = self.into_record(namespace_in_state)?;
        check(&config).map_err(EngineError::invalid)?;
        Provider::new(config)
    }

    fn into_record(self, namespace_in_state: bool) -> Result<ConfigRecord, EngineError> {
        let trimmed = |text: Option<String>| text.unwrap_or_default().trim().to_owned();
        Ok(ConfigRecord {
            discovery_url: trimmed(self.oidc_discovery_url),
            discovery_ca_pem: self.oidc_discovery_ca_pem.unwrap_or_default(),
            client_id: self.oidc_client_id.unwrap_or_default(),
            client_secret: self.oidc_client_secret.unwrap_or_default(),
            response_mode: self.oidc_response_mode.unwrap_or_default(),
            response_types: self.oidc_response_types.unwrap_or_default().0,
            jwks_url: trimmed(self.jwks_url),
            jwks_ca_pem: self.jwks_ca_pem.unwrap_or_default(),
            jwks_pairs: self.jwks_pairs,
            public_keys: self.jwt_validation_pubkeys.unwrap_or_default().0,
            algorithms: self.jwt_supported_algs.unwrap_or_default().0,
            bound_issuer: self.bound_issuer.unwrap_or_default(),
            default_role: self.default_role.unwrap_or_default().to_lowercase(),
            provider_config: groups::encode_config(self.provider_config.unwrap_or_default())?,
            namespace_in_state: self.namespace_in_state.unwrap_or(namespace_in_state),
            critical_extensions: self.unsupported_critical_cert_extensions.unwrap_or_default().0,
        })
    }
}

/// A single key set needs no list around it.
fn one_or_many<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<JwksPair>, D::Error> {
    let pairs = match Value::deserialize(deserializer)? {
        Value::Null => Vec::new(),
        Value::String(text) if text.is_empty() => Vec::new(),
        Value::Object(pair) if pair.is_empty() => Vec::new(),
        Value::Array(pairs) => pairs,
        pair => vec![pair],
    };
    serde_json::from_value(pairs.into()).map_err(|_| D::Error::custom("not a list of key sets"))
}

fn check(config: &ConfigRecord) -> Result<(), &'static str> {
    let unset = [
        config.public_keys.is_empty(),
        config.jwks_url.is_empty(),
        config.jwks_pairs.is_empty(),
        config.discovery_url.is_empty(),
    ];
    if unset.iter().filter(|unset| !**unset).count() != 1 {
        return Err("exactly one of 'jwt_validation_pubkeys', 'jwks_url', 'jwks_pairs' or \
                    'oidc_discovery_url' must be set");
    }
    if config.jwks_pairs.len() > JWKS_PAIRS_MAX {
        return Err("'jwks_pairs' may have at most 64 entries");
    }
    if config.client_id.is_empty() != config.client_secret.is_empty() {
        return Err("both 'oidc_client_id' and 'oidc_client_secret' must be set for OIDC");
    }
    if !config.client_id.is_empty() && config.discovery_url.is_empty() {
        return Err("'oidc_discovery_url' must be set for OIDC");
    }
    if config.algorithms.iter().any(|name| Algorithm::named(name).is_none()) {
        return Err(
            "invalid jwt_supported_algs: unsupported signing algorithm; use RS256, RS384, \
                    RS512, PS256, PS384, PS512, ES256, ES384, ES512 or EdDSA",
        );
    }
    if config.response_types.iter().any(|kind| kind != "code" && kind != "id_token") {
        return Err("invalid response_types: 'code' and 'id_token' are allowed");
    }
    match config.response_mode.as_str() {
        "" | "query" if config.is_implicit() => {
            Err("query response_mode may not be used with an id_token response_type")
        }
        "" | "query" | "form_post" => Ok(()),
        _ => Err("invalid response_mode: 'query' and 'form_post' are allowed"),
    }
}

const JWKS_PAIRS_MAX: usize = 64;
