//! Regression tests for ACL bypasses, most of them published for Vault or OpenBao.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::json;

use crate::{
    AccessRequest, Acl, AliasView, Capability, GroupView, IdentityView, PageLimit, Policy,
};

fn acl(text: &str, caller: Option<&IdentityView>) -> Acl {
    Acl::compile(&[Arc::new(Policy::parse("p", text).unwrap())], caller, 0)
}

fn allows(acl: &Acl, capability: Capability, path: &str) -> bool {
    acl.decide(&AccessRequest::new(path, capability)).allowed
}

fn with_scope(scope: &str) -> IdentityView {
    let metadata: BTreeMap<_, _> = [("scope".into(), scope.into())].into();
    let alias = AliasView { metadata: metadata.clone(), ..AliasView::default() };
    let group = GroupView { id: "g".into(), name: scope.into(), metadata: metadata.clone() };
    IdentityView {
        id: "e".into(),
        name: scope.into(),
        metadata,
        aliases: [("m".into(), alias)].into(),
        groups: vec![group],
    }
}

const SCOPES: [&str; 5] = [
    "identity.entity.metadata.scope",
    "identity.entity.name",
    "identity.entity.aliases.m.metadata.scope",
    "identity.groups.ids.g.name",
    "identity.groups.ids.g.metadata.scope",
];

/// CVE-2026-12624: denying everything below a path also denies listing it. The canonical path of a
/// LIST always ends in a slash.
#[test]
fn list_does_not_bypass_a_deny() {
    for deny in ["kv/metadata/p/*", "kv/+/p/*", "kv/metadata/p/", "kv/metadata/p", "kv/metadata/p*"]
    {
        let text = format!(
            "path \"kv/metadata/*\" {{ capabilities = [\"list\", \"scan\"] }}\n\
             path \"{deny}\" {{ capabilities = [\"deny\"] }}"
        );
        // As documented, the first rule outranks one whose `+` comes earlier.
        let expected = deny == "kv/+/p/*";
        for capability in [Capability::List, Capability::Scan] {
            let allowed = allows(&acl(&text, None), capability, "kv/metadata/p/");
            assert_eq!(allowed, expected, "{deny}");
        }
    }
}

#[test]
fn list_does_not_bypass_a_narrower_rule() {
    let text = "path \"kv/*\" { capabilities = [\"list\"] }\n\
                path \"kv/p/*\" { capabilities = [\"read\"] }";
    assert!(!allows(&acl(text, None), Capability::List, "kv/p/"));
    assert!(allows(&acl(text, None), Capability::List, "kv/q/"));
}

#[test]
fn no_limit_value_bypasses_pagination_limit() {
    let acl = acl("path \"kv/*\" {\n capabilities = [\"list\"]\n pagination_limit = 10\n}", None);
    let decide =
        |limit| acl.decide(&AccessRequest { limit, ..AccessRequest::new("kv/", Capability::List) });
    for bad in [json!(0), json!("0"), json!(-1), json!("-1"), json!(1e30), json!("1e30"), json!(11)]
    {
        assert!(!decide(PageLimit::of(Some(&bad))).allowed, "{bad}");
    }
    for (open, page) in [(PageLimit::Absent, 10), (PageLimit::Max, 10)] {
        assert_eq!(decide(open).names_max, Some(page));
    }
    assert!(decide(PageLimit::Count(10)).allowed);
}

/// CVE-2026-5006.
#[test]
fn a_slash_in_a_template_value_grants_nothing() {
    for selector in SCOPES {
        let text = format!("path \"kv/data/{{{{{selector}}}}}/*\" {{ policy = \"write\" }}");
        assert!(allows(&acl(&text, Some(&with_scope("edge"))), Capability::Read, "kv/data/edge/x"));
        for value in ["edge/core", "/edge", "..", "edge/", "edge\\..", "edge%2f%2e%2e"] {
            let acl = acl(&text, Some(&with_scope(value)));
            for path in ["kv/data/edge/core/x", "kv/data/edge/x", "kv/data/core/x"] {
                assert!(!allows(&acl, Capability::Read, path), "{selector} {value} {path}");
            }
        }
    }
}

/// CVE-2026-71543.
#[test]
fn wildcards_in_a_template_value_grant_nothing() {
    for selector in SCOPES {
        let text = format!("path \"kv/data/{{{{{selector}}}}}/*\" {{ policy = \"write\" }}");
        for value in ["*", "+", "a*", "+b", "\n", "a\0", "\u{202e}", "{{identity.entity.id}}"] {
            let acl = acl(&text, Some(&with_scope(value)));
            for path in ["kv/data/other/x", "kv/data/a/x", "kv/data/e/x"] {
                assert!(!allows(&acl, Capability::Read, path), "{selector} {value:?} {path}");
            }
            assert_eq!(acl.capabilities("kv/data/other/x"), ["deny"]);
        }
    }
}

