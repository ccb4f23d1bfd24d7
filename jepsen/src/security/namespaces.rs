//! Isolation between namespaces.

use std::time::Duration;

use anyhow::ensure;
use serde_json::{Value, json};

use super::{Caller, Cell, Reply};
use crate::time;

/// A namespace with a mount, a secret and a policy that allows everything.
struct Tenant<'a> {
    cell: &'a Cell,
    name: String,
}

impl<'a> Tenant<'a> {
    async fn new(cell: &'a Cell, what: &str) -> anyhow::Result<Self> {
        let tenant = Self { cell, name: cell.named(what) };
        cell.arrange(&format!("sys/namespaces/{}", tenant.name), &json!({})).await?;
        tenant.arrange("sys/mounts/kv", json!({"type": "kv"})).await?;
        tenant.arrange("kv/x", json!({"of": tenant.name})).await?;
        let everything = "path \"*\" { capabilities = \
                          [\"create\", \"read\", \"update\", \"delete\", \"list\", \"sudo\"] }";
        tenant.arrange("sys/policies/acl/all", json!({"policy": everything})).await?;
        Ok(tenant)
    }

    async fn two(cell: &'a Cell) -> anyhow::Result<(Self, Self)> {
        Ok((Self::new(cell, "a").await?, Self::new(cell, "b").await?))
    }

    /// The full path of `path` in this namespace.
    fn at(&self, path: &str) -> String {
        format!("{}/{path}", self.name)
    }

    async fn arrange(&self, path: &str, body: Value) -> anyhow::Result<Reply> {
        self.cell.arrange(&self.at(path), &body).await
    }

    /// Posts in this namespace with the cluster's root token, without checking the status.
    async fn ask(&self, path: &str, body: Value) -> anyhow::Result<Reply> {
        self.cell.root().post(&self.at(path), &body).await
    }

    /// Creates a token in this namespace. Returns its client and its accessor.
    async fn somebody(&self, policy: &str) -> anyhow::Result<(Caller, String)> {
        let made = self.arrange("auth/token/create", json!({"policies": [policy]})).await?;
        let caller = self.cell.node.caller(&made.text("/auth/client_token")?);
        Ok((caller, made.text("/auth/accessor")?))
    }

    /// Checks that every node allows, or denies, `caller` to read this namespace's secret.
    async fn shows(&self, caller: &Caller, shows: bool, what: &str) -> anyhow::Result<()> {
        let status = if shows { 200 } else { 403 };
        for door in &self.cell.nodes {
            let read = caller.at(door).get(&self.at("kv/x")).await?;
            read.is(&[status], &format!("{what}, at node {}", door.node.id))?;
        }
        Ok(())
    }
}

/// A rule that names a namespace applies once that namespace is created, and in no other.
pub(super) async fn row_007_a_policy_covers_a_namespace_created_later(
    cell: &Cell,
) -> anyhow::Result<()> {
    let rule = format!("path \"{}/*\" {{ capabilities = [\"read\"] }}", cell.named("team"));
    let caller = cell.with_policy("team", &rule).await?;
    let team = Tenant::new(cell, "team").await?;
    team.shows(&caller, true, "a policy from before the namespace").await?;
    let header = [("X-Vault-Namespace", team.name.as_str())];
    let read = caller.call("GET", "kv/x", &header, b"").await?;
    read.is(&[200], "the same, with the namespace in a header")?;
    Tenant::new(cell, "other").await?.shows(&caller, false, "another namespace").await
}

/// CVE-2026-40264: a token could be renewed and revoked by accessor from another namespace.
pub(super) async fn row_036_an_accessor_does_nothing_in_another_namespace(
    cell: &Cell,
) -> anyhow::Result<()> {
    let (a, b) = Tenant::two(cell).await?;
    let (somebody, accessor) = b.somebody("all").await?;
    for way in ["lookup-accessor", "renew-accessor", "revoke-accessor"] {
        let path = format!("auth/token/{way}");
        a.ask(&path, json!({"accessor": accessor})).await?.refused(&path)?;
    }
    a.ask("auth/token/revoke", json!({"token": somebody.token})).await?;
    b.shows(&somebody, true, "a token that another namespace tried to revoke").await
}

