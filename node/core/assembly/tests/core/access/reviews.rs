//! The reasons, bounds and visibility of reviews.

use conclave_core::testing::{CONTROL_GROUP, client_token, code, entity_id, parsed};
use conclave_kernel::ErrorCode;
use serde_json::json;

use super::{bench, column, readers, review, role, rule, subject};

#[test]
fn a_grant_names_its_rule_groups_and_conditions() {
    let bench = bench();
    let conditions = r#"conditions { source_cidrs = ["10.0.0.0/8"] }"#;
    bench.write_policy("staff", &format!("\npath \"secret/data/*\" {{\ncapabilities = [\"read\"]\n{conditions}\n{CONTROL_GROUP}\n}}"));
    let ada = bench.create("identity/entity", &json!({"name": "ada"}));
    let inner =
        bench.create("identity/group", &json!({"name": "backend", "member_entity_ids": [ada]}));
    bench.create(
        "identity/group",
        &json!({"name": "all", "policies": "Staff", "member_group_ids": [inner]}),
    );

    let report = readers(&bench, "secret/app");
    assert_eq!(column(&report["subjects"], "name"), ["ada", "all", "backend", "root"]);
    let approval =
        json!({"factor": "leads", "approvals": 1, "group_names": ["leads"], "group_ids": []});
    let expected = json!([{
        "path": "secret/data/app",
        "capabilities": ["read"],
        "rule": "secret/data/*",
        "sources": [{"policy": "staff", "line": 2, "via": ["backend", "all"]}],
        "conditions": [{"source_cidrs": ["10.0.0.0/8"]}, {"control_group": approval}],
    }]);
    assert_eq!(subject(&report, "ada")["grants"], expected);
}

#[test]
fn a_role_with_a_template_is_listed_with_the_identity_that_it_needs() {
    let bench = bench();
    bench.write_policy("own", &rule("secret/+/home-{{identity.entity.name}}/*", "read"));
    bench
        .write("auth/userpass/users/ada", &json!({"password": "secret", "token_policies": "own"}))
        .unwrap();
    let user = |path| subject(&readers(&bench, path), "auth/userpass/users/ada");
    assert_eq!(
        user("secret/home-ädä/key")["grants"][0]["conditions"],
        json!([{"identity": {"identity.entity.name": "ädä"}}])
    );
    assert!(user("secret/work-ada/key").is_null());
    let reverse = review(&bench, "what-can", &json!({"role": "auth/userpass/users/ada"}));
    assert!(column(&reverse["grants"], "path").contains(&"secret/+/home-<identity.entity.name>/*"));
}

#[test]
fn a_secret_name_covers_the_paths_that_destroy_it() {
    let bench = bench();
    bench.write_policy("janitor", &rule("secret/destroy/*", "read update"));
    role(&bench, "janitor", "janitor");
    let report = review(&bench, "who-can", &json!({"path": "secret/app", "kinds": "role"}));
    assert_eq!(column(&report["subjects"][0]["grants"], "path"), ["secret/destroy/app"]);
    assert_eq!(report["subjects"][0]["grants"][0]["capabilities"], json!(["update"]));
}

#[test]
fn tokens_that_cannot_be_used_are_not_listed() {
    let bench = bench();
    bench.create_token(&json!({"policies": "reader", "ttl": "1m"}));
    let parent = bench.create_token(&json!({}));
    bench.create_child(&parent, &json!({"policies": "reader"}));
    let auth = bench.log_in("ada", &json!({"policies": "reader"}));
    assert_eq!(readers(&bench, "secret/app")["counts"]["token"], 5);

    bench.advance_clock_s(61);
    bench.write("auth/token/revoke", &json!({"token": parent})).unwrap();
    bench.write("identity/entity", &json!({"id": entity_id(&auth), "disabled": true})).unwrap();
    assert_eq!(column(&readers(&bench, "secret/app")["subjects"], "name"), ["root"]);
}

