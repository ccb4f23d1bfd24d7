//! Vault's audit devices, as the `audit` blocks that replace them.
//!
//! A device is never enabled, because a rehearsal would then write to Vault's own audit log.

use std::collections::BTreeMap;

use conclave_report::{Status, printable};
use serde_json::json;

use super::mounts::read_table;
use crate::journal::Journal;
use crate::{Cluster, Error, Fields, Result, View};

/// Reports the devices that the node's configuration lacks. Fails if it needs one and has none.
pub(crate) fn check(source: &View, journal: &Journal, cluster: &Cluster<'_>) -> Result {
    let mut blocks = Vec::new();
    for table in ["core/audit", "core/local-audit"] {
        source.scan(table, |rest, _| {
            for entry in read_table(source, &format!("{table}{rest}"))? {
                let device = Device::parse(&Fields::parse(entry.get().as_bytes(), None)?)?;
                if !cluster.audit_devices.contains(&device.path) {
                    source.note_at(&format!("sys/audit/{}", device.path), &device.advice());
                    blocks.push(device.block());
                }
            }
            Ok(())
        })?;
    }
    source.discard("audit/", "salts of audit devices");
    if cluster.requires_audit && cluster.audit_devices.is_empty() && !blocks.is_empty() {
        if !cluster.is_dry_run {
            let blocks = blocks.into_iter().flatten().map(|it| format!("\n  {}", printable(&it)));
            return Err(Error::Fatal(NO_DEVICE.to_owned() + &String::from_iter(blocks)));
        }
        journal.note_at("sys/audit", Status::Failed, NO_DEVICE);
    }
    Ok(())
}

struct Device {
    path: String,
    kind: String,
    options: BTreeMap<String, String>,
}

impl Device {
    fn parse(entry: &Fields) -> Result<Self> {
        let (path, kind) = (entry.text("path")?, entry.text("type")?);
        let mut options: BTreeMap<String, String> = entry.get("options")?;
        options.retain(|name, value| {
            !value.is_empty() && !NO_EFFECT.contains(&(name.as_str(), value.as_str()))
        });
        if kind == "file" {
            let alias = options.remove("path");
            let file = options.entry("file_path".into()).or_insert(alias.unwrap_or_default());
            if !["stdout", "/dev/stdout", "discard"].contains(&file.as_str()) {
                let name = path.trim_end_matches('/').replace('/', "-");
                *file = format!("/var/log/conclave/{name}.log");
            }
        }
        Ok(Self { path, kind, options })
    }

    fn advice(&self) -> String {
        let Some(block) = self.block() else {
            return format!("not imported: {UNKNOWN_TYPE}");
        };
        let names = self.options.keys().map(String::as_str);
        let omitted = match Vec::from_iter(names.filter(|name| !SHOWN.contains(name))).join(", ") {
            names if names.is_empty() => names,
            names => format!(" (without Vault's {names})"),
        };
        format!("not imported; add this block{omitted} to the configuration of every node: {block}")
    }

    /// The device in one line of HCL; `None` if Conclave lacks its type.
    fn block(&self) -> Option<String> {
        let Self { path, kind, options } = self;
        let shown = options.iter().filter(|(name, _)| SHOWN.contains(&name.as_str()));
        let shown = Vec::from_iter(shown.map(|(name, value)| format!("{name} = {}", json!(value))));
        let (name, shown) = (json!(path.trim_end_matches('/')), shown.join(" "));
        let is_known = ["file", "socket", "syslog"].contains(&kind.as_str());
        is_known.then(|| format!("audit \"{kind}\" {name} {{ options {{ {shown} }} }}"))
    }
}

/// The options that a block repeats. Not `prefix`, in which some log services expect their API key.
const SHOWN: [&str; 11] = [
    "address",
    "elide_list_responses",
    "facility",
    "fallback",
    "file_path",
    "filter",
    "hmac_accessor",
    "mode",
    "socket_type",
    "tag",
    "write_timeout",
];
const NO_EFFECT: [(&str, &str); 3] =
    [("format", "json"), ("log_raw", "false"), ("skip_test", "true")];

const NO_DEVICE: &str = "Vault has an audit log, and this node would serve without one; add an \
                         `audit` block to the configuration of every node, or pass --without-audit";
const UNKNOWN_TYPE: &str =
    "Conclave lacks this type of audit device; forward the records of a file or socket device";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Vault;

    #[test]
    fn the_report_has_a_block_for_each_device_but_no_prefix() {
        let device = |path, kind, options| json!({"path": path, "type": kind, "options": options});
        let socket = json!({"address": "logs:514", "prefix": "canary", "format": "json"});
        let mut vault = Vault::default();
        let entries = [
            device("a/b/", "file", json!({"path": "/var/log/vault.log", "mode": "0640"})),
            device("out/", "file", json!({"file_path": "stdout"})),
            device("siem/", "socket", socket),
            device("web/", "http", json!({"uri": "https://canary@logs"})),
        ];
        vault.put("core/audit", json!({"entries": entries}));
        vault.put("core/local-audit/1", device("syslog/", "syslog", json!(null)));
        let findings = vault.import().findings().join("\n");
        for expected in [
            r#"node: audit "file" "a/b" { options { file_path = "/var/log/conclave/a-b.log" mode = "0640" } }"#,
            r#"node: audit "file" "out" { options { file_path = "stdout" } }"#,
            "add this block (without Vault's prefix) to",
            r#"node: audit "socket" "siem" { options { address = "logs:514" } }"#,
            r#"node: audit "syslog" "syslog" {"#,
            "sys/audit/web/: not imported: Conclave lacks this type",
        ] {
            assert!(findings.contains(expected), "no {expected} in {findings}");
        }
        assert!(!findings.contains("canary"), "{findings}");
    }
}
