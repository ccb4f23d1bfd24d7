//! Tests of KV version 2.

mod attribution;
mod format_1;
mod listing;
mod model;
mod patch;
mod transfer;
mod upgrade;

use std::collections::BTreeMap;

use bytes::Bytes;
use conclave_mount::testing::{self, CANARY, wrong_bodies};
use conclave_mount::{Engine, EngineError, ErrorCode, Operation};
use futures::FutureExt;
use prost::Message;
use serde_json::{Value, json};

use super::attribution::Actor;
use super::record::{
    ConfigRecord, INLINE_BYTES_MAX, SecretRecord, VERSIONS_MAX, VersionMetadata, VersionRecord,
};
use crate::Kv;

type Mount = testing::Mount<Kv>;

fn mount() -> Mount {
    Mount::new(Kv::new(), &[("version", "2")])
}

/// Shorthands for common requests.
trait Requests {
    fn put(&mut self, name: &str, value: u64) -> Result<Value, EngineError>;
    /// Writes a version that is too large to be inline.
    fn put_large(&mut self, name: &str, value: u64);
    fn value(&mut self, name: &str, version: &str) -> Result<u64, ErrorCode>;
}

impl Requests for Mount {
    fn put(&mut self, name: &str, value: u64) -> Result<Value, EngineError> {
        self.write(&format!("data/{name}"), &json!({"data": {"value": value}}))
    }

    fn put_large(&mut self, name: &str, value: u64) {
        let data = json!({"value": value, "beside": "x".repeat(INLINE_BYTES_MAX)});
        self.write(&format!("data/{name}"), &json!({ "data": data })).unwrap();
    }

    fn value(&mut self, name: &str, version: &str) -> Result<u64, ErrorCode> {
        let result = self.read(&format!("data/{name}"), &[("version", version)]);
        result.map(|v| v["data"]["value"].as_u64().unwrap()).map_err(|error| error.code)
    }
}

fn code<T: std::fmt::Debug>(result: Result<T, EngineError>) -> ErrorCode {
    result.unwrap_err().code
}

#[test]
fn a_secret_is_written_and_read() {
    let mut mount = mount();
    let written = mount.put("app", 1).unwrap();
    let expected = json!({
        "created_time": "2018-03-22T02:24:26.945Z",
        "custom_metadata": null,
        "deletion_time": "",
        "destroyed": false,
        "version": 1,
    });
    assert_eq!(written, expected);
    let read = mount.read("data/app", &[]).unwrap();
    assert_eq!(read, json!({"data": {"value": 1}, "metadata": expected}));
}

#[test]
fn data_is_returned_byte_for_byte() {
    let mut mount = mount();
    let body =
        br#"{"options":{}, "data": {"n": 1.000000000000000000001, "a" : [ ],"e":"\u0041"} }"#;
    mount.call_raw(Operation::Write, "data/app", body, &[]).unwrap();
    let read = mount.call_raw(Operation::Read, "data/app", b"", &[]).unwrap();
    let text = String::from_utf8(read.data.unwrap().to_vec()).unwrap();
    let expected = r#"{"data":{"n": 1.000000000000000000001, "a" : [ ],"e":"\u0041"},"#;
    assert!(text.starts_with(expected), "{text}");
}

#[test]
fn a_read_takes_one_row_or_two_for_a_large_secret() {
    let mut mount = mount();
    mount.put("a/b/c", 1).unwrap();
    mount.put_large("long", 1);
    for (name, rows) in [("a/b/c", 1), ("long", 2)] {
        let request = mount.request(Operation::Read, &format!("data/{name}"), b"", &[]);
        mount.rows.reads = 0;
        Kv::new().handle(&request, &mut mount.rows).now_or_never().unwrap().unwrap();
        assert_eq!(mount.rows.reads, rows, "{name}");
    }
}

/// This also holds once each write prunes the oldest of ten versions.
#[test]
fn a_write_of_300_bytes_changes_one_row() {
    let mut mount = mount();
    let beside = "x".repeat(300);
    for value in 1..=25_u64 {
        mount.write("data/app", &json!({"data": {"value": value, "beside": beside}})).unwrap();
    }
    assert_eq!((mount.rows.writes, mount.rows.rows.len()), (25, 1));
    assert_eq!((mount.value("app", "16"), mount.value("app", "25")), (Ok(16), Ok(25)));
}

