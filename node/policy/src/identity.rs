//! The identity values available to templates.

use std::collections::BTreeMap;

use crate::fold::fold_name;

/// An entity and its groups in the namespace of the evaluated policies.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IdentityView {
    /// Its id.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Its metadata.
    pub metadata: BTreeMap<String, String>,
    /// Its aliases, by mount accessor.
    pub aliases: BTreeMap<String, AliasView>,
    /// Its direct and inherited groups.
    pub groups: Vec<GroupView>,
}

/// An alias of an entity.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AliasView {
    /// Its id.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Metadata set by the auth method.
    pub metadata: BTreeMap<String, String>,
    /// Metadata set by an operator.
    pub custom_metadata: BTreeMap<String, String>,
}

/// A group that an entity is in.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GroupView {
    /// Its id.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Its metadata.
    pub metadata: BTreeMap<String, String>,
}

impl IdentityView {
    /// Resolves a selector such as `identity.entity.metadata.team`. Empty values are `None`.
    pub fn value(&self, selector: &str) -> Option<&str> {
        let value = if let Some(rest) = selector.strip_prefix("identity.entity.") {
            self.entity_value(rest)
        } else if let Some(rest) = selector.strip_prefix("identity.groups.") {
            self.group_value(rest)
        } else {
            None
        };
        value.map(String::as_str).filter(|value| !value.is_empty())
    }

    fn entity_value(&self, selector: &str) -> Option<&String> {
        if let Some(rest) = selector.strip_prefix("aliases.") {
            let (accessor, rest) = rest.split_once('.')?;
            return self.aliases.get(accessor)?.value(rest);
        }
        match selector {
            "id" => Some(&self.id),
            "name" => Some(&self.name),
            _ => self.metadata.get(selector.strip_prefix("metadata.")?),
        }
    }

    fn group_value(&self, selector: &str) -> Option<&String> {
        let (by, rest) = selector.split_once('.')?;
        let (key, rest) = rest.split_once('.')?;
        let group = match by {
            "ids" => self.groups.iter().find(|group| group.id == key),
            "names" => self.groups.iter().find(|group| fold_name(&group.name) == fold_name(key)),
            _ => None,
        }?;
        match rest {
            "id" => Some(&group.id),
            "name" => Some(&group.name),
            _ => group.metadata.get(rest.strip_prefix("metadata.")?),
        }
    }
}

impl AliasView {
    fn value(&self, selector: &str) -> Option<&String> {
        match selector {
            "id" => Some(&self.id),
            "name" => Some(&self.name),
            _ => match selector.strip_prefix("metadata.") {
                Some(key) => self.metadata.get(key),
                None => self.custom_metadata.get(selector.strip_prefix("custom_metadata.")?),
            },
        }
    }
}
