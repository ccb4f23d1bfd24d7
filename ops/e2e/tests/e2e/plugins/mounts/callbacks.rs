//! Every call that a plugin can make to its host gets Vault's answer.

use conclave_testkit::Api;
use conclave_testkit::plugins::test_plugin;
use serde_json::{Value, json};

use super::logged_in;
use super::vault::{Pair, normalize};

#[test]
#[ignore = "needs go, vault"]
fn every_callback_gets_the_answer_of_vault() {
    let pair = Pair::start("secret", &test_plugin(), &["secret"]);
    let config = json!({"default_lease_ttl": "1m", "max_lease_ttl": "1h", "force_no_cache": true});
    pair.both("POST", "sys/mounts/plain", json!({"type": "external"}));
    pair.both(
        "POST",
        "sys/mounts/tuned",
        json!({"type": "external", "local": true, "config": config}),
    );
    let policy = "length = 8\nrule \"charset\" { charset = \"x\" }";
    pair.both("POST", "sys/policies/password/known", json!({"policy": policy}));
    let users = pair.apis().map(|api| log_in(&api));

    // The plugin lists the methods of its SDK's protocol, so none can be forgotten.
    let listed = users[1].get("plain/callback")["data"]["keys"].take();
    let listed = listed.as_array().unwrap().iter().map(|name| name.as_str().unwrap());
    let mut differences = Vec::new();
    for method in ["Put"].into_iter().chain(listed).chain(["Get", "List"]) {
        for (mount, with) in
            ARGUMENTS.map(|with| ("plain", with)).into_iter().chain([("tuned", "known")])
        {
            let [ours, theirs] = users.each_ref().map(|user| {
                let call = json!({"method": method, "with": with});
                normalize(
                    user.retrying(&[503]).post(&format!("{mount}/callback"), call)["data"].take(),
                )
            });
            let is_addition = ONLY_OURS.contains(&method) && theirs["failed"] == true;
            let [ours, theirs] = [ours, theirs].map(without_known_differences);
            if ours != theirs && !is_addition {
                differences.push(format!("{method}({with:?}) at {mount}: {ours}, not {theirs}"));
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// Conclave has no seal wrapping, and tells more about an entity and a userpass alias.
fn without_known_differences(mut data: Value) -> Value {
    for (object, field) in
        [("/answer", "SealWrap"), ("/answer", "namespace_id"), ("/answer/aliases/0", "metadata")]
    {
        if let Some(Value::Object(fields)) = data.pointer_mut(object) {
            fields.remove(field);
        }
    }
    data
}

/// A user whose entity has metadata, an alias, a direct group and an inherited one.
fn log_in(api: &Api) -> Api {
    let post = |path: &str, body: Value| api.retrying(&[503]).post(path, body);
    let policy = r#"path "*" { capabilities = ["read", "update"] }"#;
    post("sys/policy/all", json!({"policy": policy}));
    post("sys/auth/userpass", json!({"type": "userpass"}));
    post("auth/userpass/users/ada", json!({"password": "secret", "policies": "all"}));
    let accessor = api.retrying(&[503]).get("sys/auth")["data"]["userpass/"]["accessor"].take();
    let entity =
        post("identity/entity", json!({"name": "ada", "metadata": {"a": "1"}}))["data"]["id"]
            .take();
    let alias = json!({"name": "ada", "canonical_id": entity, "mount_accessor": accessor,
        "custom_metadata": {"b": "2"}});
    post("identity/entity-alias", alias);
    let direct = json!({"name": "direct", "member_entity_ids": [entity], "metadata": {"c": "3"}});
    let direct = post("identity/group", direct)["data"]["id"].take();
    post("identity/group", json!({"name": "above", "member_group_ids": [direct]}));
    logged_in(api, &post("auth/userpass/login/ada", json!({"password": "secret"})))
}

/// Vault's community edition refuses these calls. `logins` checks our answers.
const ONLY_OURS: [&str; 2] = ["GenerateIdentityToken", "ResponseWrapData"];

/// Keys, names and IDs. For an entity, `known` stands for the caller's.
const ARGUMENTS: [&str; 7] = ["known", "", "a", "a/", "a/b/c", "a//b", "a/é %"];
