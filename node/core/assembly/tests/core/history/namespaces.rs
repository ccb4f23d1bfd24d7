//! A response shows only the namespaces in which the caller may request it.

use super::*;

/// A token of the root namespace that has read a secret in `team/`.
fn visitor(bench: &Bench) -> String {
    bench.write("sys/namespaces/team", &json!({})).unwrap();
    bench.write("team/sys/mounts/kv", &json!({"type": "kv"})).unwrap();
    bench.write("team/kv/plan", &json!({"v": "1"})).unwrap();
    let token = token(bench);
    bench.get_as(&token, "team/kv/plan").unwrap();
    token
}

#[test]
fn a_namespace_sees_neither_the_paths_nor_the_tokens_of_another() {
    let bench = bench();
    let token = visitor(&bench);
    bench.get_as(&token, "secret/data/a").unwrap();
    let found = query(&bench, "team/sys/access/history", &[("path", "/")]).unwrap();
    assert_eq!(rows(&found["entries"], "path"), ["kv/plan", "kv/plan", "sys/mounts/kv"]);
    assert!(
        rows(&found["entries"], "display_name").contains(&"token-build (parent namespace)".into())
    );

    bench.write("team/sys/policies/acl/all", &json!({"policy": ALL})).unwrap();
    let tenant = bench.post("team/auth/token/create", &json!({"policies": ["all"]})).unwrap();
    bench.write_policy("below", r#"path "team/*" { capabilities = ["read"] }"#);
    for caller in
        [client_token(&parsed(tenant.auth)), bench.create_token(&json!({"policies": ["below"]}))]
    {
        let mut request =
            bench.query_request(Operation::Read, "team/sys/access/history", &[("path", "kv/")]);
        request.token = Some(conclave_kernel::Token::new(caller));
        let found = parsed(bench.send(&request).unwrap().data);
        assert_eq!(rows(&found["entries"], "display_name accessor"), ["(parent namespace) "; 2]);
    }
    assert_eq!(last_uses(&bench), ["secret/a"]);
    query(&bench, "sys/access/history", &[("path", "team/kv/plan")]).unwrap_err();
    bench.write(&format!("team/{REVOKE}"), &json!({"token": token})).unwrap_err();
    bench.write(&format!("team/{CONFIG}"), &json!({"enabled": false})).unwrap_err();
}

#[test]
fn a_leak_is_followed_into_the_child_namespaces_that_the_caller_may_search() {
    let bench = bench();
    let token = visitor(&bench);
    let body = json!({"policies": ["default"]});
    bench.post_as(&token, "team/auth/token/create-orphan", &body).unwrap();
    bench.write_policy("here", r#"path "sys/access/*" { capabilities = ["update", "sudo"] }"#);
    let (local, subject) =
        (bench.create_token(&json!({"policies": ["here"]})), json!({"token": token}));
    let response = bench.post_as(&local, REVOKE, &subject).unwrap();
    let report = parsed(response.data);
    assert!(!report.to_string().contains("team/") && report["window"]["complete"] == false);
    assert_eq!(response.warnings.len(), 1);

    let report = bench.write(REVOKE, &subject).unwrap();
    assert_eq!(rows(&report["secrets"], "path"), ["team/kv/plan"]);
    assert_eq!(report["revoked"], 1);
    assert_eq!(bench.keys("team/auth/token/accessors/"), [""; 0]);
}

#[test]
fn a_deleted_namespace_does_not_block_the_batch_of_the_others() {
    let bench = bench();
    bench.get_as(&visitor(&bench), "secret/data/a").unwrap();
    bench.delete("sys/namespaces/team").unwrap();
    let found = history(&bench, "secret/a");
    assert_eq!(rows(&found["entries"], "count"), ["1"]);
    assert_eq!(found["window"]["complete"], true);
}

#[test]
fn the_namespace_of_a_leaked_token_is_named_to_a_caller_that_may_search_it() {
    let bench = bench();
    bench.write("sys/namespaces/team", &json!({})).unwrap();
    let tenant = bench.post("team/auth/token/create", &json!({"policies": ["default"]})).unwrap();
    let subject = json!({"token": client_token(&parsed(tenant.auth))});
    assert!(bench.write(REPORT, &subject).unwrap_err().message.contains("team/"));
    bench.write_policy("here", r#"path "sys/access/*" { capabilities = ["update", "sudo"] }"#);
    let local = bench.create_token(&json!({"policies": ["here"]}));
    assert!(
        bench.post_as(&local, REPORT, &subject).unwrap_err().message.contains("matches nothing")
    );
}
