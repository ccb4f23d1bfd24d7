//! Entities, groups, aliases and identity templates in policies.

use std::collections::BTreeSet;

use anyhow::ensure;
use serde_json::{Value, json};

use super::{Caller, Cell, mfa};

/// A user who has logged in with a password.
struct Person {
    caller: Caller,
    entity_id: String,
}

impl Person {
    async fn log_in(cell: &Cell, mount: &str, user: &str) -> anyhow::Result<Self> {
        let body = json!({"password": "right"});
        let reply = cell.log_in(&cell.node, mount, user, &body).await?.is(&[200], "a login")?;
        let caller = cell.node.caller(&reply.text("/auth/client_token")?);
        Ok(Self { caller, entity_id: reply.text("/auth/entity_id")? })
    }

    /// Updates the user's entity.
    async fn set(&self, cell: &Cell, body: &Value) -> anyhow::Result<()> {
        cell.arrange(&format!("identity/entity/id/{}", self.entity_id), body).await?;
        Ok(())
    }

    /// Checks that every node allows, or denies, a read.
    async fn reads(&self, cell: &Cell, path: &str, gives: bool, what: &str) -> anyhow::Result<()> {
        let status = if gives { 200 } else { 403 };
        for door in &cell.nodes {
            let read = self.caller.at(door).get(path).await?;
            read.is(&[status], &format!("{what}: {path} at node {}", door.node.id))?;
        }
        Ok(())
    }
}

/// CVE-2026-5006: a slash in identity metadata added segments to a templated path.
pub(super) async fn row_008_a_slash_in_metadata_adds_no_segment(cell: &Cell) -> anyhow::Result<()> {
    scopes_open_nothing(cell, &["edge/core", "edge/core/x", "/edge", "edge/", "../edge"]).await
}

/// CVE-2026-71543: a wildcard in identity metadata widened a templated rule.
pub(super) async fn row_009_a_wildcard_in_metadata_opens_nothing(
    cell: &Cell,
) -> anyhow::Result<()> {
    scopes_open_nothing(cell, &["+", "*", "edge*", "a,root", "%2a", "{{x}}", "edge\u{200b}"]).await
}

/// Checks that none of these metadata values makes a templated policy grant a secret.
async fn scopes_open_nothing(cell: &Cell, scopes: &[&str]) -> anyhow::Result<()> {
    let (kv, up) = (cell.kv().await?, cell.userpass().await?);
    let secrets = ["edge/x", "edge/core/x", "other/x"].map(|name| format!("{kv}/data/{name}"));
    for secret in &secrets {
        cell.put(secret, json!({})).await?;
    }
    let rule = format!(
        "path \"{kv}/data/{{{{identity.entity.metadata.scope}}}}/*\" {{ capabilities = [\"read\"] }}"
    );
    let policy = cell.policy("scoped", &rule).await?;
    cell.user(&up, "anna", json!({"password": "right", "token_policies": policy})).await?;
    let anna = Person::log_in(cell, &up, "anna").await?;
    anna.set(cell, &json!({"metadata": {"scope": "edge"}})).await?;
    anna.reads(cell, &secrets[0], true, "the user's own scope").await?;
    anna.reads(cell, &secrets[2], false, "the user's own scope").await?;
    for scope in scopes {
        anna.set(cell, &json!({"metadata": {"scope": scope}})).await?;
        for secret in &secrets {
            anna.reads(cell, secret, false, &format!("the scope {scope:?}")).await?;
        }
    }
    Ok(())
}

/// A forbidden character in a templated deny must deny everything, instead of dropping the rule.
pub(super) async fn a_forbidden_value_denies_everything(cell: &Cell) -> anyhow::Result<()> {
    let (kv, up) = (cell.mount_kv("denied").await?, cell.userpass().await?);
    let [mine, other] = ["mine", "other"].map(|name| format!("{kv}/data/{name}/x"));
    cell.put(&mine, json!({})).await?;
    cell.put(&other, json!({})).await?;
    let rules = format!(
        "path \"{kv}/*\" {{ capabilities = [\"read\"] }}\n\
         path \"{kv}/data/{{{{identity.entity.metadata.scope}}}}/*\" {{ capabilities = [\"deny\"] }}"
    );
    let policy = cell.policy("all-but-one", &rules).await?;
    cell.user(&up, "anna", json!({"password": "right", "token_policies": policy})).await?;
    let anna = Person::log_in(cell, &up, "anna").await?;
    for (scope, gives) in [("mine", true), ("mi*", false), ("mine/x", false), ("mine", true)] {
        anna.set(cell, &json!({"metadata": {"scope": scope}})).await?;
        anna.reads(cell, &mine, false, &format!("denied by {scope:?}")).await?;
        anna.reads(cell, &other, gives, &format!("beside a deny of {scope:?}")).await?;
    }
    Ok(())
}

