//! The registry of managed keys, with devices in memory.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

use conclave_core::internal::managed_keys::{probe, unreachable};
use conclave_core::internal::set_key_devices;
use conclave_core::testing::{Bench, code};
use conclave_kernel::pause::Pause;
use conclave_kernel::testing::finish;
use conclave_kernel::{Error, ErrorCode, Operation};
use conclave_mount::Access;
use conclave_mount::internal::managed_keys::{
    Data, Device, DeviceSettings, Devices, Fault, MemoryDevice, Presence,
};
use conclave_x509::KeyType;
use futures::FutureExt;
use serde_json::{Value, json};

/// A device for each `key_label` or `key_version`, which is empty at first. It generates a P-256 key, or a symmetric
/// one if the label starts with `aes`.
#[derive(Default)]
pub(crate) struct MemoryDevices(Mutex<BTreeMap<String, Arc<MemoryDevice>>>);

impl MemoryDevices {
    pub(crate) fn get(&self, label: &str) -> Arc<MemoryDevice> {
        let make =
            || MemoryDevice::empty((!label.starts_with("aes")).then_some(KeyType::P256), None);
        self.0.lock().unwrap().entry(label.into()).or_insert_with(make).clone()
    }

    /// Connects a bench's present core. A fork, a restart and a failover each make a new one.
    pub(crate) fn attach(self: &Arc<Self>, bench: &Bench) {
        set_key_devices(&bench.core, self.clone());
    }
}

impl Devices for MemoryDevices {
    fn open(&self, settings: &DeviceSettings<'_>) -> Result<Arc<dyn Device>, String> {
        assert!(!settings.get("pin").ends_with(['\r', '\n']));
        match [settings.get("key_label"), settings.get("key_version")].concat().as_str() {
            "" => Err("'key_label' is missing".into()),
            label => Ok(self.get(label)),
        }
    }
}

/// A cluster with the PKI, SSH and transit engines, the trash, a mount `pki`, and devices.
pub(crate) fn bench() -> (Bench, Arc<MemoryDevices>) {
    let engines = [conclave_pki::engine(), conclave_ssh::engine(), conclave_transit::engine()];
    let bench = engines.into_iter().fold(Bench::new(), |bench, it| bench.with_engine(Arc::new(it)));
    let devices = Arc::new(MemoryDevices::default());
    devices.attach(&bench);
    bench.write("sys/config/trash", &json!({"retention": "7d"})).unwrap();
    bench.write("sys/mounts/pki", &json!({"type": "pki"})).unwrap();
    (bench, devices)
}

/// Registers `sys/managed-keys/pkcs11/NAME` for every mount, and generates its key.
pub(crate) fn register(bench: &Bench, name: &str) {
    let body =
        json!({"key_label": name, "pin": PIN, "allow_generate_key": true, "any_mount": true});
    assert_eq!(warnings(bench, &format!("sys/managed-keys/pkcs11/{name}"), &body), "");
}

const KEY: &str = "sys/managed-keys/pkcs11/ca";
const PIN: &str = "pin-2468";

fn warnings(bench: &Bench, path: &str, body: &Value) -> String {
    bench.post(path, body).unwrap().warnings.join("\n")
}

fn generate_root(bench: &Bench, mount: &str) -> Result<Value, Error> {
    let body = json!({"managed_key_name": "ca", "common_name": "Root", "ttl": "24h"});
    bench.write(&format!("{mount}/root/generate/kms"), &body)
}

fn sign(bench: &Bench) -> Result<Value, Error> {
    bench.write("pki/intermediate/generate/existing", &json!({"common_name": "a"}))
}

fn test_key(bench: &Bench, path: &str) -> Result<Value, Error> {
    bench.write(&format!("{path}/test/sign"), &json!({}))
}

#[track_caller]
fn assert_refused(result: Result<Value, Error>, cause: &str) {
    let error = result.unwrap_err();
    assert!(error.code == ErrorCode::InvalidRequest && error.message.contains(cause), "{error:?}");
}

fn unavailable() -> Presence {
    Presence::Failing(Fault::Unavailable("the token is removed".into()))
}

