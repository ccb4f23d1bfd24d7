//! Which of our packages may name which.

use serde_json::Value;

use super::{own_packages, text};

/// Package → the packages of ours that it may depend on. `conclave-ports` is open to every node
/// package, and `conclave-duration` to all. Development dependencies are not restricted, nor are
/// the optional ones of a `testing` feature.
const TABLE: &[(&str, &[&str])] = &[
    ("conclave-codes", &[]),
    ("conclave-proto", &["codes"]),
    ("conclave-ports", &[]),
    ("conclave-base", &["codes"]),
    ("conclave-duration", &[]),
    ("conclave-wire", &[]),
    ("conclave-routes", &["wire"]),
    ("conclave-egress", &["x509"]),
    ("conclave-resolver", &[]),
    ("conclave-glob", &[]),
    ("conclave-hcl", &[]),
    ("conclave-jose", &[]),
    ("conclave-json-log", &[]),
    ("conclave-memory", &[]),
    ("conclave-store", &["proto"]),
    ("conclave-raft", &["proto", "store"]),
    ("conclave-topology", &[]),
    ("conclave-sim-runtime", &[]),
    ("conclave-promotion", &["proto", "raft", "store"]),
    ("conclave-lost-writes", &["routes", "barrier", "kernel", "mount"]),
    (
        "conclave-lost-access",
        &[
            "routes",
            "access",
            "barrier",
            "history",
            "kernel",
            "lost-writes",
            "mfa",
            "mount",
            "policy",
            "sync-state",
        ],
    ),
    (
        "conclave-team",
        &[
            "keyfile",
            "references",
            "routes",
            "barrier",
            "history",
            "kernel",
            "mfa",
            "mount",
            "policy",
            "sync",
            "sys-api",
        ],
    ),
    (
        "conclave-problems",
        &["routes", "access", "barrier", "kernel", "mount", "sync", "sys-api", "team"],
    ),
    ("conclave-plugin-mounts", &["barrier", "kernel", "mount", "plugin"]),
    ("conclave-barrier", &["memory"]),
    ("conclave-seal", &["barrier", "memory"]),
    ("conclave-mount", &["wire", "base", "glob", "signer"]),
    ("conclave-engines", &["mount"]),
    ("conclave-auth", &["mount"]),
    ("conclave-audit", &["memory", "mount", "system"]),
    ("conclave-policy", &["hcl", "mount"]),
    ("conclave-system", &[]),
    ("conclave-tls", &["system"]),
    (
        "conclave-config",
        &[
            "store", "system", "hcl", "audit", "seal", "mount", "tls", "gateway", "network",
            "kernel", "sockaddr", "topology", "metrics",
        ],
    ),
    (
        "conclave-peer",
        &["promotion", "system", "raft", "proto", "barrier", "resolver", "tls", "topology"],
    ),
    ("conclave-backup", &["store", "system", "proto", "mount"]),
    ("conclave-buckets", &["backup", "cloud", "config", "mount", "network"]),
    ("conclave-network", &["base", "egress"]),
    ("conclave-sockaddr", &[]),
    ("conclave-template", &[]),
    ("conclave-budget", &["base"]),
    ("conclave-supervisor", &["budget", "memory", "system"]),
    ("conclave-plugin", &["budget", "mount", "supervisor"]),
    (
        "conclave-database",
        &["mount", "network", "plugin", "provider", "supervisor", "template", "x509"],
    ),
    ("conclave-transit", &["mount", "x509"]),
    ("conclave-jwt", &["jose", "mount"]),
    ("conclave-x509", &[]),
    ("conclave-signer", &["base", "x509"]),
    ("conclave-cloud", &["base", "jose"]),
    ("conclave-kms", &["base", "cloud", "seal", "signer", "supervisor", "x509"]),
    ("conclave-pki", &["jose", "mount", "x509"]),
    ("conclave-ssh", &["mount", "x509"]),
    ("conclave-totp", &["mount", "otp"]),
    ("conclave-otp", &[]),
    ("conclave-password-policy", &["base", "hcl"]),
    ("conclave-pgp", &["base"]),
    ("conclave-webhook", &["mount", "provider"]),
    ("conclave-cert", &["mount", "x509"]),
    ("conclave-github", &["mount", "provider"]),
    ("conclave-provider", &["mount"]),
    ("conclave-destinations", &["cloud", "dotenv", "jose", "mount", "network", "provider", "x509"]),
    ("conclave-sync-state", &["barrier", "kernel"]),
    (
        "conclave-sync",
        &[
            "routes",
            "access",
            "barrier",
            "destinations",
            "history",
            "kernel",
            "mount",
            "policy",
            "provider",
            "references",
            "sync-state",
            "template",
        ],
    ),
    ("conclave-aws", &["mount", "cloud", "provider", "template"]),
    ("conclave-azure", &["mount", "cloud", "provider", "jwt"]),
    ("conclave-gcp", &["mount", "cloud", "provider", "hcl", "jwt"]),
    ("conclave-kubernetes", &["jose", "mount", "template"]),
    ("conclave-ldap", &["mount", "network", "provider", "template"]),
    (
        "conclave-agent",
        &[
            "sdk",
            "glob",
            "hcl",
            "json-log",
            "platform",
            "references",
            "template",
            "sockaddr",
            "x509",
        ],
    ),
    ("conclave-injector", &[]),
    ("conclave-report", &[]),
    ("conclave-inventory", &[]),
    ("conclave-migrate", &["dotenv", "hcl", "inventory", "report", "sdk", "x509"]),
    (
        "conclave-import",
        &[
            "inventory",
            "system",
            "auth",
            "aws",
            "azure",
            "barrier",
            "cert",
            "core",
            "database",
            "engines",
            "gcp",
            "github",
            "hcl",
            "identity-api",
            "jose",
            "jwt",
            "kernel",
            "kubernetes",
            "ldap",
            "mfa",
            "mount",
            "oidc",
            "otp",
            "pki",
            "policy",
            "provider",
            "report",
            "seal",
            "ssh",
            "plugin-mounts",
            "catalog",
            "sys-api",
            "token-api",
            "totp",
            "transit",
            "x509",
        ],
    ),
    ("conclave-ui", &[]),
    ("conclave-e2e", &["testkit"]),
    ("conclave-records", &["barrier", "mount"]),
    ("conclave-audit-devices", &["audit", "barrier", "mount", "records"]),
    ("conclave-identity", &["barrier", "mount", "policy", "records"]),
    (
        "conclave-state",
        &[
            "audit",
            "barrier",
            "identity",
            "jose",
            "memory",
            "mount",
            "password-policy",
            "policy",
            "records",
        ],
    ),
    (
        "conclave-kernel",
        &[
            "wire",
            "audit",
            "audit-devices",
            "barrier",
            "budget",
            "identity",
            "mount",
            "pgp",
            "policy",
            "records",
            "state",
        ],
    ),
    ("conclave-token-api", &["barrier", "kernel", "mount"]),
    (
        "conclave-history",
        &[
            "routes",
            "barrier",
            "budget",
            "dotenv",
            "kernel",
            "mfa",
            "mount",
            "policy",
            "sync-state",
            "sys-api",
            "x509",
        ],
    ),
    (
        "conclave-access",
        &[
            "references",
            "routes",
            "barrier",
            "budget",
            "history",
            "kernel",
            "mount",
            "policy",
            "sync-state",
            "sys-api",
            "token-api",
            "x509",
        ],
    ),
    ("conclave-catalog", &["barrier", "kernel", "mount"]),
    ("conclave-mfa", &["barrier", "kernel", "mount", "otp"]),
    ("conclave-oidc", &["barrier", "jose", "kernel", "lost-writes", "mount", "policy"]),
    ("conclave-identity-api", &["barrier", "kernel", "mfa", "mount"]),
    (
        "conclave-sys-api",
        &[
            "routes",
            "barrier",
            "catalog",
            "hcl",
            "identity-api",
            "kernel",
            "lost-writes",
            "mount",
            "oidc",
            "policy",
            "sync-state",
            "token-api",
            "x509",
        ],
    ),
    (
        "conclave-core",
        &[
            "routes",
            "lost-access",
            "access",
            "catalog",
            "lost-writes",
            "audit",
            "barrier",
            "history",
            "identity-api",
            "kernel",
            "mfa",
            "mount",
            "oidc",
            "problems",
            "sync",
            "sys-api",
            "team",
            "token-api",
        ],
    ),
    ("conclave-metrics", &[]),
    ("conclave-gateway", &["routes", "kernel", "metrics", "mount", "proto"]),
    ("conclave-workers", &["core", "gateway", "mount"]),
    ("conclave-process", &["config", "json-log", "mount", "system"]),
    ("conclave-dev", &["config", "process", "proto", "system", "tls"]),
    (
        "conclave-runtime",
        &[
            "routes",
            "dev",
            "process",
            "metrics",
            "workers",
            "catalog",
            "lost-writes",
            "promotion",
            "proto",
            "store",
            "raft",
            "memory",
            "barrier",
            "budget",
            "seal",
            "mount",
            "engines",
            "auth",
            "core",
            "gateway",
            "network",
            "audit",
            "backup",
            "config",
            "peer",
            "system",
            "tls",
            "topology",
        ],
    ),
    ("conclave-setup", &["routes", "memory", "mount", "network", "runtime"]),
    (
        "conclave-server",
        &[
            "setup",
            "runtime",
            "import",
            "pgp",
            "core",
            "plugin",
            "plugin-mounts",
            "report",
            "memory",
            "mount",
            "engines",
            "auth",
            "database",
            "transit",
            "jwt",
            "buckets",
            "aws",
            "azure",
            "cert",
            "gcp",
            "github",
            "kms",
            "kubernetes",
            "ldap",
            "pki",
            "ssh",
            "totp",
            "ui",
            "webhook",
        ],
    ),
    (
        "conclave-sim",
        &[
            "promotion",
            "topology",
            "proto",
            "store",
            "raft",
            "sim-runtime",
            "memory",
            "barrier",
            "seal",
            "mount",
            "engines",
            "auth",
            "core",
            "gateway",
            "runtime",
        ],
    ),
    ("conclave-sdk", &["routes", "proto", "cloud", "egress", "resolver"]),
    (
        "conclave-cli",
        &[
            "routes",
            "sdk",
            "hcl",
            "agent",
            "conventions",
            "dotenv",
            "formats",
            "keyfile",
            "injector",
            "migrate",
            "platform",
            "references",
            "sync-cli",
            "workstation",
            "x509",
        ],
    ),
    ("conclave-conventions", &["formats", "platform"]),
    ("conclave-dotenv", &[]),
    ("conclave-keyfile", &["dotenv"]),
    ("conclave-formats", &["hcl", "keyfile", "sdk"]),
    ("conclave-platform", &[]),
    ("conclave-references", &["dotenv"]),
    ("conclave-sync-cli", &["routes", "conventions", "sdk", "workstation"]),
    ("conclave-workstation", &["dotenv", "formats", "hcl", "platform", "references", "sdk"]),
    ("conclave-jepsen", &["fakes", "proto", "sdk", "testkit"]),
    (
        "conclave-benches",
        &[
            "sdk", "proto", "store", "raft", "memory", "barrier", "seal", "mount", "engines",
            "core", "fakes", "testkit", "plugin", "system",
        ],
    ),
    (
        "conclave-fuzz",
        &[
            "backup", "core", "dotenv", "gateway", "hcl", "import", "peer", "policy", "ports",
            "raft", "seal", "store", "system", "x509",
        ],
    ),
    ("conclave-fakes", &[]),
    ("conclave-testkit", &[]),
    ("xtask", &["testkit"]),
];

