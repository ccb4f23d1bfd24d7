//! Settings that the request core applies: lease TTLs and user lockout.

use std::collections::BTreeMap;

use conclave_kernel::settings::{Settings, UserLockout};
use conclave_system::text::parse_boolean;

use crate::section::Section;
use crate::{ConfigError, Overrides};

pub(crate) fn read(
    root: &mut Section,
    overrides: &Overrides,
    warnings: &mut Vec<String>,
) -> Result<Settings, ConfigError> {
    let default_lease_ttl = root.duration("default_lease_ttl")?;
    let max_lease_ttl = root.duration("max_lease_ttl")?;
    if max_lease_ttl.is_some() && default_lease_ttl > max_lease_ttl {
        return Err(root.invalid("default_lease_ttl", "at most `max_lease_ttl`"));
    }
    let development = root.boolean("danger_development_mode")?.unwrap_or(false);
    if development {
        warnings
            .push("`danger_development_mode` is set: do not use this node in production".into());
    }
    Ok(Settings {
        default_lease_ttl: default_lease_ttl.unwrap_or_default(),
        max_lease_ttl: max_lease_ttl.unwrap_or_default(),
        user_lockout: read_lockout(root, overrides, warnings)?,
        development,
    })
}

fn read_lockout(
    root: &mut Section,
    overrides: &Overrides,
    warnings: &mut Vec<String>,
) -> Result<BTreeMap<String, UserLockout>, ConfigError> {
    let mut by_method = BTreeMap::new();
    for (method, mut section) in root.labelled("user_lockout")? {
        if !["all", "userpass", "approle", "ldap"].contains(&method.as_str()) {
            let reason = "the label must be \"all\", \"userpass\", \"approle\" or \"ldap\"";
            return Err(section.unsupported("", reason));
        }
        let lockout = UserLockout {
            threshold: section.limit("lockout_threshold", 1..=u64::from(u32::MAX))?,
            duration: section.duration("lockout_duration")?,
            counter_reset: section.duration("lockout_counter_reset")?,
            disabled: section.boolean("disable_lockout")?,
        };
        if method == "approle" && lockout.disabled != Some(true) {
            let key = section.key("");
            warnings.push(format!("`{key}` has no effect: AppRole has no lockout"));
        }
        section.finish(warnings)?;
        by_method.insert(method, lockout);
    }
    let variable = overrides.below("environment.").filter(|(key, ..)| *key == DISABLE).last();
    if variable.is_some_and(|(_, value, _)| parse_boolean(value) == Some(true)) {
        by_method.entry("all".to_owned()).or_default();
        by_method.values_mut().for_each(|lockout| lockout.disabled = Some(true));
    }
    Ok(by_method)
}

const DISABLE: &str = "disable_user_lockout";
