use conclave_mount::Operation;
use serde_json::{Value, json};

use crate::snapshot::testing::{DATA_KEY, barrier, value};
use crate::testing::{Imported, Vault};

#[track_caller]
fn assert_findings(imported: &Imported, expected: &[(&str, &str)]) {
    let findings = imported.findings();
    for (path, text) in expected {
        let is_it = |it: &String| it.starts_with(&format!("{path}: ")) && it.contains(text);
        assert!(findings.iter().any(is_it), "no {path}: {text} in {findings:#?}");
    }
    assert_eq!(findings.len(), expected.len(), "{findings:#?}");
}

/// Adds a namespace with one secret, whose records `key` encrypts.
fn add_namespace(vault: &mut Vault, parent: &str, record: Value, key: &[u8; 32]) -> String {
    let (uuid, id) = (record["uuid"].as_str().unwrap().to_owned(), record["id"].clone());
    let prefix = format!("namespaces/{uuid}/");
    vault.put(&format!("{parent}core/namespaces/{uuid}"), record);
    let mount = json!({"path": "kv/", "type": "kv", "uuid": "m", "namespace_id": id});
    for (key_in, plain) in [("core/mounts/m", mount), ("logical/m/app", json!({"in": uuid}))] {
        let path = format!("{prefix}{key_in}");
        vault.state.insert(path.clone(), value(key, &path, plain.to_string().as_bytes()));
    }
    prefix
}

/// Gives a namespace a seal whose single share is `[5; 32]`, and whose data key is `[6; 32]`.
fn add_seal(vault: &mut Vault, prefix: &str) {
    vault.state.extend(barrier(prefix, &[5; 32], &[6; 32]));
    let (config, root_key) =
        (format!("{prefix}core/seal-config"), format!("{prefix}core/root-key"));
    vault.put_raw(&config, vault.state[&config].clone());
    vault.state.insert(root_key.clone(), value(&[6; 32], &root_key, b"{}"));
}

#[test]
fn namespaces_keep_their_ids_and_locks() {
    let mut vault = Vault::default();
    let record = json!({"id": "mw2yaq", "uuid": "1", "path": "a/", "custom_metadata": {"k": "v"}});
    let parent = add_namespace(&mut vault, "", record, &DATA_KEY);
    let record = json!({"id": "0ceBuw", "uuid": "2", "path": "a/b/", "unlock_key": "old"});
    add_namespace(&mut vault, &parent, record, &DATA_KEY);
    let record = json!({"id": "gone12", "uuid": "3", "path": "c/", "tainted": true});
    add_namespace(&mut vault, "", record, &DATA_KEY);
    let imported = vault.import();
    assert_findings(&imported, &[]);
    let namespaces = imported.read("sys/namespaces/a");
    assert_eq!(
        (&namespaces["id"], &namespaces["custom_metadata"]["k"]),
        (&json!("mw2yaq"), &json!("v"))
    );
    assert_eq!(imported.read("a/sys/namespaces/b")["locked"], true);
    imported.write("sys/namespaces/api-lock/unlock/a/b", json!({"unlock_key": "old"})).unwrap();
    assert_eq!(imported.read("a/b/kv/app"), json!({"in": "2"}));
    assert_eq!(imported.report.discarded["namespaces that were being deleted"], 1);
}

#[test]
fn a_namespace_with_its_own_seal_needs_its_shares_and_gets_new_ones() {
    let vault = |share: [u8; 32]| {
        let mut vault = Vault::default();
        let record = json!({"id": "dnttf9", "uuid": "1", "path": "s/", "manually_sealed": true});
        let prefix = add_namespace(&mut vault, "", record, &[6; 32]);
        add_seal(&mut vault, &prefix);
        vault.more_shares = hex::encode(share);
        vault
    };
    assert_findings(&vault([4; 32]).import(), &[("s/", "give its unseal shares")]);
    let imported = vault([5; 32]).import();
    assert_findings(&imported, &[]);
    assert_eq!(imported.read("sys/namespaces/s/seal-status")["sealed"], true);
    let (path, shares) = &imported.namespace_shares[0];
    let unseal = json!({"key": hex::encode(&shares[0])});
    imported.write(&format!("sys/namespaces/{path}unseal"), unseal).unwrap();
    assert_eq!(imported.read("s/kv/app"), json!({"in": "1"}));
}

