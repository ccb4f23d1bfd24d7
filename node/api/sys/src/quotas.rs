//! `sys/quotas`: how often an address or identity may ask.

use conclave_barrier::NamespaceId;
use conclave_mount::fields::{DurationMs, Flag, Object, TextList, present};
use conclave_mount::{BodyFields, Kind, word};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::canonical::{fold_name, is_plain};
use crate::quotas::{
    EXEMPT_PATHS_MAX, PathList, QUOTAS_MAX, QuotaRecord, QuotaTable, TEXT_BYTES_MAX,
};
use crate::routes::Ask;
use crate::{Error, Response, routes};

/// Requests in an interval.
const RATE_MAX: f64 = 1e9;
const INTERVAL_MS_DEFAULT: u64 = 1000;
/// The ways to count.
const BY_ADDRESS: &str = "ip";
const BY_ENTITY: &str = "entity_then_ip";
/// Of an interval and of a block: 30 days.
const INTERVAL_MS_MAX: u64 = 30 * 24 * 3600 * 1000;

pub(super) fn list(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let table = QuotaTable::load(ask.tx)?;
    if table.quotas.is_empty() {
        return Err(Error::not_found());
    }
    let keys: Vec<&str> = table.quotas.iter().map(|quota| quota.name.as_str()).collect();
    Response::json(&json!({"keys": keys}))
}

pub(super) fn read(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let table = QuotaTable::load(ask.tx)?;
    let quota = table.quotas.iter().find(|quota| quota.name == ask.name());
    let quota = quota.ok_or_else(Error::not_found)?;
    Response::json(&json!({
        "block_interval": quota.block_ms / 1000,
        "group_by": if quota.by_entity { BY_ENTITY } else { BY_ADDRESS },
        "inheritable": quota.inheritable,
        "interval": quota.interval_ms / 1000,
        "name": quota.name,
        "path": quota.path,
        "rate": quota.rate,
        "role": quota.role,
        "type": "rate-limit",
    }))
}

/// Writes a quota whole: what the body does not name is the default.
pub(super) fn write(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let Object(body): Object<Body> = ask.request.parse()?;
    let quota = body.into_record(ask)?;
    let mut table = QuotaTable::load(ask.tx)?;
    let role = fold_name(&quota.role);
    let is_like = |other: &&QuotaRecord| other.path == quota.path && fold_name(&other.role) == role;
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
    table.store(ask.tx)?;
    Ok(Response::empty())
}

/// No error where it is not there.
pub(super) fn delete(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let mut table = QuotaTable::load(ask.tx)?;
    let before = table.quotas.len();
    table.quotas.retain(|quota| quota.name != ask.name());
    if table.quotas.len() < before {
        table.store(ask.tx)?;
    }
    Ok(Response::empty())
}

pub(super) fn read_config(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let table = QuotaTable::load(ask.tx)?;
    Response::json(&json!({
        "absolute_rate_limit_exempt_paths": [],
        "enable_rate_limit_audit_logging": table.audits_refusals,
        "enable_rate_limit_response_headers": table.shows_headers,
        "rate_limit_exempt_paths": table.exempt_paths(),
    }))
}

pub(super) fn write_config(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let Object(body): Object<ConfigBody> = ask.request.parse()?;
    let mut table = QuotaTable::load(ask.tx)?;
    if let Some(Flag(audits)) = body.enable_rate_limit_audit_logging {
        table.audits_refusals = audits;
    }
    if let Some(Flag(shows)) = body.enable_rate_limit_response_headers {
        table.shows_headers = shows;
    }
    if let Some(TextList(paths)) = body.rate_limit_exempt_paths {
        let too_long = paths.iter().any(|path| path.len() > TEXT_BYTES_MAX || !is_plain(path));
        if paths.len() > EXEMPT_PATHS_MAX || too_long {
            return Err(Error::invalid(format!(
                "'rate_limit_exempt_paths' may have at most {EXEMPT_PATHS_MAX} paths of \
                 {TEXT_BYTES_MAX} bytes"
            )));
        }
        table.exempt_paths = Some(PathList { paths });
    }
    table.store(ask.tx)?;
    Ok(Response::empty())
}

