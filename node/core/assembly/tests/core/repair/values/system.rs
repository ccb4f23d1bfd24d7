//! Quotas, MFA and other system objects, and what becomes of each kind of stored system record.

use std::collections::{BTreeMap, BTreeSet};

use conclave_barrier::MountId;
use conclave_kernel::testing::finish;
use conclave_kernel::transaction::update;
use conclave_kernel::{errors, rows};

use super::*;

/// Objects whose settings depend on `n`.
fn objects(n: u64) -> Vec<(&'static str, Value)> {
    let url = format!("https://n{n}.example.com");
    vec![
        (
            "sys/quotas/rate-limit/all",
            json!({"rate": n * 1000, "interval": "1500ms", "group_by": "entity_then_ip", "secondary_rate": n * 2000}),
        ),
        ("sys/quotas/lease-count/kv", json!({"path": "secret", "max_leases": n})),
        ("sys/quotas/config", json!({"rate_limit_exempt_paths": [format!("sys/n{n}")]})),
        ("sys/config/access-history", json!({"retention": n * 86400})),
        ("sys/config/cors", json!({"allowed_origins": url, "allowed_headers": "X-Team"})),
        ("sys/config/ui/headers/x-team", json!({"values": [url, "b"]})),
        ("sys/rotate/config", json!({"interval": n * 86400})),
        ("sys/storage/raft/autopilot/configuration", json!({"max_trailing_logs": n * 700})),
        ("identity/oidc/config", json!({"issuer": url})),
        ("identity/oidc/assignment/team", json!({})),
        ("identity/oidc/provider/own", json!({"issuer": url})),
        ("identity/oidc/provider/plain", json!({"allowed_client_ids": ["*", url]})),
    ]
}

#[test]
fn new_and_changed_system_objects_are_restored_as_they_were() {
    for existed in [false, true] {
        let east = Bench::new();
        let write =
            |n| objects(n).into_iter().for_each(|(path, body)| drop(post(&east, path, body)));
        if existed {
            write(1);
        }
        let west = east.fork();
        write(2);
        let report = west.repair_from(&east);
        for (path, _) in objects(2).into_iter().filter(|it| !existed || it.1 != json!({})) {
            assert!(paths(&west).contains(&path.to_owned()), "{path}: {report:#}");
            west.read(&route("show", path)).unwrap();
            if existed {
                assert_invalid(restore(&west, path));
            }
            let restored = west.post(&route("restore", path), &json!({"overwrite": true}));
            let warnings = restored.unwrap_or_else(|error| panic!("{path}: {error:?}")).warnings;
            assert!(!warnings.concat().contains("unrecognized"), "{path}: {warnings:?}");
            assert_eq!(west.read(path).unwrap(), east.read(path).unwrap(), "{path}");
        }
        assert_eq!(west.lost_writes()["open"], 0, "{report:#}");
        // The stored values are equal too, where the read rounds or abridges them.
        for row in [rows::quotas(), rows::ui_headers(), rows::oidc(&["providers", "plain"])] {
            let [ours, theirs] = [&west, &east].map(|it| it.transaction().get(&row).unwrap());
            assert_eq!(ours.unwrap().value, theirs.unwrap().value);
        }
    }
}

#[test]
fn a_restored_provider_warns_of_clients_that_do_not_exist() {
    let (east, provider) = (Bench::new(), "identity/oidc/provider/p");
    let create = |name: &str| {
        let path = format!("identity/oidc/client/{name}");
        post(&east, &path, json!({}));
        east.read(&path).unwrap()["client_id"].as_str().unwrap().to_owned()
    };
    let shared = create("shared");
    let west = east.fork();
    let lost = create("lost");
    post(&east, provider, json!({"allowed_client_ids": [shared, lost]}));
    west.repair_from(&east);
    let warnings = |path| west.post(&route("restore", path), &json!({})).unwrap().warnings.concat();
    assert!(warnings("identity/oidc/client/lost").contains("allowed_client_ids"));
    let text = warnings(provider);
    assert!(text.contains(&lost) && !text.contains(&shared), "{text}");
}

