//! The plugin catalog.

use conclave_core::testing::{Bench, assert_invalid, code};
use conclave_kernel::ErrorCode;
use serde_json::json;

#[test]
fn the_catalog_lists_built_in_engines_and_is_closed_without_a_plugin_directory() {
    let bench = Bench::new();
    let all = bench.read("sys/plugins/catalog").unwrap();
    assert_eq!(all["secret"], json!(["kv"]), "cubbyhole cannot be mounted");
    assert_eq!((&all["auth"], &all["database"]), (&json!([]), &json!([])));
    assert_eq!(all["detailed"][0]["name"], "kv");
    assert_eq!(all["detailed"][0]["builtin"], true);
    assert_eq!(bench.list("sys/plugins/catalog/secret").unwrap()["keys"], json!(["kv"]));
    assert_invalid(bench.list("sys/plugins/catalog/other"));
    let kv = bench.read("sys/plugins/catalog/secret/kv").unwrap();
    assert_eq!((&kv["name"], &kv["builtin"]), (&json!("kv"), &json!(true)));
    let read = bench.get("sys/plugins/catalog/auth/kv");
    assert_eq!(code(read), ErrorCode::NotFound);
    let body = json!({"command": "program", "sha256": "00"});
    let error = bench.write("sys/plugins/catalog/secret/mine", &body).unwrap_err();
    assert_eq!(error.code, ErrorCode::InvalidRequest);
    assert!(error.message.contains("plugin_directory"));
    let gone = bench.send(&bench.request(
        conclave_kernel::Operation::Delete,
        "sys/plugins/catalog/secret/kv",
        b"",
    ));
    assert!(gone.unwrap().warnings[0].contains("built-in"));
}

#[test]
fn a_reload_succeeds_for_a_plugin_or_for_mounts() {
    let bench = Bench::new();
    let reload = |body| bench.write("sys/plugins/reload/backend", &body);
    for body in
        [json!({"mounts": ["secret/", "auth/token"]}), json!({"plugin": "kv", "scope": "global"})]
    {
        assert!(reload(body).unwrap()["reload_id"].is_string());
    }
    for body in [json!({}), json!({"mounts": "none"}), json!({"plugin": "kv", "mounts": "secret"})]
    {
        assert_invalid(reload(body));
    }
    assert!(
        bench.write("sys/plugins/reload/secret/kv", &json!({})).unwrap()["reload_id"].is_string()
    );
}
