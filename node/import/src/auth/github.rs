//! The `github` auth method.

use conclave_github::import;

use super::token_fields::{repeat_legacy_names, role_body};
use crate::grants::Login;
use crate::{Error, Kind, Mount, Result, Rule};

pub(super) const KIND: Kind = Kind::new(import).with_login(login);

fn import(mount: &Mount) -> Result {
    let source = &mount.source;
    source.one("config", |config| {
        let mut body = role_body(config, CONFIG)?;
        repeat_legacy_names(config, &mut body);
        mount.store_object("config", &body, import::config)
    })?;
    source.each("struct/", |path, mapping| {
        source.report_as(path);
        let mut body = mapping.body(&[Rule::Same(&["key", "value"])])?;
        if let Some(names) = body["value"].as_str() {
            let names = Vec::from_iter(names.split(',').map(|it| mount.namespace.policy_name(it)));
            body["value"] = names.join(",").into();
        }
        mount.write(path, &body)
    })
}

/// A renewal sends the user's GitHub token again.
fn login(_: &Mount, login: &mut Login<'_>) -> Result {
    login.private = login.internal.text("token")?.into();
    if login.private.is_empty() {
        return Err(Error::manual("Vault did not keep its GitHub token; log in again"));
    }
    Ok(())
}

const CONFIG: &[Rule] = &[Rule::NonZero(&["base_url", "organization", "organization_id"])];
