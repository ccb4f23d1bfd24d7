//! A node on a small volume: only live data fills it, and it frees space by itself.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use conclave_testkit::{Node, Signal, wait_until};
use serde_json::{Value, json};

use crate::nodes;
use crate::rollbacks::{SNAPSHOT, restore_with, save};

#[test]
fn rewrites_never_fill_the_disk_and_deletions_free_it() {
    let directory = tempfile::tempdir().unwrap();
    let node = start(directory.path(), 128 * MIB);
    for version in 0..400 {
        assert_eq!(write(&node, version % 8, version), 204, "rewrite {version}");
    }

    let stored = (0..256).find(|secret| write(&node, *secret, 0) == 507).expect("it fills");
    assert!(stored * VALUE_BYTES >= 16 * MIB, "full after {stored} secrets");
    for secret in 1..stored {
        node.api.ok("DELETE", &format!("secret/{secret}"), Value::Null);
    }
    wait_until("the space to return", || free_bytes(&node) > 64 * MIB);
    node.api.retrying(&[503, 507]).post("secret/1", value(1));
    assert_stored(&node, 0, 0);
}

/// Each deletion copies its secret into the trash, which could use up the whole reserve.
#[test]
fn deleting_everything_on_a_full_disk_loses_nothing_and_a_purge_frees_it() {
    let directory = tempfile::tempdir().unwrap();
    let node = start(directory.path(), 64 * MIB);
    let api = &node.api;
    api.post("sys/config/trash", json!({"retention": "7d"}));
    let stored = (0..256).find(|secret| write(&node, *secret, 0) == 507).expect("it fills");
    for secret in 0..stored {
        let (status, body) = api.request("DELETE", &format!("secret/{secret}"), Value::Null);
        let names_purge = body.to_string().contains("trash purge");
        assert!(status == 204 || [200, 507].contains(&status) && names_purge, "{status} {body}");
    }
    let trash = api.get("sys/trash")["data"]["entries"].as_array().unwrap().clone();
    let is_kept = |secret: &u64| {
        let path = format!("secret/{secret}");
        trash.iter().any(|it| it["path"] == path) || api.request("GET", &path, Value::Null).0 == 200
    };
    assert!(!trash.is_empty() && (0..stored).all(|secret| is_kept(&secret)));

    api.ok("DELETE", "sys/mounts/secret", Value::Null);
    api.post("sys/trash/purge/secret", json!({}));
    api.retrying(&[503, 507]).post("sys/mounts/next", json!({"type": "kv"}));
}

#[test]
fn a_deletion_on_a_full_disk_can_be_undone_at_once() {
    let directory = tempfile::tempdir().unwrap();
    let node = start(directory.path(), 64 * MIB);
    let api = &node.api;
    api.post("sys/config/trash", json!({"retention": "7d"}));
    api.post("sys/mounts/kv", json!({"type": "kv-v2"}));
    api.post("kv/data/app", json!({"data": {"key": "value"}}));
    (0..256).find(|secret| write(&node, *secret, 0) == 507).expect("it fills");
    for (deletion, undo, body) in [
        ("kv/data/app", "kv/undelete/app", json!({"versions": [1]})),
        ("kv/metadata/app", "sys/trash/restore/kv/app", json!({})),
        ("sys/mounts/kv", "sys/trash/restore/kv", json!({})),
    ] {
        api.ok("DELETE", deletion, Value::Null);
        api.expect(404, "GET", "kv/data/app", Value::Null);
        api.post(undo, body);
        assert_eq!(api.get("kv/data/app")["data"]["data"]["key"], "value", "{undo}");
    }
}

/// These writers could fill the whole disk between two measurements of its free space.
#[test]
fn concurrent_writers_leave_the_space_that_deletions_need() {
    for bytes_max in [32 * MIB, 64 * MIB, 65 * MIB] {
        let directory = tempfile::tempdir().unwrap();
        let node = start(directory.path(), bytes_max);
        let (api, next) = (&node.api, AtomicU64::new(0));
        let fill = || loop {
            let path = format!("secret/{}", next.fetch_add(1, Ordering::Relaxed));
            match api.request("PUT", &path, value(0)) {
                (204, _) => {}
                (507, _) => break,
                other => panic!("{other:?}"),
            }
        };
        std::thread::scope(|scope| (0..8).for_each(|_| _ = scope.spawn(fill)));
        assert!(node.api.get("sys/health")["reason"].to_string().contains(" MiB more"));
        // That is the size of the next snapshot.
        let live_bytes = gauge(&node, "conclave_state_live_bytes");
        assert!(live_bytes < bytes_max / 2 && free_bytes(&node) > live_bytes, "{live_bytes} live");

        node.api.ok("DELETE", "sys/mounts/secret", Value::Null);
        node.api.retrying(&[503, 507]).post("sys/mounts/next", json!({"type": "kv"}));
    }
}