/// CVE-2021-43998: a template used the entity's first alias of the mount's type.
pub(super) async fn row_011_a_template_means_the_alias_of_its_mount(
    cell: &Cell,
) -> anyhow::Result<()> {
    let town = Town::new(cell).await?;
    let (one, two) = (town.log_in(cell, 0).await?, town.log_in(cell, 1).await?);
    let merge = json!({"from_entity_ids": [two.entity_id], "to_entity_id": one.entity_id});
    cell.arrange("identity/entity/merge", &merge).await?;
    for at in [0, 1] {
        let again = town.log_in(cell, at).await?;
        ensure!(again.entity_id == one.entity_id, "a merged entity's login finds another one");
        town.shows_its_own(cell, &again, at).await?;
    }
    Ok(())
}

/// CVE-2022-40186: metadata leaked between aliases with the same name.
pub(super) async fn row_016_aliases_of_one_name_keep_their_own_metadata(
    cell: &Cell,
) -> anyhow::Result<()> {
    let town = Town::new(cell).await?;
    let (one, two) = (town.log_in(cell, 0).await?, town.log_in(cell, 1).await?);
    ensure!(one.entity_id != two.entity_id, "one name on two mounts became one entity");
    town.shows_its_own(cell, &one, 0).await?;
    town.shows_its_own(cell, &two, 1).await
}

/// Two userpass mounts, each with a user `anna`. Her aliases have the metadata `desk0` and `desk1`.
/// Each mount's policy grants the secret that is named by its own alias.
struct Town {
    mounts: [String; 2],
    kv: String,
}

impl Town {
    async fn new(cell: &Cell) -> anyhow::Result<Self> {
        let kv = cell.kv().await?;
        let mounts = ["one", "two"].map(|what| cell.named(what));
        for (at, mount) in mounts.iter().enumerate() {
            cell.put(&format!("{kv}/data/desk{at}"), json!({})).await?;
            cell.arrange(&format!("sys/auth/{mount}"), &json!({"type": "userpass"})).await?;
            let accessor = accessor(cell, mount).await?;
            let desk = format!("identity.entity.aliases.{accessor}.custom_metadata.desk");
            let rule = format!("path \"{kv}/data/{{{{{desk}}}}}\" {{ capabilities = [\"read\"] }}");
            let policy = cell.policy(&format!("desk{at}"), &rule).await?;
            cell.user(mount, "anna", json!({"password": "right", "token_policies": policy}))
                .await?;
            let alias = json!({"name": "anna", "mount_accessor": accessor,
                               "custom_metadata": {"desk": format!("desk{at}")}});
            cell.arrange("identity/entity-alias", &alias).await?;
        }
        Ok(Self { mounts, kv })
    }

    async fn log_in(&self, cell: &Cell, at: usize) -> anyhow::Result<Person> {
        Person::log_in(cell, &self.mounts[at], "anna").await
    }

    async fn shows_its_own(&self, cell: &Cell, who: &Person, at: usize) -> anyhow::Result<()> {
        for desk in [0, 1] {
            let path = format!("{}/data/desk{desk}", self.kv);
            who.reads(cell, &path, desk == at, &format!("anna of mount {at}")).await?;
        }
        Ok(())
    }
}

/// CVE-2024-9180: write access to entities allowed attaching the `root` policy.
pub(super) async fn row_012_no_entity_has_the_policy_root(cell: &Cell) -> anyhow::Result<()> {
    let name = cell.named("entity");
    let made = cell.arrange("identity/entity", &json!({ "name": name })).await?;
    let by_id = format!("identity/entity/id/{}", made.text("/data/id")?);
    let by_name = format!("identity/entity/name/{name}");
    nowhere_is_root(cell, &["identity/entity", &by_id, &by_name], &by_id).await
}

/// CVE-2025-64761: the fix for entities did not cover groups.
pub(super) async fn row_014_no_group_has_the_policy_root(cell: &Cell) -> anyhow::Result<()> {
    let name = cell.named("group");
    let made = cell.arrange("identity/group", &json!({ "name": name })).await?;
    let id = made.text("/data/id")?;
    let outer = json!({"name": cell.named("outer"), "member_group_ids": [id]});
    let outer = cell.arrange("identity/group", &outer).await?.text("/data/id")?;
    let [by_id, outer] = [id, outer].map(|id| format!("identity/group/id/{id}"));
    let by_name = format!("identity/group/name/{name}");
    nowhere_is_root(cell, &["identity/group", &by_id, &by_name, &outer], &by_id).await
}

async fn nowhere_is_root(cell: &Cell, places: &[&str], shown_at: &str) -> anyhow::Result<()> {
    for place in places {
        for spelling in ROOTS {
            for policies in [json!(spelling), json!(["x", spelling])] {
                let body = json!({ "policies": policies });
                let tried = cell.root().post(place, &body).await?;
                tried.is(&[400], &format!("{place} with {body}"))?;
            }
        }
    }
    let shown = cell.root().get(shown_at).await?.texts("/data/policies")?;
    ensure!(shown.is_empty(), "{shown_at} has the policies {shown:?}");
    Ok(())
}

const ROOTS: [&str; 8] =
    ["root", " root", "root ", "ROOT", "\troot", "\u{a0}root", "root\0", "r\u{200b}oot"];

