//! A restore that leaves a restriction missing is refused, or keeps logins closed.

use conclave_core::testing::{LoginBench, client_token, entity_id};

use super::*;
use crate::cheap_hashes;

const GROUP: &str = "identity/group/name/temps";
const ENFORCEMENT: &str = "identity/mfa/login-enforcement/e";

/// A namespace in which `ada` needs MFA, `bob` is disabled, and a group denies `cy` a secret.
/// Returns the paths to delete, in Terraform's order.
fn team() -> (LoginBench, Vec<String>) {
    let bench = LoginBench::on(bench());
    post(&bench, "sys/namespaces/team", json!({}));
    let write = |path: &str, body| post(&bench, &format!("team/{path}"), body);
    write("sys/mounts/kv", json!({"type": "kv"}));
    write("sys/auth/gate", json!({"type": "gate"}));
    write("kv/pay", json!({"a": 1}));
    for name in ["read", "deny"] {
        let policy = format!(r#"path "kv/*" {{ capabilities = ["{name}"] }}"#);
        write(&format!("sys/policy/{name}"), json!({"policy": policy}));
    }
    let [ada, bob, cy] = ["ada", "bob", "cy"].map(|name| entity_id(&log_in(&bench, name).unwrap()));
    let method = write("identity/mfa/method/totp", json!({"issuer": "i"}))["method_id"].clone();
    write(ENFORCEMENT, json!({"mfa_method_ids": method, "identity_entity_ids": ada}));
    write(&format!("identity/entity/id/{bob}"), json!({"disabled": true}));
    write(GROUP, json!({"policies": "deny", "member_entity_ids": cy}));
    write("auth/token/roles/r", json!({}));
    let paths = format!(
        "{ENFORCEMENT} identity/mfa/method/totp/{} identity/entity/id/{bob} {GROUP} \
         identity/entity/id/{cy} auth/token/roles/r sys/policy/deny sys/policy/read kv/pay \
         sys/mounts/kv sys/auth/gate",
        method.as_str().unwrap()
    );
    let paths = paths.split(' ').map(|path| format!("team/{path}"));
    (bench, paths.chain(["sys/namespaces/team".into()]).collect())
}

fn log_in(bench: &Bench, name: &str) -> Result<Value, Error> {
    bench.advance_clock_ms(1);
    let response =
        bench.post(&format!("team/auth/gate/login/{name}"), &json!({"policies": "read"}));
    response.map(|response| parsed(response.auth))
}

fn readers(bench: &Bench) -> Vec<&'static str> {
    let reads = |auth| bench.get_as(&client_token(&auth), "team/kv/pay").is_ok();
    ["ada", "bob", "cy", "di"]
        .into_iter()
        .filter(|name| log_in(bench, name).is_ok_and(reads))
        .collect()
}

fn delete_all(bench: &Bench, paths: &[impl AsRef<str>]) {
    for path in paths {
        bench.delete(path.as_ref()).unwrap();
        bench.maintain(1);
    }
}

#[test]
fn a_namespace_returns_with_its_guards_as_the_dry_run_predicts() {
    let (bench, paths) = team();
    assert_eq!(readers(&bench), ["di"]);
    delete_all(&bench, &paths);
    let commits = bench.commits();
    let mut preview = bench.read("sys/trash/restore/team").unwrap();
    assert_eq!(bench.commits(), commits);
    assert_eq!(post(&bench, "sys/trash/restore/team", json!({"dry_run": true})), preview);
    assert!(bench.read("team/sys/mounts").is_err());
    preview["dry_run"] = false.into();
    assert_eq!(restore(&bench, "team").unwrap(), preview);
    assert_eq!(column(&preview["restored"], "path").len(), paths.len() - 1);
    assert_eq!(readers(&bench), ["di"]);
}