#[test]
fn check_and_set_compares_with_the_current_version() {
    let mut mount = mount();
    let mut cas = |cas: Value| {
        mount.write("data/app", &json!({"data": {"value": 1}, "options": {"cas": cas}}))
    };
    assert_eq!(cas(json!(0)).unwrap()["version"], 1);
    for wrong in [json!(0), json!(2), json!("0"), json!(-1), json!(i64::MIN)] {
        let error = cas(wrong).unwrap_err();
        assert_eq!(error.code, ErrorCode::CasMismatch);
        assert_eq!(error.message, "check-and-set parameter did not match the current version");
    }
    assert_eq!(cas(json!("1")).unwrap()["version"], 2);
    for bad in [json!(null), json!(1.5), json!(true), json!([2]), json!("x")] {
        assert_eq!(code(cas(bad)), ErrorCode::InvalidRequest);
    }
}

#[test]
fn check_and_set_counts_deleted_versions() {
    let mut mount = mount();
    mount.put("app", 1).unwrap();
    mount.call(Operation::Delete, "data/app", &json!({})).unwrap();
    let body = json!({"data": {"value": 2}, "options": {"cas": 0}});
    assert_eq!(code(mount.write("data/app", &body)), ErrorCode::CasMismatch);
    let body = json!({"data": {"value": 2}, "options": {"cas": 1}});
    assert_eq!(mount.write("data/app", &body).unwrap()["version"], 2);
}

#[test]
fn check_and_set_can_be_required() {
    let required = "check-and-set parameter required for this call";
    let mut mount = mount();
    mount.write("config", &json!({"cas_required": true})).unwrap();
    assert_eq!(mount.put("app", 1).unwrap_err().message, required);
    mount.write("config", &json!({"cas_required": "false"})).unwrap();
    mount.put("app", 1).unwrap();
    mount.write("metadata/app", &json!({"cas_required": true})).unwrap();
    assert_eq!(mount.put("app", 2).unwrap_err().message, required);
    mount.put("other", 1).unwrap();
}

#[test]
fn a_deleted_version_is_a_404_with_metadata_until_undeleted() {
    let mut mount = mount();
    mount.put("app", 1).unwrap();
    mount.call(Operation::Delete, "data/app", &json!({})).unwrap();
    let error = mount.read("data/app", &[]).unwrap_err();
    assert_eq!((error.code, error.message.as_str()), (ErrorCode::NotFound, ""));
    let body: Value = serde_json::from_slice(&error.data.unwrap()).unwrap();
    assert_eq!(body["data"], Value::Null);
    assert_eq!(body["metadata"]["deletion_time"], "2018-03-22T02:24:27.945Z");
    assert_eq!(body["metadata"]["destroyed"], false);
    mount.write("undelete/app", &json!({"versions": [1]})).unwrap();
    assert_eq!(mount.value("app", "0"), Ok(1));
}

#[test]
fn versions_are_deleted_by_number() {
    let mut mount = mount();
    for value in 1..=3 {
        mount.put("app", value).unwrap();
    }
    mount.write("delete/app", &json!({"versions": "1,2"})).unwrap();
    assert_eq!(mount.value("app", "1"), Err(ErrorCode::NotFound));
    assert_eq!(mount.value("app", "2"), Err(ErrorCode::NotFound));
    assert_eq!(mount.value("app", "3"), Ok(3));
    assert_eq!(mount.value("app", "4"), Err(ErrorCode::NotFound));
}

