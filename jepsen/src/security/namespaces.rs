//! Isolation between namespaces.

use std::time::Duration;

use anyhow::ensure;
use conclave_testkit::Response;
use serde_json::{Value, json};

use super::TestCase;
use crate::cluster::LEASE_ENGINE;
use crate::http::NodeClient;
use crate::response::ResponseExt;
use crate::time;

/// A namespace with a mount, a secret and a policy that allows everything.
struct Tenant<'a> {
    case: &'a TestCase,
    name: String,
}

impl<'a> Tenant<'a> {
    async fn new(case: &'a TestCase, what: &str) -> anyhow::Result<Self> {
        let tenant = Self { case, name: case.named(what) };
        case.set_up(&format!("sys/namespaces/{}", tenant.name), &json!({})).await?;
        tenant.set_up("sys/mounts/kv", json!({"type": "kv"})).await?;
        tenant.set_up("kv/x", json!({"of": tenant.name})).await?;
        let everything = "path \"*\" { capabilities = \
                          [\"create\", \"read\", \"update\", \"delete\", \"list\", \"sudo\"] }";
        tenant.set_up("sys/policies/acl/all", json!({"policy": everything})).await?;
        Ok(tenant)
    }

    async fn two(case: &'a TestCase) -> anyhow::Result<(Self, Self)> {
        Ok((Self::new(case, "a").await?, Self::new(case, "b").await?))
    }

    /// The full path of `path` in this namespace.
    fn path(&self, path: &str) -> String {
        format!("{}/{path}", self.name)
    }

    async fn set_up(&self, path: &str, body: Value) -> anyhow::Result<Response> {
        self.case.set_up(&self.path(path), &body).await
    }

    /// Posts in this namespace with the cluster's root token, without checking the status.
    async fn post(&self, path: &str, body: Value) -> anyhow::Result<Response> {
        self.case.root().post(&self.path(path), &body).await
    }

    /// Creates a token in this namespace. Returns its client and its accessor.
    async fn token(&self, policy: &str) -> anyhow::Result<(NodeClient, String)> {
        let created = self.set_up("auth/token/create", json!({"policies": [policy]})).await?;
        let caller = self.case.node.with_token(&created.string("/auth/client_token")?);
        Ok((caller, created.string("/auth/accessor")?))
    }

    /// Checks that every node allows, or denies, `caller` to read this namespace's secret.
    async fn check_read(
        &self,
        caller: &NodeClient,
        is_allowed: bool,
        what: &str,
    ) -> anyhow::Result<()> {
        self.case.check_read(caller, &self.path("kv/x"), is_allowed, what).await
    }
}

/// A rule that names a namespace applies once that namespace is created, and in no other.
pub(super) async fn policy_covers_a_namespace_created_later(case: &TestCase) -> anyhow::Result<()> {
    let rule = format!("path \"{}/*\" {{ capabilities = [\"read\"] }}", case.named("team"));
    let caller = case.with_policy("team", &rule).await?;
    let team = Tenant::new(case, "team").await?;
    team.check_read(&caller, true, "a policy from before the namespace").await?;
    let header = [("X-Vault-Namespace", team.name.as_str())];
    let read = caller.call("GET", "kv/x", &header, b"").await?;
    read.check(&[200], "the same, with the namespace in a header")?;
    Tenant::new(case, "other").await?.check_read(&caller, false, "another namespace").await
}

/// CVE-2026-40264: a token could be renewed and revoked by accessor from another namespace.
pub(super) async fn accessors_do_not_cross_namespaces(case: &TestCase) -> anyhow::Result<()> {
    let (a, b) = Tenant::two(case).await?;
    let (caller, accessor) = b.token("all").await?;
    for action in ["lookup-accessor", "renew-accessor", "revoke-accessor"] {
        let path = format!("auth/token/{action}");
        a.post(&path, json!({"accessor": accessor})).await?.check_4xx(&path)?;
    }
    a.post("auth/token/revoke", json!({"token": caller.token})).await?;
    b.check_read(&caller, true, "a token that another namespace tried to revoke").await
}