#[test]
fn a_guard_that_cannot_return_is_named_and_closes_logins() {
    for reason in
        ["purged", "permanently", "expired", "another token", "still in", "removed", "older"]
    {
        let (bench, paths) = team();
        let (group, mut restorer) = (format!("team/{GROUP}"), bench.root_token.clone());
        match reason {
            "purged" => {
                bench.delete(&group).unwrap();
                post(&bench, &format!("team/sys/trash/purge/{GROUP}"), json!({}));
            }
            "permanently" => {
                post(&bench, "sys/config/trash", json!({"retention": 0}));
                bench.delete(&group).unwrap();
                post(&bench, "sys/config/trash", json!({"retention": "7d"}));
            }
            "expired" => {
                post(&bench, "sys/config/trash", json!({"retention": "1m"}));
                bench.delete(&group).unwrap();
                bench.advance_clock_s(61);
            }
            "another token" => delete_as(&bench, &token_with(&bench, &[("*", "delete")]), &group),
            "still in" => {
                restorer = token_with(&bench, &[("*", "create update sudo"), (&group, "read")])
            }
            "removed" => drop(post(&bench, &group, json!({"member_entity_ids": []}))),
            _ => bench.set_feature_level(5),
        }
        delete_all(&bench, &paths);
        bench.set_feature_level(6);
        let restored =
            parsed(bench.post_as(&restorer, "sys/trash/restore/team", &json!({})).unwrap().data);
        let missing = &restored["missing"];
        assert_eq!(column(missing, "path"), [if reason == "older" { "(unknown)" } else { GROUP }]);
        assert!(column(missing, "reason")[0].contains(reason), "{reason}: {missing}");
        assert!(log_in(&bench, "di").unwrap_err().message.contains("logins are closed"));

        bench.advance_clock_s(3 * 3600);
        bench.delete("sys/namespaces/team").unwrap();
        assert_eq!(restore(&bench, "team").unwrap()["logins_closed"], true);
        assert_eq!(bench.read("sys/trash").unwrap()["logins_closed"], json!(["team"]));
        let (allow, weak) =
            ("sys/trash/allow-logins/team", token_with(&bench, &[("sys/trash/*", "update")]));
        assert_eq!(code(bench.post_as(&weak, allow, &json!({}))), ErrorCode::PermissionDenied);
        post(&bench, allow, json!({}));
        assert!(readers(&bench).contains(&"di"));
        assert_eq!(code(bench.write(allow, &json!({}))), ErrorCode::NotFound);
    }
}

#[test]
fn a_cluster_that_cannot_close_logins_refuses_the_restore() {
    let (bench, paths) = team();
    bench.set_feature_level(5);
    delete_all(&bench, &paths);
    assert!(restore(&bench, "team").unwrap_err().message.contains("allow_wider_access"));
    post(&bench, "sys/trash/restore/team", json!({"allow_logins": true}));
    assert!(readers(&bench).contains(&"di"));
}

#[test]
fn an_auth_mount_misses_the_recent_guards_of_its_namespace_and_parents() {
    let (bench, _) = team();
    let method = post(&bench, "identity/mfa/method/totp", json!({"issuer": "i"}));
    post(
        &bench,
        ENFORCEMENT,
        json!({"mfa_method_ids": method["method_id"], "auth_method_types": "gate"}),
    );
    bench.delete(&format!("team/{ENFORCEMENT}")).unwrap();
    bench.advance_clock_s(3601);
    delete_all(&bench, &[ENFORCEMENT, "team/sys/auth/gate"]);
    bench.advance_clock_s(86_400);
    bench.delete("team/sys/policy/deny").unwrap();
    let restored = post(&bench, "team/sys/trash/restore/auth/gate", json!({"to": "auth/new"}));
    assert_eq!(column(&restored["missing"], "path"), ["sys/policies/acl/deny", ENFORCEMENT]);
    post(&bench, "team/sys/remount", json!({"from": "auth/new", "to": "auth/gate"}));
    assert!(readers(&bench).is_empty());
    post(&bench, "team/sys/trash/restore/sys/policies/acl/deny", json!({}));
    post(&bench, "team/sys/trash/allow-logins/auth/gate", json!({}));
    assert_eq!(readers(&bench), ["ada", "di"]);
}

#[test]
fn a_certificate_role_does_not_return_unnoticed_without_its_crl() {
    let bench = bench()
        .with_engine(Arc::new(conclave_pki::engine()))
        .with_engine(Arc::new(conclave_cert::auth()));
    post(&bench, "sys/mounts/pki", json!({"type": "pki"}));
    post(&bench, "sys/auth/cert", json!({"type": "cert"}));
    let root =
        post(&bench, "pki/root/generate/internal", json!({"common_name": "r", "key_type": "ec"}));
    let [crl, role] = ["auth/cert/crls/c", "auth/cert/certs/r"];
    post(&bench, role, json!({"certificate": root["certificate"]}));
    post(&bench, crl, json!({"crl": bench.read("pki/cert/crl").unwrap()["certificate"]}));
    delete_all(&bench, &[crl, role]);
    assert!(restore(&bench, role).unwrap_err().message.contains(crl));
    bench.delete("sys/auth/cert").unwrap();
    let token =
        token_with(&bench, &[("sys/*", "update sudo"), (role, "create update"), (crl, "update")]);
    let response = bench.post_as(&token, "sys/trash/restore/auth/cert", &json!({})).unwrap();
    assert!(response.warnings.concat().contains(crl));
    let data = parsed(response.data);
    assert_eq!(
        ["restored", "skipped", "missing"].map(|list| column(&data[list], "path")),
        [[role], [crl], [crl]]
    );
    assert_eq!(data["logins_closed"], true);
    restore(&bench, crl).unwrap();
}

