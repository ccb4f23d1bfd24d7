//! Parses policies in HCL or JSON.
//!
//! Unknown and duplicate keys are errors, so that a mistyped rule is never stored.

mod conditions;

use std::collections::BTreeSet;

use conclave_hcl::{Body, Element, Item, Value};
use conclave_mount::parse_duration;

use crate::TEXT_BYTES_MAX;
use crate::capability::Capability;
use crate::grant::Grant;
use crate::list_filter::ListFilter;
use crate::parameters::ParameterRules;
use crate::pattern::Pattern;
use crate::policy::{Policy, Position, ROOT, RULES_MAX, Rule, RulePath};
use crate::template::Template;

/// The maximum nesting of a value in `allowed_parameters` or `denied_parameters`.
const VALUE_DEPTH_MAX: usize = 32;

/// The maximum number of invalid keys reported in one error.
const INVALID_KEYS_MAX: usize = 16;

const RULE_KEYS: [&str; 14] = [
    "conditions",
    "control_group",
    "comment",
    "policy",
    "capabilities",
    "allowed_parameters",
    "denied_parameters",
    "required_parameters",
    "min_wrapping_ttl",
    "max_wrapping_ttl",
    "pagination_limit",
    "expiration",
    "list_scan_response_keys_filter_path",
    "subscribe_event_types",
];

/// An invalid policy. The message quotes the policy, which is not secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("failed to parse policy: {message}")]
pub struct PolicyError {
    message: String,
}

type Result<T> = std::result::Result<T, PolicyError>;

impl Policy {
    /// Parses the policy `name`. A `name` key in the document is ignored.
    ///
    /// # Errors
    /// The document is invalid; the error includes the position.
    pub fn parse(name: &str, text: &str) -> Result<Self> {
        if name == ROOT {
            return Err(error("the 'root' policy is reserved; choose another name"));
        }
        let body = conclave_hcl::parse(text).map_err(|cause| error(cause.to_string()))?;
        check_keys(&body.items.iter().collect::<Vec<_>>(), &["name", "path"])?;
        let mut all = Vec::new();
        for item in &body.items {
            match item.keys[0].text.as_str() {
                "path" => all.extend(stanzas(item)?),
                _ => drop(string(item)?),
            }
        }
        if all.len() > RULES_MAX {
            return Err(error(format!("it has more than {RULES_MAX} rules; split it")));
        }
        // Each block of a list is a rule with a copy of the path.
        if all.iter().map(|stanza| stanza.path.len()).sum::<usize>() > TEXT_BYTES_MAX {
            let message =
                format!("its rules' paths take more than {TEXT_BYTES_MAX} bytes; split it");
            return Err(error(message));
        }
        let rules = all.iter().map(rule).collect::<Result<_>>()?;
        Ok(Self { name: name.into(), rules })
    }
}

/// `path "a" { … }`, or its JSON equivalent.
struct Stanza<'a> {
    path: &'a str,
    position: Position,
    body: &'a Body,
}

/// The rules of a `path` item: one in HCL, and one per object member in JSON.
fn stanzas(item: &Item) -> Result<Vec<Stanza<'_>>> {
    match (item.keys.as_slice(), &item.value) {
        ([_, path], value) => {
            let body = |body| Stanza { path: &path.text, position: key_position(item), body };
            Ok(objects(value, key_position(item))?.into_iter().map(body).collect())
        }
        ([_], value) => {
            let mut found = Vec::new();
            for body in objects(value, key_position(item))? {
                for member in &body.items {
                    let [path] = member.keys.as_slice() else {
                        return Err(error_at("a path block takes one name", key_position(member)));
                    };
                    for body in objects(&member.value, key_position(member))? {
                        found.push(Stanza {
                            path: &path.text,
                            position: key_position(member),
                            body,
                        });
                    }
                }
            }
            Ok(found)
        }
        _ => Err(error_at("a path block takes one name: path \"NAME\" { … }", key_position(item))),
    }
}

fn objects(value: &Value, position: Position) -> Result<Vec<&Body>> {
    let invalid = || error_at("a path requires a block: path \"NAME\" { … }", position);
    match value {
        Value::Object(body) => Ok(vec![body]),
        Value::List(elements) => elements
            .iter()
            .map(|element| match &element.value {
                Value::Object(body) => Ok(body),
                _ => Err(invalid()),
            })
            .collect(),
        _ => Err(invalid()),
    }
}

fn rule(stanza: &Stanza<'_>) -> Result<Rule> {
    let (path, position) = (stanza.path, stanza.position);
    let within = |cause: PolicyError| error(format!("path {path:?}: {}", cause.message));
    let fields: Vec<&Item> = stanza.body.items.iter().collect();
    check_keys(&fields, &RULE_KEYS).map_err(within)?;
    let rule_path = match Template::new(path).map_err(|cause| within(error_at(cause, position)))? {
        Some(template) => RulePath::Template(template),
        None => {
            let pattern = Pattern::new(path).map_err(|cause| within(error_at(cause, position)))?;
            RulePath::Plain(pattern)
        }
    };
    let mut draft = Draft::default();
    for field in fields {
        draft.add_field(field).map_err(within)?;
    }
    let (grant, deny_hides_others) = draft.finish(position).map_err(within)?;
    let expires_ms = draft.expires_ms;
    Ok(Rule { path: rule_path, position, grant, deny_hides_others, expires_ms })
}