#[test]
fn a_key_is_registered_as_in_vault_and_its_secrets_are_never_read_back() {
    let (bench, _) = bench();
    let body = json!({
        "name": "ca", "type": "pkcs11", "library": "softhsm", "slot": "0x10", "pin": PIN, "key_label": "ca",
        "mechanism": "0x1041", "curve": "P256", "allow_generate_key": "true", "force_rw_session": true,
    });
    assert_eq!(warnings(&bench, KEY, &body), "");
    let read = bench.read(KEY).unwrap();
    for (field, value) in [
        ("pin", json!("redacted")),
        ("slot", json!("0x10")),
        ("mechanism", json!("0x1041")),
        ("key_bits", json!("")),
        ("any_mount", json!(false)),
        ("force_rw_session", json!("true")),
        ("pinned_type", json!("ecdsa-p256")),
    ] {
        assert_eq!(read[field], value, "{field}");
    }
    assert!(read["public_key"].as_str().unwrap().starts_with("-----BEGIN PUBLIC KEY-----"));
    bench.write(KEY, &read).unwrap();
    bench.write(KEY, &json!({"pin": format!("{PIN}\r\n")})).unwrap();
    assert_eq!(bench.read(KEY).unwrap(), read);
    test_key(&bench, KEY).unwrap();

    assert_eq!(bench.keys("sys/managed-keys"), ["pkcs11/"]);
    assert_eq!(bench.keys("sys/managed-keys/pkcs11"), ["ca"]);
    let named_as_uuid = format!("sys/managed-keys/pkcs11/{}", read["UUID"].as_str().unwrap());
    assert_refused(bench.write(&named_as_uuid, &body), "is not a UUID");
    assert_eq!(code(bench.list("sys/managed-keys/awskms")), ErrorCode::NotFound);
    assert_eq!(code(bench.read("sys/managed-keys/awskms/ca")), ErrorCode::NotFound);
    assert_refused(bench.write("sys/managed-keys/awskms/ca", &json!({})), "in use by");
    assert_refused(bench.write("sys/managed-keys/tpm/a", &json!({})), "the type must be");
    let warned = warnings(
        &bench,
        KEY,
        &json!({"kms_key": "k", "allow_store_key": true, "usages": "sign,wrap"}),
    );
    assert!(
        ["kms_key", "allow_store_key", "wrap"].iter().all(|it| warned.contains(it)),
        "{warned}"
    );
}

#[test]
fn bad_settings_are_refused_and_change_nothing() {
    let (bench, devices) = bench();
    register(&bench, "ca");
    register(&bench, "other");
    let before = bench.read(KEY).unwrap();
    for (body, cause) in [
        (json!({"slot": "one"}), "'slot' must be a number"),
        (json!({"force_rw_session": "yes"}), "'force_rw_session' must be true or false"),
        (json!({"usages": "sing"}), "'usages'"),
        (json!({"key_label": ""}), "'key_label' is missing"),
        (json!({"key_label": "other"}), "another key than the one that is pinned"),
        (json!({"key_label": "typo"}), "the stored settings work, but these do not"),
        (json!({"library": "other"}), "write 'pin' again"),
        (json!({"library": "other", "pin": "redacted"}), "write 'pin' again"),
    ] {
        assert_refused(bench.write(KEY, &body), cause);
    }
    devices.get("ca").set(Presence::Failing(Fault::WrongPin));
    assert_refused(bench.write(KEY, &json!({"pin": "1"})), "rejected 'pin'");
    assert_eq!(bench.read(KEY).unwrap(), before);
    bench.set_feature_level(6);
    assert_refused(bench.write(KEY, &json!({})), "until every member is upgraded");
}

#[test]
fn another_version_is_refused_even_while_the_device_is_unavailable() {
    let ((bench, devices), path) = (bench(), "sys/managed-keys/transit/ca");
    bench.write(path, &json!({"key_version": 1, "allow_generate_key": true})).unwrap();
    let select = || bench.write(path, &json!({"key_version": 2}));
    assert_refused(select(), "another key than the one that is pinned");
    devices.get("2").set(unavailable());
    assert_eq!(code(select()), ErrorCode::Unavailable);
    assert_eq!(bench.read(path).unwrap()["key_version"], "1");
}

#[test]
fn a_key_whose_device_is_not_ready_is_pinned_at_its_first_use() {
    let (bench, devices) = bench();
    let (device, body) = (devices.get("ca"), json!({"key_label": "ca", "any_mount": true}));
    device.set(unavailable());
    assert!(warnings(&bench, KEY, &body).contains("the token is removed"));
    let error = generate_root(&bench, "pki").unwrap_err();
    assert!(
        error.code == ErrorCode::Unavailable && error.message.ends_with("(on node n1)"),
        "{error}"
    );
    device.set(Presence::Present);
    assert_refused(test_key(&bench, KEY), "set 'allow_generate_key'");
    assert_eq!(bench.read(KEY).unwrap()["public_key"], "");
    device.replace_key();
    generate_root(&bench, "pki").unwrap();
    assert_ne!(bench.read(KEY).unwrap()["public_key"], "");
}

