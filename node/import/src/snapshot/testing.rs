//! Writes snapshots as Vault does.

use std::collections::BTreeMap;
use std::io::Write;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use conclave_core::testing::Bench;
use conclave_seal::{AutoSeal, SealMode, Seals};
use prost::Message;
use serde_json::json;
use zeroize::Zeroizing;

use super::storage::Record;
use super::unseal::Blob;
use super::{Records, SharePrompt, ShareSource, Snapshot};
use crate::ImportError;

/// The stored values, by path.
pub(crate) type State = BTreeMap<String, Vec<u8>>;

pub(crate) const SEAL_KEY: [u8; 32] = [1; 32];
pub(crate) const ROOT_KEY: [u8; 32] = [2; 32];
pub(crate) const DATA_KEY: [u8; 32] = [3; 32];

/// A barrier below `prefix` whose single share is `seal_key`, and whose term 2 has `data_key`.
pub(crate) fn barrier(prefix: &str, seal_key: &[u8; 32], data_key: &[u8; 32]) -> State {
    let key = |term: u32, key: &[u8; 32]| json!({"Term": term, "Value": STANDARD.encode(key)});
    let keyring = json!({"Keys": [key(2, data_key), key(1, &[9; 32])]}).to_string();
    let blob = Blob { ciphertext: encrypt(seal_key, "", &root_keys()), ..Blob::default() };
    let keyring_path = format!("{prefix}core/keyring");
    State::from([
        (keyring_path.clone(), value(&ROOT_KEY, &keyring_path, keyring.as_bytes())),
        (format!("{prefix}core/hsm/barrier-unseal-keys"), blob.encode_to_vec()),
        (format!("{prefix}core/seal-config"), seal_config("shamir", 1, 1)),
    ])
}

pub(crate) fn root_keys() -> Vec<u8> {
    json!([STANDARD.encode(ROOT_KEY)]).to_string().into_bytes()
}

pub(crate) fn seal_config(kind: &str, shares: u8, threshold: u8) -> Vec<u8> {
    json!({"type": kind, "secret_shares": shares, "secret_threshold": threshold}).to_string().into()
}

/// A value of term 2.
pub(crate) fn value(key: &[u8; 32], path: &str, plaintext: &[u8]) -> Vec<u8> {
    [&[0, 0, 0, 2, 2], encrypt(key, path, plaintext).as_slice()].concat()
}

/// A nonce followed by the ciphertext.
pub(crate) fn encrypt(key: &[u8; 32], associated: &str, plaintext: &[u8]) -> Vec<u8> {
    let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).unwrap());
    let (nonce, mut buffer) = ([7; 12], plaintext.to_vec());
    let (once, associated) = (Nonce::assume_unique_for_key(nonce), Aad::from(associated));
    key.seal_in_place_append_tag(once, associated, &mut buffer).unwrap();
    [&nonce, buffer.as_slice()].concat()
}

/// The files of a snapshot.
pub(crate) fn files(state: &State) -> Vec<(&'static str, Vec<u8>)> {
    let records =
        state.iter().map(|(path, value)| Record { path: path.clone(), value: value.clone() });
    let state = records.flat_map(|record| record.encode_length_delimited_to_vec()).collect();
    let mut files = vec![("meta.json", br#"{"Version":1}"#.to_vec()), ("state.bin", state)];
    let sum = |(name, bytes): &(&str, Vec<u8>)| {
        format!("{}  {name}\n", hex::encode(digest(&SHA256, bytes)))
    };
    files.push(("SHA256SUMS", files.iter().map(sum).collect::<String>().into()));
    files
}

pub(crate) fn pack(files: &[(&str, Vec<u8>)]) -> Vec<u8> {
    let mut archive = tar::Builder::new(Vec::new());
    for (name, bytes) in files {
        let mut header = tar::Header::new_ustar();
        header.set_size(bytes.len() as u64);
        archive.append_data(&mut header, name, bytes.as_slice()).unwrap();
    }
    gzip(&archive.into_inner().unwrap())
}

pub(crate) fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

pub(crate) fn read(archive: &[u8]) -> Result<Snapshot, ImportError> {
    Snapshot::read(archive, tempfile::tempfile().unwrap())
}

/// Unseals with `input` as standard input.
pub(crate) fn unseal(
    state: &State,
    seals: Vec<AutoSeal>,
    input: &str,
) -> Result<Records, ImportError> {
    open(&pack(&files(state)), seals, input)
}

/// Like [`unseal`], for an archive.
pub(crate) fn open(
    archive: &[u8],
    seals: Vec<AutoSeal>,
    input: &str,
) -> Result<Records, ImportError> {
    struct Once(Option<String>);

    impl ShareSource for Once {
        fn read(&mut self, _: SharePrompt<'_>) -> std::io::Result<Option<Zeroizing<String>>> {
            Ok(self.0.take().map(Zeroizing::new))
        }
    }

    let seals = Seals::new(seals, SealMode::Any, Bench::new().ports);
    read(archive)?.unseal(seals, &mut Once(Some(input.into())))
}
