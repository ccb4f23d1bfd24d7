//! Path-key rotation for a mount, a namespace or the cluster, while requests are served.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use conclave_barrier::ledger::Ledger as _;
use conclave_barrier::{Barrier, SealKey, seal_record, unwrap_root_key};
use conclave_core::testing::{Bench, assert_invalid, code};
use conclave_kernel::ErrorCode;
use conclave_kernel::testing::finish;
use conclave_memory::SecretKey;
use conclave_sys_api::name_rotation;
use serde_json::json;

#[test]
fn data_stays_available_during_a_rotation() {
    let bench = Bench::new();
    bench.write("sys/namespaces/team", &json!({})).unwrap();
    bench.write("team/sys/mounts/kv", &json!({"type": "kv"})).unwrap();
    for number in 0..300 {
        bench
            .write(&format!("secret/data/many/{number}"), &json!({"data": {"n": number}}))
            .unwrap();
        bench.write(&format!("team/kv/{number}"), &json!({"n": number})).unwrap();
    }
    bench.write("sys/rotate/names", &json!({})).unwrap();
    assert_invalid(bench.write("sys/rotate/names", &json!({})));
    let everything_is_there = || {
        for number in [0, 150, 299] {
            let secret = bench.read(&format!("secret/data/many/{number}")).unwrap();
            assert_eq!(secret["data"]["n"], number);
            assert_eq!(bench.read(&format!("team/kv/{number}")).unwrap()["n"], number);
        }
        let listed = bench.list("secret/metadata/many").unwrap();
        assert_eq!(listed["keys"].as_array().unwrap().len(), 300);
    };
    everything_is_there();
    bench.write("secret/data/many/150", &json!({"data": {"n": 150}})).unwrap();
    // Each round runs on a new leader.
    for _ in 0..4 {
        finish(bench.peer().maintain()).unwrap();
        everything_is_there();
    }
    assert_eq!(
        bench.read("sys/rotate/names").unwrap()["in_progress"],
        true,
        "the old secret is kept"
    );
    bench.wait_ms(700_000);
    finish(bench.peer().maintain()).unwrap();
    assert_eq!(bench.read("sys/rotate/names").unwrap()["in_progress"], false);
    everything_is_there();
    assert_eq!(bench.ledger.name_key_ids(), [2].into());
}

const PATH: &str = "sys/rotate/names";
const MOUNTS: [&str; 4] = ["kv", "team/kv", "team/other", "team/below/kv"];

/// Each of [`MOUNTS`] has one secret.
fn four_mounts() -> Bench {
    let bench = Bench::new();
    bench.write("sys/namespaces/team", &json!({})).unwrap();
    bench.write("team/sys/namespaces/below", &json!({})).unwrap();
    for mount in MOUNTS {
        let (namespace, name) = mount.split_at(mount.rfind('/').map_or(0, |slash| slash + 1));
        bench.write(&format!("{namespace}sys/mounts/{name}"), &json!({"type": "kv"})).unwrap();
        bench.write(&format!("{mount}/kept"), &json!({"of": mount})).unwrap();
    }
    bench
}

/// Restarts the node from only the ledger and the seal key.
fn crash(bench: &mut Bench) {
    let record = seal_record(&*bench.ledger.view()).unwrap().unwrap();
    let key = SealKey::new(SecretKey::fill_with(|key| *key = [7; 32]));
    let root_key = unwrap_root_key(&record, 0, &key).unwrap();
    let barrier = Barrier::open(bench.ledger.clone(), bench.ports.clone(), root_key);
    bench.barrier = Arc::new(barrier.unwrap());
    bench.fail_over();
}

fn in_progress(bench: &Bench) -> bool {
    bench.read(PATH).unwrap()["in_progress"] == true
}

