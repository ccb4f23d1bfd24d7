//! Tests of `move` and `copy`.

use std::sync::Arc;

use conclave_mount::testing::May;

use super::*;

fn filled() -> Mount {
    let mut mount = mount().called_by("anna");
    for value in 1..=3 {
        mount.put("a/x", value).unwrap();
    }
    mount.put("a", 9).unwrap();
    mount.put("a/d/y", 5).unwrap();
    mount.put("other", 7).unwrap();
    mount.write("delete/a/x", &json!({"versions": [2]})).unwrap();
    mount.write("metadata/a/x", &json!({"custom_metadata": {"k": "v"}})).unwrap();
    mount
}

fn history(mount: &mut Mount, name: &str) -> Value {
    let metadata = mount.read(&format!("metadata/{name}"), &[]).unwrap();
    json!([metadata["versions"], metadata["custom_metadata"], metadata["current_version"]])
}

#[test]
fn a_move_keeps_the_history_and_rewrites_no_version() {
    let mut mount = filled();
    mount.put_large("a/x", 4);
    let before = history(&mut mount, "a/x");
    let versions: BTreeMap<_, _> = mount.rows.rows.clone();
    let moved = mount.write("move/a/x", &json!({"to": "b/new"})).unwrap();
    assert_eq!(moved, json!({"names": 1}));
    assert_eq!(history(&mut mount, "b/new"), before);
    assert_eq!(code(mount.read("metadata/a/x", &[])), ErrorCode::NotFound);
    assert_eq!((mount.value("b/new", "3"), mount.value("b/new", "1")), (Ok(3), Ok(1)));
    assert_eq!(mount.value("b/new", "2"), Err(ErrorCode::NotFound));
    let objects = |rows: &BTreeMap<String, Bytes>| {
        rows.iter().filter(|(path, _)| path.starts_with("objects/")).count()
    };
    assert_eq!(objects(&mount.rows.rows), objects(&versions));
    let kept = versions.iter().filter(|(path, _)| path.starts_with("objects/"));
    assert!(kept.into_iter().all(|(path, row)| mount.rows.rows.get(path) == Some(row)));
    mount.put("a/x", 1).unwrap();
    assert_eq!(mount.value("b/new", "1"), Ok(1), "the old name shares nothing with the new one");
}

#[test]
fn a_copy_has_a_history_of_its_own() {
    let mut mount = filled();
    mount.put_large("a/x", 4);
    let before = history(&mut mount, "a/x");
    assert_eq!(mount.write("copy/a/x", &json!({"to": "b"})).unwrap(), json!({"names": 1}));
    assert_eq!(history(&mut mount, "a/x"), before);
    assert_eq!(history(&mut mount, "b"), before);
    mount.write("undelete/b", &json!({"versions": [2]})).unwrap();
    assert_eq!(mount.value("b", "2"), Ok(2));
    assert_eq!(mount.value("a/x", "2"), Err(ErrorCode::NotFound));
    mount.call(Operation::Delete, "metadata/a/x", &json!({})).unwrap();
    assert_eq!((mount.value("b", "3"), mount.value("b", "4")), (Ok(3), Ok(4)));
    mount.call(Operation::Delete, "metadata/b", &json!({})).unwrap();
    let left: Vec<_> = mount.rows.rows.keys().filter(|row| row.starts_with("names/")).collect();
    assert_eq!(left, ["names/a", "names/a/d/y", "names/other"]);
    assert_eq!(mount.rows.rows.len(), 3, "no version is left behind");
}

#[test]
fn destroyed_versions_stay_destroyed_after_a_move_or_copy() {
    let mut mount = filled();
    mount.write("destroy/a/x", &json!({"versions": [1]})).unwrap();
    mount.write("copy/a/x", &json!({"to": "b"})).unwrap();
    mount.write("move/a/x", &json!({"to": "c"})).unwrap();
    for name in ["b", "c"] {
        mount.write(&format!("undelete/{name}"), &json!({"versions": [1, 2]})).unwrap();
        assert_eq!(mount.value(name, "1"), Err(ErrorCode::NotFound), "{name}");
        assert_eq!(mount.value(name, "2"), Ok(2), "{name}");
    }
}

#[test]
fn a_recursive_transfer_includes_all_secrets_below() {
    for (verb, left) in [("move", vec!["other"]), ("copy", vec!["a", "a/d/y", "a/x", "other"])] {
        let mut mount = filled();
        let body = json!({"to": "b/c", "recursive": true});
        let result = mount.write(&format!("{verb}/a"), &body).unwrap();
        assert_eq!(result, json!({"names": 3}));
        assert_eq!(mount.value("b/c", "0"), Ok(9));
        assert_eq!(mount.value("b/c/d/y", "0"), Ok(5));
        assert_eq!(mount.value("b/c/x", "0"), Ok(3));
        let mut expected: Vec<_> = left.iter().map(|name| (*name).to_owned()).collect();
        expected.extend(["b/c", "b/c/d/y", "b/c/x"].map(str::to_owned));
        expected.sort();
        assert_eq!(mount.names(Operation::Scan, "metadata/", &[]).unwrap().0, expected);
        let objects: std::collections::BTreeSet<_> = mount
            .rows
            .rows
            .iter()
            .filter(|(path, _)| path.starts_with("names/"))
            .map(|(_, row)| SecretRecord::decode(row.clone()).unwrap().object_id)
            .collect();
        assert_eq!(objects.len(), expected.len(), "every name has an object of its own");
    }
}

