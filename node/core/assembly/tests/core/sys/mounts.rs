//! Enabling, tuning, moving and disabling mounts.

use std::sync::Arc;

use conclave_core::testing::{Bench, assert_invalid, code};
use conclave_kernel::ErrorCode;
use conclave_kernel::testing::finish;
use conclave_mount::Router;
use serde_json::json;

#[test]
fn a_mount_is_enabled_moved_and_disabled() {
    let bench = Bench::new();
    bench.write("sys/mounts/team/kv", &json!({"type": "kv", "options": {"version": "2"}})).unwrap();
    bench.write("team/kv/data/a", &json!({"data": {"x": 1}})).unwrap();
    assert_eq!(bench.read("sys/mounts").unwrap()["team/kv/"]["type"], "kv");
    bench.write("sys/remount", &json!({"from": "team/kv", "to": "moved"})).unwrap();
    assert_eq!(bench.read("moved/data/a").unwrap()["data"], json!({"x": 1}));
    assert_eq!(code(bench.read("team/kv/data/a")), ErrorCode::NotFound);
    bench.delete("sys/mounts/moved").unwrap();
    assert_eq!(code(bench.read("moved/data/a")), ErrorCode::NotFound);
    // A new mount at the same path is empty.
    bench.write("sys/mounts/moved", &json!({"type": "kv-v2"})).unwrap();
    assert_eq!(code(bench.read("moved/data/a")), ErrorCode::NotFound);
}

/// Clients send the version as a number or as a string.
#[test]
fn options_may_be_numbers() {
    let bench = Bench::new();
    for (path, version) in [("one", json!(1)), ("two", json!("2"))] {
        let body = json!({"type": "kv", "config": null, "options": {"version": version}});
        bench.write(&format!("sys/mounts/{path}"), &body).unwrap();
    }
    assert_eq!(bench.read("sys/mounts").unwrap()["one/"]["options"]["version"], "1");
    let wrong = json!({"type": "kv", "options": {"version": [1]}});
    assert_invalid(bench.write("sys/mounts/three", &wrong));
}

/// Vault's Go client sends an empty string for each TTL that its caller left unset.
#[test]
fn an_empty_ttl_is_ignored_and_system_selects_the_default() {
    let bench = Bench::new();
    let config = json!({
        "options": null, "default_lease_ttl": "", "max_lease_ttl": "", "force_no_cache": false,
    });
    let body = json!({"type": "kv", "description": "", "config": config, "options": null});
    bench.write("sys/mounts/kv", &body).unwrap();
    let tune = |default: &str| {
        let tuning = json!({"default_lease_ttl": default, "max_lease_ttl": ""});
        bench.write("sys/mounts/kv/tune", &tuning).unwrap();
        bench.read("sys/mounts/kv/tune").unwrap()["default_lease_ttl"].clone()
    };
    let system = tune("");
    assert_eq!(tune("5m"), json!(300));
    assert_eq!(tune(""), json!(300), "it is unchanged");
    assert_eq!(tune("system"), system);
    for wrong in [json!("soon"), json!(-1), json!(true), json!([])] {
        let outcome = bench.write("sys/mounts/kv/tune", &json!({"default_lease_ttl": wrong}));
        assert_invalid(outcome);
    }
}

/// Templates send every field, and tools compare what they read with what they sent.
#[test]
fn an_empty_setting_is_unset_and_a_type_reads_back_as_it_was_sent() {
    let bench = Bench::new();
    let body = json!({"type": "generic", "config": {"token_type": ""}, "options": {"version": ""}});
    bench.write("sys/mounts/old", &body).unwrap();
    let mount = bench.read("sys/mounts/old").unwrap();
    assert_eq!(json!([mount["type"], mount["options"]]), json!(["generic", null]));

    let tuned = |options| {
        bench.write("sys/mounts/secret/tune", &json!({"options": options})).unwrap();
        bench.read("sys/mounts/secret/tune").unwrap()["options"].take()
    };
    assert_eq!(tuned(json!({"a": "b"})), json!({"a": "b", "version": "2"}));
    assert_eq!(tuned(json!({"a": "", "version": ""})), json!({"version": "2"}));
}

