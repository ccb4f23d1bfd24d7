//! The identity values available to templates.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use crate::fold::fold_name;

/// An entity and its groups in the namespace of the evaluated policies.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IdentityView {
    /// The entity ID.
    pub id: String,
    /// The entity name.
    pub name: String,
    /// The entity's metadata.
    pub metadata: BTreeMap<String, String>,
    /// The entity's aliases, by mount accessor.
    pub aliases: BTreeMap<String, AliasView>,
    /// The entity's direct and inherited groups.
    pub groups: Vec<GroupView>,
}

/// An alias of an entity.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AliasView {
    /// The alias ID.
    pub id: String,
    /// The alias name.
    pub name: String,
    /// Metadata set by the auth method.
    pub metadata: BTreeMap<String, String>,
    /// Metadata set by an operator.
    pub custom_metadata: BTreeMap<String, String>,
}

/// A group that an entity is in.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GroupView {
    /// The group ID.
    pub id: String,
    /// The group name.
    pub name: String,
    /// The group's metadata.
    pub metadata: BTreeMap<String, String>,
}

impl IdentityView {
    /// Resolves a selector such as `identity.entity.metadata.team`. Empty values are `None`.
    pub fn value(&self, selector: &str) -> Option<&str> {
        self.value_with(selector, |key| match key {
            GroupKey::Id(id) => self.groups.iter().find(|group| group.id == id),
            GroupKey::Name(name) => self.groups.iter().find(|group| fold_name(&group.name) == name),
        })
    }

    fn value_with<'a>(
        &'a self,
        selector: &str,
        find_group: impl FnOnce(GroupKey) -> Option<&'a GroupView>,
    ) -> Option<&'a str> {
        let value = if let Some(rest) = selector.strip_prefix("identity.entity.") {
            self.entity_value(rest)
        } else if let Some(rest) = selector.strip_prefix("identity.groups.") {
            Self::group_value(rest, find_group)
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

    fn group_value<'a>(
        selector: &str,
        find_group: impl FnOnce(GroupKey) -> Option<&'a GroupView>,
    ) -> Option<&'a String> {
        let (by, rest) = selector.split_once('.')?;
        let (key, rest) = rest.split_once('.')?;
        let group = match by {
            "ids" => find_group(GroupKey::Id(key.into())),
            "names" => find_group(GroupKey::Name(fold_name(key))),
            _ => None,
        }?;
        match rest {
            "id" => Some(&group.id),
            "name" => Some(&group.name),
            _ => group.metadata.get(rest.strip_prefix("metadata.")?),
        }
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum GroupKey {
    Id(String),
    /// Case-folded.
    Name(String),
}

/// An identity with a lazy index of its groups, so that each lookup need not scan them.
pub(crate) struct IndexedIdentity<'a> {
    view: &'a IdentityView,
    groups: OnceCell<BTreeMap<GroupKey, &'a GroupView>>,
}

impl<'a> IndexedIdentity<'a> {
    pub(crate) fn new(view: &'a IdentityView) -> Self {
        Self { view, groups: OnceCell::new() }
    }

    /// As [`IdentityView::value`].
    pub(crate) fn value(&self, selector: &str) -> Option<&'a str> {
        let entries = |group: &'a GroupView| {
            [GroupKey::Id(group.id.clone()), GroupKey::Name(fold_name(&group.name))]
                .map(|key| (key, group))
        };
        // Reversed, so that the first group with a key is kept.
        let index = || self.view.groups.iter().rev().flat_map(entries).collect();
        self.view.value_with(selector, |key| self.groups.get_or_init(index).get(&key).copied())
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