/// Reports edges outside the table, packages the table does not know, and libraries that depend on
/// the core.
pub(super) fn check(metadata: &Value, breaches: &mut Vec<String>) {
    for package in own_packages(metadata) {
        breaches.extend(imports_of_the_core(package));
        breaches.extend(imports_of_handlers(package));
        let name = text(package, "name");
        let Some((_, allowed)) = TABLE.iter().find(|(known, _)| *known == name) else {
            breaches.push(format!("{name} is not in the import table"));
            continue;
        };
        let in_node = text(package, "manifest_path").contains("/node/");
        for dependency in package["dependencies"].as_array().into_iter().flatten() {
            let target = text(dependency, "name");
            let Some(short) = target.strip_prefix("conclave-") else { continue };
            let feature = format!("dep:{target}");
            let mut testing = package["features"]["testing"].as_array().into_iter().flatten();
            let is_test = text(dependency, "kind") == "dev" || testing.any(|item| *item == feature);
            let is_open = short == "duration" || (in_node && short == "ports");
            if !is_test && !is_open && !allowed.contains(&short) {
                breaches.push(format!("{name} may not import {target}"));
            }
        }
    }
}

/// Reports the dependencies on `node/core` of a package in `node/lib` or `node/keys`, including
/// those of its tests. The table cannot allow them.
fn imports_of_the_core(package: &Value) -> Vec<String> {
    let (name, manifest) = (text(package, "name"), text(package, "manifest_path"));
    let is_below = manifest.contains("/node/lib/") || manifest.contains("/node/keys/");
    let dependencies = package["dependencies"].as_array().into_iter().flatten();
    dependencies
        .filter(|target| is_below && text(target, "path").contains("/node/core/"))
        .map(|target| format!("{name} may not import {} from node/core", text(target, "name")))
        .collect()
}