/// All mounts are stored in one row, so a huge description would leave no room for another mount.
#[test]
fn the_strings_of_a_mount_are_bounded() {
    let bench = Bench::new();
    let settings = |bytes: usize| {
        let text = "x".repeat(bytes);
        [
            ("description", json!(text)),
            ("options", json!({ "x": text })),
            ("audit_non_hmac_request_keys", json!([text])),
            ("audit_non_hmac_response_keys", json!([text])),
            ("passthrough_request_headers", json!([text])),
            ("allowed_response_headers", json!([text])),
        ]
    };
    for (field, value) in settings(2049) {
        let tuning = json!({ field: value });
        // Enabling reads some fields from the top level, and the others from `config`.
        let new = json!({"type": "kv", "config": tuning, field: value});
        for (path, body) in [("secret/tune", &tuning), ("new", &new)] {
            let refused = bench.write(&format!("sys/mounts/{path}"), body).unwrap_err();
            assert_eq!(refused.code, ErrorCode::InvalidRequest);
            let message = refused.message;
            assert!(
                message.contains(&format!("'{field}'")) && message.contains("2048"),
                "{message}"
            );
        }
    }
    for (field, value) in settings(2000) {
        bench.write("sys/mounts/secret/tune", &json!({ field: value })).unwrap();
    }
}

#[test]
fn a_disabled_mount_leaves_no_row_behind() {
    let bench = Bench::new();
    let before = bench.ledger.row_count();
    bench.write("sys/mounts/kv", &json!({"type": "kv"})).unwrap();
    for number in 0..300 {
        bench.write(&format!("kv/a{}/b{number}", number % 7), &json!({"x": 1})).unwrap();
    }
    bench.delete("sys/mounts/kv").unwrap();
    bench.maintain(3);
    assert_eq!(bench.ledger.row_count(), before);
    let settled = bench.ledger.revision();
    bench.maintain(1);
    assert_eq!(bench.ledger.revision(), settled, "nothing is left to do");
}

#[test]
fn a_mount_cannot_overlap_another_or_a_system_path() {
    let bench = Bench::new();
    let enable = |path: &str| bench.write(&format!("sys/mounts/{path}"), &json!({"type": "kv"}));
    for path in ["secret", "secret/a", "sys", "sys/x", "cubbyhole", "identity/x", "auth"] {
        assert_eq!(code(enable(path)), ErrorCode::InvalidRequest, "{path}");
    }
    enable("a/b").unwrap();
    assert_eq!(code(enable("a")), ErrorCode::InvalidRequest, "it would hide what is below");
    let unknown = bench.write("sys/mounts/x", &json!({"type": "nothing"}));
    assert!(unknown.unwrap_err().message.contains("plugin not found in the catalog"));
    assert_invalid(bench.write("sys/mounts/x", &json!({})));
}

#[test]
fn settings_are_tuned_and_read_back() {
    let bench = Bench::new();
    let tuning = json!({"default_lease_ttl": "1h", "max_lease_ttl": 7200, "description": "ours"});
    bench.write("sys/mounts/secret/tune", &tuning).unwrap();
    let read = bench.read("sys/mounts/secret/tune").unwrap();
    assert_eq!((&read["default_lease_ttl"], &read["max_lease_ttl"]), (&json!(3600), &json!(7200)));
    assert_eq!(read["description"], "ours");
    let above = bench.write("sys/mounts/secret/tune", &json!({"default_lease_ttl": "3h"}));
    assert_invalid(above);
    let other = bench.write("sys/mounts/secret/tune", &json!({"options": {"version": "1"}}));
    assert_invalid(other);
}

#[test]
fn a_setting_without_effect_produces_a_warning() {
    let bench = Bench::new();
    let config = json!({"passthrough_request_headers": ["A"], "allowed_response_headers": []});
    let enable = json!({"type": "kv", "config": config});
    for (path, body) in [("sys/mounts/kv", &enable), ("sys/mounts/kv/tune", &config)] {
        let response = bench.post(path, body).unwrap();
        assert_eq!(response.warnings.len(), 1, "{path}");
        assert!(response.warnings[0].starts_with("\"passthrough_request_headers\" is stored"));
    }
}

#[test]
fn options_inside_the_config_produce_a_warning() {
    let body = json!({"type": "kv", "config": {"options": {"version": "2"}}});
    let warnings = Bench::new().post("sys/mounts/kv", &body).unwrap().warnings;
    assert!(warnings.len() == 1 && warnings[0].contains("config.options"), "{warnings:?}");
}

