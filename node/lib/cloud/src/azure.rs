//! Access tokens from Microsoft Entra ID and from managed identities.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::lock::Mutex;
use http::Request;

use crate::token::is_fresh;
use crate::{Assertion, Cloud, Error, Token, escape, form};

/// The endpoints of one Azure cloud. URLs have no trailing slash.
#[derive(Debug, Clone)]
pub struct Environment {
    /// The URL of Entra ID.
    pub authority: String,
    /// The URL of Azure Resource Manager.
    pub resource_manager: String,
    /// The URL of Microsoft Graph.
    pub graph: String,
    /// The domain of key vaults, such as `vault.azure.net`.
    pub key_vault_suffix: String,
}

impl Environment {
    /// An empty `name` means `AZURE_ENVIRONMENT` or the public cloud. `AZURE_AUTHORITY_HOST`,
    /// `AZURE_RESOURCE_MANAGER_ENDPOINT` and `AZURE_GRAPH_ENDPOINT` override single URLs.
    ///
    /// # Errors
    /// No cloud has this name.
    pub fn named(cloud: &Cloud, name: &str) -> Result<Self, Error> {
        let name = cloud.setting(name, &["AZURE_ENVIRONMENT"]).unwrap_or_default().to_lowercase();
        let [authority, resource_manager, graph, key_vault] = match name.as_str() {
            "" | "azurepubliccloud" | "azurecloud" => PUBLIC,
            "azureusgovernmentcloud" | "azureusgovernment" => US_GOVERNMENT,
            "azurechinacloud" => CHINA,
            _ => {
                return Err(Error::other(
                    "'environment' must be AzurePublicCloud, AzureUSGovernmentCloud or AzureChinaCloud",
                ));
            }
        };
        let url = |variable: &str, host: &str| match cloud.variable(variable) {
            Some(url) => url.trim_end_matches('/').to_owned(),
            None => format!("https://{host}"),
        };
        Ok(Self {
            authority: url("AZURE_AUTHORITY_HOST", authority),
            resource_manager: url("AZURE_RESOURCE_MANAGER_ENDPOINT", resource_manager),
            graph: url("AZURE_GRAPH_ENDPOINT", graph),
            key_vault_suffix: key_vault.to_owned(),
        })
    }
}

/// How an application proves its identity.
#[derive(Clone)]
pub enum Source {
    /// A client secret.
    Secret(String),
    /// A token that matches one of the application's federated credentials.
    Federated(Assertion),
    /// `AZURE_CLIENT_SECRET`, `AZURE_FEDERATED_TOKEN_FILE` or the machine's managed identity.
    Ambient,
}

/// An application or managed identity, with one cached token for each resource.
pub struct Identity {
    authority: String,
    tenant_id: String,
    client_id: String,
    source: Source,
    cached: Mutex<BTreeMap<String, Token>>,
}

impl Identity {
    /// Empty IDs mean `AZURE_TENANT_ID` and `AZURE_CLIENT_ID`. A managed identity needs neither.
    pub fn new(authority: &str, tenant_id: &str, client_id: &str, source: Source) -> Self {
        Self {
            authority: authority.trim_end_matches('/').to_owned(),
            tenant_id: tenant_id.to_owned(),
            client_id: client_id.to_owned(),
            source,
            cached: Mutex::default(),
        }
    }

    /// Returns a valid token for a resource, such as `https://vault.azure.net`.
    ///
    /// # Errors
    /// There are no credentials, or Azure rejects them.
    pub async fn token(&self, cloud: &Cloud, resource: &str) -> Result<Token, Error> {
        let mut cached = self.cached.lock().await;
        if let Some(token) = cached.get(resource).filter(|old| is_fresh(cloud, old.expires_ms)) {
            return Ok(token.clone());
        }
        let token = self.fetch(cloud, resource).await?;
        cached.insert(resource.to_owned(), token.clone());
        Ok(token)
    }

