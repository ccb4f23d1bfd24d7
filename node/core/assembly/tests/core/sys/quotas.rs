//! The configuration of quotas.

use conclave_core::testing::{Bench, assert_invalid, code};
use conclave_kernel::{ErrorCode, Operation};
use serde_json::json;

#[test]
fn a_quota_is_written_read_listed_and_deleted() {
    let bench = Bench::new();
    let list = || bench.list("sys/quotas/rate-limit");
    assert_eq!(code(list()), ErrorCode::NotFound);
    let body = json!({"rate": "2.5", "interval": "1m", "block_interval": 10, "path": "secret"});
    bench.write("sys/quotas/rate-limit/a", &body).unwrap();
    bench.write("sys/quotas/rate-limit/0", &json!({"rate": 10})).unwrap();
    assert_eq!(list().unwrap(), json!({"keys": ["0", "a"]}));
    let read = bench.read("sys/quotas/rate-limit/a").unwrap();
    assert_eq!(
        read,
        json!({"block_interval": 10, "group_by": "ip", "inheritable": false, "interval": 60,
                   "name": "a", "path": "secret/", "rate": 2.5, "role": "", "secondary_rate": 0.0,
                   "type": "rate-limit"})
    );
    assert_eq!(bench.read("sys/quotas/rate-limit/0").unwrap()["inheritable"], true);
    let twice = bench.write("sys/quotas/rate-limit/b", &json!({"rate": 1, "path": "secret/"}));
    assert_invalid(twice);
    bench.delete("sys/quotas/rate-limit/a").unwrap();
    bench.delete("sys/quotas/rate-limit/a").unwrap();
    assert_eq!(
        code(bench.call(Operation::Read, "sys/quotas/rate-limit/a", &json!({}))),
        ErrorCode::NotFound
    );
}

#[test]
fn invalid_quotas_are_refused() {
    let bench = Bench::new();
    let bad = [
        json!({}),
        json!({"rate": 0}),
        json!({"rate": -1}),
        json!({"rate": "NaN"}),
        json!({"rate": "inf"}),
        json!({"rate": 1e10}),
        json!({"rate": [1]}),
        json!({"rate": null}),
        json!({"rate": 1, "path": "nowhere/"}),
        json!({"rate": 1, "path": "*"}),
        json!({"rate": 1, "path": "secret//x"}),
        json!({"rate": 1, "path": "secret/../x"}),
        json!({"rate": 1, "path": "secret/".to_owned() + &"x".repeat(300)}),
        json!({"rate": 1, "path": "secret/", "role": "r"}),
        json!({"rate": 1, "role": "r"}),
        json!({"rate": 1, "inheritable": false}),
        json!({"rate": 1, "path": "secret/", "inheritable": true}),
        json!({"rate": 1, "group_by": "other"}),
        json!({"rate": 1, "secondary_rate": 2}),
        json!({"rate": 1, "group_by": "entity_then_ip", "secondary_rate": -1}),
        json!({"rate": 1, "interval": "31d"}),
        json!({"rate": 1, "interval": -1}),
    ];
    for body in bad {
        let refused = bench.write("sys/quotas/rate-limit/a", &body);
        assert_eq!(code(refused), ErrorCode::InvalidRequest, "{body}");
    }
    let good = [
        "secret/data/x",
        "secret/data/*",
        "secret/da*",
        "secret/*/",
        "sys/",
        "sys/mounts",
        "auth/token",
    ];
    for path in good {
        bench.write("sys/quotas/rate-limit/a", &json!({"rate": 1, "path": path})).unwrap();
    }
    assert_eq!(bench.read("sys/quotas/rate-limit/a").unwrap()["path"], "auth/token/");
}

/// Terraform sends `inheritable` explicitly.
#[test]
fn a_quota_of_a_namespace_is_inheritable() {
    let bench = Bench::new();
    bench.write("sys/namespaces/team", &json!({})).unwrap();
    for kind in ["rate-limit", "lease-count"] {
        let (quota, field) = (format!("sys/quotas/{kind}/a"), "inheritable");
        let write = |path: &str, wanted: bool| {
            let body = json!({"rate": 1, "max_leases": 1, "path": path, field: wanted});
            bench.write(&quota, &body)
        };
        write("team/", true).unwrap();
        assert_eq!(bench.read(&quota).unwrap()[field], true);
        bench.set_feature_level(5);
        assert_invalid(write("team", false));
        bench.set_feature_level(6);
        write("team", false).unwrap();
        assert_eq!(bench.read(&quota).unwrap()[field], false);
        assert_invalid(write("", false));
        assert_invalid(write("team/sys", true));
    }
}

#[test]
fn a_configuration_write_keeps_omitted_fields() {
    let bench = Bench::new();
    let config = bench.read("sys/quotas/config").unwrap();
    assert_eq!(config["rate_limit_exempt_paths"].as_array().unwrap().len(), 7);
    bench
        .write("sys/quotas/config", &json!({"rate_limit_exempt_paths": "sys/mounts, sys/in*"}))
        .unwrap();
    bench
        .write("sys/quotas/config", &json!({"enable_rate_limit_response_headers": "true"}))
        .unwrap();
    let config = bench.read("sys/quotas/config").unwrap();
    assert_eq!(config["rate_limit_exempt_paths"], json!(["sys/mounts", "sys/in*"]));
    assert_eq!(config["enable_rate_limit_response_headers"], true);
    bench.write("sys/quotas/config", &json!({"rate_limit_exempt_paths": []})).unwrap();
    assert_eq!(bench.read("sys/quotas/config").unwrap()["rate_limit_exempt_paths"], json!([]));
    let audit = json!({"enable_rate_limit_audit_logging": true});
    bench.write("sys/quotas/config", &audit).unwrap();
    assert_eq!(bench.read("sys/quotas/config").unwrap()["enable_rate_limit_audit_logging"], true);
}

#[test]
fn a_lease_quota_shows_a_namespace_or_mount_with_its_slash() {
    let bench = Bench::new();
    bench.write("sys/namespaces/n", &json!({})).unwrap();
    for (written, shown) in
        [("n/", "n/"), ("secret", "secret/"), ("secret/a", "secret/a"), ("", "")]
    {
        bench
            .write("sys/quotas/lease-count/q", &json!({"path": written, "max_leases": 1}))
            .unwrap();
        assert_eq!(bench.read("sys/quotas/lease-count/q").unwrap()["path"], shown);
    }
}

#[test]
fn a_malformed_quota_name_is_an_unsupported_path() {
    let bench = Bench::new();
    for path in ["sys/quotas/rate-limit/a b", "sys/quotas/lease-count/a b"] {
        let error = bench.write(path, &json!({"rate": 1, "max_leases": 1})).unwrap_err();
        assert!(error.message.starts_with("unsupported path"), "{}", error.message);
        assert_eq!(code(bench.delete(path)), ErrorCode::NotFound);
    }
}
