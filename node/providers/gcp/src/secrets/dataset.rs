//! BigQuery datasets, which have an access list instead of an IAM policy.

use conclave_cloud::{Error, text};
use http::Request;
use http::header::{AUTHORIZATION, CONTENT_TYPE, IF_MATCH};
use serde_json::{Value, json};

use crate::client::{Client, items};

/// Makes conditional entries visible.
pub(crate) const QUERY: &str = "?accessPolicyVersion=3";

/// Adds or removes a service account's unconditional entries. Fails if `dataset` is outdated.
pub(crate) async fn set_member(
    client: &Client,
    path: &str,
    dataset: &Value,
    email: &str,
    roles: &[String],
    is_member: bool,
) -> Result<(), Error> {
    let deleted = format!("deleted:serviceAccount:{email}?");
    let mut access = items(&dataset["access"]).to_vec();
    for role in roles.iter().map(|role| legacy_name(role)) {
        let is_ours = |entry: &Value| {
            let mut names =
                ["userByEmail", "iamMember"].into_iter().flat_map(|key| text(entry, key));
            entry["role"] == role
                && entry["condition"].is_null()
                && names.any(|name| name == email || name.starts_with(&deleted))
        };
        if !is_member {
            access.retain(|entry| !is_ours(entry));
        } else if !access.iter().any(is_ours) {
            access.push(json!({"role": role, "userByEmail": email}));
        }
    }
    if access == items(&dataset["access"]) {
        return Ok(());
    }
    let request = Request::patch(client.endpoints.url("bigquery", &format!("{path}{QUERY}")))
        .header(AUTHORIZATION, format!("Bearer {}", *client.token.value))
        .header(CONTENT_TYPE, "application/json")
        .header(IF_MATCH, text(dataset, "etag")?)
        .body(json!({"access": access}).to_string().into())?;
    client.cloud.send(request).await.map(drop)
}

/// BigQuery returns these roles only under their old names.
pub(crate) fn legacy_name(role: &str) -> &str {
    match role {
        "roles/bigquery.dataViewer" => "READER",
        "roles/bigquery.dataEditor" => "WRITER",
        "roles/bigquery.dataOwner" => "OWNER",
        other => other,
    }
}
