//! The bound on a tenant's deleted namespaces, and `sys/trash/usage`.

use super::*;

fn large() -> Value {
    json!({"custom_metadata": {"k": "x".repeat(4000)}})
}

#[test]
fn a_tenant_with_a_full_trash_cannot_create_namespaces_until_it_purges() {
    let bench = bench();
    for path in ["team", "team/a", "team2"] {
        post(&bench, &format!("sys/namespaces/{path}"), json!({}));
    }
    let child = "team/a/sys/namespaces/child";
    let cycle = |_: &u32| bench.write(child, &large()).and_then(|_| bench.delete(child)).is_ok();
    assert_eq!((0..300).take_while(cycle).count(), 246);
    assert_invalid(bench.write("team/sys/namespaces/b", &json!({})));
    post(&bench, "team2/sys/namespaces/b", large());
    bench.delete("sys/mounts/old").unwrap();
    let expected = json!([
        {"path": "", "entries": 1, "deleted_namespaces": 0, "table_bytes": 0},
        {"path": "team/a/", "entries": 246, "deleted_namespaces": 246, "table_bytes": 246 * 4270},
    ]);
    assert_eq!(bench.read("sys/trash/usage").unwrap()["namespaces"], expected);
    assert_invalid(bench.read("team/sys/trash/usage"));
    let reader = token_with(&bench, &[("sys/trash/*", "read")]);
    assert_eq!(code(bench.get_as(&reader, "sys/trash/usage")), ErrorCode::PermissionDenied);

    post(&bench, "team/a/sys/trash/purge/child", json!({}));
    bench.maintain(5);
    post(&bench, child, large());
}

#[test]
fn deleting_many_live_namespaces_does_not_evade_the_bound() {
    let bench = bench();
    post(&bench, "sys/namespaces/team", json!({}));
    let paths: Vec<_> = (0..500).map(|n| format!("team/sys/namespaces/{n:03}")).collect();
    for path in &paths {
        post(&bench, path, large());
    }
    let is_kept = |path: &str| {
        bench.send(&bench.request(Operation::Delete, path, b"")).unwrap().warnings.is_empty()
    };
    assert_eq!(paths.iter().filter(|path| is_kept(path)).count(), 491);
    // A new tenant does not inherit the trash of one with the same name.
    assert!(is_kept("sys/namespaces/team"));
    post(&bench, "sys/namespaces/team", json!({}));
    post(&bench, "team/sys/namespaces/new", json!({}));
    assert_eq!(bench.read("sys/trash/usage").unwrap()["namespaces"][0]["deleted_namespaces"], 501);
}

#[test]
fn usage_is_paged() {
    let bench = bench();
    for number in 0..1000 {
        post(&bench, &format!("sys/namespaces/{number:03}"), json!({}));
    }
    post(&bench, "999/sys/namespaces/a", json!({}));
    bench.delete("999/sys/namespaces/a").unwrap();
    let first = bench.read("sys/trash/usage").unwrap();
    assert_eq!(first["namespaces"], json!([]));
    let query = [("after", first["next"].as_str().unwrap())];
    let second = parsed(
        bench.send(&bench.query_request(Operation::Read, "sys/trash/usage", &query)).unwrap().data,
    );
    assert_eq!((&second["namespaces"][0]["path"], &second["next"]), (&json!("999/"), &json!("")));
}
