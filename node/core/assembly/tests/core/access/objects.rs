//! Who-can answers for an object over all routes that reach it.

use std::sync::Arc;

use conclave_core::testing::{Bench, client_token, parsed};
use conclave_kernel::Operation;
use serde_json::{Value, json};

use super::{column, holder, mount_ca, readers, review, rule, token_row};

fn bench() -> Bench {
    let bench = Bench::new()
        .with_engine(Arc::new(conclave_pki::engine()))
        .with_engine(Arc::new(conclave_transit::engine()));
    bench.write("sys/mounts/transit", &json!({"type": "transit"})).unwrap();
    let key = json!({"type": "ecdsa-p256", "exportable": true, "allow_plaintext_backup": true});
    bench.write("transit/keys/k", &key).unwrap();
    bench
}

#[test]
fn every_route_to_an_object_is_listed() {
    let bench = bench();
    let pem = mount_ca(&bench, "", "pki");
    let by_id =
        format!("identity/group/id/{}", bench.create("identity/group", &json!({"name": "admins"})));
    let backup =
        json!({"backup": bench.read("transit/backup/k").unwrap()["backup"], "force": true});
    let (name, input) = (json!({"common_name": "a"}), json!({"input": "YQ=="}));
    let (policy, group) = (json!({"policy": rule("a", "read")}), json!({"name": "admins"}));
    let (certificate, none) = (json!({"certificate": pem}), Value::Null);
    for (asked, used, body) in [
        ("pki/issue/web", "pki/issuer/default/issue/web", &name),
        ("pki/issuer/main/issue/web", "pki/issue/web", &name),
        ("pki/root/sign-self-issued", "pki/issuer/main/sign-self-issued", &certificate),
        ("pki/issuer/main", "pki/root/sign-self-issued", &certificate),
        ("transit/sign/k", "transit/sign/k/sha2-256", &input),
        ("transit/keys/k", "transit/export/signing-key/k", &none),
        ("transit/keys/k", "transit/export/signing-key/k/1", &none),
        ("transit/keys/k", "transit/restore", &backup),
        ("sys/policies/acl/x", "sys/policy/x", &policy),
        ("sys/policy/x", "sys/policies/acl/x", &none),
        ("identity/group/name/admins", "identity/group", &group),
        ("identity/group/name/admins", &by_id, &group),
        (&by_id, "identity/group/name/admins", &none),
    ] {
        let auth = holder(&bench, &rule(used, "create read update sudo"));
        let operation = if body.is_null() { Operation::Read } else { Operation::Write };
        bench.send_as(&client_token(&auth), operation, used, body).expect(used);
        let grants = |path| {
            token_row(&review(&bench, "who-can", &json!({"path": path})), &auth)["grants"].clone()
        };
        assert_eq!(column(&grants(asked), "path"), [used], "{asked}");
        assert!(column(&grants("pki/issue/other"), "path").is_empty(), "{used}");
    }
}

#[test]
fn a_parameter_takes_each_value_that_a_rule_allows() {
    let bench = bench();
    let (fence, one) =
        (rule("transit/export/+/k", "deny"), rule("transit/export/signing-key/+", "read"));
    for (text, expected) in [
        (rule("transit/export/+/k", "read"), "transit/export/+/k"),
        (rule("transit/export/+/other", "read"), ""),
        (fence + &one, "transit/export/signing-key/k"),
    ] {
        let auth = holder(&bench, &text);
        let row = token_row(&readers(&bench, "transit/keys/k"), &auth);
        assert_eq!(column(&row["grants"], "path").concat(), expected);
        let exported = bench.get_as(&client_token(&auth), "transit/export/signing-key/k");
        assert_eq!(exported.is_ok(), !expected.is_empty());
    }
}

#[test]
fn a_secret_that_is_named_like_a_route_is_covered_with_a_warning() {
    let bench = Bench::new();
    bench.core.history().start();
    for name in ["config", "data/x", "metadata/app", "destroy/x"] {
        let (path, body) = (
            format!("secret/data/{name}"),
            json!({"path": format!("secret/{name}"), "capabilities": "read"}),
        );
        let auth = holder(&bench, &rule(&path, "read"));
        assert!(bench.post("sys/access/who-can", &body).unwrap().warnings.is_empty());
        bench.write(&path, &json!({"data": {"a": "b"}})).unwrap();
        bench.get_as(&client_token(&auth), &path).unwrap();
        let response = bench.post("sys/access/who-can", &body).unwrap();
        assert!(response.warnings[0].contains("covers both"));
        assert_eq!(column(&token_row(&parsed(response.data), &auth)["grants"], "path"), [&path]);
        assert_eq!(readers(&bench, &path)["paths"], json!([path]));
    }
    assert_eq!(readers(&bench, "secret/:path")["paths"], json!(["secret/data/:path"]));
    for folder in ["", "data/", "metadata/"] {
        let path = format!("secret/metadata/{folder}");
        let auth = holder(&bench, &rule(&path, "list"));
        bench.send_as(&client_token(&auth), Operation::List, &path, &json!({})).unwrap();
        let report = review(&bench, "who-can", &json!({"path": format!("secret/{folder}")}));
        assert_eq!(column(&token_row(&report, &auth)["grants"], "path"), [path]);
    }
}

#[test]
fn system_routes_and_unusual_paths_can_be_reviewed() {
    let bench = bench();
    mount_ca(&bench, "", "pki");
    let long = format!("secret/data/{}", ["a"; 62].join("/"));
    let system = bench.kernel().routes.iter().map(|route| route.pattern);
    for path in system.chain(["secret", "secret/+/*", "pki/issuer/none", "pki/key/default", &long])
    {
        let report = bench.write("sys/access/who-can", &json!({"path": path})).expect(path);
        assert_eq!(column(&report["subjects"], "name"), ["root"], "{path}");
    }
}

#[test]
fn an_engine_without_declarations_makes_a_report_incomplete() {
    let bench = super::bench();
    for (route, body) in [
        ("who-can", json!({"path": "secret/app"})),
        ("dry-run", json!({"name": "reader", "policy": rule("a", "read")})),
    ] {
        let response = bench.post(&format!("sys/access/{route}"), &body).unwrap();
        assert!(response.warnings[0].starts_with("auth/gate/ does not declare its roles"));
        assert_eq!(parsed(response.data)["complete"], false);
    }
}
