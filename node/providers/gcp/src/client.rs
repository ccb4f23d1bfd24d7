//! Calls to Google's APIs.

use std::collections::BTreeMap;

use conclave_cloud::{Cloud, Error, Token, escape};
use http::Method;
use serde::Deserialize;
use serde_json::Value;

pub(crate) struct Client {
    pub(crate) cloud: Cloud,
    pub(crate) token: Token,
    pub(crate) endpoints: Endpoints,
}

/// Custom base URLs by service.
pub(crate) struct Endpoints(pub(crate) BTreeMap<String, String>);

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ServiceAccount {
    pub(crate) email: String,
    pub(crate) unique_id: String,
    pub(crate) project_id: String,
    #[serde(default)]
    pub(crate) disabled: bool,
}

impl Client {
    pub(crate) async fn call(
        &self,
        method: Method,
        service: &str,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, Error> {
        let url = self.endpoints.url(service, path);
        Box::pin(self.cloud.json(method, &url, &self.token.value, body)).await
    }

    pub(crate) async fn get(&self, service: &str, path: &str) -> Result<Value, Error> {
        self.call(Method::GET, service, path, None).await
    }

    pub(crate) async fn post(
        &self,
        service: &str,
        path: &str,
        body: &Value,
    ) -> Result<Value, Error> {
        self.call(Method::POST, service, path, Some(body)).await
    }

    /// Deletes an account or a key, which may be gone already.
    pub(crate) async fn delete(&self, path: &str) -> Result<(), Error> {
        self.call(Method::DELETE, "iam", path, None)
            .await
            .map(drop)
            .or_else(Error::ignore_not_found)
    }

    pub(crate) async fn service_account(&self, email_or_id: &str) -> Result<ServiceAccount, Error> {
        ServiceAccount::deserialize(self.get("iam", &account_path("-", email_or_id)).await?)
            .map_err(|_| Error::other("Google returned a malformed service account"))
    }
}

impl Endpoints {
    pub(crate) fn url(&self, service: &str, path: &str) -> String {
        let short = match service {
            "www" => "api",
            "cloudresourcemanager" => "crm",
            other => other,
        };
        match self.0.get(short).or(self.0.get(service)).filter(|url| !url.is_empty()) {
            Some(url) => format!("{}/{path}", url.trim_end_matches('/')),
            None => format!("https://{service}.googleapis.com/{path}"),
        }
    }

    pub(crate) fn impersonation_url(&self, email: &str) -> String {
        self.url("iamcredentials", &format!("{}:generateAccessToken", account_path("-", email)))
    }
}

/// With the project `-`, Google reports a missing account as 403, so deletions name the project.
pub(crate) fn account_path(project: &str, account: &str) -> String {
    format!("v1/projects/{}/serviceAccounts/{}", escape(project), escape(account))
}

/// IAM reports an account or key that it has not replicated yet as missing or as forbidden.
pub(crate) fn may_be_missing(error: &Error) -> bool {
    error.is_not_found() || error.status == 403 && error.message.contains("may not exist")
}

pub(crate) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}
