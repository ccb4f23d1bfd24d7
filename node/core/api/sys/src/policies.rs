//! `sys/policies/acl` and its legacy alias `sys/policy`.

use std::collections::BTreeMap;

use conclave_kernel::endpoint::Context;
use conclave_kernel::internal::activity::{self, Event};
use conclave_kernel::policy_store::{
    self, DEFAULT_POLICY, NAME_BYTES_MAX, PolicyRecord, ROOT_POLICY, WRAPPING_POLICY,
};
use conclave_kernel::wall_time::WallTime;
use conclave_kernel::{Error, ErrorCode, Response};
use conclave_mount::fields::{Boolean, DurationMs, Object, present};
use conclave_policy::{Policy, TEXT_BYTES_MAX};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::policy_versions::History;
use crate::trash;

/// The total size of the policies in one response.
const DETAILS_BYTES_MAX: usize = 8 << 20;

pub(crate) fn list(cx: &mut Context<'_>) -> Result<Response, Error> {
    activity::count(cx.kernel, Event::PolicyListing);
    let keys = policy_store::names(cx.tx)?;
    Response::json(&json!({"keys": keys}))
}

/// Older clients expect `policies`.
pub(crate) fn list_legacy(cx: &mut Context<'_>) -> Result<Response, Error> {
    activity::count(cx.kernel, Event::PolicyListing);
    let keys = policy_store::names(cx.tx)?;
    Response::json(&json!({"keys": keys, "policies": keys}))
}

pub(crate) fn list_detailed(cx: &mut Context<'_>) -> Result<Response, Error> {
    activity::count(cx.kernel, Event::PolicyListing);
    let keys = policy_store::names(cx.tx)?;
    let (mut views, mut bytes) = (BTreeMap::new(), 0);
    for name in &keys {
        let record = match name.as_str() {
            ROOT_POLICY => Some(PolicyRecord::default()),
            _ => policy_store::load(cx.tx, name, cx.call.now_ms)?,
        };
        let Some(record) = record else { continue };
        bytes += record.text.len();
        if bytes > DETAILS_BYTES_MAX {
            return Err(Error::invalid(format!(
                "the policies total more than {DETAILS_BYTES_MAX} bytes; list their names and \
                 read them individually"
            )));
        }
        let wall = cx.kernel.wall_time(cx.call.now_ms);
        views.insert(name.as_str(), View::new(name, "policy", &record, wall).0);
    }
    let keys: Vec<_> = views.keys().collect();
    Response::json(&json!({"keys": keys, "key_info": views}))
}

pub(crate) fn read(cx: &mut Context<'_>) -> Result<Response, Error> {
    show(cx, "policy")
}

/// Older clients expect `rules`.
pub(crate) fn read_legacy(cx: &mut Context<'_>) -> Result<Response, Error> {
    show(cx, "rules")
}

fn show(cx: &mut Context<'_>, field: &str) -> Result<Response, Error> {
    activity::count(cx.kernel, Event::PolicyRead);
    let name = cx.name().to_owned();
    if name == ROOT_POLICY {
        return Response::json(&json!({"name": name, field: ""}));
    }
    let record = policy_store::load(cx.tx, &name, cx.call.now_ms)?.ok_or_else(Error::not_found)?;
    Response::json(&View::new(&name, field, &record, cx.kernel.wall_time(cx.call.now_ms)).0)
}

struct View(Value);

impl View {
    fn new(name: &str, field: &str, record: &PolicyRecord, wall: WallTime) -> Self {
        let mut view = json!({
            "name": name,
            field: record.text,
            "version": record.version,
            "cas_required": record.cas_required,
        });
        if record.modified_ms > 0 {
            view["modified"] = wall.format(record.modified_ms).into();
        }
        if record.expires_ms > 0 {
            view["expiration"] = wall.format(record.expires_ms).into();
        }
        Self(view)
    }
}

/// Replaces the policy. Omitted fields take their defaults.
pub(crate) fn write(cx: &mut Context<'_>) -> Result<Response, Error> {
    change(cx, |_| Ok(PolicyRecord::default()))
}

