//! Managed keys in the trash, in trims and in the repair of lost writes.

use std::collections::BTreeMap;

use conclave_mount::repair::{Fate, LostRow, OldState};
use conclave_mount::testing::MemoryStorage;
use conclave_mount::trash::{Item, Trash};
use conclave_mount::{Context, EngineError, Entry, ListPage, Storage, StorageError, post};
use conclave_x509::KeyType;
use prost::bytes::Bytes;

use super::managed::{managed, register, unavailable};
use super::*;
use crate::key::trash::DeletedKeys;

/// A mount with routes for the hooks that the harness does not call.
fn mount() -> Mount {
    Harness::new(crate::engine().serving([
        post("test/repair/:name", "Repair a key.", repair),
        post("test/restore/:name", "Restore a key.", restore),
        post("test/keep-trim", "Put version 1 of `k` into the trash.", keep_trim),
        post("test/undo-trim", "Restore it.", undo_trim),
    ]))
}

#[derive(serde::Deserialize, schemars::JsonSchema)]
struct RepairRequest {
    rows: BTreeMap<String, String>,
    is_shared: bool,
}

async fn repair(mut cx: Context<'_>, body: RepairRequest) -> Result<(), EngineError> {
    let rows = body.rows.into_iter().map(|(row, text)| (row, hex::decode(text).unwrap().into()));
    let mut old = Old(MemoryStorage { rows: rows.collect(), ..MemoryStorage::default() });
    let path = format!("keys/{}", cx.param("name"));
    let value = old.0.rows.get(&path).cloned();
    let mut lost = LostRow::new(&path, &mut old);
    (lost.value, lost.fate) = (value, if body.is_shared { Fate::Rewritten } else { Fate::Absent });
    crate::key::repair::key(&mut cx, &mut lost)
}

async fn restore(mut cx: Context<'_>) -> Result<(), EngineError> {
    let path = format!("keys/{}", cx.param("name"));
    DeletedKeys.restore(&mut cx, &Item::new("transit-key", "keys/k", "1"), &path)
}

fn trim_item() -> Item<'static> {
    Item::new("transit-versions", "keys/k/trim", "1")
}

async fn keep_trim(mut cx: Context<'_>) -> Result<(), EngineError> {
    let key = cx.load("keys/k")?.unwrap();
    let (record, _) = crate::key::undo_trim::collect(&mut cx, "k", &key, 2)?.unwrap();
    Ok(cx.storage().put(&trim_item().row(), record.into())?)
}

async fn undo_trim(mut cx: Context<'_>) -> Result<(), EngineError> {
    DeletedKeys.restore(&mut cx, &trim_item(), trim_item().name)
}

struct Old(MemoryStorage);

impl Storage for Old {
    fn epoch(&self) -> u64 {
        1
    }

    fn get(&mut self, path: &str) -> Result<Option<Entry>, StorageError> {
        self.0.get(path)
    }

    fn put(&mut self, _: &str, _: Bytes) -> Result<(), StorageError> {
        unreachable!()
    }

    fn delete(&mut self, _: &str) -> Result<(), StorageError> {
        unreachable!()
    }

    fn list(
        &mut self,
        path: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<ListPage, StorageError> {
        self.0.list(path, after, limit)
    }
}

impl OldState for Old {
    fn is_lost(&mut self, _: &str) -> Result<bool, EngineError> {
        Ok(true)
    }

    fn fate(&mut self, _: &str) -> Result<Fate, EngineError> {
        Ok(Fate::Absent)
    }

