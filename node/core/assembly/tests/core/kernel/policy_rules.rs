//! Policy rules that depend on more than the request's path: lists, parameters, copies and moves.

use conclave_core::testing::{Bench, assert_invalid, code, parsed};
use conclave_kernel::{ErrorCode, Operation, Token};
use serde_json::{Value, json};

fn token_with(bench: &Bench, policy: &str) -> String {
    bench.write_policy("own", policy);
    bench.create_token(&json!({"policies": ["own"]}))
}

/// Returns the data of a list, and whether more pages follow.
fn list(
    bench: &Bench,
    token: &str,
    path: &str,
    query: &[(&str, &str)],
) -> Result<(Value, bool), ErrorCode> {
    let mut request = bench.query_request(Operation::List, path, query);
    request.token = Some(Token::new(token.to_owned()));
    let response = bench.send(&request).map_err(|error| error.code)?;
    Ok((parsed(response.data), !response.warnings.is_empty()))
}

#[test]
fn pagination_does_not_reveal_filtered_names() {
    let bench = Bench::new();
    for name in ["a", "b", "open-1", "open-1-", "open-2", "z"] {
        bench.write(&format!("secret/data/{name}"), &json!({"data": {}})).unwrap();
    }
    let token = token_with(
        &bench,
        r#"path "secret/metadata/" {
             capabilities = ["list"]
             pagination_limit = 1
             list_scan_response_keys_filter_path = "secret/data/{{ .key }}"
           }
           path "secret/data/open-1" { capabilities = ["read"] }
           path "secret/data/open-2" { capabilities = ["read"] }"#,
    );
    let after = |name| list(&bench, &token, "secret/metadata", &[("after", name)]);
    assert_eq!(after(""), Ok((json!({"keys": ["open-1"]}), true)));
    assert_eq!(after("open-1"), Ok((json!({"keys": ["open-2"]}), false)));
    assert_eq!([after("y"), after("zz")], [Err(ErrorCode::NotFound), Err(ErrorCode::NotFound)]);
}

#[test]
fn the_pagination_limit_applies_to_system_lists() {
    let bench = Bench::new();
    let token = token_with(
        &bench,
        "path \"*\" {\n capabilities = [\"list\", \"sudo\"]\n pagination_limit = 1\n}",
    );
    let (accessors, more) = list(&bench, &token, "auth/token/accessors", &[]).unwrap();
    assert!(accessors["keys"].as_array().unwrap().len() == 1 && more);
    let second = list(&bench, &token, "sys/policy", &[("after", "default")]);
    assert_eq!(second, Ok((json!({"keys": ["own"], "policies": ["own"]}), true)));
    let (detailed, _) = list(&bench, &token, "sys/policies/detailed/acl", &[]).unwrap();
    assert_eq!(detailed["key_info"].as_object().unwrap().len(), 1);
}

#[test]
fn a_requested_limit_must_be_within_the_pagination_limit() {
    let bench = Bench::new();
    for name in ["a", "b", "c"] {
        bench.write(&format!("secret/data/{name}"), &json!({"data": {}})).unwrap();
    }
    let token = token_with(
        &bench,
        "path \"secret/*\" {\n capabilities = [\"list\"]\n pagination_limit = 2\n}",
    );
    let limited = |limit| list(&bench, &token, "secret/metadata", &[("limit", limit)]);
    for (limit, keys) in [("1", json!(["a"])), ("2", json!(["a", "b"])), ("max", json!(["a", "b"]))]
    {
        assert_eq!(limited(limit), Ok((json!({"keys": keys}), true)), "{limit}");
    }
    for limit in ["3", "0", "-1"] {
        assert_eq!(limited(limit), Err(ErrorCode::PermissionDenied), "{limit}");
    }
}

