//! No remedy undoes what the promoted cluster has changed or deleted.

use std::sync::Arc;

use conclave_kernel::internal::safeguards;
use conclave_kernel::testing::finish;
use conclave_kernel::transaction::update;
use conclave_mount::testing::Inline;

use super::*;
use crate::cheap_hashes;

const USER: &str = "auth/userpass/users/ada";
const GROUP: &str = "identity/group/name/ops";

fn bench() -> Bench {
    let bench = Bench::new()
        .with_engine(Arc::new(conclave_auth::AppRole::new()))
        .with_engine(Arc::new(cheap_hashes::userpass(Arc::new(Inline))))
        .with_engine(Arc::new(conclave_jwt::jwt()))
        .with_engine(Arc::new(conclave_pki::engine()))
        .with_engine(Arc::new(conclave_ssh::engine()));
    post(&bench, "sys/config/trash", json!({"retention": "7d"}));
    for path in
        ["auth/approle", "auth/userpass", "auth/jwt", "mounts/pki", "mounts/ssh", "mounts/kv"]
    {
        post(&bench, &format!("sys/{path}"), json!({"type": path.rsplit('/').next()}));
    }
    bench
}

fn logs_in(bench: &Bench, password: &str) -> bool {
    bench.post("auth/userpass/login/ada", &json!({"password": password})).is_ok()
}

fn command<'a>(report: &'a Value, object: &str) -> &'a str {
    finding(report, object)["command"].as_str().unwrap()
}

#[test]
fn what_this_cluster_deleted_stays_deleted() {
    // The path that writes an object, that of its lost value, and a body for each cluster.
    let objects = |n: u64| {
        let policy = format!("path \"n{n}\" {{ capabilities = [\"read\"] }}");
        let same = |path, body| (path, path, body);
        [
            same(USER, json!({"password": format!("p{n}")})),
            same("sys/policies/acl/p", json!({"policy": policy})),
            same("auth/approle/role/r", json!({"token_ttl": n * 600})),
            same(GROUP, json!({"metadata": {"n": n.to_string()}})),
            same("sys/quotas/rate-limit/q", json!({"path": "pki", "rate": n * 1000})),
            same("kv/a", json!({"v": n})),
            ("secret/data/a", "secret/a", json!({"data": {"v": n}})),
        ]
    };
    let east = bench();
    _ = objects(1).map(|(path, _, body)| post(&east, path, body));
    let west = east.fork();
    for (path, _, body) in objects(2) {
        post(&east, path, body);
        west.delete(&path.replace("/data/", "/metadata/")).unwrap();
    }
    let report = west.repair_from(&east);
    assert!(!report["findings"].to_string().contains("lost-writes restore"), "{report:#}");
    let set_safeguards =
        |is_on| finish(update(&west.kernel().barrier, |tx, _| safeguards::set(tx, is_on))).unwrap();
    let body = |undelete: bool| json!({"undelete": undelete, "allow_wider_access": true});
    for (index, (path, name, _)) in objects(2).into_iter().enumerate() {
        let text = finding(&report, name)["consequence"].as_str().unwrap();
        assert!(text.contains("This cluster has deleted it (by \"root\", at 2"), "{name}: {text}");
        set_safeguards(true);
        let refusal = west.write(&route("restore", name), &body(false)).unwrap_err();
        assert!(refusal.message.contains("'undelete'") && west.read(path).is_err(), "{name}");
        let is_explicit = index % 2 == 0;
        set_safeguards(is_explicit);
        let warnings = west.post(&route("restore", name), &body(is_explicit)).unwrap().warnings;
        assert_eq!(warnings.concat().contains("has deleted"), !is_explicit, "{name}");
        west.read(path).unwrap();
    }
    assert!(logs_in(&west, "p2"));
}

#[test]
fn a_member_that_was_added_and_removed_here_is_not_added_again() {
    let east = bench();
    let [removed, lost] =
        ["e1", "e2"].map(|name| east.create("identity/entity", &json!({"name": name})));
    post(&east, GROUP, json!({}));
    let west = east.fork();
    post(&east, GROUP, json!({"member_entity_ids": [removed, lost], "metadata": {"a": "b"}}));
    for members in [json!([removed]), json!([])] {
        post(&west, GROUP, json!({"member_entity_ids": members}));
    }
    let report = west.repair_from(&east);
    assert!(!report.to_string().contains("add_entity_names=e1"), "{report:#}");
    assert!(command(&report, &format!("{GROUP} (e2)")).ends_with("add_entity_names=e2"));
    follow(&west, GROUP);
    let group = west.read(GROUP).unwrap();
    assert_eq!(group["metadata"], json!({"a": "b"}));
    assert!(!group["member_entity_ids"].to_string().contains(&removed), "{group}");
}

#[test]
fn a_lost_version_is_advised_only_if_it_replaces_no_newer_one() {
    let east = bench();
    let put = |half, name: &str, v: u64| {
        post(half, &format!("secret/data/{name}"), json!({"data": {"v": v}}))
    };
    let names = ["written", "tagged", "deleted"];
    _ = names.map(|name| put(&east, name, 1));
    let west = east.fork();
    _ = names.map(|name| put(&east, name, 2));
    put(&west, "written", 3);
    post(&west, "secret/metadata/tagged", json!({"custom_metadata": {"a": "b"}}));
    west.delete("secret/data/deleted").unwrap();
    let report = west.repair_from(&east);
    let is_advised = |name| command(&report, &format!("secret/{name}")).contains(" restore ");
    assert_eq!(names.map(is_advised), [false, true, false], "{report:#}");
}