/// Version 0.2.0 leaves its disk in this state, and so does another program that fills it.
#[test]
fn a_log_that_leaves_no_room_for_a_snapshot_is_compacted() {
    let directory = tempfile::tempdir().unwrap();
    let mut node = start(directory.path(), 1024 * MIB);
    // Only the last secret is rewritten, so compacting the state cannot make room.
    for version in 0..120 {
        assert_eq!(write(&node, version.min(39), version), 204);
    }
    let mut used_bytes = 0;
    wait_until("the files to settle", || {
        std::thread::sleep(std::time::Duration::from_secs(1));
        let before = std::mem::replace(&mut used_bytes, 1024 * MIB - free_bytes(&node));
        before.abs_diff(used_bytes) < MIB
    });
    node.configure(&limit(used_bytes + 12 * MIB)).unwrap();
    node.signal(Signal::HUP).unwrap();
    node.wait_for_log("no snapshot fits on the disk");
    node.api.retrying(&[503, 507]).post("secret/40", value(0));

    // The new snapshot must be enough to rebuild the state.
    node.kill().unwrap();
    std::fs::remove_dir_all(node.directory().join("data/state")).unwrap();
    node.start().unwrap();
    node.wait_until_active();
    (0..39).chain([119]).for_each(|version| assert_stored(&node, version.min(39), version));
}

#[test]
fn a_restore_without_room_for_the_replaced_state_warns_or_needs_a_flag() {
    let directory = tempfile::tempdir().unwrap();
    let node = start(directory.path(), 192 * MIB);
    let (api, backup) = (&node.api, save(&node.api));
    assert_eq!(write(&node, 0, 0), 204);
    let send = |suffix| api.send_raw("POST", &format!("{SNAPSHOT}{suffix}"), &[], &backup).unwrap();
    let cannot_keep = || send("-preview").json()["data"]["cannot_keep"].as_str().map(str::to_owned);
    assert_eq!(cannot_keep(), None);

    // A restore needs 64 MiB, and keeping the state also needs the reserve of 19 MiB. Secrets would
    // not do as filling, because compacting the log frees space again at any moment.
    let filling = vec![1; usize::try_from(free_bytes(&node) - 73 * MIB).unwrap()];
    std::fs::write(node.directory().join("data/filling"), filling).unwrap();
    wait_until("the node to measure its disk", || cannot_keep().is_some());
    assert!(cannot_keep().unwrap().contains("disk space"), "{:?}", cannot_keep());
    assert!(send("-preview").json()["warnings"].to_string().contains("cannot be kept"));

    api.post("sys/config/safeguards", json!({"enabled": true}));
    let refused = send("");
    assert!(refused.status == 400 && refused.text().contains("-discard-replaced"), "{refused}");
    assert_stored(&node, 0, 0);
    restore_with(api, "?discard_replaced=true", &backup);
    api.expect(404, "GET", "secret/0", Value::Null);
    assert!(!node.directory().join("data/replaced").exists());
}

/// A node with KV version 1 at `secret/`, and without a trash.
fn start(base: &Path, bytes_max: u64) -> Node {
    let mut node = nodes::prepare(base, "node", &nodes::static_seal("01"));
    node.configure(&limit(bytes_max)).and_then(|()| node.start()).unwrap();
    nodes::init(&mut node);
    node.api.post("sys/mounts/secret", json!({"type": "kv"}));
    node.api.post("sys/config/trash", json!({"retention": 0}));
    node
}

fn limit(bytes_max: u64) -> Value {
    json!({"storage": {"raft": {"data_bytes_max": bytes_max}}})
}

fn free_bytes(node: &Node) -> u64 {
    gauge(node, "conclave_disk_free_bytes")
}

fn gauge(node: &Node, name: &str) -> u64 {
    let metrics = node.api.metrics();
    let value = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value.unwrap().parse().unwrap()
}

fn write(node: &Node, secret: u64, version: u64) -> u16 {
    node.api.request("PUT", &format!("secret/{secret}"), value(version)).0
}

fn assert_stored(node: &Node, secret: u64, version: u64) {
    assert!(node.api.get(&format!("secret/{secret}"))["data"] == value(version), "{secret}");
}

fn value(version: u64) -> Value {
    json!({"version": version, "value": "x".repeat(VALUE_BYTES as usize)})
}

const MIB: u64 = 1 << 20;
const VALUE_BYTES: u64 = MIB / 2;