#[test]
fn a_destroyed_version_cannot_be_restored() {
    let mut mount = mount();
    mount.put_large("app", 1_000_001);
    mount.put("app", 1_000_002).unwrap();
    mount.put("app", 3).unwrap();
    mount.write("destroy/app", &json!({"versions": ["1", "2"]})).unwrap();
    mount.write("undelete/app", &json!({"versions": [1, 2]})).unwrap();
    for version in ["1", "2"] {
        let error = mount.read("data/app", &[("version", version)]).unwrap_err();
        let body: Value = serde_json::from_slice(&error.data.unwrap()).unwrap();
        assert_eq!(body["metadata"]["destroyed"], true);
    }
    assert_eq!([mount.value("app", "3"), mount.value("app", "")], [Ok(3), Ok(3)]);
    let mut rows = mount.rows.rows.values();
    let is_left = rows.any(|row| row.windows(6).any(|bytes| bytes == b"100000"));
    assert!(!is_left, "the data itself is gone");
}

/// Pins the storage path, including the ID's leading zeros.
#[test]
fn a_version_is_stored_under_its_object_id() {
    let (mut mount, mut unique) = (mount(), [0xa5; 16]);
    unique[..2].copy_from_slice(&[0, 1]);
    let record = SecretRecord::new(&unique, 0);
    record.put_row(&mut mount.rows, 7, Bytes::from_static(b"{}")).unwrap();
    let path = format!("objects/0001{}/7", "a5".repeat(13));
    assert!(mount.rows.rows.contains_key(&path));
}

#[test]
fn only_the_newest_versions_are_kept() {
    let mut mount = mount();
    for value in 1..=12 {
        match value % 3 {
            0 => mount.put_large("app", value),
            _ => drop(mount.put("app", value).unwrap()),
        }
    }
    assert_eq!(mount.value("app", "2"), Err(ErrorCode::NotFound));
    assert_eq!(mount.value("app", "3"), Ok(3));
    mount.write("metadata/app", &json!({"max_versions": 2})).unwrap();
    mount.put("app", 13).unwrap();
    let metadata = mount.read("metadata/app", &[]).unwrap();
    assert_eq!(metadata["oldest_version"], 12);
    assert_eq!(metadata["current_version"], 13);
    let kept: Vec<_> = metadata["versions"].as_object().unwrap().keys().collect();
    assert_eq!(kept, ["12", "13"]);
    assert_eq!(mount.rows.rows.len(), 2, "the record, and the row of a large version");
}

#[test]
fn null_clears_custom_metadata_and_settings() {
    let mut mount = mount();
    mount.write("metadata/app", &json!({"custom_metadata": {"n": 1}, "max_versions": 3})).unwrap();
    assert_eq!(mount.read("metadata/app", &[]).unwrap()["custom_metadata"], json!({"n": "1"}));
    mount.write("metadata/app", &json!({"custom_metadata": null, "max_versions": null})).unwrap();
    let read = mount.read("metadata/app", &[]).unwrap();
    assert_eq!((&read["custom_metadata"], &read["max_versions"]), (&json!(null), &json!(0)));
}

#[test]
fn metadata_has_settings_and_history() {
    let mut mount = mount();
    mount.put("app", 1).unwrap();
    let settings = json!({
        "custom_metadata": {"owner": "team"},
        "delete_version_after": "3h25m19s",
        "max_versions": "5",
    });
    mount.write("metadata/app", &settings).unwrap();
    let expected = json!({
        "cas_required": false,
        "created_time": "2018-03-22T02:24:26.945Z",
        "current_metadata_version": 1,
        "current_version": 1,
        "custom_metadata": {"owner": "team"},
        "delete_version_after": "3h25m19s",
        "max_versions": 5,
        "metadata_cas_required": false,
        "oldest_version": 0,
        "updated_time": "2018-03-22T02:24:27.945Z",
        "versions": {"1": {
            "created_time": "2018-03-22T02:24:26.945Z",
            "deletion_time": "",
            "destroyed": false,
        }},
    });
    assert_eq!(mount.read("metadata/app", &[]).unwrap(), expected);
    let read = mount.read("data/app", &[]).unwrap();
    assert_eq!(read["metadata"]["custom_metadata"], json!({"owner": "team"}));
}