/// CVE-2026-45808 and CVE-2026-55774: the legacy and the current lease endpoints crossed
/// namespaces.
pub(super) async fn leases_do_not_cross_namespaces(case: &TestCase) -> anyhow::Result<()> {
    let (a, b) = Tenant::two(case).await?;
    for tenant in [&a, &b] {
        tenant.set_up("sys/mounts/dynamic", json!({"type": LEASE_ENGINE})).await?;
    }
    let issued = case.root().get(&b.path("dynamic/for/600")).await?.check_ok("a lease")?;
    let lease = json!({"lease_id": issued.string("/lease_id")?});
    for prefix in ["sys", "sys/leases"] {
        for action in ["renew", "revoke", "revoke-prefix/dynamic", "revoke-force/dynamic"] {
            a.post(&format!("{prefix}/{action}"), lease.clone()).await?;
        }
    }
    a.post("sys/leases/lookup", lease.clone()).await?.check_4xx("a cross-namespace lookup")?;
    for node in &case.nodes {
        let lookup = case.root().at(node).post(&b.path("sys/leases/lookup"), &lease).await?;
        lookup.check(&[200], "a lease that another namespace tried to revoke")?;
    }
    Ok(())
}

/// CVE-2026-42186: deleting a namespace left its leases and data.
pub(super) async fn deleted_namespace_leaves_nothing(case: &TestCase) -> anyhow::Result<()> {
    let before = Tenant::new(case, "a").await?;
    let (caller, _) = before.token("all").await?;
    before.set_up("sys/mounts/dynamic", json!({"type": LEASE_ENGINE})).await?;
    caller.get(&before.path("dynamic/for/600")).await?.check_ok("a lease")?;
    before.set_up("kv/old", json!({"a": 1})).await?;
    let (path, root) = (format!("sys/namespaces/{}", before.name), case.root());
    time::wait_until(DELETION_MAX, "namespace deletion", async || {
        root.delete(&path).await.is_ok_and(|response| response.status == 202)
    })
    .await?;
    before.check_read(&caller, false, "a token of a deleted namespace").await?;
    for node in &case.nodes {
        root.at(node).get(&before.path("kv/x")).await?.check(&[404], "a deleted secret")?;
    }
    time::wait_until(DELETION_MAX, "re-creating the namespace", async || {
        root.post(&path, &json!({})).await.is_ok_and(|response| response.status == 200)
    })
    .await?;
    let after = Tenant::new(case, "a").await?;
    after.check_read(&caller, false, "a token of the old namespace").await?;
    let names = root.list(&after.path("kv")).await?.check_ok("a list")?.strings("/data/keys")?;
    ensure!(names == ["x"], "a new namespace holds {names:?}");
    root.list(&after.path("sys/leases/lookup"))
        .await?
        .check(&[404], "leases of a new namespace")?;
    Ok(())
}

/// CVE-2026-55775: a namespace named `root` resolved to its parent.
pub(super) async fn namespace_header_is_exact_or_rejected(case: &TestCase) -> anyhow::Result<()> {
    let team = Tenant::new(case, "team").await?;
    let (name, full_path, root) = (&team.name, team.path("kv/x"), case.root());
    let get = async |namespace: &str, path: &str| {
        let header = [("X-Vault-Namespace", namespace)];
        root.call("GET", path, &header, b"").await
    };
    for namespace in [name, &format!("{name}/"), &format!("/{name}"), &format!("/{name}/")] {
        let read = get(namespace, "kv/x").await?.check_ok(namespace)?;
        ensure!(read.string("/data/of")? == *name, "{namespace} is another namespace");
    }
    for namespace in ["", "/", "root", "root/"] {
        let read = get(namespace, &full_path).await?.check_ok(namespace)?;
        ensure!(read.string("/data/of")? == *name, "{namespace:?} is not the root");
    }
    let suffixes = ["/root", "/..", "/.", "//", "/../root", "%2f", "\\", "/%2e%2e"];
    let variants = suffixes.map(|suffix| format!("{name}{suffix}"));
    let others = ["..", ".", "//", "/..", "root/..", "//root"].map(str::to_owned);
    for namespace in variants.iter().chain(&others) {
        for path in ["kv/x", &full_path] {
            let read = get(namespace, path).await?;
            read.check(&[400, 403, 404], &format!("{path} in {namespace:?}"))?;
        }
    }
    get(name, &full_path)
        .await?
        .check(&[403, 404], "the namespace in the header and in the path")?;
    Ok(())
}

/// CVE-2026-105820 and CVE-2026-115365: `../` in a policy name reached other namespaces.
pub(super) async fn policy_names_cannot_traverse_namespaces(case: &TestCase) -> anyhow::Result<()> {
    let a = Tenant::new(case, "a").await?;
    a.set_up("sys/auth/up", json!({"type": "userpass"})).await?;
    for name in ["../all", "b/../all", "..%2fall", "%2e%2e/all", "..\\all", "/all", "b//all"] {
        for (path, field) in [
            ("auth/token/create", "policies"),
            ("auth/token/roles/r", "allowed_policies"),
            ("auth/up/users/u", "token_policies"),
            ("identity/entity", "policies"),
            ("identity/group", "policies"),
        ] {
            let written = a.post(path, json!({ field: [name], "password": "right" })).await?;
            written.check(&[400], &format!("{name} as {field} of {path}"))?;
        }
    }
    Ok(())
}

