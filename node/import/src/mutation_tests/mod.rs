//! Mutates the decrypted records of a real snapshot. The fuzz target cannot reach their decoders,
//! because every record is authenticated.
//!
//! `vault.snap` is from Vault 2.0.1, and its keys protect nothing else. Its secrets contain `canary`.

use aws_lc_rs::digest::{SHA256, digest};
use serde_json::{Value, json};

use crate::snapshot::decompress;
use crate::snapshot::testing::{DATA_KEY, SEAL_KEY, barrier, open};
use crate::testing::Vault;

#[test]
fn mutated_records_cause_findings_but_no_panic_and_no_leak() {
    let records = open(include_bytes!("vault.snap"), Vec::new(), SHARE).unwrap();
    let seeds = std::env::var("CONCLAVE_TEST_MUTATIONS").map_or(SEEDS, |it| it.parse().unwrap());
    let mut findings = Vec::new();
    for seed in 0..seeds {
        eprintln!("seed {seed}");
        let mut vault = Vault::default();
        vault.state = barrier("", &SEAL_KEY, &DATA_KEY);
        for index in 0..records.len() {
            let (path, Ok(value)) = (records.path(index), records.value(index)) else { continue };
            let mut value = decompress(&value).unwrap().into_owned();
            let [choice, position, replacement] = numbers(seed, path);
            // These can end the import, so most seeds spare them.
            let is_vital =
                path.ends_with("mounts") || path.ends_with("auth") || path.contains("/packer/");
            if choice.is_multiple_of(3) && (!is_vital || seed.is_multiple_of(4)) {
                mutate(&mut value, position, replacement);
            }
            vault.put_raw(path, value);
        }
        match vault.try_import() {
            Ok(imported) => findings.extend(imported.findings()),
            Err(error) if seed.is_multiple_of(4) => findings.push(error.to_string()),
            Err(error) => panic!("{error}"),
        }
    }
    assert_eq!(findings.iter().find(|finding| finding.contains("canary")), None);
    // The unchanged snapshot has this finding too.
    findings.retain(|finding| !finding.starts_with("identity/oidc/config"));
    for mount in ["auth/approle/", "auth/token/", "identity/", "pki/", "secret/", "transit/"] {
        assert!(findings.iter().any(|finding| finding.starts_with(mount)), "nothing in {mount}");
    }
}

/// Pseudorandom numbers that depend only on the arguments.
fn numbers(seed: u32, path: &str) -> [usize; 3] {
    let hash = digest(&SHA256, format!("{seed} {path}").as_bytes());
    [0, 2, 4].map(|at| u16::from_le_bytes([hash.as_ref()[at], hash.as_ref()[at + 1]]).into())
}

/// Replaces one value of a JSON record, or one byte of any other.
fn mutate(record: &mut Vec<u8>, position: usize, replacement: usize) {
    let Ok(mut json) = serde_json::from_slice::<Value>(record) else {
        let length = record.len().max(1);
        if let Some(byte) = record.get_mut(position % length) {
            *byte = replacement.to_le_bytes()[0];
        }
        return;
    };
    let mut leaves = leaves(&mut json);
    let leaf = leaves.swap_remove(position % leaves.len());
    let candidates = match leaf {
        Value::Number(_) => json!([0, -1, 1_u64 << 32, i64::MIN, i64::MAX, u64::MAX, "canary"]),
        Value::String(_) => json!(["", "é\0/..", "AAAA", "9999-12-31T00:00:00Z", 1, ["canary"]]),
        _ => json!([null, true, 1, [null], {"": null}]),
    };
    let candidates = candidates.as_array().unwrap();
    *leaf = candidates[replacement % candidates.len()].clone();
    *record = json.to_string().into_bytes();
}

/// The values without children. There is at least one.
fn leaves(json: &mut Value) -> Vec<&mut Value> {
    if *json == json!([]) || *json == json!({}) {
        return vec![json];
    }
    match json {
        Value::Array(items) => items.iter_mut().flat_map(leaves).collect(),
        Value::Object(fields) => fields.values_mut().flat_map(leaves).collect(),
        leaf => vec![leaf],
    }
}

const SHARE: &str = "ELhVDt+3SS0pUMbWFB+mB/gVHMv7i78c728DbP0s6Qg=";
const SEEDS: u32 = 12;