pub(super) const QUOTAS: BodyFields = BodyFields::of::<ConfigBody>(&[
    word("enable_rate_limit_audit_logging", "Record rate-limited requests in the audit log."),
    word("enable_rate_limit_response_headers", "Add rate limit headers to responses."),
    word("rate_limit_exempt_paths", "Paths that are exempt from rate limits."),
]);

#[derive(Deserialize)]
struct ConfigBody {
    enable_rate_limit_audit_logging: Option<Flag>,
    enable_rate_limit_response_headers: Option<Flag>,
    #[serde(default, deserialize_with = "present")]
    rate_limit_exempt_paths: Option<TextList>,
}

pub(super) const QUOTA: BodyFields = BodyFields::of::<Body>(&[
    word("rate", "Maximum number of requests per interval.").required().holds(Kind::Number),
    word("interval", "The interval. Defaults to one second."),
    word("block_interval", "How long a client is blocked after it exceeds the rate."),
    word("path", "The mount or path that the quota covers. Empty covers everything."),
    word("role", "Apply the quota only to logins with this role."),
    word(
        "inheritable",
        "Whether the quota covers child namespaces. A namespace's quota always does.",
    ),
    word("group_by", "How clients are counted: `ip` or `entity_then_ip`."),
    word("type", "`rate-limit`."),
]);

#[derive(Deserialize)]
struct Body {
    #[serde(default, deserialize_with = "present")]
    rate: Option<Value>,
    interval: Option<DurationMs>,
    block_interval: Option<DurationMs>,
    path: Option<String>,
    role: Option<String>,
    inheritable: Option<Flag>,
    group_by: Option<String>,
    #[serde(rename = "type")]
    kind: Option<String>,
}

impl Body {
    fn into_record(self, ask: &mut Ask<'_>) -> Result<QuotaRecord, Error> {
        let name = ask.name().to_owned();
        let rate = self.rate.as_ref().and_then(number);
        let rate = rate.filter(|rate| (f64::MIN_POSITIVE..=RATE_MAX).contains(rate));
        let rate =
            rate.ok_or_else(|| Error::invalid("'rate' is invalid; it must be greater than 0"))?;
        if !matches!(self.kind.as_deref(), None | Some("" | "rate-limit")) {
            return Err(Error::invalid("'type' must be 'rate-limit'"));
        }
        let by_entity = match self.group_by.as_deref() {
            None | Some("" | BY_ADDRESS) => false,
            Some(BY_ENTITY) => true,
            Some(_) => {
                return Err(Error::invalid(format!(
                    "'group_by' must be {BY_ADDRESS:?} or {BY_ENTITY:?}"
                )));
            }
        };
        let ms = |asked: Option<DurationMs>| asked.map_or(0, |DurationMs(ms)| ms);
        let (interval_ms, block_ms) = (ms(self.interval), ms(self.block_interval));
        let interval_ms = if interval_ms == 0 { INTERVAL_MS_DEFAULT } else { interval_ms };
        if interval_ms.max(block_ms) > INTERVAL_MS_MAX {
            return Err(Error::invalid("an interval may be at most 30 days"));
        }
        let role = self.role.unwrap_or_default();
        let path = path(ask, self.path.as_deref().unwrap_or_default(), &role)?;
        if [&name, &role].iter().any(|text| text.len() > TEXT_BYTES_MAX || !is_plain(text)) {
            return Err(Error::invalid(format!(
                "a name may have at most {TEXT_BYTES_MAX} printable bytes"
            )));
        }
        let inheritable = inheritable(ask, self.inheritable, &path)?;
        Ok(QuotaRecord { name, path, role, rate, interval_ms, block_ms, inheritable, by_entity })
    }
}

/// A quota of a namespace, or of everything, counts what is in the namespaces below, too; any other
/// stands for itself.
pub(super) fn inheritable(
    ask: &mut Ask<'_>,
    asked: Option<Flag>,
    path: &str,
) -> Result<bool, Error> {
    match (asked, is_namespace(ask, path)?) {
        (Some(Flag(false)), true) => Err(Error::invalid(
            "all global quotas must be inheritable, as must those of a namespace; omit \
             'inheritable'",
        )),
        (Some(Flag(true)), false) => {
            Err(Error::invalid("only namespace quotas can be configured as inheritable"))
        }
        (_, is_namespace) => Ok(is_namespace),
    }
}

