//! What a restore in place keeps, reports and offers to repeat.

use std::sync::Arc;

use conclave_core::testing::{Backup, Bench, assert_invalid};
use serde_json::{Value, json};

use super::{cluster, log_in, put, rule};
use crate::repair::finding;

const REPORT: &str = "sys/storage/raft/region/lost-writes";

/// A cluster that has removed access in several ways since its backup.
struct Removals {
    bench: Bench,
    backup: Backup,
    token: Value,
    reader: String,
    approle: Value,
    secret_id_accessor: String,
}

impl Removals {
    fn new() -> Self {
        let bench = cluster();
        bench.write_policy(
            "wide",
            &(rule("secret/data/a", "read") + &rule("secret/data/b", "read")),
        );
        for name in ["admin", "carol"] {
            put(&bench, &format!("auth/userpass/users/{name}"), json!({"password": "first"}));
        }
        put(&bench, "auth/approle/role/app", json!({}));
        let secret = put(&bench, "auth/approle/role/app/secret-id", json!({}));
        let role_id = bench.read("auth/approle/role/app/role-id").unwrap()["role_id"].take();
        for name in ["a", "b", "burned"] {
            put(&bench, &format!("secret/data/{name}"), json!({"data": {"n": 1}}));
        }
        put(&bench, "sys/mounts/old", json!({"type": "kv"}));
        put(&bench, "sys/mounts/precious", json!({"type": "kv"}));
        let token = bench.token_auth(&bench.root_token, &json!({"policies": ["default"]}));
        let reader = bench.create_token(&json!({"policies": ["wide"]}));
        let backup = bench.back_up();

        bench.delete("auth/userpass/users/admin").unwrap();
        put(&bench, "auth/userpass/users/carol/password", json!({"password": "second"}));
        put(&bench, "auth/token/revoke", json!({"token": token["client_token"]}));
        put(
            &bench,
            "auth/approle/role/app/secret-id/destroy",
            json!({"secret_id": secret["secret_id"]}),
        );
        bench.write_policy("wide", &rule("secret/data/a", "read"));
        bench.delete("sys/mounts/old").unwrap();
        bench.delete("sys/mounts/precious").unwrap();
        put(&bench, "secret/destroy/burned", json!({"versions": [1]}));
        let approle = json!({"role_id": role_id, "secret_id": secret["secret_id"]});
        let secret_id_accessor = secret["secret_id_accessor"].as_str().unwrap().into();
        Self { bench, backup, token, reader, approle, secret_id_accessor }
    }

    /// Names the removals that are undone now. It tries them on a copy, because logins write.
    fn undone(&self) -> Vec<&'static str> {
        let (bench, first) = (&self.bench.freeze(), json!({"password": "first"}));
        let mounts = bench.read("sys/mounts").unwrap();
        let checks = [
            ("admin", log_in(bench, "auth/userpass/login/admin", &first).is_some()),
            ("password", log_in(bench, "auth/userpass/login/carol", &first).is_some()),
            ("token", bench.is_valid_token(self.token["client_token"].as_str().unwrap())),
            ("secret ID", log_in(bench, "auth/approle/login", &self.approle).is_some()),
            ("policy", bench.get_as(&self.reader, "secret/data/b").is_ok()),
            ("old", mounts["old/"].is_object()),
            ("precious", mounts["precious/"].is_object()),
        ];
        checks.into_iter().filter(|it| it.1).map(|it| it.0).collect()
    }

    fn repeat(&self, body: &Value) -> Value {
        self.bench.write(&format!("{REPORT}/repeat"), body).unwrap();
        self.bench.lost_writes()
    }
}

const ALL: [&str; 7] = ["admin", "password", "token", "secret ID", "policy", "old", "precious"];

fn offers(report: &Value) -> Vec<&str> {
    let all = report["findings"].as_array().unwrap().iter();
    let open = all.filter(|it| it["kind"] == "undone-removal" && it["status"] == "needs_operator");
    let mut objects = Vec::from_iter(open.map(|it| it["object"].as_str().unwrap()));
    objects.sort_unstable();
    objects
}

