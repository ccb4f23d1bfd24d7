//! Finds the fields for which a handler refuses a write, by trying the write without them.
//!
//! The tables at the end list every change that is known to grant nothing. Any other field counts as
//! a restriction.

use std::collections::{BTreeSet, VecDeque};

use conclave_mount::{Networks, parse_duration};
use serde_json::Value;

use crate::{Error, Result, View};

pub(crate) struct Search<'a> {
    pub(crate) body: &'a Value,
    /// Runs the write without committing it.
    pub(crate) trial: &'a dyn Fn(&Value) -> Result,
    /// Whether Vault has a policy, which could then contain a denial.
    pub(crate) has_policy: &'a dyn Fn(&str) -> bool,
}

#[derive(Default)]
pub(crate) struct Diagnosis {
    /// The body with the harmless changes.
    pub(crate) adjusted: Value,
    /// A finding for each of those changes.
    pub(crate) changes: Vec<String>,
    /// The restrictions that cannot be kept.
    pub(crate) refused: Vec<String>,
    /// The handler's error for `adjusted`, if it has one.
    pub(crate) cause: Option<String>,
    /// `adjusted` without the refused fields. `None` if the handler requires one of them.
    pub(crate) accepted: Option<Value>,
}

impl Search<'_> {
    pub(crate) fn run(&self) -> Result<Diagnosis> {
        let mut found = Diagnosis { adjusted: self.body.clone(), ..Diagnosis::default() };
        let Some(cause) = self.refusal(self.body)? else {
            return Ok(Diagnosis { accepted: Some(self.body.clone()), ..found });
        };
        let Some(removed) = self.find_removal(&cause)? else {
            return Ok(Diagnosis { refused: self.suspects(&cause)?, cause: Some(cause), ..found });
        };
        let mut accepted = self.without(&removed);
        for name in removed {
            let restored = self.with(&accepted, name, Some(&self.body[name]));
            let Some(cause) = self.refusal(&restored)? else {
                accepted = restored;
                continue;
            };
            let Some((value, change)) = self.adjust(&accepted, name)? else {
                found.refused.push(name.to_owned());
                continue;
            };
            accepted = self.with(&accepted, name, value.as_ref());
            found.adjusted = self.with(&found.adjusted, name, value.as_ref());
            found.changes.push(format!("imported {change}: {cause}"));
        }
        found.cause = self.refusal(&found.adjusted)?;
        if found.cause.is_none() {
            // A field was refused only until another one was back.
            (accepted, found.refused) = (found.adjusted.clone(), Vec::new());
        }
        Ok(Diagnosis { accepted: Some(accepted), ..found })
    }

    /// A set of fields without which the write succeeds. The search follows each new error.
    fn find_removal(&self, cause: &str) -> Result<Option<Vec<&str>>> {
        let (adjustable, others): (Vec<_>, Vec<_>) = self.names().partition(|it| is_adjustable(it));
        // Several of these can cause the same error.
        if self.refusal(&self.without(&adjustable))?.is_none() {
            return Ok(Some(adjustable));
        }
        let (mut queue, mut seen) =
            (VecDeque::from([Vec::new()]), BTreeSet::from([cause.to_owned()]));
        while let Some(removed) = queue.pop_front().filter(|_| seen.len() <= ERRORS_MAX) {
            for name in adjustable.iter().chain(&others).filter(|name| !removed.contains(*name)) {
                let more = [&removed[..], &[*name]].concat();
                let Some(cause) = self.refusal(&self.without(&more))? else {
                    return Ok(Some(more));
                };
                if seen.insert(cause) {
                    queue.push_back(more);
                }
            }
        }
        Ok(None)
    }

    /// The fields that the error names, or else those whose removal changes it.
    fn suspects(&self, cause: &str) -> Result<Vec<String>> {
        let words = Vec::from_iter(cause.split(|it: char| !it.is_alphanumeric() && it != '_'));
        let mut suspects = Vec::from_iter(self.names().filter(|name| words.contains(name)));
        if suspects.is_empty() {
            for name in self.names() {
                if self.refusal(&self.without(&[name]))?.as_deref() != Some(cause) {
                    suspects.push(name);
                }
            }
        }
        Ok(suspects.into_iter().map(str::to_owned).collect())
    }

    /// A harmless replacement for a refused field, with its description.
    fn adjust(&self, accepted: &Value, name: &str) -> Result<Option<(Option<Value>, String)>> {
        let accepts = |value: &Value| -> Result<bool> {
            Ok(self.refusal(&self.with(accepted, name, Some(value)))?.is_none())
        };
        let value = &self.body[name];
        if let Some((_, limit)) = CAPPED.iter().find(|(ttl, _)| *ttl == name) {
            let max = &self.body[limit];
            let is_capped = (1..duration_ms(value)).contains(&duration_ms(max)) && accepts(max)?;
            let change = format!("with {name} lowered to {limit}");
            return Ok(is_capped.then(|| (Some(max.clone()), change)));
        }
        let entries = value.as_array().filter(|it| is_adjustable(name) && it.len() <= ENTRIES_MAX);
        let Some(entries) = entries else {
            return Ok(OPTIONAL.contains(&name).then(|| (None, format!("without {name}"))));
        };
        let (mut kept, mut dropped) = (Vec::new(), Vec::new());
        for (position, entry) in (1_usize..).zip(entries) {
            kept.push(entry.clone());
            if !accepts(&kept.clone().into())? {
                if POLICIES.contains(&name) && entry.as_str().is_some_and(self.has_policy) {
                    return Ok(None);
                }
                kept.pop();
                dropped.push(position.to_string());
            }
        }
        if kept.is_empty() {
            return Ok((!ALLOWLISTS.contains(&name)).then(|| (None, format!("without {name}"))));
        }
        Ok(Some((Some(kept.into()), format!("without entry {} of {name}", dropped.join(", ")))))
    }

    fn refusal(&self, body: &Value) -> Result<Option<String>> {
        match (self.trial)(body) {
            Err(Error::Failed(cause)) => Ok(Some(cause)),
            outcome => outcome.map(|()| None),
        }
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        let all = self.body.as_object().into_iter().flatten().map(|(name, _)| name.as_str());
        all.filter(|name| !self.is_legacy(name))
    }

    /// Whether a field only repeats a `token_*` field.
    fn is_legacy(&self, name: &str) -> bool {
        LEGACY_NAMES.contains(&name)
            && self.body.get(name).and(self.body.get(format!("token_{name}"))).is_some()
    }

    fn without(&self, names: &[&str]) -> Value {
        names.iter().fold(self.body.clone(), |body, name| self.with(&body, name, None))
    }

    fn with(&self, body: &Value, name: &str, value: Option<&Value>) -> Value {
        let mut body = body.as_object().cloned().unwrap_or_default();
        let legacy = name.strip_prefix("token_").filter(|name| self.is_legacy(name));
        for name in legacy.into_iter().chain([name]) {
            body.remove(name);
            body.extend(value.map(|value| (name.to_owned(), value.clone())));
        }
        body.into()
    }
}

