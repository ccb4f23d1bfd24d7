//! The IAM policies of resources.
//!
//! A policy is read in version 3 and written back with its etag and with every field that it had,
//! so conditional bindings and concurrent changes survive.

use conclave_cloud::{Error, escape};
use conclave_mount::EngineError;
use conclave_provider::rotation::PATIENCE;
use http::Method;
use serde_json::{Value, json};

use super::dataset;
use crate::client::{Client, items};

pub(crate) struct Resource {
    /// The host name of its API, without the domain.
    service: String,
    /// With the API version.
    path: String,
    is_dataset: bool,
}

impl Resource {
    /// Takes a relative name, a full name such as `//pubsub.googleapis.com/…`, or a self link.
    pub(crate) fn parse(name: &str) -> Result<Self, EngineError> {
        let segments: Vec<_> = name.trim_end_matches('/').split('/').collect();
        let start = segments.iter().position(|part| ROOTS.contains(part)).unwrap_or(0);
        let (origin, segments) = (segments[..start].join("/"), &segments[start..]);
        let kind = Vec::from_iter(segments.iter().step_by(2).copied()).join("/");
        let is_plain =
            segments.len() % 2 == 0 && segments.iter().all(|s| !matches!(*s, "" | "." | ".."));
        let found = SERVICES.iter().find(|(service, _, kinds)| {
            is_plain && kinds.contains(&&*kind) && (origin.is_empty() || origin.contains(service))
        });
        let Some((service, version, _)) = found else {
            let message = format!(
                "'bindings' has a resource of type {kind:?}, which needs a valid full name or self link"
            );
            return Self::from_url(name).ok_or_else(|| EngineError::invalid(message));
        };
        let path = match (*service, segments) {
            ("storage", [.., bucket]) => format!("b/{}", escape(bucket)),
            _ => Vec::from_iter(segments.iter().map(|segment| escape(segment))).join("/"),
        };
        Ok(Self {
            service: (*service).to_owned(),
            path: format!("{version}/{path}"),
            is_dataset: kind == "projects/datasets",
        })
    }

    /// Any other resource, as `//SERVICE.googleapis.com/NAME` or a self link. The default version is 1.
    fn from_url(name: &str) -> Option<Self> {
        let (host, path) = name.trim_start_matches("https:").strip_prefix("//")?.split_once('/')?;
        let mut segments = Vec::from_iter(path.trim_end_matches('/').split('/'));
        let service = match host.strip_suffix(".googleapis.com")? {
            "www" => segments[0],
            service => service,
        };
        let is_host = service.bytes().all(|b| b.is_ascii_alphanumeric() || b".-".contains(&b));
        if !is_host || service.is_empty() || segments.iter().any(|s| matches!(*s, "" | "." | ".."))
        {
            return None;
        }
        let has_version = matches!(segments[0].as_bytes(), [b'v', b'0'..=b'9', ..]);
        if !has_version && segments[0] != service {
            segments.insert(0, if service == "compute" { "compute/v1" } else { "v1" });
        }
        let path = Vec::from_iter(segments.iter().flat_map(|s| s.split('/')).map(escape)).join("/");
        Some(Self { service: service.to_owned(), path, is_dataset: false })
    }

    /// Those of `roles` that a service account has without a condition.
    pub(crate) async fn held_roles(
        &self,
        client: &Client,
        email: &str,
        roles: &[String],
    ) -> Result<Vec<String>, Error> {
        let (policy, member) =
            (self.policy(client).await?, json!(format!("serviceAccount:{email}")));
        let entries = items(&policy[if self.is_dataset { "access" } else { "bindings" }]);
        let grants = |entry: &Value, role: &str| match self.is_dataset {
            true => entry["role"] == dataset::legacy_name(role) && entry["userByEmail"] == email,
            false => entry["role"] == role && items(&entry["members"]).contains(&member),
        };
        let is_held = |role: &&String| {
            entries.iter().any(|entry| entry["condition"].is_null() && grants(entry, role))
        };
        Ok(roles.iter().filter(is_held).cloned().collect())
    }

    async fn policy(&self, client: &Client) -> Result<Value, Error> {
        let options = json!({"options": {"requestedPolicyVersion": 3}});
        let (method, suffix, body) = match self.service.as_str() {
            _ if self.is_dataset => (Method::GET, dataset::QUERY, None),
            "storage" => (Method::GET, "/iam?optionsRequestedPolicyVersion=3", None),
            "compute" => (Method::GET, "/getIamPolicy?optionsRequestedPolicyVersion=3", None),
            "iam" => (Method::POST, ":getIamPolicy?options.requestedPolicyVersion=3", None),
            "cloudresourcemanager" | "spanner" | "bigtableadmin" | "bigquery" => {
                (Method::POST, ":getIamPolicy", Some(&options))
            }
            _ => (Method::GET, ":getIamPolicy?options.requestedPolicyVersion=3", None),
        };
        let is_known = SERVICES.iter().any(|(service, ..)| *service == self.service);
        let policy = match client
            .call(method, &self.service, &format!("{}{suffix}", self.path), body)
            .await
        {
            // APIs differ in whether this method is a GET or a POST.
            Err(Error { status: 404 | 405, .. }) if !is_known => {
                client.post(&self.service, &format!("{}:getIamPolicy", self.path), &options).await?
            }
            outcome => outcome?,
        };
        Some(policy).filter(Value::is_object).ok_or_else(|| Error::other("malformed IAM policy"))
    }