#[test]
fn only_the_quotas_that_the_old_cluster_changed_are_offered() {
    let (east, path) = (Bench::new(), |name: &str| format!("sys/quotas/rate-limit/{name}"));
    let set = |bench, name: &str, rate: u64| {
        post(bench, &path(name), json!({"path": format!("secret/{name}"), "rate": rate}))
    };
    for name in ["both", "ours", "dropped-here", "dropped-there"] {
        set(&east, name, 1);
    }
    let west = east.fork();
    set(&west, "both", 2);
    set(&west, "ours", 2);
    west.delete(&path("dropped-here")).unwrap();
    east.delete(&path("dropped-there")).unwrap();
    // They exceed one step of the repair.
    let lost = Vec::from_iter((10..50).map(|n| format!("new{n}")).chain(["both".into()]));
    lost.iter().for_each(|name| drop(set(&east, name, 3)));
    let report = west.repair_from(&east);
    assert_eq!(BTreeSet::from_iter(paths(&west)), lost.iter().map(|it| path(it)).collect());
    let command = |name| finding(&report, &path(name))["command"].as_str().unwrap();
    assert!(command("both").contains(" show "));
    let delete = format!("CONCLAVE_NAMESPACE=root conclave delete {}", path("dropped-there"));
    assert_eq!(command("dropped-there"), delete);

    west.write_policy(
        "restorer",
        r#"path "sys/lost-writes/*" { capabilities = ["read", "update"] }"#,
    );
    let (token, new) = (west.create_token(&json!({"policies": ["restorer"]})), path("new10"));
    let shown = west.get_as(&token, &route("show", &new));
    for denied in [shown, west.post_as(&token, &route("restore", &new), &json!({}))] {
        assert_eq!(denied.unwrap_err().code, ErrorCode::PermissionDenied);
    }
}

#[test]
fn a_changed_mfa_method_and_a_loosened_enforcement_are_restored() {
    let (east, rule) = (Bench::new(), "identity/mfa/login-enforcement/all");
    let id = post(&east, "identity/mfa/method/totp", json!({"issuer": "a"}))["method_id"].take();
    let method = format!("identity/mfa/method/totp/{}", id.as_str().unwrap());
    let groups = ["a", "b"].map(|name| east.create("identity/group", &json!({"name": name})));
    post(&east, rule, json!({"mfa_method_ids": [id], "identity_group_ids": groups}));
    let west = east.fork();
    post(&east, &method, json!({"issuer": "b", "method_name": "phone", "digits": 8}));
    post(&east, rule, json!({"identity_group_ids": [groups[0]]}));
    assert_eq!(west.repair_from(&east)["open"], 2);
    for path in [method.as_str(), rule] {
        follow(&west, path);
        assert_eq!(west.read(path).unwrap(), east.read(path).unwrap());
    }
    assert_eq!(west.lost_writes()["open"], 0);
}