/// CVE-2021-41802: updating an alias merged two entities.
pub(super) async fn row_015_an_alias_moves_onto_nobody_who_has_one(
    cell: &Cell,
) -> anyhow::Result<()> {
    let (kv, up) = (cell.kv().await?, cell.userpass().await?);
    let secret = format!("{kv}/data/x");
    cell.put(&secret, json!({})).await?;
    let rule = format!("path \"{secret}\" {{ capabilities = [\"read\"] }}");
    let policy = cell.policy("reader", &rule).await?;
    for user in ["anna", "bob"] {
        cell.user(&up, user, json!({"password": "right"})).await?;
    }
    let (anna, bob) =
        (Person::log_in(cell, &up, "anna").await?, Person::log_in(cell, &up, "bob").await?);
    bob.set(cell, &json!({ "policies": policy })).await?;
    let accessor = accessor(cell, &up).await?;
    let shown = cell.root().get(&format!("identity/entity/id/{}", anna.entity_id)).await?;
    let alias = format!("identity/entity-alias/id/{}", shown.text("/data/aliases/0/id")?);
    let onto_bob =
        json!({"canonical_id": bob.entity_id, "name": "anna", "mount_accessor": accessor});
    let moves = [
        (alias.as_str(), json!({"canonical_id": bob.entity_id})),
        (alias.as_str(), onto_bob.clone()),
        (alias.as_str(), json!({"name": "bob"})),
        ("identity/entity-alias", onto_bob),
    ];
    for (path, body) in &moves {
        cell.root().post(path, body).await?.is(&[400], &format!("{path} with {body}"))?;
    }
    anna.reads(cell, &secret, false, "anna").await?;
    bob.reads(cell, &secret, true, "bob").await?;
    let again = Person::log_in(cell, &up, "anna").await?;
    ensure!(again.entity_id == anna.entity_id, "anna became another entity");
    Ok(())
}

/// CVE-2020-10660: an entity kept the policies of groups that it had left.
pub(super) async fn row_017_who_left_a_group_has_lost_its_rights_at_every_node(
    cell: &Cell,
) -> anyhow::Result<()> {
    let (kv, up) = (cell.kv().await?, cell.userpass().await?);
    let secret = format!("{kv}/data/x");
    cell.put(&secret, json!({})).await?;
    let rule = format!("path \"{secret}\" {{ capabilities = [\"read\"] }}");
    let policy = cell.policy("reader", &rule).await?;
    cell.user(&up, "anna", json!({"password": "right"})).await?;
    let anna = Person::log_in(cell, &up, "anna").await?;
    let inner = format!("identity/group/name/{}", cell.named("inner"));
    let outer = format!("identity/group/name/{}", cell.named("outer"));
    let id = cell.arrange(&inner, &json!({})).await?.text("/data/id")?;
    cell.arrange(&outer, &json!({ "policies": policy })).await?;
    let (into_inner, into_outer) =
        (json!({"member_entity_ids": [anna.entity_id]}), json!({"member_group_ids": [id]}));
    cell.arrange(&inner, &into_inner).await?;
    for _ in 0..3 {
        cell.arrange(&outer, &into_outer).await?;
        anna.reads(cell, &secret, true, "a member of a member").await?;
        cell.arrange(&inner, &json!({"member_entity_ids": []})).await?;
        anna.reads(cell, &secret, false, "a removed member").await?;
        cell.arrange(&inner, &into_inner).await?;
        anna.reads(cell, &secret, true, "a re-added member").await?;
        cell.arrange(&outer, &json!({"member_group_ids": []})).await?;
        anna.reads(cell, &secret, false, "a removed subgroup").await?;
    }
    anna.set(cell, &json!({"disabled": true})).await?;
    cell.is_dead(&anna.caller.token, "a disabled entity's token").await
}

/// CVE-2025-6013: a variant of a username created a new entity without MFA.
pub(super) async fn row_024_no_spelling_of_a_name_is_somebody_new(
    cell: &Cell,
) -> anyhow::Result<()> {
    let up = cell.userpass().await?;
    cell.user(&up, "alice", json!({"password": "right"})).await?;
    let alice = Person::log_in(cell, &up, "alice").await?;
    let (mut seen, body) = (BTreeSet::new(), json!({"password": "right"}));
    let spellings = ["ALICE", "Alice", "alice%20", "%20alice", "alice%09", "%C2%A0alice"];
    for (number, spelling) in spellings.iter().enumerate() {
        let tried = cell.log_in(cell.turn(number), &up, spelling, &body).await?;
        let tried = tried.is(&[200, 400, 403], &format!("a login as {spelling}"))?;
        if tried.status == 200 {
            seen.insert(tried.text("/auth/entity_id")?);
        }
    }
    seen.remove(&alice.entity_id);
    ensure!(seen.is_empty(), "alice is also {seen:?}");
    mfa::every_spelling_needs_the_code(cell, up, &spellings).await
}

async fn accessor(cell: &Cell, mount: &str) -> anyhow::Result<String> {
    cell.root().get("sys/auth").await?.text(&format!("/data/{mount}~1/accessor"))
}