    /// Adds a service account to `roles`, or removes it from them.
    pub(crate) async fn set_member(
        &self,
        client: &Client,
        email: &str,
        roles: &[String],
        is_member: bool,
    ) -> Result<(), Error> {
        let attempt = || async {
            let mut policy = self.policy(client).await?;
            if self.is_dataset {
                return dataset::set_member(client, &self.path, &policy, email, roles, is_member)
                    .await;
            }
            let mut bindings = items(&policy["bindings"]).to_vec();
            roles.iter().for_each(|role| edit(&mut bindings, role, email, is_member));
            if bindings == items(&policy["bindings"]) {
                return Ok(());
            }
            policy["bindings"] = bindings.into();
            let (method, suffix, body) = match self.service.as_str() {
                "storage" => (Method::PUT, "/iam", policy),
                "compute" => (Method::POST, "/setIamPolicy", json!({"policy": policy})),
                _ => (Method::POST, ":setIamPolicy", json!({"policy": policy})),
            };
            let path = format!("{}{suffix}", self.path);
            client.call(method, &self.service, &path, Some(&body)).await.map(drop)
        };
        client.cloud.retry(PATIENCE, |error| matches!(error.status, 409 | 412), attempt).await
    }
}

/// Changes only the role's unconditional binding.
fn edit(bindings: &mut Vec<Value>, role: &str, email: &str, is_member: bool) {
    let member = format!("serviceAccount:{email}");
    let deleted = format!("deleted:{member}?");
    let is_ours =
        |entry: &Value| entry.as_str().is_some_and(|s| s == member || s.starts_with(&deleted));
    let binding = bindings.iter_mut().find(|old| old["role"] == role && old["condition"].is_null());
    match (binding.and_then(|binding| binding["members"].as_array_mut()), is_member) {
        (None, true) => bindings.push(json!({"role": role, "members": [member]})),
        (Some(members), true) if !members.contains(&json!(member)) => members.push(json!(member)),
        (Some(members), false) => members.retain(|entry| !is_ours(entry)),
        _ => {}
    }
    bindings.retain(|binding| !items(&binding["members"]).is_empty());
}

const ROOTS: [&str; 6] =
    ["projects", "folders", "organizations", "billingAccounts", "buckets", "b"];

/// Each service's API version and resource types. A relative name selects the first that matches.
const SERVICES: &[(&str, &str, &[&str])] = &[
    ("artifactregistry", "v1", &["projects/locations/repositories"]),
    ("bigquery", "bigquery/v2", &["projects/datasets", "projects/datasets/tables"]),
    ("cloudbilling", "v1", &["billingAccounts"]),
    ("cloudfunctions", "v2", &["projects/locations/functions"]),
    ("cloudkms", "v1", &["projects/locations/keyRings", "projects/locations/keyRings/cryptoKeys"]),
    ("cloudresourcemanager", "v3", &["projects", "folders", "organizations"]),
    ("compute", "compute/v1", &["projects/zones/instances", "projects/zones/disks"]),
    ("compute", "compute/v1", &["projects/regions/subnetworks"]),
    ("iam", "v1", &["projects/serviceAccounts"]),
    ("pubsub", "v1", &["projects/topics", "projects/subscriptions"]),
    ("run", "v2", &["projects/locations/services", "projects/locations/jobs"]),
    ("secretmanager", "v1", &["projects/secrets"]),
    ("spanner", "v1", &["projects/instances", "projects/instances/databases"]),
    ("bigtableadmin", "v2", &["projects/instances", "projects/instances/tables"]),
    ("storage", "storage/v1", &["buckets", "b", "projects/buckets"]),
];

#[cfg(test)]
mod tests {
    use super::Resource;

    #[test]
    fn any_api_can_be_named_in_full() {
        for (name, expected) in [
            (
                "//cloudtasks.googleapis.com/projects/p/queues/q",
                "cloudtasks v1/projects/p/queues/q",
            ),
            (
                "https://iap.googleapis.com/v1beta1/projects/p/iap_web",
                "iap v1beta1/projects/p/iap_web",
            ),
            (
                "//compute.googleapis.com/projects/p/global/images/i",
                "compute compute/v1/projects/p/global/images/i",
            ),
            (
                "https://www.googleapis.com/compute/beta/projects/p/global/images/i",
                "compute compute/beta/projects/p/global/images/i",
            ),
        ] {
            let resource = Resource::parse(name).unwrap();
            assert_eq!(format!("{} {}", resource.service, resource.path), expected);
        }
        for name in [
            "projects/p/queues/q",
            "//example.com/projects/p/queues/q",
            "//a#.googleapis.com/b",
            "//iap.googleapis.com/a/..",
        ] {
            assert!(Resource::parse(name).is_err(), "{name}");
        }
    }
}
