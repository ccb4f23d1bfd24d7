//! Early releases of format 1 stored each version in its own row. Those secrets must stay readable.

use super::*;

/// The secret's record: a 15-byte object ID, the current version, two timestamps, three versions
/// (number, time, actor), the list of actors, and the last actor.
const NAME: [&[u8]; 7] = [
    b"\x0a\x0f\xaa\xaa\xaa\xaa\xaa\xaa\xaa\xaa\xaa\xaa\xaa\xaa\xaa\xaa\xaa",
    b"\x10\x03\x20\x03\x28\x05",
    b"\x52\x06\x08\x01\x10\x03\x28\x01",
    b"\x52\x06\x08\x02\x10\x04\x28\x01",
    b"\x52\x06\x08\x03\x10\x05\x28\x01",
    b"\x5a\x06\x0a\x04anna",
    b"\x60\x01",
];

/// The versions' rows.
const VERSIONS: [(&str, &[u8]); 3] = [
    ("objects/aaaaaaaaaaaaaaaaaaaaaaaaaaaaaa/1", b"\x0a\x0b{\"value\":1}"),
    ("objects/aaaaaaaaaaaaaaaaaaaaaaaaaaaaaa/2", b"\x0a\x0b{\"value\":2}"),
    ("objects/aaaaaaaaaaaaaaaaaaaaaaaaaaaaaa/3", b"\x0a\x0b{\"value\":3}"),
];

fn old_format_mount() -> Mount {
    let mut mount = mount();
    mount.rows.rows.insert("names/app".into(), NAME.concat().into());
    for (path, row) in VERSIONS {
        mount.rows.rows.insert(path.into(), Bytes::from_static(row));
    }
    mount
}

/// How many of the versions' rows are left.
fn rows_left(mount: &Mount) -> usize {
    VERSIONS.iter().filter(|(path, _)| mount.rows.rows.contains_key(*path)).count()
}

#[test]
fn old_versions_are_readable_after_writes_moves_and_copies() {
    let mut mount = old_format_mount();
    assert_eq!(mount.value("app", "0"), Ok(3));
    mount.put("app", 4).unwrap();
    mount.write("copy/app", &json!({"to": "copied"})).unwrap();
    mount.write("move/app", &json!({"to": "moved"})).unwrap();
    assert_eq!(rows_left(&mount), 3, "nothing is rewritten");
    for name in ["copied", "moved"] {
        for number in 1..=4_u64 {
            assert_eq!(mount.value(name, &number.to_string()), Ok(number), "{name}");
        }
    }
    mount.call(Operation::Delete, "metadata/moved", &json!({})).unwrap();
    assert_eq!((rows_left(&mount), mount.value("copied", "1")), (0, Ok(1)));
    mount.call(Operation::Delete, "metadata/copied", &json!({})).unwrap();
    assert!(mount.rows.rows.is_empty());
}

#[test]
fn destroying_or_pruning_an_old_version_deletes_its_row() {
    let mut mount = old_format_mount();
    mount.write("destroy/app", &json!({"versions": [2]})).unwrap();
    assert_eq!((rows_left(&mount), mount.value("app", "2")), (2, Err(ErrorCode::NotFound)));
    mount.write("metadata/app", &json!({"max_versions": 2})).unwrap();
    mount.put("app", 4).unwrap();
    assert_eq!((rows_left(&mount), mount.value("app", "3")), (1, Ok(3)));
    mount.put("app", 5).unwrap();
    mount.put("app", 6).unwrap();
    assert_eq!((rows_left(&mount), mount.rows.rows.len()), (0, 1));
}
