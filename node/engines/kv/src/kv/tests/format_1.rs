//! Secrets as the first programs of format 1 wrote them, each version in a row of its own. They are
//! served for ever.

use super::*;

/// The name's record: an object id of 15 bytes, the newest version's number, two times, three versions
/// (number, time, who wrote it), whom these name, and who was last.
const NAME: [&[u8]; 7] = [
    b"\x0a\x0f\xaa\xaa\xaa\xaa\xaa\xaa\xaa\xaa\xaa\xaa\xaa\xaa\xaa\xaa\xaa",
    b"\x10\x03\x20\x03\x28\x05",
    b"\x52\x06\x08\x01\x10\x03\x28\x01",
    b"\x52\x06\x08\x02\x10\x04\x28\x01",
    b"\x52\x06\x08\x03\x10\x05\x28\x01",
    b"\x5a\x06\x0a\x04anna",
    b"\x60\x01",
];

/// A version's.
const VERSIONS: [(&str, &[u8]); 3] = [
    ("objects/aaaaaaaaaaaaaaaaaaaaaaaaaaaaaa/1", b"\x0a\x0b{\"value\":1}"),
    ("objects/aaaaaaaaaaaaaaaaaaaaaaaaaaaaaa/2", b"\x0a\x0b{\"value\":2}"),
    ("objects/aaaaaaaaaaaaaaaaaaaaaaaaaaaaaa/3", b"\x0a\x0b{\"value\":3}"),
];

fn written_then() -> Mount {
    let mut mount = mount();
    mount.rows.rows.insert("names/app".into(), NAME.concat().into());
    for (place, row) in VERSIONS {
        mount.rows.rows.insert(place.into(), Bytes::from_static(row));
    }
    mount
}

/// How many of the versions' rows are left.
fn left(mount: &Mount) -> usize {
    VERSIONS.iter().filter(|(place, _)| mount.rows.rows.contains_key(*place)).count()
}

#[test]
fn every_version_is_read_also_beside_new_ones_and_under_other_names() {
    let mut mount = written_then();
    assert_eq!(mount.value("app", "0"), Ok(3));
    mount.put("app", 4).unwrap();
    mount.write("copy/app", &json!({"to": "copied"})).unwrap();
    mount.write("move/app", &json!({"to": "moved"})).unwrap();
    assert_eq!(left(&mount), 3, "nothing is rewritten");
    for name in ["copied", "moved"] {
        for number in 1..=4_u64 {
            assert_eq!(mount.value(name, &number.to_string()), Ok(number), "{name}");
        }
    }
    mount.call(Operation::Delete, "metadata/moved", &json!({})).unwrap();
    assert_eq!((left(&mount), mount.value("copied", "1")), (0, Ok(1)));
    mount.call(Operation::Delete, "metadata/copied", &json!({})).unwrap();
    assert!(mount.rows.rows.is_empty());
}

#[test]
fn what_is_destroyed_or_given_up_leaves_no_row() {
    let mut mount = written_then();
    mount.write("destroy/app", &json!({"versions": [2]})).unwrap();
    assert_eq!((left(&mount), mount.value("app", "2")), (2, Err(ErrorCode::NotFound)));
    mount.write("metadata/app", &json!({"max_versions": 2})).unwrap();
    mount.put("app", 4).unwrap();
    assert_eq!((left(&mount), mount.value("app", "3")), (1, Ok(3)));
    mount.put("app", 5).unwrap();
    mount.put("app", 6).unwrap();
    assert_eq!((left(&mount), mount.rows.rows.len()), (0, 1));
}
