//! Entities, groups, aliases and identity templates in policies.

use std::collections::BTreeSet;

use anyhow::ensure;
use serde_json::{Value, json};

use super::{TestCase, mfa};
use crate::http::NodeClient;
use crate::response::ResponseExt;

/// A user who has logged in with a password.
struct User {
    caller: NodeClient,
    entity_id: String,
}

impl User {
    async fn log_in(case: &TestCase, mount: &str, user: &str) -> anyhow::Result<Self> {
        let body = json!({"password": "right"});
        let response =
            case.log_in(&case.node, mount, user, &body).await?.check(&[200], "a login")?;
        let caller = case.node.with_token(&response.string("/auth/client_token")?);
        Ok(Self { caller, entity_id: response.string("/auth/entity_id")? })
    }

    /// Updates the user's entity.
    async fn set(&self, case: &TestCase, body: &Value) -> anyhow::Result<()> {
        case.set_up(&format!("identity/entity/id/{}", self.entity_id), body).await?;
        Ok(())
    }

    /// Checks that every node allows, or denies, a read.
    async fn check_read(
        &self,
        case: &TestCase,
        path: &str,
        is_allowed: bool,
        what: &str,
    ) -> anyhow::Result<()> {
        case.check_read(&self.caller, path, is_allowed, what).await
    }
}

/// CVE-2026-5006: a slash in identity metadata added segments to a templated path.
pub(super) async fn slash_in_metadata_adds_no_path_segment(case: &TestCase) -> anyhow::Result<()> {
    check_scopes_grant_nothing(case, &["edge/core", "edge/core/x", "/edge", "edge/", "../edge"])
        .await
}

/// CVE-2026-71543: a wildcard in identity metadata widened a templated rule.
pub(super) async fn wildcard_in_metadata_widens_no_rule(case: &TestCase) -> anyhow::Result<()> {
    check_scopes_grant_nothing(case, &["+", "*", "edge*", "a,root", "%2a", "{{x}}", "edge\u{200b}"])
        .await
}

/// Checks that none of these metadata values makes a templated policy grant a secret.
async fn check_scopes_grant_nothing(case: &TestCase, scopes: &[&str]) -> anyhow::Result<()> {
    let (kv, userpass) = (case.kv().await?, case.userpass().await?);
    let secrets = ["edge/x", "edge/core/x", "other/x"].map(|name| format!("{kv}/data/{name}"));
    for secret in &secrets {
        case.put(secret, json!({})).await?;
    }
    let rule = format!(
        "path \"{kv}/data/{{{{identity.entity.metadata.scope}}}}/*\" {{ capabilities = [\"read\"] }}"
    );
    let policy = case.policy("scoped", &rule).await?;
    case.user(&userpass, "anna", json!({"password": "right", "token_policies": policy})).await?;
    let anna = User::log_in(case, &userpass, "anna").await?;
    anna.set(case, &json!({"metadata": {"scope": "edge"}})).await?;
    anna.check_read(case, &secrets[0], true, "the user's own scope").await?;
    anna.check_read(case, &secrets[2], false, "the user's own scope").await?;
    for scope in scopes {
        anna.set(case, &json!({"metadata": {"scope": scope}})).await?;
        for secret in &secrets {
            anna.check_read(case, secret, false, &format!("the scope {scope:?}")).await?;
        }
    }
    Ok(())
}

/// A forbidden character in a templated deny must deny everything, instead of dropping the rule.
pub(super) async fn check_forbidden_value_denies(case: &TestCase) -> anyhow::Result<()> {
    let (kv, userpass) = (case.mount_kv("denied").await?, case.userpass().await?);
    let [mine, other] = ["mine", "other"].map(|name| format!("{kv}/data/{name}/x"));
    case.put(&mine, json!({})).await?;
    case.put(&other, json!({})).await?;
    let rules = format!(
        "path \"{kv}/*\" {{ capabilities = [\"read\"] }}\n\
         path \"{kv}/data/{{{{identity.entity.metadata.scope}}}}/*\" {{ capabilities = [\"deny\"] }}"
    );
    let policy = case.policy("all-but-one", &rules).await?;
    case.user(&userpass, "anna", json!({"password": "right", "token_policies": policy})).await?;
    let anna = User::log_in(case, &userpass, "anna").await?;
    for (scope, is_allowed) in [("mine", true), ("mi*", false), ("mine/x", false), ("mine", true)] {
        anna.set(case, &json!({"metadata": {"scope": scope}})).await?;
        anna.check_read(case, &mine, false, &format!("denied by {scope:?}")).await?;
        anna.check_read(case, &other, is_allowed, &format!("beside a deny of {scope:?}")).await?;
    }
    Ok(())
}