#[test]
fn a_rotation_re_encrypts_exactly_the_rows_in_its_scope() {
    let mut bench = four_mounts();
    // `ids` is the number of leading key segments that identify the scope.
    for (body, scope, ids) in [
        (json!({"mount": "team/kv/"}), "mount", 2),
        (json!({"mount": "kv"}), "mount", 2),
        (json!({"namespace": "team"}), "namespace", 1),
        (json!({"mount": "team/kv"}), "mount", 2),
        (json!({}), "cluster", 0),
    ] {
        let mount = body["mount"].as_str().unwrap_or("team/other").trim_end_matches('/');
        bench.write(&format!("{mount}/newest"), &json!({"n": 1})).unwrap();
        let before = bench.ledger.named_rows();
        let (inside, _) = before.iter().max_by_key(|(_, revision)| **revision).unwrap();
        bench.write(PATH, &body).unwrap();
        assert_eq!(bench.read(PATH).unwrap()["scope"], scope);
        bench.wait_ms(700_000);
        finish(name_rotation::advance(bench.kernel(), &Default::default())).unwrap();
        crash(&mut bench);
        assert!(!in_progress(&bench), "{body}");
        let after = bench.ledger.named_rows();
        assert_eq!(after.len(), before.len(), "{body}");
        for (key, revision) in &before {
            let stays = key.segments[..ids] != inside.segments[..ids];
            assert_eq!(after.get(key), stays.then_some(revision), "{body}");
        }
        for mount in MOUNTS {
            assert_eq!(bench.read(&format!("{mount}/kept")).unwrap()["of"], mount);
        }
    }
    assert_eq!(bench.ledger.name_key_ids(), [5].into());
}

#[test]
fn a_crash_after_each_log_entry_of_a_rotation_loses_nothing() {
    let mut bench = four_mounts();
    let path_of = |name: usize| format!("team/kv/many/{name}");
    // A few of these values fill a log entry.
    let large = json!({"n": "n".repeat(32 << 10)});
    let mut model: BTreeMap<_, _> = (0..30).map(|name| (name, large.clone())).collect();
    for (name, value) in &model {
        bench.write(&path_of(*name), value).unwrap();
    }
    bench.lose_next_reply();
    bench.write(PATH, &json!({"mount": "team/kv"})).unwrap_err();
    bench.wait_ms(700_000);
    for entries in 1..15 {
        crash(&mut bench);
        for name in [entries, entries + 100] {
            model.insert(name, json!({"n": entries}));
            bench.write(&path_of(name), &model[&name]).unwrap();
        }
        model.remove(&(30 - entries));
        bench.delete(&path_of(30 - entries)).unwrap();
        let listed = bench.list("team/kv/many").unwrap();
        let names: BTreeSet<_> = model.keys().map(usize::to_string).collect();
        assert_eq!(listed["keys"], json!(names));
        assert!(model.iter().all(|(name, value)| bench.read(&path_of(*name)).unwrap() == *value));
        if !in_progress(&bench) {
            assert!(entries > 5, "expected a start, an end and several batches: {entries}");
            return;
        }
        // The leader commits one entry, and its reply is lost.
        bench.lose_next_reply();
        finish(name_rotation::advance(bench.kernel(), &Default::default())).unwrap_err();
    }
    panic!("the rotation does not finish");
}

#[test]
fn a_mount_deleted_during_its_rotation_leaves_no_row() {
    for gone in ["team/below/sys/mounts/kv", "team/sys/namespaces/below"] {
        let bench = four_mounts();
        let before = bench.ledger.named_rows();
        let (kept, _) = before.iter().max_by_key(|(_, revision)| **revision).unwrap();
        bench.write(PATH, &json!({"mount": "team/below/kv"})).unwrap();
        bench.write("team/below/kv/new", &json!({"n": 1})).unwrap();
        bench.delete(gone).unwrap();
        bench.wait_ms(700_000);
        for _ in 0..3 {
            finish(bench.core.tend_leases()).unwrap();
            bench.maintain(1);
        }
        assert!(!in_progress(&bench), "{gone}");
        let after = bench.ledger.named_rows();
        assert!(after.keys().all(|key| key.segments[1] != kept.segments[1]), "{gone}");
    }
}

#[test]
fn an_invalid_scope_starts_no_rotation() {
    let bench = four_mounts();
    let mounts =
        ["", "none", "team", "kv/kept", "cubbyhole", "sys"].map(|path| json!({"mount": path}));
    let namespaces = ["", "root", "kv"].map(|path| json!({"namespace": path}));
    let others = [json!({"mount": null}), json!({"mount": "kv", "namespace": "team"})];
    for body in mounts.iter().chain(&namespaces).chain(&others) {
        assert_eq!(code(bench.write(PATH, body)), ErrorCode::InvalidRequest, "{body}");
    }
    assert!(!in_progress(&bench));
}
