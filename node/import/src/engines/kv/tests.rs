//! Records that a current Vault does not write on request.

use prost::Message;
use serde_json::json;

use super::records::{Config, Metadata, Upgrade, VersionData, VersionEntry, VersionState};
use super::version_key;
use crate::protobuf::Time;
use crate::testing::Vault;

/// A version 2 mount at `kv/`.
struct Versioned {
    vault: Vault,
    prefix: String,
}

impl Versioned {
    fn new(is_upgraded: bool) -> Self {
        let mut vault = Vault::default();
        let entry = json!({"options": {"version": "2"}, "backend_aware_uuid": "own"});
        let prefix = vault.mount_with("kv/", "kv", entry);
        let mut mount = Self { vault, prefix };
        mount.put("own/salt", b"salt");
        mount.put("own/upgrading", &Upgrade { is_done: is_upgraded }.encode_to_vec());
        mount
    }

    fn put(&mut self, key: &str, value: &[u8]) {
        self.vault.put_raw(&format!("{}{key}", self.prefix), value);
    }

    /// An empty string stands for a version whose data is missing.
    fn secret(&mut self, name: &str, versions: &[&str]) -> Vec<u8> {
        let mut metadata = Metadata { name: name.into(), ..Metadata::default() };
        for (number, json) in (1..).zip(versions) {
            let created = Some(Time { seconds: 1_600_000_000, nanos: 0 });
            let state = VersionState { created, ..VersionState::default() };
            metadata.versions.push(VersionEntry { number, state });
            metadata.current_version = number;
            if !json.is_empty() {
                let data = VersionData { json: json.as_bytes().to_vec() }.encode_to_vec();
                self.put(&format!("own/{}", version_key(b"salt", name, number)), &data);
            }
        }
        let record = metadata.encode_to_vec();
        self.put(&format!("own/metadata/{}", hex::encode(name)), &record);
        record
    }
}

#[test]
fn an_interrupted_upgrade_is_finished() {
    let mut mount = Versioned::new(false);
    mount.secret("done", &[r#"{"k":1}"#]);
    mount.secret("halfway", &[r#"{"k":2}"#]);
    mount.put("halfway", br#"{"k":2}"#);
    mount.put("team/waiting", br#"{"k":3}"#);
    let imported = mount.vault.import();
    for (name, value) in [("done", 1), ("halfway", 2), ("team/waiting", 3)] {
        let secret = imported.read(&format!("kv/data/{name}"));
        assert_eq!([&secret["data"]["k"], &secret["metadata"]["version"]], [value, 1], "{name}");
    }
    assert_eq!(imported.findings(), [""; 0]);
}

#[test]
fn an_unusable_version_does_not_lose_the_others() {
    let mut mount = Versioned::new(true);
    let sized = |bytes| json!({"k": "x".repeat(bytes)}).to_string();
    mount.secret("huge", &[&sized(2 << 20), "{}"]);
    mount.secret("missing", &["", "{}"]);
    mount.secret("text", &["canary", "{}"]);
    mount.secret("wide", &[&sized(900_000), &sized(900_001), &sized(900_002)]);
    let imported = mount.vault.import();
    for name in ["huge", "missing", "text"] {
        let versions = &imported.read(&format!("kv/metadata/{name}"))["versions"];
        assert_eq!([&versions["1"]["destroyed"], &versions["2"]["destroyed"]], [true, false]);
    }
    assert_eq!(imported.read("kv/data/wide")["data"].to_string(), sized(900_002));
    let findings = imported.findings();
    assert_eq!((findings.len(), imported.report.problems().count()), (3, 3), "{findings:#?}");
    assert!(!findings.concat().contains("canary"));
}

#[test]
fn limits_odd_names_and_unknown_fields_are_reported() {
    let mut mount = Versioned::new(true);
    let config = Config { max_versions: 5000, ..Config::default() };
    mount.put("own/config", &config.encode_to_vec());
    mount.secret("long", &["{}"; 2002]);
    mount.secret("a//b", &["{}"]);
    mount.secret("line\n", &["{}"]);
    let record = [mount.secret("newer", &["{}"]), vec![0xf8, 0x01, 0x01]].concat();
    mount.put(&format!("own/metadata/{}", hex::encode("newer")), &record);
    let imported = mount.vault.import();

    let long = imported.read("kv/metadata/long");
    assert_eq!([&long["oldest_version"], &long["current_version"]], [3, 2002]);
    assert_eq!(long["versions"].as_object().unwrap().len(), 2000);
    assert_eq!(imported.read("kv/config")["max_versions"], 2000);
    for name in ["a/b", "newer"] {
        assert_eq!(imported.read(&format!("kv/data/{name}"))["data"], json!({}));
    }
    let findings = imported.findings();
    let mut paths: Vec<_> = findings.iter().filter_map(|it| it.split(": ").next()).collect();
    paths.sort_unstable();
    assert_eq!(paths, ["kv/config", "kv/metadata/line\n", "kv/metadata/long", "kv/metadata/newer"]);
}

#[test]
fn a_generic_mount_keeps_its_valid_secrets() {
    let mut vault = Vault::default();
    let prefix = vault.mount("old/", "generic");
    vault.put_raw(&format!("{prefix}app"), "{\"k\":1}\n");
    vault.put_raw(&format!("{prefix}broken"), "{\"k\":");
    let imported = vault.import();
    assert_eq!(imported.read("old/app"), json!({"k": 1}));
    assert_eq!(imported.findings(), ["old/broken: the secret is not a JSON object"]);
}
