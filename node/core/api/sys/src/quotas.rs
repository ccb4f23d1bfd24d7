//! `sys/quotas`: rate limit quotas.

use conclave_kernel::endpoint::Context;
use conclave_kernel::quotas::{
    EXEMPT_PATHS_MAX, Fallback, QUOTAS_MAX, QuotaChanges, RateQuota, RateQuotas, TEXT_BYTES_MAX,
};
use conclave_kernel::{Error, Response};
use conclave_mount::fields::{Boolean, DurationMs, StringList, present};
use conclave_mount::names;
use conclave_mount::path::is_plain;
use conclave_policy::fold::fold_name;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::quota_path;
use crate::trash::quotas::SavedQuotas;

/// Requests in an interval.
const RATE_MAX: f64 = 1e9;
const INTERVAL_MS_DEFAULT: u64 = 1000;
/// Each value of `group_by`, whether it counts by entity, and whether other requests share a counter.
const GROUPINGS: [(&str, bool, bool); 4] = [
    ("ip", false, false),
    ("none", false, true),
    ("entity_then_ip", true, false),
    ("entity_then_none", true, true),
];
/// Limits both `interval` and `block_interval`.
const INTERVAL_MS_MAX: u64 = 30 * 24 * 3600 * 1000;
/// The feature level at which quotas can count tokens and exclude child namespaces.
const FEATURE_LEVEL: u32 = 6;

pub(crate) fn list(cx: &mut Context<'_>) -> Result<Response, Error> {
    let table = RateQuotas::load(cx.tx)?;
    if table.quotas.is_empty() {
        return Err(Error::not_found());
    }
    let keys: Vec<&str> = table.quotas.iter().map(|quota| quota.name.as_str()).collect();
    Response::json(&json!({"keys": keys}))
}

pub(crate) fn read(cx: &mut Context<'_>) -> Result<Response, Error> {
    let table = RateQuotas::load(cx.tx)?;
    let quota = table.quotas.iter().find(|quota| quota.name == cx.name());
    let quota = quota.ok_or_else(Error::not_found)?;
    let fallback = quota.fallback;
    let grouping =
        GROUPINGS.iter().find(|known| (known.1, known.2) == (quota.by_entity, fallback.is_shared));
    Response::json(&json!({
        "block_interval": quota.block_ms / 1000,
        "group_by": grouping.map(|grouping| grouping.0),
        "inheritable": quota.inheritable,
        "interval": quota.interval_ms / 1000,
        "name": quota.name,
        "path": quota.path,
        "rate": quota.rate,
        "role": quota.role,
        "secondary_rate": if quota.by_entity && fallback.rate == 0.0 { quota.rate } else { fallback.rate },
        "type": "rate-limit",
    }))
}

/// Replaces the quota. Omitted fields take their defaults.
pub(crate) fn write(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    let quota = body.into_quota(cx)?;
    let mut table = RateQuotas::load(cx.tx)?;
    names::check(&quota.name, table.quotas.iter().any(|other| other.name == quota.name))?;
    let role = fold_name(&quota.role);
    let is_like = |other: &&RateQuota| other.path == quota.path && fold_name(&other.role) == role;
    let mut others = table.quotas.iter().filter(|other| other.name != quota.name);
    if let Some(other) = others.find(is_like) {
        return Err(Error::invalid(format!(
            "quota rule with similar properties exists under the name {:?}; update that one",
            other.name
        )));
    }
    table.quotas.retain(|other| other.name != quota.name);
    if table.quotas.len() >= QUOTAS_MAX {
        return Err(Error::invalid(format!("at most {QUOTAS_MAX} quotas are allowed")));
    }
    let at = table.quotas.partition_point(|other| other.name < quota.name);
    table.quotas.insert(at, quota);
    QuotaChanges::note(cx.kernel, cx.tx, &cx.request.path)?;
    table.store(cx.tx)?;
    Ok(Response::empty())
}

/// Succeeds even if it does not exist.
pub(crate) fn delete(cx: &mut Context<'_>) -> Result<Response, Error> {
    let mut table = RateQuotas::load(cx.tx)?;
    let deleted: Vec<_> = table.quotas.extract_if(.., |quota| quota.name == cx.name()).collect();
    names::check(cx.name(), !deleted.is_empty())?;
    if !deleted.is_empty() {
        table.store(cx.tx)?;
    }
    SavedQuotas::new(deleted, Vec::new()).discard(cx)
}

