//! The settings of the cluster: quotas, CORS, audited headers, autopilot and key rotation.

use conclave_sys_api::STANDARD_HEADERS;
use serde_json::{Value, json};

use crate::snapshot::Rotation;
use crate::{Error, Fields, Namespace, Result, Rule, View};

pub(crate) fn import(root: &Namespace, rotation: Rotation) -> Result {
    let source = root.source.mounted("sys/", "sys/");
    source.one("config/cors", |cors| import_cors(root, cors))?;
    source.one("audited-headers-config/audited-headers", |headers| {
        for name in headers.names() {
            let path = format!("config/auditing/request-headers/{name}");
            let body = headers.object(name)?.body(&[Rule::Flags(&["hmac"])])?;
            source.object(&path, || root.write(&format!("sys/{path}"), &body))?;
        }
        Ok(())
    })?;
    import_autopilot(root)?;
    import_rotation(root, &source, rotation)?;
    source.one("quotas/config", |config| root.write("sys/quotas/config", &config.body(QUOTAS)?))?;
    for (directory, rules) in [("quotas/rate-limit/", RATE_LIMIT), ("quotas/lease-count/", LEASES)]
    {
        source.each(directory, |name, quota| {
            let mut body = quota.body(&[QUOTA, rules].concat())?;
            let parts =
                ["namespace_path", "mount_path", "path_suffix"].map(|name| quota.text(name));
            let [namespace, mount, suffix] = parts;
            let namespace = Some(namespace?).filter(|path| path != "root" && path != "root/");
            if directory.contains("lease-count") && mount.as_ref().is_ok_and(String::is_empty) {
                body["count_tokens"] = true.into();
            }
            body["path"] = json!(namespace.unwrap_or_default() + &mount? + &suffix?);
            fit_intervals(&source, &mut body);
            root.write_object(&format!("sys/{directory}{name}"), &body)
        })?;
    }
    Ok(())
}

/// A refused quota would limit nothing, so long intervals are shortened.
fn fit_intervals(source: &View, quota: &mut Value) {
    for (name, rates) in
        [("interval", &["rate", "secondary_rate"][..]), ("block_interval", &[][..])]
    {
        let max = f64::from(INTERVAL_SECONDS_MAX);
        let Some(seconds) = quota[name].as_f64().filter(|seconds| *seconds > max) else { continue };
        quota[name] = INTERVAL_SECONDS_MAX.into();
        source.note(&format!("imported with {name} lowered to 30 days; check its rate"));
        for rate in rates {
            if let Some(count) = quota[rate].as_f64().filter(|count| *count > 1.0) {
                quota[rate] = (count * max / seconds).floor().max(1.0).into();
            }
        }
    }
}

fn import_cors(root: &Namespace, cors: &Fields) -> Result {
    if !cors.is_set("enabled") {
        return Err(Error::Discarded("disabled settings"));
    }
    let mut headers: Vec<String> = cors.get("allowed_headers")?;
    headers.retain(|header| !STANDARD_HEADERS.contains(&header.as_str()));
    let origins: Vec<String> = cors.get("allowed_origins")?;
    root.write("sys/config/cors", &json!({"allowed_origins": origins, "allowed_headers": headers}))
}

fn import_autopilot(root: &Namespace) -> Result {
    let source = root.source.mounted("core/raft/", "sys/storage/raft/");
    source.one("autopilot/configuration", |config| {
        let mut body = config.body(AUTOPILOT)?;
        // 0 is unset, 1 is true, and 2 is false.
        let cleanup: u8 = config.get("cleanup_dead_servers_value")?;
        body["cleanup_dead_servers"] = json!(config.flag("cleanup_dead_servers")? || cleanup == 1);
        root.write("sys/storage/raft/autopilot/configuration", &body)
    })
}

fn import_rotation(root: &Namespace, source: &View, rotation: Rotation) -> Result {
    let Rotation { disabled, max_operations, interval } = rotation;
    let mut body = json!({"enabled": !disabled, "interval": interval / 1_000_000_000});
    if (1..VAULT_OPERATIONS_MAX).contains(&max_operations) {
        body["max_operations"] = max_operations.into();
    } else if !disabled && interval == 0 {
        return Ok(());
    }
    source.object("rotate/config", || root.write("sys/rotate/config", &body)).map(drop)
}

const QUOTAS: &[Rule] = &[
    Rule::Flags(&["enable_rate_limit_audit_logging", "enable_rate_limit_response_headers"]),
    Rule::Same(&["rate_limit_exempt_paths", "absolute_rate_limit_exempt_paths"]),
];
const QUOTA: &[Rule] = &[
    Rule::NonZero(&["role"]),
    Rule::Same(&["inheritable"]),
    Rule::Ignored(&["id", "type", "name"]),
];
const RATE_LIMIT: &[Rule] = &[
    Rule::NonZero(&["rate", "group_by", "secondary_rate"]),
    Rule::Nanoseconds(&["interval", "block_interval"]),
];
const LEASES: &[Rule] = &[Rule::Same(&["max_leases"])];
const AUTOPILOT: &[Rule] = &[Rule::NonZero(&[
    "dead_server_last_contact_threshold",
    "disable_upgrade_migration",
    "last_contact_threshold",
    "max_trailing_logs",
    "min_quorum",
    "server_stabilization_time",
])];

const INTERVAL_SECONDS_MAX: u32 = 30 * 24 * 3600;

/// Vault's default, which is also its limit.
const VAULT_OPERATIONS_MAX: u64 = 3_865_470_566;