/// Whether a path, with its slash, is that of a whole namespace; the root's is empty.
pub(super) fn is_namespace(ask: &mut Ask<'_>, path: &str) -> Result<bool, Error> {
    Ok(path.is_empty() || ask.core.namespaces.at(ask.tx)?.get(path).is_some())
}

/// The path in the one spelling in which requests are compared with it. It is a namespace or lies in a
/// mount, because a quota that counts nothing would go unnoticed.
pub(super) fn path(ask: &mut Ask<'_>, asked: &str, role: &str) -> Result<String, Error> {
    let invalid = || {
        Error::invalid(
            "invalid mount path; expected a mount or a path below one, optionally ending in '*'",
        )
    };
    let (stem, star) = match asked.strip_suffix('*') {
        Some(stem) => (stem, "*"),
        None => (asked.trim_end_matches('/'), ""),
    };
    if asked.is_empty() && role.is_empty() {
        return Ok(String::new());
    }
    let segments = stem.strip_suffix('/').unwrap_or(stem);
    if stem.len() > TEXT_BYTES_MAX || conclave_mount::path::check(segments).is_err() {
        return Err(invalid());
    }
    let (core, with_slash) = (ask.core, [stem, "/"].concat());
    let namespaces = core.namespaces.at(ask.tx)?;
    let (namespace, inside) = namespaces.split(&with_slash);
    if let Some(namespace) = namespace {
        core.enter(ask.tx, namespace.id()?)?;
    }
    let table = core.mounts.at(ask.tx)?;
    core.enter(ask.tx, NamespaceId::ROOT)?;
    let is_whole = inside.is_empty() || table.get(inside).is_some() || BUILT_IN.contains(&inside);
    let is_mount = star.is_empty() && is_whole;
    let is_auth = is_mount && table.get(inside).is_some_and(|mount| mount.is_auth());
    if !role.is_empty() && !is_auth {
        return Err(Error::invalid("a quota with a 'role' requires the path of an auth mount"));
    }
    if is_mount {
        return Ok(with_slash);
    }
    let inside = inside.strip_suffix('/').unwrap_or(inside);
    if table.find(inside).is_none() && !routes::is_own(inside) {
        return Err(invalid());
    }
    Ok([&core.fold_whole_path(stem), star].concat())
}

/// `5`, `0.5` or either as a string.
fn number(value: &Value) -> Option<f64> {
    match value {
        Value::Number(number) => number.as_f64(),
        Value::String(text) => text.trim().parse().ok(),
        _ => None,
    }
}

