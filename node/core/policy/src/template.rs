//! Templated paths, such as `kv/{{identity.entity.id}}/*`.
//!
//! Rendering fails if a value is ambiguous, adds segments or could widen the rule.

use conclave_mount::path::is_plain;

use crate::decision::TemplateFault;
use crate::identity::{IdentityView, IndexedIdentity};
use crate::pattern::{Pattern, PatternError};

/// A path with placeholders.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Template {
    text: Box<str>,
    parts: Vec<Part>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Part {
    Text(Box<str>),
    Value(Box<str>),
}

/// The identity values for all of one caller's templates, with a shared size budget.
pub(crate) struct Values<'a> {
    caller: Option<IndexedIdentity<'a>>,
    bytes_left: usize,
}

/// The total size of the values inserted into all of a caller's rules.
const VALUE_BYTES_MAX: usize = 4 << 20;

impl<'a> Values<'a> {
    pub(crate) fn of(caller: Option<&'a IdentityView>) -> Self {
        Self { caller: caller.map(IndexedIdentity::new), bytes_left: VALUE_BYTES_MAX }
    }

    fn take(&mut self, selector: &str) -> Result<&'a str, TemplateFault> {
        let value = self.caller.as_ref().and_then(|caller| caller.value(selector));
        let value = value.ok_or(TemplateFault::Missing)?;
        self.bytes_left =
            self.bytes_left.checked_sub(value.len()).ok_or(TemplateFault::Forbidden)?;
        if is_literal_segment(value) { Ok(value) } else { Err(TemplateFault::Forbidden) }
    }
}

/// An invalid template.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TemplateError {
    #[error(
        "failed to validate policy templating: unbalanced templating characters; write each \
         '{{{{' with its '}}}}'"
    )]
    Unbalanced,
    /// The literal text is not a valid pattern.
    #[error(transparent)]
    Pattern(#[from] PatternError),
}

impl Template {
    /// Parses a rule's path; `None` if it has no placeholder.
    ///
    /// # Errors
    /// The braces are unbalanced or the pattern is invalid.
    pub(crate) fn new(text: &str) -> Result<Option<Self>, TemplateError> {
        let text = text.strip_prefix('/').unwrap_or(text);
        let mut pieces = text.split("{{");
        let first = pieces.next().unwrap_or_default();
        if first.contains("}}") {
            return Err(TemplateError::Unbalanced);
        }
        let mut parts = vec![Part::Text(first.into())];
        for piece in pieces {
            let (selector, after) = piece.split_once("}}").ok_or(TemplateError::Unbalanced)?;
            if after.contains("}}") {
                return Err(TemplateError::Unbalanced);
            }
            parts.push(Part::Value(selector.trim().into()));
            parts.push(Part::Text(after.into()));
        }
        if parts.len() == 1 {
            return Ok(None);
        }
        let template = Self { text: text.into(), parts };
        Pattern::new(&template.substitute(|_| Ok("x")).unwrap_or_default())?;
        Ok(Some(template))
    }

    /// The source text.
    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    pub(crate) fn selectors(&self) -> impl Iterator<Item = &str> {
        self.parts.iter().filter_map(|part| match part {
            Part::Value(selector) => Some(&**selector),
            Part::Text(_) => None,
        })
    }

    /// The pattern for one caller.
    ///
    /// # Errors
    /// A value is missing, has a forbidden character or exceeds a limit.
    pub(crate) fn render(&self, values: &mut Values<'_>) -> Result<Pattern, TemplateFault> {
        let text = self.substitute(|selector| values.take(selector))?;
        Pattern::new(&text).map_err(|_| TemplateFault::Forbidden)
    }

    /// The prefix common to every possible rendering.
    pub(crate) fn literal_prefix(&self) -> &str {
        let before = self.text.split("{{").next().unwrap_or_default();
        before.split('+').next().unwrap_or_default()
    }

    fn substitute<'a>(
        &'a self,
        mut value: impl FnMut(&'a str) -> Result<&'a str, TemplateFault>,
    ) -> Result<String, TemplateFault> {
        let mut path = String::new();
        for part in &self.parts {
            path.push_str(match part {
                Part::Text(text) => text,
                Part::Value(selector) => value(selector)?,
            });
        }
        Ok(path)
    }
}

/// Whether a value is a literal within one path segment.
fn is_literal_segment(value: &str) -> bool {
    !value.contains(['*', '+', '/', '{', '}']) && !matches!(value, "." | "..") && is_plain(value)
}

/// Whether `selector` is valid.
pub(crate) fn is_known(selector: &str) -> bool {
    let leaf = |rest: &str, more: &[&str]| {
        matches!(rest, "id" | "name")
            || more
                .iter()
                .any(|prefix| rest.strip_prefix(prefix).is_some_and(|key| !key.is_empty()))
    };
    if let Some(rest) = selector.strip_prefix("identity.entity.aliases.") {
        let known = ["metadata.", "custom_metadata."];
        return rest.split_once('.').is_some_and(|(_, rest)| leaf(rest, &known));
    }
    if let Some(rest) = selector.strip_prefix("identity.entity.") {
        return leaf(rest, &["metadata."]);
    }
    let Some(rest) = selector.strip_prefix("identity.groups.") else { return false };
    let rest = rest.strip_prefix("ids.").or_else(|| rest.strip_prefix("names."));
    rest.and_then(|rest| rest.split_once('.')).is_some_and(|(_, rest)| leaf(rest, &["metadata."]))
}

