//! THREATS §1: what went wrong elsewhere, as far as policies alone can show it.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::json;

use crate::{
    AccessRequest, Acl, AliasView, Capability, GroupView, IdentityView, PageLimit, Policy,
};

fn acl(text: &str, caller: Option<&IdentityView>) -> Acl {
    Acl::compile(&[Arc::new(Policy::parse("p", text).unwrap())], caller, 0)
}

fn may(acl: &Acl, capability: Capability, path: &str) -> bool {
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

/// Row 3: a rule that denies everything below a path denies listing the path. However it is spelled,
/// the canonical path of a LIST ends in a slash.
#[test]
fn row_003_list_does_not_slip_past_a_deny() {
    for deny in ["kv/metadata/p/*", "kv/+/p/*", "kv/metadata/p/", "kv/metadata/p", "kv/metadata/p*"]
    {
        let text = format!(
            "path \"kv/metadata/*\" {{ capabilities = [\"list\", \"scan\"] }}\n\
             path \"{deny}\" {{ capabilities = [\"deny\"] }}"
        );
        // The first rule goes before a '+' that stands further left; that is documented.
        let expected = deny == "kv/+/p/*";
        for capability in [Capability::List, Capability::Scan] {
            let allowed = may(&acl(&text, None), capability, "kv/metadata/p/");
            assert_eq!(allowed, expected, "{deny}");
        }
    }
}

/// Row 3: nor past a narrower rule that gives less.
#[test]
fn row_003_list_does_not_slip_past_a_narrower_rule() {
    let text = "path \"kv/*\" { capabilities = [\"list\"] }\n\
                path \"kv/p/*\" { capabilities = [\"read\"] }";
    assert!(!may(&acl(text, None), Capability::List, "kv/p/"));
    assert!(may(&acl(text, None), Capability::List, "kv/q/"));
}

/// Row 4: no limit gets around the policy's.
#[test]
fn row_004_page_limits_hold() {
    let acl = acl("path \"kv/*\" {\n capabilities = [\"list\"]\n pagination_limit = 10\n}", None);
    let ask =
        |limit| acl.decide(&AccessRequest { limit, ..AccessRequest::new("kv/", Capability::List) });
    for bad in [json!(0), json!("0"), json!(-1), json!("-1"), json!(1e30), json!("1e30"), json!(11)]
    {
        assert!(!ask(PageLimit::of(Some(&bad))).allowed, "{bad}");
    }
    for (open, page) in [(PageLimit::Absent, 10), (PageLimit::Max, 10)] {
        assert_eq!(ask(open).names_max, Some(page));
    }
    assert!(ask(PageLimit::Count(10)).allowed);
}

/// Row 8: a value adds no segments.
#[test]
fn row_008_a_slash_in_a_value_grants_nothing() {
    for selector in SCOPES {
        let text = format!("path \"kv/data/{{{{{selector}}}}}/*\" {{ policy = \"write\" }}");
        assert!(may(&acl(&text, Some(&with_scope("edge"))), Capability::Read, "kv/data/edge/x"));
        for value in ["edge/core", "/edge", "..", "edge/", "edge\\..", "edge%2f%2e%2e"] {
            let acl = acl(&text, Some(&with_scope(value)));
            for path in ["kv/data/edge/core/x", "kv/data/edge/x", "kv/data/core/x"] {
                assert!(!may(&acl, Capability::Read, path), "{selector} {value} {path}");
            }
        }
    }
}

/// Row 9: a value widens no rule.
#[test]
fn row_009_wildcards_in_a_value_grant_nothing() {
    for selector in SCOPES {
        let text = format!("path \"kv/data/{{{{{selector}}}}}/*\" {{ policy = \"write\" }}");
        for value in ["*", "+", "a*", "+b", "\n", "a\0", "\u{202e}", "{{identity.entity.id}}"] {
            let acl = acl(&text, Some(&with_scope(value)));
            for path in ["kv/data/other/x", "kv/data/a/x", "kv/data/e/x"] {
                assert!(!may(&acl, Capability::Read, path), "{selector} {value:?} {path}");
            }
            assert_eq!(acl.capabilities("kv/data/other/x"), ["deny"]);
        }
    }
}

/// Row 10: a rule that denies does not go away with its template.
#[test]
fn row_010_a_failed_deny_refuses_everything() {
    for selector in SCOPES {
        let text = format!(
            "path \"kv/*\" {{ policy = \"write\" }}\n\
             path \"kv/data/{{{{{selector}}}}}/*\" {{ policy = \"deny\" }}"
        );
        let good = acl(&text, Some(&with_scope("mine")));
        assert!(may(&good, Capability::Read, "kv/data/other/x"));
        assert!(!may(&good, Capability::Read, "kv/data/mine/x"));
        for value in ["*", "a/b", "+"] {
            let acl = acl(&text, Some(&with_scope(value)));
            for path in ["kv/data/other/x", "kv/x", "sys/mounts"] {
                assert!(!may(&acl, Capability::Read, path), "{selector} {value} {path}");
            }
            assert!(!acl.shows_mount("kv/"));
        }
        let nobody = acl(&text, None);
        assert!(!may(&nobody, Capability::Read, "kv/data/other/x"), "it may have been denied");
        assert!(may(&nobody, Capability::Read, "kv/x"), "it cannot have been");
    }
}

/// Rows 11 and 16: an alias is that of its mount, and no other's metadata shows.
#[test]
fn row_011_each_mount_has_its_own_alias() {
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
    assert!(may(&acl, Capability::Read, "kv/second/x"));
    for path in ["kv/first/x", "kv/first/y", "kv/here/z", "kv/second/y"] {
        assert!(!may(&acl, Capability::Read, path), "{path}");
    }
}

/// Row 105: neither case nor nesting nor lists get a value past the rules.
#[test]
fn row_105_parameters_are_judged_in_every_spelling() {
    let acl = acl(
        "path \"auth/token/create\" {\n  capabilities = [\"update\"]\n  denied_parameters = { \
         \"policies\" = [\"root\", \"admin*\"] }\n}",
        None,
    );
    let ask = |sent: serde_json::Value| {
        let parameters = sent.as_object();
        let request = AccessRequest::new("auth/token/create", Capability::Update);
        acl.decide(&AccessRequest { parameters, ..request }).allowed
    };
    for sent in [
        json!({"policies": "root"}),
        json!({"Policies": "root"}),
        json!({"policies": "dev", "POLICIES": ["x", "admin-2"]}),
        json!({"policies": "dev, root"}),
        json!({"policies": ["dev,root"]}),
    ] {
        assert!(!ask(sent.clone()), "{sent}");
    }
    assert!(ask(json!({"policies": ["dev"], "ttl": "1h"})));
}

/// Row 7: what is too old to give anything widens no newer rule either.
#[test]
fn row_007_a_policy_that_gives_nothing_allows_no_parameter() {
    let policy = |name: &str| {
        let allowed = format!("allowed_parameters = {{ {name:?} = [] }}");
        let text = format!("path \"a\" {{\n capabilities = [\"update\"]\n {allowed}\n}}");
        Policy::parse("p", &text).unwrap()
    };
    let acl =
        Acl::compile(&[policy("*").without_capabilities().into(), policy("x").into()], None, 0);
    for (name, is_allowed) in [("x", true), ("y", false)] {
        let sent = json!({ name: 1 });
        let request = AccessRequest::new("a", Capability::Update);
        let decision = acl.decide(&AccessRequest { parameters: sent.as_object(), ..request });
        assert_eq!(decision.allowed, is_allowed, "{name}");
    }
}

/// Row 7: what is too old to give anything keeps its conditions.
#[test]
fn row_007_the_conditions_of_a_policy_that_gives_nothing_hold_beside_a_newer_rule() {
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
        let ask = |capability, ttl_ms| AccessRequest {
            wrap_ttl_ms: Some(ttl_ms),
            ..AccessRequest::new("a/", capability)
        };
        for (name, ttl_ms, is_allowed) in
            [("x", 60_000, true), ("y", 60_000, false), ("x", 1, false)]
        {
            let sent = json!({ name: 1 });
            let request =
                AccessRequest { parameters: sent.as_object(), ..ask(Capability::Update, ttl_ms) };
            assert_eq!(acl.decide(&request).allowed, is_allowed, "{name} {ttl_ms}");
        }
        assert!(acl.decide(&ask(Capability::List, 60_000)).list_filter.is_some());
    }
}