#[test]
fn a_transfer_is_atomic_and_never_overwrites() {
    let mut mount = filled();
    mount.put("b/d/y", 1).unwrap();
    let before = mount.rows.rows.clone();
    let recursive = json!({"to": "b", "recursive": true});
    for verb in ["move", "copy"] {
        assert_eq!(code(mount.write(&format!("{verb}/a"), &recursive)), ErrorCode::CasMismatch);
        let body = json!({"to": "other"});
        assert_eq!(code(mount.write(&format!("{verb}/a"), &body)), ErrorCode::CasMismatch);
        let body = json!({"to": "new", "cas": 1});
        assert_eq!(code(mount.write(&format!("{verb}/a/x"), &body)), ErrorCode::CasMismatch);
        let body = json!({"to": "new"});
        assert_eq!(code(mount.write(&format!("{verb}/none"), &body)), ErrorCode::NotFound);
        let body = json!({"to": "new", "recursive": true});
        assert_eq!(code(mount.write(&format!("{verb}/none"), &body)), ErrorCode::NotFound);
    }
    assert!(mount.rows.rows == before);
    mount.write("move/a/x", &json!({"to": "new", "cas": "3"})).unwrap();
}

#[test]
fn invalid_destinations_are_rejected() {
    let mut mount = filled();
    let deep = vec!["d"; 63].join("/");
    let mut bodies = vec![
        json!({}),
        json!({"to": "a/x"}),
        json!({"to": "a/x/below", "recursive": true}),
        json!({"to": "a", "recursive": true}),
        json!({"to": "new", "recursive": true, "cas": 3}),
        json!({"to": deep}),
    ];
    for to in ["", "/", "b/", "/b", "b//c", "..", "b/../c", "b\\..", "..%2fc", "b\u{200b}", "b\n"] {
        bodies.push(json!({ "to": to }));
    }
    for body in bodies {
        for verb in ["move", "copy"] {
            let result = mount.write(&format!("{verb}/a/x"), &body);
            assert_eq!(code(result), ErrorCode::InvalidRequest, "{verb} {body}");
        }
    }
}

/// The policies are checked for each source and destination path.
#[test]
fn a_transfer_requires_the_capabilities_of_its_steps() {
    type Part = (Option<Operation>, &'static str);
    let needed: [Part; 6] = [
        (Some(Operation::Read), "data/a/x"),
        (Some(Operation::Read), "metadata/a/x"),
        (Some(Operation::Delete), "metadata/a/x"),
        (None, "data/b"),
        (None, "metadata/b"),
        (Some(Operation::Write), "undelete/a/x"),
    ];
    for missing in 0..=needed.len() {
        let may = move |operation: Option<Operation>, path: &str| {
            let index = needed.iter().position(|part| *part == (operation, path));
            index.is_some_and(|index| index != missing)
        };
        for (verb, is_expected) in [("move", missing == 6), ("copy", missing == 6 || missing == 2)]
        {
            let mut mount = filled();
            mount.caller.rights = Some(Arc::new(May(may)));
            let result = mount.write(&format!("{verb}/a/x"), &json!({"to": "b"}));
            match is_expected {
                true => assert_eq!(result.unwrap(), json!({"names": 1})),
                false => assert_eq!(code(result), ErrorCode::PermissionDenied, "{verb} {missing}"),
            }
        }
    }
    let mut mount = filled();
    mount.caller.rights = None;
    for name in ["a/x", "none"] {
        let result = mount.write(&format!("move/{name}"), &json!({"to": "b"}));
        assert_eq!(code(result), ErrorCode::PermissionDenied, "existence is not revealed");
    }
}

#[test]
fn a_recursive_transfer_authorizes_each_secret() {
    let mut mount = filled();
    let before = mount.rows.rows.clone();
    for verb in ["move", "copy"] {
        for (denied, at) in [
            (Operation::Read, "data/a/d/y".to_owned()),
            (Operation::List, "metadata/a/".to_owned()),
            (Operation::List, "metadata/a/d/".to_owned()),
            (Operation::Write, format!("{verb}/a/d/y")),
        ] {
            let may = move |operation, path: &str| (operation, path) != (Some(denied), &at);
            mount.caller.rights = Some(Arc::new(May(may)));
            let result = mount.write(&format!("{verb}/a"), &json!({"to": "b", "recursive": true}));
            assert_eq!(code(result), ErrorCode::PermissionDenied, "{verb} {denied:?}");
        }
    }
    assert!(mount.rows.rows == before);
}

#[test]
fn a_transfer_larger_than_a_log_entry_is_rejected() {
    let mut mount = mount();
    for name in ["big/a", "big/b"] {
        let data = json!({"data": {"value": "x".repeat(600 << 10)}});
        mount.write(&format!("data/{name}"), &data).unwrap();
    }
    let body = json!({"to": "new", "recursive": true});
    assert_eq!(code(mount.write("copy/big", &body)), ErrorCode::TooLarge);
    assert_eq!(mount.write("move/big", &body).unwrap(), json!({"names": 2}));
    let largest = json!({"data": {"value": "x".repeat(1 << 20)}});
    mount.write("data/longest", &largest).unwrap();
    assert_eq!(mount.write("copy/longest", &json!({"to": "c"})).unwrap(), json!({"names": 1}));
    for name in 0..=1_000 {
        mount.put(&format!("many/{name}"), 1).unwrap();
    }
    let body = json!({"to": "more", "recursive": true});
    assert_eq!(code(mount.write("move/many", &body)), ErrorCode::TooLarge);
    mount.call(Operation::Delete, "metadata/many/7", &json!({})).unwrap();
    assert_eq!(mount.write("move/many", &body).unwrap(), json!({"names": 1000}));
}
