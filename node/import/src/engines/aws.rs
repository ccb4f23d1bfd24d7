//! The `aws` secrets engine.
//!
//! ```text
//! config/root  config/lease  role/NAME  policy/NAME  static-roles/NAME  static-creds/NAME  wal/ID
//! ```

use bytes::Bytes;
use conclave_aws::import;
use conclave_provider::Secret;
use serde_json::{Value, json};

use crate::grants::Lease;
use crate::providers::{each_log_entry, required, write_config};
use crate::{Error, Fields, Kind, Mount, Result, Rule};

pub(super) const KIND: Kind = Kind::new(import).with_lease(lease);

fn import(mount: &Mount) -> Result {
    let source = &mount.source;
    write_config(mount, "config/root", CONFIG)?;
    write_config(mount, "config/lease", LEASE_CONFIG)?;
    let write_role = |name: &str, body: Result<Value>| {
        let path = format!("roles/{name}");
        source.report_as(&path);
        mount.write(&path, &body?)
    };
    source.each("role/", |name, role| write_role(name, role_body(role)))?;
    source.each_raw("policy/", |name, policy| {
        if source.contains(&format!("role/{name}")) {
            return Err(Error::Discarded("replaced AWS roles"));
        }
        write_role(name, Ok(legacy_role_body(&String::from_utf8_lossy(policy))))
    })?;
    source.each("static-roles/", |name, role| static_role(mount, name, role))?;
    source.leave_out("static-creds/", KEYS_WITHOUT_ROLE);
    each_log_entry(source, |entry| match entry.kind.as_str() {
        "user" => {
            let username = required(&entry.data, "UserName")?;
            mount.store(move |cx| import::delete_user(cx, &username))
        }
        _ => Err(entry.unknown()),
    })
}

fn role_body(role: &Fields) -> Result<Value> {
    if role.is_set("invalid_data") {
        return Err(Error::manual(
            "not imported, because Vault cannot use it either; write it again",
        ));
    }
    let mut body = role.body(ROLE)?;
    body["credential_type"] = role.get::<Vec<String>>("credential_types")?.join(",").into();
    Ok(body)
}

/// Before Vault 0.11, a role was a bare ARN or policy document.
fn legacy_role_body(policy: &str) -> Value {
    if !policy.starts_with("arn:") {
        json!({"credential_type": "iam_user,federation_token", "policy_document": policy})
    } else if policy.contains(":role/") {
        json!({"credential_type": "assumed_role", "role_arns": [policy]})
    } else {
        json!({"credential_type": "iam_user", "policy_arns": [policy]})
    }
}

fn static_role(mount: &Mount, name: &str, role: &Fields) -> Result {
    let (mut key, mut due_ms) = (None, 0);
    if let Some(stored) = mount.source.get(&format!("static-creds/{name}"))? {
        key = Some((required(&stored, "access_key")?, Secret(required(&stored, "secret_key")?)));
        due_ms = stored.time_ms("expiration")?;
    }
    let user_id = role.text("id")?;
    mount.store_object(&format!("static-roles/{name}"), &role.body(STATIC_ROLE)?, move |cx| {
        import::static_role(cx, &user_id, key.as_ref(), due_ms)
    })
}

fn lease(_: &Mount, lease: &Lease<'_>) -> Result<Bytes> {
    if lease.internal.flag("is_sts")? {
        return Ok(Bytes::new());
    }
    Ok(import::user_lease(&required(lease.internal, "username")?).into())
}

const CONFIG: &[Rule] = &[
    Rule::Same(&["max_retries"]),
    Rule::NonZero(&[
        "access_key",
        "secret_key",
        "role_arn",
        "region",
        "iam_endpoint",
        "sts_endpoint",
        "sts_region",
        "sts_fallback_endpoints",
        "sts_fallback_regions",
        "username_template",
    ]),
];

const LEASE_CONFIG: &[Rule] = &[Rule::Nanoseconds(&["Lease -> lease", "LeaseMax -> lease_max"])];

const ROLE: &[Rule] = &[
    Rule::NonZero(&[
        "role_arns",
        "policy_arns",
        "policy_document",
        "iam_groups",
        "iam_tags",
        "user_path",
        "permissions_boundary_arn",
        "session_tags",
        "external_id",
        "mfa_serial_number",
    ]),
    Rule::Nanoseconds(&["default_sts_ttl", "max_sts_ttl"]),
    // The flag selects the error for a request on the path of another credential type.
    Rule::Ignored(&["version", "prohibit_flexible_cred_path"]),
];

const STATIC_ROLE: &[Rule] = &[
    Rule::NonZero(&["username", "assume_role_arn", "assume_role_session_name", "external_id"]),
    Rule::Nanoseconds(&["rotation_period"]),
    Rule::Ignored(&["name"]),
];

const KEYS_WITHOUT_ROLE: &str =
    "not imported, because the access keys belong to no static role; delete them in IAM";
