//! The versions of policies, with their authors and differences.

use conclave_core::testing::{Bench, assert_invalid, code, parsed};
use conclave_kernel::{Error, ErrorCode, Operation};
use serde_json::{Value, json};

fn get(bench: &Bench, path: &str, query: &[(&str, &str)]) -> Result<Value, Error> {
    let request = bench.query_request(Operation::Read, &format!("sys/policies/{path}"), query);
    Ok(parsed(bench.send(&request)?.data))
}

#[test]
fn the_history_begins_with_the_version_from_before_the_upgrade() {
    let bench = Bench::new();
    let admin = r#"path "sys/*" { capabilities = ["read", "update"] }
        path "sys/policies/acl/admin" { capabilities = ["deny"] }"#;
    bench.write_policy("admin", admin);
    let ada = bench.create_token(&json!({"policies": ["admin"], "display_name": "ada"}));
    bench.set_feature_level(3);
    bench.write_policy("p", "# one\n");
    bench.write_policy("p", "# two\n");
    bench.set_feature_level(4);
    bench.post_as(&ada, "sys/policy/P", &json!({"policy": "# three\n"})).unwrap();

    let versions = get(&bench, "versions/p", &[]).unwrap()["versions"].clone();
    assert_eq!([&versions[0]["author"], &versions[1]["author"]], ["token-ada", ""]);
    assert_eq!(get(&bench, "versions/p", &[("version", "2")]).unwrap()["policy"], "# two\n");
    assert_eq!(
        get(&bench, "diff/p", &[]).unwrap()["diff"],
        "--- p (version 2)\n+++ p (version 3)\n@@ -1,1 +1,1 @@\n-# two\n+# three\n"
    );
    assert_invalid(get(&bench, "diff/p", &[("from", "1")]));
    assert_eq!(code(bench.get_as(&ada, "sys/policies/diff/admin")), ErrorCode::PermissionDenied);
    assert_eq!(code(bench.get_as(&ada, "sys/policies/diff/Admin")), ErrorCode::NotFound);
}

#[test]
fn the_history_is_bounded_and_holds_the_largest_policies() {
    let bench = Bench::new();
    (0..50).for_each(|number| bench.write_policy("p", &format!("# {number}")));
    let rows = bench.ledger.row_count();
    (0..2).for_each(|_| bench.write_policy("p", &"#".repeat(conclave_policy::TEXT_BYTES_MAX)));
    assert_eq!(bench.ledger.row_count(), rows);
    assert_invalid(get(&bench, "versions/p", &[("version", "2")]));
    assert_eq!(get(&bench, "versions/p", &[("version", "3")]).unwrap()["policy"], "# 2");
}

#[test]
fn a_restored_policy_applies_again_and_has_its_own_versions() {
    let bench = Bench::new();
    bench.write("sys/config/trash", &json!({"retention": "1h"})).unwrap();
    bench.write_policy("p", "# first");
    bench.write_policy("p", r#"path "sys/mounts" { capabilities = ["read"] }"#);
    let token = bench.create_token(&json!({"policies": ["p"]}));
    bench.delete("sys/policy/p").unwrap();
    let entry = json!({"id": bench.read("sys/trash").unwrap()["entries"][0]["id"]});
    (0..2).for_each(|_| bench.write_policy("p", "# other"));
    assert_invalid(bench.write("sys/trash/restore/sys/policies/acl/p", &entry));
    bench.delete("sys/policy/p").unwrap();
    assert_eq!(code(bench.get_as(&token, "sys/mounts")), ErrorCode::PermissionDenied);
    bench.write("sys/trash/restore/sys/policies/acl/p", &entry).unwrap();
    bench.get_as(&token, "sys/mounts").unwrap();
    assert_eq!(get(&bench, "versions/p", &[("version", "1")]).unwrap()["policy"], "# first");
}
