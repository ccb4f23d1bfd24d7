//! Memory estimates for cache accounting.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::acl::{Acl, Source};
use crate::grant::Grant;
use crate::identity::IdentityView;
use crate::review::RuleView;

impl Acl {
    /// The approximate size in bytes.
    pub fn weight(&self) -> usize {
        // A pattern is stored in its rule and in the trie.
        let rule = |pattern: &str| RULE_BYTES + 2 * pattern.len();
        let merged = self.rules.iter().map(|merged| {
            let sources = merged.sources.len() * size_of::<Source>();
            rule(merged.pattern.literal()) + merged.grant.weight() + sources
        });
        let unrendered = self.unrendered.iter().map(|unrendered| rule(&unrendered.template));
        RULE_BYTES + merged.chain(unrendered).sum::<usize>()
    }
}

impl RuleView<'_> {
    /// The rule's approximate size in bytes.
    pub fn weight(&self) -> usize {
        RULE_BYTES + 2 * self.path.len() + of_strings(&self.selectors) + self.grant.weight()
    }
}

impl Grant {
    fn weight(&self) -> usize {
        let parameters = [&self.allowed, &self.denied].into_iter().map(|rules| {
            of_map(rules.iter().map(|(name, values)| of_string(name) + of_values(values)))
        });
        let filter = self.list_filter.iter().flat_map(|filter| filter.parts()).map(of_string);
        let unmerged =
            self.unmerged.as_ref().map_or(0, |unmerged| size_of::<Self>() + unmerged.weight());
        let required = of_map(self.required.iter().map(|name| of_string(name)));
        let events = of_map(self.event_types.iter().map(|glob| of_string(glob)));
        let conditions = self.conditions.iter().map(|one| size_of_val(&**one) + one.weight);
        parameters.chain(filter).chain(conditions).sum::<usize>() + required + events + unmerged
    }
}

impl IdentityView {
    /// The approximate size in bytes.
    pub fn weight(&self) -> usize {
        let aliases = self.aliases.iter().map(|(accessor, alias)| {
            of_strings(&[accessor, &alias.id, &alias.name])
                + of_metadata(&alias.metadata)
                + of_metadata(&alias.custom_metadata)
        });
        let groups = self.groups.iter();
        let groups = groups
            .map(|group| of_strings(&[&group.id, &group.name]) + of_metadata(&group.metadata));
        let own = of_strings(&[&self.id, &self.name]) + of_metadata(&self.metadata);
        own + aliases.chain(groups).sum::<usize>()
    }
}

/// The approximate size of separately allocated strings, in bytes.
pub fn of_strings(texts: &[impl AsRef<str>]) -> usize {
    texts.iter().map(|text| of_string(text.as_ref())).sum()
}

fn of_string(text: &str) -> usize {
    ENTRY_BYTES + text.len()
}

/// The approximate size of a map of strings, in bytes.
pub fn of_metadata(metadata: &BTreeMap<String, String>) -> usize {
    of_map(metadata.iter().map(|(key, value)| of_strings(&[key, value])))
}

fn of_map(entries: impl Iterator<Item = usize>) -> usize {
    entries.reduce(|sum, entry| sum + entry).map_or(0, |sum| MAP_BYTES + sum)
}

/// The approximate size of JSON values, in bytes.
pub fn of_values(values: &[Value]) -> usize {
    values.iter().map(of_value).sum()
}

/// The parser bounds the depth.
fn of_value(value: &Value) -> usize {
    match value {
        Value::Null | Value::Bool(_) | Value::Number(_) => ENTRY_BYTES,
        Value::String(text) => of_string(text),
        Value::Array(values) => ENTRY_BYTES + of_values(values),
        Value::Object(fields) => {
            let fields = fields.iter().map(|(name, value)| of_string(name) + of_value(value));
            ENTRY_BYTES + of_map(fields)
        }
    }
}

/// The size of a rule and of the two trie nodes that it may need.
const RULE_BYTES: usize = 768;
/// The minimum allocation of a map.
const MAP_BYTES: usize = 640;
/// The overhead of one entry in a map or list.
const ENTRY_BYTES: usize = 96;