#[test]
fn delete_version_after_deletes_automatically() {
    let mut mount = mount();
    mount.write("config", &json!({"delete_version_after": 10})).unwrap();
    mount.write("metadata/app", &json!({"delete_version_after": "5s"})).unwrap();
    let written = mount.put("app", 1).unwrap();
    assert_eq!(written["deletion_time"], "2018-03-22T02:24:33.945Z");
    assert_eq!(mount.value("app", "0"), Ok(1));
    mount.now_ms += 4000;
    assert_eq!(mount.value("app", "0"), Err(ErrorCode::NotFound));
}

#[test]
fn deleting_metadata_removes_every_version() {
    let mut mount = mount();
    mount.put_large("app", 1);
    mount.put("app", 2).unwrap();
    mount.call(Operation::Delete, "metadata/app", &json!({})).unwrap();
    assert!(mount.rows.rows.is_empty());
    assert_eq!(code(mount.read("metadata/app", &[])), ErrorCode::NotFound);
    assert_eq!(mount.put("app", 3).unwrap()["version"], 1);
    assert_eq!(mount.value("app", "2"), Err(ErrorCode::NotFound));
}

#[test]
fn deleting_a_missing_secret_succeeds() {
    let mut mount = mount();
    for (operation, path) in [
        (Operation::Delete, "data/app"),
        (Operation::Delete, "metadata/app"),
        (Operation::Write, "delete/app"),
        (Operation::Write, "undelete/app"),
        (Operation::Write, "destroy/app"),
    ] {
        assert_eq!(mount.call(operation, path, &json!({"versions": [1]})).unwrap(), Value::Null);
    }
    assert!(mount.rows.rows.is_empty());
}

#[test]
fn the_mount_has_settings() {
    let mut mount = mount();
    let expected = json!({
        "cas_required": false,
        "delete_version_after": "0s",
        "max_versions": 0,
        "metadata_cas_required": false,
    });
    assert_eq!(mount.read("config", &[]).unwrap(), expected);
    mount.write("config", &json!({"max_versions": 3})).unwrap();
    assert_eq!(mount.read("config", &[]).unwrap()["max_versions"], 3);
    let above = json!({"max_versions": VERSIONS_MAX + 1});
    assert_eq!(code(mount.write("config", &above)), ErrorCode::InvalidRequest);
}

#[test]
fn unknown_paths_and_unsupported_operations_differ() {
    let mut mount = mount();
    for path in ["app", "data", "dat/app", "config/x", ""] {
        let error = mount.read(path, &[]).unwrap_err();
        assert_eq!(error.code, ErrorCode::NotFound, "{path}");
        assert!(error.message.contains("'data/'"), "{path}");
    }
    for (operation, path) in [
        (Operation::List, "data/app/"),
        (Operation::Patch, "config"),
        (Operation::Read, "move/app"),
        (Operation::List, "subkeys/app/"),
        (Operation::Write, "detailed-metadata/app"),
        (Operation::Read, "delete/app"),
        (Operation::Delete, "config"),
    ] {
        let result = mount.call(operation, path, &json!({}));
        assert_eq!(code(result), ErrorCode::UnsupportedOperation, "{path}");
    }
}

#[test]
fn data_must_be_an_object() {
    let mut mount = mount();
    for body in [json!({}), json!({"data": null}), json!({"value": 1})] {
        assert_eq!(mount.write("data/app", &body).unwrap_err().message, "no data provided");
    }
    for data in [json!([1]), json!("x"), json!(1), json!(false)] {
        assert_eq!(
            code(mount.write("data/app", &json!({"data": data}))),
            ErrorCode::InvalidRequest
        );
    }
    mount.write("data/app", &json!({"data": {}})).unwrap();
}

