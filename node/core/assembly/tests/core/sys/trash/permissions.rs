//! Conditions, approvals, batch tokens, and requests without a path.

use conclave_core::testing::{CONTROL_GROUP, LoginBench, client_token, entity_id};

use super::*;

const ALL: &str = r#"capabilities = ["create", "read", "update", "delete", "sudo"]"#;

fn destroy(bench: &Bench) {
    for path in ["old/a", "old/b"] {
        post(bench, path, json!({"a": 1}));
        bench.delete(path).unwrap();
    }
    bench.delete("sys/mounts/old").unwrap();
}

#[test]
fn only_conditions_that_are_not_met_hide_an_entry() {
    let bench = bench();
    destroy(&bench);
    let rule = |path, cidr| {
        format!("path {path:?} {{ {ALL}\nconditions {{ source_cidrs = [{cidr:?}] }} }}\n")
    };
    bench.write_policy("p", &(rule("*", "192.0.2.0/24") + &rule("old/b", "10.0.0.0/8")));
    let token = bench.create_token(&json!({"policies": "p"}));
    let send = |operation, path| {
        let mut request = bench.request_as(Some(&token), operation, path, &json!({}));
        request.client = "192.0.2.1".parse().ok();
        parsed(bench.send(&request).unwrap().data)
    };
    assert_eq!(paths(&send(Operation::Read, "sys/trash")), ["old"]);
    let data = send(Operation::Write, "sys/trash/restore/old");
    assert_eq!(
        ["restored", "skipped"].map(|list| column(&data[list], "path")),
        [["old/a"], ["(hidden)"]]
    );
    assert!(paths(&send(Operation::Read, "sys/trash")).is_empty());
}

#[test]
fn an_approval_covers_the_contents_that_need_no_other() {
    let bench = LoginBench::on(bench());
    destroy(&bench);
    let rule = |path, approval: &str| format!("path {path:?} {{ {ALL}\n{approval} }}\n");
    let other = CONTROL_GROUP.replace("leads", "owners");
    bench.write_policy(
        "p",
        &[
            rule("*", ""),
            rule("sys/trash/*", CONTROL_GROUP),
            rule("sys/trash/restore/old/b", &other),
        ]
        .concat(),
    );
    let [lead, user] = ["lead", "user"].map(|name| bench.log_in(name, &json!({"policies": "p"})));
    post(&bench, "identity/group/name/leads", json!({"member_entity_ids": entity_id(&lead)}));
    let send = |auth, path, body| bench.post_as(&client_token(auth), path, &body).unwrap();
    let held = parsed(send(&user, "sys/trash/restore/old", json!({})).wrap_info);
    send(&lead, "sys/control-group/authorize", json!({"accessor": held["accessor"]}));
    send(&user, "sys/wrapping/unwrap", json!({"token": held["token"]}));
    assert_eq!(bench.keys("old"), ["a"]);
}

#[test]
fn batch_tokens_are_told_apart() {
    let bench = bench();
    bench.write_policy("p", &format!("path \"*\" {{ {ALL} }}"));
    let [first, second] =
        [(); 2].map(|()| bench.create_token(&json!({"policies": "p", "type": "batch"})));
    for (token, path) in [(&first, "old/a"), (&second, "old/b")] {
        post(&bench, path, json!({"a": 1}));
        delete_as(&bench, token, path);
    }
    delete_as(&bench, &second, "sys/mounts/old");
    assert_eq!(column(&restore(&bench, "old").unwrap()["restored"], "path"), ["old/b"]);
}

#[test]
fn an_id_selects_an_entry_with_any_path_but_evades_no_rule() {
    let bench = bench();
    for name in [["a"; 63].join("/"), vec!["a".repeat(240); 17].join("/")[..4092].to_owned()] {
        let path = format!("old/{name}");
        post(&bench, &path, json!({"a": 1}));
        for route in ["sys/trash/restore", "sys/trash/purge"] {
            bench.delete(&path).unwrap();
            let body = json!({"id": bench.read("sys/trash").unwrap()["entries"][0]["id"]});
            let token = token_with(&bench, &[(route, "update"), ("old/*", "create delete")]);
            assert_eq!(code(bench.post_as(&token, route, &body)), ErrorCode::PermissionDenied);
            assert_invalid(bench.write(route, &json!({})));
            assert_invalid(bench.write(route, &json!({"id": "../x"})));
            post(&bench, route, body);
            assert_eq!(bench.read(&path).is_ok(), route.ends_with("restore"));
        }
    }
}