pub(crate) fn read_config(cx: &mut Context<'_>) -> Result<Response, Error> {
    let table = RateQuotas::load(cx.tx)?;
    Response::json(&json!({
        "absolute_rate_limit_exempt_paths": table.absolute_exempt_paths,
        "enable_rate_limit_audit_logging": table.audits_refusals,
        "enable_rate_limit_response_headers": table.shows_headers,
        "rate_limit_exempt_paths": table.exempt_paths(),
    }))
}

pub(crate) fn write_config(cx: &mut Context<'_>, body: ConfigBody) -> Result<Response, Error> {
    let mut table = RateQuotas::load(cx.tx)?;
    if let Some(Boolean(audits)) = body.enable_rate_limit_audit_logging {
        table.audits_refusals = audits;
    }
    if let Some(Boolean(shows)) = body.enable_rate_limit_response_headers {
        table.shows_headers = shows;
    }
    if let Some(StringList(paths)) = body.rate_limit_exempt_paths {
        table.exempt_paths = Some(check_exempt("rate_limit_exempt_paths", paths)?);
    }
    if let Some(StringList(paths)) = body.absolute_rate_limit_exempt_paths {
        table.absolute_exempt_paths = check_exempt("absolute_rate_limit_exempt_paths", paths)?;
    }
    table.store(cx.tx)?;
    Ok(Response::empty())
}

