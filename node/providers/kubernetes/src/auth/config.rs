//! The auth method's `config` endpoint.

use conclave_jose::VerifyingKey;
use conclave_mount::fields::StringList;
use conclave_mount::{Context, EngineError, Hint, Response};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use crate::api::Connection;

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Config {
    #[prost(message, required, tag = "1")]
    pub(super) connection: Connection,
    #[prost(string, repeated, tag = "2")]
    pem_keys: Vec<String>,
    #[prost(string, tag = "3")]
    issuer: String,
    #[prost(bool, tag = "4")]
    validate_issuer: bool,
    #[prost(bool, tag = "5")]
    pub(super) use_annotations: bool,
}

impl Config {
    pub(super) fn keys(&self) -> Result<Vec<VerifyingKey>, EngineError> {
        let keys: Option<Vec<_>> =
            self.pem_keys.iter().map(|pem| VerifyingKey::from_pem(pem)).collect();
        let invalid = || EngineError::invalid("pem_keys must hold PEM public keys or certificates");
        Ok(keys.ok_or_else(invalid)?.into_iter().flatten().collect())
    }

    pub(super) fn required_issuer(&self) -> Option<&str> {
        let issuer =
            if self.issuer.is_empty() { "kubernetes/serviceaccount" } else { &self.issuer };
        self.validate_issuer.then_some(issuer)
    }
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct ConfigRequest {
    /// The API server: a URL, a host, or a host and port.
    #[schemars(transform = Hint::Essential(1))]
    kubernetes_host: Option<String>,
    /// The API server's CA certificate in PEM. Defaults to the pod's, then to the system's.
    #[schemars(transform = Hint::Essential(2), transform = Hint::Pem)]
    kubernetes_ca_cert: Option<String>,
    /// The token that calls TokenReview. Defaults to the pod's, then to the one that logs in.
    #[schemars(transform = Hint::Essential(3), transform = Hint::Secret)]
    token_reviewer_jwt: Option<String>,
    /// Do not use the CA certificate and token of the node's pod.
    disable_local_ca_jwt: Option<bool>,
    /// Public keys or certificates, one of which must have signed the token.
    #[schemars(transform = Hint::Pem)]
    pem_keys: Option<StringList>,
    /// The required `iss` claim, if `disable_iss_validation` is false.
    issuer: Option<String>,
    /// Leave the issuer check to the API server. Defaults to true.
    disable_iss_validation: Option<bool>,
    /// Copy the account's `vault.hashicorp.com/alias-metadata-KEY` annotations to its alias.
    use_annotations_as_alias_metadata: Option<bool>,
}

pub(super) async fn write(mut cx: Context<'_>, body: ConfigRequest) -> Result<(), EngineError> {
    let host = body.kubernetes_host.filter(|host| !host.trim().is_empty());
    let config = Config {
        connection: Connection {
            host: host
                .ok_or_else(|| EngineError::invalid("no host provided in kubernetes_host"))?,
            ca_pem: body.kubernetes_ca_cert.unwrap_or_default(),
            bearer: body.token_reviewer_jwt.unwrap_or_default(),
            disable_local: body.disable_local_ca_jwt.unwrap_or_default(),
        },
        pem_keys: body.pem_keys.map(|keys| keys.0).unwrap_or_default(),
        issuer: body.issuer.unwrap_or_default(),
        validate_issuer: body.disable_iss_validation == Some(false),
        use_annotations: body.use_annotations_as_alias_metadata.unwrap_or_default(),
    };
    config.connection.check("token_reviewer_jwt")?;
    if config.connection.lacks_private_ca() {
        return Err(EngineError::invalid(
            "kubernetes_ca_cert must be given for a private IP address if disable_local_ca_jwt is set",
        ));
    }
    config.keys()?;
    cx.store(ROW, &config)
}

pub(super) async fn read(mut cx: Context<'_>) -> Result<Response, EngineError> {
    let config: Config = cx.load(ROW)?.ok_or_else(EngineError::not_found)?;
    Response::json(&json!({
        "kubernetes_host": config.connection.host,
        "kubernetes_ca_cert": config.connection.ca_pem,
        "token_reviewer_jwt_set": !config.connection.bearer.is_empty(),
        "disable_local_ca_jwt": config.connection.disable_local,
        "pem_keys": config.pem_keys,
        "issuer": config.issuer,
        "disable_iss_validation": !config.validate_issuer,
        "use_annotations_as_alias_metadata": config.use_annotations,
    }))
}

pub(super) const ROW: &str = "config";