/// Tries each documented field with each wrong type.
#[test]
fn wrong_types_are_rejected_without_echoing_the_value() {
    use Operation::{Patch, Write};
    let metadata = [
        "max_versions",
        "cas_required",
        "delete_version_after",
        "custom_metadata",
        "metadata_cas",
        "metadata_cas_required",
    ];
    let config = ["max_versions", "cas_required", "delete_version_after", "metadata_cas_required"];
    let transfer = ["to", "recursive", "cas"];
    let routes: [(Operation, &str, &[&str]); 10] = [
        (Write, "data/app", &["data", "options"]),
        (Patch, "data/app", &["data", "options"]),
        (Write, "delete/app", &["versions"]),
        (Write, "undelete/app", &["versions"]),
        (Write, "destroy/app", &["versions"]),
        (Write, "config", &config),
        (Write, "metadata/app", &metadata),
        (Patch, "metadata/app", &metadata),
        (Write, "move/app", &transfer),
        (Write, "copy/app", &transfer),
    ];
    for (operation, path, fields) in routes {
        let mut bodies = wrong_bodies(fields);
        if path == "data/app" {
            let inside = |body: String| format!("{{\"data\":{{}},\"options\":{body}}}");
            bodies.extend(wrong_bodies(&["cas"]).into_iter().map(inside));
        }
        for body in bodies {
            let mut mount = mount();
            mount.put("app", 1).unwrap();
            let Err(error) = mount.call_raw(operation, path, body.as_bytes(), &[]) else {
                continue;
            };
            let is_expected =
                matches!(error.code, ErrorCode::InvalidRequest | ErrorCode::CasMismatch);
            assert!(is_expected, "{path} {body}: {error:?}");
            assert!(!format!("{error:?}").contains(CANARY), "{path} {body}: {error:?}");
        }
    }
}

#[test]
fn wrong_query_parameters_are_refused() {
    let mut mount = mount();
    mount.put("app", 1).unwrap();
    for version in ["-1", "x", "1.0", "99999999999999999999"] {
        assert_eq!(mount.value("app", version), Err(ErrorCode::InvalidRequest), "{version}");
    }
}

#[test]
fn corrupt_records_are_internal_errors() {
    let mut mount = mount();
    mount.put("app", 1).unwrap();
    mount.rows.rows.insert("names/app".into(), Bytes::from_static(&[0xff; 9]));
    assert_eq!(mount.value("app", "0"), Err(ErrorCode::Internal));
    let short = SecretRecord {
        object_id: Bytes::from_static(b"short"),
        current_version: 1,
        versions: vec![VersionMetadata { number: 1, ..Default::default() }],
        ..Default::default()
    };
    mount.rows.rows.insert("names/app".into(), short.encode_to_vec().into());
    assert_eq!(mount.value("app", "0"), Err(ErrorCode::Internal));
}

