//! A pod's `vault.hashicorp.com/` annotations.

use std::collections::BTreeMap;

use serde_json::Value;

/// The annotations that have not been read yet, without their prefix. Reading removes one, so those
/// that remain can be reported as having no effect.
pub(crate) struct Annotations<'a>(BTreeMap<&'a str, &'a str>);

impl<'a> Annotations<'a> {
    pub(crate) fn of(pod: &'a Value) -> Self {
        let all = pod["metadata"]["annotations"].as_object().into_iter().flatten();
        let ours = all.filter_map(|(key, value)| key.strip_prefix(PREFIX).zip(value.as_str()));
        Self(ours.collect())
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.iter().map(|(name, value)| PREFIX.len() + name.len() + value.len()).sum()
    }

    /// The value, even if it is empty.
    pub(crate) fn raw(&mut self, name: &str) -> Option<&'a str> {
        self.0.remove(name)
    }

    pub(crate) fn text(&mut self, name: &str) -> Option<&'a str> {
        self.raw(name).filter(|value| !value.is_empty())
    }

    pub(crate) fn flag(&mut self, name: &str) -> Result<Option<bool>, String> {
        match self.text(name).map(str::to_ascii_lowercase).as_deref() {
            None => Ok(None),
            Some("true" | "t" | "1") => Ok(Some(true)),
            Some("false" | "f" | "0") => Ok(Some(false)),
            Some(_) => Err(invalid(name, "must be true or false")),
        }
    }

    pub(crate) fn number(&mut self, name: &str) -> Result<Option<u64>, String> {
        let number = self.text(name).map(str::parse).transpose();
        number.map_err(|_| invalid(name, "must be a non-negative integer"))
    }

    /// The annotations whose names start with `prefix`, by the rest of their name.
    pub(crate) fn family(&mut self, prefix: &str) -> BTreeMap<&'a str, &'a str> {
        let family = self.0.extract_if(.., |name, _| name.starts_with(prefix));
        family.map(|(name, value)| (&name[prefix.len()..], value)).collect()
    }

    pub(crate) fn into_warnings(self) -> Vec<String> {
        self.0.into_keys().map(|name| invalid(name, "has no effect")).collect()
    }
}

/// A message about an annotation.
pub(crate) fn invalid(name: &str, problem: &str) -> String {
    format!("the annotation {PREFIX}{name} {problem}")
}

pub(crate) const PREFIX: &str = "vault.hashicorp.com/";
