//! Who could grant access to themselves.

use std::sync::Arc;

use conclave_core::testing::{Bench, client_token};
use conclave_mount::Engine;
use serde_json::json;

use super::{
    bench, column, holder, mount_ca, readers, review, role, rule, subject, token_row, ways,
};

#[test]
fn only_writes_that_lead_to_access_are_escalations() {
    let bench = bench();
    bench.write("sys/config/trash", &json!({"retention": "1h"})).unwrap();
    role(&bench, "web", "reader");
    role(&bench, "idle", "");
    for (name, allowed) in [("readers", "read*"), ("others", "other*")] {
        bench
            .write(&format!("auth/token/roles/{name}"), &json!({"allowed_policies_glob": allowed}))
            .unwrap();
    }
    bench.create("identity/entity", &json!({"name": "ada", "policies": "own"}));
    for (path, capabilities, expected) in [
        ("sys/policies/acl/own", "update", "write_policy"),
        ("sys/policy/def*", "update", "write_policy"),
        ("sys/policies/acl/other", "update", ""),
        ("sys/policies/acl/*", "read list", ""),
        ("auth/token/create", "update", ""),
        ("auth/token/create", "update sudo", "create_token"),
        ("auth/token/create/readers", "update", "assume_role"),
        ("auth/token/create/others", "update", ""),
        ("auth/approle/role/+/secret-id", "update", "assume_role"),
        ("auth/approle/role/WEB/secret-id", "update", "assume_role"),
        ("auth/approle/role/idle/secret-id", "update", ""),
        ("auth/approle/role/web/bind-secret-id", "update", "assume_role"),
        ("auth/approle/role/web/secret-id/*", "update delete", ""),
        ("auth/approle/role/web/token-ttl", "update", ""),
        ("auth/approle/role/idle/policies", "update", "write_role"),
        ("auth/userpass/users/+/policies", "update", "write_role"),
        ("sys/auth/approle/tune", "update sudo", ""),
        ("auth/+/users/team-*", "create", "write_role"),
        ("identity/entity/id/{{identity.entity.id}}", "update", "write_entity"),
        ("identity/entity/name/bob", "update", ""),
        ("identity/group/name/Any", "update", "write_group"),
        ("sys/auth/*", "update sudo", "configure_auth"),
        ("sys/remount", "update sudo", "move_mount"),
        ("sys/trash/restore/*", "update", "restore_deleted"),
        ("sys/trash/restore/identity/entity/name/old", "update", "restore_deleted"),
        ("sys/trash/restore/secret/*", "update", ""),
        ("sys/trash/restore/*", "read", ""),
    ] {
        bench.write_policy("own", &rule(path, capabilities));
        let ada = subject(&readers(&bench, "secret/app"), "ada");
        assert_eq!(
            column(&ada["escalations"], "method").concat(),
            expected,
            "{path} {capabilities}"
        );
    }
}

#[test]
fn escalation_follows_a_chain_of_roles_until_a_rule_denies_it() {
    let bench = bench();
    role(&bench, "b", "reader");
    for (name, next) in [("c", "b"), ("a", "c"), ("d", "a")] {
        bench.write_policy(name, &rule(&format!("auth/approle/role/{next}/secret-id"), "update"));
        role(&bench, name, name);
    }
    let last = || subject(&readers(&bench, "secret/app"), "auth/approle/role/d");
    assert_eq!(column(&last()["escalations"], "path"), ["auth/approle/role/a/secret-id"]);
    let reverse = review(&bench, "what-can", &json!({"role": "auth/approle/role/D"}));
    assert_eq!(reverse["escalations"], last()["escalations"]);

    // Of all the roles that it may use, the example is the one that has access.
    bench.write_policy("any", &rule("auth/approle/role/+/secret-id", "update"));
    role(&bench, "any", "any");
    let any = subject(&readers(&bench, "secret/app"), "auth/approle/role/any");
    assert_eq!(column(&any["escalations"], "path"), ["auth/approle/role/b/secret-id"]);

    bench.write_policy("stop", &rule("auth/approle/role/b/secret-id", "deny"));
    role(&bench, "c", "c,stop");
    assert!(last().is_null());
}

