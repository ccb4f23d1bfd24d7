use std::io::Read;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use conclave_core::testing::Bench;
use conclave_seal::{AutoSeal, Backend, Ciphertext, KeyService, KeySource, Plaintext, shamir};
use futures::future::BoxFuture;
use prost::Message;
use serde_json::json;

use super::Records;
use super::testing::*;
use super::unseal::{Blob, BlobKey};
use crate::ImportError;

const STORED_KEYS: &str = "core/hsm/barrier-unseal-keys";

fn state() -> State {
    let mut state = barrier("", &SEAL_KEY, &DATA_KEY);
    state.insert("sys/a".into(), value(&DATA_KEY, "sys/a", b"plain"));
    state
}

#[track_caller]
fn assert_opens(records: Result<Records, ImportError>) {
    let records = records.unwrap();
    assert_eq!(*records.value(records.find("sys/a").unwrap()).unwrap(), b"plain");
}

#[track_caller]
fn assert_fails<T>(outcome: Result<T, ImportError>, text: &str) {
    let message = outcome.err().expect("an error").to_string();
    assert!(message.contains(text), "{message}");
}

/// Three of five shares, in base64.
fn split(state: &mut State, key: &[u8; 32]) -> Vec<String> {
    state.insert("core/seal-config".into(), seal_config("shamir", 5, 3));
    let shares = shamir::split(&*Bench::new().ports.rng, key, 5, 3).unwrap();
    shares.iter().map(|share| STANDARD.encode(share)).collect()
}

#[test]
fn every_cut_of_a_snapshot_is_refused() {
    let archive = pack(&files(&state()));
    for length in 2..archive.len() {
        assert_fails(read(&archive[..length]), "copy or save it again");
    }
    assert_fails(read(&archive[..archive.len() - 1]), "incomplete");
}