/// What becomes of a lost record of the core.
#[derive(Clone, Copy, PartialEq)]
enum Treatment {
    /// A hook repairs it, or keeps it as a lost value.
    Handled,
    /// The same, but its hook takes only real records, which these tests write.
    TestedIn(&'static str),
    /// It gets no finding, for this reason.
    Ignored(&'static str),
    /// The report only names it, for this reason.
    Named(&'static str),
}

use Treatment::{Handled, Ignored, Named, TestedIn};

const INDEX: Treatment = Ignored("an index or bookkeeping, which follows other records");
const SHORT_LIVED: Treatment = Ignored("short-lived, and valid only in the cluster that wrote it");

/// Every kind of record in the documented layouts of the core and of `oidc/`.
const KINDS: &[(&str, Treatment)] = &[
    ("accessors", INDEX),
    ("audit", Named("enabling a device opens a file or socket, and its salt cannot be written")),
    ("audit-anchors", Ignored("they describe the old nodes' own logs")),
    ("authority", INDEX),
    ("autopilot", Handled),
    ("closed-logins", Named("only a restore from the trash closes logins")),
    ("closed-mounts", Named("only a restore from the trash closes logins")),
    ("closed-objects", Named("only an import closes an object")),
    (
        "cluster-secrets",
        Ignored("they include keys, so none is uploaded, nor is the trash's retention"),
    ),
    ("cors", Handled),
    (
        "discarded-periods",
        Ignored("it accompanies a set-back, or a restore, of which the node warns"),
    ),
    ("held-requests", Named("its token was lost too, so the requester must ask again")),
    ("identity", Handled),
    ("import", Named("it describes an import, which must be repeated")),
    ("jobs", INDEX),
    ("join-tokens", SHORT_LIVED),
    ("lease-endings", Handled),
    ("lease-holders", INDEX),
    ("lease-outbox", TestedIn("repair::leases")),
    ("lease-quota-guards", INDEX),
    ("lease-quotas", Handled),
    ("lease-tidy", INDEX),
    ("lease-wheel", INDEX),
    ("leases", TestedIn("repair::leases")),
    ("lock-outs", SHORT_LIVED),
    ("managed-keys", Handled),
    ("mount-extras", Named("a new mount returns with them; other changes must be tuned again")),
    ("mounts", Handled),
    ("namespace-secrets", INDEX),
    ("namespace-shards", Handled),
    ("namespaces", Handled),
    ("oidc/assignments", Handled),
    ("oidc/client-ids", INDEX),
    ("oidc/clients", Handled),
    ("oidc/config", Handled),
    ("oidc/key-users", INDEX),
    ("oidc/keys", Handled),
    ("oidc/mount-keys", Named("an index of `mount-extras`")),
    ("oidc/private-keys", Handled),
    ("oidc/providers", Handled),
    ("oidc/roles", Handled),
    ("oidc/scopes", Handled),
    ("outside-calls", Handled),
    ("password-policies", Handled),
    ("plugins", Named("registering a program verifies its file on the nodes")),
    ("policies", Handled),
    ("policies-on-logins", INDEX),
    ("policy-history", INDEX),
    ("problem-dismissals", Ignored("losing one only shows its problem again")),
    ("quota-changes", INDEX),
    ("quota-options", Handled),
    ("quota-tokens", INDEX),
    ("quotas", Handled),
    ("rekey-backups", Named("the shares are those of a rekey that was undone")),
    ("removed-mounts", INDEX),
    ("restored-namespaces", Handled),
    ("retained-mounts", INDEX),
    ("retained-namespaces", INDEX),
    ("rotation", Handled),
    ("source-changes", INDEX),
    ("spent-codes", SHORT_LIVED),
    ("sync", TestedIn("sync::traces")),
    ("token-periods", INDEX),
    ("token-roles", Handled),
    ("token-tidy", Handled),
    ("tokens", TestedIn("repair::access")),
    ("trash", Handled),
    ("ui-headers", Handled),
    ("versions", INDEX),
];

/// A row of each kind, and whether it is flat. The layouts are read from the source, so that a new
/// kind cannot be forgotten.
fn kinds_of_rows() -> BTreeMap<String, (String, bool)> {
    let core = include_str!("../../../../../records/src/rows.rs");
    let oidc = include_str!("../../../../../api/oidc/src/lib.rs");
    let mut kinds = BTreeMap::new();
    for (prefix, source) in [("", core), ("oidc/", oidc)] {
        let blocks = source.split("//! ```text\n").skip(1);
        for line in blocks.flat_map(|it| it.lines().take_while(|line| *line != "//! ```")) {
            let (row, is_flat) = (line.split(' ').nth(1).unwrap(), line.contains("  flat  "));
            let mut segments = row.split('/');
            let names = segments.next().unwrap().trim_matches(['{', '}']).split(',');
            let below = "/00".repeat(segments.count());
            for kind in names.map(|name| [prefix, name].concat()).filter(|it| it != "oidc") {
                kinds.entry(kind.clone()).or_insert((kind + &below, is_flat));
            }
        }
    }
    // The functions that build paths also have kinds that the layout omits.
    for start in ["(&[\"", "(&[&[\"", "once(\""] {
        for kind in core.split(start).skip(1).filter_map(|it| it.split('"').next()) {
            if kind != "oidc" {
                kinds.entry(kind.into()).or_insert((format!("{kind}/00"), false));
            }
        }
    }
    kinds
}

#[test]
fn every_kind_of_system_record_is_handled_or_has_a_reason() {
    let (kinds, mut wrong) = (kinds_of_rows(), Vec::new());
    assert_eq!(Vec::from_iter(kinds.keys()), Vec::from_iter(KINDS.iter().map(|it| it.0)));
    for ((path, is_flat), (kind, treatment)) in kinds.values().zip(KINDS) {
        let east = Bench::new();
        let (west, mut row) = (east.fork(), rows::of_mount(MountId::CORE));
        (row.segments, row.flat) = (path.split('/').map(String::from).collect(), *is_flat);
        // An unknown field changes a record, but not its meaning.
        let changed = update(&east.kernel().barrier, |tx, _| {
            let stored = tx.get(&row).map_err(errors::from_barrier)?.map(|it| it.value);
            let value = [&stored.unwrap_or_default()[..], b"\xc0\x3e\x00"].concat();
            tx.put(&row, value.into()).map_err(errors::from_barrier)
        });
        finish(changed).unwrap();
        let report = west.repair_from(&east);
        let findings = report["findings"].as_array().unwrap();
        let is_named = findings.iter().any(|it| it["kind"] == "record");
        let is_as_listed = match treatment {
            Handled => !is_named,
            TestedIn(tests) => !tests.is_empty(),
            Ignored(reason) => findings.is_empty() && !reason.is_empty(),
            Named(reason) => is_named && !reason.is_empty(),
        };
        wrong.extend((!is_as_listed).then(|| format!("{kind}: {findings:?}")));
    }
    assert!(wrong.is_empty(), "declare a restore, or list a reason: {wrong:#?}");
}
