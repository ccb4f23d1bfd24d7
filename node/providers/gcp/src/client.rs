//! Calls to Google's APIs.

use std::collections::BTreeMap;

use conclave_cloud::{Cloud, Error, Token, escape, form, text};
use http::Method;
use serde::Deserialize;
use serde_json::Value;

pub(crate) struct Client {
    pub(crate) cloud: Cloud,
    pub(crate) token: Token,
    pub(crate) endpoints: Endpoints,
}

#[derive(Clone)]
pub(crate) struct Endpoints {
    /// Base URLs by service.
    pub(crate) custom: BTreeMap<String, String>,
    /// The universe domain, below which the other services are.
    pub(crate) domain: String,
}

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
        match self.call(Method::DELETE, "iam", path, None).await {
            Err(Error { status: 403, .. }) if self.is_gone(path).await => Ok(()),
            outcome => outcome.map(drop).or_else(Error::ignore_not_found),
        }
    }

    /// Whether a list proves that an account or key no longer exists. IAM may deny access to a
    /// deleted one, but so it does when the mount has lost its permission.
    pub(crate) async fn is_gone(&self, path: &str) -> bool {
        let mut is_listed = self.is_listed(path).await;
        if let (Err(Error { status: 403, .. }), Some((account, _))) =
            (&is_listed, path.split_once("/keys/"))
        {
            is_listed = self.is_listed(account).await;
        }
        is_listed.or_else(Error::ignore_not_found) == Ok(false)
    }

    async fn is_listed(&self, path: &str) -> Result<bool, Error> {
        let (collection, name) = path.rsplit_once('/').unwrap_or_default();
        let (field, size) =
            if collection.ends_with("/keys") { ("keys", "") } else { ("accounts", "100") };
        let is_named = |item: &Value| {
            let last = item["name"].as_str().and_then(|name| name.rsplit('/').next());
            last.is_none_or(|last| escape(last).eq_ignore_ascii_case(name))
        };
        let mut token = String::new();
        for _ in 0..PAGES_MAX {
            let query = form(&[("pageSize", size), ("pageToken", &token)]);
            let page = self.get("iam", &format!("{collection}?{query}")).await?;
            if items(&page[field]).iter().any(is_named) {
                return Ok(true);
            }
            let Ok(next) = text(&page, "nextPageToken") else { return Ok(false) };
            token = next.to_owned();
        }
        Err(Error::other(format!("Google returned more than {PAGES_MAX} pages")))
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
        match self.custom.get(short).or(self.custom.get(service)).filter(|url| !url.is_empty()) {
            Some(url) => format!("{}/{path}", url.trim_end_matches('/')),
            None => format!("https://{service}.{}/{path}", self.domain),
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

pub(crate) const PAGES_MAX: usize = 100;
