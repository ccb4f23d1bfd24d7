//! `audit`: this node's audit devices, and whether the API may add more.
//!
//! ```text
//! audit "file" { options { file_path = "audit.log" } }            named after its type
//! audit "file" "to-disk" { options { file_path = "audit.log" } }  named by its label
//! audit_api_directory = "/var/log/conclave"
//! ```

use conclave_audit::sinks::{AuditConfig, DeviceConfig, RawDevice};

use crate::ConfigError;
use crate::section::Section;

pub(crate) fn read(
    root: &mut Section,
    warnings: &mut Vec<String>,
) -> Result<AuditConfig, ConfigError> {
    let mut devices: Vec<DeviceConfig> = Vec::new();
    for (kind, mut section) in root.labelled("audit")? {
        let named = match section.has_any(&["options", "path", "description"]) {
            true => vec![(kind.clone(), section)],
            false => section.into_labelled()?,
        };
        for (name, section) in named {
            let device = read_device(&kind, name, section, warnings)?;
            if devices.iter().any(|other| other.device.path == device.device.path) {
                return Err(root.invalid("audit", "devices with different names"));
            }
            if devices.iter().any(|other| other.shares_file_with(&device)) {
                return Err(root.invalid("audit", "devices that write to different files"));
            }
            devices.push(device);
        }
    }
    let api_unrestricted = root.boolean("unsafe_allow_api_audit_creation")?.unwrap_or(false);
    let api_prefix = root.boolean("allow_audit_log_prefixing")?.unwrap_or(false);
    if api_prefix && !api_unrestricted {
        let warning = "`allow_audit_log_prefixing` has no effect: \
                       `unsafe_allow_api_audit_creation` is not set";
        warnings.push(warning.to_owned());
    }
    let api_directory = root.path("audit_api_directory")?;
    Ok(AuditConfig { devices, api_directory, api_unrestricted, api_prefix })
}

fn read_device(
    kind: &str,
    name: String,
    mut section: Section,
    warnings: &mut Vec<String>,
) -> Result<DeviceConfig, ConfigError> {
    let raw = RawDevice {
        kind: kind.to_owned(),
        path: section.string("path")?.unwrap_or(name),
        description: section.string("description")?.unwrap_or_default(),
        options: section.values("options")?,
    };
    section.ignore("local", None, warnings);
    let location = section.location("options");
    let mut unknown = Vec::new();
    let device = DeviceConfig::new(raw, location.base(), &mut unknown)
        .map_err(|error| section.invalid(error.key, error.expected.replace("set it to ", "")))?;
    if location.is_strict() && !unknown.is_empty() {
        return Err(section.invalid("options", UNKNOWN_OPTION));
    }
    warnings.append(&mut unknown);
    section.finish(warnings)?;
    Ok(device)
}

const UNKNOWN_OPTION: &str = "options that this device type supports";

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::NodeConfig;
    use conclave_audit::sinks::Target;

    fn parse(audit: &str) -> Result<NodeConfig, ConfigError> {
        let text = format!(
            r#"{{"listener": {{"tcp": {{"address": "127.0.0.1:8200"}}}},
                "storage": {{"raft": {{"path": "data", "node_id": "node-1"}}}}, {audit}}}"#
        );
        NodeConfig::parse(&text, Path::new("/etc/conclave"))
    }

    #[test]
    fn devices_are_named_by_type_label_or_path() {
        let config = parse(
            r#""audit_api_directory": "api", "audit": [
                {"file": {"options": {"file_path": "a.log", "mode": "0640"}}},
                {"file": {"second": {"description": "d", "options": [{"path": "/b.log"}]}}},
                {"syslog": {"path": "logs", "options": {"facility": "LOCAL0"}}}]"#,
        )
        .expect("it is valid");
        assert_eq!(config.warnings, Vec::<String>::new());
        let AuditConfig { devices, api_directory, .. } = config.audit;
        assert_eq!(api_directory.as_deref(), Some(Path::new("/etc/conclave/api")));
        let names: Vec<_> = devices.iter().map(|device| device.device.path.as_str()).collect();
        assert_eq!(names, ["file/", "second/", "logs/"]);
        let path = std::path::PathBuf::from("/etc/conclave/a.log");
        assert_eq!(devices[0].target, Target::File { path, mode: 0o640 });
        assert_eq!(devices[1].device.description, "d");
    }

    #[test]
    fn by_default_there_are_no_devices_and_the_api_cannot_add_any() {
        assert_eq!(
            parse(r#""cluster_name": "c""#).expect("it is valid").audit,
            AuditConfig::default()
        );
    }

    #[test]
    fn invalid_devices_are_rejected_with_their_key() {
        let cases = [
            (r#"{"file": {"options": {}}}"#, "audit.file.file_path"),
            (r#"{"pipe": {"options": {}}}"#, "audit.pipe.type"),
            (r#"{"file": {"options": {"file_path": "a", "mode": "0777"}}}"#, "audit.file.mode"),
            (
                r#"{"file": {"a": {"options": {"file_path": "a", "sync": "x"}}}}"#,
                "audit.file.a.sync",
            ),
            (r#"{"file": "a.log"}"#, "audit.file"),
            (
                r#"[{"file": {"options": {"file_path": "a"}}}, {"file": {"options": {"file_path": "b"}}}]"#,
                "audit",
            ),
        ];
        for (audit, expected) in cases {
            let error = parse(&format!(r#""audit": {audit}"#)).expect_err(audit);
            let ConfigError::Wrong { key, .. } = error else { panic!("{audit}: {error}") };
            assert_eq!(key, expected, "{audit}");
        }
    }

    #[test]
    fn unknown_keys_and_options_cause_warnings() {
        let audit =
            r#""audit": {"file": {"colour": 1, "options": {"file_path": "a", "depth": 1}}}"#;
        let warnings = parse(audit).expect("it is valid").warnings;
        assert_eq!(
            warnings,
            [
                "unknown option `depth` of the audit device `file/` is ignored",
                "unknown key `audit.file.colour` is ignored",
            ]
        );
    }
}