fn check_exempt(field: &str, paths: Vec<String>) -> Result<Vec<String>, Error> {
    let too_long = paths.iter().any(|path| path.len() > TEXT_BYTES_MAX || !is_plain(path));
    if paths.len() > EXEMPT_PATHS_MAX || too_long {
        return Err(Error::invalid(format!(
            "'{field}' may have at most {EXEMPT_PATHS_MAX} paths of {TEXT_BYTES_MAX} bytes"
        )));
    }
    Ok(paths)
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct ConfigBody {
    /// Record rate-limited requests in the audit log.
    enable_rate_limit_audit_logging: Option<Boolean>,
    /// Add rate limit headers to responses.
    enable_rate_limit_response_headers: Option<Boolean>,
    /// Paths that are exempt from rate limits.
    #[serde(default, deserialize_with = "present")]
    rate_limit_exempt_paths: Option<StringList>,
    /// More exempt paths, which start at the root namespace.
    absolute_rate_limit_exempt_paths: Option<StringList>,
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct Body {
    /// Maximum number of requests per interval.
    #[serde(default, deserialize_with = "present")]
    #[schemars(with = "f64", !default)]
    rate: Option<Value>,
    /// The interval. Defaults to one second.
    interval: Option<DurationMs>,
    /// How long a client is blocked after it exceeds the rate.
    block_interval: Option<DurationMs>,
    /// The mount or path that the quota covers. Empty covers everything.
    path: Option<String>,
    /// Apply the quota only to logins with this role.
    role: Option<String>,
    /// Whether a namespace's quota covers its child namespaces.
    inheritable: Option<Boolean>,
    /// How clients are counted: `ip`, `none`, `entity_then_ip` or `entity_then_none`.
    group_by: Option<String>,
    /// The rate of requests without an entity, if clients are counted by entity. Defaults to `rate`.
    #[schemars(with = "Option<f64>")]
    secondary_rate: Option<Value>,
    /// `rate-limit`.
    #[serde(rename = "type")]
    kind: Option<String>,
}

impl Body {
    fn into_quota(self, cx: &mut Context<'_>) -> Result<RateQuota, Error> {
        let name = cx.name().to_owned();
        let (by_entity, fallback) = self.grouping()?;
        let rate = self.rate.as_ref().and_then(number);
        let rate = rate.filter(|rate| (f64::MIN_POSITIVE..=RATE_MAX).contains(rate));
        let rate =
            rate.ok_or_else(|| Error::invalid("'rate' is invalid; it must be greater than 0"))?;
        if !matches!(self.kind.as_deref(), None | Some("" | "rate-limit")) {
            return Err(Error::invalid("'type' must be 'rate-limit'"));
        }
        let ms = |requested: Option<DurationMs>| requested.map_or(0, |DurationMs(ms)| ms);
        let (interval_ms, block_ms) = (ms(self.interval), ms(self.block_interval));
        let interval_ms = if interval_ms == 0 { INTERVAL_MS_DEFAULT } else { interval_ms };
        if interval_ms.max(block_ms) > INTERVAL_MS_MAX {
            return Err(Error::invalid("an interval may be at most 30 days"));
        }
        let role = self.role.unwrap_or_default();
        let path = quota_path::canonical(
            cx.kernel,
            cx.tx,
            self.path.as_deref().unwrap_or_default(),
            &role,
        )?;
        if [&name, &role].iter().any(|text| text.len() > TEXT_BYTES_MAX || !is_plain(text)) {
            return Err(Error::invalid(format!(
                "a name may have at most {TEXT_BYTES_MAX} printable bytes"
            )));
        }
        let mut quota = RateQuota::default();
        quota.excludes_children = excludes_children(cx, self.inheritable, &path)?;
        quota.inheritable = is_namespace(cx, &path)? && !quota.excludes_children;
        (quota.name, quota.path, quota.role) = (name, path, role);
        (quota.rate, quota.interval_ms, quota.block_ms) = (rate, interval_ms, block_ms);
        (quota.by_entity, quota.fallback) = (by_entity, fallback);
        Ok(quota)
    }

    /// Whether the quota counts by entity, and how it counts other requests.
    fn grouping(&self) -> Result<(bool, Fallback), Error> {
        let name = self.group_by.as_deref().filter(|name| !name.is_empty()).unwrap_or("ip");
        let Some(&(_, by_entity, is_shared)) = GROUPINGS.iter().find(|known| known.0 == name)
        else {
            return Err(Error::invalid(
                "'group_by' must be ip, none, entity_then_ip or entity_then_none",
            ));
        };
        let rate = self.secondary_rate.as_ref().map_or(Some(0.0), number);
        let rate = rate.filter(|rate| (0.0..=RATE_MAX).contains(rate));
        let rate =
            rate.ok_or_else(|| Error::invalid("'secondary_rate' must be a positive number"))?;
        if rate > 0.0 && !by_entity {
            return Err(Error::invalid(
                "'secondary_rate' requires a 'group_by' that counts by entity",
            ));
        }
        let mut fallback = Fallback::default();
        (fallback.is_shared, fallback.rate) = (is_shared, rate);
        Ok((by_entity, fallback))
    }
}

/// Validates `inheritable`, and returns whether the quota covers a namespace without its children.
pub(crate) fn excludes_children(
    cx: &mut Context<'_>,
    inheritable: Option<Boolean>,
    path: &str,
) -> Result<bool, Error> {
    match (inheritable.map(|Boolean(inherits)| inherits), is_namespace(cx, path)?) {
        (Some(false), _) if path.is_empty() => {
            Err(Error::invalid("all global quotas must be inheritable; omit 'inheritable'"))
        }
        (Some(true), false) => {
            Err(Error::invalid("only namespace quotas can be configured as inheritable"))
        }
        (inherits, true) if !path.is_empty() => {
            vault_feature(cx, inherits.map(|inherits| !inherits), "exclude child namespaces")
        }
        _ => Ok(false),
    }
}

/// Whether a quota uses a feature that is the default in Vault, and that older nodes would ignore.
pub(crate) fn vault_feature(
    cx: &Context<'_>,
    requested: Option<bool>,
    action: &str,
) -> Result<bool, Error> {
    let is_available = cx.kernel.operator.feature_level() >= FEATURE_LEVEL;
    if requested == Some(true) && !is_available {
        return Err(Error::invalid(format!(
            "a quota can {action} only after all nodes are upgraded to version 0.3.0"
        )));
    }
    Ok(requested.unwrap_or(is_available && cx.kernel.emulates_vault()))
}

/// `path` has a trailing slash, or is empty for the root.
pub(crate) fn is_namespace(cx: &mut Context<'_>, path: &str) -> Result<bool, Error> {
    Ok(path.is_empty() || cx.kernel.namespaces.at(cx.tx)?.get(path).is_some())
}

/// `5`, `0.5` or either as a string.
fn number(value: &Value) -> Option<f64> {
    match value {
        Value::Number(number) => number.as_f64(),
        Value::String(text) => text.trim().parse().ok(),
        _ => None,
    }
}
