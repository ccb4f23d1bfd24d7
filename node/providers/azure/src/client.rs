//! Calls to Microsoft Graph and Azure Resource Manager.

use std::sync::Arc;
use std::time::Duration;

use conclave_cloud::azure::{Environment, Identity};
use conclave_cloud::{Cloud, Error, escape, text};
use conclave_mount::format_time;
use conclave_provider::rotation::PATIENCE;
use http::Method;
use serde_json::{Value, json};

pub(crate) struct Client {
    pub(crate) cloud: Cloud,
    pub(crate) environment: Environment,
    pub(crate) identity: Arc<Identity>,
    /// Until when all changes together wait for replication, in Unix milliseconds.
    deadline_ms: u64,
}

/// One of the two APIs. Paths start with a slash.
#[derive(Clone, Copy)]
pub(crate) struct Api<'a> {
    client: &'a Client,
    origin: &'a str,
    prefix: &'static str,
}

impl Client {
    /// A client whose waits fit into a job's time limit.
    pub(crate) fn new(cloud: Cloud, environment: Environment, identity: Arc<Identity>) -> Self {
        Self { cloud, environment, identity, deadline_ms: 0 }.with_patience(PATIENCE)
    }

    pub(crate) fn with_patience(self, patience: Duration) -> Self {
        let patience_ms = u64::try_from(patience.as_millis()).unwrap_or(u64::MAX);
        Self { deadline_ms: self.cloud.now_ms().saturating_add(patience_ms), ..self }
    }

    pub(crate) fn graph(&self) -> Api<'_> {
        Api { client: self, origin: &self.environment.graph, prefix: "/v1.0" }
    }

    pub(crate) fn arm(&self) -> Api<'_> {
        Api { client: self, origin: &self.environment.resource_manager, prefix: "" }
    }

    /// The directory objects of a collection whose `property` equals `value`.
    pub(crate) async fn find(
        &self,
        collection: &str,
        property: &str,
        value: &str,
    ) -> Result<Vec<Value>, Error> {
        self.graph().list(&format!("/{collection}?{}", filter(property, value))).await
    }

    /// Creates the service principal of a new application. A replica that does not know the
    /// application's owner yet denies the request.
    pub(crate) async fn create_principal(&self, app_id: &str) -> Result<Value, Error> {
        let is_early = |error: &Error| {
            is_replication_delay(error) || error.code == "Authorization_RequestDenied"
        };
        let body = json!({"appId": app_id});
        self.graph().change_while(is_early, Method::POST, "/servicePrincipals", &body).await
    }

    /// Returns the new `passwordCredential`.
    pub(crate) async fn add_password(
        &self,
        application: &str,
        name: &str,
        ttl_ms: u64,
    ) -> Result<Value, Error> {
        let end = format_time(self.cloud.now_ms().saturating_add(ttl_ms));
        let body = json!({"passwordCredential": {"displayName": name, "endDateTime": end}});
        let path = format!("/applications/{application}/addPassword");
        self.graph().change(Method::POST, &path, &body).await
    }

    /// Removes the passwords whose `property` equals `value`.
    pub(crate) async fn remove_passwords(
        &self,
        application: &str,
        property: &str,
        value: &str,
    ) -> Result<(), Error> {
        let path = format!("/applications/{application}");
        let found = self.graph().get(&path).await.or_else(Error::ignore_not_found)?;
        for entry in items(&found["passwordCredentials"]) {
            if entry[property] == value {
                let body = json!({"keyId": text(entry, "keyId")?});
                let (graph, path) = (self.graph(), format!("{path}/removePassword"));
                let is_busy = |error: &Error| error.code == CONCURRENCY_VIOLATION;
                match graph.change_while(is_busy, Method::POST, &path, &body).await {
                    // The list came from a replica that had not seen an earlier removal.
                    Err(error) if error.message.contains("No password credential found") => {}
                    outcome => outcome.map(drop).or_else(Error::ignore_not_found)?,
                }
            }
        }
        Ok(())
    }
}

