//! A pod's `vault.hashicorp.com/` annotations.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use serde_json::Value;

/// The annotations and their defaults, by their names without the prefix.
pub(crate) struct Annotations<'a> {
    own: BTreeMap<&'a str, &'a str>,
    defaults: &'a BTreeMap<String, String>,
    /// Those that remain at the end are reported as having no effect.
    unread: BTreeSet<&'a str>,
    warnings: Vec<String>,
}

impl<'a> Annotations<'a> {
    pub(crate) fn of(pod: &'a Value, defaults: &'a BTreeMap<String, String>) -> Self {
        let all = pod["metadata"]["annotations"].as_object().into_iter().flatten();
        let own: BTreeMap<_, _> =
            all.filter_map(|(key, value)| key.strip_prefix(PREFIX).zip(value.as_str())).collect();
        let unread =
            own.iter().filter(|(_, value)| !value.is_empty()).map(|(name, _)| *name).collect();
        Self { own, defaults, unread, warnings: Vec::new() }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.own.iter().map(|(name, value)| PREFIX.len() + name.len() + value.len()).sum()
    }

    /// Whether the pod itself has the annotation.
    pub(crate) fn is_own(&self, name: &str) -> bool {
        self.own.contains_key(name)
    }

    pub(crate) fn default_of(&self, name: &str) -> Option<&'a str> {
        self.defaults.get(name).map(String::as_str)
    }

    /// The value, even if it is empty.
    pub(crate) fn raw(&mut self, name: &str) -> Option<&'a str> {
        self.unread.remove(name);
        self.own.get(name).copied().or(self.default_of(name))
    }

    pub(crate) fn text(&mut self, name: &str) -> Option<&'a str> {
        self.raw(name).filter(|value| !value.is_empty())
    }

    /// As in vault-k8s, an empty value is false.
    pub(crate) fn flag(&mut self, name: &str) -> Result<Option<bool>, String> {
        match self.raw(name).map(str::to_ascii_lowercase).as_deref() {
            None => Ok(None),
            Some("true" | "t" | "1") => Ok(Some(true)),
            Some("false" | "f" | "0" | "") => Ok(Some(false)),
            Some(_) => Err(invalid(name, "must be true or false")),
        }
    }

    pub(crate) fn is_true(&mut self, name: &str) -> Result<bool, String> {
        Ok(self.flag(name)? == Some(true))
    }

    pub(crate) fn parsed<T: FromStr>(
        &mut self,
        name: &str,
        expected: &str,
    ) -> Result<Option<T>, String> {
        let value = self.text(name).map(str::parse).transpose();
        value.map_err(|_| invalid(name, &format!("must be {expected}")))
    }

    pub(crate) fn number(&mut self, name: &str) -> Result<Option<u64>, String> {
        self.parsed(name, "a non-negative integer")
    }

    /// Turns an error into a warning, for a mistake that vault-k8s admits.
    pub(crate) fn tolerate<T>(&mut self, outcome: Result<Option<T>, String>) -> Option<T> {
        outcome.map_err(|error| self.warnings.push(format!("{error}, and is ignored"))).ok()?
    }

    /// The annotations that are not blank and start with `prefix`, by the rest of their name.
    pub(crate) fn family(&mut self, prefix: &str) -> BTreeMap<&'a str, &'a str> {
        self.unread.retain(|name| !name.starts_with(prefix));
        let defaults = self.defaults.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let all = defaults.chain(self.own.iter().map(|(name, value)| (*name, *value)));
        let mut family: BTreeMap<_, _> =
            all.filter_map(|(name, value)| Some((name.strip_prefix(prefix)?, value))).collect();
        family.retain(|name, value| !name.is_empty() && !value.trim().is_empty());
        family
    }

    pub(crate) fn warn(&mut self, name: &str, problem: &str) {
        self.warnings.push(invalid(name, problem));
    }

    pub(crate) fn into_warnings(mut self) -> Vec<String> {
        self.warnings.extend(self.unread.iter().map(|name| invalid(name, "has no effect")));
        self.warnings
    }
}

/// A message about an annotation.
pub(crate) fn invalid(name: &str, problem: &str) -> String {
    format!("the annotation {PREFIX}{name} {problem}")
}

pub(crate) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

pub(crate) const PREFIX: &str = "vault.hashicorp.com/";