/// Whether auth methods set the selector's value at each login.
pub(crate) fn is_set_at_login(selector: &str) -> bool {
    let alias = selector.strip_prefix("identity.entity.aliases.");
    let field = alias.and_then(|alias| alias.split_once('.'));
    field.is_some_and(|(_, field)| field.starts_with("metadata."))
}

#[cfg(test)]
mod tests {
    use super::super::identity::{AliasView, GroupView};
    use super::*;

    fn caller() -> IdentityView {
        let pairs = |list: &[(&str, &str)]| {
            list.iter().map(|(k, v)| (String::from(*k), String::from(*v))).collect()
        };
        let alias = |name: &str| AliasView {
            id: format!("{name}-id"),
            name: name.into(),
            metadata: pairs(&[("role", name)]),
            custom_metadata: pairs(&[("desk", "7")]),
        };
        IdentityView {
            id: "e-1".into(),
            name: "alice".into(),
            metadata: pairs(&[("team", "blue"), ("a.b", "dotted"), ("empty", "")]),
            aliases: [("userpass_1".into(), alias("al")), ("ldap_2".into(), alias("alice.b"))]
                .into(),
            groups: vec![GroupView {
                id: "g-1".into(),
                name: "ops".into(),
                metadata: pairs(&[("floor", "3")]),
            }],
        }
    }

    fn render(text: &str, caller: Option<&IdentityView>) -> Result<String, TemplateFault> {
        let template = Template::new(text).unwrap().unwrap();
        template.render(&mut Values::of(caller)).map(|pattern| pattern.text())
    }

    #[test]
    fn every_selector_is_rendered() {
        let caller = caller();
        let cases = [
            ("identity.entity.id", "e-1"),
            (" identity.entity.name ", "alice"),
            ("identity.entity.metadata.team", "blue"),
            ("identity.entity.metadata.a.b", "dotted"),
            ("identity.entity.aliases.userpass_1.id", "al-id"),
            ("identity.entity.aliases.ldap_2.name", "alice.b"),
            ("identity.entity.aliases.ldap_2.metadata.role", "alice.b"),
            ("identity.entity.aliases.ldap_2.custom_metadata.desk", "7"),
            ("identity.groups.ids.g-1.name", "ops"),
            ("identity.groups.names.ops.id", "g-1"),
            ("identity.groups.names.ops.metadata.floor", "3"),
        ];
        for (selector, value) in cases {
            let rendered = render(&format!("kv/{{{{{selector}}}}}/*"), Some(&caller));
            assert_eq!(rendered, Ok(format!("kv/{value}/*")), "{selector}");
            assert!(is_known(selector.trim()), "{selector}");
        }
    }

    #[test]
    fn a_missing_value_fails_rendering() {
        let caller = caller();
        for selector in [
            "identity.entity.metadata.none",
            "identity.entity.metadata.empty",
            "identity.entity.aliases.none.id",
            "identity.groups.names.none.id",
            "identity.groups.ids.ops.id",
        ] {
            let text = format!("kv/{{{{{selector}}}}}");
            assert_eq!(render(&text, Some(&caller)), Err(TemplateFault::Missing), "{selector}");
            assert_eq!(render(&text, None), Err(TemplateFault::Missing), "{selector}");
            assert!(is_known(selector), "{selector}");
        }
        for selector in
            ["", "identity", "identity.entity.metadata.", "time.now", "identity.entity.x"]
        {
            assert!(!is_known(selector), "{selector}");
        }
    }

    #[test]
    fn the_values_of_all_rules_together_are_bounded() {
        let caller = IdentityView { name: "a".repeat(4000), ..caller() };
        let template = Template::new("kv/{{identity.entity.name}}").unwrap().unwrap();
        let mut values = Values::of(Some(&caller));
        let rendered = std::iter::from_fn(|| template.render(&mut values).ok());
        assert_eq!(rendered.count(), VALUE_BYTES_MAX / 4000);
        assert_eq!(template.render(&mut values), Err(TemplateFault::Forbidden));
    }

    #[test]
    fn braces_come_in_pairs() {
        for text in ["a/{{b", "a/b}}", "a/{{b}}c}}", "a/{{b{{c}}"] {
            assert_eq!(Template::new(text), Err(TemplateError::Unbalanced), "{text}");
        }
        assert_eq!(Template::new("a/b"), Ok(None));
        let plus_glob = Template::new("a/+*/{{identity.entity.id}}");
        assert_eq!(plus_glob, Err(TemplateError::Pattern(PatternError::PlusGlob)));
    }

    #[test]
    fn the_literal_prefix_ends_at_a_placeholder_or_plus() {
        for (text, prefix) in [
            ("kv/data/{{identity.entity.id}}/*", "kv/data/"),
            ("{{identity.entity.id}}", ""),
            ("kv/+/{{identity.entity.id}}", "kv/"),
        ] {
            assert_eq!(Template::new(text).unwrap().unwrap().literal_prefix(), prefix, "{text}");
        }
    }
}