#[test]
fn without_a_plugin_directory_an_external_build_becomes_the_built_in_type() {
    let mut vault = Vault::default();
    let catalog = "core/plugin-catalog/secret";
    vault.put(&format!("{catalog}/kv"), json!({"name": "kv", "type": 3, "command": "own-kv"}));
    vault.put(&format!("{catalog}/boxed"), json!({"name": "boxed", "oci_image": "image"}));
    let prefix = vault.mount("old/", "kv");
    vault.put(&format!("{prefix}app"), json!({"a": "b"}));
    vault.mount_with("box/", "boxed", json!({"plugin_version": "v1.0.0"}));
    let imported = vault.import();
    assert_findings(
        &imported,
        &[
            ("sys/plugins/catalog/secret/boxed", "containers"),
            ("sys/plugins/catalog/secret/kv", "own-kv"),
            ("box/", "v1.0.0"),
        ],
    );
    assert_eq!(imported.read("old/app"), json!({"a": "b"}));
}

#[test]
fn every_mount_and_record_that_is_left_out_is_named() {
    let mut vault = Vault::default();
    let prefix = vault.mount("queue/", "rabbitmq");
    vault.put(&format!("{prefix}config"), json!({"password": "canary"}));
    vault.mount_with("moving/", "kv", json!({"tainted": true}));
    vault.mount_with("theirs/", "kv", json!({"namespace_id": "Ab1cD"}));
    vault.mount_with("long/", "kv", json!({"description": "d".repeat(3000), "novelty": 1}));
    vault.put("logical/deleted/secret", json!({}));
    vault.put("sys/novelty/a", json!({}));
    vault.put("sys/novelty/b", json!({}));
    vault.put("sys/policy-egp/hours", json!({}));
    vault.put_raw("sys/policy/binary", b"\x00canary");
    vault.state.insert("sys/policy/corrupt".into(), vec![0; 40]);
    let imported = vault.import();
    assert_findings(
        &imported,
        &[
            ("queue/", "logical/rabbitmq/cmd/rabbitmq"),
            ("moving/", "being disabled or moved"),
            ("namespaces/Ab1cD/theirs/", "Vault Enterprise"),
            ("long/", "imported without description"),
            ("long/", "without these fields: novelty"),
            ("sys/novelty/", "does not know"),
            ("sys/policy-egp/", "Sentinel"),
            ("sys/policy/binary", "not a JSON object"),
            ("sys/policy/corrupt", "no key of the snapshot"),
        ],
    );
    assert!(!imported.findings().concat().contains("canary"));
    assert_eq!(imported.report.discarded["records of deleted mounts"], 1);
    assert!(imported.read("sys/mounts")["theirs/"].is_null());
}

