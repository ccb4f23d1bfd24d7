//! The directory that a request addresses, with its role and issuer.

use std::sync::Arc;

use conclave_mount::{Context, Raw};
use serde_json::json;

use super::config::{Config, NOT_REQUIRED};
use super::problem::{Kind, Outcome, Problem};
use super::request::json;
use crate::catalog::{Ca, Catalog};
use crate::role::Role;
use crate::routes::issuing_ca;

pub(super) struct Directory {
    pub(super) config: Config,
    /// Such as `roles/web/acme/`. Accounts and binding keys belong to one directory.
    pub(super) path: String,
    pub(super) role_name: String,
    pub(super) role: Arc<Role>,
    pub(super) ca: Ca,
    mount_url: String,
}

impl Directory {
    pub(super) fn of(cx: &mut Context<'_>) -> Outcome<Self> {
        let (config, catalog) = (Config::load(cx)?, Catalog::load(cx)?);
        let mount_url = catalog.record.cluster.path.trim_end_matches('/').to_owned();
        if !config.enabled || mount_url.is_empty() {
            return Err(Problem::not_found("ACME is not enabled on this mount").into());
        }
        let role_name = match cx.param("role") {
            "" => config.default_role()?.to_owned(),
            name => name.to_owned(),
        };
        let role = config.role(cx, &role_name)?;
        let ca = issuing_ca(cx, &role.issuer_ref)?;
        let is_allowed = config.allowed_issuers.iter().any(|one| {
            one == "*" || catalog.issuer(one).is_ok_and(|one| one.record.id == ca.issuer.record.id)
        });
        Kind::Malformed.unless(is_allowed, "the issuer is not in allowed_issuers")?;
        Ok(Self { config, path: path_of(cx), role_name, role, ca, mount_url })
    }

    pub(super) fn url(&self, resource: &str) -> String {
        format!("{}/{}{resource}", self.mount_url, self.path)
    }

    pub(super) fn request_url(&self, cx: &Context<'_>) -> String {
        format!("{}/{}", self.mount_url, cx.request.path)
    }
}

pub(super) fn path_of(cx: &Context<'_>) -> String {
    let part = |prefix: &str, parameter| match cx.param(parameter) {
        "" => String::new(),
        name => format!("{prefix}/{name}/"),
    };
    part("issuer", "issuer_ref") + &part("roles", "role") + "acme/"
}

pub(super) fn read(_: &mut Context<'_>, directory: &Directory) -> Outcome<Raw> {
    Ok(json(&json!({
        "newNonce": directory.url("new-nonce"),
        "newAccount": directory.url("new-account"),
        "newOrder": directory.url("new-order"),
        "revokeCert": directory.url("revoke-cert"),
        "keyChange": directory.url("key-change"),
        "meta": {"externalAccountRequired": directory.config.eab_policy != NOT_REQUIRED},
    })))
}