#[test]
fn zero_or_negative_limits_list_everything_without_a_pagination_limit() {
    let bench = Bench::new();
    bench.write("secret/data/a", &json!({"data": {}})).unwrap();
    let limited = |limit| list(&bench, &bench.root_token, "secret/metadata", &[("limit", limit)]);
    for limit in ["0", "-1", "max"] {
        assert_eq!(limited(limit), Ok((json!({"keys": ["a"]}), false)), "{limit}");
    }
    assert_eq!(limited("1e3"), Err(ErrorCode::InvalidRequest));
}

#[test]
fn a_copy_cannot_bypass_parameter_rules() {
    let bench = Bench::new();
    for name in ["free", "newest-only"] {
        bench.write(&format!("secret/data/{name}"), &json!({"data": {}})).unwrap();
    }
    let token = token_with(
        &bench,
        r#"path "secret/*" { capabilities = ["create", "read", "update"] }
           path "secret/data/newest-only" {
             capabilities = ["read"]
             denied_parameters = { version = [] }
           }
           path "secret/metadata/plain" {
             capabilities = ["create"]
             denied_parameters = { max_versions = [] }
           }"#,
    );
    let copy = |from: &str, to: &str| {
        bench.post_as(&token, &format!("secret/copy/{from}"), &json!({"to": to}))
    };
    assert_eq!(code(copy("newest-only", "mine")), ErrorCode::PermissionDenied);
    assert_eq!(code(copy("free", "plain")), ErrorCode::PermissionDenied);
    copy("free", "mine").unwrap();
}

#[test]
fn policies_check_the_parameters_that_the_handler_uses() {
    let bench = Bench::new();
    for value in [1, 2] {
        bench.write("secret/data/a", &json!({"data": {"value": value}})).unwrap();
    }
    let token = token_with(
        &bench,
        r#"path "secret/data/a" {
             capabilities = ["read", "update"]
             denied_parameters = { version = [], options = [] }
           }
           path "auth/token/create" {
             capabilities = ["update"]
             required_parameters = ["ttl"]
           }"#,
    );
    let send = |operation, path, body: &str, query: &[(&str, &str)]| {
        let mut request = bench.request(operation, path, body.as_bytes());
        request.token = Some(Token::new(token.clone()));
        request.query = query.iter().map(|&(name, value)| (name.into(), value.into())).collect();
        code(bench.send(&request))
    };
    let denied = ErrorCode::PermissionDenied;
    assert_eq!(send(Operation::Read, "secret/data/a", "{}", &[("version", "1")]), denied);
    assert_eq!(send(Operation::Write, "auth/token/create", "", &[("ttl", "5m")]), denied);
    let unread = r#"{"data": {}, "options": {}, "x": {"$serde_json::private::RawValue": 1}}"#;
    assert_eq!(send(Operation::Write, "secret/data/a", unread, &[]), ErrorCode::InvalidRequest);
}

#[test]
fn a_filtered_list_shows_listable_folders_and_readable_secrets() {
    let bench = Bench::new();
    for name in ["below/a", "hidden", "open"] {
        bench.write(&format!("secret/data/{name}"), &json!({"data": {}})).unwrap();
    }
    let token = token_with(
        &bench,
        r#"path "secret/metadata/*" {
             capabilities = ["list"]
             list_scan_response_keys_filter_path = "{{ .path }}{{ .key }}"
           }
           path "secret/metadata/open" { capabilities = ["read"] }"#,
    );
    let (shown, _) = list(&bench, &token, "secret/metadata", &[]).unwrap();
    assert_eq!(shown["keys"], json!(["below/", "open"]));
}

#[test]
fn capabilities_are_computed_for_the_canonical_path() {
    let bench = Bench::new();
    let token = token_with(
        &bench,
        r#"path "sys/policies/acl/*" { capabilities = ["read"] }
           path "sys/policies/acl/admin" { capabilities = ["deny"] }"#,
    );
    let body = json!({"token": token, "paths": ["sys/policies/acl/ADMIN"]});
    assert_eq!(bench.write("sys/capabilities", &body).unwrap()["capabilities"], json!(["deny"]));
}