/// Row 2: requests have such names in lower case, in a namespace below too.
#[test]
fn row_002_a_deny_with_a_plus_holds_whatever_its_case() {
    for namespace in ["", "team/"] {
        let text = format!(
            "path \"{namespace}identity/*\" {{ policy = \"write\" }}\n\
             path \"{namespace}identity/+/name/Ops\" {{ policy = \"deny\" }}"
        );
        let acl = acl(&text, None).for_namespace(namespace);
        assert!(!may(&acl, Capability::Delete, "identity/group/name/ops"), "{namespace}");
        assert!(may(&acl, Capability::Delete, "identity/group/name/other"), "{namespace}");
    }
}

/// Row 2: in lower case a Σ is ς at the end of a word, and σ within one.
#[test]
fn row_002_a_deny_holds_where_its_prefix_ends_in_sigma() {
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
            assert!(!may(&acl, Capability::Delete, &path), "{namespace}{denied}");
            assert!(may(&acl, Capability::Delete, "identity/group/name/other"));
        }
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
        assert!(!may(&acl, Capability::Read, "kv/data/blue/x"), "{restriction}");
        assert!(may(&acl, Capability::Read, "kv/metadata/blue/x"), "{restriction}");
    }
    assert!(!may(&compile(templated, "capabilities = []"), Capability::Read, "kv/data/blue/x"));
    let plain = compile(templated, r#"capabilities = ["update"]"#);
    assert!(may(&plain, Capability::Read, "kv/data/blue/x"), "a grant is only ignored");

    let own = "auth/userpass/users/{{identity.entity.aliases.m.name}}";
    for (restriction, is_allowed) in
        [(r#"allowed_parameters = { "password" = [] }"#, true), (approval, false)]
    {
        let acl = compile(own, &format!("capabilities = [\"update\"]\n{restriction}"));
        assert_eq!(may(&acl, Capability::Read, "auth/userpass/users/bob"), is_allowed);
    }
}
