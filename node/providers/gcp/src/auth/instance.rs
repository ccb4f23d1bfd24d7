//! The constraints of a role on a Compute Engine instance.

use conclave_cloud::{Error, escape, form, text};
use conclave_mount::EngineError;
use conclave_provider::require;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::role::Role;
use crate::client::{Client, PAGES_MAX, items};

/// The `google.compute_engine` claim.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Instance {
    pub(crate) project_id: String,
    pub(crate) project_number: u64,
    pub(crate) zone: String,
    pub(crate) instance_id: String,
    pub(crate) instance_name: String,
    pub(crate) instance_creation_timestamp: u64,
}

impl Instance {
    pub(crate) async fn check(&self, client: &Client, role: &Role) -> Result<(), EngineError> {
        let region = self.zone.rsplit_once('-').unwrap_or_default().0;
        let location = if role.bound_zones.is_empty() {
            role.bound_regions.admit("bound_regions", |bound| name_of(bound) == region)?;
            format!("regions/{}", escape(region))
        } else {
            role.bound_zones.admit("bound_zones", |bound| name_of(bound) == self.zone)?;
            format!("zones/{}", escape(&self.zone))
        };
        let project = format!("compute/v1/projects/{}", escape(&self.project_id));
        let (zone, name) = (escape(&self.zone), escape(&self.instance_name));
        let found =
            client.get("compute", &format!("{project}/zones/{zone}/instances/{name}")).await?;
        require!(found["id"] == self.instance_id, "the instance has been replaced");
        require!(
            matches!(found["status"].as_str(), Some("PROVISIONING" | "STAGING" | "RUNNING")),
            "the instance is not running"
        );
        require!(
            role.bound_labels.0.iter().all(|(key, value)| found["labels"][key] == *value),
            "the caller does not satisfy the role's 'bound_labels'"
        );
        for group in role.bound_instance_groups.iter() {
            let group = format!("{project}/{location}/instanceGroups/{}", escape(group));
            let is_member = contains(client, &group, text(&found, "selfLink")?).await;
            if is_member.or_else(Error::ignore_not_found)? {
                return Ok(());
            }
        }
        role.bound_instance_groups.admit("bound_instance_groups", |_| false)
    }
}

/// Zones and regions are given by name or by self link.
fn name_of(bound: &str) -> &str {
    bound.rsplit('/').next().unwrap_or(bound)
}

async fn contains(client: &Client, group: &str, instance_url: &str) -> Result<bool, Error> {
    let mut token = String::new();
    for _ in 0..PAGES_MAX {
        let path = format!("{group}/listInstances?{}", form(&[("pageToken", &token)]));
        let page = client.post("compute", &path, &json!({"instanceState": "ALL"})).await?;
        if items(&page["items"]).iter().any(|item| item["instance"] == instance_url) {
            return Ok(true);
        }
        let Ok(next) = text(&page, "nextPageToken") else { return Ok(false) };
        token = next.to_owned();
    }
    Err(Error::other(format!("the instance group has more than {PAGES_MAX} pages")))
}