#[test]
fn a_policy_that_is_refused_denies_its_paths() {
    let mut vault = Vault::default();
    let prefix = vault.mount("kv/", "kv");
    for name in ["open", "closed"] {
        vault.put(&format!("{prefix}{name}"), json!({"a": 1}));
    }
    vault.put("sys/policy/all", json!({"Raw": r#"path "kv/*" { capabilities = ["read"] }"#}));
    let novel = r#"path "kv/closed" { capabilities = ["novelty"] }"#;
    vault.put("sys/policy/novel", json!({"Raw": novel}));
    let imported = vault.import();
    assert_findings(&imported, &[("sys/policies/acl/novel", "denies only the paths")]);
    let token = imported.write("auth/token/create", json!({"policies": ["all", "novel"]})).unwrap();
    let token = token["auth"]["client_token"].as_str().unwrap();
    assert!(imported.send(token, Operation::Read, "kv/open", Value::Null).is_ok());
    assert!(imported.send(token, Operation::Read, "kv/closed", Value::Null).is_err());
}

#[test]
fn policies_keep_their_expiry_and_check_and_set() {
    let mut vault = Vault::default();
    let text = r#"path "a" { capabilities = ["read"] }"#;
    let policy = |expiry| json!({"Raw": text, "Expiration": expiry, "CASRequired": true});
    vault.put("sys/policy/live", policy("2999-01-01T00:00:00Z"));
    vault.put("sys/policy/expired", policy("1999-01-01T00:00:00Z"));
    let imported = vault.import();
    let live = imported.read("sys/policies/acl/live");
    assert_eq!(
        (&live["expiration"], &live["cas_required"]),
        (&json!("2999-01-01T00:00:00Z"), &json!(true))
    );
    assert_eq!(imported.report.discarded["expired policies"], 1);
}

#[test]
fn a_record_that_is_too_large_does_not_spoil_its_batch() {
    let mut vault = Vault::default();
    let prefix = vault.mount("kv/", "kv");
    let sizes = [10, 600 << 10, 600 << 10, 600 << 10, 2 << 20, 10];
    for (index, size) in sizes.into_iter().enumerate() {
        vault.put(&format!("{prefix}{index}"), json!({"v": "x".repeat(size)}));
    }
    let imported = vault.import();
    assert_findings(&imported, &[("kv/4", "")]);
    for index in [0, 1, 2, 3, 5] {
        assert_eq!(
            imported.read(&format!("kv/{index}"))["v"].as_str().unwrap().len(),
            sizes[index]
        );
    }
}

#[test]
fn repeated_keys_in_a_policy_mean_what_they_did_in_vault() {
    let mut vault = Vault::default();
    vault.mount("kv/", "kv");
    let text = r#"
        path "kv/last" { policy = "deny" policy = "read" }
        path "kv/sum" { capabilities = ["read"] capabilities = ["delete"] }
        path "kv/denied" { capabilities = ["deny"] capabilities = ["read"] }
        path "kv/narrow" {
            capabilities = ["create", "update"]
            denied_parameters = { "a" = ["1"] }
            denied_parameters = { "a" = ["2"] }
        }"#;
    vault.put("sys/policy/old", json!({"Raw": text}));
    let imported = vault.import();
    assert_findings(&imported, &[("sys/policies/acl/old", "repeats a key")]);
    let token = imported.write("auth/token/create", json!({"policies": ["old"]})).unwrap();
    let token = token["auth"]["client_token"].as_str().unwrap();
    for (path, expected) in
        [("kv/last", "list read"), ("kv/sum", "delete read"), ("kv/denied", "deny")]
    {
        let found = imported.write("sys/capabilities", json!({"token": token, "path": path}));
        assert_eq!(found.unwrap()["data"][path], Value::from_iter(expected.split(' ')));
    }
    let write = |value| imported.send(token, Operation::Write, "kv/narrow", json!({"a": value}));
    assert_eq!(["1", "2", "3"].map(|value| write(value).is_ok()), [false, false, true]);
}

#[test]
fn a_control_group_is_reported_because_vault_may_have_ignored_it() {
    let mut vault = Vault::default();
    let text = r#"path "kv/a" {
        capabilities = ["read"]
        control_group = { factor "f" { identity { group_names = ["ops"] approvals = 1 } } }
    }"#;
    vault.put("sys/policy/guarded", json!({"Raw": text}));
    vault.put("sys/policy/plain", json!({"Raw": "# It has no control_group.\n"}));
    assert_findings(&vault.import(), &[("sys/policies/acl/guarded", "enforces its control_group")]);
}

#[test]
fn a_moved_mount_is_imported_without_a_finding() {
    let mut vault = Vault::default();
    vault.mount_with("auth/new/place/", "userpass", json!({"mount_state": "unmounting"}));
    let imported = vault.import();
    assert_findings(&imported, &[]);
    assert_eq!(imported.read("sys/auth")["new/place/"]["type"], "userpass");
}
