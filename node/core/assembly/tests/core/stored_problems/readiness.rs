//! Whether the cluster is ready for real secrets.

use conclave_kernel::Operation;
use serde_json::json;

use super::{Listed, NONE, bench};

#[test]
fn only_the_root_namespace_is_asked_for_audit_safeguards_and_two_administrators() {
    let bench = bench();
    let setup = || Listed::of(&bench, "").setup();
    let all = ["no_backup", "audit_off", "safeguards_off", "too_few_administrators", "root_token"];
    assert_eq!(setup(), all);
    assert_eq!(Listed::of(&bench, "team/").setup(), NONE);
    bench.write("sys/config/safeguards", &json!({"enabled": true})).unwrap();
    assert_eq!(setup(), ["no_backup", "audit_off", "too_few_administrators", "root_token"]);
}

#[test]
fn an_administrator_counts_only_while_able_to_log_in_to_the_root_namespace() {
    let bench = bench();
    let invite = |namespace: &str, name: &str, role: &str| {
        let path = format!("{namespace}sys/people/{name}/invite");
        let token = bench.write(&path, &json!({"roles": role})).unwrap()["token"].take();
        let body = json!({"token": token, "password": "correct horse battery"});
        let path = format!("{namespace}sys/invitation/accept");
        bench.request_as(None, Operation::Write, &path, &body)
    };
    let detail = || Listed::of(&bench, "").get("too_few_administrators").detail.clone();
    bench.write_policy("reader", r#"path "secret/*" { capabilities = ["read"] }"#);
    assert_eq!(detail(), "no administrator can log in");
    for (namespace, name, role) in
        [("", "ada", "admin"), ("", "bob", "policy:reader"), ("team/", "eve", "admin")]
    {
        bench.send(&invite(namespace, name, role)).unwrap();
    }
    let acceptance = invite("", "grace", "admin");
    assert_eq!(detail(), "only one administrator can log in");
    bench.send(&acceptance).unwrap();
    assert!(!Listed::of(&bench, "").setup().contains(&"too_few_administrators"));
    bench.write("identity/entity/name/grace", &json!({"disabled": true})).unwrap();
    assert_eq!(detail(), "only one administrator can log in");
}
