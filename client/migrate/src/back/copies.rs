//! What earlier runs have copied. Conclave stores it behind the baseline, in the same pages.
//!
//! A copy is its object's new baseline. It has a fingerprint for each server, because they differ in
//! IDs, accessors and times. Only a verified copy is recorded, so an interrupted run can cause a
//! needless conflict, but cannot hide one.

use std::collections::{BTreeMap, BTreeSet};

use conclave_inventory::{Fingerprint, HIDDEN, Kind};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::comparison::Object;

/// A line of a page. A later line replaces an earlier one with the same path.
#[derive(Serialize, Deserialize)]
pub(super) struct Copied {
    pub(super) path: String,
    pub(super) mount: String,
    pub(super) kind: Kind,
    /// It differs for an identity that a copy has created.
    pub(super) vault_path: String,
    /// Both are `None` after a deletion.
    pub(super) conclave: Option<Fingerprint>,
    pub(super) vault: Option<Fingerprint>,
    /// The KV versions that had a deletion time when they were copied, so Vault may lack their data.
    pub(super) placeholders: BTreeSet<u64>,
}

impl Copied {
    /// The record of an object whose changes Vault has. `found` is its state there.
    pub(super) fn new(
        object: Object<'_>,
        vault_path: String,
        found: Option<&Fingerprint>,
    ) -> Option<Self> {
        if !needs_record(object) || object.now.is_some() != found.is_some() {
            return None;
        }
        let unset = Fingerprint::default();
        let [mut base, mut vault_base, now, theirs] =
            [object.base, object.vault_base, object.now, found].map(|it| it.unwrap_or(&unset));
        let mut placeholders = BTreeSet::from_iter(object.placeholders());
        // The secret was written anew.
        if vault_base.get("created_time") != theirs.get("created_time") {
            (base, vault_base, placeholders) = (&unset, &unset, BTreeSet::new());
        }
        let changed = BTreeSet::from_iter(base.differing(now));
        let added = changed.iter().filter_map(|name| name.strip_prefix("version ")?.parse().ok());
        placeholders.extend(added.filter(|it: &u64| now.get(&deletion(*it)).is_some()));
        // The other fields keep their old digests, so that a change in Vault remains one.
        let side = |name: &str| if changed.contains(name) { theirs } else { vault_base };
        let names = vault_base.names().chain(theirs.names());
        let digests: BTreeMap<_, _> =
            names.filter_map(|name| Some((name, side(name).get(name)?))).collect();
        let vault = serde_json::from_value(json!(digests)).expect("a fingerprint is such a map");
        Some(Self {
            path: object.path.to_owned(),
            mount: object.mount.to_owned(),
            kind: object.kind,
            vault_path,
            conclave: object.now.cloned(),
            vault: found.and(Some(vault)),
            placeholders,
        })
    }
}

/// The field of a secret's view with the deletion time of a version.
pub(super) fn deletion(version: u64) -> String {
    format!("deletion of {version}")
}

/// Joins records to the texts of pages.
pub(super) fn pages(copies: &[Copied]) -> Vec<String> {
    let mut pages: Vec<String> = Vec::new();
    for copy in copies {
        let line = serde_json::to_string(copy).expect("a record has only string keys") + "\n";
        match pages.last_mut().filter(|page| page.len() < PAGE_BYTES) {
            Some(page) => page.push_str(&line),
            None => pages.push(line),
        }
    }
    pages
}

fn needs_record(object: Object<'_>) -> bool {
    match (object.kind, object.base, object.now) {
        _ if !object.is_changed() => false,
        // A revocation cannot be undone, and a removed mount takes its contents with it.
        (Kind::Token | Kind::SecretId | Kind::Lease | Kind::Revocation, ..)
        | (Kind::Mount, _, None) => false,
        // A password alone is never copied.
        (Kind::User, Some(base), Some(now)) => base.differing(now) != [HIDDEN],
        _ => true,
    }
}

const PAGE_BYTES: usize = 256 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let line = r#"{"path":"m/a","mount":"m/","kind":"Secret","vault_path":"m/b","conclave":{"f":1},"vault":null,"placeholders":[2]}"#;
        assert_eq!(pages(&[serde_json::from_str(line).unwrap()]), [format!("{line}\n")]);
    }
}