/// Removes a credential's invalid CIDR blocks, unless that would leave it unrestricted.
pub(crate) fn valid_networks(source: &View, name: &str, mut blocks: Vec<String>) -> Vec<String> {
    let is_valid = |block: &String| Networks::parse(std::slice::from_ref(block)).is_ok();
    if blocks.iter().any(is_valid) && !blocks.iter().all(is_valid) {
        blocks.retain(is_valid);
        source.note(&format!("imported without the entries of {name} that are not CIDR blocks"));
    }
    blocks
}

/// A duration in a request; 0 if it is invalid.
pub(crate) fn duration_ms(value: &Value) -> u64 {
    let of_seconds = value.as_u64().map(|seconds| seconds.saturating_mul(1000));
    of_seconds.or_else(|| parse_duration(value.as_str()?)).unwrap_or(0)
}

fn is_adjustable(name: &str) -> bool {
    [OPTIONAL, ALLOWLISTS, POLICIES].iter().any(|names| names.contains(&name))
        || CAPPED.iter().any(|(ttl, _)| *ttl == name)
}

/// The token settings that roles also have without the prefix `token_`.
pub(crate) const LEGACY_NAMES: [&str; 6] =
    ["policies", "bound_cidrs", "num_uses", "ttl", "max_ttl", "period"];

/// Fields that describe, tune or grant, so that they or their entries can be left out.
const OPTIONAL: &[&str] = &[
    "account_name",
    "assignments",
    "crl_distribution_points",
    "delta_crl_distribution_points",
    "description",
    "display_name",
    "entity_ids",
    "group_ids",
    "issuer_name",
    "issuing_certificates",
    "manual_chain",
    "max_retries",
    "ocsp_cache_size",
    "ocsp_servers",
    "redirect_uris",
    "revocation_signature_algorithm",
    "role_cache_size",
];

/// Lists that allow each entry, but may allow everything if they are empty.
const ALLOWLISTS: &[&str] = &[
    "allowed_other_sans",
    "allowed_redirect_uris",
    "jwt_supported_algs",
    "secret_id_bound_cidrs",
    "token_bound_cidrs",
];

/// Lists from which the name of a policy that does not exist can be left out.
const POLICIES: &[&str] = &["policies", "token_policies"];

/// Each TTL with the maximum at which Vault caps it when it issues a credential.
const CAPPED: [(&str, &str); 5] = [
    ("default_sts_ttl", "max_sts_ttl"),
    ("default_ttl", "max_ttl"),
    ("token_default_ttl", "token_max_ttl"),
    ("token_ttl", "token_max_ttl"),
    ("ttl", "max_ttl"),
];

/// These bound the number of trials for one object.
const ERRORS_MAX: usize = 32;
const ENTRIES_MAX: usize = 1024;
