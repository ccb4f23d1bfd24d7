//! The calls to GitHub's REST API.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use conclave_mount::{EngineError, ErrorCode, Network, TlsOptions};
use serde_json::Value;
use url::Url;

pub(crate) struct GitHub<'a> {
    network: &'a dyn Network,
    base: Url,
    token: &'a str,
}

/// A member of the organization.
#[derive(Clone)]
pub(crate) struct Member {
    pub(crate) username: String,
    pub(crate) organization: String,
    /// The names and slugs of the member's teams in it.
    pub(crate) teams: BTreeSet<String>,
}

impl<'a> GitHub<'a> {
    pub(crate) fn new(
        network: &'a Arc<dyn Network>,
        base_url: &str,
        token: &'a str,
    ) -> Result<Self, EngineError> {
        let base =
            Url::parse(if base_url.is_empty() { "https://api.github.com" } else { base_url });
        let base = base.ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let base = base.ok_or_else(|| EngineError::invalid("'base_url' must be a web URL"))?;
        Ok(Self { network: &**network, base, token })
    }

    pub(crate) async fn organization_id(&self, name: &str) -> Result<i64, EngineError> {
        let organization = self.get(&["orgs", name], None).await?;
        organization["id"].as_i64().ok_or_else(|| failure("GitHub returned no ID"))
    }

    /// The token's user. Organizations are compared by ID, because a name can pass to another owner.
    pub(crate) async fn member(&self, organization_id: i64) -> Result<Member, EngineError> {
        let name = |account: &Value| account["login"].as_str().map(str::to_owned);
        let username = name(&self.get(&["user"], None).await?);
        let username = username.ok_or_else(|| failure("GitHub returned no user"))?;
        let organizations = self.list("orgs").await?;
        let organization = organizations.iter().find(|one| one["id"] == organization_id);
        // Clients expect this text with status 500.
        let organization = organization
            .and_then(name)
            .ok_or_else(|| failure("user is not part of required org"))?;
        let teams = self.list("teams").await?;
        let teams = teams.iter().filter(|team| team["organization"]["id"] == organization_id);
        let names = teams.flat_map(|team| [&team["name"], &team["slug"]]).filter_map(Value::as_str);
        Ok(Member { username, organization, teams: names.map(str::to_owned).collect() })
    }

    async fn list(&self, kind: &str) -> Result<Vec<Value>, EngineError> {
        let (mut all, mut query) = (Vec::new(), format!("per_page={PAGE_ITEMS}"));
        for page in 1..=PAGES_MAX {
            if let Value::Array(items) = self.get(&["user", kind], Some(&query)).await? {
                all.extend(items);
            }
            if all.len() < page * PAGE_ITEMS {
                return Ok(all);
            }
            query = format!("per_page={PAGE_ITEMS}&page={}", page + 1);
        }
        Err(failure(format!("the user is in {} or more {kind}", all.len())))
    }

    async fn get(&self, path: &[&str], query: Option<&str>) -> Result<Value, EngineError> {
        let mut url = self.base.clone();
        url.path_segments_mut().expect("a web URL has a path").pop_if_empty().extend(path);
        url.set_query(query);
        let mut request = http::Request::get(url.as_str())
            .header("accept", "application/vnd.github+json")
            .header("user-agent", "conclave");
        if !self.token.is_empty() {
            request = request.header("authorization", format!("Bearer {}", self.token));
        }
        let request = request.body(Bytes::new());
        let request = request.map_err(|_| EngineError::invalid("'token' is malformed"))?;
        let response = self.network.http(request, &TlsOptions::default()).await?;
        let (status, headers) = (response.status(), response.headers());
        let is_throttled = headers.contains_key("retry-after")
            || headers.get("x-ratelimit-remaining").is_some_and(|left| left == "0");
        let code = match status.as_u16() {
            200 if response.body().is_empty() => return Ok(Value::Null),
            200 => {
                return serde_json::from_slice(response.body())
                    .map_err(|_| failure("GitHub returned invalid JSON"));
            }
            403 if is_throttled => ErrorCode::Busy,
            429 => ErrorCode::Busy,
            401 | 403 => ErrorCode::PermissionDenied,
            _ => ErrorCode::Internal,
        };
        Err(EngineError::new(code, format!("GitHub returned {status} for {}", path.join("/"))))
    }
}

fn failure(message: impl Into<String>) -> EngineError {
    EngineError::new(ErrorCode::Internal, message)
}

const PAGE_ITEMS: usize = 100;
const PAGES_MAX: usize = 50;
