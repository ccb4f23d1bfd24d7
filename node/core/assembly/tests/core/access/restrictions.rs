//! Ways around conditions and deny rules. Each test takes the way that the review lists.

use conclave_core::testing::{Bench, CONTROL_GROUP, client_token, entity_id, parsed};
use conclave_kernel::Operation;
use serde_json::{Value, json};

use super::{bench, column, holder, log_in, readers, review, rule, subject, user, ways};

fn guarded(path: &str, capabilities: &str) -> String {
    rule(path, capabilities).replace("] }", &format!("]\n{CONTROL_GROUP}\n}}"))
}

/// Whether it gets the secret without an approval.
fn reads(bench: &Bench, auth: &Value) -> bool {
    bench.get_as(&client_token(auth), "secret/data/app").is_ok_and(|it| it.data.is_some())
}

fn delete(bench: &Bench, auth: &Value, path: &str) {
    bench.send_as(&client_token(auth), Operation::Delete, path, &json!({})).unwrap();
}

#[test]
fn escaping_an_approval_is_an_escalation() {
    let (bench, path) = (bench(), "sys/policies/acl/guard");
    let open = json!({"policy": rule("secret/data/app", "read")});
    for (operation, method) in
        [(Operation::Write, "write_policy"), (Operation::Delete, "delete_policy")]
    {
        bench.write_policy(
            "guard",
            &(guarded("secret/data/app", "read") + &rule(path, operation.name())),
        );
        let auth = bench.log_in("ada", &json!({"policies": "guard,reader"}));
        assert!(!reads(&bench, &auth));
        assert_eq!(ways(&bench, &auth), format!("{method} {path}"));
        bench.send_as(&client_token(&auth), operation, path, &open).unwrap();
        assert!(reads(&bench, &auth));
    }
}

#[test]
fn the_least_restricted_way_is_shown() {
    let bench = bench();
    bench.write_policy("a-guarded", &guarded("secret/data/app", "read"));
    for name in ["a", "b"] {
        let role = json!({"allowed_policies": "a-guarded,reader"});
        bench.write(&format!("auth/token/roles/{name}"), &role).unwrap();
    }
    let grants = &subject(&readers(&bench, "secret/app"), "auth/token/roles/b")["grants"];
    assert_eq!(column(&grants[0]["sources"], "policy"), ["reader"]);
    assert_eq!(grants[0]["conditions"], json!([]));

    let text = guarded("auth/token/create/a", "update") + &rule("auth/token/create/*", "update");
    let auth = holder(&bench, &text);
    assert_eq!(ways(&bench, &auth), "assume_role auth/token/create/b");
    let created =
        bench.post_as(&client_token(&auth), "auth/token/create/b", &json!({"policies": "reader"}));
    assert!(reads(&bench, &parsed(created.unwrap().auth)));
}

#[test]
fn deleting_the_group_that_denies_is_an_escalation() {
    for target in ["name/inner", "name/outer", "id/ID", "name/staff"] {
        let bench = bench();
        bench.write_policy("fence", &rule("secret/data/app", "deny"));
        let auth = bench.log_in("ada", &json!({"policies": "janitor"}));
        let group = |name, policies| {
            let body = json!({"name": name, "policies": policies, "member_entity_ids": [entity_id(&auth)]});
            bench.create("identity/group", &body)
        };
        group("staff", "reader");
        let outer =
            json!({"name": "outer", "policies": "fence", "member_group_ids": [group("inner", "")]});
        let path = format!(
            "identity/group/{}",
            target.replace("ID", &bench.create("identity/group", &outer))
        );
        bench.write_policy("janitor", &rule(&path, "delete"));
        let (listed, reverse) = (
            ways(&bench, &auth),
            review(&bench, "what-can", &json!({"accessor": auth["accessor"]})),
        );
        delete(&bench, &auth, &path);
        let helps = target != "name/staff";
        assert_eq!(reads(&bench, &auth), helps);
        assert_eq!(listed, if helps { format!("delete_group {path}") } else { String::new() });
        assert_eq!(column(&reverse["escalations"], "path") == [&path], helps);
    }
}

