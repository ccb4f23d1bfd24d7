//! The `login` endpoint.

use std::collections::BTreeMap;

use conclave_jose::{Token, base64url};
use conclave_mount::pattern::matches_glob;
use conclave_mount::{Context, EngineError, ErrorCode, Login, Request, Storage, path};
use http::{Method, StatusCode};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};

use super::config::{self, Config};
use super::role::{self, Role};
use crate::api::{Api, is_name};
use crate::document::trim;

#[derive(Deserialize, JsonSchema)]
pub(super) struct LoginRequest {
    /// The role to log in with.
    role: Option<String>,
    /// The service account token.
    jwt: Option<String>,
}

pub(super) async fn login(mut cx: Context<'_>, body: LoginRequest) -> Result<Login, EngineError> {
    let name = body.role.filter(|role| !role.is_empty());
    let name = name.ok_or_else(|| EngineError::invalid("missing role"))?.to_lowercase();
    let jwt = body.jwt.as_deref().map(trim).filter(|jwt| !jwt.is_empty());
    let jwt = jwt.ok_or_else(|| EngineError::invalid("missing jwt"))?;
    let role = if path::check(&name).is_ok() { cx.load(&role::row(&name))? } else { None };
    let role: Role = role.ok_or_else(|| EngineError::invalid("invalid role name"))?;
    let unconfigured = || EngineError::invalid("the auth method is not configured");
    let config: Config = cx.load(config::ROW)?.ok_or_else(unconfigured)?;
    let login = role.token.login("", BTreeMap::new(), cx.request.caller.address)?;

    let account = Account::claimed_by(jwt).ok_or_else(|| denied("not a service account token"))?;
    account.check(&config, &role)?;
    let mut api = config.connection.open(&cx)?;
    if api.bearer.is_empty() {
        api.bearer = jwt.to_owned();
    }
    let verification = account.verify(&api, &config, &role);
    let (uid, mut alias_metadata) = cx.once((config.clone(), role.clone()), verification).await?;

    let mut metadata = account.metadata(&uid);
    cx.set_alias_custom_metadata(role.alias_metadata.clone());
    // Last, so that no annotation can claim another namespace in a templated policy.
    alias_metadata.extend(role.alias_metadata.into_iter().chain(metadata.clone()));
    cx.set_alias_metadata(alias_metadata);
    metadata.insert("role".into(), name);
    let Account { namespace, name, .. } = account;
    Ok(Login {
        alias: if role.alias_by_name { format!("{namespace}/{name}") } else { uid },
        display_name: format!("{namespace}-{name}"),
        metadata,
        ..login
    })
}

/// The role that a login names.
pub(super) fn role_name(request: &Request, _: &mut dyn Storage) -> Option<String> {
    Some(request.parse::<LoginRequest>().ok()?.role?.to_lowercase())
}

/// The account that a token claims to be. Nothing here is trusted until [`Account::verify`] succeeds.
struct Account<'a> {
    jwt: &'a str,
    claims: Value,
    namespace: String,
    name: String,
}

impl<'a> Account<'a> {
    fn claimed_by(jwt: &'a str) -> Option<Self> {
        let payload = base64url::decode(jwt.split('.').nth(1)?).ok()?;
        let claims: Value = serde_json::from_slice(&payload).ok()?;
        let subject = claims["sub"].as_str()?.strip_prefix("system:serviceaccount:")?;
        let (namespace, name) = subject.split_once(':')?;
        let (namespace, name) = (namespace.to_owned(), name.to_owned());
        (is_name(&namespace) && is_name(&name)).then_some(Self { jwt, claims, namespace, name })
    }

    /// The checks that need no request to the API server.
    fn check(&self, config: &Config, role: &Role) -> Result<(), EngineError> {
        let (token, keys) = (Token::parse(self.jwt).map_err(denied)?, config.keys()?);
        if !keys.is_empty() && token.verify(&keys).is_none() {
            return Err(denied("none of the pem_keys signed the token"));
        }
        if config.required_issuer().is_some_and(|issuer| self.claims["iss"] != issuer) {
            return Err(denied("invalid issuer (iss) claim"));
        }
        if !role.audience.is_empty() && !self.audiences().iter().any(|one| *one == role.audience) {
            return Err(denied("invalid audience (aud) claim"));
        }
        if !matches_any(&role.names, &self.name) {
            return Err(denied("service account name not authorized"));
        }
        Ok(())
    }

    /// Returns the account's UID and the metadata in its annotations.
    async fn verify(
        &self,
        api: &Api,
        config: &Config,
        role: &Role,
    ) -> Result<(String, BTreeMap<String, String>), EngineError> {
        let uid = self.review(api).await?;
        let Self { namespace, name, .. } = self;
        if !matches_any(&role.namespaces, namespace) {
            match role.selector()? {
                Some(selector) if selector.selects(api, namespace).await? => {}
                _ => return Err(denied("namespace not authorized")),
            }
        }
        if !config.use_annotations {
            return Ok((uid, BTreeMap::new()));
        }
        let account =
            api.get(&format!("/api/v1/namespaces/{namespace}/serviceaccounts/{name}")).await?;
        let annotations = account["metadata"]["annotations"].as_object().into_iter().flatten();
        let metadata = annotations.filter_map(|(key, value)| {
            let key = key.strip_prefix("vault.hashicorp.com/alias-metadata-")?;
            Some((key.to_owned(), value.as_str()?.to_owned()))
        });
        Ok((uid, metadata.collect()))
    }

    /// Has the API server check the signature and expiry, and that the account and its pod exist.
    async fn review(&self, api: &Api) -> Result<String, EngineError> {
        let review = json!({ "spec": { "token": self.jwt, "audiences": self.audiences() } });
        let path = "/apis/authentication.k8s.io/v1/tokenreviews";
        let response = api.send(Method::POST, path, Some(&review)).await?;
        let review = match response.status {
            StatusCode::UNAUTHORIZED => Err(denied("Kubernetes rejected the reviewer's token")),
            StatusCode::FORBIDDEN => {
                Err(denied("the reviewer needs the role system:auth-delegator"))
            }
            _ => response.success(),
        }?;
        let user = &review["status"]["user"];
        let is_confirmed =
            review["status"]["authenticated"] == true && user["username"] == self.claims["sub"];
        let uid = user["uid"].as_str().filter(|uid| is_confirmed && !uid.is_empty());
        uid.map(str::to_owned).ok_or_else(|| denied("the token is invalid, expired or revoked"))
    }

    fn audiences(&self) -> &[Value] {
        match &self.claims["aud"] {
            Value::Null => &[],
            Value::Array(audiences) => audiences,
            single => std::slice::from_ref(single),
        }
    }

    fn metadata(&self, uid: &str) -> BTreeMap<String, String> {
        let secret_name = self.claims["kubernetes.io/serviceaccount/secret.name"].as_str();
        let fields = [
            ("uid", uid),
            ("name", &self.name),
            ("namespace", &self.namespace),
            ("secret_name", secret_name.unwrap_or_default()),
        ];
        fields.map(|(key, value)| (format!("service_account_{key}"), value.to_owned())).into()
    }
}

fn matches_any(globs: &[String], name: &str) -> bool {
    globs.iter().any(|glob| matches_glob(glob, name))
}

fn denied(cause: &str) -> EngineError {
    EngineError::new(ErrorCode::PermissionDenied, format!("permission denied: {cause}"))
}
