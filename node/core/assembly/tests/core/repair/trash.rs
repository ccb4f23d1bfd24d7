//! Mounts and namespaces in the trash of either cluster, and what the report waits for.

use std::sync::Arc;
use std::time::Duration;

use conclave_core::testing::Bench;
use conclave_kernel::Error;
use conclave_mount::repair::{Finding, LostRow, Severity, Status};
use conclave_mount::testing::Inline;
use conclave_mount::{Context, Router, post};
use serde_json::{Value, json};

use super::finding;
use crate::cheap_hashes;

#[test]
fn whichever_cluster_deleted_a_container_it_is_restored_repaired() {
    let mounts = [
        ("t/sys/mounts/pki", "t/sys/trash/restore/pki"),
        ("t/sys/mounts/transit", "t/sys/trash/restore/transit"),
        ("t/sys/auth/u", "t/sys/trash/restore/auth/u"),
    ];
    let namespace = [("sys/namespaces/t", "sys/trash/restore/t")];
    for containers in [&mounts[..], &namespace] {
        for deleters in [&[0_usize][..], &[1], &[0, 1]] {
            let east = cluster();
            put(&east, "sys/namespaces/t", json!({}));
            for ((path, _), kind) in mounts.iter().zip(["pki", "transit", "userpass"]) {
                put(&east, path, json!({"type": kind}));
            }
            put(
                &east,
                "t/pki/root/generate/internal",
                json!({"common_name": "ca", "key_type": "ec"}),
            );
            put(
                &east,
                "t/pki/roles/r",
                json!({"allow_any_name": true, "key_type": "ec", "ttl": "1h"}),
            );
            let serial =
                put(&east, "t/pki/issue/r", json!({"common_name": "a"}))["serial_number"].take();
            put(&east, "t/transit/keys/k", json!({}));
            for user in USERS {
                put(&east, &format!("t/auth/u/users/{user}"), json!({"password": "p"}));
            }
            let west = east.fork();
            put(&east, "t/pki/revoke", json!({"serial_number": serial}));
            put(&east, "t/transit/keys/k/rotate", json!({}));
            let encrypted = put(&east, "t/transit/encrypt/k", json!({"plaintext": "YQ=="}));
            put(&east, "t/auth/u/users/changed/password", json!({"password": "q"}));
            east.delete("t/auth/u/users/deleted").unwrap();
            for half in deleters.iter().map(|index| [&east, &west][*index]) {
                containers.iter().for_each(|(path, _)| drop(half.delete(path).unwrap()));
                half.maintain(3);
            }

            let report = west.repair_from(&east);
            assert_eq!(report["complete"], true, "{report:#}");
            west.maintain(3);
            for (_, restore) in containers {
                put(&west, restore, json!({"allow_wider_access": true}));
            }
            west.wait_ms(10);
            put(&west, "t/transit/decrypt/k", json!({"ciphertext": encrypted["ciphertext"]}));
            let certificate = west.read(&format!("t/pki/cert/{}", serial.as_str().unwrap()));
            assert_ne!(certificate.unwrap()["revocation_time"], 0, "{report:#}");
            let logins = USERS.map(|user| logs_in(&west, "t/auth/u", user));
            assert_eq!(logins, [true, false, false], "{report:#}");
        }
    }
}

#[test]
fn a_new_mount_at_the_same_path_is_not_repaired() {
    let enable = |bench: &Bench| {
        put(bench, "sys/auth/u", json!({"type": "userpass"}));
        put(bench, "auth/u/users/ada", json!({"password": "p"}));
    };
    let east = cluster();
    enable(&east);
    let west = east.fork();
    east.delete("auth/u/users/ada").unwrap();
    west.delete("sys/auth/u").unwrap();
    enable(&west);
    let report = west.repair_from(&east);
    assert!(finding(&report, "auth/u/users/ada").to_string().contains("deleted mount auth/u/"));
    put(&west, "sys/trash/restore/auth/u", json!({"to": "auth/old", "allow_wider_access": true}));
    assert_eq!(["auth/u", "auth/old"].map(|mount| logs_in(&west, mount, "ada")), [true, false]);
}

#[test]
fn a_lost_purge_is_reported() {
    let east = cluster();
    for name in ["leaked", "other"] {
        put(&east, &format!("secret/data/{name}"), json!({"data": {"a": "b"}}));
        east.delete(&format!("secret/metadata/{name}")).unwrap();
    }
    let west = east.fork();
    put(&east, "sys/trash/purge/secret/leaked", json!({}));
    let report = west.repair_from(&east);
    assert_eq!(report["open"], 1, "{report:#}");
    let (_, id) = report["findings"][0]["command"].as_str().unwrap().split_once("-id=").unwrap();
    assert_eq!(put(&west, "sys/trash/purge/secret/leaked", json!({"id": id}))["purged"], 1);
}

#[test]
fn the_report_says_what_it_waits_for() {
    let engine = Router::secrets("jobs").serving([post("row", "Write.", write)]);
    let east = cluster().with_engine(Arc::new(engine.repairs("row", repair_in_job)));
    put(&east, "sys/mounts/m", json!({"type": "jobs"}));
    assert_eq!(east.lost_writes()["complete"], true);
    let west = east.fork();
    put(&east, "m/row", json!({}));
    assert!(west.lost_writes()["incomplete"].to_string().contains("no node"));
    put(&west, "sys/pause", json!({}));
    assert!(west.repair_from(&east)["incomplete"][0].to_string().contains("paused"));
    west.delete("sys/mounts/m").unwrap();
    let report = west.lost_writes();
    assert_eq!(report["complete"], true);
    assert!(finding(&report, "m/row")["error"].to_string().contains("trash"));
    west.delete("sys/storage/raft/region/lost-writes").unwrap();
    assert_eq!(west.lost_writes()["complete"], true);
    assert_eq!(west.fork().lost_writes()["complete"], false);
}

async fn write(mut cx: Context<'_>) -> Result<(), Error> {
    cx.store("row", &true)
}

fn repair_in_job(cx: &mut Context<'_>, lost: &mut LostRow<'_>) -> Result<(), Error> {
    lost.report(Finding::new(Severity::Info, Status::Repaired, "row", "row", "").until_job("job"));
    cx.schedule("job", Duration::ZERO)
}

fn cluster() -> Bench {
    let bench = Bench::new()
        .with_engine(Arc::new(cheap_hashes::userpass(Arc::new(Inline))))
        .with_engine(Arc::new(conclave_pki::engine()))
        .with_engine(Arc::new(conclave_transit::engine()));
    put(&bench, "sys/config/trash", json!({"retention": "7d"}));
    bench
}

#[track_caller]
fn put(bench: &Bench, path: &str, body: impl Into<Value>) -> Value {
    bench.write(path, &body.into()).unwrap_or_else(|error| panic!("{path}: {error}"))
}

fn logs_in(bench: &Bench, mount: &str, user: &str) -> bool {
    bench.post(&format!("{mount}/login/{user}"), &json!({"password": "p"})).is_ok()
}

const USERS: [&str; 3] = ["kept", "changed", "deleted"];