/// A partially parsed rule.
#[derive(Default)]
struct Draft {
    capabilities: Vec<Capability>,
    grant: Grant,
    expires_ms: Option<u64>,
}

impl Draft {
    fn add_field(&mut self, field: &Item) -> Result<()> {
        let grant = &mut self.grant;
        match field.keys[0].text.as_str() {
            "policy" => self.capabilities.extend(legacy_capabilities(field)?),
            "capabilities" => {
                for (name, position) in strings(field)? {
                    let capability = Capability::from_name(name);
                    self.capabilities.push(capability.ok_or_else(|| {
                        error_at(format!("invalid capability {name:?}"), position)
                    })?);
                }
            }
            "allowed_parameters" => grant.allowed = parameters(field)?,
            "denied_parameters" => grant.denied = parameters(field)?,
            "required_parameters" => {
                strings(field)?.into_iter().for_each(|(name, _)| grant.require(name));
            }
            "conditions" => grant.conditions.push(conditions::conditions(field)?.into()),
            "control_group" => grant.conditions.push(conditions::control_group(field)?.into()),
            "min_wrapping_ttl" => grant.wrap_ttl_ms_min = duration_ms(field)?,
            "max_wrapping_ttl" => grant.wrap_ttl_ms_max = duration_ms(field)?,
            "pagination_limit" => grant.page_max = integer(field)?,
            "expiration" => self.expires_ms = Some(time_ms(field)?),
            "list_scan_response_keys_filter_path" => {
                let filter = ListFilter::new(string(field)?);
                grant.list_filter = Some(filter.map_err(|cause| field_error(field, cause))?);
            }
            "subscribe_event_types" => {
                grant.event_types.extend(strings(field)?.into_iter().map(|(glob, _)| glob.into()));
            }
            _ => drop(string(field)?),
        }
        Ok(())
    }

    /// Returns the grant, and whether `deny` overrides other capabilities in it.
    fn finish(&mut self, position: Position) -> Result<(Grant, bool)> {
        let denies = self.capabilities.contains(&Capability::Deny);
        let hides = denies && self.capabilities.iter().any(|other| *other != Capability::Deny);
        let mut grant = std::mem::take(&mut self.grant);
        grant.capabilities = self.capabilities.drain(..).collect();
        if let (Some(min), Some(max)) = (grant.wrap_ttl_ms_min, grant.wrap_ttl_ms_max)
            && max < min
        {
            let rule = "max_wrapping_ttl cannot be less than min_wrapping_ttl";
            return Err(error_at(rule, position));
        }
        if denies && !grant.conditions.is_empty() {
            let rule = "a rule that denies cannot have conditions or a control_group";
            return Err(error_at(rule, position));
        }
        if denies {
            return Ok((Grant::deny(), hides));
        }
        if grant.list_filter.is_some() && !grant.capabilities.contains(Capability::List) {
            let rule = "list_scan_response_keys_filter_path needs to be used on a path with the \
                        list capability";
            return Err(error_at(rule, position));
        }
        Ok((grant, false))
    }
}

/// Expands the legacy `policy = "…"` form.
fn legacy_capabilities(field: &Item) -> Result<Vec<Capability>> {
    use Capability::{Create, Delete, Deny, List, Read, Sudo, Update};
    Ok(match string(field)? {
        "deny" => vec![Deny],
        "read" => vec![Read, List],
        "write" => vec![Create, Read, Update, Delete, List],
        "sudo" => vec![Create, Read, Update, Delete, List, Sudo],
        other => return Err(error_at(format!("invalid policy {other:?}"), key_position(field))),
    })
}

/// Parses `{ NAME = [VALUE, …] }`. Several such blocks are merged.
fn parameters(field: &Item) -> Result<ParameterRules> {
    let expected = "expected a block of lists; write { \"NAME\" = [] } to mean any value";
    let bodies =
        objects(&field.value, key_position(field)).map_err(|_| field_error(field, expected))?;
    let mut rules = ParameterRules::default();
    for item in bodies.iter().flat_map(|body| &body.items) {
        let ([name], Value::List(elements)) = (item.keys.as_slice(), &item.value) else {
            return Err(field_error(item, expected));
        };
        let values = elements.iter().map(|element| json(element, VALUE_DEPTH_MAX));
        rules.add(&name.text, &values.collect::<Result<Vec<_>>>()?);
    }
    Ok(rules)
}

fn json(element: &Element, depth: usize) -> Result<serde_json::Value> {
    let position = Position::from(element.position);
    if depth == 0 {
        return Err(error_at("a value is nested too deeply; flatten it", position));
    }
    json_value(&element.value, position, depth)
}