/// CVE-2026-89322.
#[test]
fn no_variant_of_a_group_name_bypasses_a_deny() {
    let bench = Bench::new();
    bench.write("identity/group", &json!({"name": "Admins"})).unwrap();
    let token = token_with(
        &bench,
        r#"path "identity/*" { capabilities = ["delete"] }
           path "identity/+/+/Admins" { capabilities = ["deny"] }"#,
    );
    for name in ["Admins", "admins ", "\u{a0}admins"] {
        let path = format!("identity/group/name/{name}");
        assert!(bench.send_as(&token, Operation::Delete, &path, &json!({})).is_err(), "{name:?}");
    }
}

#[test]
fn no_alternative_field_name_bypasses_a_parameter_rule() {
    let bench = Bench::new();
    let rules = json!({"rules": r#"path "*" { capabilities = ["read"] }"#});
    assert_invalid(bench.write("sys/policies/acl/all", &rules));
    let config = json!({"options": {"version": "2"}, "description": "mine"});
    bench.write("sys/mounts/plain", &json!({"type": "kv", "config": config})).unwrap();
    let tuned = bench.read("sys/mounts/plain/tune").unwrap();
    assert_eq!((&tuned["description"], &tuned["options"]["version"]), (&json!(""), &Value::Null));
}

#[test]
fn update_without_create_cannot_create_oidc_objects() {
    let bench = Bench::new();
    let token = token_with(&bench, r#"path "identity/oidc/*" { capabilities = ["update"] }"#);
    let write = |path: &str| bench.post_as(&token, path, &json!({}));
    for kind in ["key", "role", "client", "scope", "provider", "assignment"] {
        assert_eq!(code(write(&format!("identity/oidc/{kind}/new"))), ErrorCode::PermissionDenied);
    }
    bench.write("identity/oidc/scope/new", &json!({})).unwrap();
    write("identity/oidc/scope/new").unwrap();
}

#[test]
fn explain_normalizes_policy_names_as_a_token_does() {
    let bench = Bench::new();
    token_with(&bench, r#"path "secret/*" { capabilities = ["read"] }"#);
    for policies in [json!(["OWN"]), json!(["default", "root"])] {
        let body = json!({"policies": policies, "path": "secret/data/a"});
        assert_eq!(bench.write("sys/policies/explain", &body).unwrap()["allowed"], true);
    }
}

#[test]
fn a_list_filter_normalizes_names_as_a_request_does() {
    let bench = Bench::new();
    for name in ["Anna", "Boss", "Carl"] {
        bench.write("identity/entity", &json!({"name": name})).unwrap();
    }
    let token = token_with(
        &bench,
        r#"path "identity/entity/name/" {
             capabilities = ["list"]
             list_scan_response_keys_filter_path = "identity/entity/name/{{ .key }}"
           }
           path "identity/entity/name/*" { capabilities = ["read"] }
           path "identity/entity/name/Boss" { capabilities = ["deny"] }"#,
    );
    let (shown, _) = list(&bench, &token, "identity/entity/name", &[]).unwrap();
    assert_eq!(shown["keys"], json!(["Anna", "Carl"]));
    assert_eq!(shown["key_info"].as_object().unwrap().len(), 2);
    let page = list(&bench, &bench.root_token, "identity/entity/name", &[("limit", "1")]).unwrap();
    assert_eq!((&page.0["keys"], page.1), (&json!(["Anna"]), true));
}

/// Otherwise a caller could search for the cursor at which the error stops, and learn a hidden
/// name.
#[test]
fn a_list_too_long_to_filter_fails_at_every_cursor() {
    let bench = Bench::new();
    for number in 0..=1000 {
        bench.write(&format!("secret/data/{number}"), &json!({"data": {}})).unwrap();
    }
    let token = token_with(
        &bench,
        r#"path "secret/detailed-metadata/" {
             capabilities = ["list"]
             list_scan_response_keys_filter_path = "secret/data/{{ .key }}"
           }"#,
    );
    for after in ["", "5"] {
        let listed = list(&bench, &token, "secret/detailed-metadata", &[("after", after)]);
        assert_eq!(listed, Err(ErrorCode::TooLarge));
    }
}

#[test]
fn the_handlers_page_size_caps_a_larger_pagination_limit() {
    let bench = Bench::new();
    for number in 0..=1000 {
        bench.write(&format!("secret/data/{number}"), &json!({"data": {}})).unwrap();
    }
    let token = token_with(
        &bench,
        "path \"secret/*\" {\n capabilities = [\"list\"]\n pagination_limit = 5000\n}",
    );
    let (page, more) = list(&bench, &token, "secret/detailed-metadata", &[]).unwrap();
    assert_eq!((page["keys"].as_array().unwrap().len(), more), (1000, true));
}

#[test]
fn detailed_metadata_leaves_out_what_is_denied_at_metadata() {
    let bench = Bench::new();
    for name in ["closed", "hidden/a", "open"] {
        bench.write(&format!("secret/data/{name}"), &json!({"data": {}})).unwrap();
    }
    let policy = r#"
        path "secret/detailed-metadata/*" { capabilities = ["list", "scan"] }
        path "secret/metadata/closed" { capabilities = ["deny"] }
        path "secret/metadata/hidden/*" { capabilities = ["deny"] }"#;
    let token = token_with(&bench, policy);
    for operation in [Operation::List, Operation::Scan] {
        let result = bench.send_as(&token, operation, "secret/detailed-metadata/", &json!({}));
        let data = parsed(result.unwrap().data);
        assert_eq!(data["keys"], json!(["open"]));
        assert_eq!(data["key_info"].as_object().unwrap().keys().collect::<Vec<_>>(), ["open"]);
    }
    let below = list(&bench, &token, "secret/detailed-metadata/hidden/", &[]);
    assert_eq!(below, Err(ErrorCode::NotFound));
}

#[test]
fn no_variant_of_a_mount_path_bypasses_denied_parameters() {
    let bench = Bench::new();
    for path in ["prod", "dev"] {
        bench.write(&format!("sys/mounts/{path}"), &json!({"type": "kv"})).unwrap();
    }
    let token = token_with(
        &bench,
        r#"path "sys/remount" {
             capabilities = ["update", "sudo"]
             denied_parameters = { from = ["prod"], to = ["live/"] }
           }"#,
    );
    let refusal = |from: &str, to: &str| {
        let body = json!({"from": from, "to": to});
        bench.post_as(&token, "sys/remount", &body).err().map(|error| error.code)
    };
    for (from, to) in [("prod", "x"), ("prod/", "x"), ("dev", "live"), ("dev", "live/")] {
        assert_eq!(refusal(from, to), Some(ErrorCode::PermissionDenied), "{from} {to}");
    }
    for (from, to) in [("/prod", "x"), ("prod//", "x"), ("dev", "/live")] {
        assert_eq!(refusal(from, to), Some(ErrorCode::InvalidRequest), "{from} {to}");
    }
    assert_eq!(refusal("dev/", "x"), None);
}

#[test]
fn a_recursive_move_checks_the_destination_of_each_secret() {
    let bench = Bench::new();
    bench.write("secret/data/app/db", &json!({"data": {}})).unwrap();
    let policy = r#"
        path "secret/*" { capabilities = ["create", "read", "update", "delete", "list"] }
        path "secret/move/app/db" {
          capabilities = ["update"]
          allowed_parameters = { to = ["archive/*"] }
        }
        path "secret/move/archive/*" {
          capabilities = ["update"]
          required_parameters = ["to"]
        }"#;
    let token = token_with(&bench, policy);
    let refusal = |from: &str, to: &str| {
        let (path, body) = (format!("secret/move/{from}"), json!({"to": to, "recursive": true}));
        bench.post_as(&token, &path, &body).err().map(|error| error.code)
    };
    assert_eq!(refusal("app", "public"), Some(ErrorCode::PermissionDenied));
    assert_eq!(refusal("app", "archive"), None);
    assert_eq!(refusal("archive", "app"), None);
}
