//! What the routes of the API mean for the history.
//!
//! A KV secret is named without `data/`. A role, user or key is named by the path that manages it.

use conclave_kernel::mounts::MountRecord;
use conclave_kernel::tokens::TokenRecord;
use conclave_mount::pattern;

use crate::fingerprint::Format;
use crate::record::Action;

/// The routes that use a role or key: the mount type (empty for all), the route's pattern, and the
/// object's directory. The parameter `name` names the object. The first match counts.
const USES: &[(&str, &str, &str)] = &[
    ("transit", "encrypt/:name", "keys"),
    ("transit", "decrypt/:name", "keys"),
    ("transit", "rewrap/:name", "keys"),
    ("transit", "datakey/:type/:name", "keys"),
    ("transit", "sign/:name", "keys"),
    ("transit", "sign/:name/:hash", "keys"),
    ("transit", "verify/:name", "keys"),
    ("transit", "verify/:name/:hash", "keys"),
    ("transit", "hmac/:name", "keys"),
    ("transit", "hmac/:name/:hash", "keys"),
    ("transit", "keys/:name/csr", "keys"),
    ("transit", "export/:type/:name", "keys"),
    ("transit", "export/:type/:name/:version", "keys"),
    ("transit", "byok-export/:to/:name", "keys"),
    ("transit", "byok-export/:to/:name/:version", "keys"),
    ("transit", "backup/:name", "keys"),
    ("totp", "code/:name", "keys"),
    ("pki", "sign-verbatim/:name", "roles"),
    ("pki", "issuer/:issuer/issue/:name", "roles"),
    ("pki", "issuer/:issuer/sign/:name", "roles"),
    ("pki", "issuer/:issuer/sign-verbatim/:name", "roles"),
    ("pki", "roles/:name/acme/order/:order/finalize", "roles"),
    ("pki", "issuer/:issuer/roles/:name/acme/order/:order/finalize", "roles"),
    ("aws", "sts/:name", "roles"),
    ("gcp", "token/:name", "roleset"),
    ("gcp", "key/:name", "roleset"),
    ("gcp", "roleset/:name/token", "roleset"),
    ("gcp", "roleset/:name/key", "roleset"),
    ("gcp", "static-account/:name/token", "static-account"),
    ("gcp", "static-account/:name/key", "static-account"),
    ("gcp", "impersonated-account/:name/token", "impersonated-account"),
    ("ldap", "creds/*name", "role"),
    ("ldap", "static-cred/*name", "static-role"),
    ("ldap", "library/*name/check-out", "library"),
    ("token", "create/:name", "roles"),
    ("identity", "oidc/token/:name", "oidc/role"),
    ("", "creds/:name", "roles"),
    ("", "static-creds/:name", "static-roles"),
    ("", "issue/:name", "roles"),
    ("", "sign/:name", "roles"),
];

/// A GET of this path downloads a backup.
pub(crate) const SNAPSHOT: &str = "sys/storage/raft/snapshot";

/// A POST to one of these paths restores a backup.
pub(crate) const RESTORES: [&str; 2] = [SNAPSHOT, "sys/storage/raft/snapshot-force"];

/// Writes below these paths are routine, or are recorded in another way.
const UNRECORDED: [&str; 10] = [
    "auth/token/create",
    "auth/token/renew",
    "auth/token/revoke-self",
    "cubbyhole/",
    "sys/leases/renew",
    "sys/mfa/validate",
    "sys/renew",
    "sys/sessions/",
    "sys/txn",
    "sys/wrapping/",
];

pub(crate) fn is_kv(mount: &MountRecord) -> bool {
    mount.kind == "kv"
}

pub(crate) fn is_versioned(mount: &MountRecord) -> bool {
    (is_kv(mount) || mount.plugin().is_some())
        && mount.options.get("version").is_some_and(|version| version == "2")
}

pub(crate) fn is_unversioned(mount: &MountRecord) -> bool {
    is_kv(mount) && !is_versioned(mount)
}