fn json_value(value: &Value, position: Position, depth: usize) -> Result<serde_json::Value> {
    Ok(match value {
        Value::String(text) => text.as_str().into(),
        Value::Bool(flag) => (*flag).into(),
        Value::Number(number) => {
            serde_json::Value::Number(serde_json::from_str(number.as_str()).map_err(|_| {
                error_at("a number is out of range; quote it as a string", position)
            })?)
        }
        Value::List(elements) => {
            elements.iter().map(|element| json(element, depth - 1)).collect::<Result<_>>()?
        }
        Value::Object(body) => {
            let mut map = serde_json::Map::new();
            for item in &body.items {
                let [key] = item.keys.as_slice() else {
                    return Err(error_at("a parameter takes one name", key_position(item)));
                };
                if depth == 1 {
                    return Err(error_at(
                        "a value is nested too deeply; flatten it",
                        key_position(item),
                    ));
                }
                map.insert(
                    key.text.clone(),
                    json_value(&item.value, key_position(item), depth - 1)?,
                );
            }
            map.into()
        }
    })
}

fn string(field: &Item) -> Result<&str> {
    match (&field.value, field.keys.as_slice()) {
        (Value::String(text), [_]) => Ok(text),
        _ => Err(field_error(field, "expected a string")),
    }
}

fn strings(field: &Item) -> Result<Vec<(&str, Position)>> {
    let invalid = || field_error(field, "expected a list of strings");
    let (Value::List(elements), [_]) = (&field.value, field.keys.as_slice()) else {
        return Err(invalid());
    };
    elements
        .iter()
        .map(|element| match &element.value {
            Value::String(text) => Ok((text.as_str(), element.position.into())),
            _ => Err(invalid()),
        })
        .collect()
}

/// An integer; `None` for 0, which sets no limit.
fn integer(field: &Item) -> Result<Option<u64>> {
    let text = match (&field.value, field.keys.as_slice()) {
        (Value::Number(number), [_]) => number.as_str(),
        (Value::String(text), [_]) => text,
        _ => "",
    };
    let number: u64 =
        text.parse().map_err(|_| field_error(field, "expected a non-negative integer"))?;
    Ok((number > 0).then_some(number))
}

/// Seconds, or a duration such as `1h30m`; `None` for 0, which sets no bound.
fn duration_ms(field: &Item) -> Result<Option<u64>> {
    let text = match (&field.value, field.keys.as_slice()) {
        (Value::Number(number), [_]) => number.as_str(),
        (Value::String(text), [_]) => text,
        _ => "",
    };
    let expected = "expected seconds or a duration such as \"1h30m\"";
    let ms = parse_duration(text).ok_or_else(|| field_error(field, expected))?;
    Ok((ms > 0).then_some(ms))
}

/// RFC 3339, or seconds since the epoch.
fn time_ms(field: &Item) -> Result<u64> {
    let seconds = match (&field.value, field.keys.as_slice()) {
        (Value::Number(number), [_]) => number.as_str().parse::<u64>().ok(),
        (Value::String(text), [_]) => match text.parse::<jiff::Timestamp>() {
            Ok(time) => return Ok(u64::try_from(time.as_millisecond()).unwrap_or_default()),
            Err(_) => text.parse().ok(),
        },
        _ => None,
    };
    let expected = "invalid expiration time; write it like \"2030-01-02T15:04:05Z\"";
    seconds
        .and_then(|seconds| seconds.checked_mul(1000))
        .ok_or_else(|| error_at(expected, key_position(field)))
}

/// Rejects unknown and duplicate keys, reporting several in one error.
fn check_keys(items: &[&Item], known: &[&str]) -> Result<()> {
    let (mut messages, mut seen) = (Vec::new(), BTreeSet::new());
    for item in items {
        let key = item.keys[0].text.as_str();
        if !known.contains(&key) {
            messages.push(error_at(format!("invalid key {key:?}"), key_position(item)).message);
        } else if !["path", "factor"].contains(&key) && !seen.insert(key) {
            messages.push(error_at(format!("duplicate key {key:?}"), key_position(item)).message);
        }
    }
    messages.truncate(INVALID_KEYS_MAX);
    if messages.is_empty() { Ok(()) } else { Err(error(messages.join("; "))) }
}

fn key_position(item: &Item) -> Position {
    item.keys.first().map_or(item.position, |key| key.position).into()
}

fn field_error(field: &Item, message: impl std::fmt::Display) -> PolicyError {
    error_at(format!("{}: {message}", field.keys[0].text), key_position(field))
}

fn error_at(message: impl std::fmt::Display, position: Position) -> PolicyError {
    error(format!("{message} on line {}, column {}", position.line, position.column))
}

fn error(message: impl Into<String>) -> PolicyError {
    PolicyError { message: message.into() }
}

impl From<conclave_hcl::Position> for Position {
    fn from(position: conclave_hcl::Position) -> Self {
        Self { line: position.line, column: position.column }
    }
}