/// CVE-2026-14886: batch deletion of entities crossed namespaces.
pub(super) async fn entities_do_not_cross_namespaces(case: &TestCase) -> anyhow::Result<()> {
    let (a, b) = Tenant::two(case).await?;
    let created = b.set_up("identity/entity", json!({"name": "anna"})).await?;
    let id = created.string("/data/id")?;
    let by_id = format!("identity/entity/id/{id}");
    case.root().get(&a.path(&by_id)).await?.check(&[403, 404], "a cross-namespace lookup")?;
    a.post("identity/entity/batch-delete", json!({"entity_ids": [id]})).await?;
    case.root().delete(&a.path(&by_id)).await?;
    a.post(&by_id, json!({"name": "berta"})).await?;
    let own = a.set_up("identity/entity", json!({"name": "carla"})).await?;
    let merge = json!({"from_entity_ids": [id], "to_entity_id": own.string("/data/id")?});
    a.post("identity/entity/merge", merge).await?.check_4xx("a cross-namespace merge")?;
    for node in &case.nodes {
        let read = case.root().at(node).get(&b.path(&by_id)).await?.check_ok("the entity")?;
        ensure!(read.string("/data/name")? == "anna", "another namespace changed it: {read}");
    }
    Ok(())
}

/// CVE-2026-115366: a child namespace could write the global plugin catalogue.
pub(super) async fn cluster_endpoints_are_denied_to_tenants(case: &TestCase) -> anyhow::Result<()> {
    let a = Tenant::new(case, "a").await?;
    let (root_of_a, _) = a.token("root").await?;
    a.check_read(&root_of_a, true, "a root token of the namespace").await?;
    for path in [
        "sys/audit/file",
        "sys/config/auditing/request-headers/x",
        "sys/config/cors",
        "sys/generate-root/attempt",
        "sys/plugins/catalog/secret/x",
        "sys/quotas/rate-limit/q",
        "sys/rekey/init",
        "sys/rotate",
        "sys/rotate/names",
        "sys/seal",
        "sys/step-down",
        "sys/storage/raft/remove-peer",
    ] {
        for path in [path, &a.path(path)] {
            let response = root_of_a.post(path, &json!({})).await?;
            response.check(&[400, 403, 404, 405], &format!("{path} by a tenant"))?;
        }
    }
    Ok(())
}

/// CVE-2023-3775 and CVE-2020-35453: policies applied in sibling namespaces.
pub(super) async fn policies_do_not_affect_sibling_namespaces(
    case: &TestCase,
) -> anyhow::Result<()> {
    let (a, b) = Tenant::two(case).await?;
    let (caller_a, caller_b) = (a.token("p").await?.0, b.token("p").await?.0);
    for (tenant, capability, in_a, in_b) in [
        (&a, "read", true, false),
        (&b, "read", true, true),
        (&a, "deny", false, true),
        (&b, "deny", false, false),
    ] {
        let rule = format!("path \"kv/*\" {{ capabilities = [\"{capability}\"] }}");
        tenant.set_up("sys/policies/acl/p", json!({ "policy": rule })).await?;
        a.check_read(&caller_a, in_a, "the policy of the first namespace").await?;
        b.check_read(&caller_b, in_b, "the policy of the second").await?;
    }
    Ok(())
}

/// CVE-2023-3774: a storage error left a partial mount or crashed the server. The core's tests and
/// the `disk-full` workload cover disk and quorum errors.
pub(super) async fn failed_mount_leaves_nothing_and_can_be_retried(
    case: &TestCase,
) -> anyhow::Result<()> {
    let (a, root) = (Tenant::new(case, "a").await?, case.root());
    for path in [format!("sys/mounts/{}", case.named("kv")), a.path("sys/mounts/more")] {
        let mount = |description: &str| json!({"type": "kv", "description": description});
        let refused = root.post(&path, &mount(&"x".repeat(TOO_LONG_BYTES))).await?;
        refused.check(&[413], "an oversized description")?;
        for node in &case.nodes {
            root.at(node).get(&path).await?.check(&[400, 404], "a mount that was refused")?;
        }
        case.set_up(&path, &mount("short")).await?;
        for node in &case.nodes {
            root.at(node).get(&path).await?.check(&[200], "the retry")?;
        }
    }
    Ok(())
}

const DELETION_MAX: Duration = Duration::from_secs(20);
const TOO_LONG_BYTES: usize = 2 << 20;