/// Pins the stored encodings. A change makes existing secrets unreadable.
#[test]
fn golden_layouts() {
    let name = SecretRecord {
        object_id: Bytes::from_static(&[0xaa; 15]),
        current_version: 2,
        oldest_version: 1,
        created_ms: 3,
        updated_ms: 4,
        max_versions: 5,
        cas_required: true,
        delete_version_after_ms: 6,
        custom_metadata: BTreeMap::from([("k".into(), "v".into())]),
        versions: vec![VersionMetadata {
            number: 2,
            created_ms: 3,
            deletion_ms: 7,
            destroyed: true,
            created_by: 1,
            deleted_by: 1,
            destroyed_by: 1,
            data: Some(Bytes::from_static(b"{}")),
            row_bytes: 0,
        }],
        actors: vec![Actor { name: "n".into(), entity_id: "e".into() }],
        updated_by: 1,
        metadata_version: 8,
        metadata_cas_required: true,
        value_ms: Vec::new(),
    };
    let config = ConfigRecord {
        max_versions: 1,
        cas_required: true,
        delete_version_after_ms: 2,
        metadata_cas_required: true,
        never_deletes: true,
    };
    let version = VersionRecord { data: Bytes::from_static(b"{}") };
    assert_eq!(
        hex(&name.encode_to_vec()),
        "0a0faaaaaaaaaaaaaaaaaaaaaaaaaaaaaa1002180120032804300538014006\
         4a060a016b120176 52120802100318072001280130013801 42027b7d \
         5a060a016e120165 6001 6808 7001"
            .replace(' ', "")
    );
    assert_eq!(hex(&config.encode_to_vec()), "08011001180220012801");
    assert_eq!(hex(&version.encode_to_vec()), "0a027b7d");
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn a_negative_duration_disables_automatic_deletion() {
    let mut mount = mount();
    for never in [json!(-1), json!("-1s"), json!("-1h")] {
        mount.write("config", &json!({"delete_version_after": 10})).unwrap();
        mount.write("config", &json!({ "delete_version_after": never })).unwrap();
        assert_eq!(mount.read("config", &[]).unwrap()["delete_version_after"], "-1s");
        mount.write("metadata/app", &json!({"delete_version_after": 1})).unwrap();
        assert_eq!(mount.put("app", 1).unwrap()["deletion_time"], "");
    }
    for (after, shown) in [(json!("-0s"), "0s"), (json!(60), "1m0s")] {
        mount.write("config", &json!({ "delete_version_after": after })).unwrap();
        assert_eq!(mount.read("config", &[]).unwrap()["delete_version_after"], shown);
    }
    let error = mount.write("metadata/app", &json!({"delete_version_after": "-1s"}));
    assert_eq!(code(error), ErrorCode::InvalidRequest);
    assert_eq!(
        code(mount.write("config", &json!({"delete_version_after": "-x"}))),
        ErrorCode::InvalidRequest
    );
}

#[test]
fn the_existence_check_separates_create_from_update() {
    let mut mount = mount();
    for path in ["data/app", "metadata/app"] {
        assert!(!mount.exists(path).unwrap(), "{path}");
    }
    mount.put("app", 1).unwrap();
    mount.call(Operation::Delete, "data/app", &json!({})).unwrap();
    for path in ["data/app", "metadata/app", "config", "delete/none", "move/none", "copy/none"] {
        assert!(mount.exists(path).unwrap(), "{path}");
    }
    assert!(!mount.exists("data/app/below").unwrap());
}

#[test]
fn the_version_option_selects_the_routes() {
    let kv = Kv::new();
    let cases = [
        (None, Some("*path")),
        (Some(""), Some("*path")),
        (Some("1"), Some("*path")),
        (Some("2"), Some("config")),
        (Some("3"), None),
    ];
    for (version, first) in cases {
        let options: Vec<_> = version.iter().map(|version| ("version", *version)).collect();
        let mut mount = Mount::new(Kv::new(), &options);
        let routes = kv.routes(&mount.view.options);
        assert_eq!(routes.first().map(|route| route.pattern), first, "{options:?}");
        let written = mount.write("data/app", &json!({"data": {"value": 1}}));
        assert_eq!(written.is_ok(), first.is_some());
    }
}

#[test]
fn only_declared_operations_are_served() {
    use Operation::{Delete, List, Patch, Read, Scan, Write};
    let routes = Kv::new().routes(&mount().view.options);
    for route in routes {
        for operation in [Read, Write, List, Delete, Patch, Scan] {
            let mut mount = mount();
            mount.put("app", 1).unwrap();
            let name = if operation.lists() { "" } else { "app" };
            let path = route.pattern.replace("*path", name);
            let result = mount.call_raw(operation, &path, b"{}", &[]);
            let served =
                result.map_err(|error| error.code).err() != Some(ErrorCode::UnsupportedOperation);
            let mut rows = routes.iter().filter(|row| row.pattern == route.pattern);
            let listed = rows.any(|row| row.operations == [operation]);
            assert_eq!(served, listed, "{operation:?} {path}");
        }
    }
}

#[test]
fn route_descriptions_match_the_handlers() {
    testing::check_routes(&mut mount());
}

/// CVE-2021-45042: oversized input is rejected before anything is proposed.
#[test]
fn long_names_and_large_values_are_rejected() {
    let mut mount = mount();
    let name = "k".repeat(64 << 10);
    for path in [format!("data/{name}"), format!("metadata/{name}")] {
        let body = json!({"data": {"value": 1}, "max_versions": 1});
        assert_eq!(code(mount.write(&path, &body)), ErrorCode::InvalidRequest);
    }
    let value = "x".repeat((1 << 20) + 1);
    let large = mount.write("data/app", &json!({"data": {"value": value}}));
    assert_eq!(code(large), ErrorCode::TooLarge);
    assert!(mount.rows.rows.is_empty());
}