#[test]
fn a_mount_uses_only_the_keys_of_its_namespace_that_it_is_allowed() {
    let (bench, _) = bench();
    register(&bench, "ca");
    bench.write("sys/namespaces/team", &json!({})).unwrap();
    bench
        .write(
            "team/sys/mounts/pki",
            &json!({"type": "pki", "config": {"allowed_managed_keys": "ca"}}),
        )
        .unwrap();
    assert_refused(generate_root(&bench, "team/pki"), "not registered in this namespace");

    bench.write(KEY, &json!({"any_mount": false})).unwrap();
    assert_refused(generate_root(&bench, "pki"), "'allowed_managed_keys'");
    let allow = |keys: Value| {
        warnings(&bench, "sys/mounts/pki/tune", &json!({"allowed_managed_keys": keys}))
    };
    assert!(allow(json!(["typo,ca"])).ends_with("not registered yet: typo"));
    assert_eq!(allow(json!(["ca"])), "");
    generate_root(&bench, "pki").unwrap();
    assert_refused(bench.delete(KEY), "the mount pki/ lists the key");
    allow(json!([bench.read(KEY).unwrap()["UUID"]]));
    sign(&bench).unwrap();
    bench.write(KEY, &json!({"usages": "verify"})).unwrap();
    assert_refused(test_key(&bench, KEY), "its 'usages' lack sign");
    assert_refused(sign(&bench), "its 'usages' lack sign");
    allow(json!([]));
    assert_refused(sign(&bench), "may not use managed key");
}

#[test]
fn a_key_that_names_its_mounts_refuses_one_that_lists_it() {
    let (bench, _) = bench();
    register(&bench, "ca");
    bench.write(KEY, &json!({"allowed_mounts": "pki"})).unwrap();
    let mount = json!({"type": "pki", "config": {"allowed_managed_keys": "ca"}});
    bench.write("sys/mounts/other", &mount).unwrap();
    assert_refused(generate_root(&bench, "other"), "'allowed_mounts'");
    generate_root(&bench, "pki").unwrap();
    assert_refused(bench.write(KEY, &json!({"allowed_mounts": "pki,typo"})), "\"typo\"");
    assert!(warnings(&bench, KEY, &json!({"any_mount": true})).contains("any_mount"));
    let replaced = warnings(&bench, KEY, &json!({"allowed_mounts": "other,other/"}));
    assert!(replaced.ends_with("no longer allowed to: pki/"), "{replaced}");
    assert_eq!(bench.read(KEY).unwrap()["allowed_mounts"], json!(["other/"]));
}

#[test]
fn the_use_of_a_key_follows_its_mount_and_not_the_path() {
    let (bench, _) = bench();
    register(&bench, "ca");
    bench.write(KEY, &json!({"allowed_mounts": "pki"})).unwrap();
    bench.write("sys/remount", &json!({"from": "pki", "to": "moved"})).unwrap();
    bench.write("sys/mounts/pki", &json!({"type": "pki"})).unwrap();
    assert_refused(generate_root(&bench, "pki"), "'allowed_mounts'");
    generate_root(&bench, "moved").unwrap();
    assert_eq!(bench.read(KEY).unwrap()["allowed_mounts"], json!(["moved/"]));

    bench.delete("sys/mounts/moved").unwrap();
    let in_trash = bench.read(KEY).unwrap()["allowed_mounts"].clone();
    bench.write(KEY, &json!({"allowed_mounts": in_trash})).unwrap();
    assert_refused(generate_root(&bench, "pki"), "'allowed_mounts'");
}

#[test]
fn the_pin_of_an_unpinned_key_cannot_be_turned_on_another_key() {
    let (bench, _) = bench();
    register(&bench, "root");
    assert_ne!(warnings(&bench, KEY, &json!({"key_label": "later", "pin": PIN})), "");
    assert_refused(bench.write(KEY, &json!({"key_label": "root"})), "write 'pin' again");
    assert_eq!(warnings(&bench, KEY, &json!({"key_label": "root", "pin": PIN})), "");
}