#[test]
fn other_files_and_versions_are_named() {
    assert_fails(read(b""), "not a Raft snapshot");
    assert_fails(read(&pack(&[("manifest", vec![1])])), "not a Raft snapshot");
    let mut newer = files(&state());
    newer[0].1 = br#"{"Version":2}"#.to_vec();
    assert_fails(read(&pack(&newer)), "format version 2");
    assert_fails(read(&gzip(b"text")), "not a Raft snapshot");
    let backup = pack(&[("meta.json", br#"{"version":"0.2.0","cluster_id":"01"}"#.to_vec())]);
    assert_fails(read(&backup), "a backup of Conclave");
    let mut consul = files(&state());
    consul[1].1 = b"\x81\xa9LastIndex\x0f".to_vec();
    assert_fails(read(&pack(&consul)), "a snapshot of Consul");
    assert_fails(read(&pack(&files(&state())).repeat(2)), "more data follows");
    let mut changed = files(&state());
    *changed[1].1.last_mut().unwrap() ^= 1;
    assert_fails(read(&pack(&changed)), "checksums do not match");
    assert_fails(read(&pack(&[("meta.json", vec![b' '; 2 << 20])])), "damaged");
}

fn consul_export(prefixes: &[&str]) -> String {
    let mut entries = vec![json!({"key": "vault/", "flags": 0, "value": ""})];
    for (path, value) in state() {
        let entry =
            |prefix| json!({"key": format!("{prefix}{path}"), "value": STANDARD.encode(&value)});
        entries.extend(prefixes.iter().map(entry));
    }
    format!("{:#}", json!(entries))
}

#[test]
fn a_consul_export_is_read_however_it_was_saved() {
    let text = consul_export(&["vault/"]);
    let windows = format!("\u{feff}{}\r\n", text.replace('\n', "\r\n"));
    let utf16 = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let from_api = text.replace("\"key\"", "\"Key\"").replace("\"value\"", "\"Value\"");
    for file in [gzip(text.as_bytes()), utf16, windows.into(), from_api.into(), text.into()] {
        let storage = read(&file).unwrap().storage;
        let record = |index| (storage.path(index).to_owned(), storage.value(index).unwrap());
        assert_eq!((0..storage.len()).map(record).collect::<State>(), state());
    }
}

#[test]
fn a_consul_export_must_have_one_whole_vault() {
    let text = consul_export(&["vault/"]);
    for length in 1..text.len() {
        assert_fails(read(&text.as_bytes()[..length]), "incomplete");
    }
    assert_fails(read(text.repeat(2).as_bytes()), "not that of a Consul export");
    assert_fails(read(b"[]"), "has no Vault");
    assert_fails(read(consul_export(&["a/", "a/test/"]).as_bytes()), "one of a/, a/test/");
    assert_fails(read(consul_export(&["a/", "a/"]).as_bytes()), "two records");
}

#[test]
fn a_snapshot_that_was_decompressed_or_compressed_again_is_read_too() {
    let (archive, mut tar) = (pack(&files(&state())), Vec::new());
    flate2::read::GzDecoder::new(archive.as_slice()).read_to_end(&mut tar).unwrap();
    assert_eq!(read(&tar).unwrap().key_shares(), Some((1, 1)));
    assert_eq!(read(&gzip(&archive)).unwrap().key_shares(), Some((1, 1)));
}

#[test]
fn shares_are_found_in_the_forms_in_which_they_are_saved() {
    let mut state = state();
    let stale = split(&mut state, &[8; 32]);
    let shares = split(&mut state, &SEAL_KEY);
    let hex: Vec<_> = shares.iter().map(|it| hex::encode(STANDARD.decode(it).unwrap())).collect();
    let lines = |before: &str, after: &str| -> String {
        shares.iter().map(|share| format!("{before}{share}{after}")).collect()
    };
    for input in [
        shares[2..].join("\r\n"),
        hex[..3].join(",").to_uppercase(),
        lines("\x1b[0mUnseal Key 1: ", "\x1b[0m\n") + "Initial Root Token: hvs.abc",
        lines("export KEY='", "'\n"),
        lines("KEY=", "\n"),
        lines("\x1b[01;31m\x1b[K", "\x1b[m\n"),
        json!({"stdout": lines("", "\r\n")}).to_string(),
        json!({"keys": hex, "keys_base64": shares}).to_string().replace('/', "\\/"),
        [&shares[0], &stale[1], &shares[2], &stale[3], &shares[4]].map(String::as_str).join(" "),
    ] {
        assert_opens(unseal(&state, Vec::new(), &input));
    }
    let repeated = [shares[0].as_str(), &hex[0], &shares[1]].join("\n");
    assert_fails(unseal(&state, Vec::new(), &repeated), "needs 3 different unseal shares, and 2");
    assert_fails(unseal(&state, Vec::new(), &stale.join("\n")), "do not unseal");
}

#[test]
fn an_old_vault_splits_its_root_key_and_binds_no_path() {
    let mut state = state();
    state.remove(STORED_KEYS);
    state.insert("sys/a".into(), [vec![0, 0, 0, 1, 1], encrypt(&[9; 32], "", b"plain")].concat());
    let shares = split(&mut state, &ROOT_KEY);
    assert_opens(unseal(&state, Vec::new(), &shares.join("\n")));
}

#[test]
fn the_static_seal_also_opens_seal_wrapped_values() {
    let blob = |plaintext: &[u8]| {
        let mut nonce = encrypt(&SEAL_KEY, "", plaintext);
        Blob { ciphertext: nonce.split_off(12), nonce, is_wrapped: true, key: None }.encode_to_vec()
    };
    let mut state = state();
    state.insert("core/seal-config".into(), seal_config("static", 1, 1));
    state.insert(STORED_KEYS.into(), blob(&root_keys()));
    state.insert("sys/a".into(), [blob(&state["sys/a"]), b"s".to_vec()].concat());
    let seal = |key: [u8; 32]| AutoSeal {
        name: "static".into(),
        disabled: false,
        backend: Backend::Static(KeySource::Literal(hex::encode(key).into())),
    };
    assert_opens(unseal(&state, vec![seal([8; 32]), seal(SEAL_KEY)], ""));
    assert_fails(unseal(&state, vec![seal([8; 32])], ""), "no configured seal has its key");
    assert_fails(unseal(&state, Vec::new(), ""), "recovery shares do not replace");
    state.insert("core/seal-config".into(), seal_config("awskms", 1, 1));
    assert_fails(unseal(&state, vec![seal([8; 32])], ""), "pass a file with Vault's `seal` block");
    state.insert("core/seal-config".into(), seal_config("ocikms", 1, 1));
    assert_fails(unseal(&state, Vec::new(), ""), "\"ocikms\", which cannot be opened");
}

#[test]
fn a_key_service_decrypts_only_the_key_of_an_envelope() {
    struct Service;

    impl KeyService for Service {
        fn encrypt<'a>(&'a self, _: &'a [u8; 32]) -> BoxFuture<'a, Result<Ciphertext, String>> {
            unreachable!("an import only decrypts")
        }

        fn decrypt<'a>(
            &'a self,
            ciphertext: &'a Ciphertext,
        ) -> BoxFuture<'a, Result<Option<Plaintext>, String>> {
            let is_known = ciphertext.key_id == "version" && ciphertext.bytes == [0xff; 256];
            Box::pin(async move { Ok(is_known.then(|| SEAL_KEY.to_vec().into())) })
        }
    }

    for wrapped in [vec![0xff; 256], URL_SAFE_NO_PAD.encode([0xff; 256]).into()] {
        let mut nonce = encrypt(&SEAL_KEY, "", &root_keys());
        let key = Some(BlobKey { id: "version".into(), wrapped });
        let blob = Blob { ciphertext: nonce.split_off(12), nonce, is_wrapped: false, key };
        let mut state = state();
        state.insert("core/seal-config".into(), seal_config("azurekeyvault", 1, 1));
        state.insert(STORED_KEYS.into(), blob.encode_to_vec());
        let backend = Backend::Service("azurekeyvault", Arc::new(Service));
        let seal = AutoSeal { name: "azure".into(), disabled: false, backend };
        assert_opens(unseal(&state, vec![seal], ""));
    }
}