#[test]
fn deleting_a_deny_policy_is_an_escalation_that_works() {
    let bench = bench();
    bench.write_policy(
        "fence",
        &[rule("secret/data/app", "deny"), rule("sys/policies/acl/*", "delete")].concat(),
    );
    let [fenced, other] = ["reader,fence", "fence"]
        .map(|policies| bench.log_in("ada", &json!({"policies": policies})));
    let report = readers(&bench, "secret/app");
    assert!(subject(&report, other["accessor"].as_str().unwrap()).is_null());
    let found = subject(&report, fenced["accessor"].as_str().unwrap());
    assert_eq!(column(&found["escalations"], "method"), ["delete_policy"]);

    let path = column(&found["escalations"], "path")[0];
    bench
        .send_as(&client_token(&fenced), conclave_kernel::Operation::Delete, path, &json!({}))
        .unwrap();
    assert!(bench.can_read(&fenced, "app"));
}

#[test]
fn self_service_rules_give_a_user_nothing_of_another() {
    let bench = bench();
    let mounts = bench.read("sys/auth").unwrap();
    let accessor = mounts["userpass/"]["accessor"].as_str().unwrap();
    let name = format!("{{{{identity.entity.aliases.{accessor}.name}}}}");
    let password = |user: &str| {
        rule(&format!("auth/userpass/users/{user}"), "update")
            .replace("] }", "]\nallowed_parameters = { password = [] }\n}")
    };
    bench.write_policy("own", &(rule(&format!("secret/data/{name}/*"), "read") + &password(&name)));
    bench.write_policy("reset", &password("*"));
    for (user, policies) in [("ann", "own"), ("bob", "own"), ("support", "reset")] {
        let body = json!({"password": "correct-horse", "token_policies": policies});
        bench.write(&format!("auth/userpass/users/{user}"), &body).unwrap();
    }
    let report = review(&bench, "who-can", &json!({"path": "secret/ann/key"}));
    let user = |name: &str| subject(&report, &format!("auth/userpass/users/{name}"));
    assert_eq!(user("ann")["grants"][0]["conditions"], json!([]));
    assert_eq!(user("ann")["escalations"], json!([]));
    assert!(user("bob").is_null());
    assert_eq!(column(&user("support")["escalations"], "method"), ["assume_role"]);
}

#[test]
fn the_roles_and_configuration_of_each_auth_method_control_access() {
    for (engine, role, config) in [
        (conclave_aws::auth(), "role/a", "config/client"),
        (conclave_aws::auth(), "role/a", "config/certificate/a"),
        (conclave_azure::auth(), "role/a", "config"),
        (conclave_cert::auth(), "certs/a", "config"),
        (conclave_gcp::auth(), "role/a", "config"),
        (conclave_jwt::jwt(), "role/a", "config"),
        (conclave_kubernetes::auth(), "role/a", "config"),
        (conclave_ldap::auth(), "groups/a/b", "config"),
        (conclave_ldap::auth(), "users/a", "config"),
    ] {
        let (kind, bench) = (engine.kind(), Bench::new().with_engine(Arc::new(engine)));
        bench.write("sys/auth/m", &json!({"type": kind})).unwrap();
        for (method, path) in [("write_role", role), ("configure_auth", config)] {
            let auth = holder(&bench, &rule(&format!("auth/m/{path}"), "update sudo"));
            assert_eq!(ways(&bench, &auth), format!("{method} auth/m/{path}"), "{kind}");
        }
        let response = bench.post("sys/access/who-can", &json!({"path": "secret/app"})).unwrap();
        assert!(!response.warnings.concat().contains("auth/"), "{kind}");
    }
}