#[test]
fn a_deleted_registration_returns_from_the_trash_or_by_registering_the_same_key() {
    let (bench, _) = bench();
    register(&bench, "ca");
    generate_root(&bench, "pki").unwrap();
    let deleted = bench.send(&bench.request(conclave_kernel::Operation::Delete, KEY, b"")).unwrap();
    assert!(deleted.warnings.iter().any(|it| it.contains("pki/key/")), "{:?}", deleted.warnings);
    assert_refused(sign(&bench), "not registered");
    bench.write(&format!("sys/trash/restore/{KEY}"), &json!({})).unwrap();
    sign(&bench).unwrap();

    bench.delete(KEY).unwrap();
    let other = json!({"key_label": "other", "allow_generate_key": true, "any_mount": true});
    bench.write(KEY, &other).unwrap();
    assert_refused(sign(&bench), "now registered with another key");
    bench.delete(KEY).unwrap();
    register(&bench, "ca");
    sign(&bench).unwrap();
}

#[test]
fn the_probe_notices_a_key_that_is_unavailable_swapped_or_deleted() {
    for name in ["ca", "aes"] {
        let ((bench, devices), path) = (bench(), format!("sys/managed-keys/pkcs11/{name}"));
        let faults = || {
            bench.wait_ms(60_000);
            probe(bench.kernel());
            bench.world.run_tasks();
            Vec::from_iter(unreachable(bench.kernel()).into_iter().map(|key| key.fault.to_string()))
        };
        register(&bench, name);
        test_key(&bench, &path).unwrap();
        assert!(faults().is_empty());
        devices.get(name).set(unavailable());
        assert_eq!(faults(), ["the token is removed"]);
        assert_eq!(bench.read(&path).unwrap()["device_error"], "the token is removed");
        devices.get(name).set(Presence::Failing(Fault::Unsupported("it has another type".into())));
        assert_eq!(
            faults(),
            ["the key was replaced or changed on the device: it has another type"]
        );
        devices.get(name).set(Presence::Present);
        assert!(faults().is_empty());
        devices.get(name).replace_key();
        assert_eq!(faults(), [Fault::Swapped.to_string()]);
        assert_eq!(code(test_key(&bench, &path)), ErrorCode::Unavailable);
        bench.delete(&path).unwrap();
        assert!(faults().is_empty());
    }
}

#[test]
fn after_a_fault_an_operation_first_checks_that_the_key_is_the_pinned_one() {
    let (bench, device) = (Bench::new(), MemoryDevice::with_key(Some(KeyType::Rsa(2048))));
    let key = device.register("data", &bench.ports);
    let encrypt = || finish(key.encrypt(b"a", &[])).map_err(|error| error.message);
    device.set(unavailable());
    finish(key.probe()).unwrap_err();
    device.set(Presence::Present);
    assert!(encrypt().is_ok() && !key.is_unavailable());
    device.replace_key();
    let signing = || key.sign(KeyType::Rsa(2048).algorithm(), Data::Message(b"a"));
    let sign = || finish(signing()).unwrap_err().message;
    assert!(sign().contains("does not match the pinned public key"));
    let decrypted = finish(key.decrypt(b"a", &[]));
    let errors = [encrypt().unwrap_err(), decrypted.unwrap_err().message, sign()];
    assert!(errors.iter().all(|error| error.ends_with(&Fault::Swapped.to_string())), "{errors:?}");
}

#[test]
fn few_calls_wait_for_a_device_that_hangs() {
    let (bench, device) = (Bench::new(), MemoryDevice::with_key(Some(KeyType::P256)));
    let key = device.register("ca", &bench.ports);
    let start = || Box::pin(key.sign(KeyType::P256.algorithm(), Data::Message(b"a")));
    let failure = || start().now_or_never().unwrap().unwrap_err().message;
    device.set(Presence::Hung);
    let mut waiting = Vec::from_iter((0..256).map(|_| start()));
    assert!(waiting.iter_mut().all(|call| call.now_or_never().is_none()));
    assert_eq!(failure(), "managed key \"ca\": 256 calls are waiting for the device");
    waiting.clear();

    bench.world.out_of_time.store(true, Ordering::Relaxed);
    for _ in 0..3 {
        assert_eq!(failure(), "managed key \"ca\": the device did not respond within 8 s");
    }
    bench.world.out_of_time.store(false, Ordering::Relaxed);
    let mut trial = start();
    assert!((&mut trial).now_or_never().is_none());
    let calls = device.calls();
    assert!(failure().contains("did not respond") && device.calls() == calls);
    drop(trial);
    device.set(Presence::Present);
    assert!(finish(start()).is_ok() && !key.is_unavailable());
}