pub(crate) fn patch(cx: &mut Context<'_>) -> Result<Response, Error> {
    change(cx, |known| known.ok_or_else(Error::not_found))
}

fn change(
    cx: &mut Context<'_>,
    base: fn(Option<PolicyRecord>) -> Result<PolicyRecord, Error>,
) -> Result<Response, Error> {
    let name = mutable_name(cx, "update")?;
    let Object(mut body) = cx.request.parse::<Object<Body>>()?;
    // On the current path, `rules` would bypass parameter constraints on `policy`.
    body.rules = body.rules.filter(|_| cx.route.pattern.starts_with("sys/policy/"));
    let now_ms = cx.call.now_ms;
    let known = policy_store::load(cx.tx, &name, now_ms)?;
    body.check_version(known.as_ref())?;
    let base = base(known)?;
    let text = if body.has_text() || base.text.is_empty() { body.text()? } else { base.text };
    let parsed = Policy::parse(&name, &text).map_err(|error| Error::invalid(error.to_string()))?;
    if parsed.has_conditions() {
        cx.kernel.require_feature_level(1, "usage conditions")?;
    }
    let record = PolicyRecord {
        text,
        modified_ms: now_ms,
        version: 0,
        cas_required: body.cas_required.map_or(base.cas_required, |Boolean(required)| required),
        expires_ms: body.expires_ms(cx.kernel.wall_time(now_ms))?.unwrap_or(base.expires_ms),
        covers_later_namespaces: true,
    };
    History::record(cx, &name)?;
    policy_store::put(cx.tx, &name, record, &parsed)?;
    activity::count_on_commit(cx.kernel, cx.call, &[Event::PolicyWrite]);
    Ok(Response::empty())
}

pub(crate) fn lint(cx: &mut Context<'_>, body: LintBody) -> Result<Response, Error> {
    let LintBody { policy, rules } = body;
    let text = text(policy.as_ref().or(rules.as_ref()))?;
    let policy =
        Policy::parse("policy", &text).map_err(|error| Error::invalid(error.to_string()))?;
    Response::json(&json!({"doubts": crate::policy_lint::doubts(cx, &policy)?}))
}

pub(crate) fn delete(cx: &mut Context<'_>) -> Result<Response, Error> {
    let name = mutable_name(cx, "delete")?;
    if name == DEFAULT_POLICY {
        return Err(Error::invalid("cannot delete \"default\" policy"));
    }
    let response = trash::policy::keep(cx, &name)?;
    activity::count_on_commit(cx.kernel, cx.call, &[Event::PolicyDeletion]);
    policy_store::delete(cx.tx, &name).map(|()| response)
}

/// The policy name in the path, unless it is invalid or immutable.
fn mutable_name(cx: &Context<'_>, verb: &str) -> Result<String, Error> {
    check_mutable(cx.name(), verb).map(|()| cx.name().to_owned())
}

/// Validates a policy as a write does, and returns its decoded text and its rules.
pub fn parse_policy(name: &str, sent: &str) -> Result<(String, Policy), Error> {
    conclave_mount::path::check(name)
        .map_err(|rule| Error::invalid(format!("'name' is invalid: {rule}")))?;
    check_mutable(name, "update")?;
    let text = text(Some(&sent.to_owned()))?;
    let parsed = Policy::parse(name, &text).map_err(|error| Error::invalid(error.to_string()))?;
    Ok((text, parsed))
}

fn check_mutable(name: &str, verb: &str) -> Result<(), Error> {
    if [ROOT_POLICY, WRAPPING_POLICY].contains(&name) {
        return Err(Error::invalid(format!("cannot {verb} {name:?} policy")));
    }
    if !policy_store::is_name(name) {
        return Err(Error::invalid(format!(
            "the policy name is too long (the limit is {NAME_BYTES_MAX} bytes) or has too many \
             slashes"
        )));
    }
    Ok(())
}