/// The request that `kv enable-versioning` sends.
#[test]
fn a_kv_mount_with_secrets_is_upgraded_to_version_2() {
    let bench = Bench::new();
    let version_2 = json!({"options": {"version": "2"}});
    bench.write("sys/mounts/kv", &json!({"type": "kv"})).unwrap();
    for number in 0..300 {
        bench.write(&format!("kv/a{}/b{number}", number % 7), &json!({"n": number})).unwrap();
    }
    bench.write("sys/mounts/kv/tune", &version_2).unwrap();
    let waits = bench.read("kv/data/a3/b10").unwrap_err();
    assert_eq!(waits.code, ErrorCode::InvalidRequest);
    assert!(waits.message.starts_with("Upgrading from non-versioned to versioned data"));
    let next_leader = bench.peer();
    for _ in 0..2 {
        finish(next_leader.maintain()).unwrap();
    }
    for number in 0..300 {
        let read = bench.read(&format!("kv/data/a{}/b{number}", number % 7)).unwrap();
        assert_eq!((&read["data"]["n"], &read["metadata"]["version"]), (&json!(number), &json!(1)));
    }
    let settled = bench.ledger.revision();
    finish(next_leader.maintain()).unwrap();
    assert_eq!(bench.ledger.revision(), settled, "nothing is left to do");

    bench.write("sys/mounts/empty", &json!({"type": "kv"})).unwrap();
    bench.write("sys/mounts/empty/tune", &version_2).unwrap();
    bench.write("empty/data/a", &json!({"data": {"x": 1}})).unwrap();
}

#[test]
fn the_largest_secret_is_upgraded_despite_a_large_mount_table() {
    let bench = Bench::new();
    let mount = json!({"type": "kv", "description": "d".repeat(2_000)});
    for number in 0..150 {
        bench.write(&format!("sys/mounts/kv{number}"), &mount).unwrap();
    }
    let secret = json!({"v": "x".repeat((1 << 20) - 16)});
    bench.write("kv0/z", &secret).unwrap();
    bench.write("sys/mounts/kv0/tune", &json!({"options": {"version": "2"}})).unwrap();
    bench.maintain(1);
    assert!(bench.read("kv0/data/z").unwrap()["data"] == secret);
}

#[test]
fn the_cubbyhole_is_always_mounted() {
    let bench = Bench::new();
    bench.write("cubbyhole/a", &json!({"x": 1})).unwrap();
    assert_eq!(bench.read("cubbyhole/a").unwrap(), json!({"x": 1}));
    let keys = bench.list("cubbyhole").unwrap();
    assert_eq!(keys, json!({"keys": ["a"]}));
}

#[test]
fn policies_are_stored_verbatim() {
    let bench = Bench::new();
    let rules = "# mine\npath \"secret/*\" { capabilities = [\"read\"] }\n";
    bench.write("sys/policies/acl/Mine", &json!({"policy": rules})).unwrap();
    assert_eq!(bench.read("sys/policies/acl/mine").unwrap()["policy"], rules);
    assert_eq!(bench.read("sys/policy/mine").unwrap()["rules"], rules);
    let names = bench.list("sys/policies/acl").unwrap();
    assert_eq!(names, json!({"keys": ["default", "mine", "root"]}));
    let bad = bench.write(
        "sys/policies/acl/bad",
        &json!({"policy": "path \"x\" { capabilities = [\"fly\"] }"}),
    );
    assert_invalid(bad);
    for name in ["root", "default"] {
        let path = format!("sys/policies/acl/{name}");
        assert_invalid(bench.delete(&path));
    }
    let capabilities =
        bench.write("sys/capabilities-self", &json!({"paths": ["secret/x"]})).unwrap();
    assert_eq!(capabilities, json!({"capabilities": ["root"], "secret/x": ["root"]}));
}

#[test]
fn kv_v2_overrides_the_version_option_and_cubbyhole_cannot_be_mounted() {
    let bench = Bench::new();
    bench.write("sys/mounts/two", &json!({"type": "kv-v2", "options": {"version": "1"}})).unwrap();
    assert_eq!(bench.read("sys/mounts/two").unwrap()["options"]["version"], "2");
    let second = bench.write("sys/mounts/more", &json!({"type": "cubbyhole"}));
    assert_invalid(second);
    assert_eq!(bench.read("sys/internal/ui/mounts/auth/token/x").unwrap()["path"], "token/");
}