/// GHSA-hr5j-3j78-4vh2.
#[test]
fn an_unrendered_deny_rule_fails_closed() {
    for selector in SCOPES {
        let text = format!(
            "path \"kv/*\" {{ policy = \"write\" }}\n\
             path \"kv/data/{{{{{selector}}}}}/*\" {{ policy = \"deny\" }}"
        );
        let good = acl(&text, Some(&with_scope("mine")));
        assert!(allows(&good, Capability::Read, "kv/data/other/x"));
        assert!(!allows(&good, Capability::Read, "kv/data/mine/x"));
        for value in ["*", "a/b", "+"] {
            let acl = acl(&text, Some(&with_scope(value)));
            for path in ["kv/data/other/x", "kv/x", "sys/mounts"] {
                assert!(!allows(&acl, Capability::Read, path), "{selector} {value} {path}");
            }
            assert!(!acl.shows_mount("kv/"));
        }
        let anonymous = acl(&text, None);
        assert!(
            !allows(&anonymous, Capability::Read, "kv/data/other/x"),
            "the template might match"
        );
        assert!(allows(&anonymous, Capability::Read, "kv/x"), "the template cannot match");
    }
}

/// CVE-2021-43998 and CVE-2022-40186.
#[test]
fn a_template_uses_only_the_alias_of_its_mount() {
    let mut caller = with_scope("first");
    let second = AliasView {
        name: "second".into(),
        metadata: [("only".into(), "here".into())].into(),
        ..AliasView::default()
    };
    caller.aliases.insert("n".into(), second);
    let text = "path \"kv/{{identity.entity.aliases.n.name}}/x\" { policy = \"read\" }\n\
                path \"kv/{{identity.entity.aliases.n.metadata.scope}}/y\" { policy = \"read\" }\n\
                path \"kv/{{identity.entity.aliases.m.metadata.only}}/z\" { policy = \"read\" }";
    let acl = acl(text, Some(&caller));
    assert!(allows(&acl, Capability::Read, "kv/second/x"));
    for path in ["kv/first/x", "kv/first/y", "kv/here/z", "kv/second/y"] {
        assert!(!allows(&acl, Capability::Read, path), "{path}");
    }
}

#[test]
fn case_and_lists_do_not_bypass_denied_parameters() {
    let acl = acl(
        "path \"auth/token/create\" {\n  capabilities = [\"update\"]\n  denied_parameters = { \
         \"policies\" = [\"root\", \"admin*\"] }\n}",
        None,
    );
    let decide = |body: serde_json::Value| {
        let parameters = body.as_object();
        let request = AccessRequest::new("auth/token/create", Capability::Update);
        acl.decide(&AccessRequest { parameters, ..request }).allowed
    };
    for body in [
        json!({"policies": "root"}),
        json!({"Policies": "root"}),
        json!({"policies": "dev", "POLICIES": ["x", "admin-2"]}),
        json!({"policies": "dev, root"}),
        json!({"policies": ["dev,root"]}),
    ] {
        assert!(!decide(body.clone()), "{body}");
    }
    assert!(decide(json!({"policies": ["dev"], "ttl": "1h"})));
}

/// CVE-2020-10661: a policy that is older than its namespace must not widen a newer rule.
#[test]
fn a_policy_without_capabilities_allows_no_extra_parameter() {
    let policy = |name: &str| {
        let allowed = format!("allowed_parameters = {{ {name:?} = [] }}");
        let text = format!("path \"a\" {{\n capabilities = [\"update\"]\n {allowed}\n}}");
        Policy::parse("p", &text).unwrap()
    };
    let acl =
        Acl::compile(&[policy("*").without_capabilities().into(), policy("x").into()], None, 0);
    for (name, is_allowed) in [("x", true), ("y", false)] {
        let body = json!({ name: 1 });
        let request = AccessRequest::new("a", Capability::Update);
        let decision = acl.decide(&AccessRequest { parameters: body.as_object(), ..request });
        assert_eq!(decision.allowed, is_allowed, "{name}");
    }
}

#[test]
fn a_policy_without_capabilities_still_constrains_a_newer_rule() {
    let policy = |conditions: &str| {
        let text =
            format!("path \"a*\" {{\n capabilities = [\"update\", \"list\"]\n{conditions}}}");
        Policy::parse("p", &text).unwrap()
    };
    let older = policy(
        "allowed_parameters = { x = [] }\nmin_wrapping_ttl = \"1m\"\n\
         list_scan_response_keys_filter_path = \"b/{{ .key }}\"\n",
    );
    let (older, newer) = (Arc::new(older.without_capabilities()), Arc::new(policy("")));
    for policies in [[older.clone(), newer.clone()], [newer, older]] {
        let acl = Acl::compile(&policies, None, 0);
        assert!(acl.reads_parameters());
        let wrapped = |capability, ttl_ms| AccessRequest {
            wrap_ttl_ms: Some(ttl_ms),
            ..AccessRequest::new("a/", capability)
        };
        for (name, ttl_ms, is_allowed) in
            [("x", 60_000, true), ("y", 60_000, false), ("x", 1, false)]
        {
            let body = json!({ name: 1 });
            let request = AccessRequest {
                parameters: body.as_object(),
                ..wrapped(Capability::Update, ttl_ms)
            };
            assert_eq!(acl.decide(&request).allowed, is_allowed, "{name} {ttl_ms}");
        }
        assert!(acl.decide(&wrapped(Capability::List, 60_000)).list_filter.is_some());
    }
}

