//! `sys/quotas/lease-count`: lease count quotas.

use conclave_kernel::endpoint::Context;
use conclave_kernel::leases::{LeaseQuota, LeaseQuotas};
use conclave_kernel::mounts::AUTH_PREFIX;
use conclave_kernel::quotas::{QUOTAS_MAX, QuotaChanges, TEXT_BYTES_MAX};
use conclave_kernel::{Error, Response};
use conclave_mount::fields::{Boolean, Integer};
use conclave_mount::names;
use conclave_mount::path::is_plain;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use crate::trash::quotas::SavedQuotas;
use crate::{quota_path, quotas};

pub(crate) fn list(cx: &mut Context<'_>) -> Result<Response, Error> {
    let table = LeaseQuotas::load(cx.tx)?;
    if table.quotas.is_empty() {
        return Err(Error::not_found());
    }
    let keys: Vec<&str> = table.quotas.iter().map(|quota| quota.name.as_str()).collect();
    Response::json(&json!({"keys": keys}))
}

pub(crate) fn read(cx: &mut Context<'_>) -> Result<Response, Error> {
    let table = LeaseQuotas::load(cx.tx)?;
    let quota = table.quotas.iter().find(|quota| quota.name == cx.name());
    let quota = quota.ok_or_else(Error::not_found)?;
    let with_slash = [quota.path.as_str(), "/"].concat();
    // A namespace or a mount is shown with its slash.
    let canonical = quota_path::canonical(cx.kernel, cx.tx, &quota.path, "")
        .ok()
        .filter(|path| *path == with_slash);
    Response::json(&json!({
        "counter": quota.count(cx.kernel, cx.tx, false)?,
        "inheritable": quota.path.is_empty() || quotas::is_namespace(cx, &with_slash)?,
        "max_leases": quota.leases_max,
        "name": quota.name,
        "path": canonical.as_ref().unwrap_or(&quota.path),
        "role": "",
        "type": "lease-count",
    }))
}

/// Replaces the quota. Omitted fields take their defaults.
pub(crate) fn write(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    let name = cx.name().to_owned();
    if name.len() > TEXT_BYTES_MAX || !is_plain(&name) {
        return Err(Error::invalid("the name is too long or not printable; choose a shorter one"));
    }
    let Some(Integer(leases_max @ 1..)) = body.max_leases else {
        return Err(Error::invalid("'max_leases' is invalid; it must be greater than 0"));
    };
    if body.role.is_some_and(|role| !role.is_empty()) {
        return Err(Error::invalid(
            "'role' is not supported: leases are counted by path, and tokens are not counted",
        ));
    }
    let path =
        quota_path::canonical(cx.kernel, cx.tx, body.path.as_deref().unwrap_or_default(), "")?;
    if path.ends_with('*') {
        return Err(Error::invalid("omit the '*': a lease quota covers everything below its path"));
    }
    let namespaces = cx.kernel.namespaces.at(cx.tx)?;
    if namespaces.split(&path).1.starts_with(AUTH_PREFIX) {
        return Err(Error::invalid(
            "lease quotas do not count tokens; limit logins with 'sys/quotas/rate-limit' and \
             short TTLs",
        ));
    }
    let covers_namespace = quotas::inheritable(cx, body.inheritable, &path)?;
    let quota = LeaseQuota { name, path: path.trim_end_matches('/').to_owned(), leases_max };
    let mut table = LeaseQuotas::load(cx.tx)?;
    names::check(&quota.name, table.quotas.iter().any(|other| other.name == quota.name))?;
    table.quotas.retain(|other| other.name != quota.name);
    if let Some(other) = table.quotas.iter().find(|other| other.path == quota.path) {
        return Err(Error::invalid(format!(
            "quota rule with similar properties exists under the name {:?}; update that one",
            other.name
        )));
    }
    if table.quotas.len() >= QUOTAS_MAX {
        return Err(Error::invalid(format!("at most {QUOTAS_MAX} quotas are allowed")));
    }
    let at = table.quotas.partition_point(|other| other.name < quota.name);
    table.quotas.insert(at, quota);
    QuotaChanges::note(cx.kernel, cx.tx, &cx.request.path)?;
    table.store(cx.tx)?;
    let warning = "this quota counts the leases of secrets engines; tokens are not counted";
    let warnings = if covers_namespace { vec![warning.to_owned()] } else { Vec::new() };
    Ok(Response { warnings, ..Response::empty() })
}

/// Succeeds even if it does not exist.
pub(crate) fn delete(cx: &mut Context<'_>) -> Result<Response, Error> {
    let mut table = LeaseQuotas::load(cx.tx)?;
    let deleted: Vec<_> = table.quotas.extract_if(.., |quota| quota.name == cx.name()).collect();
    names::check(cx.name(), !deleted.is_empty())?;
    if !deleted.is_empty() {
        table.store(cx.tx)?;
    }
    SavedQuotas::new(Vec::new(), deleted).discard(cx)
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct Body {
    /// Maximum number of leases.
    #[schemars(required)]
    max_leases: Option<Integer>,
    /// The namespace, mount or path that the quota covers. Empty covers everything.
    path: Option<String>,
    /// Must be empty: tokens are not counted.
    role: Option<String>,
    /// Whether the quota covers child namespaces. A namespace's quota always does.
    inheritable: Option<Boolean>,
}