#[test]
fn the_plan_and_the_report_name_each_undone_removal() {
    let it = Removals::new();
    let revision = it.bench.ledger.revision();
    let plan = it.bench.preview_restore(&it.backup, &[]).unwrap();
    assert_eq!(it.bench.ledger.revision(), revision, "a preview writes nothing");
    let expected = [
        &format!("auth/approle/role/app/secret-id-accessor/{}", it.secret_id_accessor),
        &format!("auth/token/accessors/{}", it.token["accessor"].as_str().unwrap()),
        "auth/userpass/users/admin",
        "auth/userpass/users/carol",
        "sys/mounts/old",
        "sys/mounts/precious",
        "sys/policies/acl/wide",
    ];
    assert_eq!(offers(&plan), expected, "{plan:#}");
    assert!(finding(&plan, "secret/burned")["command"].as_str().unwrap().contains("kv destroy"));

    let outcome = it.bench.restore(it.backup.clone());
    assert_eq!((offers(&outcome), &outcome["undone_removals"]), (expected.to_vec(), &json!(7)));
    let report = it.bench.lost_writes();
    assert_eq!(offers(&report), expected);
    assert_eq!((&report["complete"], &report["acknowledged"]), (&json!(true), &json!(false)));
    assert_eq!(it.undone(), ALL);
}

#[test]
fn a_restore_repeats_the_removals_except_a_mistaken_one() {
    let it = Removals::new();
    let restore = |except| {
        it.bench.restore_with(it.backup.clone(), &[("repeat_removals", "true"), ("except", except)])
    };
    assert_invalid(restore("sys/mounts/precios"));
    assert_eq!(it.bench.transaction().view().epoch(), 1);
    let outcome = restore("sys/mounts/precious,auth/userpass/users/admin").unwrap();
    assert_eq!(offers(&outcome), ["auth/userpass/users/admin", "sys/mounts/precious"]);
    assert_eq!(it.undone(), ["admin", "precious"]);
}

#[test]
fn removals_can_be_repeated_later_one_by_one_and_spare_newer_objects() {
    let mut it = Removals::new();
    it.bench.restore(it.backup.clone());
    it.bench.fail_over();
    assert_invalid(it.bench.write(&format!("{REPORT}/repeat"), &json!({"paths": ["auth/tok"]})));
    it.repeat(&json!({"paths": ["auth/token", "sys/mounts/old"]}));
    assert_eq!(it.undone(), ["admin", "password", "secret ID", "policy", "precious"]);

    // This is another user than the one that was deleted.
    it.bench.delete("auth/userpass/users/admin").unwrap();
    put(&it.bench, "auth/userpass/users/admin", json!({"password": "first"}));
    let report = it.repeat(&json!({"except": ["sys/mounts"]}));
    assert_eq!(it.undone(), ["admin", "precious"]);
    assert_eq!(offers(&report), ["sys/mounts/precious"]);
}

#[test]
fn acknowledging_ends_the_offers_and_erases_their_rows() {
    let it = Removals::new();
    it.bench.restore(it.backup.clone());
    assert_eq!(it.bench.lost_writes()["reports"][0]["replaced_state"], "replaced.snap");
    put(&it.bench, &format!("{REPORT}/acknowledge"), json!({}));
    let report = it.repeat(&json!({}));
    assert_eq!((offers(&report).len(), &report["reports"][0]["replaced_state"]), (0, &Value::Null));
    assert_eq!(it.undone(), ALL);
    let rows = it.bench.ledger.row_count();
    it.bench.maintain(3);
    assert!(it.bench.ledger.row_count() < rows);
}