#[test]
fn a_move_across_namespaces_is_refused() {
    let bench = Bench::new();
    bench.write("sys/namespaces/n", &json!({})).unwrap();
    bench.write("n/sys/mounts/kv", &json!({"type": "kv"})).unwrap();
    for (from, to) in [("n/kv", "kv"), ("n/kv", "n/other"), ("secret", "n/secret")] {
        let refused = bench.write("sys/remount", &json!({"from": from, "to": to})).unwrap_err();
        assert!(
            refused.message.contains("only within the request's namespace"),
            "{}",
            refused.message
        );
    }
    bench.write("n/sys/remount", &json!({"from": "kv", "to": "other"})).unwrap();
}

#[test]
fn a_mount_path_must_be_short_enough_to_be_managed() {
    let bench = Bench::new();
    let deep = |segments: usize| vec!["a"; segments].join("/");
    let move_to = |to: &str| bench.write("sys/remount", &json!({"from": "secret", "to": to}));
    assert_invalid(move_to(&deep(63)));
    assert_invalid(move_to(&vec!["x".repeat(817); 5].join("/")));
    let enabled = bench.write(&format!("sys/mounts/{}", deep(62)), &json!({"type": "kv"}));
    assert_invalid(enabled);
    move_to(&deep(60)).unwrap();
    bench.read(&format!("sys/mounts/{}/tune", deep(60))).unwrap();
    bench.delete(&format!("sys/mounts/{}", deep(60))).unwrap();
}

#[test]
fn a_type_that_an_older_member_lacks_cannot_be_mounted() {
    let bench = Bench::new()
        .with_engine(Arc::new(Router::secrets("new").since_level(2)))
        .with_engine(Arc::new(Router::auth("new").since_level(2)));
    let paths = ["sys/mounts/new", "sys/auth/new"];
    bench.set_feature_level(1);
    bench.write("sys/mounts/old", &json!({"type": "kv"})).unwrap();
    for path in paths {
        let error = bench.write(path, &json!({"type": "new"})).unwrap_err();
        assert_eq!(error.code, ErrorCode::InvalidRequest);
        assert!(error.message.contains("until every member is upgraded"), "{error}");
    }
    bench.set_feature_level(2);
    for path in paths {
        bench.write(path, &json!({"type": "new"})).unwrap();
    }
}

#[test]
fn settings_without_effect_are_read_back_and_cause_warnings() {
    let bench = Bench::new();
    let config = json!({"force_no_cache": true, "allowed_managed_keys": ["b", "a"]});
    let body =
        json!({"type": "kv", "external_entropy_access": true, "seal_wrap": true, "config": config});
    let warnings = bench.post("sys/mounts/a", &body).unwrap().warnings;
    let named: Vec<_> = warnings.iter().filter_map(|warning| warning.split('"').nth(1)).collect();
    assert_eq!(
        named,
        ["seal_wrap", "external_entropy_access", "force_no_cache", "allowed_managed_keys"]
    );
    bench.write("sys/remount", &json!({"from": "a", "to": "b"})).unwrap();
    let shown = &bench.read("sys/mounts").unwrap()["b/"];
    assert_eq!(shown["external_entropy_access"], true);
    assert_eq!(shown["config"]["allowed_managed_keys"], json!(["b", "a"]));
    bench.write("sys/mounts/b/tune", &json!({"allowed_managed_keys": null})).unwrap();
    assert_eq!(bench.read("sys/mounts/b/tune").unwrap().get("allowed_managed_keys"), None);
}

#[test]
fn the_plugin_fields_select_only_built_in_engines() {
    let bench = Bench::new();
    let enable = |body| bench.write("sys/mounts/a", &body);
    let other = bench.post("sys/mounts/b", &json!({"type": "kv", "plugin_name": "other"}));
    assert!(other.unwrap().warnings[0].contains("plugin_name"));
    assert_invalid(enable(json!({"type": "kv", "config": {"plugin_version": "v1.0.0"}})));
    enable(json!({"type": "plugin", "plugin_name": "kv", "plugin_version": ""})).unwrap();
    assert_eq!(bench.read("sys/mounts/a").unwrap()["type"], "kv");
}
