//! Changing one setting in HCL and JSON files.

use std::fs;

use super::*;

#[test]
fn the_rest_of_an_hcl_file_stays_as_it_is() {
    let before = "# Läuft ab.\nUI = true MaxLeaseTTL = 60\n\n# Kept.\n\
                  backup \"a\" {\n  retain = 1 # Few.\n}\n\n// The end.\nbackup \"b\" {}\n";
    for ending in ["\n", "\r\n"] {
        let check = |changed: Result<String, EditError>, expected: String| {
            assert_eq!(changed.unwrap(), expected.replace('\n', ending));
        };
        let (text, block) =
            (before.replace('\n', ending), "backup \"a\" {\n  retain = 1 # Few.\n}");
        let (scalar, new) = ("max_lease_ttl = 9", "backup \"a\" {\n}");
        check(set(&text, scalar), before.replace("MaxLeaseTTL = 60", scalar));
        check(set(&text, "ui = false"), before.replace("UI = true", "ui = false"));
        check(set(&text, new), before.replace(block, new));
        check(set(&text, "compat = \"\""), format!("{before}\ncompat = \"\"\n"));
        let keys = ["backup", "a"].map(String::from);
        check(remove(&text, &keys), before.replace(&format!("# Kept.\n{block}\n\n"), ""));
    }
}

#[test]
fn every_setting_can_be_added_and_replaced_in_hcl_and_json() {
    let node = r#""listener": {"tcp": {}}, "storage": {"raft": {"path": "data", "node_id": "n"}}"#;
    let (device, schedule) = (
        r#"{"options": {"file_path": "old.log"}}"#,
        r#"{"interval": 5, "storage_type": "local", "path_prefix": "old"}"#,
    );
    let wanted = shared(EVERYTHING);
    for start in [
        NODE.to_owned(),
        format!(
            r#"{NODE} audit "syslog" "x" {{ path = "b/c" options {{}} }} user_lockout "all" {{}}"#
        ),
        format!("{{{node}}}"),
        format!(
            r#"{{{node}, "audit": {{"file": {{"a": {device}}}}}, "backup": {{"a": {schedule}}}}}"#
        ),
        format!(
            r#"{{{node}, "audit": [{{"file": {{"a": {device}}}}}], "backup": [{{"A": {schedule}}}]}}"#
        ),
    ] {
        let twice = wanted.settings.iter().chain(&wanted.settings);
        let text = twice.fold(start, |text, setting| set(&text, &setting.to_line()).unwrap());
        let config = NodeConfig::parse(&text, "/etc/conclave".as_ref()).expect(&text);
        assert_eq!(wanted.changes(&SharedSettings::of(&config, &[])), [""; 0], "{text}");
        if let Ok(json) = serde_json::from_str::<serde_json::Value>(&text) {
            let again = NodeConfig::parse(&json.to_string(), "/etc/conclave".as_ref()).unwrap();
            assert_eq!(wanted.changes(&SharedSettings::of(&again, &[])), [""; 0], "{text}");
        }
    }
}

#[test]
fn a_labelled_device_joins_one_without_a_label_in_json() {
    let text = r#"{"listener": {"tcp": {}}, "storage": {"inmem": {"node_id": "n"}},
        "audit": {"file": {"options": {"file_path": "a"}}}}"#;
    let text = set(text, r#"audit "file" "b" { options { file_path = "b" } }"#).unwrap();
    let text = set(&text, r#"audit "file" "file" { options { file_path = "c" } }"#).unwrap();
    let config = NodeConfig::parse(&text, "/".as_ref()).expect(&text);
    let paths = config.audit.devices.iter().map(|it| it.device.shown["file_path"].as_str());
    assert_eq!(Vec::from_iter(paths), ["b", "c"]);
}

#[test]
fn a_setting_ends_up_in_one_file_and_an_invalid_one_in_none() {
    let directory = tempfile::tempdir().unwrap();
    let [first, second, third] = ["a.hcl", "b.hcl", "c.json"].map(|it| directory.path().join(it));
    fs::write(&first, NODE).unwrap();
    fs::write(&second, "\u{feff}max_lease_ttl = 1\n").unwrap();
    fs::write(&third, r#"{"max_lease_ttl": 2}"#).unwrap();
    let change = |setting| rewrite(&[directory.path().into()], &Overrides::default(), setting);
    let files = change("max_lease_ttl = 3").unwrap().files;
    assert_eq!(files, [(second, "\u{feff}max_lease_ttl = 3\n".into()), (third, "{}\n".into())]);
    for (setting, message) in [
        ("default_lease_ttl = 9", "at most `max_lease_ttl`"),
        ("log_level = \"info\"", "one setting that members share"),
        ("ui = true compat = \"\"", "one setting that members share"),
        ("backup {}", "one setting that members share"),
        ("", "one setting that members share"),
        ("max_lease_ttl = 8h", "invalid syntax at 1:"),
    ] {
        let error = change(setting).unwrap_err().to_string();
        assert!(error.contains(message), "{setting}: {error}");
    }
    fs::write(&first, [b"# \xe4\n", NODE.as_bytes()].concat()).unwrap();
    assert!(change("ui = true").unwrap_err().to_string().contains("not in UTF-8"));
}