#[test]
fn a_second_restore_keeps_the_offers_and_lost_values_of_the_first() {
    let it = Removals::new();
    put(&it.bench, "secret/data/a", json!({"data": {"n": 2}}));
    put(&it.bench, "sys/mounts/new", json!({"type": "kv"}));
    put(&it.bench, "new/x", json!({"n": 3}));
    put(&it.bench, "sys/namespaces/team", json!({}));
    put(&it.bench, "team/sys/mounts/kv", json!({"type": "kv"}));
    put(&it.bench, "team/kv/y", json!({"n": 4}));
    for _ in 0..2 {
        let outcome = it.bench.restore(it.backup.clone());
        assert_eq!(offers(&outcome).len(), 7);
        assert!(!outcome.to_string().contains(r#""kind":"record""#), "{outcome:#}");
        it.bench.maintain(3);
    }
    assert_eq!(offers(&it.bench.lost_writes()).len(), 7);
    it.repeat(&json!({}));
    assert_eq!(it.undone(), [""; 0]);
    for path in ["secret/a", "new", "team"] {
        put(&it.bench, &format!("sys/lost-writes/restore/{path}"), json!({}));
    }
    assert_eq!(it.bench.read("secret/data/a").unwrap()["data"]["n"], 2);
    assert_eq!(it.bench.read("new/x").unwrap()["n"], 3);
    assert_eq!(it.bench.read("team/kv/y").unwrap()["n"], 4);
}

#[test]
fn a_restored_role_keeps_its_secret_ids() {
    let bench = cluster();
    put(&bench, "auth/approle/role/app", json!({}));
    let secret_id = put(&bench, "auth/approle/role/app/secret-id", json!({}))["secret_id"].take();
    let role_id = bench.read("auth/approle/role/app/role-id").unwrap()["role_id"].take();
    let backup = bench.back_up();
    bench.delete("auth/approle/role/app").unwrap();
    bench.maintain(3);
    let query = [("repeat_removals", "true"), ("except", "auth/approle/role/app")];
    bench.restore_with(backup, &query).unwrap();
    let login = json!({"role_id": role_id, "secret_id": secret_id});
    assert!(log_in(&bench, "auth/approle/login", &login).is_some());
}

#[test]
fn newer_key_versions_decrypt_and_new_keys_count_from_one() {
    let bench = Bench::new().with_engine(Arc::new(conclave_transit::engine()));
    put(&bench, "sys/mounts/transit", json!({"type": "transit"}));
    put(&bench, "transit/keys/rotated", json!({}));
    let backup = bench.back_up();
    put(&bench, "transit/keys/rotated/rotate", json!({}));
    let plain = json!({"plaintext": "YQ=="});
    let encrypted = ["rotated", "new"]
        .map(|it| (it, put(&bench, &format!("transit/encrypt/{it}"), plain.clone())));
    for _ in 0..2 {
        bench.restore(backup.clone());
        for (name, encrypted) in &encrypted {
            let body = json!({"ciphertext": encrypted["ciphertext"]});
            assert_eq!(put(&bench, &format!("transit/decrypt/{name}"), body), plain);
        }
    }
    put(&bench, "sys/mounts/other", json!({"type": "transit"}));
    assert_eq!(put(&bench, "other/encrypt/k", plain.clone())["key_version"], 1);
    assert_eq!(put(&bench, "transit/keys/rotated/rotate", json!({}))["latest_version"], 3);
}

#[test]
fn going_forward_again_lists_all_access_that_returns_and_removes_only_what_is_chosen() {
    let bench = cluster();
    let accessor =
        |token: &Value| format!("auth/token/accessors/{}", token["accessor"].as_str().unwrap());
    let revoke =
        |token: &Value| put(&bench, "auth/token/revoke", json!({"token": token["client_token"]}));
    let early = bench.token_auth(&bench.root_token, &json!({}));
    let older = bench.back_up();
    put(&bench, "auth/userpass/users/later", json!({"password": "first"}));
    put(&bench, "sys/mounts/later", json!({"type": "kv"}));
    put(&bench, "secret/data/later", json!({"data": {"n": 1}}));
    let late = bench.token_auth(&bench.root_token, &json!({}));
    let newer = bench.back_up();
    revoke(&late);
    bench.restore(older);
    revoke(&early);

    let outcome = bench.restore(newer);
    let mut expected =
        [&*accessor(&early), &accessor(&late), "auth/userpass/users/later", "sys/mounts/later"]
            .map(String::from);
    expected.sort();
    assert_eq!(offers(&outcome), expected, "{outcome:#}");
    assert!(
        outcome["warnings"].to_string().contains("newer than one that the cluster has restored")
    );
    put(&bench, &format!("{REPORT}/repeat"), json!({"paths": ["auth/token"]}));
    assert_eq!(offers(&bench.lost_writes()), expected[2..]);
    assert!(
        [early, late].iter().all(|it| !bench.is_valid_token(it["client_token"].as_str().unwrap()))
    );
    assert_eq!(bench.read("secret/data/later").unwrap()["data"]["n"], 1);
}

#[test]
fn a_backup_from_after_a_restore_has_its_own_removals_repeated() {
    let it = Removals::new();
    it.bench.restore(it.backup.clone());
    put(&it.bench, "auth/userpass/users/later", json!({"password": "first"}));
    let backup = it.bench.back_up();
    it.bench.delete("auth/userpass/users/later").unwrap();
    it.bench.restore_with(backup, &[("repeat_removals", "true")]).unwrap();
    assert!(it.bench.read("auth/userpass/users/later").is_err());
    assert_eq!(it.undone(), [""; 0]);
}