#[test]
fn a_drill_calls_no_device_and_serves_the_stored_crl() {
    let (bench, devices) = bench();
    register(&bench, "ca");
    generate_root(&bench, "pki").unwrap();
    (0..3).for_each(|_| bench.tend_after(2));
    let (ledger, calls) = (bench.core.barrier().ledger(), devices.get("ca").calls());
    finish(Pause::default().marked_as_drill(1).store(ledger.as_ref(), ledger.view().as_ref()))
        .unwrap();

    assert_refused(sign(&bench), "drill");
    assert_refused(test_key(&bench, KEY), "drill");
    assert!(warnings(&bench, KEY, &json!({})).contains("drill"));
    bench.read("pki/crl/rotate").unwrap();
    assert!(
        bench.read("pki/cert/crl").unwrap()["certificate"].as_str().unwrap().contains("X509 CRL")
    );
    probe(bench.kernel());
    bench.world.run_tasks();
    assert_eq!(devices.get("ca").calls(), calls);
}

#[test]
fn a_promotion_reports_lost_changes_without_their_secrets() {
    let (east, devices) = bench();
    ["changed", "deleted"].iter().for_each(|name| register(&east, name));
    let allow =
        |keys| east.write("sys/mounts/pki/tune", &json!({"allowed_managed_keys": keys})).unwrap();
    allow("changed");
    let west = east.fork();
    allow("");
    devices.attach(&west);
    register(&east, "ca");
    generate_root(&east, "pki").unwrap();
    east.write("sys/managed-keys/pkcs11/changed", &json!({"any_mount": false, "pin": "new-pin"}))
        .unwrap();
    east.delete("sys/managed-keys/pkcs11/deleted").unwrap();

    let report = west.repair_from(&east);
    assert!(![PIN, "new-pin"].iter().any(|pin| report.to_string().contains(pin)));
    for (name, text) in [
        ("ca", "key_label=ca any_mount=true"),
        ("changed", "values for pin"),
        ("changed", "any_mount=false"),
        ("deleted", "was deleted"),
    ] {
        let object = format!("sys/managed-keys/pkcs11/{name}");
        let mut findings = report["findings"].as_array().unwrap().iter();
        let finding = findings.find(|it| it["object"] == object && it["kind"] == "managed-key");
        assert!(finding.is_some_and(|it| it.to_string().contains(text)), "{name}: {report}");
    }
    assert!(report.to_string().contains("loses them here too: changed"), "{report}");
    assert_eq!(west.read("sys/managed-keys/pkcs11/changed").unwrap()["any_mount"], false);
    register(&west, "ca");
    let key = &west.keys("pki/keys")[0];
    west.write("pki/intermediate/generate/existing", &json!({"common_name": "a", "key_ref": key}))
        .unwrap();
}

#[test]
fn a_restore_repeats_restrictions_on_request_and_grants_nothing() {
    let restrictions = [
        (KEY, Some(json!({"allowed_mounts": "other"}))),
        (KEY, Some(json!({"allowed_mounts": "", "any_mount": false}))),
        (KEY, Some(json!({"usages": "decrypt"}))),
        ("sys/mounts/pki/tune", Some(json!({"allowed_managed_keys": ""}))),
        (KEY, None),
    ];
    for (path, body) in &restrictions {
        for repeats in [false, true] {
            let (bench, devices) = bench();
            register(&bench, "ca");
            bench.write("sys/mounts/other", &json!({"type": "pki"})).unwrap();
            if *path == KEY {
                bench.write(KEY, &json!({"allowed_mounts": "pki"})).unwrap();
            } else {
                bench.write(KEY, &json!({"any_mount": false})).unwrap();
                bench.write(path, &json!({"allowed_managed_keys": "ca"})).unwrap();
            }
            let backup = bench.back_up();
            match body {
                Some(body) => bench.write(path, body).map(drop).unwrap(),
                None => bench.delete(path).map(drop).unwrap(),
            }
            bench.restore_with(backup, &[("repeat_removals", &repeats.to_string())]).unwrap();
            devices.attach(&bench);
            assert_eq!(generate_root(&bench, "pki").is_err(), repeats, "{path} {body:?}");
            assert_refused(generate_root(&bench, "other"), "may not use managed key");
        }
    }
}

#[test]
fn a_follower_signs_with_a_mount_that_was_enabled_after_its_last_request() {
    let (bench, _) = bench();
    let follower = bench.peer();
    bench.write("sys/mounts/transit", &json!({"type": "transit"})).unwrap();
    let request = bench.request(Operation::Write, "transit/sign/release", b"");
    assert_eq!(follower.access(&request), Access::Read);
}