impl Api<'_> {
    pub(crate) async fn get(self, path: &str) -> Result<Value, Error> {
        self.call(Method::GET, &self.url(path), None).await
    }

    /// The items on all pages of a collection.
    pub(crate) async fn list(self, path: &str) -> Result<Vec<Value>, Error> {
        let (mut all, mut url) = (Vec::new(), self.url(path));
        for _ in 0..PAGES_MAX {
            let page = self.call(Method::GET, &url, None).await?;
            all.extend_from_slice(items(&page["value"]));
            match text(&page, "@odata.nextLink").or_else(|_| text(&page, "nextLink")) {
                Ok(next) => url = next.replacen(":443/", "/", 1),
                Err(_) => return Ok(all),
            }
            if !url.starts_with(&self.url("/")) {
                return Err(Error::other("Azure linked to a page on another server"));
            }
        }
        Err(Error::other(format!("Azure returned more than {PAGES_MAX} pages")))
    }

    /// Sends a change, and waits while the objects that it names are still being replicated.
    pub(crate) async fn change(
        self,
        method: Method,
        path: &str,
        body: &Value,
    ) -> Result<Value, Error> {
        self.change_while(is_replication_delay, method, path, body).await
    }

    /// Deletes an object, which may be gone already.
    pub(crate) async fn delete(self, path: &str) -> Result<(), Error> {
        match self.call(Method::DELETE, &self.url(path), None).await {
            // Resource Manager checks the permission first, also for what was never created.
            Err(Error { status: 403, .. })
                if self.get(path).await.is_err_and(|error| error.is_not_found()) =>
            {
                Ok(())
            }
            outcome => outcome.map(drop).or_else(Error::ignore_not_found),
        }
    }

    pub(crate) fn url(self, path: &str) -> String {
        format!("{}{}{path}", self.origin, self.prefix)
    }

    async fn change_while(
        self,
        is_transient: fn(&Error) -> bool,
        method: Method,
        path: &str,
        body: &Value,
    ) -> Result<Value, Error> {
        let (Client { cloud, deadline_ms, .. }, url) = (self.client, self.url(path));
        let is_retried = |error: &Error| is_transient(error) && cloud.now_ms() < *deadline_ms;
        let patience = Duration::from_millis(deadline_ms.saturating_sub(cloud.now_ms()));
        cloud.retry(patience, is_retried, || self.call(method.clone(), &url, Some(body))).await
    }

    async fn call(self, method: Method, url: &str, body: Option<&Value>) -> Result<Value, Error> {
        let Client { cloud, identity, .. } = self.client;
        let token = identity.token(cloud, self.origin).await?;
        Box::pin(cloud.json(method, url, &token.value, body)).await
    }
}

/// An OData `$filter` parameter in which `value` stays a literal.
pub(crate) fn filter(property: &str, value: &str) -> String {
    format!("$filter={}", escape(&format!("{property} eq '{}'", value.replace('\'', "''"))))
}

/// Percent-encodes a resource ID as a path. `None` if it has a relative segment.
pub(crate) fn resource_path(id: &str) -> Option<String> {
    let segments = id.split('/').filter(|segment| !segment.is_empty());
    segments
        .map(|part| (!matches!(part, "." | "..")).then(|| format!("/{}", escape(part))))
        .collect()
}

pub(crate) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn is_replication_delay(error: &Error) -> bool {
    let codes = [
        "Request_ResourceNotFound",
        "PrincipalNotFound",
        "NoBackingApplicationObject",
        CONCURRENCY_VIOLATION,
    ];
    let texts = ["does not reference a valid application", "backing application"];
    codes.contains(&&*error.code) || texts.iter().any(|text| error.message.contains(text))
}

const PAGES_MAX: usize = 100;
const CONCURRENCY_VIOLATION: &str = "Directory_ConcurrencyViolation";