#[test]
fn a_review_shows_only_namespaces_in_which_the_caller_may_request_it() {
    let bench = bench();
    for (namespace, path) in [("", "team/kv/*"), ("team/", "kv/*"), ("other/", "*")] {
        if let Some(name) = namespace.strip_suffix('/') {
            bench.write(&format!("sys/namespaces/{name}"), &json!({})).unwrap();
        }
        let policy =
            json!({"policy": rule(path, "read") + rule("sys/access/*", "update").as_str()});
        bench.write(&format!("{namespace}sys/policies/acl/audit"), &policy).unwrap();
        bench.create(&format!("{namespace}identity/entity"), &json!({"policies": "audit"}));
    }
    let (inside, outside) = (
        json!({"path": "kv/a", "kinds": "entity"}),
        json!({"path": "team/kv/a", "kinds": "entity"}),
    );
    assert_eq!(
        column(&review(&bench, "who-can", &outside)["subjects"], "namespace"),
        ["", "team/"]
    );

    let tenant =
        parsed(bench.post("team/auth/token/create", &json!({"policies": "audit"})).unwrap().auth);
    bench.write_policy("below", &rule("team/sys/access/who-can", "update"));
    for token in [client_token(&tenant), bench.create_token(&json!({"policies": "below"}))] {
        let response = bench.post_as(&token, "team/sys/access/who-can", &inside).unwrap();
        assert!(response.warnings[0].contains("parent namespaces"));
        assert_eq!(column(&parsed(response.data)["subjects"], "namespace"), ["team/"]);
    }
    let above = bench.token_auth(&bench.root_token, &json!({"policies": "audit"}));
    assert_eq!(
        code(bench.post_as(&client_token(&above), "sys/access/who-can", &outside)),
        ErrorCode::PermissionDenied
    );
    assert!(
        bench
            .post_as(
                &client_token(&tenant),
                "team/sys/access/what-can",
                &json!({"accessor": above["accessor"]})
            )
            .is_err()
    );
}

#[test]
fn pages_cover_every_subject_once() {
    let bench = bench();
    let names: Vec<_> = (100..400).map(|number| format!("user-{number}")).collect();
    for name in &names {
        bench.create("identity/entity", &json!({"name": name, "policies": "reader"}));
    }
    let (mut found, mut body) =
        (Vec::new(), json!({"path": "secret/app", "kinds": "entity", "limit": 100}));
    while body["after"] != "" {
        let page = review(&bench, "who-can", &body);
        assert_eq!(
            (&page["counts"], column(&page["subjects"], "name").len()),
            (&json!({"entity": 300}), 100)
        );
        found.extend(column(&page["subjects"], "name").into_iter().map(String::from));
        body["after"] = page["next"].clone();
    }
    assert_eq!(found, names);
}

#[test]
fn a_dry_run_reports_effective_changes_and_stores_nothing() {
    let bench = bench();
    bench.write_policy("wide", &rule("secret/data/*", "read update"));
    role(&bench, "narrow", "reader");
    role(&bench, "both", "reader,wide");
    role(&bench, "unrelated", "wide");
    let commits = bench.commits();
    let report = review(
        &bench,
        "dry-run",
        &json!({"name": "Reader", "policy": rule("secret/data/db", "read")}),
    );
    assert_eq!(
        column(&report["subjects"], "name"),
        ["auth/approle/role/both", "auth/approle/role/narrow"]
    );
    let change = |name: &str, gains: &[&str], loses: &[&str]| json!({"path": format!("secret/data/{name}"), "gains": gains, "loses": loses, "conditions_change": []});
    // The narrower rule overrides the wider one, so adding it takes a capability away.
    assert_eq!(
        report["subjects"][0]["changes"],
        json!([change("app", &["update"], &[]), change("db", &[], &["update"])])
    );
    assert_eq!(
        report["subjects"][1]["changes"],
        json!([change("app", &[], &["read"]), change("db", &["read"], &[])])
    );

    let same = rule("secret/data/app", "read");
    assert_eq!(
        review(&bench, "dry-run", &json!({"name": "reader", "policy": same}))["subjects"],
        json!([])
    );
    let wrapped = same.replace('}', "\nmax_wrapping_ttl = 60 }");
    let report = review(&bench, "dry-run", &json!({"name": "reader", "policy": wrapped}));
    assert_eq!(report["subjects"][0]["changes"][0]["conditions_change"], json!(["read"]));
    assert_eq!(bench.commits(), commits);
}

