//! The `gcp` auth method.
//!
//! ```text
//! config  role/NAME
//! ```

use std::collections::BTreeMap;

use conclave_gcp::import;
use serde_json::{Value, json};

use super::token_fields::role_body;
use crate::grants::Login;
use crate::providers::{add_metadata_selection, with_root_settings};
use crate::{Fields, Kind, Mount, Result, Rule};

pub(super) const KIND: Kind = Kind::new(import).with_login(login);

fn import(mount: &Mount) -> Result {
    mount.source.one("config", |config| mount.write("config", &config_body(config)?))?;
    mount.source.each("role/", |name, role| {
        let (path, role_id) = (format!("role/{}", name.to_lowercase()), role.text("role_id")?);
        if !mount.write_row(&path, &role_request(mount, role)?)? || role_id.is_empty() {
            return Ok(());
        }
        mount.store_with(&path, &json!({}), move |cx| import::set_role_id(cx, &role_id))
    })
}

fn config_body(config: &Fields) -> Result<Value> {
    let mut body = with_root_settings(config, config.body(CONFIG)?)?;
    body["custom_endpoint"] = config.body(ENDPOINTS)?;
    if config.is_set("credentials") {
        let mut key_file: BTreeMap<String, Value> = config.get("credentials")?;
        key_file.entry("type".into()).or_insert(json!("service_account"));
        body["credentials"] = json!(key_file).to_string().into();
    }
    add_metadata_selection(config, "iam", &mut body)?;
    add_metadata_selection(config, "gce", &mut body)?;
    Ok(body)
}

fn role_request(mount: &Mount, role: &Fields) -> Result<Value> {
    let mut body = role_body(role, ROLE)?;
    for (field, legacy) in SINGULARS {
        let mut values: Vec<String> = role.get(field)?;
        values.extend(Some(role.text(legacy)?).filter(|value| !value.is_empty()));
        body[field] = values.into();
    }
    let labels: BTreeMap<String, String> = role.get("bound_labels")?;
    body["bound_labels"] = labels.iter().map(|(key, value)| format!("{key}:{value}")).collect();
    mount.refuse_unread_restrictions(role)?;
    Ok(body)
}

/// Like Vault, Conclave cannot renew a token whose metadata omits the caller.
fn login(_: &Mount, login: &mut Login<'_>) -> Result {
    login.private = import::login(login.metadata)?.into();
    Ok(())
}

const CONFIG: &[Rule] =
    &[Rule::NonZero(&["iam_alias", "gce_alias", "google_certs_endpoint", "service_account_email"])];

const ENDPOINTS: &[Rule] = &[Rule::NonZero(&[
    "api_custom_endpoint -> api",
    "compute_custom_endpoint -> compute",
    "crm_custom_endpoint -> crm",
    "iam_custom_endpoint -> iam",
])];

const ROLE: &[Rule] = &[
    Rule::NonZero(&["role_type -> type", "bound_service_accounts", "add_group_aliases"]),
    Rule::Flags(&["allow_gce_inference"]),
    Rule::Nanoseconds(&["max_jwt_exp"]),
];

/// Each list, and the single value that early versions had in its place.
const SINGULARS: [(&str, &str); 4] = [
    ("bound_projects", "project_id"),
    ("bound_regions", "bound_region"),
    ("bound_zones", "bound_zone"),
    ("bound_instance_groups", "bound_instance_group"),
];