#[test]
fn a_new_password_returns_without_the_policy_that_was_taken_away() {
    let east = bench();
    post(&east, USER, json!({"password": "first", "token_policies": "dev,admin"}));
    let west = east.fork();
    post(&east, USER, json!({"password": "second"}));
    post(&west, USER, json!({"token_policies": "dev"}));
    west.repair_from(&east);
    let plan = |flag: &str| {
        let plan = post(&west, &route("restore", USER), json!({flag: true, "dry_run": true}));
        json!([plan["changed"], plan["conflicts"]])
    };
    assert_eq!(plan("overwrite"), json!([["token_policies", "password"], ["token_policies"]]));
    assert_eq!(plan("merge"), json!([["password"], []]));
    assert!(!logs_in(&west, "second") && paths(&west) == [USER]);
    follow(&west, USER);
    assert!(logs_in(&west, "second") && paths(&west).is_empty());
    assert_eq!(west.read(USER).unwrap()["token_policies"], json!(["dev"]));
    assert_eq!(west.lost_writes()["open"], 0);
}

#[test]
fn a_merge_keeps_a_password_and_a_field_that_both_changed() {
    let east = bench();
    post(&east, USER, json!({"password": "first", "token_ttl": 60, "token_max_ttl": 600}));
    let west = east.fork();
    post(&east, USER, json!({"password": "east", "token_ttl": 120, "token_max_ttl": 900}));
    post(&west, USER, json!({"password": "west", "token_ttl": 180}));
    west.repair_from(&east);
    let compared = get(&west, &route("show", USER), "compare", &json!("true"));
    let conflict =
        json!({"field": "token_ttl", "fork": 60, "old": 120, "current": 180, "conflict": true});
    assert_eq!(compared["differences"][1], conflict, "{compared}");
    let shown = west.send(&west.query_request(Operation::Read, &route("show", USER), &[]));
    assert!(shown.unwrap().warnings.concat().contains("'compare'"));
    follow(&west, USER);
    let user = west.read(USER).unwrap();
    assert_eq!([&user["token_ttl"], &user["token_max_ttl"]], [180, 900]);
    assert!(logs_in(&west, "west") && paths(&west) == [USER]);
}

#[test]
fn objects_of_every_kind_are_merged_by_field() {
    let jwt = json!({"role_type": "jwt", "user_claim": "sub", "bound_subject": "s"});
    let ssh = json!({"key_type": "ca", "allow_user_certificates": true});
    let (ttl, max) = (("token_ttl", 600), ("token_max_ttl", 6000));
    // An object, what it needs, a field for the old cluster, and one for this cluster.
    let objects = [
        ("auth/approle/role/r", json!({}), ttl, max),
        ("auth/jwt/role/r", jwt, ttl, max),
        ("auth/token/roles/r", json!({}), ("token_period", 600), ("token_num_uses", 5)),
        ("pki/roles/r", json!({}), ("ttl", 600), ("max_ttl", 6000)),
        ("ssh/roles/r", ssh, ("ttl", 600), ("max_ttl", 6000)),
        ("sys/quotas/rate-limit/q", json!({"path": "kv"}), ("rate", 1000), ("interval", 10)),
        ("sys/rotate/config", json!({}), ("interval", 86400), ("max_operations", 2_000_000)),
        ("secret/metadata/a", json!({}), ("max_versions", 5), ("delete_version_after", 600)),
    ];
    let write = |half: &Bench, old: u64, own: u64| {
        for (path, mut body, theirs, ours) in objects.clone() {
            (body[theirs.0], body[ours.0]) = (json!(theirs.1 * old), json!(ours.1 * own));
            post(half, path, body);
        }
    };
    let east = bench();
    write(&east, 1, 1);
    let [west, both] = [(); 2].map(|()| east.fork());
    write(&east, 2, 1);
    write(&west, 1, 2);
    write(&both, 2, 2);
    let report = west.repair_from(&east);
    for (path, _, theirs, ours) in &objects {
        let name = &path.replace("/metadata", "");
        assert!(command(&report, name).contains(" -merge "), "{name}: {report:#}");
        follow(&west, name);
        let [merged, wanted] = [&west, &both].map(|half| half.read(path).unwrap());
        for (field, _) in [theirs, ours] {
            assert!(!wanted[field].is_null() && merged[field] == wanted[field], "{path}: {merged}");
        }
    }
    assert_eq!(west.lost_writes()["open"], 0);
}

#[test]
fn a_dry_run_changes_nothing_and_a_secret_is_not_merged() {
    let east = bench();
    let west = east.fork();
    post(&east, "sys/mounts/shop", json!({"type": "kv"}));
    post(&east, "secret/data/a", json!({"data": {"v": 1}}));
    post(&east, GROUP, json!({}));
    west.repair_from(&east);
    for (name, path) in [("shop", "sys/mounts/shop"), ("secret/a", "secret/data/a"), (GROUP, GROUP)]
    {
        assert_eq!(post(&west, &route("restore", name), json!({"dry_run": true}))["dry_run"], true);
        assert_invalid(west.write(&route("restore", name), &json!({"merge": true})));
        assert!(west.read(path).is_err(), "{path}");
        restore(&west, name).unwrap();
    }
}