/// Reports the dependencies on handlers of a package in [`BESIDE_THE_HANDLERS`], including those of
/// its tests.
fn imports_of_handlers(package: &Value) -> Vec<String> {
    let name = text(package, "name");
    let has_handlers =
        |path| ["/core/api/", "/core/assembly"].iter().any(|it| str::contains(path, it));
    let dependencies = package["dependencies"].as_array().into_iter().flatten();
    dependencies
        .filter(|target| BESIDE_THE_HANDLERS.contains(&name) && has_handlers(text(target, "path")))
        .map(|target| format!("{name} may not import the handlers in {}", text(target, "name")))
        .collect()
}

/// Editing a handler must not rebuild these packages or their tests.
const BESIDE_THE_HANDLERS: [&str; 5] =
    ["conclave-gateway", "conclave-config", "conclave-process", "conclave-dev", "conclave-buckets"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gateway_may_import_the_kernel_but_no_handler() {
        for (path, breaches) in [("kernel", 0), ("api/sys", 1), ("assembly", 1)] {
            let dependency = serde_json::json!({"name": "b", "path": format!("/node/core/{path}")});
            let package =
                serde_json::json!({"name": "conclave-gateway", "dependencies": [dependency]});
            assert_eq!(imports_of_handlers(&package).len(), breaches, "{path}");
        }
    }

    #[test]
    fn libraries_and_keys_may_not_import_the_core() {
        for (group, breaches) in [("lib", 1), ("keys", 1), ("engines", 0)] {
            let package = serde_json::json!({
                "name": "a",
                "manifest_path": format!("/src/node/{group}/a/Cargo.toml"),
                "dependencies": [
                    {"name": "b", "path": "/src/node/core/b", "kind": "dev"},
                    {"name": "c", "path": "/src/node/lib/c"},
                    {"name": "serde"},
                ],
            });
            assert_eq!(imports_of_the_core(&package).len(), breaches, "{group}");
        }
    }
}
