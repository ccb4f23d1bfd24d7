//! The `ldap` auth method.
//!
//! ```text
//! config  user/NAME  group/NAME
//! ```

use serde_json::json;

use super::token_fields::role_body;
use crate::engines::ldap::DIRECTORY;
use crate::grants::Login;
use crate::providers::{required, with_root_settings};
use crate::{Error, Kind, Mount, Result, Rule};

pub(super) const KIND: Kind = Kind::new(import).with_login(login);

fn import(mount: &Mount) -> Result {
    let (source, mut keeps_case) = (&mount.source, false);
    source.one("config", |config| {
        let rules = [DIRECTORY, &[Rule::NonZero(&["password_policy", "rotation_url"])]].concat();
        let mut body = with_root_settings(config, role_body(config, &rules)?)?;
        // A configuration that is older than these settings keeps the old behaviour.
        let is_case_sensitive = config.optional("CaseSensitiveNames")?.unwrap_or(true);
        body["case_sensitive_names"] = json!(is_case_sensitive);
        body[PRE_111] = json!(config.optional(PRE_111)?.unwrap_or(true));
        keeps_case = mount.write_row("config", &body)? && is_case_sensitive;
        Ok(())
    })?;
    for (stored, directory, rules) in [("user/", "users", USER), ("group/", "groups", GROUP)] {
        source.each(stored, |name, mapping| {
            let path = format!("{directory}/{name}");
            source.report_as(&path);
            // Conclave would fold the name, and so grant policies that Vault does not.
            if !keeps_case && name != name.to_lowercase() {
                return Err(Error::manual(UNREACHABLE));
            }
            mount.write(&path, &mapping.body(rules)?)
        })?;
    }
    Ok(())
}

/// A renewal binds with the password again.
fn login(_: &Mount, login: &mut Login<'_>) -> Result {
    login.private = required(login.internal, "password")?.into();
    Ok(())
}

const PRE_111: &str = "use_pre111_group_cn_behavior";

const USER: &[Rule] = &[Rule::Lists(&["policies", "groups"])];
const GROUP: &[Rule] = &[Rule::Lists(&["policies"])];

const UNREACHABLE: &str = "not imported, because no login matches a name with upper-case letters \
                           unless case_sensitive_names is set; write it again if it should apply";