#[test]
fn invalid_requests_name_their_cause() {
    let bench = bench();
    for (route, body, cause) in [
        ("who-can", json!({}), "path"),
        ("who-can", json!({"path": ""}), "path"),
        ("who-can", json!({"path": "secret/../a"}), "path"),
        ("who-can", json!({"path": "secret/", "capabilities": "read"}), "slash"),
        ("who-can", json!({"path": "a", "capabilities": "write"}), "capabilities"),
        ("who-can", json!({"path": "a", "kinds": "user"}), "kinds"),
        ("who-can", json!({"path": "a", "limit": 10_001}), "limit"),
        ("what-can", json!({"entity": "a", "group": "b"}), "one of"),
        ("what-can", json!({"entity": "nobody"}), "entity"),
        ("what-can", json!({"role": "web"}), "role"),
        ("dry-run", json!({"name": "root", "policy": rule("a", "read")}), "root"),
        ("dry-run", json!({"name": "a", "policy": rule("a", "reed")}), "capability"),
    ] {
        let error = bench.write(&format!("sys/access/{route}"), &body).unwrap_err();
        assert!(
            error.code == ErrorCode::InvalidRequest && error.message.contains(cause),
            "{body}: {error}"
        );
    }
}

#[test]
fn lint_suggests_the_api_path_of_a_versioned_secret() {
    let bench = bench();
    bench.write("sys/mounts/old", &json!({"type": "kv"})).unwrap();
    for (path, capabilities, expected) in [
        ("secret/app", "read", "secret/data/app"),
        ("secret/config/*", "deny", "secret/data/config/*"),
        ("secret/database/*", "list", "secret/metadata/database/*"),
        ("secret/data/app", "read", ""),
        ("secret/metadata", "list", ""),
        ("secret/+/app", "read", ""),
        ("secret/*", "read", ""),
        ("old/app", "read", ""),
    ] {
        let report =
            bench.write("sys/policies/lint", &json!({"policy": rule(path, capabilities)})).unwrap();
        assert_eq!(column(&report["doubts"], "suggestion").concat(), expected, "{path}");
    }
}

#[test]
fn a_route_of_the_node_is_open_to_anyone() {
    let response = bench().post("sys/access/who-can", &json!({"path": "sys/health"})).unwrap();
    assert_eq!(response.warnings[0], "this path is served without a token, so anyone can use it");
}

#[test]
fn an_entity_with_a_generated_name_is_shown_with_its_login_names() {
    let bench = bench();
    let id = bench.write("identity/entity", &json!({"policies": "reader"})).unwrap()["id"].take();
    let accessor = bench.read("sys/auth").unwrap()["userpass/"]["accessor"].take();
    let alias = json!({"name": "ada", "canonical_id": id, "mount_accessor": accessor});
    bench.write("identity/entity-alias", &alias).unwrap();
    let found = subject(&readers(&bench, "secret/app"), id.as_str().unwrap());
    assert_eq!(found["aliases"], json!(["ada"]));
}

#[test]
fn compiled_rules_and_results_count_towards_the_memory_limit() {
    let bench = bench();
    let names = Vec::from_iter((0..54).map(|index| format!("p{index}")));
    let values = Vec::from_iter(0..9000);
    for name in &names {
        let rule = json!({"capabilities": ["update"], "allowed_parameters": {name: values}});
        bench.write_policy(name, &json!({"path": {"secret/data/x": rule}}).to_string());
    }
    // The rules take a third of the limit. Results that follow each other do not add up.
    for index in 0..5 {
        role(&bench, &names[index], &names[index..index + 14].join(","));
    }
    let path = json!({"path": "secret/data/x", "capabilities": "update", "limit": 1});
    assert_eq!(review(&bench, "who-can", &path)["counts"]["role"], 5);
    role(&bench, "all", &names.join(","));
    for (name, body) in [("who-can", path), ("what-can", json!({"role": "auth/approle/role/all"}))]
    {
        let error = bench.write(&format!("sys/access/{name}"), &body).unwrap_err();
        assert!(
            error.code == ErrorCode::TooLarge && error.message.contains("128 MiB"),
            "{error:?}"
        );
    }
}