/// CVE-2026-89322: request paths have these names in lower case, in child namespaces too.
#[test]
fn a_deny_with_a_plus_matches_case_folded_names() {
    for namespace in ["", "team/"] {
        let text = format!(
            "path \"{namespace}identity/*\" {{ policy = \"write\" }}\n\
             path \"{namespace}identity/+/name/Ops\" {{ policy = \"deny\" }}"
        );
        let acl = acl(&text, None).for_namespace(namespace);
        assert!(!allows(&acl, Capability::Delete, "identity/group/name/ops"), "{namespace}");
        assert!(allows(&acl, Capability::Delete, "identity/group/name/other"), "{namespace}");
    }
}

/// The lower case of Σ is ς at the end of a word, and σ within one.
#[test]
fn a_deny_prefix_ending_in_sigma_matches_both_lower_cases() {
    let template = "group/name/ΟΔΟΣ.{{identity.entity.name}}";
    for namespace in ["", "team/"] {
        for denied in ["group/name/ΟΔΟΣ*", "group/name/ΟΔΟΣ.*", "+/name/ΟΔΟΣ*", template]
        {
            let text = format!(
                "path \"{namespace}identity/*\" {{ policy = \"write\" }}\n\
                 path \"{namespace}identity/{denied}\" {{ policy = \"deny\" }}"
            );
            let acl = acl(&text, None).for_namespace(namespace);
            let path = crate::fold::fold_path("identity/group/name/ΟΔΟΣ.PROD");
            assert!(!allows(&acl, Capability::Delete, &path), "{namespace}{denied}");
            assert!(allows(&acl, Capability::Delete, "identity/group/name/other"));
        }
    }
}

/// A factor's list replaces the group's. Without either, every capability needs approval.
#[test]
fn exactly_the_controlled_capabilities_need_approval() {
    use Capability::{Create, Delete, Patch, Read, Update};
    let all = [Create, Delete, Patch, Read, Update];
    let only = |name: &str| format!("controlled_capabilities = [\"{name}\"]");
    for (of_group, of_factor, controlled) in [
        (String::new(), String::new(), &all[..]),
        (only("read"), String::new(), &[Read]),
        (String::new(), only("write"), &[Create, Patch, Update]),
        (only("read"), only("delete"), &[Delete]),
    ] {
        let text = format!(
            r#"path "kv/a" {{
                 capabilities = ["create", "delete", "patch", "read", "update"]
                 control_group = {{
                   {of_group}
                   factor "f" {{
                     {of_factor}
                     identity {{
                       group_names = ["g"]
                       approvals = 1
                     }}
                   }}
                 }}
               }}"#
        );
        let acl = acl(&text, None);
        let held = Vec::from_iter(all.into_iter().filter(|one| !allows(&acl, *one, "kv/a")));
        assert_eq!(held, controlled, "{text}");
    }
}

#[test]
fn a_restriction_whose_template_lacks_a_value_fails_closed() {
    let approval = r#"control_group = { factor "f" { identity { group_names = ["g"]
        approvals = 1 } } }"#;
    let wide = r#"path "*" { capabilities = ["read"] }"#;
    let compile =
        |path: &str, body: &str| acl(&format!("{wide}\npath \"{path}\" {{ {body} }}"), None);
    let templated = "kv/data/{{identity.entity.metadata.scope}}/*";
    for restriction in [
        approval,
        r#"conditions { source_cidrs = ["192.0.2.0/24"] }"#,
        r#"allowed_parameters = { "a" = [] }"#,
        r#"denied_parameters = { "a" = [] }"#,
        r#"required_parameters = ["a"]"#,
        r#"min_wrapping_ttl = "1s""#,
        r#"max_wrapping_ttl = "1h""#,
        "pagination_limit = 5",
        r#"list_scan_response_keys_filter_path = "{{ .path }}{{ .key }}""#,
    ] {
        let acl =
            compile(templated, &format!("capabilities = [\"read\", \"list\"]\n{restriction}"));
        assert!(!allows(&acl, Capability::Read, "kv/data/blue/x"), "{restriction}");
        assert!(allows(&acl, Capability::Read, "kv/metadata/blue/x"), "{restriction}");
    }
    assert!(!allows(&compile(templated, "capabilities = []"), Capability::Read, "kv/data/blue/x"));
    let plain = compile(templated, r#"capabilities = ["update"]"#);
    assert!(allows(&plain, Capability::Read, "kv/data/blue/x"), "a grant is only ignored");

    let own = "auth/userpass/users/{{identity.entity.aliases.m.name}}";
    for (restriction, is_allowed) in
        [(r#"allowed_parameters = { "password" = [] }"#, true), (approval, false)]
    {
        let acl = compile(own, &format!("capabilities = [\"update\"]\n{restriction}"));
        assert_eq!(allows(&acl, Capability::Read, "auth/userpass/users/bob"), is_allowed);
    }
}