/// CVE-2021-43998: a template used the entity's first alias of the mount's type.
pub(super) async fn template_uses_the_alias_of_its_mount(case: &TestCase) -> anyhow::Result<()> {
    let mounts = TwoMounts::new(case).await?;
    let (one, two) = (mounts.log_in(case, 0).await?, mounts.log_in(case, 1).await?);
    let merge = json!({"from_entity_ids": [two.entity_id], "to_entity_id": one.entity_id});
    case.set_up("identity/entity/merge", &merge).await?;
    for index in [0, 1] {
        let again = mounts.log_in(case, index).await?;
        ensure!(again.entity_id == one.entity_id, "a merged entity's login finds another one");
        mounts.check_own_desk_only(case, &again, index).await?;
    }
    Ok(())
}

/// CVE-2022-40186: metadata leaked between aliases with the same name.
pub(super) async fn aliases_with_one_name_keep_separate_metadata(
    case: &TestCase,
) -> anyhow::Result<()> {
    let mounts = TwoMounts::new(case).await?;
    let (one, two) = (mounts.log_in(case, 0).await?, mounts.log_in(case, 1).await?);
    ensure!(one.entity_id != two.entity_id, "one name on two mounts became one entity");
    mounts.check_own_desk_only(case, &one, 0).await?;
    mounts.check_own_desk_only(case, &two, 1).await
}

/// Two userpass mounts, each with a user `anna`. Her aliases have the metadata `desk0` and `desk1`.
/// Each mount's policy grants the secret that is named by its own alias.
struct TwoMounts {
    mounts: [String; 2],
    kv: String,
}

impl TwoMounts {
    async fn new(case: &TestCase) -> anyhow::Result<Self> {
        let kv = case.kv().await?;
        let mounts = ["one", "two"].map(|what| case.named(what));
        for (index, mount) in mounts.iter().enumerate() {
            case.put(&format!("{kv}/data/desk{index}"), json!({})).await?;
            case.set_up(&format!("sys/auth/{mount}"), &json!({"type": "userpass"})).await?;
            let accessor = accessor(case, mount).await?;
            let desk = format!("identity.entity.aliases.{accessor}.custom_metadata.desk");
            let rule = format!("path \"{kv}/data/{{{{{desk}}}}}\" {{ capabilities = [\"read\"] }}");
            let policy = case.policy(&format!("desk{index}"), &rule).await?;
            case.user(mount, "anna", json!({"password": "right", "token_policies": policy}))
                .await?;
            let alias = json!({"name": "anna", "mount_accessor": accessor,
                               "custom_metadata": {"desk": format!("desk{index}")}});
            case.set_up("identity/entity-alias", &alias).await?;
        }
        Ok(Self { mounts, kv })
    }

    async fn log_in(&self, case: &TestCase, index: usize) -> anyhow::Result<User> {
        User::log_in(case, &self.mounts[index], "anna").await
    }

    async fn check_own_desk_only(
        &self,
        case: &TestCase,
        user: &User,
        index: usize,
    ) -> anyhow::Result<()> {
        for desk in [0, 1] {
            let path = format!("{}/data/desk{desk}", self.kv);
            user.check_read(case, &path, desk == index, &format!("anna of mount {index}")).await?;
        }
        Ok(())
    }
}

/// CVE-2024-9180: write access to entities allowed attaching the `root` policy.
pub(super) async fn entity_cannot_have_the_root_policy(case: &TestCase) -> anyhow::Result<()> {
    let name = case.named("entity");
    let created = case.set_up("identity/entity", &json!({ "name": name })).await?;
    let by_id = format!("identity/entity/id/{}", created.string("/data/id")?);
    let by_name = format!("identity/entity/name/{name}");
    check_root_rejected(case, &["identity/entity", &by_id, &by_name], &by_id).await
}

/// CVE-2025-64761: the fix for entities did not cover groups.
pub(super) async fn group_cannot_have_the_root_policy(case: &TestCase) -> anyhow::Result<()> {
    let name = case.named("group");
    let created = case.set_up("identity/group", &json!({ "name": name })).await?;
    let id = created.string("/data/id")?;
    let outer = json!({"name": case.named("outer"), "member_group_ids": [id]});
    let outer = case.set_up("identity/group", &outer).await?.string("/data/id")?;
    let [by_id, outer] = [id, outer].map(|id| format!("identity/group/id/{id}"));
    let by_name = format!("identity/group/name/{name}");
    check_root_rejected(case, &["identity/group", &by_id, &by_name, &outer], &by_id).await
}

async fn check_root_rejected(
    case: &TestCase,
    paths: &[&str],
    read_path: &str,
) -> anyhow::Result<()> {
    for path in paths {
        for variant in ROOT_VARIANTS {
            for policies in [json!(variant), json!(["x", variant])] {
                let body = json!({ "policies": policies });
                let response = case.root().post(path, &body).await?;
                response.check(&[400], &format!("{path} with {body}"))?;
            }
        }
    }
    let policies = case.root().get(read_path).await?.strings("/data/policies")?;
    ensure!(policies.is_empty(), "{read_path} has the policies {policies:?}");
    Ok(())
}

const ROOT_VARIANTS: [&str; 8] =
    ["root", " root", "root ", "ROOT", "\troot", "\u{a0}root", "root\0", "r\u{200b}oot"];