#[test]
fn a_pending_login_and_an_oidc_code_end_with_their_namespace() {
    let (bench, _) = team();
    let oidc = |path: &str, body| post(&bench, &format!("team/identity/oidc/{path}"), body);
    let uri = "https://app.example/cb";
    oidc("key/k", json!({"algorithm": "ES256", "allowed_client_ids": "*"}));
    oidc("role/r", json!({"key": "k"}));
    oidc("client/app", json!({"key": "k", "redirect_uris": uri, "assignments": "allow_all"}));
    post(
        &bench,
        "team/sys/policy/read",
        json!({"policy": r#"path "*" { capabilities = ["read", "update"] }"#}),
    );
    let client = bench.read("team/identity/oidc/client/app").unwrap();
    let grants =
        || {
            let token = client_token(&log_in(&bench, "di").unwrap());
            let mut body = json!({
                "client_id": client["client_id"], "client_secret": client["client_secret"],
                "redirect_uri": uri, "response_type": "code", "scope": "openid", "state": "s",
                "grant_type": "authorization_code",
            });
            let send = |response: Result<_, _>| crate::oidc::data(response.unwrap());
            body["code"] =
                send(bench.post_as(&token, "team/identity/oidc/provider/default/authorize", &body))
                    ["code"]
                    .take();
            (body, send(bench.get_as(&token, "team/identity/oidc/token/r")))
        };
    let works = |(exchange, token): (Value, Value)| {
        let verdict =
            crate::oidc::data(bench.post("team/identity/oidc/introspect", &token).unwrap());
        [
            bench.post("team/identity/oidc/provider/default/token", &exchange).is_ok(),
            verdict["active"] == true,
        ]
    };
    let (old, pending) = (grants(), log_in(&bench, "ada").unwrap()["mfa_requirement"].take());
    bench.delete("sys/namespaces/team").unwrap();
    restore(&bench, "team").unwrap();
    bench.advance_clock_s(1);
    assert_eq!([works(old), works(grants())], [[false; 2], [true; 2]]);
    assert_invalid(bench.write("team/sys/mfa/validate", &pending));
}

#[test]
fn a_group_waits_for_an_enforcement_and_its_method() {
    let (bench, paths) = team();
    delete_all(&bench, &[&paths[0], &paths[1], &paths[3]]);
    let route = format!("team/sys/trash/restore/{GROUP}");
    assert_invalid(bench.write(&route, &json!({})));
    let missing = &bench.read(&route).unwrap()["missing"];
    assert_eq!(column(missing, "kind"), ["mfa-method", "mfa-enforcement"]);
    for path in column(missing, "path").into_iter().chain([GROUP]) {
        post(&bench, &format!("team/sys/trash/restore/{path}"), json!({}));
    }
}

#[test]
fn every_restore_names_the_missing_guards_that_the_caller_may_see() {
    let (bench, _) = team();
    bench.write_policy("no", r#"path "team/*" { capabilities = ["deny"] }"#);
    delete_all(&bench, &["sys/namespaces/team", "sys/policy/no"]);
    assert!(restore(&bench, "team").unwrap_err().message.contains("sys/policies/acl/no"));
    restore(&bench, "sys/policies/acl/no").unwrap();
    assert_eq!(restore(&bench, "team").unwrap()["logins_closed"], false);

    bench.delete(&format!("team/{GROUP}")).unwrap();
    let agreed = json!({"allow_wider_access": true});
    for (capability, shown) in [("list", "(hidden)"), ("read", GROUP)] {
        let rules = [
            ("team/*", "create update"),
            ("team/sys/trash", capability),
            ("team/sys/trash/allow-logins/*", "deny"),
        ];
        let token = token_with(&bench, &rules);
        for path in ["kv/pay", "sys/mounts/kv", "sys/policies/acl/read"] {
            bench.delete(&format!("team/{path}")).unwrap();
            let route = format!("team/sys/trash/restore/{}", path.replace("sys/mounts/", ""));
            assert_eq!(bench.read(&route).unwrap()["refused"], true);
            assert!(bench.post_as(&token, &route, &json!({})).unwrap_err().message.contains(shown));
            assert_eq!(code(bench.post_as(&token, &route, &agreed)), ErrorCode::PermissionDenied);
            assert_eq!(column(&post(&bench, &route, agreed.clone())["missing"], "path"), [GROUP]);
        }
    }
}

#[test]
fn a_secret_waits_for_every_restriction_of_its_readers() {
    // The enforcement, a disabled entity, the group, its member and its policy.
    for index in [0, 2, 3, 4, 6] {
        let (bench, paths) = team();
        delete_all(&bench, &["team/kv/pay", "team/sys/mounts/kv", &paths[index]]);
        assert_invalid(bench.write("team/sys/trash/restore/kv", &json!({})));
        let preview =
            post(&bench, "team/sys/trash/restore/kv", json!({"dry_run": true, "contents": false}));
        assert_eq!(preview["contents_restored"], 0);
        for path in column(&preview["missing"], "path").into_iter().chain(["kv"]) {
            post(&bench, &format!("team/sys/trash/restore/{path}"), json!({}));
        }
        assert_eq!(readers(&bench), ["di"]);
    }
}

#[test]
fn removed_people_and_projects_do_not_concern_other_restores() {
    let bench = bench();
    let userpass = Arc::new(cheap_hashes::userpass(bench.workers.clone()));
    let bench = bench.with_engine(userpass).with_engine(Arc::new(conclave_auth::AppRole::new()));
    let invite =
        |name, roles| post(&bench, &format!("sys/people/{name}/invite"), json!({"roles": roles}));
    let check = |count| {
        let all =
            [("secret/metadata/shop/dev", "secret/shop/dev"), ("sys/mounts/secret", "secret")];
        let logins = [
            ("auth/userpass/users/ada", "auth/userpass/users/ada"),
            ("sys/auth/userpass", "auth/userpass"),
        ];
        for (route, path) in all.into_iter().chain(logins).take(count) {
            delete_all(&bench, &[route]);
            let restored =
                post(&bench, &format!("sys/trash/restore/{path}"), json!({"contents": false}));
            assert_eq!(restored["missing"], json!([]), "{path}");
        }
    };
    post(&bench, "sys/projects/shop", json!({}));
    bench.write_policy("no", r#"path "secret/data/shop/dev" { capabilities = ["deny"] }"#);
    for (name, roles) in [("ada", "admin"), ("ben", "shop:read,policy:no"), ("cy", "shop:admin")] {
        invite(name, roles);
    }
    for name in ["ben", "cy"] {
        post(&bench, &format!("sys/people/{name}/remove"), json!({}));
    }
    invite("cy", "shop:read");
    check(4);
    bench.delete("sys/projects/shop").unwrap();
    post(&bench, "sys/trash/purge/sys/policies/acl/project.shop.read", json!({}));
    check(4);
    bench.write_policy("other", r#"path "old/*" { capabilities = ["deny"] }"#);
    bench.delete("sys/policy/other").unwrap();
    check(2);

    // The deleted roles may have overridden this policy, but only within their project.
    bench.write_policy("wide", r#"path "secret/*" { capabilities = ["read", "update"] }"#);
    post(&bench, "sys/projects/blog", json!({}));
    invite("di", "blog:read");
    invite("ed", "policy:wide");
    for path in [
        "identity/group/name/project.blog.read",
        "auth/userpass/users/di",
        "auth/userpass/users/ed",
    ] {
        delete_all(&bench, &[path]);
        let restored = restore(&bench, path);
        assert_eq!(restored.is_err(), path.ends_with("/ed"), "{path}: {restored:?}");
    }
}

#[test]
fn a_policy_is_missing_only_if_it_can_restrict() {
    for (path, constraint, restricts) in [
        ("other/a", "", false),
        ("kv/*", "", false),
        ("kv/pay", "", true),
        ("+/pay", "", false),
        ("kv/+", "", true),
        ("other/{{identity.entity.id}}", "", true),
        ("kv/*", r#"required_parameters = ["a"]"#, true),
    ] {
        let (bench, paths) = team();
        let policy = format!("path {path:?} {{\ncapabilities = [\"list\"]\n{constraint}\n}}");
        post(&bench, "team/sys/policy/p", json!({"policy": policy}));
        delete_as(&bench, &token_with(&bench, &[("*", "delete")]), "team/sys/policy/p");
        delete_all(&bench, &paths);
        for is_dry in [true, false] {
            let restored = post(&bench, "sys/trash/restore/team", json!({"dry_run": is_dry}));
            assert_eq!(restored["logins_closed"], restricts, "{policy}");
        }
    }
}