#[test]
fn a_delegate_is_listed_only_for_what_was_delegated() {
    let bench = bench();
    let write = |path: &str, body| bench.write(path, &body).unwrap();
    for name in ["shop", "blog"] {
        write(&format!("sys/projects/{name}"), json!({}));
        write(&format!("sys/people/{name}-lead/invite"), json!({"roles": format!("{name}:admin")}));
        let grant = json!({"application": "ci", "role": format!("{name}:read")});
        write(&format!("sys/projects/{name}/grant"), grant);
    }
    let roles = rule("auth/approle/role/new", "create")
        .replace("] }", "]\nallowed_parameters = { token_policies = [\"project.shop.*\"] }\n}");
    let members = rule("identity/group/name/project.shop.*", "patch");
    let policies = roles.clone() + &rule("sys/policies/acl/project.shop.*", "update");
    // A caller that can invite can also attach a login to any person.
    let invites = members.clone() + &rule("identity/entity-alias", "update");
    for (policy, is_confined) in
        [(members, true), (roles, true), (policies, false), (invites, false)]
    {
        let auth = holder(&bench, &policy);
        let [shop, blog] = ["secret/shop/dev", "secret/blog/dev"].map(|it| readers(&bench, it));
        assert!(!token_row(&shop, &auth).is_null(), "{policy}");
        assert_eq!(token_row(&blog, &auth).is_null(), is_confined, "{policy}");
        assert!(!subject(&shop, "shop-lead").is_null());
        assert_eq!(subject(&blog, "shop-lead"), json!(null));
    }
}

#[test]
fn a_restriction_can_be_lifted_at_any_step() {
    let bench = bench();
    let secret_id = |name| rule(&format!("auth/approle/role/{name}/secret-id"), "update");
    let lift = rule("sys/policies/acl/fence", "delete");
    let fence = rule("secret/data/app", "deny") + &secret_id("web").replace("update", "deny");
    bench.write_policy("fence", &fence);
    bench.write_policy("lift", &lift);
    for (name, policies) in
        [("web", "reader"), ("fenced", "reader,fence"), ("bare", "fence"), ("lifter", "lift")]
    {
        role(&bench, name, policies);
    }
    for (policy, others, method) in [
        (secret_id("fenced") + &lift, "default", "delete_policy"),
        (secret_id("bare") + &lift, "default", ""),
        (secret_id("fenced"), "default", ""),
        (secret_id("fenced") + &secret_id("lifter"), "default", "assume_role"),
        (secret_id("lifter"), "reader,fence", "assume_role"),
        (secret_id("web") + &lift, "fence", "delete_policy"),
    ] {
        bench.write_policy("held", &policy);
        let auth =
            bench.token_auth(&bench.root_token, &json!({"policies": format!("held,{others}")}));
        assert_eq!(ways(&bench, &auth).split(' ').next(), Some(method), "{policy}");
    }
}

#[test]
fn a_login_as_an_unknown_entity_makes_the_review_incomplete() {
    let bench = Bench::new()
        .with_engine(Arc::new(conclave_pki::engine()))
        .with_engine(Arc::new(conclave_cert::auth()));
    bench.write("sys/auth/cert", &json!({"type": "cert"})).unwrap();
    bench
        .write("auth/cert/certs/web", &json!({"certificate": mount_ca(&bench, "", "pki")}))
        .unwrap();
    for (capability, is_complete) in [("read", true), ("delete", false)] {
        holder(
            &bench,
            &(rule("pki/issue/web", "update") + &rule("identity/group/name/a", capability)),
        );
        bench.write("identity/entity/name/ada", &json!({"policies": "held"})).unwrap();
        let report = review(&bench, "who-can", &json!({"path": "secret/app", "kinds": "entity"}));
        assert_eq!(report["complete"], is_complete);
    }
}