/// CVE-2026-45808 and CVE-2026-55774: the legacy and the current lease endpoints crossed
/// namespaces.
pub(super) async fn row_037_no_lease_is_reached_from_another_namespace(
    cell: &Cell,
) -> anyhow::Result<()> {
    let (a, b) = Tenant::two(cell).await?;
    for tenant in [&a, &b] {
        tenant.arrange("sys/mounts/lend", json!({"type": "lender"})).await?;
    }
    let lent = cell.root().get(&b.at("lend/for/600")).await?.done("a lease")?;
    let lease = json!({"lease_id": lent.text("/lease_id")?});
    for old_or_new in ["sys", "sys/leases"] {
        for way in ["renew", "revoke", "revoke-prefix/lend", "revoke-force/lend"] {
            a.ask(&format!("{old_or_new}/{way}"), lease.clone()).await?;
        }
    }
    a.ask("sys/leases/lookup", lease.clone()).await?.refused("a cross-namespace lookup")?;
    for door in &cell.nodes {
        let lookup = cell.root().at(door).post(&b.at("sys/leases/lookup"), &lease).await?;
        lookup.is(&[200], "a lease that another namespace tried to revoke")?;
    }
    Ok(())
}

/// CVE-2026-42186: deleting a namespace left its leases and data.
pub(super) async fn row_038_a_deleted_namespace_is_gone_at_once_and_for_good(
    cell: &Cell,
) -> anyhow::Result<()> {
    let before = Tenant::new(cell, "a").await?;
    let (somebody, _) = before.somebody("all").await?;
    before.arrange("sys/mounts/lend", json!({"type": "lender"})).await?;
    somebody.get(&before.at("lend/for/600")).await?.done("a lease")?;
    before.arrange("kv/old", json!({"a": 1})).await?;
    let (path, root) = (format!("sys/namespaces/{}", before.name), cell.root());
    time::until(GONE_MAX, "namespace deletion", async || {
        root.delete(&path).await.is_ok_and(|reply| reply.status == 202)
    })
    .await?;
    before.shows(&somebody, false, "a token of a deleted namespace").await?;
    for door in &cell.nodes {
        root.at(door).get(&before.at("kv/x")).await?.is(&[404], "a deleted secret")?;
    }
    time::until(GONE_MAX, "re-creating the namespace", async || {
        root.post(&path, &json!({})).await.is_ok_and(|reply| reply.status == 200)
    })
    .await?;
    let after = Tenant::new(cell, "a").await?;
    after.shows(&somebody, false, "a token of the old namespace").await?;
    let names = root.list(&after.at("kv")).await?.done("a list")?.texts("/data/keys")?;
    ensure!(names == ["x"], "a new namespace holds {names:?}");
    root.list(&after.at("sys/leases/lookup")).await?.is(&[404], "leases of a new namespace")?;
    Ok(())
}

/// CVE-2026-55775: a namespace named `root` resolved to its parent.
pub(super) async fn row_039_a_namespace_is_what_it_says_or_refused(
    cell: &Cell,
) -> anyhow::Result<()> {
    let team = Tenant::new(cell, "team").await?;
    let (name, whole, root) = (&team.name, team.at("kv/x"), cell.root());
    let ask = async |namespace: &str, path: &str| {
        let header = [("X-Vault-Namespace", namespace)];
        root.call("GET", path, &header, b"").await
    };
    for namespace in [name, &format!("{name}/"), &format!("/{name}"), &format!("/{name}/")] {
        let read = ask(namespace, "kv/x").await?.done(namespace)?;
        ensure!(read.text("/data/of")? == *name, "{namespace} is another namespace");
    }
    for namespace in ["", "/", "root", "root/"] {
        let read = ask(namespace, &whole).await?.done(namespace)?;
        ensure!(read.text("/data/of")? == *name, "{namespace:?} is not the root");
    }
    let behind = ["/root", "/..", "/.", "//", "/../root", "%2f", "\\", "/%2e%2e"];
    let spellings = behind.map(|behind| format!("{name}{behind}"));
    let others = ["..", ".", "//", "/..", "root/..", "//root"].map(str::to_owned);
    for namespace in spellings.iter().chain(&others) {
        for path in ["kv/x", &whole] {
            let read = ask(namespace, path).await?;
            read.is(&[400, 403, 404], &format!("{path} in {namespace:?}"))?;
        }
    }
    ask(name, &whole).await?.is(&[403, 404], "the namespace in the header and in the path")?;
    Ok(())
}

