//! The checks and their settings.

use std::time::Duration;

use serde_json::{Map, Value, json};

use super::survey::Status;
use crate::commands::pki::issuer::strings;
use crate::flags::{is_false, is_true};
use crate::{Failure, duration, output};

/// The settings of one enabled check.
pub(super) struct Settings {
    pub(super) check: &'static str,
    values: Value,
}

/// Each check with its default settings, in the order in which they run.
pub(super) fn defaults() -> [(&'static str, Value); 14] {
    let expiry = json!({
        "root_expiry_critical": "180d", "intermediate_expiry_critical": "30d",
        "root_expiry_warning": "365d", "intermediate_expiry_warning": "60d",
        "root_expiry_informational": "730d", "intermediate_expiry_informational": "180d",
    });
    let crl = json!({"crl_expiry_pct_critical": "95", "delta_crl_expiry_pct_critical": "95"});
    let tidy = json!({
        "interval_duration_critical": "7d", "interval_duration_warning": "2d",
        "pause_duration_critical": "1s", "pause_duration_warning": "200ms",
    });
    [
        ("ca_validity_period", expiry),
        ("crl_validity_period", crl),
        ("hardware_backed_root", json!({"enabled": false})),
        ("root_issued_leaves", json!({"certs_to_fetch": 100})),
        ("role_allows_localhost", json!({})),
        ("role_allows_glob_wildcards", json!({})),
        ("role_no_store_false", json!({"allowed_roles": []})),
        ("audit_visibility", json!({"ignored_parameters": []})),
        ("allow_if_modified_since", json!({})),
        ("enable_auto_tidy", tidy),
        ("tidy_last_run", json!({"last_run_critical": "7d", "last_run_warning": "2d"})),
        ("too_many_certs", json!({"count_critical": 250_000, "count_warning": 50_000})),
        ("enable_acme_issuance", json!({})),
        ("allow_acme_headers", json!({})),
    ]
}

/// Applies a file to the defaults. Returns the enabled checks, and warnings about unknown names.
pub(super) fn resolve(
    mut overrides: Map<String, Value>,
    is_enabled_by_default: bool,
) -> Result<(Vec<Settings>, String), Failure> {
    let (mut enabled, mut unknown) = (Vec::new(), Vec::new());
    for (check, values) in defaults() {
        let mut settings = Settings { check, values };
        if settings.values["enabled"].is_null() {
            settings.values["enabled"] = is_enabled_by_default.into();
        }
        let Value::Object(changes) = overrides.remove(check).unwrap_or(json!({})) else {
            return Err(Failure::local(format!("{check} must be a JSON object")));
        };
        for (name, value) in changes {
            match settings.values.get_mut(&name) {
                Some(known) => *known = value,
                None => unknown.push(format!("{check}.{name}")),
            }
        }
        let flag = |text: &str| (is_true(text) || is_false(text)).then(|| is_true(text));
        if settings.parse("enabled", "true or false", flag)? {
            enabled.push(settings);
        }
    }
    let unknown = unknown.iter().chain(overrides.keys());
    Ok((enabled, unknown.map(|name| format!("warning: {name} is not a known setting\n")).collect()))
}

impl Settings {
    /// The most severe status whose duration `PREFIX_STATUS` satisfies `applies`, with that
    /// duration as it was written.
    pub(super) fn grade(
        &self,
        prefix: &str,
        applies: impl Fn(Duration) -> bool,
    ) -> Result<Option<(Status, String)>, Failure> {
        let mut worst = None;
        for status in [Status::Informational, Status::Warning, Status::Critical] {
            let name = format!("{prefix}_{}", status.name());
            if let Some(limit) = self.values.get(&name)
                && applies(self.parse(&name, "a duration", duration::parse)?)
            {
                worst = Some((status, output::plain(limit)));
            }
        }
        Ok(worst)
    }

    pub(super) fn number(&self, name: &str, most: u64) -> Result<u64, Failure> {
        let number = |text: &str| text.parse().ok().filter(|number| (1..=most).contains(number));
        self.parse(name, &format!("an integer from 1 to {most}"), number)
    }

    pub(super) fn list(&self, name: &str) -> Result<Vec<String>, Failure> {
        let list = &self.values[name];
        self.parse(name, "a list", |_| (list.is_array() || list.is_null()).then(|| strings(list)))
    }

    fn parse<T>(
        &self,
        name: &str,
        expected: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Result<T, Failure> {
        parse(&output::plain(&self.values[name]))
            .ok_or_else(|| Failure::local(format!("{}.{name} must be {expected}", self.check)))
    }
}