/// CVE-2021-41802: updating an alias merged two entities.
pub(super) async fn alias_update_cannot_merge_entities(case: &TestCase) -> anyhow::Result<()> {
    let (kv, userpass) = (case.kv().await?, case.userpass().await?);
    let secret = format!("{kv}/data/x");
    case.put(&secret, json!({})).await?;
    let rule = format!("path \"{secret}\" {{ capabilities = [\"read\"] }}");
    let policy = case.policy("reader", &rule).await?;
    for user in ["anna", "bob"] {
        case.user(&userpass, user, json!({"password": "right"})).await?;
    }
    let (anna, bob) =
        (User::log_in(case, &userpass, "anna").await?, User::log_in(case, &userpass, "bob").await?);
    bob.set(case, &json!({ "policies": policy })).await?;
    let accessor = accessor(case, &userpass).await?;
    let entity = case.root().get(&format!("identity/entity/id/{}", anna.entity_id)).await?;
    let alias = format!("identity/entity-alias/id/{}", entity.string("/data/aliases/0/id")?);
    let onto_bob =
        json!({"canonical_id": bob.entity_id, "name": "anna", "mount_accessor": accessor});
    let moves = [
        (alias.as_str(), json!({"canonical_id": bob.entity_id})),
        (alias.as_str(), onto_bob.clone()),
        (alias.as_str(), json!({"name": "bob"})),
        ("identity/entity-alias", onto_bob),
    ];
    for (path, body) in &moves {
        case.root().post(path, body).await?.check(&[400], &format!("{path} with {body}"))?;
    }
    anna.check_read(case, &secret, false, "anna").await?;
    bob.check_read(case, &secret, true, "bob").await?;
    let again = User::log_in(case, &userpass, "anna").await?;
    ensure!(again.entity_id == anna.entity_id, "anna became another entity");
    Ok(())
}

/// CVE-2020-10660: an entity kept the policies of groups that it had left.
pub(super) async fn leaving_a_group_revokes_access_at_every_node(
    case: &TestCase,
) -> anyhow::Result<()> {
    let (kv, userpass) = (case.kv().await?, case.userpass().await?);
    let secret = format!("{kv}/data/x");
    case.put(&secret, json!({})).await?;
    let rule = format!("path \"{secret}\" {{ capabilities = [\"read\"] }}");
    let policy = case.policy("reader", &rule).await?;
    case.user(&userpass, "anna", json!({"password": "right"})).await?;
    let anna = User::log_in(case, &userpass, "anna").await?;
    let inner = format!("identity/group/name/{}", case.named("inner"));
    let outer = format!("identity/group/name/{}", case.named("outer"));
    let id = case.set_up(&inner, &json!({})).await?.string("/data/id")?;
    case.set_up(&outer, &json!({ "policies": policy })).await?;
    let (into_inner, into_outer) =
        (json!({"member_entity_ids": [anna.entity_id]}), json!({"member_group_ids": [id]}));
    case.set_up(&inner, &into_inner).await?;
    for _ in 0..3 {
        case.set_up(&outer, &into_outer).await?;
        anna.check_read(case, &secret, true, "a member of a member").await?;
        case.set_up(&inner, &json!({"member_entity_ids": []})).await?;
        anna.check_read(case, &secret, false, "a removed member").await?;
        case.set_up(&inner, &into_inner).await?;
        anna.check_read(case, &secret, true, "a re-added member").await?;
        case.set_up(&outer, &json!({"member_group_ids": []})).await?;
        anna.check_read(case, &secret, false, "a removed subgroup").await?;
    }
    anna.set(case, &json!({"disabled": true})).await?;
    case.check_rejected(&anna.caller.token, "a disabled entity's token").await
}

/// CVE-2025-6013: a variant of a username created a new entity without MFA.
pub(super) async fn username_variants_share_one_entity(case: &TestCase) -> anyhow::Result<()> {
    let userpass = case.userpass().await?;
    case.user(&userpass, "alice", json!({"password": "right"})).await?;
    let alice = User::log_in(case, &userpass, "alice").await?;
    let (mut seen, body) = (BTreeSet::new(), json!({"password": "right"}));
    let variants = ["ALICE", "Alice", "alice%20", "%20alice", "alice%09", "%C2%A0alice"];
    for (number, variant) in variants.iter().enumerate() {
        let response = case.log_in(case.round_robin(number), &userpass, variant, &body).await?;
        let response = response.check(&[200, 400, 403], &format!("a login as {variant}"))?;
        if response.status == 200 {
            seen.insert(response.string("/auth/entity_id")?);
        }
    }
    seen.remove(&alice.entity_id);
    ensure!(seen.is_empty(), "alice is also {seen:?}");
    mfa::check_variants_need_code(case, userpass, &variants).await
}

async fn accessor(case: &TestCase, mount: &str) -> anyhow::Result<String> {
    case.root().get("sys/auth").await?.string(&format!("/data/{mount}~1/accessor"))
}