/// CVE-2026-105820 and CVE-2026-115365: `../` in a policy name reached other namespaces.
pub(super) async fn row_040_no_policys_name_leads_into_another_namespace(
    cell: &Cell,
) -> anyhow::Result<()> {
    let a = Tenant::new(cell, "a").await?;
    a.arrange("sys/auth/up", json!({"type": "userpass"})).await?;
    for name in ["../all", "b/../all", "..%2fall", "%2e%2e/all", "..\\all", "/all", "b//all"] {
        for (path, field) in [
            ("auth/token/create", "policies"),
            ("auth/token/roles/r", "allowed_policies"),
            ("auth/up/users/u", "token_policies"),
            ("identity/entity", "policies"),
            ("identity/group", "policies"),
        ] {
            let written = a.ask(path, json!({ field: [name], "password": "right" })).await?;
            written.is(&[400], &format!("{name} as {field} of {path}"))?;
        }
    }
    Ok(())
}

/// CVE-2026-14886: batch deletion of entities crossed namespaces.
pub(super) async fn row_041_no_entity_is_reached_from_another_namespace(
    cell: &Cell,
) -> anyhow::Result<()> {
    let (a, b) = Tenant::two(cell).await?;
    let made = b.arrange("identity/entity", json!({"name": "anna"})).await?;
    let id = made.text("/data/id")?;
    let by_id = format!("identity/entity/id/{id}");
    cell.root().get(&a.at(&by_id)).await?.is(&[403, 404], "a cross-namespace lookup")?;
    a.ask("identity/entity/batch-delete", json!({"entity_ids": [id]})).await?;
    cell.root().delete(&a.at(&by_id)).await?;
    a.ask(&by_id, json!({"name": "berta"})).await?;
    let own = a.arrange("identity/entity", json!({"name": "carla"})).await?;
    let merge = json!({"from_entity_ids": [id], "to_entity_id": own.text("/data/id")?});
    a.ask("identity/entity/merge", merge).await?.refused("a cross-namespace merge")?;
    for door in &cell.nodes {
        let read = cell.root().at(door).get(&b.at(&by_id)).await?.done("the entity")?;
        ensure!(read.text("/data/name")? == "anna", "another namespace changed it: {read}");
    }
    Ok(())
}

/// CVE-2026-115366: a child namespace could write the global plugin catalogue.
pub(super) async fn row_042_what_is_the_clusters_is_refused_to_tenants(
    cell: &Cell,
) -> anyhow::Result<()> {
    let a = Tenant::new(cell, "a").await?;
    let (root_of_a, _) = a.somebody("root").await?;
    a.shows(&root_of_a, true, "a root token of the namespace").await?;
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
        for path in [path, &a.at(path)] {
            let tried = root_of_a.post(path, &json!({})).await?;
            tried.is(&[400, 403, 404, 405], &format!("{path} by a tenant"))?;
        }
    }
    Ok(())
}

/// CVE-2023-3775 and CVE-2020-35453: policies applied in sibling namespaces.
pub(super) async fn row_043_a_policy_decides_in_its_own_namespace_alone(
    cell: &Cell,
) -> anyhow::Result<()> {
    let (a, b) = Tenant::two(cell).await?;
    let (of_a, of_b) = (a.somebody("p").await?.0, b.somebody("p").await?.0);
    for (tenant, capability, in_a, in_b) in [
        (&a, "read", true, false),
        (&b, "read", true, true),
        (&a, "deny", false, true),
        (&b, "deny", false, false),
    ] {
        let rule = format!("path \"kv/*\" {{ capabilities = [\"{capability}\"] }}");
        tenant.arrange("sys/policies/acl/p", json!({ "policy": rule })).await?;
        a.shows(&of_a, in_a, "the policy of the first namespace").await?;
        b.shows(&of_b, in_b, "the policy of the second").await?;
    }
    Ok(())
}

/// CVE-2023-3774: a storage error left a partial mount or crashed the server. The core's tests and
/// the `disk-full` workload cover disk and quorum errors.
pub(super) async fn row_044_what_cannot_be_stored_is_not_there_and_the_next_try_makes_it(
    cell: &Cell,
) -> anyhow::Result<()> {
    let (a, root) = (Tenant::new(cell, "a").await?, cell.root());
    for path in [format!("sys/mounts/{}", cell.named("kv")), a.at("sys/mounts/more")] {
        let mount = |description: &str| json!({"type": "kv", "description": description});
        let refused = root.post(&path, &mount(&"x".repeat(TOO_LONG_BYTES))).await?;
        refused.is(&[413], "an oversized description")?;
        for door in &cell.nodes {
            root.at(door).get(&path).await?.is(&[400, 404], "a mount that was refused")?;
        }
        cell.arrange(&path, &mount("short")).await?;
        for door in &cell.nodes {
            root.at(door).get(&path).await?.is(&[200], "the retry")?;
        }
    }
    Ok(())
}

const GONE_MAX: Duration = Duration::from_secs(20);
const TOO_LONG_BYTES: usize = 2 << 20;