/// What is no mount and looks like one.
const BUILT_IN: [&str; 3] = ["sys/", "auth/token/", "identity/"];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Bench, code};
    use crate::{ErrorCode, Operation};

    #[test]
    fn a_quota_is_written_read_listed_and_deleted() {
        let bench = Bench::new();
        let list = || bench.call(Operation::List, "sys/quotas/rate-limit", &json!({}));
        assert_eq!(code(list()), ErrorCode::NotFound);
        let body = json!({"rate": "2.5", "interval": "1m", "block_interval": 10, "path": "secret"});
        bench.write("sys/quotas/rate-limit/a", &body).unwrap();
        bench.write("sys/quotas/rate-limit/0", &json!({"rate": 10})).unwrap();
        assert_eq!(list().unwrap(), json!({"keys": ["0", "a"]}));
        let read = bench.read("sys/quotas/rate-limit/a").unwrap();
        assert_eq!(
            read,
            json!({"block_interval": 10, "group_by": "ip", "inheritable": false, "interval": 60,
                   "name": "a", "path": "secret/", "rate": 2.5, "role": "", "type": "rate-limit"})
        );
        assert_eq!(bench.read("sys/quotas/rate-limit/0").unwrap()["inheritable"], true);
        let twice = bench.write("sys/quotas/rate-limit/b", &json!({"rate": 1, "path": "secret/"}));
        assert_eq!(code(twice), ErrorCode::InvalidRequest);
        bench.call(Operation::Delete, "sys/quotas/rate-limit/a", &json!({})).unwrap();
        bench.call(Operation::Delete, "sys/quotas/rate-limit/a", &json!({})).unwrap();
        assert_eq!(
            code(bench.call(Operation::Read, "sys/quotas/rate-limit/a", &json!({}))),
            ErrorCode::NotFound
        );
    }

    #[test]
    fn what_counts_nothing_or_cannot_be_counted_is_refused() {
        let bench = Bench::new();
        let bad = [
            json!({}),
            json!({"rate": 0}),
            json!({"rate": -1}),
            json!({"rate": "NaN"}),
            json!({"rate": "inf"}),
            json!({"rate": 1e10}),
            json!({"rate": [1]}),
            json!({"rate": null}),
            json!({"rate": 1, "path": "nowhere/"}),
            json!({"rate": 1, "path": "*"}),
            json!({"rate": 1, "path": "secret//x"}),
            json!({"rate": 1, "path": "secret/../x"}),
            json!({"rate": 1, "path": "secret/".to_owned() + &"x".repeat(300)}),
            json!({"rate": 1, "path": "secret/", "role": "r"}),
            json!({"rate": 1, "role": "r"}),
            json!({"rate": 1, "inheritable": false}),
            json!({"rate": 1, "path": "secret/", "inheritable": true}),
            json!({"rate": 1, "group_by": "none"}),
            json!({"rate": 1, "interval": "31d"}),
            json!({"rate": 1, "interval": -1}),
        ];
        for body in bad {
            let refused = bench.write("sys/quotas/rate-limit/a", &body);
            assert_eq!(code(refused), ErrorCode::InvalidRequest, "{body}");
        }
        let good = [
            "secret/data/x",
            "secret/data/*",
            "secret/da*",
            "secret/*/",
            "sys/",
            "sys/mounts",
            "auth/token",
        ];
        for path in good {
            bench.write("sys/quotas/rate-limit/a", &json!({"rate": 1, "path": path})).unwrap();
        }
        assert_eq!(bench.read("sys/quotas/rate-limit/a").unwrap()["path"], "auth/token/");
    }

    /// As Terraform sends it.
    #[test]
    fn a_quota_of_a_namespace_is_inheritable() {
        let bench = Bench::new();
        bench.write("sys/namespaces/team", &json!({})).unwrap();
        for kind in ["rate-limit", "lease-count"] {
            let (quota, field) = (format!("sys/quotas/{kind}/a"), "inheritable");
            let write = |path: &str, wanted: bool| {
                let body = json!({"rate": 1, "max_leases": 1, "path": path, field: wanted});
                bench.write(&quota, &body)
            };
            write("team/", true).unwrap();
            assert_eq!(bench.read(&quota).unwrap()[field], true);
            assert_eq!(code(write("team", false)), ErrorCode::InvalidRequest);
            assert_eq!(code(write("team/sys", true)), ErrorCode::InvalidRequest);
        }
    }

    #[test]
    fn the_configuration_keeps_what_is_not_named() {
        let bench = Bench::new();
        let config = bench.read("sys/quotas/config").unwrap();
        assert_eq!(config["rate_limit_exempt_paths"].as_array().unwrap().len(), 7);
        bench
            .write("sys/quotas/config", &json!({"rate_limit_exempt_paths": "sys/mounts, sys/in*"}))
            .unwrap();
        bench
            .write("sys/quotas/config", &json!({"enable_rate_limit_response_headers": "true"}))
            .unwrap();
        let config = bench.read("sys/quotas/config").unwrap();
        assert_eq!(config["rate_limit_exempt_paths"], json!(["sys/mounts", "sys/in*"]));
        assert_eq!(config["enable_rate_limit_response_headers"], true);
        bench.write("sys/quotas/config", &json!({"rate_limit_exempt_paths": []})).unwrap();
        assert_eq!(bench.read("sys/quotas/config").unwrap()["rate_limit_exempt_paths"], json!([]));
        let audit = json!({"enable_rate_limit_audit_logging": true});
        bench.write("sys/quotas/config", &audit).unwrap();
        assert_eq!(
            bench.read("sys/quotas/config").unwrap()["enable_rate_limit_audit_logging"],
            true
        );
    }
}
