//! Edits that widen, narrow or constrain a policy or role.

use std::sync::Arc;

use conclave_core::testing::Bench;
use conclave_policy::{AccessRequest, Acl, Capability, Policy};
use proptest::prelude::*;
use serde_json::json;

use super::{assert_repaired, cluster, put, rule, unrepaired};

fn text(bench: &Bench) -> String {
    bench.read("sys/policies/acl/p").unwrap()["policy"].as_str().unwrap().to_owned()
}

/// Returns the repaired policy, and whether it needs an operator.
fn merge(base: &str, old: &str, own: &str, other: &str) -> (String, bool) {
    let east = Bench::new();
    east.write_policy("p", base);
    east.write_policy("other", other);
    let west = east.fork();
    east.write_policy("p", old);
    west.write_policy("p", own);
    let is_open = !unrepaired(&west.repair_from(&east)).is_empty();
    (text(&west), is_open)
}

/// One bit for each request.
fn allowed(texts: &[&str]) -> u32 {
    let policies = texts.iter().map(|it| Arc::new(Policy::parse("p", it).unwrap()));
    let acl = Acl::compile(&Vec::from_iter(policies), None, 0);
    let requests = ["s/a/a", "s/a/b", "s/a/c", "s/b/a", "s/b/b"].into_iter().flat_map(|path| {
        [Capability::Read, Capability::Update].map(|it| AccessRequest::new(path, it))
    });
    requests.fold(0, |bits, it| (bits << 1) | u32::from(acl.decide(&it).allowed))
}

fn policy() -> impl Strategy<Value = String> {
    let paths = prop::sample::select(vec!["s/*", "s/a/*", "s/+/a", "s/a/a", "s/a/b"]);
    let capabilities = prop::sample::select(vec!["read", "read", "read", "update", "deny"]);
    let one = (paths, capabilities).prop_map(|(path, capability)| rule(path, capability));
    prop::collection::vec(one, 1..3).prop_map(|rules| rules.concat())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn what_both_halves_allow_stays_or_is_critical(base in policy(), old in policy(), added in prop::option::of(policy()), other in policy()) {
        let own = base.clone() + &added.unwrap_or_default();
        let (merged, is_open) = merge(&base, &old, &own, &other);
        for other in [rule("x", "read"), other] {
            let [old, own, after] = [&old, &own, &merged].map(|it| allowed(&[it, &other]));
            prop_assert_eq!(after & !own, 0, "granted: {}", merged);
            prop_assert!(is_open || old & own & !after == 0, "removed: {}", merged);
        }
    }
}

#[test]
fn wider_narrower_and_constrained_rules_need_no_operator() {
    let [one, all, other] = ["s/a/a", "s/*", "x"].map(|it| rule(it, "read"));
    for added in ["", &other] {
        for (base, old) in
            [(&one, &all), (&all, &one), (&(one.clone() + &rule("s/a/b", "read")), &one)]
        {
            let (merged, is_open) = merge(base, old, &(base.clone() + added), &other);
            assert!(!is_open && allowed(&[&merged]) == allowed(&[&one]), "{merged}");
        }
        for (constraint, is_safe) in [
            (r#"conditions { source_cidrs = ["10.0.0.0/8"] }"#, true),
            (r#"denied_parameters = { "x" = [] }"#, true),
            (r#"required_parameters = ["x"]"#, true),
            (r#"allowed_parameters = { "x" = [] }"#, false),
        ] {
            let old = one.replace('}', &format!("\n{constraint}\n}}"));
            let (merged, is_open) = merge(&one, &old, &(one.clone() + added), &other);
            assert_eq!((merged.contains(constraint), is_open), (is_safe, !is_safe), "{merged}");
            assert!(merged.contains(added));
        }
    }
}

#[test]
fn a_denial_without_its_exception_is_critical() {
    let (base, old) = (rule("x", "read"), rule("s/a/b", "read") + &rule("s/*", "deny"));
    assert!(merge(&base, &old, &rule("s/*", "read"), &base).1);
}

#[test]
fn networks_are_intersected() {
    let (role, field) = ("auth/approle/role/app", "secret_id_bound_cidrs");
    let [small, large] = ["11.1.0.0/16", "11.0.0.0/8"].map(|it| json!({field: ["10.0.0.0/8", it]}));
    for (base, old) in [(&small, &large), (&large, &small)] {
        let east = cluster();
        put(&east, role, base.clone());
        let west = east.fork();
        put(&east, role, old.clone());
        assert_repaired(&west.repair_from(&east));
        assert_eq!(west.read(role).unwrap()[field], small[field]);
    }
}

#[test]
fn roles_of_secrets_engines_are_deleted_and_narrowed() {
    let mut east = cluster();
    for engine in [
        conclave_pki::engine(),
        conclave_ssh::engine(),
        conclave_totp::engine(),
        conclave_aws::engine(),
    ] {
        let kind = conclave_mount::Engine::kind(&engine);
        east = east.with_engine(Arc::new(engine));
        put(&east, &format!("sys/mounts/{kind}"), json!({"type": kind}));
    }
    let ssh =
        |users| json!({"key_type": "ca", "allow_user_certificates": true, "allowed_users": users});
    let deleted = [
        ("pki/roles/d", json!({})),
        ("ssh/roles/d", ssh("a")),
        ("totp/keys/d", json!({"key": "JBSWY3DPEHPK3PXPJBSWY3DPEHPK3PXP"})),
        ("aws/roles/d", json!({"credential_type": "iam_user", "iam_groups": "a"})),
    ]
    .map(|(path, body)| {
        put(&east, path, body);
        path
    });
    put(&east, "pki/roles/n", json!({"allowed_domains": "a.com,b.com", "allow_any_name": true}));
    put(&east, "ssh/roles/n", ssh("a,b"));
    let west = east.fork();
    _ = deleted.map(|it| east.delete(it).unwrap());
    put(&east, "pki/roles/n", json!({"allowed_domains": "a.com"}));
    put(&east, "ssh/roles/n", ssh("a"));
    assert_eq!(unrepaired(&west.repair_from(&east)), ["aws/roles/d"]);
    for path in deleted[..3].iter().chain(&["pki/roles/n", "ssh/roles/n"]) {
        assert_eq!(west.read(path).ok(), east.read(path).ok(), "{path}");
    }
}
