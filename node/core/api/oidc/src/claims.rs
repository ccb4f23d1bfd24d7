//! Claim templates, such as `{"team": {{identity.entity.metadata.team}}}`.
//!
//! A template is parsed first, and placeholders are then replaced by JSON values, so metadata
//! cannot inject a claim. A placeholder cannot be part of a name or a string, but it may be in
//! quotes. A missing value becomes an empty string, list or object, as in Vault.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use conclave_kernel::Error;
use conclave_mount::parse_duration;
use conclave_policy::{AliasView, IdentityView};
use serde_json::{Map, Value, json};

/// Standard claims, which templates cannot set.
const RESERVED: [&str; 10] =
    ["iat", "aud", "exp", "iss", "sub", "namespace", "nonce", "auth_time", "at_hash", "c_hash"];

const TEMPLATE_BYTES_MAX: usize = 64 << 10;

/// The JSON that placeholders may insert into one token, over all its templates.
const VALUE_BYTES_MAX: usize = 512 << 10;

/// Prefixes placeholders during parsing. A template's own strings cannot start with it.
const MARK: char = '\0';

/// Parsed claims, in which a placeholder is [`MARK`] followed by a selector index.
pub(crate) struct Template {
    claims: Map<String, Value>,
    selectors: Vec<Selector>,
}

/// The source of a placeholder's value.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Selector {
    Id,
    Name,
    Metadata(Option<String>),
    GroupNames,
    GroupIds,
    Alias {
        accessor: String,
        field: AliasField,
    },
    /// The offset from now, in seconds.
    Time(i64),
    /// The same in quotes, which makes it a string.
    QuotedTime(i64),
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum AliasField {
    Id,
    Name,
    Metadata(Option<String>),
    CustomMetadata(Option<String>),
}

/// Validates a template, which may be base64-encoded.
pub(crate) fn decode(text: String) -> Result<String, Error> {
    let decoded = STANDARD.decode(&text).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    let text = decoded.unwrap_or(text);
    Template::new(&text)?;
    Ok(text)
}

