//! About how much memory compiled policies take, for whoever keeps them.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::acl::{Acl, Source};
use crate::grant::Grant;
use crate::identity::IdentityView;

impl Acl {
    /// Its weight in bytes.
    pub fn weight(&self) -> usize {
        // A pattern stands in its rule, and again in the matcher.
        let rule = |pattern: &str| RULE_BYTES + 2 * pattern.len();
        let merged = self.rules.iter().map(|merged| {
            let sources = merged.sources.len() * size_of::<Source>();
            rule(merged.pattern.literal()) + merged.grant.weight() + sources
        });
        let unrendered = self.unrendered.iter().map(|unrendered| rule(&unrendered.template));
        RULE_BYTES + merged.chain(unrendered).sum::<usize>()
    }
}

impl Grant {
    fn weight(&self) -> usize {
        let parameters = [&self.allowed, &self.denied].into_iter().map(|rules| {
            of_map(rules.iter().map(|(name, values)| of_text(name) + of_values(values)))
        });
        let filter = self.list_filter.iter().flat_map(|filter| filter.parts()).map(of_text);
        let beside = self.beside.as_ref().map_or(0, |beside| size_of::<Self>() + beside.weight());
        let required = of_map(self.required.iter().map(|name| of_text(name)));
        let conditions = self.conditions.iter().map(|one| size_of_val(&**one) + one.weight);
        parameters.chain(filter).chain(conditions).sum::<usize>() + required + beside
    }
}

impl IdentityView {
    /// Its weight in bytes.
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

/// The weight of these texts in bytes, each in a place of its own.
pub fn of_strings(texts: &[impl AsRef<str>]) -> usize {
    texts.iter().map(|text| of_text(text.as_ref())).sum()
}

fn of_text(text: &str) -> usize {
    PLACE_BYTES + text.len()
}

fn of_metadata(metadata: &BTreeMap<String, String>) -> usize {
    of_map(metadata.iter().map(|(key, value)| of_strings(&[key, value])))
}

/// Of a map whose entries have these weights.
fn of_map(entries: impl Iterator<Item = usize>) -> usize {
    entries.reduce(|sum, entry| sum + entry).map_or(0, |sum| MAP_BYTES + sum)
}

fn of_values(values: &[Value]) -> usize {
    values.iter().map(of_value).sum()
}

/// The parser bounds the depth.
fn of_value(value: &Value) -> usize {
    match value {
        Value::Null | Value::Bool(_) | Value::Number(_) => PLACE_BYTES,
        Value::String(text) => of_text(text),
        Value::Array(values) => PLACE_BYTES + of_values(values),
        Value::Object(fields) => {
            let fields = fields.iter().map(|(name, value)| of_text(name) + of_value(value));
            PLACE_BYTES + of_map(fields)
        }
    }
}

/// A rule, and the two nodes of the matcher that it may need.
const RULE_BYTES: usize = 768;
/// The first node of a map, however little is in it.
const MAP_BYTES: usize = 640;
/// What points to a text, with its share of the map or list that it stands in.
const PLACE_BYTES: usize = 96;
