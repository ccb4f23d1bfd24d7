//! Identities for subjects that have none. A role's templated rule applies to every login, so a
//! review assumes the identity values with which the rule would match.

use std::collections::BTreeMap;

use conclave_mount::path::PATH_BYTES_MAX;
use conclave_policy::{IdentityView, RuleView};

/// Assumed identity values, by selector.
pub(crate) type Assumed = BTreeMap<String, String>;

/// Guesses the identity values with which the templated path `template` would match `path`. The
/// evaluator checks the guess. Returns `None` if the template's literal text does not fit `path`.
pub(crate) fn solve(template: &str, path: &str) -> Option<Assumed> {
    let mut pieces = template.trim_end_matches('*').split("{{");
    let (mut shape, mut selectors) = (pieces.next()?.to_owned(), Vec::new());
    for piece in pieces {
        let (selector, text) = piece.split_once("}}")?;
        selectors.push(selector.trim().to_owned());
        shape.extend([VALUE, text]);
    }
    let (mut segments, mut values) = (path.split('/'), Vec::new());
    for part in shape.split('/') {
        let mut rest = segments.next()?;
        let mut texts = part.split(VALUE);
        if rest == "+" {
            values.extend(texts.skip(1).map(|_| crate::pattern::OTHER_NAME.to_owned()));
        } else if part != "+" {
            rest = rest.strip_prefix(texts.next()?)?;
            let texts: Vec<_> = texts.collect();
            for (index, text) in texts.iter().enumerate() {
                let first = rest.chars().next()?.len_utf8();
                let is_last = index + 1 == texts.len();
                let end = first
                    + if is_last { rest[first..].rfind(text) } else { rest[first..].find(text) }?;
                values.push(rest[..end].to_owned());
                rest = &rest[end + text.len()..];
            }
        }
    }
    Some(selectors.into_iter().zip(values).collect())
}

/// Returns a placeholder for an unknown identity value, such as `<identity.entity.name>`, which
/// shows its selector in a rendered path.
pub(crate) fn placeholder(selector: &str) -> String {
    format!("<{}>", selector.replace(['/', '*', '+'], "_"))
}

/// Returns the field of `view` that an entity's or alias's selector reads, and creates it if
/// necessary. Returns `None` for any other selector, such as a group's.
pub(crate) fn field<'v>(view: &'v mut IdentityView, selector: &str) -> Option<&'v mut String> {
    let selector = selector.strip_prefix("identity.entity.")?;
    match selector.split_once('.').unwrap_or((selector, "")) {
        ("id", "") => Some(&mut view.id),
        ("name", "") => Some(&mut view.name),
        ("metadata", key) => Some(view.metadata.entry(key.into()).or_default()),
        ("aliases", rest) => {
            let (accessor, rest) = rest.split_once('.')?;
            let alias = view.aliases.entry(accessor.into()).or_default();
            match rest.split_once('.').unwrap_or((rest, "")) {
                ("id", "") => Some(&mut alias.id),
                ("name", "") => Some(&mut alias.name),
                ("metadata", key) => Some(alias.metadata.entry(key.into()).or_default()),
                ("custom_metadata", key) => {
                    Some(alias.custom_metadata.entry(key.into()).or_default())
                }
                _ => None,
            }
        }
        _ => None,
    }
}

/// Returns the ID or name of the group that a selector reads. Returns `None` if the selector is not
/// a group's.
pub(crate) fn group_of(selector: &str) -> Option<&str> {
    selector.strip_prefix("identity.groups.")?.split('.').nth(1)
}

/// Returns whether a selector reads an alias or a group, which are not in the entity's own record.
pub(crate) fn needs_resolving(selector: &str) -> bool {
    selector.starts_with("identity.entity.aliases.") || group_of(selector).is_some()
}

/// Returns whether an identity value is certain not to affect a decision about `paths`, which are
/// in lower case: every template renders with it, and then matches none of them. This holds unless
/// the template [`may_overflow`].
pub(crate) fn cannot_match(value: &str, paths: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.@".contains(&byte);
    value.len() <= PLAIN_BYTES_MAX
        && !value.starts_with('.')
        && value.bytes().all(is_plain)
        && !paths.contains(['+', '*'])
        && !paths.contains(&value.to_ascii_lowercase())
}

/// Returns whether the rule's rendered path could exceed the length limit even with short identity
/// values. The estimate allows for case folding, which may lengthen the path.
pub(crate) fn may_overflow(rule: &RuleView<'_>) -> bool {
    2 * rule.path.len() + rule.selectors.len() * PLAIN_BYTES_MAX > PATH_BYTES_MAX
}

const PLAIN_BYTES_MAX: usize = 128;

/// Marks a value's position. No path contains it.
const VALUE: &str = "\0";