impl Template {
    /// An empty template has no claims.
    pub(crate) fn new(text: &str) -> Result<Self, Error> {
        if text.len() > TEMPLATE_BYTES_MAX {
            return Err(Error::invalid(format!(
                "the template has {} bytes, the limit is {TEMPLATE_BYTES_MAX}",
                text.len()
            )));
        }
        if text.is_empty() {
            return Ok(Self { claims: Map::new(), selectors: Vec::new() });
        }
        let (marked, selectors) = mark(text)?;
        let claims: Map<String, Value> = serde_json::from_str(&marked).map_err(|error| {
            let (line, column) = (error.line(), error.column());
            Error::invalid(format!(
                "error parsing template JSON: expected an object of claims (line {line}, column \
                 {column})"
            ))
        })?;
        if let Some(name) = RESERVED.iter().find(|name| claims.contains_key(**name)) {
            let reserved = RESERVED.join(", ");
            return Err(Error::invalid(format!(
                "top level key {name:?} not allowed. Restricted keys: {reserved}"
            )));
        }
        let mut seen = vec![false; selectors.len()];
        if !claims.iter().all(|(name, value)| find_placeholders(name, value, &mut seen))
            || seen.contains(&false)
        {
            return Err(Error::invalid(
                "error parsing template: '{{…}}' must replace a whole value, and \
                 no string may start with a NUL character",
            ));
        }
        Ok(Self { claims, selectors })
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &String> {
        self.claims.keys()
    }

    /// The claims of all `templates` for an entity.
    pub(crate) fn fill_all(
        templates: impl IntoIterator<Item = Self>,
        entity: &IdentityView,
        now_ms: u64,
    ) -> Result<Map<String, Value>, Error> {
        let (mut all, mut inserted_bytes) = (Map::new(), 0);
        for Self { mut claims, selectors } in templates {
            let mut values = Vec::with_capacity(selectors.len());
            for selector in &selectors {
                let value = selector.value(entity, now_ms);
                inserted_bytes += value.to_string().len();
                if inserted_bytes > VALUE_BYTES_MAX {
                    return Err(Error::invalid(format!(
                        "the claim templates insert more than {VALUE_BYTES_MAX} bytes; use fewer \
                         placeholders or shorter metadata"
                    )));
                }
                values.push(value);
            }
            claims.values_mut().for_each(|claim| fill(claim, &mut values));
            all.extend(claims);
        }
        Ok(all)
    }
}

/// Replaces each placeholder by a JSON string, and returns the selectors.
fn mark(text: &str) -> Result<(String, Vec<Selector>), Error> {
    let (mut marked, mut selectors) = (String::with_capacity(text.len()), Vec::new());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("{{") {
        let (selector, after) = after.split_once("}}").ok_or_else(|| {
            Error::invalid("error parsing template: unbalanced templating characters")
        })?;
        let unquoted = before.strip_suffix('"').zip(after.strip_prefix('"'));
        let (before, after) = unquoted.unwrap_or((before, after));
        marked.push_str(before);
        marked.push_str(&json!(format!("{MARK}{}", selectors.len())).to_string());
        let selector = Selector::parse(selector.trim()).ok_or_else(|| {
            Error::invalid(
                "error parsing template: no value could be found for one of the template directives",
            )
        })?;
        selectors.push(match selector {
            Selector::Time(shift_s) if unquoted.is_some() => Selector::QuotedTime(shift_s),
            selector => selector,
        });
        rest = after;
    }
    marked.push_str(rest);
    Ok((marked, selectors))
}

/// Records the placeholders in a member. Returns false if one is repeated or is a key.
fn find_placeholders(name: &str, value: &Value, seen: &mut [bool]) -> bool {
    !name.starts_with(MARK)
        && match value {
            Value::String(text) => match text.strip_prefix(MARK) {
                None => true,
                Some(number) => {
                    let slot = number.parse().ok().and_then(|at: usize| seen.get_mut(at));
                    slot.is_some_and(|slot| !std::mem::replace(slot, true))
                }
            },
            Value::Array(values) => values.iter().all(|value| find_placeholders("", value, seen)),
            Value::Object(members) => {
                members.iter().all(|(name, value)| find_placeholders(name, value, seen))
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => true,
        }
}

fn fill(claim: &mut Value, values: &mut [Value]) {
    match claim {
        Value::String(text) => {
            let number = text.strip_prefix(MARK).and_then(|number| number.parse::<usize>().ok());
            if let Some(value) = number.and_then(|at| values.get_mut(at)) {
                *claim = value.take();
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| fill(item, values)),
        Value::Object(members) => members.values_mut().for_each(|member| fill(member, values)),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

impl Selector {
    fn parse(text: &str) -> Option<Self> {
        if let Some(time) = text.strip_prefix("time.") {
            return parse_time(time).map(Self::Time);
        }
        let field = text.strip_prefix("identity.entity.")?;
        if let Some(alias) = field.strip_prefix("aliases.") {
            let (accessor, field) = alias.split_once('.')?;
            let field = match field {
                "id" => AliasField::Id,
                "name" => AliasField::Name,
                _ => match metadata_key(field, "custom_metadata") {
                    Some(key) => AliasField::CustomMetadata(key),
                    None => AliasField::Metadata(metadata_key(field, "metadata")?),
                },
            };
            return Some(Self::Alias { accessor: accessor.to_owned(), field });
        }
        Some(match field {
            "id" => Self::Id,
            "name" => Self::Name,
            "groups.names" => Self::GroupNames,
            "groups.ids" => Self::GroupIds,
            _ => Self::Metadata(metadata_key(field, "metadata")?),
        })
    }

    fn value(&self, entity: &IdentityView, now_ms: u64) -> Value {
        let groups = entity.groups.iter();
        match self {
            Self::Id => json!(entity.id),
            Self::Name => json!(entity.name),
            Self::Metadata(key) => metadata(&entity.metadata, key.as_deref()),
            Self::GroupNames => groups.map(|group| group.name.as_str()).collect(),
            Self::GroupIds => groups.map(|group| group.id.as_str()).collect(),
            Self::Alias { accessor, field } => {
                let none = AliasView::default();
                let alias = entity.aliases.get(accessor).unwrap_or(&none);
                match field {
                    AliasField::Id => json!(alias.id),
                    AliasField::Name => json!(alias.name),
                    AliasField::Metadata(key) => metadata(&alias.metadata, key.as_deref()),
                    AliasField::CustomMetadata(key) => {
                        metadata(&alias.custom_metadata, key.as_deref())
                    }
                }
            }
            Self::Time(shift_s) => json!((now_ms / 1000).saturating_add_signed(*shift_s)),
            Self::QuotedTime(shift_s) => {
                Self::Time(*shift_s).value(entity, now_ms).to_string().into()
            }
        }
    }
}

/// `metadata` means all of it, `metadata.KEY` one value; `None` for anything else.
fn metadata_key(field: &str, name: &str) -> Option<Option<String>> {
    match field.strip_prefix(name)? {
        "" => Some(None),
        key => key.strip_prefix('.').filter(|key| !key.is_empty()).map(|key| Some(key.to_owned())),
    }
}

fn metadata(pairs: &BTreeMap<String, String>, key: Option<&str>) -> Value {
    match key {
        None => json!(pairs),
        Some(key) => json!(pairs.get(key).map_or("", String::as_str)),
    }
}

/// `now`, `now.plus.1h` or `now.minus.30s`, as seconds from now on.
fn parse_time(text: &str) -> Option<i64> {
    let rest = text.strip_prefix("now")?;
    if rest.is_empty() {
        return Some(0);
    }
    let (operator, duration) = rest.strip_prefix('.')?.split_once('.')?;
    let shift_s = i64::try_from(parse_duration(duration)? / 1000).ok()?;
    match operator {
        "plus" => Some(shift_s),
        "minus" => Some(-shift_s),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use conclave_policy::GroupView;
    use proptest::prelude::*;

    use super::*;

    fn pairs(list: &[(&str, &str)]) -> BTreeMap<String, String> {
        list.iter().map(|(k, v)| (String::from(*k), String::from(*v))).collect()
    }

    fn anna() -> IdentityView {
        let alias = AliasView {
            id: "a-1".into(),
            name: "anna@x".into(),
            metadata: pairs(&[("org", "x")]),
            custom_metadata: pairs(&[("desk", "7")]),
        };
        let group =
            |id: &str| GroupView { id: id.into(), name: format!("n-{id}"), ..Default::default() };
        IdentityView {
            id: "e-1".into(),
            name: "anna".into(),
            metadata: pairs(&[("team", "blue"), ("a.b", "dotted")]),
            aliases: [("userpass_1".into(), alias)].into(),
            groups: vec![group("g-1"), group("g-2")],
        }
    }

    fn claims(template: &str) -> Value {
        Template::fill_all(Template::new(template), &anna(), 1_700_000_000_999).unwrap().into()
    }

    #[test]
    fn inserted_values_are_bounded_over_all_templates() {
        let metadata = pairs(&[("long", &"a".repeat(15_000))]);
        let entity = IdentityView { metadata, ..anna() };
        let fill = |templates: usize, placeholders: usize| {
            let all = vec!["{{identity.entity.metadata}}"; placeholders].join(",");
            let parse = |_| Template::new(&format!(r#"{{"a": [{all}]}}"#)).unwrap();
            Template::fill_all((0..templates).map(parse), &entity, 0).map_err(|error| error.message)
        };
        assert_eq!(fill(1, 30).unwrap()["a"][29], json!(entity.metadata));
        for refused in [fill(1, 2200), fill(2, 30)] {
            assert!(refused.unwrap_err().contains("insert more than 524288 bytes"));
        }
    }

    #[test]
    fn every_kind_of_value_keeps_its_type() {
        for (selector, value) in [
            ("identity.entity.id", json!("e-1")),
            ("identity.entity.name", json!("anna")),
            ("identity.entity.metadata", json!({"team": "blue", "a.b": "dotted"})),
            ("identity.entity.metadata.team", json!("blue")),
            ("identity.entity.metadata.a.b", json!("dotted")),
            ("identity.entity.metadata.none", json!("")),
            ("identity.entity.groups.names", json!(["n-g-1", "n-g-2"])),
            ("identity.entity.groups.ids", json!(["g-1", "g-2"])),
            ("identity.entity.aliases.userpass_1.id", json!("a-1")),
            ("identity.entity.aliases.userpass_1.name", json!("anna@x")),
            ("identity.entity.aliases.userpass_1.metadata", json!({"org": "x"})),
            ("identity.entity.aliases.userpass_1.metadata.org", json!("x")),
            ("identity.entity.aliases.userpass_1.custom_metadata.desk", json!("7")),
            ("identity.entity.aliases.none.name", json!("")),
            ("identity.entity.aliases.none.metadata", json!({})),
            ("time.now", json!(1_700_000_000)),
            ("time.now.plus.1h", json!(1_700_003_600)),
            ("time.now.minus.30s", json!(1_699_999_970)),
        ] {
            let template =
                format!(r#"{{"a": [{{{{ {selector} }}}}], "b": {{"c": {{{{{selector}}}}}}}}}"#);
            assert_eq!(claims(&template), json!({"a": [value], "b": {"c": value}}), "{template}");
        }
        assert_eq!(claims(""), json!({}));
        assert_eq!(claims(r#"{"a":{"b":{}}}"#), json!({"a": {"b": {}}}), "braces of JSON alone");
    }

    #[test]
    fn a_placeholder_may_be_in_quotes() {
        let template = r#"{"groups":"{{identity.entity.groups.names}}","at":"{{time.now}}"}"#;
        assert_eq!(claims(template), json!({"groups": ["n-g-1", "n-g-2"], "at": "1700000000"}));
    }

    #[test]
    fn invalid_templates_are_rejected() {
        for template in [
            "[]",
            "{",
            r#"{"a": {{identity.entity.id}"#,
            r#"{"a": {{identity.entity}}}"#,
            r#"{"a": {{identity.entity.metadata.}}}"#,
            r#"{"a": {{identity.entity.metadatax}}}"#,
            r#"{"a": {{time.now.plus.x}}}"#,
            r#"{"a": {{time.then}}}"#,
            r#"{"{{identity.entity.id}}": 1}"#,
            r#"{"a": "x\"{{identity.entity.id}}"}"#,
            r#"{"a": "x-{{identity.entity.id}}"}"#,
            r#"{{{identity.entity.name}}: 1}"#,
            r#"{"a": {{{identity.entity.name}}: 1}}"#,
            r#"{"a": "\u00000"}"#,
            r#"{"a": "\u00000", "b": {{identity.entity.id}}}"#,
            r#"{"sub": "somebody"}"#,
            r#"{"iss": {{identity.entity.id}}}"#,
        ] {
            assert!(Template::new(template).is_err(), "{template}");
        }
    }

    #[test]
    fn templates_may_be_base64_encoded() {
        assert_eq!(decode(STANDARD.encode(r#"{"a": 1}"#)).unwrap(), r#"{"a": 1}"#);
        assert_eq!(decode(r#"{"a": 1}"#.into()).unwrap(), r#"{"a": 1}"#);
        assert!(decode(STANDARD.encode("{")).is_err());
    }

    proptest! {
        /// Any entity name stays one string value and adds no claim.
        #[test]
        fn no_value_becomes_a_claim(name in "([\"\\\\{},:\\x00-\\x1f]|\\PC){0,24}") {
            let entity = IdentityView { name: name.clone(), ..anna() };
            let template = r#"{"admin": false, "name": {{identity.entity.name}}}"#;
            let filled = Template::fill_all(Template::new(template), &entity, 0).unwrap();
            let text = serde_json::to_string(&filled).unwrap();
            let read: Value = serde_json::from_str(&text).unwrap();
            prop_assert_eq!(read, json!({"admin": false, "name": name}));
        }

        #[test]
        fn no_template_panics(text in "([{}\":,]|\\{\\{|\\}\\}|identity.entity.|time.now|\\PC){0,24}") {
            if let Ok(template) = Template::new(&text) {
                Template::fill_all([template], &anna(), 0).unwrap();
            }
        }
    }
}