/// The secret that a GET of `path` returns, if any.
pub(crate) fn secret<'a>(mount: &MountRecord, path: &'a str) -> Option<(&'a str, Format)> {
    if is_versioned(mount) {
        Some((path.strip_prefix("data/")?, Format::Versioned))
    } else if is_kv(mount) {
        Some((path, Format::Plain))
    } else {
        path.starts_with("static-cred").then_some((path, Format::Rotated))
    }
}

/// The path whose GET returns a secret.
pub(crate) fn read_path(mount: &MountRecord, name: &str) -> String {
    if is_versioned(mount) { format!("data/{name}") } else { name.to_owned() }
}

/// The role or key that a request to `path` uses, if any.
pub(crate) fn used(mount: &MountRecord, path: &str) -> Option<(String, Action)> {
    if is_kv(mount) {
        return None;
    }
    let kind = if mount.kind == "openldap" { "ldap" } else { mount.kind.as_str() };
    let mut rules = USES.iter().filter(|(only, ..)| only.is_empty() || *only == kind);
    let (_, route, directory) = rules.find(|(_, route, _)| pattern::matches(route, path))?;
    let name = match route.split('/').position(|part| part == ":name") {
        Some(index) => path.split('/').nth(index)?,
        None => pattern::last_parameter(route, path)?,
    };
    let starts = |prefixes: &[&str]| prefixes.iter().any(|prefix| path.starts_with(prefix));
    let exports = starts(&["export/", "byok-export/", "backup/"])
        && !starts(&["export/public-key/", "export/certificate-chain/"]);
    Some((format!("{directory}/{name}"), if exports { Action::Export } else { Action::Use }))
}

/// The object that a write to `path` changes, unless such writes are not recorded.
pub(crate) fn changed(mount: &MountRecord, path: &str, deletes: bool) -> Option<(String, Action)> {
    let mut unrecorded = UNRECORDED.iter().filter_map(|full| full.strip_prefix(&mount.path));
    if unrecorded.any(|prefix| path.starts_with(prefix)) {
        return None;
    }
    let (name, deletes) = match path.split_once('/').filter(|_| is_versioned(mount)) {
        Some((route, name)) => (name, deletes || matches!(route, "delete" | "destroy")),
        None => (path, deletes),
    };
    Some((name.to_owned(), if deletes { Action::Delete } else { Action::Write }))
}

/// The role or user with which a token logged in.
pub(crate) fn login_role(mount: &MountRecord, token: &TokenRecord) -> Option<String> {
    let (key, directory) = match mount.kind.as_str() {
        "approle" => ("role_name", "role"),
        "cert" => ("cert_name", "certs"),
        "github" => ("username", "map/users"),
        "userpass" | "ldap" => ("username", "users"),
        _ => ("role", "role"),
    };
    Some(format!("{directory}/{}", token.metadata.get(key)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_use_is_named_by_the_path_that_manages_its_object() {
        for (kind, path, expected) in [
            ("transit", "sign/k/sha2-256", Some(("keys/k", Action::Use))),
            ("transit", "export/hmac-key/k/2", Some(("keys/k", Action::Export))),
            ("transit", "export/public-key/k", Some(("keys/k", Action::Use))),
            ("transit", "keys/k", None),
            ("pki", "issuer/i/sign/web", Some(("roles/web", Action::Use))),
            ("ldap", "library/a/b/check-out", Some(("library/a/b", Action::Use))),
            ("ldap", "creds/a/b", Some(("role/a/b", Action::Use))),
            ("database", "static-creds/app", Some(("static-roles/app", Action::Use))),
            ("kv", "creds/app", None),
        ] {
            let mount = MountRecord { kind: kind.into(), ..MountRecord::default() };
            let expected = expected.map(|(object, action)| (object.to_owned(), action));
            assert_eq!(used(&mount, path), expected, "{kind} {path}");
        }
    }
}