fn text(text: Option<&String>) -> Result<String, Error> {
    let text = text
        .filter(|text| !text.trim().is_empty())
        .ok_or_else(|| Error::invalid("'policy' parameter not supplied or empty"))?;
    if text.len() > TEXT_BYTES_MAX {
        return Err(Error::invalid(format!(
            "a policy may have at most {TEXT_BYTES_MAX} bytes; split it into several"
        )));
    }
    Ok(decode(text.clone()))
}

/// Clients may send the text in Base64.
pub(crate) fn decode(text: String) -> String {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;

    let decoded = STANDARD.decode(text.trim()).ok();
    decoded.and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or(text)
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct LintBody {
    /// The policy in HCL or JSON, optionally base64-encoded.
    policy: Option<String>,
    /// Deprecated alias of `policy`.
    rules: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct Body {
    /// The policy in HCL or JSON, optionally base64-encoded.
    policy: Option<String>,
    /// Deprecated alias of `policy`, at `sys/policy/` only.
    rules: Option<String>,
    /// Expiry time, such as 2030-01-02T15:04:05Z. In a patch, `null` removes it.
    #[serde(default, deserialize_with = "present")]
    expiration: Option<Nullable<String>>,
    /// Time until the policy expires, instead of `expiration`.
    ttl: Option<DurationMs>,
    /// Check-and-set: the expected current version, or -1 if the policy must not exist.
    #[schemars(with = "Option<i64>")]
    cas: Option<Value>,
    /// Require `cas` on this and later writes.
    // `null` counts as omitted, or it would bypass a rule that denies `false`.
    cas_required: Option<Boolean>,
}

/// In a patch, `null` removes the stored value (RFC 7396).
type Nullable<T> = Option<T>;

impl Body {
    fn has_text(&self) -> bool {
        self.policy.is_some() || self.rules.is_some()
    }

    fn text(&self) -> Result<String, Error> {
        text(self.policy.iter().chain(&self.rules).find(|text| !text.is_empty()))
    }

    /// Enforces check-and-set, if the request or the stored policy requires it.
    fn check_version(&self, known: Option<&PolicyRecord>) -> Result<(), Error> {
        let is_required = matches!(self.cas_required, Some(Boolean(true)))
            || known.is_some_and(|known| known.cas_required);
        let Some(cas) = &self.cas else {
            return match is_required {
                true => Err(cas_mismatch("check-and-set parameter required for this call")),
                false => Ok(()),
            };
        };
        let number = cas.as_i64().or_else(|| cas.as_str()?.parse().ok());
        let number = number.ok_or_else(|| Error::invalid("'cas' must be a whole number"))?;
        let version = known.map_or(Some(-1), |known| i64::try_from(known.version).ok());
        match version == Some(number) {
            true => Ok(()),
            false => Err(cas_mismatch("check-and-set parameter did not match the current version")),
        }
    }

    /// The expiry time: 0 for never, `None` if unspecified.
    fn expires_ms(&self, wall: WallTime) -> Result<Option<u64>, Error> {
        let now_ms = wall.cluster_ms;
        let end_ms = match (&self.expiration, self.ttl) {
            (Some(Some(_)), Some(_)) => {
                return Err(Error::invalid("specify only one of 'expiration' and 'ttl'"));
            }
            (Some(Some(time)), None) => {
                let time = time.parse::<jiff::Timestamp>().ok();
                let time = time.and_then(|time| u64::try_from(time.as_millisecond()).ok());
                time.map(|wall_ms| wall.cluster_ms_of(wall_ms)).ok_or_else(|| {
                    Error::invalid("'expiration' must be a time like 2030-01-02T15:04:05Z")
                })?
            }
            (_, Some(DurationMs(ttl_ms))) => now_ms.saturating_add(ttl_ms),
            (Some(None), None) => return Ok(Some(0)),
            (None, None) => return Ok(None),
        };
        match end_ms > now_ms {
            true => Ok(Some(end_ms)),
            false => Err(Error::invalid("a policy's expiration must be in the future")),
        }
    }
}

fn cas_mismatch(message: &str) -> Error {
    Error::new(ErrorCode::CasMismatch, message)
}