    fn base(&mut self, _: &str) -> Result<Option<Bytes>, EngineError> {
        Ok(None)
    }
}

fn repair_from(mount: &mut Mount, old: &Mount, is_shared: bool) {
    let rows = old.mount.rows.rows.iter().map(|(row, value)| (row, hex::encode(value)));
    mount.post("test/repair/k", json!({"rows": BTreeMap::from_iter(rows), "is_shared": is_shared}));
}

fn bound(mount: &mut Mount) -> Vec<String> {
    let bound = crate::key::managed::bound_keys(&mut mount.mount.rows).unwrap();
    bound.iter().map(|it| format!("{} {}", it.object, it.binding.name)).collect()
}

fn signed(mount: &mut Mount) -> Value {
    json!({"input": DATA, "signature": mount.post("sign/k", json!({"input": DATA}))["signature"]})
}

#[test]
fn the_index_follows_trims_deletions_and_restores_and_skips_software_keys() {
    let mut mount = mount();
    for name in ["a", "b"] {
        register(&mut mount, name, Some(KeyType::Ed25519));
        mount.post(&format!("keys/soft-{name}"), json!({}));
    }
    let reads = mount.mount.rows.reads;
    assert!(bound(&mut mount).is_empty() && mount.mount.rows.reads == reads);
    mount.post("keys/k", managed("a"));
    mount.post("keys/k/rotate", json!({"managed_key_name": "b"}));
    assert_eq!(bound(&mut mount), ["keys/k a", "keys/k b"]);
    let limits = json!({"min_decryption_version": 2, "min_encryption_version": 2});
    mount.post("keys/k/config", merged(&limits, json!({"deletion_allowed": true})));
    mount.post("keys/k/trim", json!({"min_available_version": 2}));
    assert_eq!(bound(&mut mount), ["keys/k b"]);

    let (proof, record) = (signed(&mut mount), mount.mount.rows.rows["keys/k"].clone());
    let registry = std::mem::take(&mut mount.managed_keys);
    mount.ok("DELETE", "keys/k", &Value::Null);
    assert!(!mount.mount.rows.rows.contains_key("bound/k"));
    mount.mount.rows.rows.insert(Item::new("transit-key", "keys/k", "1").row(), record);
    mount.post("test/restore/back", Value::Null);
    assert_eq!(bound(&mut mount), ["keys/back b"]);
    mount.managed_keys = registry;
    assert_eq!(mount.post("sign/back", json!({"input": DATA}))["signature"], proof["signature"]);
}

#[test]
fn trimmed_versions_return_and_a_restore_reports_new_ones() {
    let mut mount = mount();
    for name in ["a", "b"] {
        register(&mut mount, name, Some(KeyType::P256));
    }
    mount.post("keys/k", managed("a"));
    let (proof, backup_ms) = (signed(&mut mount), mount.mount.now_ms);
    mount.set_time(backup_ms + 5000);
    mount.post("keys/k/rotate", json!({"managed_key_name": "b"}));
    let mut undone = conclave_mount::UndoneChanges::since(backup_ms, backup_ms);
    crate::key::store::undone(&mut mount.mount.rows, &mut undone).unwrap();
    assert!(undone.count() == 1 && json!(undone).to_string().contains("keys/k v2"));

    mount.post("keys/k/config", json!({"min_decryption_version": 2, "min_encryption_version": 2}));
    mount.post("test/keep-trim", Value::Null);
    mount.post("keys/k/trim", json!({"min_available_version": 2}));
    mount.post("test/undo-trim", Value::Null);
    mount.post("keys/k/config", json!({"min_decryption_version": 1, "min_encryption_version": 1}));
    assert_eq!(bound(&mut mount), ["keys/k a", "keys/k b"]);
    assert_eq!(mount.post("verify/k", proof)["valid"], true);
    assert_eq!(mount.post("sign/k", json!({"key_version": 1}))["key_version"], 1);
}

#[test]
fn both_halves_rotate_to_different_managed_keys() {
    let (mut old, mut new) = (mount(), mount());
    for name in ["a", "b", "c"] {
        register(&mut old, name, Some(KeyType::P256));
    }
    old.post("keys/k", managed("a"));
    (new.mount.rows, new.managed_keys) = (old.mount.rows.clone(), old.managed_keys.clone());
    old.post("keys/k/rotate", json!({"managed_key_name": "b"}));
    new.post("keys/k/rotate", json!({"managed_key_name": "c"}));
    let proofs = [signed(&mut old), signed(&mut new)];
    for _ in 0..2 {
        repair_from(&mut new, &old, true);
        assert_eq!(bound(&mut new), ["keys/k a", "keys/k b", "keys/k c"]);
    }
    assert_eq!(new.get("keys/k")["keys"]["2"]["managed_key_name"], "c");
    for proof in proofs {
        assert_eq!(new.post("verify/k", proof)["valid"], true);
    }
}

#[test]
fn a_managed_and_a_software_key_of_one_name_both_decrypt() {
    for is_old_managed in [true, false] {
        let (mut old, mut new) = (mount(), mount());
        let device = register(&mut old, "a", None);
        new.managed_keys.clone_from(&old.managed_keys);
        let sealed = [(&mut old, is_old_managed), (&mut new, !is_old_managed)].map(|(half, is_managed)| {
            half.post("keys/k", if is_managed { managed("a") } else { json!({}) });
            json!({"ciphertext": half.post("encrypt/k", json!({"plaintext": DATA}))["ciphertext"]})
        });
        repair_from(&mut new, &old, false);
        assert_eq!(bound(&mut new), ["keys/k a"]);
        for text in &sealed {
            let rewrapped = new.post("rewrap/k", text.clone())["ciphertext"].take();
            assert_eq!(new.post("decrypt/k", json!({"ciphertext": rewrapped}))["plaintext"], DATA);
        }
        device.set(unavailable());
        let statuses = sealed.each_ref().map(|text| new.send("POST", "decrypt/k", text).0);
        assert_eq!(statuses, if is_old_managed { [503, 200] } else { [200, 503] });
    }
}

#[test]
fn a_lost_key_is_adopted_without_its_device() {
    let (mut old, mut new) = (mount(), mount());
    register(&mut old, "a", Some(KeyType::Ed25519));
    old.post("keys/k", managed("a"));
    repair_from(&mut new, &old, false);
    assert_eq!(bound(&mut new), ["keys/k a"]);
    assert_eq!(new.post("verify/k", signed(&mut old))["valid"], true);
}