#[test]
fn all_deny_rules_must_be_deletable() {
    let bench = bench();
    ["one", "two"]
        .iter()
        .for_each(|name| bench.write_policy(name, &rule("secret/data/app", "deny")));
    let auth = bench.log_in("ada", &json!({"policies": "janitor,reader,one"}));
    let group = json!({"name": "two", "policies": "two", "member_entity_ids": [entity_id(&auth)]});
    bench.create("identity/group", &group);
    let (policy, group) = ("sys/policy/one", "identity/group/name/two");
    bench.write_policy("janitor", &rule(group, "delete"));
    assert_eq!(ways(&bench, &auth), "");
    bench.write_policy("janitor", &(rule(group, "delete") + &rule(policy, "delete")));
    assert_eq!(ways(&bench, &auth), format!("delete_policy {policy}, delete_group {group}"));
    [policy, group].iter().for_each(|path| delete(&bench, &auth, path));
    assert!(reads(&bench, &auth));
}

#[test]
fn a_user_that_deletes_its_entity_or_alias_logs_in_without_its_deny_rules() {
    for pattern in ["identity/entity/id/*", "identity/entity-alias/id/*"] {
        let bench = bench();
        bench.write_policy("fence", &(rule("secret/data/app", "deny") + &rule(pattern, "delete")));
        let auth = user(&bench, "ada", "reader");
        bench
            .write("identity/entity", &json!({"id": entity_id(&auth), "policies": "fence"}))
            .unwrap();
        let row = subject(&readers(&bench, "secret/app"), "auth/userpass/users/ada");
        assert_eq!(row["grants"], json!([]));
        assert_eq!(column(&row["escalations"], "method"), ["delete_entity"]);
        delete(&bench, &auth, column(&row["escalations"], "path")[0]);
        assert!(reads(&bench, &log_in(&bench, "ada", "first")));
    }
}

#[test]
fn disabling_the_auth_method_of_an_external_group_lifts_its_deny_rules() {
    let (bench, method) = (bench(), "sys/auth/gate");
    bench.write_policy("fence", &rule("secret/data/app", "deny"));
    let group = json!({"name": "fenced", "type": "external", "policies": "fence"});
    let alias = |name: &str, id: &str| json!({"name": name, "mount_accessor": bench.auth_accessor("gate"), "canonical_id": id});
    bench.create("identity/group-alias", &alias("fenced", &bench.create("identity/group", &group)));
    let ada = user(&bench, "ada", "reader");
    bench.create("identity/entity-alias", &alias("ada", &entity_id(&ada)));
    bench.log_in("ada", &json!({"groups": ["fenced"]}));
    assert!(!reads(&bench, &ada));

    let password = "auth/userpass/users/ada/password";
    let auth = holder(&bench, &(rule(password, "update") + &rule("sys/auth/side", "delete sudo")));
    assert_eq!(ways(&bench, &auth), "");
    bench.write_policy("held", &(rule(password, "update") + &rule(method, "delete sudo")));
    assert_eq!(ways(&bench, &auth), format!("delete_group {method}"));
    bench.write_policy("reader", &(rule("secret/data/app", "read") + &rule(method, "delete sudo")));
    assert_eq!(ways(&bench, &ada), format!("delete_group {method}"));

    delete(&bench, &auth, method);
    bench.maintain(4);
    bench.post_as(&client_token(&auth), password, &json!({"password": "second"})).unwrap();
    assert!(reads(&bench, &log_in(&bench, "ada", "second")));
}

#[test]
fn a_child_token_escapes_by_changing_the_policy_of_its_creator() {
    let (bench, path) = (bench(), "sys/policy/fence");
    for (operation, method) in
        [(Operation::Write, "write_policy"), (Operation::Delete, "delete_policy")]
    {
        bench.write_policy("fence", &rule("secret/data/app", "deny"));
        bench.write_policy(
            "own",
            &(rule("auth/token/create", "update") + &rule(path, operation.name())),
        );
        let parent = bench.create_token(&json!({"policies": "own,reader,fence"}));
        let auth = bench.token_auth(&parent, &json!({"policies": "own,reader"}));
        assert!(!reads(&bench, &auth));
        assert_eq!(ways(&bench, &auth), format!("{method} {path}"));
        bench
            .send_as(&client_token(&auth), operation, path, &json!({"policy": rule("a", "read")}))
            .unwrap();
        assert!(reads(&bench, &auth));
    }
}
