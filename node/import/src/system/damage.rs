//! Detects an incomplete copy of Vault's storage, by the records that Vault always writes.

use super::mounts::Entry;
use crate::{Error, Mount, Namespace, Result, View};

/// Without a mount table, the records of its mounts would be taken for those of deleted ones.
pub(crate) fn check_tables(root: &View, entries: &[Entry]) -> Result {
    let has_table = |key: &str| root.contains(key) || has_any(root, &format!("{key}/"));
    let has_cubbyhole = entries.iter().any(|entry| entry.kind == "cubbyhole");
    let missing = ["core/mounts", "core/auth"].into_iter().find(|key| !has_table(key));
    let missing = missing.or((!has_cubbyhole).then_some("core/local-mounts"));
    missing.map_or(Ok(()), |key| Err(Error::Fatal(format!("the mount table {key} is {MISSING}"))))
}

/// Runs before any of these records is discarded.
pub(crate) fn report_missing(root: &View, mounts: &[Mount]) {
    let has_ttl = |id: &str| {
        root.peek(&format!("sys/token/id/{id}")).ok().flatten().is_some_and(|it| it.is_set("ttl"))
    };
    let expected: [(&str, &dyn Fn() -> bool); 7] = [
        ("core/audit", &|| root.contains("core/local-audit")),
        ("core/local-auth", &|| root.contains("core/local-mounts")),
        // A Vault that records its version also stores defaults in the identity mount.
        ("logical/", &|| has_any(root, "core/versions/")),
        ("sys/expire/id/", &|| root.keys("sys/token/id/").any(has_ttl)),
        ("sys/policy/default", &|| true),
        ("sys/token/id/", &|| has_any(root, "sys/token/accessor/")),
        ("sys/token/salt", &|| true),
    ];
    for (key, is_expected) in expected {
        let exists =
            root.contains(key) || has_any(root, &format!("{}/", key.trim_end_matches('/')));
        if !exists && is_expected() {
            root.fail_at(key, MISSING);
        }
    }
    for Mount { source, options, record, .. } in mounts.iter().filter(|it| !has_any(&it.source, ""))
    {
        if record.kind == "kv" && options.get("version").is_some_and(|version| version == "2") {
            source.fail_at("", MISSING);
        } else {
            source.note_at("", "the mount has no records; check that it is empty in Vault too");
        }
    }
}

/// Vault allows the name of a policy that does not exist, so only the operator knows whether it was
/// lost. Runs after the import of all objects.
pub(crate) fn report_missing_policies(namespace: &Namespace) {
    let names = namespace.missing_policies.take();
    for name in names.iter().filter(|name| !["", "default", "root"].contains(&name.as_str())) {
        namespace.source.mounted("sys/", "sys/").note_at(
            &format!("policies/acl/{name}"),
            "tokens, roles or identities name this policy, but it has no record; if Vault has it, \
             its grants and denials are lost, so copy Vault's storage again",
        );
    }
}

fn has_any(source: &View, directory: &str) -> bool {
    source.keys(directory).next().is_some()
}

const MISSING: &str = "missing, so this copy of Vault's storage is incomplete; copy it again";
