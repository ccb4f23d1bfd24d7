//! `backup` blocks.

use std::fs;
use std::path::{Path, PathBuf};

use conclave_e2e::{built, run};
use conclave_testkit::Moto;
use serde_json::{Value, json};

use crate::cluster::deployment::Deployment;

const STATUS: &str = "sys/storage/raft/snapshot-auto/status/test";

fn local(interval: &str) -> String {
    format!(
        r#"backup "test" {{
          interval = "{interval}" retain = 2 storage_type = "local" path_prefix = "backups"
        }}"#
    )
}

/// Waits for `count` more good backups, and returns the status of the last.
fn wait_for_backups(nodes: &Deployment, count: usize) -> Value {
    (0..count).fold(nodes.wait(1, STATUS, |_| true), |before, _| {
        nodes.wait(1, STATUS, |now| now["last_snapshot_url"] != before["last_snapshot_url"])
    })
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).expect("the directory exists");
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("an entry").path()).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "snap"));
    paths.sort();
    paths
}

fn restore(nodes: &Deployment, file: &Path) {
    run(nodes.command(built("conclave"), 1).args(["operator", "snapshot", "restore"]).arg(file));
}

#[test]
fn a_directory_keeps_the_latest_backups_and_a_failure_removes_none() {
    let mut nodes = Deployment::new(&[], &local("1s"));
    let (directory, foreign) = (nodes.path("backups"), nodes.path("backups/manual.snap"));
    fs::write(&directory, "a file is in the way").unwrap();
    nodes.start(1);
    nodes.write(1, "kv/value", &json!({"is": "old"}));
    nodes.wait(1, STATUS, |status| status["last_snapshot_error"].to_string().contains("backups"));
    nodes.wait_for_metric(1, r#"conclave_backup_failures_total{name="test"}"#, |count| count > 0.0);

    fs::remove_file(&directory).unwrap();
    fs::create_dir_all(&directory).unwrap();
    fs::write(&foreign, "").unwrap();
    assert_eq!(wait_for_backups(&nodes, 4)["consecutive_errors"], 0);
    nodes.kill(1);
    let good = files(&directory);
    // The node may have died between storing a backup and deleting the oldest.
    assert!((3..=4).contains(&good.len()) && good.contains(&foreign), "{good:?}");

    // The data directory is now full.
    nodes.storage = "data_bytes_max = 36700160";
    nodes.start(1);
    nodes.wait(1, STATUS, |status| status["consecutive_errors"].as_u64() >= Some(3));
    nodes.wait_for_metric(1, r#"conclave_backup_age_seconds{name="test"}"#, |age| age > 2.0);
    assert_eq!(files(&directory), good);
    let status = nodes.wait(1, STATUS, |_| true);
    let words = status["last_snapshot_error"].as_str().unwrap().split(' ');
    let figures: Vec<u64> = words.filter_map(|word| word.parse().ok()).collect();
    assert!(matches!(figures[..], [needed, free] if needed > free), "{status}");
    // A download needs no room.
    let saved = nodes.path("saved.snap");
    run(nodes.command(built("conclave"), 1).args(["operator", "snapshot", "save"]).arg(&saved));

    nodes.kill(1);
    (nodes.storage, nodes.config) = ("", String::new());
    nodes.start(1);
    for backup in [&good[1], &saved] {
        nodes.write(1, "kv/value", &json!({"is": "new"}));
        restore(&nodes, backup);
        nodes.wait(1, "kv/value", |value| value["is"] == "old");
    }
}

#[test]
fn a_restore_keeps_the_status_of_a_schedule() {
    let mut nodes = Deployment::new(&[], &local("1h"));
    nodes.start(1);
    let before = nodes.wait(1, STATUS, |status| status["size_bytes"].as_u64() > Some(0));
    restore(&nodes, &files(&nodes.path("backups"))[0]);
    assert_eq!(nodes.wait(1, STATUS, |_| true), before);
}

#[test]
fn a_backup_that_is_named_in_the_future_is_not_the_newest_and_expires() {
    let mut nodes = Deployment::new(&[], &local("1s"));
    let directory = nodes.path("backups");
    nodes.start(1);
    wait_for_backups(&nodes, 2);
    nodes.kill(1);
    let before = files(&directory);
    let name = before[0].file_name().unwrap().to_str().unwrap();
    let series = name.rsplit_once('-').unwrap().0;
    let future = directory.join(format!("{series}-29990101T000000.000Z.snap"));
    fs::rename(&before[0], &future).unwrap();
    fs::write(directory.join("torn.snap"), "").unwrap();
    let newest =
        run(nodes.command(built("conclaved"), 1).args(["snapshot", "newest"]).arg(&directory));
    assert_eq!(Path::new(newest.trim()), before.last().unwrap());

    nodes.start(1);
    wait_for_backups(&nodes, 3);
    assert!(!future.exists());
}

#[test]
fn a_new_leader_continues_the_schedule() {
    let mut nodes = Deployment::new(&[1, 2, 3], &local("1h"));
    (1..=3).for_each(|node| nodes.start(node));
    nodes.wait_for_voters(&[1, 2, 3]);
    let before = nodes.wait(2, STATUS, |status| status["last_success"] != "");
    nodes.kill(1);
    nodes.wait_for_metric(2, r#"conclave_backup_size_bytes{name="test"}"#, |size| size > 0.0);
    assert_eq!(nodes.wait(3, STATUS, |_| true), before);

    nodes.config = local("1s");
    for node in [2, 3] {
        nodes.kill(node);
        nodes.start(node);
    }
    nodes.wait(3, STATUS, |status| status["last_snapshot_url"] != before["last_snapshot_url"]);
}

#[test]
#[ignore = "needs moto"]
fn s3_takes_small_and_multipart_backups() {
    let mut nodes = Deployment::new(&[], "");
    let moto = Moto::start(&nodes.path(""));
    nodes.config = format!(
        r#"backup "test" {{
          interval = "2s" retain = 1 storage_type = "aws-s3" path_prefix = "/site/a"
          aws_s3_bucket = "backups" aws_s3_endpoint = "{}" aws_s3_kms_key = "alias/backups"
        }}"#,
        moto.endpoint
    );
    let keys =
        [("AWS_ACCESS_KEY_ID", &*moto.access_key), ("AWS_SECRET_ACCESS_KEY", &moto.secret_key)];
    nodes.start_with(1, &keys);
    nodes.wait(1, STATUS, |status| status.to_string().contains("NoSuchBucket"));
    let s3 = |method, mut arguments: Value| -> Value {
        arguments["Bucket"] = "backups".into();
        serde_json::from_str(&moto.call("s3", method, &arguments.to_string())).unwrap()
    };
    s3("create_bucket", json!({}));
    wait_for_backups(&nodes, 1);
    let large = json!({"value": "x".repeat(900_000)});
    (0..6).for_each(|number| nodes.write(1, &format!("kv/{number}"), &large));
    nodes.wait(1, STATUS, |status| {
        status["size_bytes"].as_u64() > Some(5 << 20) && status["consecutive_errors"] == 0
    });
    nodes.kill(1);

    let oldest = s3("list_objects_v2", json!({"Prefix": "site/a/"}))["Contents"][0].take();
    assert!(oldest["ETag"].as_str().unwrap().ends_with("-2\""), "not two parts: {oldest}");
    assert_eq!(s3("head_object", json!({"Key": oldest["Key"]}))["SSEKMSKeyId"], "alias/backups");
    s3("download_file", json!({"Key": oldest["Key"], "Filename": nodes.path("s3.snap")}));
    nodes.config.clear();
    nodes.start(1);
    nodes.write(1, "kv/5", &json!({"value": "new"}));
    restore(&nodes, &nodes.path("s3.snap"));
    nodes.wait(1, "kv/5", |value| *value == large);
}