    /// Requests a new token. Boxed, so that other crates do not compile this future again.
    fn fetch<'a>(
        &'a self,
        cloud: &'a Cloud,
        resource: &'a str,
    ) -> BoxFuture<'a, Result<Token, Error>> {
        Box::pin(async move {
            let client = cloud.setting(&self.client_id, &["AZURE_CLIENT_ID"]).unwrap_or_default();
            let (field, proof, assertion_type) = match self.effective_source(cloud) {
                Source::Secret(secret) => ("client_secret", secret.into(), ""),
                Source::Federated(assertion) => ("client_assertion", assertion.read()?, JWT_BEARER),
                Source::Ambient => {
                    let token =
                        managed_identity_token(cloud, resource, ("client_id", &client)).await;
                    let missing = |error| format!("no Azure credentials were found: {error}");
                    return token.map_err(|error| Error::other(missing(error)));
                }
            };
            let tenant = cloud.setting(&self.tenant_id, &["AZURE_TENANT_ID"]);
            let tenant = tenant.ok_or_else(|| Error::other("'tenant_id' is required"))?;
            let url = format!("{}/{}/oauth2/v2.0/token", self.authority, escape(&tenant));
            let fields = [
                ("grant_type", "client_credentials"),
                ("client_id", &client),
                ("scope", &format!("{resource}/.default")),
                ("client_assertion_type", assertion_type),
                (field, &proof),
            ];
            Token::request(cloud, &url, &fields).await
        })
    }

    fn effective_source(&self, cloud: &Cloud) -> Source {
        let Source::Ambient = self.source else { return self.source.clone() };
        let secret = cloud.variable("AZURE_CLIENT_SECRET").map(Source::Secret);
        let file = cloud.variable("AZURE_FEDERATED_TOKEN_FILE").map(Assertion::File);
        secret.or(file.map(Source::Federated)).unwrap_or(Source::Ambient)
    }
}

/// Requests a token for the managed identity of a virtual machine, App Service or Container App.
/// `selector` is a `client_id` or `object_id` parameter; an empty value selects the default identity.
///
/// # Errors
/// The metadata service is switched off or unreachable, or has no such identity.
pub async fn managed_identity_token(
    cloud: &Cloud,
    resource: &str,
    selector: (&str, &str),
) -> Result<Token, Error> {
    let query = form(&[("resource", resource), selector]);
    let body = match cloud.variable("IDENTITY_ENDPOINT").zip(cloud.variable("IDENTITY_HEADER")) {
        Some((url, header)) => {
            let request = Request::get(format!("{url}?api-version=2019-08-01&{query}"));
            cloud.metadata(request.header("x-identity-header", header)).await?
        }
        None => {
            let path = format!("identity/oauth2/token?api-version=2018-02-01&{query}");
            let is_updating = |error: &Error| matches!(error.status, 404 | 410);
            cloud.retry(UPDATE_PATIENCE, is_updating, || instance_metadata(cloud, &path)).await?
        }
    };
    Token::parse(cloud, body.as_bytes())
}

/// Reads a path below `/metadata/` from the instance metadata service.
///
/// # Errors
/// The service is switched off or unreachable, or has no such path.
pub async fn instance_metadata(cloud: &Cloud, path: &str) -> Result<String, Error> {
    let address = match cloud.variable("AZURE_POD_IDENTITY_AUTHORITY_HOST") {
        Some(address) => address.trim_end_matches('/').to_owned(),
        None => cloud.default_metadata_address("http://169.254.169.254")?,
    };
    let request = Request::get(format!("{address}/metadata/{path}"));
    cloud.metadata(request.header("metadata", "true")).await
}

/// How long to wait while the instance metadata service is being updated.
const UPDATE_PATIENCE: Duration = Duration::from_secs(10);
const JWT_BEARER: &str = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";
const PUBLIC: [&str; 4] =
    ["login.microsoftonline.com", "management.azure.com", "graph.microsoft.com", "vault.azure.net"];
const US_GOVERNMENT: [&str; 4] = [
    "login.microsoftonline.us",
    "management.usgovcloudapi.net",
    "graph.microsoft.us",
    "vault.usgovcloudapi.net",
];
const CHINA: [&str; 4] = [
    "login.chinacloudapi.cn",
    "management.chinacloudapi.cn",
    "microsoftgraph.chinacloudapi.cn",
    "vault.azure.cn",
];
